package raftfsm

import (
	"bytes"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/internal/varint"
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

func appendRequestMessage(b []byte, id uint64, q *raft.AppendEntriesRequest) []byte {
	b = varint.Append(b, kindRequest, id, q.Term, q.PrevLogEntry, q.PrevLogTerm, q.LeaderCommitIndex)
	for _, l := range q.Entries {
		b = varint.Append(b, l.Term, uint64(l.Type), encodeTime(l.AppendedAt), uint64(len(l.Extensions)), uint64(len(l.Data)))
		b = append(append(b, l.Extensions...), l.Data...)
	}
	return b
}

// parseRequest decodes a request, which has no header, and does not refer to the message. q is nil if that is malformed.
func parseRequest(message []byte) (id uint64, q *raft.AppendEntriesRequest) {
	d := varint.Decoder{Rest: bytes.Clone(message[1:])}
	id = d.Uvarint()
	q = &raft.AppendEntriesRequest{Term: d.Uvarint(), PrevLogEntry: d.Uvarint(), PrevLogTerm: d.Uvarint(), LeaderCommitIndex: d.Uvarint()}
	for d.More() {
		term, kind, appendedAt, extensions, data := d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()
		if kind > uint64(raft.LogConfiguration) {
			return 0, nil
		}
		l := &raft.Log{Index: lastIndexOf(q) + 1, Term: term, Type: raft.LogType(kind), AppendedAt: decodeTime(appendedAt)}
		if extensions > 0 {
			l.Extensions = d.Take(extensions)
		}
		if data > 0 {
			l.Data = d.Take(data)
		}
		q.Entries = append(q.Entries, l)
	}
	if d.Failed {
		return 0, nil
	}
	return id, q
}

// encodeTime returns an entry's time in Unix nanoseconds, or 0 if it has none.
func encodeTime(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(t.UnixNano())
}

func decodeTime(n uint64) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.Unix(0, int64(n))
}

func appendResponseMessage(b []byte, id uint64, a *raft.AppendEntriesResponse) []byte {
	var flags uint64
	if a.Success {
		flags |= responseSuccess
	}
	if a.NoRetryBackoff {
		flags |= responseNoRetryBackoff
	}
	return varint.Append(b, kindResponse, id, a.Term, a.LastLog, flags)
}

func parseResponse(message []byte) (id uint64, a raft.AppendEntriesResponse, ok bool) {
	d := varint.Decoder{Rest: message[1:]}
	id, a.Term, a.LastLog = d.Uvarint(), d.Uvarint(), d.Uvarint()
	flags := d.Uvarint()
	a.Success, a.NoRetryBackoff = flags&responseSuccess != 0, flags&responseNoRetryBackoff != 0
	return id, a, !d.Failed
}
