package simulation

import (
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

// TestLightWritesOvertakeLoaders counts the calls of loaders that are applied between two writes of a light client.
func TestLightWritesOvertakeLoaders(t *testing.T) {
	const (
		loaders, calls = 3, 200
		maxBetween     = 60 // a window has about ten calls, and a write takes a few commits
	)
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r, leader, follower := startReaders(t)
		for _, n := range []*Node{leader, follower} {
			light := newPipelineMeter(t, leader)
			light.mustDo(n, heavyIncrement("first-call"), []string{"MSET", "loader0", "0", "loader1", "0", "loader2", "0"})
			time.Sleep(time.Second)
			var loading sync.WaitGroup
			for i := range loaders {
				loading.Go(func() {
					time.Sleep(20 * time.Millisecond)
					conn, err := r.Dial(n.index)
					if err == nil {
						defer conn.Close()
						_, err = conn.Do(time.Minute, slices.Repeat([][]string{heavyIncrement(fmt.Sprint("loader", i))}, calls)...)
					}
					if err != nil {
						t.Error(err)
					}
				})
			}
			for before, end := 0, time.Now().Add(time.Minute); before < loaders*calls && !t.Failed(); {
				var counts []int
				total := 0
				for _, e := range light.do(n, []string{"INCR", "light"}, []string{"MGET", "loader0", "loader1", "loader2"})[1].Elements {
					count, _ := strconv.Atoi(e.Text)
					counts, total = append(counts, count), total+count
				}
				if total-before > maxBetween {
					t.Errorf("%s: %d heavy calls between two light writes, want at most %d", n.name(), total-before, maxBetween)
				}
				if slices.Max(counts)-slices.Min(counts) > maxBetween || time.Now().After(end) {
					t.Errorf("%s: the loaders have made %v calls, want equal progress", n.name(), counts)
				}
				before = total
			}
			loading.Wait()
		}
	})
}
