package raftfsm

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestOnlyRecentRepeatsOfACommitAreRedundant(t *testing.T) {
	var now time.Duration
	p := &followerPipeline{
		observedPipeline: &observedPipeline{confirmer: &confirmer{now: func() time.Duration { return now }}},
		transport:        &instanceTransport{sentry: new(sentry)},
	}
	p.transport.group = &Group{opts: Options{Timeouts: Timeouts{Heartbeat: defaultHeartbeat}}}
	for _, step := range []struct {
		name                      string
		after                     time.Duration
		previous, entries, commit uint64
		want                      bool
	}{
		{"the first message", 0, 7, 0, 7, false},
		{"a repeat", defaultCommit / 2, 7, 0, 7, true},
		{"a late repeat", defaultCommit / 2, 7, 0, 7, false},
		{"an entry", 0, 7, 1, 7, false},
		{"before its commit", 0, 8, 0, 7, false},
		{"its commit", 0, 8, 0, 8, false},
		{"the commit of an early entry", 0, 9, 0, 9, false},
	} {
		now += step.after
		q := &raft.AppendEntriesRequest{PrevLogEntry: step.previous, Entries: make([]*raft.Log, step.entries), LeaderCommitIndex: step.commit}
		if got := p.isRedundant(q); got != step.want {
			t.Errorf("%s: got %t, want %t", step.name, got, step.want)
		}
	}
}
