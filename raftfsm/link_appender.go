package raftfsm

import (
	"slices"

	"github.com/hashicorp/raft"
)

// maxUnanswered limits the requests of one stream that wait for Raft or the disk. A pipeline sends fewer.
const maxUnanswered = 4 * pipelineDepth

// streamAppender is the follower's end of its leader's pipeline.
type streamAppender struct {
	sentry *sentry
	stream stream
	header raft.RPCHeader // the leader's

	responses chan raft.RPCResponse // Raft responds in the order of the requests
	pending   chan pendingRequest   // in the same order
}

type pendingRequest struct{ id, lastIndex uint64 }

func newStreamAppender(s *sentry, on stream, leader *observedLeader) *streamAppender {
	return &streamAppender{sentry: s, stream: on, header: leader.header,
		responses: make(chan raft.RPCResponse, maxUnanswered), pending: make(chan pendingRequest, maxUnanswered)}
}

// receive passes a request to Raft. It runs on the link's reader.
func (p *streamAppender) receive(message []byte) {
	id, q := parseRequest(message)
	if q == nil {
		p.stream.Close()
		return
	}
	q.RPCHeader = p.header
	request := pendingRequest{id, lastIndexOf(q)}
	// The check of such a request may write to the disk (abstainIfReturning).
	mayBlock := p.sentry.group.MayHaveForgotten() && slices.ContainsFunc(q.Entries, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration })
	if mayBlock || len(p.pending) == cap(p.pending) || p.sentry.checkIncoming(q) != nil || p.sentry.inbox.add(raft.RPC{Command: q, RespChan: p.responses}) != nil {
		p.respond(id, new(raft.AppendEntriesResponse)) // the leader repeats the request on Raft's transport, which reports the cause
		return
	}
	p.pending <- request
}

// run sends Raft's responses until the stream ends. An error ends the stream: a closing inbox refuses its requests out of order, so a
// later response could be taken for that of another request.
func (p *streamAppender) run() {
	for {
		select {
		case r := <-p.responses:
			request := <-p.pending
			r = p.sentry.finishAppend(request.lastIndex, r)
			a, _ := r.Response.(*raft.AppendEntriesResponse)
			if a == nil || r.Error != nil {
				p.stream.Close()
				return
			}
			p.respond(request.id, a)
		case <-p.stream.Done():
			return
		}
	}
}

func (p *streamAppender) respond(id uint64, a *raft.AppendEntriesResponse) {
	p.stream.Send(func(b []byte) []byte { return appendResponseMessage(b, id, a) })
}
