package raftfsm

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// observedPipeline is a pipeline that reports each response to the confirmer, along with the send time of its request.
// It relies on responses arriving in request order.
type observedPipeline struct {
	inner     raft.AppendPipeline
	confirmer *confirmer
	disk      *diskMonitor
	to        raft.ServerID
	load      entryLoader

	failed     atomic.Bool // a request failed, after which Raft reads no more responses
	sendTimes  chan time.Duration
	responses  chan raft.AppendFuture
	stop       chan struct{}
	once       sync.Once
	goroutines sync.WaitGroup
}

// pipelineDepth exceeds the number of requests that a transport keeps in flight.
const pipelineDepth = 64

func newObservedPipeline(inner raft.AppendPipeline, p *confirmer, d *diskMonitor, to raft.ServerID, load entryLoader) *observedPipeline {
	n := &observedPipeline{
		inner:     inner,
		confirmer: p,
		disk:      d,
		to:        to,
		load:      load,
		sendTimes: make(chan time.Duration, pipelineDepth),
		responses: make(chan raft.AppendFuture, pipelineDepth),
		stop:      make(chan struct{}),
	}
	n.goroutines.Go(n.relayResponses)
	return n
}

// AppendEntries sends a request, split into parts if it is large. Raft receives a response for each part. If only some
// parts are sent, q.Entries is trimmed to them, which tells Raft where to continue.
func (n *observedPipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (f raft.AppendFuture, err error) {
	if !needsParts(q) {
		return n.send(q, a)
	}
	since, sent := n.confirmer.now(), 0
	for m, err := range requestParts(q, n.load) {
		if err == nil {
			f, err = n.send(m, new(raft.AppendEntriesResponse))
		}
		if err != nil {
			return nil, err
		}
		sent += len(m.Entries)
		if n.failed.Load() || n.confirmer.now()-since >= maxPartsDuration {
			break
		}
	}
	q.Entries = q.Entries[:sent]
	return f, nil
}

// send records the send time and sends one request. It fails while the disk is stalled. Raft abandons the pipeline
// after an error, so a leftover send time is harmless.
func (n *observedPipeline) send(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if n.disk.isStalled() {
		return nil, errStalled
	}
	n.confirmer.noteSend(q)
	select {
	case n.sendTimes <- n.confirmer.now():
	case <-n.stop:
		return nil, raft.ErrPipelineShutdown
	}
	return n.inner.AppendEntries(q, a)
}

// relayResponses reports each response to the confirmer and forwards it to Raft, until the pipeline is closed.
func (n *observedPipeline) relayResponses() {
	for {
		select {
		case f := <-n.inner.Consumer():
			sent := <-n.sendTimes
			if f.Error() == nil {
				n.confirmer.noteResponse(n.to, sent, f.Request(), f.Response())
			}
			if !f.Response().Success {
				n.failed.Store(true)
			}
			select {
			case n.responses <- f:
			case <-n.stop:
				return
			}
		case <-n.stop:
			return
		}
	}
}

// Consumer returns the channel from which Raft reads responses.
func (n *observedPipeline) Consumer() <-chan raft.AppendFuture { return n.responses }

// Close closes the underlying pipeline and waits for relayResponses to exit.
func (n *observedPipeline) Close() error {
	n.once.Do(func() { close(n.stop) })
	err := n.inner.Close()
	n.goroutines.Wait()
	return err
}
