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

// TestLightWritesOvertakeExpiry checks that a light client's writes are applied between the deletions of one search's keys.
func TestLightWritesOvertakeExpiry(t *testing.T) {
	const keys, keysPerSearch = 3000, 1000
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		_, leader, _ := startReaders(t)
		light := newPipelineMeter(t, leader)
		countKeys := func() int {
			n, _ := strconv.Atoi(light.do(leader, []string{"INCR", "light"}, []string{"DBSIZE"})[1].Text)
			return n
		}
		others, due := countKeys(), time.Now().Add(2*time.Second)
		light.mustDo(leader, []string{"EVAL", "for i = 1, ARGV[1] do redis.call('SET', 'day:'..i, 1, 'PXAT', ARGV[2]) end", "0",
			fmt.Sprint(keys), fmt.Sprint(due.UnixMilli())})
		time.Sleep(time.Until(due) - 50*time.Millisecond)
		hasOvertaken := false
		for left := keys; left > 0; left = countKeys() - others {
			hasOvertaken = hasOvertaken || left%keysPerSearch != 0
			if time.Since(due) > 10*time.Second {
				t.Fatalf("%d keys have not expired", left)
			}
		}
		if !hasOvertaken {
			t.Errorf("the light client has seen only multiples of %d keys", keysPerSearch)
		}
	})
}
