package simulation

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// The descriptions of these faults do not excuse the checks of TTLs, unlike that of skewClock.

const year = 365 * 24 * time.Hour

// setClockError puts the machine's clock ahead by d, for the running server and later ones.
func (n *Node) setClockError(d time.Duration) {
	n.clockError.Store(int64(d))
	_, _ = n.Command("DEBUG", "LARDER-CLOCK", strconv.FormatInt(d.Milliseconds(), 10)) // it may be down
}

// startWithWrongClock restarts a node with a wrong clock, and then kills the leader, so that the node may take over. Its clock is
// corrected at run time, or by another restart.
func startWithWrongClock(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, byRestart := c.Members[s.Nodes[0]], rng.IntN(2) == 0
	wrong := pick(rng, time.Minute, 2*time.Hour, year) * pick[time.Duration](rng, 1, -1)
	n.Kill()
	n.setClockError(wrong)
	n.Start()
	time.Sleep(randomDuration(rng, 2*time.Second))
	for _, other := range c.Members {
		if other != n && other.IsLeader() {
			other.Kill()
			defer other.Start()
			time.Sleep(2 * time.Second)
			break
		}
	}
	return fmt.Sprintf("%s starts with a clock that is %v ahead", n.name(), wrong), func() {
		if byRestart {
			n.Kill()
		}
		n.setClockError(0)
		n.Start()
	}
}

// setClockErrors puts the clocks of all machines ahead by d.
func (c *Cluster) setClockErrors(d time.Duration) {
	each(c.Members, func(n *Node) { n.setClockError(d) })
}

// stepClocks is setClockErrors, and waits until the shards have followed.
func (c *Cluster) stepClocks(d time.Duration) {
	err := eventually("the shards' clocks are not corrected", func() error {
		if err := c.AwaitHealthy(); err != nil {
			return err
		}
		c.setClockErrors(d) // a starting server may have missed it
		r, err := c.Members[0].status()
		if warnings := r.ClockWarnings(); err == nil && len(warnings) > 0 {
			err = fmt.Errorf("%q", warnings)
		}
		return err
	})
	if err != nil {
		c.fail(err)
	}
}

// stepAllClocks makes the clocks of all nodes wrong, and then corrects them.
func stepAllClocks(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	wrong := pick(rng, 5*time.Second, time.Minute, 2*time.Hour, year) * pick[time.Duration](rng, 1, -1)
	c.stepClocks(wrong)
	return fmt.Sprintf("all clocks step to %v ahead", wrong), func() { c.stepClocks(0) }
}

// startSource starts the cluster. With clock-offset, its clocks are behind at first. Its first shards then keep an offset for the
// whole run, unlike those that are added later.
func (r *Run) startSource() error {
	c := r.source
	if !r.Features["clock-offset"] {
		return c.start()
	}
	c.setClockErrors(-10 * time.Minute)
	err := c.start()
	if err == nil {
		c.stepClocks(0)
	}
	return err
}
