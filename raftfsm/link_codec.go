package raftfsm

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/raftfsm/reads"
)

// Each follower opens a stream to its leader, on the link that all groups of the two nodes share. The greeting is the leader's term,
// followed by the follower's ID. The stream carries the messages of package reads, and Raft's pipeline. Numbers are uvarints.
//
//	request    kindRequest, ID, term, previous index, previous term, commit index, entries
//	entry      term, type, time of the append in Unix nanoseconds or 0, length of the extensions, length of the data, both
//	response   kindResponse, the request's ID, term, last index, flags
//
// The indexes of the entries follow the previous index. The term of a response is 0 if Raft has not handled the request.

// The first byte of a message is one of these, or a reads.Kind.
const (
	kindRequest = 64 + iota
	kindResponse
)

// The flags of a response.
const (
	responseSuccess = 1 << iota
	responseNoRetryBackoff
)

// stream is one end of a follower's stream.
type stream struct{ *link.Stream }

// maxUnsentForReports is the backlog of a link from which reports of used keys are dropped.
const maxUnsentForReports = 32 << 10

// send queues a message. It never blocks.
func (s stream) send(m reads.Message) { s.Send(m.Append) }

// sendIfIdle is send for a message that may be lost. It is dropped on a slow link, which it could otherwise overflow.
func (s stream) sendIfIdle(m reads.Message) {
	if s.Backlog() < maxUnsentForReports {
		s.send(m)
	}
}

func appendNumbers(b []byte, list ...uint64) []byte {
	for _, n := range list {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// cutNumbers fills list from the beginning of b, and returns the rest. ok is false if b has too few numbers.
func cutNumbers(b []byte, list ...*uint64) (rest []byte, ok bool) {
	for _, n := range list {
		size := 0
		if *n, size = binary.Uvarint(b); size <= 0 {
			return nil, false
		}
		b = b[size:]
	}
	return b, true
}

func appendRequestMessage(b []byte, id uint64, q *raft.AppendEntriesRequest) []byte {
	b = appendNumbers(b, kindRequest, id, q.Term, q.PrevLogEntry, q.PrevLogTerm, q.LeaderCommitIndex)
	for _, l := range q.Entries {
		var appendedAt int64
		if !l.AppendedAt.IsZero() {
			appendedAt = l.AppendedAt.UnixNano()
		}
		b = appendNumbers(b, l.Term, uint64(l.Type), uint64(appendedAt), uint64(len(l.Extensions)), uint64(len(l.Data)))
		b = append(append(b, l.Extensions...), l.Data...)
	}
	return b
}

// parseRequest decodes a request, which has no header, and does not refer to the message. q is nil if that is malformed.
func parseRequest(message []byte) (id uint64, q *raft.AppendEntriesRequest) {
	q = new(raft.AppendEntriesRequest)
	b, ok := cutNumbers(message[1:], &id, &q.Term, &q.PrevLogEntry, &q.PrevLogTerm, &q.LeaderCommitIndex)
	if !ok {
		return 0, nil
	}
	for b = bytes.Clone(b); len(b) > 0; {
		l := &raft.Log{Index: lastIndexOf(q) + 1}
		var kind, appendedAt, extensions, data uint64
		b, ok = cutNumbers(b, &l.Term, &kind, &appendedAt, &extensions, &data)
		if !ok || kind > uint64(raft.LogConfiguration) || extensions > uint64(len(b)) || data > uint64(len(b))-extensions {
			return 0, nil
		}
		if l.Type = raft.LogType(kind); appendedAt != 0 {
			l.AppendedAt = time.Unix(0, int64(appendedAt))
		}
		if extensions > 0 {
			l.Extensions, b = b[:extensions:extensions], b[extensions:]
		}
		if data > 0 {
			l.Data, b = b[:data:data], b[data:]
		}
		q.Entries = append(q.Entries, l)
	}
	return id, q
}

func appendResponseMessage(b []byte, id uint64, a *raft.AppendEntriesResponse) []byte {
	var flags uint64
	if a.Success {
		flags |= responseSuccess
	}
	if a.NoRetryBackoff {
		flags |= responseNoRetryBackoff
	}
	return appendNumbers(b, kindResponse, id, a.Term, a.LastLog, flags)
}

func parseResponse(message []byte) (id uint64, a raft.AppendEntriesResponse, ok bool) {
	var flags uint64
	_, ok = cutNumbers(message[1:], &id, &a.Term, &a.LastLog, &flags)
	a.Success, a.NoRetryBackoff = flags&responseSuccess != 0, flags&responseNoRetryBackoff != 0
	return id, a, ok
}
