package keyspace

import (
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/limiter"
)

// A shard has two scales of time, both in milliseconds:
//
//	steady time  keeps its pace when the wall clock steps. Keyspace.Clock, Tx.Now and all stored deadlines are in it.
//	date         steady time plus the shard's offset: the Unix time that clients, exports and backups see.
//
// The offset is 0 until a log entry corrects it after a step. A correction changes no key, so a command must convert every
// absolute time that it accepts or returns.

// ClockOffset returns by how many milliseconds dates are ahead of the steady time.
func (ks *Keyspace) ClockOffset() int64 { return ks.clockOffset.Load() }

// SetClockOffset corrects the clock. The caller holds the exclusive lock.
func (ks *Keyspace) SetClockOffset(offset int64) {
	ks.clockOffset.Store(offset)
	ks.mu.tokenShift = max(ks.mu.tokenShift, offset) // tokens must exceed those of lost data, whose clock may have been right
}

// ClockOffset calls Keyspace.ClockOffset.
func (tx *Tx) ClockOffset() int64 { return tx.ks.ClockOffset() }

// Date converts a steady time to Unix milliseconds. 0 stays 0.
func (tx *Tx) Date(steady int64) int64 { return value.ShiftInstant(steady, tx.ClockOffset()) }

// TimeShift calls s.TimeShift without charging a script for it, which would change the results of logged scripts.
func (tx *Tx) TimeShift(s *collection.Stream) int64 {
	effort := tx.effort
	shift := s.TimeShift()
	tx.effort = effort
	return shift
}

// ShiftTimes makes the export convert its records for a target whose steady time is ahead by the given milliseconds. It must
// precede Next. Unless by is 0, the target needs feature level 9.
func (x *SlotExport) ShiftTimes(by int64) { x.timeShift = by }

// packTokenShift adds the token shift that the target needs to p, and reports true, unless that has been sent. A correction may
// raise it during the export.
func (x *SlotExport) packTokenShift(p *packer) bool {
	x.ks.mu.RLock()
	defer x.ks.mu.RUnlock()
	shift := x.ks.mu.tokenShift - x.timeShift
	if shift <= x.tokenShift {
		return false
	}
	x.tokenShift = shift
	p.add(&slotRecord{kind: recordTokenShift, tokenShift: shift})
	return true
}

// shiftTimes returns the item of a key with all its points in time later by the given milliseconds. It does not modify the
// original. A corrupt value is left as it is, and the target rejects it.
func shiftTimes(it front.Item, by int64) front.Item {
	it.Expire = value.ShiftInstant(it.Expire, by)
	switch {
	case it.Kind == value.Stream || value.HasDeadlines(it.Kind, it.Enc, len(it.Value)):
		if checkValue(it) == nil {
			it.Value = collection.ShiftTimes(it.Value, it.Kind, it.Enc, by)
		}
	case it.Kind == value.String && it.Enc != value.Large && it.Expire != 0 && limiter.IsState(it.Value):
		if state, err := limiter.Shift(it.Value, by); err == nil { // otherwise it is an ordinary string
			it.Value = state
		}
	}
	return it
}
