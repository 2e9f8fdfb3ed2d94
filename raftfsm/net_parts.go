package raftfsm

import (
	"time"

	"github.com/hashicorp/raft"
)

// Raft puts up to MaxAppendEntries entries into a message regardless of their size, and resends the same message after
// a timeout. This file splits large requests into parts, so that a follower that lags or has a slow link makes progress
// with every attempt.

// maxPartBytes limits the size of the entries in one message; a larger entry is sent alone. It matches the amount that
// the log writes at once.
const maxPartBytes = 4 << 20

// maxPartsDuration limits how long parts are sent before the follower's progress is reported to Raft.
const maxPartsDuration = time.Second

// entryBytes returns the approximate size of an entry in a message.
func entryBytes(l *raft.Log) int {
	if l == nil { // a peer may send nil entries
		return 0
	}
	return len(l.Data) + len(l.Extensions)
}

func totalEntryBytes(entries []*raft.Log) (n int) {
	for _, l := range entries {
		n += entryBytes(l)
	}
	return n
}

// firstPartLen returns how many of the leading entries fit into one message. The first entry always does.
func firstPartLen(entries []*raft.Log) (n int) {
	bytes := 0
	for _, l := range entries {
		if bytes += entryBytes(l); n > 0 && bytes > maxPartBytes {
			break
		}
		n++
	}
	return n
}

// splitRequest splits a request into valid consecutive requests that respect maxPartBytes. It returns nil if the
// request needs no splitting.
func splitRequest(q *raft.AppendEntriesRequest) (parts []*raft.AppendEntriesRequest) {
	rest := q.Entries
	if firstPartLen(rest) == len(rest) {
		return nil
	}
	previous := raft.Log{Index: q.PrevLogEntry, Term: q.PrevLogTerm}
	for len(rest) > 0 {
		n := firstPartLen(rest)
		m := *q
		m.Entries = rest[:n:n]
		m.PrevLogEntry, m.PrevLogTerm = previous.Index, previous.Term
		parts, rest, previous = append(parts, &m), rest[n:], *rest[n-1]
	}
	return parts
}

// sendParts sends a request, split into sequential parts if necessary. It stops after a part that fails or is rejected,
// or when more returns false. It then trims q.Entries to the parts that got a response, from which Raft derives the
// follower's progress. It returns an error only if the first part fails.
func sendParts(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse, more func() bool,
	send func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error) error {
	parts := splitRequest(q)
	if parts == nil {
		return send(q, a)
	}
	n := 0
	for i, m := range parts {
		var next raft.AppendEntriesResponse
		err := send(m, &next)
		if i == 0 && err != nil {
			return err
		}
		if err != nil { // report the progress so far; Raft's next attempt will see the error
			break
		}
		n += len(m.Entries)
		if *a = next; !a.Success || !more() {
			break
		}
	}
	q.Entries = q.Entries[:n] // Raft ignores the entries if the last part was rejected
	return nil
}
