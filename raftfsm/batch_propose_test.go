package raftfsm

import (
	"errors"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
)

// TestRecallOfRejectedProposalLeavesOtherBatchQueued reuses a Proposal in a second group, which rejects it. Recall must
// not match it by its stale batch number to another queued proposal, which would lose that proposal's entry.
func TestRecallOfRejectedProposalLeavesOtherBatchQueued(t *testing.T) {
	first, second := newNode(t, "a"), newNode(t, "b")
	second.opts.MaxEntry = 1 << 10
	for _, n := range []*node{first, second} {
		n.open().ready()
		defer n.close()
	}
	done := make(chan error, 2)
	p := &Proposal{Done: func(_ *Proposal, err error) { done <- err }}
	propose := func(n *node, command string) {
		p.Batch = &engine.Batch{Replies: &replyRecorder{}}
		p.Batch.AddWrite(setCommand, 0, [][]byte{[]byte(command)})
		n.group.Propose(p)
	}
	second.group.gate.beginTransfer()
	queued := second.propose("waits")
	for p.number != queued.p.number {
		propose(first, "x")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}

	propose(second, strings.Repeat("x", 2<<10))
	if second.group.Recall(p) {
		t.Error("a rejected proposal was recalled")
	}
	if err := <-done; !errors.Is(err, ErrTooLarge) {
		t.Errorf("rejected proposal: got %v, want ErrTooLarge", err)
	}
	second.group.gate.endTransfer()
	if err := queued.wait(t); err != nil {
		t.Errorf("queued proposal: got %v, want success", err)
	}
}
