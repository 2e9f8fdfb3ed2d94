package simulation

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// handOver has a node asked to lead that was killed a moment ago, and that may be back and behind by then.
func handOver(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	killed := rng.IntN(2) == 0
	if killed {
		n.Kill()
		time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
		n.Start()
	}
	c.transferLeadership(n)
	return fmt.Sprintf("hand over to %s, killed before: %t", n.name(), killed), noUndo
}

// transferLeadership asks the leader to hand over to the node. It may be refused.
func (c *Cluster) transferLeadership(n *Node) {
	for _, other := range c.Members {
		if other != n && other.up && other.IsLeader() {
			_, _ = other.Command("FAILOVER", "TO", n.ip, strconv.Itoa(clientPort))
		}
	}
}

// interruptHandOver cuts the first node off from the one that it hands over to, and soon from all others. Once they are back it is asked to lead again.
func interruptHandOver(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, to := c.Members[s.Nodes[0]], c.Members[s.Nodes[1]]
	first := c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[1:2], true, true)...)
	c.transferLeadership(to)
	time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
	rest := c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[2:], true, true)...)
	return fmt.Sprintf("%s hands over to %s, and is cut off meanwhile", n.name(), to.name()), func() {
		first()
		rest()
		time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
		c.transferLeadership(n)
	}
}

// delayInbound has all that a node hears from the others be a while old. Then it is cut off from them, or another is to lead. So a leader takes itself for
// one until long after another was elected.
func delayInbound(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, others, age := s.Nodes[0], s.Nodes[1:], time.Duration(50+rng.IntN(300))*time.Millisecond
	undo := c.setLinks(LinkState{Delay: age}, c.links(n, others, false, true)...)
	time.Sleep(age + time.Duration(rng.IntN(300))*time.Millisecond)
	what := fmt.Sprintf("%s hears all %v late, and ", c.Members[n].name(), age)
	if to := c.Members[others[0]]; rng.IntN(2) == 0 {
		_, _ = c.Members[n].Command("FAILOVER", "TO", to.ip, strconv.Itoa(clientPort)) // it may be refused
		return what + "hands over to " + to.name(), undo
	}
	heard := c.setLinks(LinkState{Cut: true}, c.links(n, others, true, false)...)
	return what + "is mute", func() {
		undo()
		heard()
	}
}
