package raftfsm

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/lock"
)

// followerPipeline is the pipeline that Raft's replication goroutine uses. It decides when entries are sent: during the
// leader's sync (net_early.go), when Raft passes them, or after a pause (net_spare.go, net_gather.go).
type followerPipeline struct {
	*observedPipeline
	transport *instanceTransport
	pausing   atomic.Bool // Raft's replication goroutine is in pauseIfSpare

	// sendSlot is a semaphore that is held while a request is sent. It guards the fields below.
	sendSlot   chan struct{}
	next       raft.AppendEntriesRequest // without entries; continues after the last entry sent. Term is 0 at first.
	lastEarly  uint64                    // the last index that sendEarly has sent
	lastCommit uint64                    // the commit index of Raft's last request
	repeatAt   time.Duration             // see isRedundant
	earlyErr   error                     // the error of sendEarly, which ends the pipeline
}

// newFollowerPipeline wraps a pipeline and registers it until Close.
func newFollowerPipeline(inner *observedPipeline, t *instanceTransport) *followerPipeline {
	p := &followerPipeline{observedPipeline: inner, transport: t, sendSlot: make(chan struct{}, 1)}
	t.pipelines.add(p)
	return p
}

// AppendEntries sends a request and returns when the next one may be sent. The future, which Raft does not use, is nil
// if the request was not sent.
func (p *followerPipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	q.LeaderCommitIndex = p.transport.group.announceable(p.transport.instance, q.LeaderCommitIndex)
	f, err := p.sendUnlessEarly(q, a)
	if err == nil {
		p.transport.delayLearner(p.to, q)
		p.pauseIfSpare(q)
	}
	return f, err
}

// sendUnlessEarly sends a request unless sendEarly has sent all of its entries, or it is redundant.
func (p *followerPipeline) sendUnlessEarly(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sendSlot <- struct{}{} // sendEarly does not wait while it holds the slot
	defer func() { <-p.sendSlot }()
	if p.earlyErr != nil || len(q.Entries) > 0 && lastIndexOf(q) <= p.lastEarly || p.isRedundant(q) {
		return nil, p.earlyErr
	}
	f, err := p.observedPipeline.AppendEntries(q, a)
	if err != nil {
		p.failed.Store(true)
	} else if lastIndexOf(q) >= p.next.PrevLogEntry {
		p.continueAfter(q)
	}
	return f, err
}

// isRedundant reports whether q only repeats a recent message that all entries are committed. Otherwise it records q as sent.
// A short Timeouts.Commit thus costs an idle group no more messages than the default. The caller holds sendSlot.
func (p *followerPipeline) isRedundant(q *raft.AppendEntriesRequest) bool {
	now := p.confirmer.now()
	if len(q.Entries) == 0 && q.PrevLogEntry == p.lastCommit && now < p.repeatAt {
		return true
	}
	p.lastCommit, p.repeatAt = q.LeaderCommitIndex, now+min(defaultCommit, p.transport.group.opts.Timeouts.Heartbeat/2)
	return false
}

// continueAfter sets next to the request that follows q. The caller holds sendSlot.
func (p *followerPipeline) continueAfter(q *raft.AppendEntriesRequest) {
	//lint:ignore SA1019 Raft sets the field too.
	p.next = raft.AppendEntriesRequest{RPCHeader: q.RPCHeader, Term: q.Term, Leader: q.Leader, PrevLogEntry: lastIndexOf(q), PrevLogTerm: q.PrevLogTerm}
	if n := len(q.Entries); n > 0 {
		p.next.PrevLogTerm = q.Entries[n-1].Term
	}
}

// Close unregisters and closes the pipeline.
func (p *followerPipeline) Close() error {
	p.transport.pipelines.remove(p)
	return p.observedPipeline.Close()
}

// pipelineSet holds the open pipelines of a group.
type pipelineSet struct {
	noPauseUntil atomic.Int64 // uptime until which spare followers are sent entries without a pause

	mu struct {
		lock.Leaf
		open                  []*followerPipeline // replaced, never modified
		earlyIndex, earlyTerm uint64              // of the last entry that may have been sent early
	}
}

func (s *pipelineSet) add(p *followerPipeline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.open = append(slices.Clip(s.mu.open), p)
}

func (s *pipelineSet) remove(p *followerPipeline) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.open = slices.DeleteFunc(slices.Clone(s.mu.open), func(other *followerPipeline) bool { return other == p })
}

// list returns the open pipelines. The caller must not modify the slice.
func (s *pipelineSet) list() []*followerPipeline {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.open
}
