package witness

import (
	"bytes"
	"time"

	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/forwarding/origin"
)

// Client sends the calls of a Stream.
type Client interface {
	// Witnessed is called when a local witness has applied some of the calls, and so has their replies.
	Witnessed()
}

// Call is implemented by the dispatch.Call.Owner of each traced call.
type Call interface {
	// AsRead returns the call in the form in which a witness runs it.
	AsRead() ledger.Read
}

// Stream traces the calls on one uplink. It implements dispatch.Ledger, with which package dispatch settles the calls whose replies
// are lost.
type Stream struct {
	*ledger.Stream
	tracer *tracer
	resets uint64 // tracer.resets before the latest write was sent
}

// StreamOf returns the Stream behind a result of Tracers.StreamFor, or nil for nil.
func StreamOf(l dispatch.Ledger) *Stream {
	s, _ := l.(*Stream)
	return s
}

// Name implements dispatch.Ledger.
func (s *Stream) Name() dispatch.StreamName {
	return dispatch.StreamName{Ledger: s.tracer.ledger.ID, Term: s.tracer.ledger.Term, Stream: s.ID}
}

// State implements dispatch.Ledger.
func (s *Stream) State() dispatch.LedgerState {
	switch s.tracer.state {
	case ledger.Open:
		return dispatch.LedgerOpen
	case ledger.Closed:
		return dispatch.LedgerClosed
	}
	return dispatch.LedgerLost
}

// ExpectWrite implements dispatch.Ledger.
func (s *Stream) ExpectWrite(reads []*dispatch.Call) (forLog []byte, ok bool) {
	s.resets = s.tracer.resets()
	s.RequestReleases()
	if s.tracer.remote != nil {
		return encodeForLog(reads)
	}
	for _, call := range reads {
		r := call.Owner.(Call).AsRead()
		r.Request = bytes.Clone(r.Request)
		if !s.AddRead(r) {
			return nil, false
		}
	}
	return nil, true
}

// encodeForLog returns the argument of dispatch.LedgerReads. ok is false if no tag could hold it.
func encodeForLog(reads []*dispatch.Call) (b []byte, ok bool) {
	for _, call := range reads {
		r := call.Owner.(Call).AsRead()
		if len(b)+len(r.Request) > origin.MaxTaggedReadBytes {
			return nil, false
		}
		b = r.Append(b)
	}
	return b, true
}

// Leave implements dispatch.Ledger.
func (s *Stream) Leave() {
	invariants.Check(s.Owner != nil, "witness: a stream leaves twice")
	s.Owner = nil
	s.Close()
	s.tracer.streams--
}

// IsCurrent reports whether new calls to the shard use the stream's ledger.
func (s *Stream) IsCurrent() bool { return s.tracer.isCurrent() }

// Replica returns the witness if that is local, and otherwise nil.
func (s *Stream) Replica() Replica { return s.tracer.replica }

// WasReset reports whether a local witness has replaced its data since the latest write was sent.
func (s *Stream) WasReset() bool { return s.tracer.resets() != s.resets }

// RequestReleases makes a local witness apply the next entries as early as possible (raftfsm/read_release.go). s may be nil.
func (s *Stream) RequestReleases() {
	if s != nil && s.tracer.replica != nil {
		s.tracer.replica.RequestReleases()
	}
}

// EndLedger asks the leader to log the end of the ledger, and repeats that until the ledger has closed.
func (s *Stream) EndLedger() {
	if t := s.tracer; t.endRequestedAt.IsZero() {
		t.retire()
		t.sendEndRequest()
	}
}

// SuspectLedger replaces a ledger whose calls the leader refuses, in case its witness has missed a new term. s may be nil.
func (s *Stream) SuspectLedger() {
	if s != nil && s.tracer.remote != nil && s.tracer.owner.Cluster.Now().Sub(s.tracer.createdAt) > time.Second {
		s.tracer.retire()
	}
}
