package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// setLinks sets the state of links, each given as its source and destination.
func (c *Cluster) setLinks(state LinkState, links ...[2]string) (undo func()) {
	for _, link := range links {
		c.Net.SetLink(link[0], link[1], state)
	}
	return func() {
		for _, link := range links {
			c.Net.SetLink(link[0], link[1], LinkState{})
		}
	}
}

// links returns the outbound links of a node to the others, its inbound links, or both.
func (c *Cluster) links(victim int, others []int, out, in bool) (all [][2]string) {
	for _, other := range others {
		if out {
			all = append(all, [2]string{c.Members[victim].ip, c.Members[other].ip})
		}
		if in {
			all = append(all, [2]string{c.Members[other].ip, c.Members[victim].ip})
		}
	}
	return all
}

// isolate cuts a node off from the others; clients still reach it.
func isolate(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	return "isolate " + c.Members[s.Nodes[0]].name(), c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[1:], true, true)...)
}

// oneWay cuts a node's inbound or outbound links, to all other nodes or to one.
func oneWay(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	others, outbound := s.Nodes[1:], rng.IntN(2) == 0
	if rng.IntN(2) == 0 {
		others = others[:1]
	}
	return fmt.Sprintf("%s is cut off from %d others in one direction, outbound: %t", c.Members[s.Nodes[0]].name(), len(others), outbound),
		c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], others, outbound, !outbound)...)
}

// bridge cuts two nodes off from each other; both still reach the third.
func bridge(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	return fmt.Sprintf("%s and %s cannot reach each other", c.Members[s.Nodes[0]].name(), c.Members[s.Nodes[1]].name()),
		c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[1:2], true, true)...)
}

func slowLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	w := LinkState{Delay: time.Duration(rng.IntN(100)) * time.Millisecond, Jitter: 20 * time.Millisecond}
	return fmt.Sprintf("a delay of %v from and to %s", w.Delay, c.Members[s.Nodes[0]].name()), c.setLinks(w, c.links(s.Nodes[0], s.Nodes[1:], true, true)...)
}

// resetLinks resets a node's connections to the others. Delays make it likely that commands are in flight on them.
// Half of the time new connections are then refused, so that the node seems dead.
func resetLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, delay := c.Members[s.Nodes[0]], time.Duration(1+rng.IntN(50))*time.Millisecond
	undo := c.setLinks(LinkState{Delay: delay}, c.links(s.Nodes[0], s.Nodes[1:], true, true)...)
	time.Sleep(4 * delay)
	state := LinkState{Delay: delay, Rejected: rng.IntN(2) == 0}
	c.resetLinksOf(n, s.Nodes[1:], state)
	return fmt.Sprintf("reset of the connections of %s, with a delay of %v; refusing new ones: %t", n.name(), delay, state.Rejected), undo
}

// resetLinksOf gives the links between a node and others a state until undo is called, and resets their connections.
func (c *Cluster) resetLinksOf(n *Node, others []int, state LinkState) (undo func()) {
	undo = c.setLinks(state, c.links(n.index, others, true, true)...)
	for _, other := range others {
		c.Net.resetConnections(n.ip, c.Members[other].ip)
	}
	return undo
}

// clientLinks cuts or delays the link between the clients and a node, in one direction.
func clientLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	link, w := [2]string{clientIP, n.ip}, []LinkState{{Cut: true}, {Delay: 30 * time.Millisecond, Jitter: 30 * time.Millisecond}}[rng.IntN(2)]
	direction := "from clients to "
	if rng.IntN(2) == 0 {
		slices.Reverse(link[:])
		direction = "to clients from "
	}
	return fmt.Sprintf("%s%s: %+v", direction, n.name(), w), c.setLinks(w, link)
}
