package raftfsm

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// pipelineDepth limits the requests of a pipeline that await their responses.
	pipelineDepth = 4
	// maxPipelinedBytes limits the entries of a request on a link, together with the bytes that already wait there. A larger request
	// would delay the messages of other groups, and takes Raft's transport.
	maxPipelinedBytes = 512 << 10
)

var (
	errNotHandled = errors.New("the follower has not handled the request")
	errNoResponse = errors.New("the follower's stream has ended")
)

// pipeline sends requests on a follower's stream without waiting for their responses. It has no goroutine: the link's reader passes
// each response to Raft, whose own goroutine then waits until that counts. Entries leave when Raft passes them, which a pause may
// delay (follower_pause.go).
type pipeline struct {
	follower  *follower
	requests  *streamRequests                                                     // of the follower's latest stream
	sendAlone func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error // on Raft's transport
	pause     func(*pipeline, *raft.AppendEntriesRequest)                         // delays Raft's next request
	context   context.Context                                                     // ends when the pipeline is closed, or Raft stops
	cancel    context.CancelFunc

	wake      chan struct{} // makes a pause check whether it should end
	slots     chan struct{} // has an element for each request whose response Raft has not taken
	responses chan raft.AppendFuture

	waitingSince atomic.Int64 // the uptime of the last response, or of the first request after it
}

// AppendEntriesPipeline opens a pipeline for Raft, unless the follower is recovering or has no stream. Raft asks again after
// each request.
func (t *instanceTransport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	g := t.group
	f, requests := g.followers.get(id), g.readServer.requestsTo(id)
	if requests == nil || f.progress().isRecovering() {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	p := newPipeline(t.instance.context, f, requests)
	p.sendAlone = func(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) error {
		return t.AppendEntries(id, to, q, a)
	}
	p.pause = g.pausePipeline
	return p, nil
}

func newPipeline(ctx context.Context, f *follower, requests *streamRequests) *pipeline {
	p := &pipeline{follower: f, requests: requests, wake: make(chan struct{}, 1),
		slots: make(chan struct{}, pipelineDepth), responses: make(chan raft.AppendFuture, pipelineDepth)}
	p.context, p.cancel = context.WithCancel(ctx)
	return p
}

// AppendEntries sends a request of Raft's, and returns when the next one may be sent. Raft abandons the pipeline after an error.
func (p *pipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	f := &pipelineFuture{exchange: exchange{path: pathPipelined, request: q, pipeline: p}, response: a}
	if !p.hasStream() || totalEntryBytes(q.Entries)+p.requests.stream.Backlog() > maxPipelinedBytes || slices.ContainsFunc(q.Entries, isPlaceholder) {
		return f, p.appendAlone(f)
	}
	if err := p.takeSlot(); err != nil {
		return nil, err
	}
	if send, err := p.follower.outgoing(&f.exchange); !send {
		return nil, err
	}
	if len(p.slots) == 1 {
		p.waitingSince.Store(int64(f.sentAt))
	}
	p.requests.send(f)
	p.pause(p, q)
	return f, nil
}

// hasStream replaces a stream that has ended, and reports whether the follower has one.
func (p *pipeline) hasStream() bool {
	if !p.requests.stream.HasEnded() {
		return true
	}
	if next := p.follower.set.readServer.requestsTo(p.follower.id); next != nil {
		p.requests = next
	}
	return !p.requests.stream.HasEnded()
}

// appendAlone sends a request on Raft's transport, once all earlier ones have been answered.
func (p *pipeline) appendAlone(f *pipelineFuture) error {
	for range pipelineDepth {
		if err := p.takeSlot(); err != nil {
			return err
		}
	}
	for range pipelineDepth - 1 {
		<-p.slots
	}
	p.follower.update(func(current *progress) { current.role = roleNone }) // only a pipelined response could change it
	if err := p.sendAlone(f.request, f.response); err != nil {
		return err
	}
	f.path = pathPlain
	p.responses <- f
	return nil
}

// takeSlot waits until another request may be sent. If that takes too long, it closes the stream, so that requests take Raft's
// transport until the follower has opened another.
func (p *pipeline) takeSlot() error {
	select {
	case p.slots <- struct{}{}:
		return nil
	default:
	}
	timeout := time.NewTimer(defaultNetworkTimeout + extraTime(maxPipelinedBytes) - (p.follower.set.now() - time.Duration(p.waitingSince.Load())))
	defer timeout.Stop()
	select {
	case p.slots <- struct{}{}:
		return nil
	case <-timeout.C:
		p.requests.stream.Close()
	case <-p.context.Done():
		return raft.ErrPipelineShutdown
	}
	select { // the unanswered requests are being repeated, each within the transport's limits
	case p.slots <- struct{}{}:
		return nil
	case <-p.context.Done():
		return raft.ErrPipelineShutdown
	}
}

// Consumer returns the channel from which Raft reads responses.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

// Close returns the follower to stateProbe.
func (p *pipeline) Close() error {
	p.cancel()
	p.follower.update(func(current *progress) {
		if current.pipeline == p {
			current.pipeline, current.role = nil, roleNone
		}
	})
	return nil
}

// pipelineFuture is a request of a pipeline, and its response.
type pipelineFuture struct {
	exchange
	id       uint64
	response *raft.AppendEntriesResponse
	err      error
	isTaken  bool // by Raft
}

// Response returns once the response counts. Raft ignores Error, so the response of a failed request is a rejection. Raft reads no
// further ones after that.
func (f *pipelineFuture) Response() *raft.AppendEntriesResponse {
	p, a := f.pipeline, f.response
	if f.isTaken {
		return a
	}
	switch f.isTaken = true; {
	case f.path == pathPlain:
	case f.err == nil:
		f.err = p.follower.acknowledged(&f.exchange, a, nil, p.context.Done())
	case p.context.Err() == nil: // after a failure, Raft would repeat the request only with its next entry or its timer
		repeated := *f.request
		f.err = p.sendAlone(&repeated, a)
		if lastIndexOf(&repeated) < lastIndexOf(f.request) { // Raft would count all entries of its own request
			a.Success = false
		}
	}
	p.waitingSince.Store(int64(p.follower.set.now()))
	if f.err != nil || !a.Success {
		a.Success = false
		p.cancel()
	}
	<-p.slots
	return a
}

func (f *pipelineFuture) Request() *raft.AppendEntriesRequest { return f.request }
func (f *pipelineFuture) Error() error                        { return f.err }

// Start returns no time, because Raft needs it only for a metric that Larder does not use.
func (f *pipelineFuture) Start() time.Time { return time.Time{} }

// streamRequests has the unanswered requests of one stream. Pipelines of two terms may share it.
type streamRequests struct {
	stream stream
	mu     struct {
		lock.Leaf
		lastID     uint64
		unanswered []*pipelineFuture
		ended      bool
	}
}

// send sends a request, or fails it if the stream has ended.
func (r *streamRequests) send(f *pipelineFuture) {
	r.mu.Lock()
	r.mu.lastID++
	id := r.mu.lastID
	if f.id, r.mu.unanswered = id, append(r.mu.unanswered, f); r.mu.ended {
		r.failAllLocked()
	}
	r.mu.Unlock()
	r.stream.Send(func(b []byte) []byte { return appendRequestMessage(b, id, f.request) })
}

// receive passes a response to Raft. It runs on the link's reader.
func (r *streamRequests) receive(message []byte) {
	id, a, ok := parseResponse(message)
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.mu.unanswered, func(f *pipelineFuture) bool { return f.id == id })
	if at < 0 {
		return
	}
	f := r.mu.unanswered[at]
	r.mu.unanswered = slices.Delete(r.mu.unanswered, at, at+1)
	if *f.response = a; !ok || a.Term == 0 {
		f.err = errNotHandled
	}
	f.pipeline.responses <- f // it has room for each slot
}

// end fails the unanswered requests of a stream that has ended.
func (r *streamRequests) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.ended = true
	r.failAllLocked()
}

func (r *streamRequests) failAllLocked() {
	for _, f := range r.mu.unanswered {
		f.err = errNoResponse
		f.pipeline.responses <- f
	}
	r.mu.unanswered = nil
}
