package simulation

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/larder-db/larder/integration/history"
)

const (
	// maxPause is the time that a command may spend at one safe point.
	maxPause = 100 * time.Millisecond
	// longCommandInterval is how often the fault prolongs commands, and the limit of their duration.
	longCommandInterval = 300 * time.Millisecond
)

// prolongCommands makes the node's next logged commands take the given time together. It needs Cluster.longCommands.
func (n *Node) prolongCommands(d time.Duration) { n.commandTime.Store(int64(d)) }

// pauseHook returns the server's server.Options.Paused.
func (n *Node) pauseHook() func() {
	if !n.cluster.longCommands {
		return nil
	}
	return func() {
		if pause := min(time.Duration(n.commandTime.Load()), maxPause); pause > 0 {
			n.commandTime.Add(-int64(pause))
			time.Sleep(pause)
		}
	}
}

// longCommands keeps prolonging commands on random nodes, so that any replica can be ahead of the others.
func longCommands(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	own, stop := newRand(rng.Uint64(), "long commands"), make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		every(longCommandInterval, stop, func() {
			for _, n := range c.Members {
				n.prolongCommands(pick(own, 0, randomDuration(own, longCommandInterval)))
			}
		})
	})
	return "commands take long", func() {
		close(stop)
		running.Wait()
		for _, n := range c.Members {
			n.prolongCommands(0)
		}
	}
}
