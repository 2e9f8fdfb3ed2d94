package simulation

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
)

// Nodes of an old cluster wait until they are a quorum of the meta group. Those that follow later, or do not vote, learn of the new level.
func TestFullStopWaitsForAQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const keys = 20
		r := newRegion(t, 4, 2, "--replace-after", "0")
		each(r.Members, func(n *Node) { n.featureLevel.Store(metadata.MinLevel - 1) })
		r.start()
		for i := range keys {
			r.expect("OK", "SET", strconv.Itoa(i), "old")
		}
		r.kill()
		each(r.Members, func(n *Node) { n.featureLevel.Store(engine.FeatureLevel) })

		alone := r.Members[0]
		alone.Start()
		time.Sleep(time.Minute)
		if _, err := alone.Command("PING"); err == nil || !strings.Contains(alone.output.String(), "larder cluster finalize") {
			t.Fatalf("without a quorum, PING returns the error %v; want no service, and the remedies in the log", err)
		}
		alone.Kill()

		each(r.Members[1:], (*Node).Start)
		r.await("the level is raised", func() bool { return r.countLogLines("raised the cluster's feature level") > 0 })
		r.start()
		for i := range keys {
			r.expect("old", "GET", strconv.Itoa(i))
		}
		if u := r.status().Upgrade; u == nil || u.Level != metadata.MinLevel {
			t.Errorf("the status has the upgrade %+v, want one at level %d", u, metadata.MinLevel)
		}
	})
}
