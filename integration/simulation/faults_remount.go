package simulation

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/server/config"
)

// remountVolume makes one node lose acknowledged entries without a reboot. No write may be lost.
func remountVolume(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	if !c.requireIntact("before a remount") {
		return skipped + " remount: the cluster is not intact", noUndo
	}
	n.loseVolumeAfter(func() { time.Sleep(time.Duration(rng.Int64N(int64(time.Second)))) })
	return "the volume of " + n.name() + " is mounted again", func() {
		each(c.Members, (*Node).Start)
		c.requireIntact("after a remount")
	}
}

// loseVolumeAfter calls write while a minority is down, and while the node acknowledges entries before it syncs them. The node
// then loses those entries, and restarts with that minority. The nodes that have the entries are left down.
func (n *Node) loseVolumeAfter(write func()) {
	// Unlike CONFIG SET, this changes only one node, and only until its restart.
	if c := n.process.config.Load(); c == nil || c.Set([]config.Pair{{Name: "appendfsync", Value: "everysec"}}, true) != nil {
		return
	}
	n.returnWithMinority(write, func() {
		boots := n.disk.boots
		n.crash(0, 0)
		n.disk.boots = boots
	})
}

// returnWithMinority calls write while a minority is down, and then forget, which stops the node. Only the node and that minority
// are running afterwards.
func (n *Node) returnWithMinority(write, forget func()) {
	others := slices.DeleteFunc(slices.Clone(n.cluster.Members), func(m *Node) bool { return m == n })
	minority := others[:n.cluster.replicas()/2]
	each(minority, (*Node).Kill)
	write()
	forget()
	each(others, (*Node).Kill)
	n.Start()
	each(minority, (*Node).Start)
	time.Sleep(3 * time.Second) // enough for an election
}
