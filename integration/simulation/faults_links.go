package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// A linkFault is a way in which links pass heartbeats, but not all that a cluster needs.
type linkFault struct {
	name    string
	out, in LinkState // from and to the victim
}

func bothWays(name string, state LinkState) linkFault { return linkFault{name, state, state} }

var linkFaults = []linkFault{
	bothWays("a maximum packet size", LinkState{MaxPacket: 1400}),
	bothWays("10% loss", LinkState{Loss: 0.1}),
	bothWays("20% loss", LinkState{Loss: 0.2}),
	bothWays("160 kbit/s", LinkState{Rate: 20_000}),
	{name: "a maximum size of outbound packets", out: LinkState{MaxPacket: 1400}},
	{name: "a firewall before the cluster port", in: LinkState{Firewalled: true}},
}

// apply impairs the links between a node and the others until undo is called.
func (f linkFault) apply(c *Cluster, victim int, others []int) (undo func()) {
	undoOut, undoIn := c.setLinks(f.out, c.links(victim, others, true, false)...), c.setLinks(f.in, c.links(victim, others, false, true)...)
	return func() {
		undoOut()
		undoIn()
	}
}

// applyEverywhere impairs the links between all nodes until undo is called.
func (f linkFault) applyEverywhere(c *Cluster) (undo func()) {
	var all [][2]string
	for _, n := range c.Members {
		all = append(all, c.links(n.index, c.others(n), true, false)...)
	}
	return c.setLinks(f.out, all...)
}

// others returns the indexes of all nodes but one.
func (c *Cluster) others(n *Node) (indexes []int) {
	for _, other := range c.Members {
		if other != n {
			indexes = append(indexes, other.index)
		}
	}
	return indexes
}

// badLinks briefly impairs the links of a node to one or all others. It may overlap with other faults, so only safety is checked.
func badLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	f, others := pick(rng, linkFaults...), s.Nodes[1:pick(rng, 2, len(s.Nodes))]
	return fmt.Sprintf("%s between %s and %d others", f.name, c.Members[s.Nodes[0]].name(), len(others)), f.apply(c, s.Nodes[0], others)
}

// degradeOneNodesLinks impairs the links of a node for a long time, and checks that the other nodes get around it.
func degradeOneNodesLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	victim, f := c.Members[s.Nodes[0]], pick(rng, linkFaults...)
	description := fmt.Sprintf("degraded links of %s: %s", victim.name(), f.name)
	defer f.apply(c, victim.index, c.others(victim))()
	time.Sleep(reactionBound)
	healthy := slices.DeleteFunc(slices.Clone(c.Members), func(n *Node) bool { return n == victim })
	if err := errors.Join(checkLatency(healthy), healthy[0].awaitStableLeaders()); err != nil {
		c.fail(fmt.Errorf("%s: %w", description, err))
	}
	return description, noUndo
}

// degradeNetwork impairs all links for longer than an outage may go unreported.
func degradeNetwork(c *Cluster, _ history.Step, rng *rand.Rand) (string, func()) {
	f := pick(rng, linkFaults[:4]...)
	defer f.applyEverywhere(c)()
	time.Sleep(2 * maxSilentOutage)
	return "degraded links between all nodes: " + f.name, noUndo
}
