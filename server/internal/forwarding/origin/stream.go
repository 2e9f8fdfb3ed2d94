package origin

import (
	"slices"

	"github.com/larder-db/larder/internal/calltag"
	"github.com/larder-db/larder/internal/invariants"
)

// A forwarded call that is not logged cannot be sent again once a later write has run, so its reply must outlast this leader (rule C5
// of package ledger). The first of these ways that applies ensures that:
//
//	an ordinary read          The client's node passes it to the witness.
//	another read in a batch   The tag of the next write has the read, for example a script.
//	a short reply             That tag has the reply. No read may precede it, because the witness would run that on a later state.
//	any other                 The next write waits for a receipt, with which the client's node confirms all earlier replies.
//
// A receipt is requested right behind the reply, so it does not delay a client that awaits its replies.

const (
	// These limit calltag.Tag.Earlier and calltag.Tag.Reads.
	maxEarlierBytes    = 512
	MaxTaggedReadBytes = 32 << 10
	// MaxShortReply is the size of the longest reply that goes into a tag.
	MaxShortReply = maxEarlierBytes / 2
)

// Stream is a sequence of a client's calls that a ledger traces.
type Stream struct {
	client           *Client
	ledger, term, id uint64
	lastSeq          uint64 // of the latest command

	// These describe the calls since the last logged call or required receipt.
	replies  []byte // for calltag.Tag.Earlier; at most maxEarlierBytes
	reads    []byte // for calltag.Tag.Reads, whose values share the bytes; at most MaxTaggedReadBytes
	hasReads bool   // the witness will run some of the calls
}

// Ledger returns the ID and the term of the stream's ledger.
func (s *Stream) Ledger() (id, term uint64) { return s.ledger, s.term }

// ID returns the ID of the call at a position.
func (s *Stream) ID(seq uint64) calltag.ID {
	return calltag.ID{Ledger: s.ledger, Stream: s.id, Seq: seq}
}

// Tag returns the tag for a write, which protects the unlogged calls before it.
func (s *Stream) Tag(seq uint64, resp3 bool) calltag.Tag {
	invariants.Check(seq <= s.lastSeq, "origin: a write has no position in its stream")
	invariants.Check(len(s.replies) <= maxEarlierBytes && len(s.reads) <= MaxTaggedReadBytes, "origin: a tag exceeds its limits")
	return calltag.Tag{ID: s.ID(seq), Term: s.term, RESP3: resp3, Earlier: slices.Clone(s.replies), Reads: slices.Clip(s.reads)}
}

// NoteProtected records that the calls so far need no further protection, for example because a write with their Tag is logged.
func (s *Stream) NoteProtected() { s.replies, s.reads, s.hasReads = s.replies[:0], nil, false }

// NoteWitnessedRead records a read that the client's node passes to the witness.
func (s *Stream) NoteWitnessedRead() { s.hasReads = true }

// HasReads reports whether NoteReply would require a receipt because the witness will run earlier calls.
func (s *Stream) HasReads() bool { return s.hasReads }

// TagReads adds encoded reads to the tag of the next write, or else makes that write wait.
func (s *Stream) TagReads(reads []byte) {
	if len(s.reads)+len(reads) > MaxTaggedReadBytes {
		s.RequireReceipt()
		return
	}
	s.reads, s.hasReads = append(s.reads, reads...), true
}

// NoteReply protects the reply to a call that the witness could not repeat. short is the whole reply if that has at most
// MaxShortReply bytes, and otherwise nil.
func (s *Stream) NoteReply(seq uint64, short []byte) {
	invariants.Check(len(short) <= MaxShortReply, "origin: a reply is too long for a tag")
	if short != nil {
		s.replies = calltag.AppendReply(s.replies, seq, short)
	}
	if short == nil || s.hasReads || len(s.replies) > maxEarlierBytes {
		s.RequireReceipt()
	}
}

// RequireReceipt makes the next write wait until the replies to all calls so far have arrived.
func (s *Stream) RequireReceipt() {
	s.NoteProtected()
	s.client.receipts.required = s.client.link.Shared
}

// receipts is a client's account of receipts. It spans all its streams.
type receipts struct {
	requested uint64
	required  bool // another one must be requested before the next write
}

// RequestsReceipt reports, once, that the caller must send dispatch.ReceiptRequest behind the replies to all calls so far. c may be nil.
func (c *Client) RequestsReceipt() bool {
	if c == nil || !c.receipts.required {
		return false
	}
	c.receipts = receipts{requested: c.receipts.requested + 1}
	return true
}

// ReceiptsDue returns how many receipts must have arrived before the next write. RequestsReceipt must be called first.
func (c *Client) ReceiptsDue() uint64 {
	invariants.Check(!c.receipts.required, "origin: a write would overtake a request for a receipt")
	return c.receipts.requested
}
