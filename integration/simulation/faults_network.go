package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// setLinks sets the weather on ways, each a pair from, to.
func (c *Cluster) setLinks(w LinkState, ways ...[2]string) (undo func()) {
	for _, way := range ways {
		c.Net.SetLink(way[0], way[1], w)
	}
	return func() {
		for _, way := range ways {
			c.Net.SetLink(way[0], way[1], LinkState{})
		}
	}
}

// links lists the ways between a node and others: out of it, into it, or both.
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

// oneWay makes a node deaf or mute, to all others or to one.
func oneWay(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	others, mute := s.Nodes[1:], rng.IntN(2) == 0
	if rng.IntN(2) == 0 {
		others = others[:1]
	}
	return fmt.Sprintf("%s is cut off from %d others one way, mute: %t", c.Members[s.Nodes[0]].name(), len(others), mute),
		c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], others, mute, !mute)...)
}

// bridge cuts two nodes off from each other; both still reach the third.
func bridge(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	return fmt.Sprintf("%s and %s do not reach each other", c.Members[s.Nodes[0]].name(), c.Members[s.Nodes[1]].name()),
		c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[1:2], true, true)...)
}

func slowLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	w := LinkState{Delay: time.Duration(rng.IntN(100)) * time.Millisecond, Jitter: 20 * time.Millisecond}
	return fmt.Sprintf("%v more from and to %s", w.Delay, c.Members[s.Nodes[0]].name()), c.setLinks(w, c.links(s.Nodes[0], s.Nodes[1:], true, true)...)
}

// clientLinks breaks what lies between clients and a node: they do not hear what it answers, or are not heard.
func clientLinks(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	way, w := [2]string{clientIP, n.ip}, []LinkState{{Cut: true}, {Delay: 30 * time.Millisecond, Jitter: 30 * time.Millisecond}}[rng.IntN(2)]
	what := "from clients to "
	if rng.IntN(2) == 0 {
		slices.Reverse(way[:])
		what = "to clients from "
	}
	return fmt.Sprintf("%s%s: %+v", what, n.name(), w), c.setLinks(w, way)
}
