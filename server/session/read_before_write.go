package session

import (
	"iter"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/reads"
)

// A read that precedes a write of its pipeline runs in that write's log entry, whose commit takes the place of a proof. The
// pipeline then takes one round trip. The write may yet be refused, but then the batch gets a proof like any other without writes.

// joinsLaterWrite examines up to maxWriteLookAhead commands, or minWriteLookAhead for a client that only reads.
const minWriteLookAhead, maxWriteLookAhead = 2, 32

// joinsLaterWrite reports whether a read, or a write that changes nothing, should go to the log with a later write, because it
// would otherwise wait for a proof first, or make that write wait for a receipt.
func (s *session) joinsLaterWrite(r *request, ls *loopShard) bool {
	if !s.hasUpcoming() || s.multi != nil {
		return false
	}
	if !r.followsWitnessedRead() && (s.confirmedShard == ls || !s.needsProof(r, ls)) {
		return false
	}
	if ls.shard.Engine.Keys().Following() != nil { // a standby's batch would have the timestamp of the source's last entry
		return false
	}
	return s.precedesLoggedWrite(r, ls)
}

// precedesLoggedWrite reports whether a write that needs the log follows r, with only commands in between that can share its entry.
func (s *session) precedesLoggedWrite(r *request, ls *loopShard) bool {
	defer s.loop.keyIndexes.Invalidate()
	left := maxWriteLookAhead
	if s.onlyReads {
		left = minWriteLookAhead
	}
	s.onlyReads = true
	for e, args := range s.peekCommands() {
		left--
		if left < 0 || !s.isDataCommandBeside(r, e, args) {
			return false
		}
		switch {
		case e.Row.MayBlock(args):
			return false
		case e.Row.Flags&command.Write == 0:
		case e.Row.Flags&command.RunsScript != 0 && !r.user.Rights.Unlimited: // the gate has not admitted it yet
			return false
		case !s.guessCommand(ls, e, args, nil):
			return true
		}
	}
	return false
}

// needsProof reports whether a request would have to wait for a proof before it could run outside the log.
func (s *session) needsProof(r *request, ls *loopShard) bool {
	arrived := s.arrivedAt
	if ls.shard.Leads() {
		return ls.shard.Group.AdmitRead(&arrived, &ls.evidence, nil) == reads.Wait
	}
	if s.needsNewProof {
		arrived = reads.JustArrived
	}
	return ls.shard.Group.AdmitRead(&arrived, &ls.evidence, &reads.Keys{Write: r.mayWrite()}) == reads.Wait
}

// isDataCommandBeside reports whether a later command is a valid data command in the shard of r.
func (s *session) isDataCommandBeside(r *request, e *Entry, args [][]byte) bool {
	if e == nil || e.Own != nil || e.Container() || !e.Row.ArityOK(len(args)) {
		return false
	}
	rt := s.host.Node.Routing.Load()
	if rt.Sole != nil || !s.inCluster() && (s.origin != nil || rt.IsWhole(s.db)) {
		return true
	}
	slot := firstSlot(e.Row, args)
	return slot != noSlot && slot == firstSlot(r.entry.Row, r.args)
}

// firstSlot returns the slot of a command's first key, or noSlot.
func firstSlot(row *command.Command, args [][]byte) int {
	var room [4]int
	if positions, _ := row.KeyPositions(args, room[:0]); len(positions) > 0 {
		return int(keyspace.Slot(args[positions[0]]))
	}
	return noSlot
}

// hasUpcoming reports whether input follows the command that is being attempted.
func (s *session) hasUpcoming() bool {
	return len(s.loop.following)+len(s.pendingCommands) > 0 || s.conn.Parser.Buffered() > 0
}

// peekCommands yields the commands that follow the one that is being attempted, without consuming them. The entry is nil for an
// unknown name.
func (s *session) peekCommands() iter.Seq2[*Entry, [][]byte] {
	return func(yield func(*Entry, [][]byte) bool) {
		for _, c := range s.loop.following {
			if !yield(c.entry, c.args) {
				return
			}
		}
		for _, r := range s.pendingCommands {
			if !yield(r.entry, r.args) {
				return
			}
		}
		defer clear(s.loop.peekedArgs[:])
		for args := range s.conn.Parser.Peek(&s.limits, s.loop.peekedArgs[:0]) {
			if !yield(s.findCommand(args[0]), args) {
				return
			}
		}
	}
}
