package raftfsm

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// pipeline sends requests to a follower without waiting for their responses, which arrive in the same order. Entries leave
// when Raft passes them, which a pause may delay (follower_pause.go).
type pipeline struct {
	follower *follower
	inner    raft.AppendPipeline
	load     entryLoader
	pause    func(*pipeline, *raft.AppendEntriesRequest) // delays Raft's next request

	failed     atomic.Bool   // a request failed, after which Raft reads no more responses
	wake       chan struct{} // makes a pause check whether it should end
	exchanges  chan exchange // that await their responses
	responses  chan raft.AppendFuture
	stop       chan struct{}
	stopOnce   sync.Once
	goroutines sync.WaitGroup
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
	}
	p.goroutines.Go(p.relayResponses)
	return p
}

// AppendEntries sends a request of Raft's, and returns when the next one may be sent. Raft does not use the future.
func (p *pipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (future raft.AppendFuture, err error) {
	if needsParts(q) {
		future, err = p.sendParts(q)
	} else {
		future, err = p.send(q, a)
	}
	if err == nil {
		p.pause(p, q)
	}
	return future, err
}

// sendParts sends a large request in parts, and Raft receives a response for each. If only some parts are sent, q.Entries
// is trimmed to them, which tells Raft where to continue.
func (p *pipeline) sendParts(q *raft.AppendEntriesRequest) (future raft.AppendFuture, err error) {
	now := p.follower.set.now
	since, sent := now(), 0
	for part, err := range requestParts(q, p.load) {
		if err == nil {
			future, err = p.send(part, new(raft.AppendEntriesResponse))
		}
		if err != nil {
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

// send sends one request. Raft abandons the pipeline after an error, so a leftover exchange is harmless.
func (p *pipeline) send(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	x := exchange{path: pathPipelined, request: q, pipeline: p}
	if send, err := p.follower.outgoing(&x); !send {
		return nil, err
	}
	select {
	case p.exchanges <- x:
	case <-p.stop:
		return nil, raft.ErrPipelineShutdown
	}
	return p.inner.AppendEntries(x.request, a)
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
		err := future.Error() // it may wait for the response
		x, a := <-p.exchanges, future.Response()
		if err != nil || !a.Success {
			p.failed.Store(true)
			wakeUp(p.wake)
		}
		if p.follower.acknowledged(&x, a, err, p.stop) != nil {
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
