package command

import (
	"iter"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/rdb"
)

// Arguments, replies and serialized values have dates, and stored values have steady times (keyspace/clock_offset.go).

// levelClockOffset is the feature level from which the offset may change.
const levelClockOffset = 9

// clock is the time of a command, on the scale of the values that it stores.
type clock struct {
	now    int64
	offset int64 // milliseconds by which dates are ahead
}

// clockOf returns the clock for the deadlines of keys, fields and members.
func clockOf(tx *keyspace.Tx) clock { return clock{tx.Now(), tx.ClockOffset()} }

// streamClock returns the clock for the times of a stream's deliveries, consumers and idempotent messages.
func streamClock(tx *keyspace.Tx, s *collection.Stream) clock {
	shift := tx.TimeShift(s)
	return clock{tx.Now() - shift, tx.ClockOffset() + shift}
}

// date converts a stored time to Unix milliseconds, and stored does the reverse. Both leave values below 1 unchanged.
func (c clock) date(stored int64) int64 { return value.ShiftInstant(stored, c.offset) }
func (c clock) stored(date int64) int64 { return value.ShiftInstant(date, -c.offset) }

// shiftDeadlines returns o with the deadlines of its fields or members later by the given milliseconds.
func shiftDeadlines(o rdb.Object, by int64) rdb.Object {
	if o.Timed != nil && by != 0 {
		o.Timed, o.FirstDeadline = shiftedFields(o.Timed, by), min(value.ShiftInstant(o.FirstDeadline, by), collection.LastDeadline)
	}
	return o
}

func shiftedFields(fields iter.Seq[value.Field], by int64) iter.Seq[value.Field] {
	return func(yield func(value.Field) bool) {
		for f := range fields {
			if f.Deadline = min(value.ShiftInstant(f.Deadline, by), collection.LastDeadline); !yield(f) {
				return
			}
		}
	}
}
