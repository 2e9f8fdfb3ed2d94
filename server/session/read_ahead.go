package session

import (
	"iter"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A read that has to wait examines the later commands of its pipeline, so that the pipeline waits only once:
//
//	a later write       The read runs in that write's log entry, whose commit takes the place of a proof. The write may yet be
//	                    refused, but then the batch gets a proof like any other without writes.
//	later cold keys     They are fetched together with those of the read.
//	other shards        Their proofs are requested together with that of the read.

const (
	// joinsLaterWrite examines up to maxWriteLookAhead commands, or minWriteLookAhead for a client that only reads.
	minWriteLookAhead, maxWriteLookAhead = 2, 32
	// maxProofLookAhead limits the commands for which lookAhead requests proofs.
	maxProofLookAhead = 128
	// maxLookAheadBytes limits the size of the commands that lookAhead examines.
	maxLookAheadBytes = 64 << 10
)

// joinsLaterWrite reports whether a read, or a write that changes nothing, should go to the log with a later write, because it
// would otherwise wait for a proof first, or make that write wait for a receipt. Only commands that can share the write's entry may
// be in between.
func (s *session) joinsLaterWrite(r *request, ls *loopShard) bool {
	switch {
	case s.multi != nil, !s.hasUpcoming():
		return false
	case !r.followsWitnessedRead() && (s.confirmedShard == ls || !s.needsProof(r, ls)):
		return false
	case ls.shard.Engine.Keys().Following() != nil: // a standby's batch would have the timestamp of the source's last entry
		return false
	case r.guess == changesNothing && !ls.admitsTry(r): // the log would refuse a script that only reads
		return false
	}
	return s.precedesLoggedWrite(r, ls)
}

// precedesLoggedWrite is the search of joinsLaterWrite.
func (s *session) precedesLoggedWrite(r *request, ls *loopShard) bool {
	defer s.loop.keyIndexes.Invalidate()
	left := maxWriteLookAhead
	if s.onlyReads {
		left = minWriteLookAhead
	}
	s.onlyReads = true
	rt := s.host.Node.Routing.Load()
	isOneShard := rt.Sole != nil || !s.inCluster() && (!s.duties.Routes || rt.IsWhole(s.db))
	for e, args := range s.peekCommands() {
		left--
		switch {
		case left < 0, !isDataCommand(e, args), e.Descriptor.MayBlock(args):
			return false
		case !isOneShard && !sharesSlot(r, e.Descriptor, args):
			return false
		case e.Descriptor.Flags&command.Write == 0:
		case e.Descriptor.Flags&command.RunsScript != 0 && !r.user.Rights.Unlimited: // the gate has not admitted it yet
			return false
		case s.guessCommand(ls, e, args, nil, false) == needsLog:
			return true
		}
	}
	return false
}

// lookAhead is called when the session's request has been held back. If that waits for cold keys or a proof, it starts the same work
// for the later commands.
func (s *session) lookAhead() {
	var left int // the commands or cold keys that it may still examine
	own, isCold := s.waits.state.(*loopShard)
	switch isCold = isCold && s.waits.kind == forColdKeys; {
	case isCold && s.cold.MayLookAhead():
		left = own.shard.Engine.Keys().FetchWindow() - 1
		defer func() { s.cold.Wait(own.cold.EndLookAhead(s.cold.Fetch())) }()
	case s.waits.kind == forConfirmation && s.forwards() && !s.host.Node.Routing.Load().IsWhole(s.db):
		left = maxProofLookAhead
	}
	if left == 0 || s.multi != nil {
		return
	}
	ignored, bytes := command.LongRead|command.Write&^s.req.entry.Descriptor.Flags, 0 // only a write waits for the keys of writes
	for e, args := range s.peekCommands() {
		if left <= 0 || bytes >= maxLookAheadBytes || !isDataCommand(e, args) || !isCold && !e.quickRead {
			return
		}
		left, bytes = left-1, bytes+entrySize(args)
		s.loop.keyIndexes.Invalidate()
		switch ls, _, why := s.inspect(e.Descriptor, args); {
		case why != nil:
		case !isCold:
			s.requestProof(ls)
		case e.Descriptor.Flags&ignored == 0 && !ls.shard.Engine.Behind():
			keys := ls.collectCold(e.Descriptor, s.db, args)
			if keys > ls.shard.Engine.Keys().FetchWindow() { // too many: fetch them when the command runs
				ls.cold.Drop(0)
			} else if keys > 0 && e.Descriptor.Flags&command.Write == 0 {
				s.loop.metrics.ColdReads++ // it will find its keys in memory
			}
			left -= max(keys-1, 0)
		}
	}
}

// isDataCommand reports whether a later command is a valid data command. Any other may change the database, or the parsing of
// further input.
func isDataCommand(e *Entry, args [][]byte) bool {
	return e != nil && e.Own == nil && !e.Container() && e.Descriptor.ArityOK(len(args))
}

// sharesSlot reports whether the first keys of a request and of a later command are in one slot.
func sharesSlot(r *request, desc *command.Command, args [][]byte) bool {
	slot := firstSlot(desc, args)
	return slot != noSlot && slot == firstSlot(r.entry.Descriptor, r.args)
}

// firstSlot returns the slot of a command's first key, or noSlot.
func firstSlot(desc *command.Command, args [][]byte) int {
	var room [4]int
	if positions, _ := desc.KeyPositions(args, room[:0]); len(positions) > 0 {
		return int(keyspace.Slot(args[positions[0]]))
	}
	return noSlot
}

// hasUpcoming reports whether input follows the command that is being attempted.
func (s *session) hasUpcoming() bool {
	return len(s.loop.following)+len(s.pendingCommands) > 0 || s.conn.Parser.Buffered() > 0
}

// peekCommands yields the commands that follow the session's request. The entry is nil for an unknown name. An inline command cannot
// be read without consuming it, so those appear only while the request waits.
func (s *session) peekCommands() iter.Seq2[*Entry, [][]byte] {
	return func(yield func(*Entry, [][]byte) bool) {
		for _, c := range s.loop.following {
			if !yield(c.entry, c.args) {
				return
			}
		}
		for _, r := range s.pendingCommands {
			if r != &s.req && !yield(r.entry, r.args) {
				return
			}
		}
		defer clear(s.loop.peekedArgs[:])
		for hasPeeked := false; ; {
			for args := range s.conn.Parser.Peek(&s.limits, s.loop.peekedArgs[:0]) {
				if hasPeeked = true; !yield(s.commands.find(args[0]), args) {
					return
				}
			}
			if hasPeeked || s.waits.kind == nil {
				return
			}
			args, ok, _ := s.conn.Parser.Next(&s.limits) // the parser returns an error again later
			if !ok {
				return
			}
			e := s.commands.find(args[0])
			if s.postpone(e, args); !yield(e, args) {
				return
			}
		}
	}
}
