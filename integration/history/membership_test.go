package history

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// partition is the state shared by the steps of a plan that isolates the leader and then changes the membership.
type partition struct {
	oldLeader *nodes.Node // the isolated node
	others    []*nodes.Node
}

// findLeader waits for a leader, and records it and the other nodes.
func (p *partition) findLeader(c *nodes.Cluster) error {
	for deadline := time.Now().Add(recoveryTimeout); p.oldLeader == nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			return errors.New("no leader was elected")
		}
		for _, n := range c.Nodes {
			if n.IsLeader() {
				p.oldLeader = n
				break
			}
		}
	}
	for _, n := range c.Nodes {
		if n != p.oldLeader {
			p.others = append(p.others, n)
		}
	}
	return nil
}

// isolateLeader is a Fault.Inject function that partitions the leader from the other nodes. Clients still reach it.
func (p *partition) isolateLeader(c *nodes.Cluster, s Step) (string, func() error, error) {
	if err := p.findLeader(c); err != nil {
		return "isolate the leader", noUndo, err
	}
	s.Nodes = []int{p.oldLeader.Index}
	for _, n := range p.others {
		s.Nodes = append(s.Nodes, n.Index)
	}
	description, undo, err := isolate(c, s)
	return description + " (leader)", undo, err
}

// awaitSuccessor waits until one of the other nodes is the leader, and returns it.
func (p *partition) awaitSuccessor() (*nodes.Node, error) {
	for deadline := time.Now().Add(recoveryTimeout); ; time.Sleep(10 * time.Millisecond) {
		for _, n := range p.others {
			if n.IsLeader() {
				return n, nil
			}
		}
		if time.Now().After(deadline) {
			return nil, fmt.Errorf("no leader was elected without %s", p.oldLeader.Name())
		}
	}
}

// While the old leader is isolated, one of the other two nodes loses its disk and rejoins as a new node through the survivor. The
// two must not form a majority, so no operation may succeed until the old leader is back. The writes that they acknowledged before
// the wipe must survive.
func TestPartitionWhileMembersChange(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	c := startThreeNodes(t)
	if c.Net == nil {
		t.Skip(c.NetErr)
	}
	var p partition
	var h *History
	var wiped, healed time.Duration
	replace := func(c *nodes.Cluster, s Step) (string, func() error, error) {
		successor, err := p.awaitSuccessor()
		if err != nil {
			return "replace", noUndo, err
		}
		lost, survivor := p.others[0], p.others[1]
		if lost == successor {
			lost, survivor = survivor, lost // the successor keeps its disk, so that it can resume as soon as it has a majority
		}
		time.Sleep(time.Second) // accumulate acknowledged writes that the old leader lacks
		if err := lost.Wipe(); err != nil {
			return "replace", noUndo, err
		}
		wiped = h.Now()
		lost.JoinVia(survivor)
		return fmt.Sprintf("wipe %s, which joins through %s, while %s is isolated", lost.Name(), survivor.Name(), p.oldLeader.Name()),
			func() error { healed = h.Now(); return nil }, lost.Start()
	}
	steps := []Step{
		{At: time.Second, Duration: 8 * time.Second, Fault: "cut"},
		{At: 1500 * time.Millisecond, Duration: 7 * time.Second, Fault: "replace"},
	}
	h = runAndCheck(t, &Run{Cluster: c, Seed: 1, Duration: 10 * time.Second, Clients: 8, Steps: steps,
		Faults:  []Fault{{Name: "cut", Inject: p.isolateLeader}, {Name: "replace", Inject: replace}},
		OnStart: func(started *History) { h = started }}, historyDir(t.Name()))
	before := 0
	for _, o := range h.Ops() {
		switch {
		case o.Outcome != OK:
		case o.Call > wiped && o.Return < healed:
			t.Errorf("%s served an operation with only one of three voters: %s", nodeName(o.Node), truncate(o.String()))
		case o.Return < wiped && o.Call > wiped-time.Second && o.Node != p.oldLeader.Index:
			before++
		}
	}
	if before == 0 || healed-wiped < time.Second {
		t.Errorf("%d operations succeeded just before the wipe, want some; the majority was lost for %v, want at least 1s", before, healed-wiped)
	}
}
