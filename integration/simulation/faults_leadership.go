package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/larder-db/larder/integration/history"
)

// handOver transfers the leadership to a node, half of the time just after killing it, so that it is down or behind.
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

// plannedHandOver transfers the leadership to a follower, without any failure.
func plannedHandOver(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[c.leaderFirst(s.Nodes)[1]]
	c.transferLeadership(n)
	return "planned handover to " + n.name(), noUndo
}

// comeback kills a node, restarts it at once, and makes it the leader as soon as possible.
func comeback(c *Cluster, s history.Step, _ *rand.Rand) (string, func()) {
	n := c.Members[s.Nodes[0]]
	n.Kill()
	n.Start()
	return fmt.Sprintf("kill and restart %s, which leads again: %t", n.name(), c.makeLeader(n, s.Duration)), noUndo
}

// makeLeader requests handovers to a node until it leads, and reports whether it does within the timeout.
func (c *Cluster) makeLeader(n *Node, timeout time.Duration) bool {
	for deadline := time.Now().Add(timeout); !n.IsLeader(); time.Sleep(pollInterval / 2) {
		if time.Now().After(deadline) {
			return false
		}
		c.transferLeadership(n)
	}
	return true
}

// leaderOtherThan returns the node that leads the first shard of database 0 and has followers, or nil. It ignores former, which
// may be nil.
func (c *Cluster) leaderOtherThan(former *Node) *Node {
	for _, n := range c.Members {
		if n != former && n.up && n.IsLeader() && n.info("connected_slaves") != "0" {
			return n
		}
	}
	return nil
}

// awaitHealthyLeader waits until the cluster is healthy, and returns its leader.
func (c *Cluster) awaitHealthyLeader() (*Node, error) {
	if err := c.AwaitHealthy(); err != nil {
		return nil, err
	}
	if n := c.leaderOtherThan(nil); n != nil {
		return n, nil
	}
	return nil, errors.New("no node leads")
}

// soleFailure is the only failure of a cluster.
type soleFailure struct {
	name string
	node *Node // nil if a link fails
}

// callLifetime is longer than a forwarded call waits for a leader.
const callLifetime = 7 * time.Second

// cutOneLink cuts a link between the leader and a follower of a healthy cluster, in one or both directions. All clients must
// learn the outcome of every call, and the leadership must move exactly once.
func cutOneLink(r *Run, _ history.Step, rng *rand.Rand) (string, func()) {
	c := r.source
	leader, err := c.awaitHealthyLeader()
	if err != nil {
		return skipped + ": " + err.Error(), noUndo
	}
	follower := c.Members[pick(rng, c.others(leader)...)]
	if follower.info("shard1") == "" {
		return skipped + ": the node has no replica", noUndo
	}
	links := c.links(leader.index, []int{follower.index}, true, true)
	links = pick(rng, links, links[:1], links[1:])
	name := fmt.Sprintf("the link %v between the leader %s and %s", links, leader.name(), follower.name())
	before, errBefore := leader.terms()
	r.soleFailure.Store(&soleFailure{name: name})
	defer r.soleFailure.Store(nil)
	defer c.setLinks(LinkState{Cut: true}, links...)()
	time.Sleep(callLifetime)
	next := c.leaderOtherThan(leader)
	if next == nil {
		c.fail(fmt.Errorf("%s is cut, and the leader has not changed", name))
		return "cut only " + name, noUndo
	}
	after, errAfter := next.terms()
	for i := range min(len(before), len(after)) {
		if errBefore == nil && errAfter == nil && after[i] > before[i]+1 {
			c.fail(fmt.Errorf("%s is cut, and the terms have gone from %v to %v", name, before, after))
		}
	}
	return "cut only " + name, noUndo
}

// failLeaderAlone kills or freezes the leader of a healthy cluster. Until the fault is undone, the clients of the other nodes must
// learn the outcome of every call.
func failLeaderAlone(r *Run, _ history.Step, rng *rand.Rand) (string, func()) {
	c := r.source
	n, err := c.awaitHealthyLeader()
	if err != nil {
		return skipped + ": " + err.Error(), noUndo
	}
	r.soleFailure.Store(&soleFailure{node: n, name: n.name()})
	description, undo := "kill only the leader "+n.name(), n.Start
	if rng.IntN(2) == 0 {
		n.Kill()
	} else {
		description = "isolate only the leader " + n.name()
		undo = c.setLinks(LinkState{Cut: true}, c.links(n.index, c.others(n), true, true)...)
	}
	return description, func() {
		r.soleFailure.Store(nil)
		undo()
	}
}

// transferLeadership asks the leader to hand over to the node. The request may be rejected.
func (c *Cluster) transferLeadership(n *Node) {
	for _, other := range c.Members {
		if other != n && other.up && other.IsLeader() {
			_, _ = other.Command("FAILOVER", "TO", n.host(), strconv.Itoa(clientPort))
		}
	}
}

// interruptHandOver cuts the first node off from the target of a leadership transfer, and soon from all others. After the
// partition, it is asked to lead again.
func interruptHandOver(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, to := c.Members[s.Nodes[0]], c.Members[s.Nodes[1]]
	undoFirst := c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[1:2], true, true)...)
	c.transferLeadership(to)
	time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
	undoRest := c.setLinks(LinkState{Cut: true}, c.links(s.Nodes[0], s.Nodes[2:], true, true)...)
	return fmt.Sprintf("%s is isolated while it hands over to %s", n.name(), to.name()), func() {
		undoFirst()
		undoRest()
		time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
		c.transferLeadership(n)
	}
}

// delayInbound delays the messages to a node, and then cuts its outbound links or asks it to hand over. A leader thus
// believes that it leads long after another was elected.
func delayInbound(c *Cluster, s history.Step, rng *rand.Rand) (string, func()) {
	n, others, delay := s.Nodes[0], s.Nodes[1:], time.Duration(50+rng.IntN(300))*time.Millisecond
	undo := c.setLinks(LinkState{Delay: delay}, c.links(n, others, false, true)...)
	time.Sleep(delay + time.Duration(rng.IntN(300))*time.Millisecond)
	description := fmt.Sprintf("%s receives messages %v late, and ", c.Members[n].name(), delay)
	if to := c.Members[others[0]]; rng.IntN(2) == 0 {
		_, _ = c.Members[n].Command("FAILOVER", "TO", to.host(), strconv.Itoa(clientPort)) // it may be rejected
		return description + "hands over to " + to.name(), undo
	}
	undoCut := c.setLinks(LinkState{Cut: true}, c.links(n, others, true, false)...)
	return description + "cannot send", func() {
		undo()
		undoCut()
	}
}
