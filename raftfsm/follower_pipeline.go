package raftfsm

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// pipeline sends requests to a follower without waiting for their responses, which arrive in the same order. Entries leave
// during the leader's sync (follower_early.go), when Raft passes them, or after a pause (follower_pause.go).
type pipeline struct {
	follower *follower
	inner    raft.AppendPipeline
	load     entryLoader
	pause    func(*pipeline, *raft.AppendEntriesRequest) // delays Raft's next request

	failed     atomic.Bool // a request failed, after which Raft reads no more responses
	pausing    atomic.Bool // Raft's replication goroutine lets entries accumulate
	unanswered atomic.Int32
	wake       chan struct{} // makes a pause check whether it should end
	exchanges  chan exchange // that await their responses
	responses  chan raft.AppendFuture
	stop       chan struct{}
	stopOnce   sync.Once
	goroutines sync.WaitGroup

	// sendSlot is a semaphore that is held while a request is sent. It guards the fields below.
	sendSlot  chan struct{}
	next      raft.AppendEntriesRequest // without entries; continues after the last entry sent. Term is 0 at first.
	lastEarly uint64                    // the last index that sendEarly has sent
	earlyErr  error                     // the error of sendEarly, which ends the pipeline
}

// pipelineDepth exceeds the number of requests that a transport keeps in flight.
const pipelineDepth = 64

// AppendEntriesPipeline opens a pipeline for Raft, unless the follower is recovering.
func (t *instanceTransport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	f := t.group.followers.get(id)
	if f.progress().isRecovering() {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	inner, err := t.inner.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	return newPipeline(f, inner, t.store.load, func(p *pipeline, q *raft.AppendEntriesRequest) {
		t.group.pausePipeline(t.instance.context, p, q)
	}), nil
}

func newPipeline(f *follower, inner raft.AppendPipeline, load entryLoader, pause func(*pipeline, *raft.AppendEntriesRequest)) *pipeline {
	p := &pipeline{
		follower:  f,
		inner:     inner,
		load:      load,
		pause:     pause,
		wake:      make(chan struct{}, 1),
		exchanges: make(chan exchange, pipelineDepth),
		responses: make(chan raft.AppendFuture, pipelineDepth),
		stop:      make(chan struct{}),
		sendSlot:  make(chan struct{}, 1),
	}
	p.goroutines.Go(p.relayResponses)
	return p
}

// AppendEntries sends a request of Raft's, and returns when the next one may be sent. The future, which Raft does not
// use, is nil if nothing was sent.
func (p *pipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	future, err := p.sendUnlessEarly(q, a)
	if err == nil {
		p.pause(p, q)
	}
	return future, err
}

// sendUnlessEarly sends a request unless sendEarly has sent all of its entries.
func (p *pipeline) sendUnlessEarly(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sendSlot <- struct{}{} // sendEarly does not wait while it holds the slot
	defer func() { <-p.sendSlot }()
	switch {
	case p.earlyErr != nil:
		return nil, p.earlyErr
	case len(q.Entries) > 0 && lastIndexOf(q) <= p.lastEarly:
		return nil, nil
	case needsParts(q):
		return p.sendParts(q)
	}
	return p.send(exchange{path: pathPipelined, request: q}, a)
}

// sendParts sends a large request in parts, and Raft receives a response for each. If only some parts are sent, q.Entries
// is trimmed to them, which tells Raft where to continue. The caller holds sendSlot.
func (p *pipeline) sendParts(q *raft.AppendEntriesRequest) (future raft.AppendFuture, err error) {
	now := p.follower.set.now
	since, sent := now(), 0
	for part, err := range requestParts(q, p.load) {
		if err == nil {
			future, err = p.send(exchange{path: pathPipelined, request: part}, new(raft.AppendEntriesResponse))
		}
		if err != nil {
			p.failed.Store(true)
			return nil, err
		}
		sent += len(part.Entries)
		if p.failed.Load() || now()-since >= maxPartsDuration {
			break
		}
	}
	q.Entries = q.Entries[:sent]
	return future, nil
}

// send sends one request. Raft abandons the pipeline after an error, so a leftover exchange is harmless. The caller holds
// sendSlot.
func (p *pipeline) send(x exchange, a *raft.AppendEntriesResponse) (future raft.AppendFuture, err error) {
	defer func() {
		if err != nil {
			p.failed.Store(true)
		}
	}()
	x.pipeline = p
	if send, err := p.follower.outgoing(&x); !send {
		return nil, err
	}
	p.continueAfter(x.request)
	p.unanswered.Add(1)
	select {
	case p.exchanges <- x:
	case <-p.stop:
		return nil, raft.ErrPipelineShutdown
	}
	return p.inner.AppendEntries(x.request, a)
}

// continueAfter sets next to the request that follows q, unless later entries were sent early. The caller holds sendSlot.
func (p *pipeline) continueAfter(q *raft.AppendEntriesRequest) {
	if lastIndexOf(q) < p.next.PrevLogEntry {
		return
	}
	//lint:ignore SA1019 Raft sets the field too.
	p.next = raft.AppendEntriesRequest{RPCHeader: q.RPCHeader, Term: q.Term, Leader: q.Leader, PrevLogEntry: lastIndexOf(q), PrevLogTerm: q.PrevLogTerm}
	if n := len(q.Entries); n > 0 {
		p.next.PrevLogTerm = q.Entries[n-1].Term
	}
}

// relayResponses forwards each response to Raft once it counts, until the pipeline is closed.
func (p *pipeline) relayResponses() {
	for {
		var future raft.AppendFuture
		select {
		case future = <-p.inner.Consumer():
		case <-p.stop:
			return
		}
		x, a := <-p.exchanges, future.Response()
		if future.Error() != nil || !a.Success {
			p.failed.Store(true)
			wakeUp(p.wake)
		}
		p.unanswered.Add(-1)
		if p.follower.acknowledged(&x, a, future.Error(), p.stop) != nil {
			a.Success = false // Raft ignores the future's error
		}
		select {
		case p.responses <- future:
		case <-p.stop:
			return
		}
	}
}

// Consumer returns the channel from which Raft reads responses.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close closes the underlying pipeline, waits for relayResponses to exit, and returns the follower to stateProbe.
func (p *pipeline) Close() error {
	p.stopOnce.Do(func() { close(p.stop) })
	err := p.inner.Close()
	p.goroutines.Wait()
	p.follower.update(func(current *progress) {
		if current.pipeline == p {
			current.pipeline, current.role = nil, roleNone
		}
	})
	return err
}
