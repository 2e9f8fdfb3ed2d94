// Package witness opens and ends the ledgers (package ledger) in which a node traces the calls that it forwards. The witness of a
// ledger is a follower of the calls' shard, which learns their outcomes from the log. It is the node's own replica if possible, and otherwise
// the Service of another node. Invariants:
//
//   - A ledger is opened only at a replica that follows the calls' leader, and is valid only in that term.
//   - An event loop has at most one current ledger for each shard. A replaced one lasts until its last Stream has left.
//   - A ledger at another node is replaced once the local replica is current, because only a local witness answers calls early.
//   - Calls wait for a witness only briefly, unless a witness has contradicted their leader.
package witness

import (
	"fmt"
	"time"

	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/internal/limits/spool"
	"github.com/larder-db/larder/server/resp"
)

// Besides its forms in a preamble, dispatch.LedgerCommand has these. The first two go to a witness, on an uplink that lasts as
// long as the ledger, and the third to the leader:
//
//	LARDER.LEDGER OPEN shard id leader    replies with the term, and later with the outcomes; a null means that it is refused or lost
//	                                      A voter that follows another leader, or none, refuses with an array of its term and that leader.
//	LARDER.LEDGER UPDATE update           has no reply
//	LARDER.LEDGER END shard id            proposes the end of the ledger
const (
	ActionOpen   = "OPEN"
	actionUpdate = "UPDATE"
	actionEnd    = "END"
)

// Replica is this node's replica of a shard.
type Replica interface {
	Term() uint64
	// Leader returns the node that the replica knows as its leader, or "".
	Leader() string
	Leads() bool
	Votes() bool
	// CanFollow reports whether the replica can follow the log. With a stalled disk it knows the leader, but cannot store its term.
	CanFollow() bool
	// IsCurrent reports whether the replica is intact, and has applied all but the latest commits.
	IsCurrent() bool
	// OpenLedger returns nil if the replica is beyond term. onEnd may be called on any goroutine.
	OpenLedger(id, term uint64, onEnd func()) *ledger.Ledger
	EndLedger(id uint64)
	RequestReleases()
	// Resets counts how often the replica's data has been replaced, as by a repair.
	Resets() uint64
}

// Loop is the event loop of a Service.
type Loop interface {
	Post(func()) bool
	// Replica returns nil if the node has no replica of the shard.
	Replica(shard uint32) Replica
}

// open opens a ledger at r, which may be nil, for calls to the given leader. It returns nil unless r follows that
// leader and applies its entries. onEnd runs on the loop.
func open(l Loop, r Replica, id uint64, leader string, onEnd func()) *ledger.Ledger {
	if r == nil || r.Leads() || !r.CanFollow() {
		return nil
	}
	term := r.Term()
	if r.Leader() != leader || r.Term() != term {
		return nil
	}
	return r.OpenLedger(id, term, func() { l.Post(onEnd) })
}

// Service runs the requests of another node on one connection. It is the witness of at most one ledger, whose outcomes it sends once.
type Service struct {
	loop  Loop
	spool *spool.Pool
	send  func(resp.Reply)

	ledger *ledger.Ledger // nil until it has been opened
	done   bool           // the outcomes have been sent, or the connection is closed
}

// NewService returns a Service that passes the outcomes of its ledger to send.
func NewService(l Loop, pool *spool.Pool, send func(resp.Reply)) *Service {
	return &Service{loop: l, spool: pool, send: send}
}

// HasLedger reports whether a ledger has been opened. s may be nil.
func (s *Service) HasLedger() bool { return s != nil && s.ledger != nil }

// Serve runs a request, without the name of its command. If that is malformed, the caller must close the connection.
func (s *Service) Serve(action string, args [][]byte, w *resp.Writer) (isValid bool) {
	var shard, id uint64
	switch {
	case action == actionUpdate && len(args) == 1:
		return s.ledger != nil && s.ledger.ApplyUpdate(args[0]) == nil
	case action == ActionOpen && len(args) == 3 && s.ledger == nil && dispatch.ParseNumbers(args[:2], &shard, &id):
		s.open(s.loop.Replica(uint32(shard)), id, string(args[2]), w)
	case action == actionEnd && dispatch.ParseNumbers(args, &shard, &id):
		if r := s.loop.Replica(uint32(shard)); r != nil {
			r.EndLedger(id)
		}
		w.Simple("OK")
	default:
		return false
	}
	return true
}

func (s *Service) open(r Replica, id uint64, leader string, w *resp.Writer) {
	if s.ledger = open(s.loop, r, id, leader, s.afterEnd); s.ledger != nil {
		w.Int(int64(s.ledger.Term))
		return
	}
	if r != nil && r.CanFollow() && r.Votes() {
		term := r.Term() // before the leader, so that a later term is never paired with an earlier leader
		if known := r.Leader(); known != leader {
			w.Array(2)
			w.Int(int64(term))
			w.BulkString(known)
			return
		}
	}
	w.Null() // an error would count as one of a client
}

// maxOutcomeDelay is how long the outcomes of a closed ledger wait for its long reads. The writes of other clients wait with them.
const maxOutcomeDelay = 2 * time.Second

// afterEnd sends the outcomes of the ledger once they are complete.
func (s *Service) afterEnd() {
	if s.ledger.State() == ledger.Closed && s.ledger.IsReading() {
		time.AfterFunc(maxOutcomeDelay, func() { s.loop.Post(s.sendOutcomes) })
		return
	}
	s.sendOutcomes()
}

func (s *Service) sendOutcomes() {
	if s.done {
		return
	}
	s.done = true
	w := &resp.Writer{Spool: s.spool}
	defer w.Reset()
	if !s.ledger.WriteOutcomes(w) {
		s.send(resp.Reply{Bytes: []byte("$-1\r\n")})
		return
	}
	s.send(resp.Reply{Bytes: fmt.Appendf(nil, "$%d\r\n", w.Len())})
	w.EndBulk()
	s.send(w.Output())
}

// Close releases the ledger when the connection has closed. s may be nil.
func (s *Service) Close() {
	if s.HasLedger() {
		s.done = true
		s.ledger.Release()
	}
}
