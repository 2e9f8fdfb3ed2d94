package simulation

import (
	"fmt"
	"math/rand/v2"
	"net/http"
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

// resetClocks resets the shards' clocks until none is off.
func (c *Cluster) resetClocks() error {
	return eventually("the shards' clocks cannot be reset", func() error {
		if err := c.AwaitHealthy(); err != nil {
			return err
		}
		each(c.Members, func(n *Node) { n.setClockError(time.Duration(n.clockError.Load())) }) // a starting server has missed it
		if err := c.Members[0].call(http.MethodPost, "/v1/clock/reset", nil, nil); err != nil {
			return err
		}
		r, err := c.Members[0].status()
		if warnings := r.ClockWarnings(); err == nil && len(warnings) > 0 {
			err = fmt.Errorf("%q", warnings)
		}
		return err
	})
}

// resetToWrongClocks makes the clocks of all nodes wrong, and resets the shards to them. Then it corrects both.
func resetToWrongClocks(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	wrong := pick(rng, time.Minute, 2*time.Hour, year) * pick[time.Duration](rng, 1, -1)
	set := func(d time.Duration) {
		each(c.Members, func(n *Node) { n.setClockError(d) })
		if err := c.resetClocks(); err != nil {
			c.fail(err)
		}
	}
	set(wrong)
	return fmt.Sprintf("all clocks are reset to %v ahead", wrong), func() { set(0) }
}
