package raftfsm

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
)

// TestRefusedProposalIsNoOther: proposals are used again, and for other groups. One that was refused there cannot be recalled, though another
// that waits has the number that it had before. Else both were lost: that one's entry, and this one to two owners.
func TestRefusedProposalIsNoOther(t *testing.T) {
	first, second := newNode(t, "a"), newNode(t, "b")
	second.opts.MaxEntry = 1 << 10
	for _, n := range []*node{first, second} {
		n.open().ready()
		defer n.close()
	}
	done := make(chan error, 2)
	p := &Proposal{Done: func(_ *Proposal, err error) { done <- err }}
	propose := func(n *node, command string) {
		p.Batch = &engine.Batch{Replies: &recorded{}}
		p.Batch.AddWrite(row, 0, [][]byte{[]byte(command)})
		n.group.Propose(p)
	}
	second.group.gate.beginTransfer()
	waits := second.propose("waits")
	for p.number != waits.p.number {
		propose(first, "x")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}

	propose(second, strings.Repeat("x", 2<<10))
	if second.group.Recall(p) {
		t.Error("a refused proposal is recalled")
	}
	if err := <-done; !errors.Is(err, ErrTooLarge) {
		t.Errorf("it ends with %v", err)
	}
	second.group.gate.endTransfer()
	if err := waits.wait(t); err != nil {
		t.Errorf("the one that waits ends with %v", err)
	}
}
