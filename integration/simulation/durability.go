package simulation

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"
)

// Replication hides a missing sync: a node that has lost data gets it back from the others. These checks expose it.

// checkBlackout cuts the power of all nodes, which lose all unsynced data, and checks the cache again. It follows the other checks of
// the source, because a restart would hide errors that exist only in memory.
func (r *Run) checkBlackout() error {
	if !r.Features["blackout"] {
		return nil
	}
	c, rng := r.source, newRand(r.Seed, "blackout")
	if rng.IntN(2) == 0 {
		c.broadcast("BGSAVE")
		time.Sleep(randomDuration(rng, 500*time.Millisecond))
	}
	each(c.Members, func(n *Node) { n.crash(0, 0) })
	each(c.Members, (*Node).Start)
	err := c.eventually("the first node does not start", func() error { _, err := c.Members[0].Command("PING"); return err })
	if err == nil && !c.runHasFailed() {
		err = errors.Join(r.cache.readAll(c, r.cache.observe), c.AwaitHealthy())
	}
	if err == nil && !c.runHasFailed() {
		err = awaitSameData(c.Members)
	}
	if err != nil {
		return fmt.Errorf("after the blackout: %w", err)
	}
	return nil
}

var damageReport = regexp.MustCompile(`level=ERROR msg="[^"]*damaged.*`)

// checkNoDamage returns an error if a node has reported damage, although no fault has caused any. Crashes, failed syncs and full
// disks must not.
func (r *Run) checkNoDamage() error {
	if slices.ContainsFunc(r.Features.list(), func(f feature) bool { return f.damages }) {
		return nil
	}
	for name, c := range r.clusters {
		for _, n := range c.Members {
			if line := damageReport.FindString(n.output.String()); line != "" {
				return fmt.Errorf("%s of %s reports damage that no fault has caused: %s", n.name(), name, line)
			}
		}
	}
	return nil
}
