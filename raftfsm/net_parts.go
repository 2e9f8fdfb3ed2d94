package raftfsm

import (
	"iter"
	"slices"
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

// needsParts reports whether a request is too large for one message, or has placeholders.
func needsParts(q *raft.AppendEntriesRequest) bool {
	return len(q.Entries) > 1 && totalEntryBytes(q.Entries) > maxPartBytes || slices.ContainsFunc(q.Entries, isPlaceholder)
}

// requestParts yields valid consecutive requests that respect maxPartBytes and together have the entries of q. It loads
// the placeholders of one part at a time, and ends after yielding an error.
func requestParts(q *raft.AppendEntriesRequest, load entryLoader) iter.Seq2[*raft.AppendEntriesRequest, error] {
	return func(yield func(*raft.AppendEntriesRequest, error) bool) {
		part, bytes := new(*q), 0
		part.Entries = nil
		for _, l := range q.Entries {
			if isPlaceholder(l) {
				var err error
				if l, err = load(l); err != nil {
					yield(nil, err)
					return
				}
			}
			if n := len(part.Entries); n > 0 && bytes+entryBytes(l) > maxPartBytes {
				last := part.Entries[n-1]
				if !yield(part, nil) {
					return
				}
				part, bytes = new(*q), 0
				part.Entries, part.PrevLogEntry, part.PrevLogTerm = nil, last.Index, last.Term
			}
			part.Entries, bytes = append(part.Entries, l), bytes+entryBytes(l)
		}
		yield(part, nil)
	}
}

// sendParts sends a request, split into sequential parts if necessary. It stops after a part that fails or is rejected,
// or when more returns false. It then trims q.Entries to the parts that got a response, from which Raft derives the
// follower's progress. It returns an error only if the first part fails.
func sendParts(q *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse, load entryLoader, more func() bool,
	send func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error) error {
	if !needsParts(q) {
		return send(q, a)
	}
	n := 0
	for m, err := range requestParts(q, load) {
		var next raft.AppendEntriesResponse
		if err == nil {
			err = send(m, &next)
		}
		if n == 0 && err != nil {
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
