package simulation

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
)

func TestLargeValuesTakeNoMoreRoundTripsThanSmallOnes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, followers := startZones(t)
		c := followers[0].cluster
		c.Net.mu.Lock()
		c.Net.sendWindow = 16 << 20 // TCP is not the limit
		c.Net.mu.Unlock()
		conn, err := c.Dial(followers[0].index)
		check(t, err)
		defer conn.Close()
		measure := func(size int) (write, read float64) {
			do := func(commands ...[]string) []nodes.Reply {
				replies, err := conn.Do(commandTimeout, commands...)
				check(t, err)
				return replies
			}
			value := strings.Repeat("x", size)
			write = roundTrips(func() { do([]string{"SET", "k", value}) })
			read = roundTrips(func() { // the leader runs the reads after WATCH
				if got := do([]string{"WATCH", "k"}, []string{"GET", "k"}, []string{"UNWATCH"})[1].Text; got != value {
					t.Errorf("got %d bytes, want %d", len(got), size)
				}
			})
			t.Logf("%d bytes: %.2f round trips for a write, and %.2f for a read", size, write, read)
			return write, read
		}
		smallWrite, smallRead := measure(1)
		if write, read := measure(4 << 20); write > smallWrite+0.5 || read > smallRead+0.5 {
			t.Error("a large value takes more round trips")
		}
	})
}
