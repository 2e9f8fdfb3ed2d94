package raftfsm

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/hashicorp/raft"
)

// Larder adds seven meanings to fields of Raft's messages. Raft does not read these fields, or sees them only after the sentry
// has restored them. This file has all code that writes or reads them. The formats are released, and cannot change.
// Integers are big-endian and have 64 bits. No address starts with a zero byte.
//
//	message                    field           value                                  meaning
//	heartbeat                  Addr            0 'p' lastIndex matchIndex address     vote_memory.go
//	the same heartbeat         Leader          0 'n' commitIndex member copied        group_lag.go, log_needs.go
//	its response               Addr            0 'l' nanoseconds                      lease_promise.go
//	any AppendEntriesResponse  NoRetryBackoff  true, together with Success            leader_space.go
//	TimeoutNowRequest          Addr            0 't' the sender's term                net_sentry.go
//	RequestVoteRequest         Candidate       0 't' the term whose lease has ended   lease_promise.go
//	response to a (pre-)vote   Addr            0 'd'                                  vote_ballot.go
//
// The functions that add a meaning to a request return a copy, because Raft reuses and shares its requests.

var (
	progressPrefix = []byte{0, 'p'}
	announcePrefix = []byte{0, 'n'}
	promisePrefix  = []byte{0, 'l'}
	termPrefix     = []byte{0, 't'}
	suspectMarker  = []byte{0, 'd'}
)

// encodeNumber returns prefix followed by n.
func encodeNumber(prefix []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(bytes.Clone(prefix), n)
}

// decodeNumber is the inverse of encodeNumber.
func decodeNumber(prefix, b []byte) (n uint64, ok bool) {
	b, ok = bytes.CutPrefix(b, prefix)
	if !ok || len(b) != 8 {
		return 0, false
	}
	return binary.BigEndian.Uint64(b), true
}

// leaderProgress is the last index of the leader's log, and the last index that the recipient has acknowledged in the
// current term.
type leaderProgress struct{ lastIndex, matchIndex uint64 }

// withProgress returns a heartbeat that carries p.
func withProgress(q *raft.AppendEntriesRequest, p leaderProgress) *raft.AppendEntriesRequest {
	m := *q
	m.Addr = encodeNumber(progressPrefix, p.lastIndex)
	m.Addr = binary.BigEndian.AppendUint64(m.Addr, p.matchIndex)
	m.Addr = append(m.Addr, q.Addr...)
	return &m
}

// cutProgress removes the leaderProgress from a request and returns it. ok is false if there is none.
func cutProgress(m *raft.AppendEntriesRequest) (p leaderProgress, ok bool) {
	b, ok := bytes.CutPrefix(m.Addr, progressPrefix)
	if !ok || len(b) < 16 {
		return p, false
	}
	m.Addr = b[16:]
	return leaderProgress{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}, true
}

// withAnnouncement returns a heartbeat that carries a. Raft ignores the Leader field if the header has an address.
func withAnnouncement(q *raft.AppendEntriesRequest, a announcement) *raft.AppendEntriesRequest {
	b := encodeNumber(announcePrefix, a.commitIndex)
	b = binary.BigEndian.AppendUint64(b, a.needs.member)
	b = binary.BigEndian.AppendUint64(b, a.needs.copied)
	m := *q
	//lint:ignore SA1019 The unused field carries the announcement.
	m.Leader = b
	return &m
}

func announcementOf(m *raft.AppendEntriesRequest) (a announcement, ok bool) {
	//lint:ignore SA1019 The unused field carries the announcement.
	b, ok := bytes.CutPrefix(m.Leader, announcePrefix)
	if !ok || len(b) < 24 {
		return a, false
	}
	needs := logNeeds{binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])}
	return announcement{binary.BigEndian.Uint64(b), needs}, true
}

// setPromise makes a heartbeat's response state a promise of the given duration.
func setPromise(a *raft.AppendEntriesResponse, d time.Duration) {
	a.Addr = encodeNumber(promisePrefix, uint64(d))
}

// promiseOf returns the duration of the promise in a heartbeat's response, or 0 if there is none.
func promiseOf(a *raft.AppendEntriesResponse) time.Duration {
	n, _ := decodeNumber(promisePrefix, a.Addr)
	return max(time.Duration(n), 0)
}

// setSpaceShortage makes a response report a shortage of disk space, if it is successful.
func setSpaceShortage(a *raft.AppendEntriesResponse) {
	a.NoRetryBackoff = a.NoRetryBackoff || a.Success
}

func reportsSpaceShortage(a *raft.AppendEntriesResponse) bool { return a.Success && a.NoRetryBackoff }

// withSenderTerm returns a TimeoutNow that is valid only in the given term.
func withSenderTerm(q *raft.TimeoutNowRequest, term uint64) *raft.TimeoutNowRequest {
	m := *q
	m.Addr = encodeNumber(termPrefix, term)
	return &m
}

func senderTermOf(m *raft.TimeoutNowRequest) (term uint64, ok bool) {
	return decodeNumber(termPrefix, m.Addr)
}

// withReleasedTerm returns a vote request which states that the leader of term has given up its lease. Raft ignores the
// Candidate field if the header has an address.
func withReleasedTerm(q *raft.RequestVoteRequest, term uint64) *raft.RequestVoteRequest {
	m := *q
	//lint:ignore SA1019 The unused field carries the released term.
	m.Candidate = encodeNumber(termPrefix, term)
	return &m
}

func releasedTermOf(m *raft.RequestVoteRequest) (term uint64, ok bool) {
	//lint:ignore SA1019 The unused field carries the released term.
	return decodeNumber(termPrefix, m.Candidate)
}

// setSuspect makes a response to a vote or pre-vote state that the voter may have lost entries, if that is so.
func setSuspect(h *raft.RPCHeader, suspect bool) {
	if suspect {
		h.Addr = suspectMarker
	}
}

func isSuspect(h raft.RPCHeader) bool { return bytes.Equal(h.Addr, suspectMarker) }
