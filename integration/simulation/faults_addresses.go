package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// An addressChange assigns addresses to nodes, given their current ones and as many unused ones.
type addressChange struct {
	name   string
	assign func(current, unused []string) []string
}

var addressChanges = []addressChange{
	{"new addresses", func(_, unused []string) []string { return unused }},
	{"rotated addresses", func(current, _ []string) []string { return append(current[1:], current[0]) }},
	{"shifted addresses", func(current, unused []string) []string { return append(current[1:], unused[0]) }},
}

// changeAddresses stops some or all nodes, which return at other addresses. Until those are committed, running nodes may not reach
// each other.
func changeAddresses(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	if err := c.AwaitHealthy(); err != nil {
		c.fail(fmt.Errorf("before a change of addresses: %w", err))
		return skipped + " new-addresses", noUndo
	}
	var moved []*Node
	var names []string
	for _, i := range s.Nodes[:pick(rng, 1, 2, len(s.Nodes), len(s.Nodes))] {
		moved, names = append(moved, c.Members[i]), append(names, c.Members[i].name())
	}
	each(moved, pick(rng, (*Node).Stop, (*Node).Kill))
	change := pick(rng, addressChanges...)
	c.readdress(moved, change)
	description := change.name + " for " + strings.Join(names, " ")
	return description, func() {
		for _, n := range moved {
			n.Start()
			time.Sleep(randomDuration(rng, time.Second))
		}
		if err := c.eventually("the addresses are not committed", c.checkAddresses); err != nil {
			c.fail(fmt.Errorf("after %s: %w", description, err))
		}
	}
}

// readdress changes the addresses of stopped nodes. Their cluster-join then names only the first member.
func (c *Cluster) readdress(moved []*Node, change addressChange) {
	c.subnets++
	var current, unused []string
	for i, n := range moved {
		<-n.process.done
		current, unused = append(current, n.ip), append(unused, fmt.Sprintf("127.1.%d.%d", c.subnets, i+1))
	}
	for i, ip := range change.assign(slices.Clone(current), unused) {
		n := moved[i]
		c.formerAddresses.Store(n.addr(clientPort), n.index)
		c.formerAddresses.Store(n.addr(0), n.index) // once another node has taken it
		n.ipChange.Lock()
		n.ip = ip
		n.ipChange.Unlock()
		if n != c.Members[0] {
			n.joinVia = c.Members[0]
		}
	}
	if c.subnets%2 == 1 {
		c.silenceAbandoned(current)
	}
}

// silenceAbandoned makes connections to those of the addresses time out that no node has any longer. Otherwise they are refused.
func (c *Cluster) silenceAbandoned(ips []string) {
	for _, ip := range ips {
		if slices.ContainsFunc(c.Members, func(n *Node) bool { return n.ip == ip }) {
			continue
		}
		for _, n := range c.Members {
			c.Net.SetLink(n.ip, ip, LinkState{Cut: true})
		}
	}
}

// checkAddresses returns an error unless each running node is listed at its address, and answers there.
func (c *Cluster) checkAddresses() error {
	c.restartExited()
	r, err := c.Members[0].status()
	if err != nil {
		return err
	}
	listed := map[string]bool{}
	for _, n := range r.Nodes {
		listed[n.Client+" "+n.Peer] = n.Answers
	}
	for _, n := range c.Members {
		if n.up && !listed[n.addr(clientPort)+" "+n.addr(peerPort)] {
			return fmt.Errorf("%s is not listed at %s", n.name(), n.host())
		}
	}
	return nil
}
