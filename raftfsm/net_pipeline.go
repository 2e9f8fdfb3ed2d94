package raftfsm

import (
	"bufio"
	"context"
	"errors"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/peer"
)

// Nearly all entries travel on pipelines. The library's spend more time on MessagePack and metrics than the replicas need to apply
// a small entry, so pipelines have a service of their own, with the encoding of net_pipeline_codec.go. All other messages stay on
// the library's transport.

// pipelineBufferSize is the size up to which a request leaves in one write.
const pipelineBufferSize = 64 << 10

// AppendEntriesPipeline opens a pipeline to a replica.
func (n *Network) AppendEntriesPipeline(id raft.ServerID, at raft.ServerAddress) (raft.AppendPipeline, error) {
	to := n.addressOf(id, at)
	conn, err := n.stream.dial(to, n.timeout, peer.Service{Kind: peer.Entries, Group: n.stream.service.Group})
	if errors.Is(err, peer.ErrUnknownService) { // the replica runs 0.14.0
		return n.NetworkTransport.AppendEntriesPipeline(id, to)
	}
	if err != nil {
		return nil, err
	}
	p := &connPipeline{conn: conn, timeout: n.timeout, sent: make(chan raft.AppendFuture, 1)}
	p.requests.w, p.responses.r = bufio.NewWriterSize(conn, pipelineBufferSize), bufio.NewReader(conn)
	p.ctx, p.cancel = context.WithCancel(n.stream.ctx)
	return p, nil
}

// connPipeline is the leader's end of a pipeline. It has no goroutine: Consumer yields each future as soon as its request is sent,
// and the future's Error reads the response. One goroutine must call that for all futures, in order.
type connPipeline struct {
	conn      net.Conn
	timeout   time.Duration
	requests  pipelineEncoder
	responses pipelineDecoder
	sent      chan raft.AppendFuture // its capacity limits the requests in flight
	ctx       context.Context
	cancel    context.CancelFunc
}

// AppendEntries implements raft.AppendPipeline.
func (p *connPipeline) AppendEntries(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	f := &connFuture{pipeline: p, start: systemTime(), request: q, response: a}
	_ = p.conn.SetWriteDeadline(f.start.Add(p.timeout)) // if the connection is closed, the write fails too
	if err := p.requests.writeRequest(q); err != nil {
		return nil, err
	}
	select {
	case p.sent <- f:
		return f, nil
	case <-p.ctx.Done():
		return nil, raft.ErrPipelineShutdown
	}
}

// Consumer implements raft.AppendPipeline.
func (p *connPipeline) Consumer() <-chan raft.AppendFuture { return p.sent }

// Close implements raft.AppendPipeline. It fails the pending futures.
func (p *connPipeline) Close() error {
	p.cancel()
	return p.conn.Close()
}

// connFuture implements raft.AppendFuture for a connPipeline.
type connFuture struct {
	pipeline *connPipeline
	start    time.Time
	request  *raft.AppendEntriesRequest
	response *raft.AppendEntriesResponse
	isRead   bool
	err      error
}

func (f *connFuture) Error() error {
	if p := f.pipeline; !f.isRead {
		_ = p.conn.SetReadDeadline(systemTime().Add(p.timeout)) // if the connection is closed, the read fails too
		f.isRead, f.err = true, p.responses.readResponse(f.response)
	}
	return f.err
}

func (f *connFuture) Start() time.Time                      { return f.start }
func (f *connFuture) Request() *raft.AppendEntriesRequest   { return f.request }
func (f *connFuture) Response() *raft.AppendEntriesResponse { return f.response }

// Consumer returns the requests of the pipelines and of the library's transport.
func (n *Network) Consumer() <-chan raft.RPC { return n.requests }

// relayRequests passes the requests of the library's transport to Consumer until the Network closes.
func (n *Network) relayRequests() {
	for {
		select {
		case rpc := <-n.NetworkTransport.Consumer():
			n.deliver(rpc)
		case <-n.stream.ctx.Done():
			return
		}
	}
}

// deliver waits until the consumer has taken a request, or the Network closes.
func (n *Network) deliver(rpc raft.RPC) {
	select {
	case n.requests <- rpc:
	case <-n.stream.ctx.Done():
	}
}

// acceptPipelines serves the pipelines of leaders until the Network closes.
func (n *Network) acceptPipelines() {
	for {
		conn, err := n.stream.acceptFrom(n.pipelines)
		if err != nil {
			return
		}
		n.goroutines.Go(func() { n.servePipeline(conn) })
	}
}

// servePipeline answers the requests of one pipeline until that fails. The leader reports the failure.
func (n *Network) servePipeline(conn net.Conn) {
	defer conn.Close()
	requests, responses := pipelineDecoder{r: bufio.NewReader(conn)}, pipelineEncoder{w: bufio.NewWriter(conn)}
	for {
		q, err := requests.readRequest()
		if err != nil {
			return
		}
		answers := make(chan raft.RPCResponse, 1)
		n.deliver(raft.RPC{Command: q, RespChan: answers})
		select {
		case answer := <-answers:
			a, _ := answer.Response.(*raft.AppendEntriesResponse)
			if responses.writeResponse(a, answer.Error) != nil {
				return
			}
		case <-n.stream.ctx.Done():
			return
		}
	}
}
