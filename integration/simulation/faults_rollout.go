package simulation

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/integration/history"
)

// maxStopTime is how long a stop may take besides shutdown-delay. Kubernetes allows 30 s by default.
const maxStopTime = 25 * time.Second

// drainAndStop stops nodes together, with a shutdown-delay and a final checkpoint, as SIGTERM does. Other faults may be active.
func drainAndStop(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	chosen, names := victims(c, s, rng)
	delay := pick(rng, 0, 1, 2)
	for _, n := range chosen {
		_, _ = n.Command("CONFIG", "SET", "shutdown-delay", fmt.Sprint(delay)) // it may be down
	}
	begun := time.Now()
	for _, n := range chosen {
		if n.up {
			n.process.savesAtStop.Store(true)
			n.process.stop()
		}
	}
	each(chosen, (*Node).Stop)
	if took := time.Since(begun) - time.Duration(delay)*time.Second; took > maxStopTime {
		c.fail(fmt.Errorf("the stop of %s took %v after its delay", names, took))
	}
	return fmt.Sprintf("drain and stop %s with a delay of %d s", names, delay), func() { each(chosen, (*Node).Start) }
}

// startAtPreviousLevel makes the nodes announce the feature level of the previous release, until upgradeAndWipe.
func (c *Cluster) startAtPreviousLevel() {
	for _, n := range c.Members {
		n.featureLevel.Store(metadata.MinLevel)
	}
}

// upgradeAndWipe upgrades the nodes in turn. On the way, while their feature levels differ, a node loses its disk and returns
// with either release. Some nodes may then go back and forward again, and the upgrade is usually finalized.
func upgradeAndWipe(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	if c.Members[0].featureLevel.Load() != metadata.MinLevel {
		return skipped + " upgrade", noUndo
	}
	restart := func(list []int, level int32) {
		for _, i := range list {
			if err := c.AwaitHealthy(); err != nil {
				c.fail(fmt.Errorf("before the upgrade of %s: %w", c.Members[i].name(), err))
			}
			c.Members[i].Stop()
			c.Members[i].featureLevel.Store(level)
			c.Members[i].Start()
		}
	}
	upgrade := func(list []int) { restart(list, engine.FeatureLevel) }
	early := 1 + rng.IntN(len(s.Nodes)-1)
	upgrade(s.Nodes[:early])
	at := rng.IntN(len(s.Nodes))
	lost, level := s, pick[int32](rng, engine.FeatureLevel, metadata.MinLevel)
	lost.Nodes = []int{s.Nodes[at], s.Nodes[(at+1)%len(s.Nodes)]}
	c.Members[lost.Nodes[0]].featureLevel.Store(level)
	description, awaitReturn := wipe(c, lost, rng)
	awaitReturn()
	if upgrade(s.Nodes[early:]); at < early && level < engine.FeatureLevel {
		upgrade(lost.Nodes[:1])
	}
	if rng.IntN(2) == 0 {
		restart(s.Nodes[:early], metadata.MinLevel)
		upgrade(s.Nodes[:early])
	}
	if rng.IntN(4) > 0 {
		if err := eventually("the upgrade is not finalized", func() error { return c.adminNode(s).call(http.MethodPost, "/v1/finalize", nil, nil) }); err != nil {
			c.fail(err)
		}
	}
	return fmt.Sprintf("upgrade, and after %d nodes %s, which returns with level %d", early, description, level), noUndo
}
