package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// globMatcher matches names against the pattern of one call of KEYS or a scan command. Matching a pattern and a name of
// several megabytes each can take hours, so the work is bounded: an event loop hands the call to a worker, a scan
// returns early, and a single match that is too expensive fails the command. Scripts are charged for the comparisons.
// Entries of level 1 are applied without these bounds.
type globMatcher struct {
	tx        *keyspace.Tx
	pattern   keyPattern
	work      int  // byte comparisons so far
	tooLong   bool // a single match exceeded the limit
	abandoned bool // the reply will be discarded
}

const (
	maxLoopComparisons = 1 << 17 // limit for one call on an event loop
	maxScanComparisons = 1 << 23 // a scan returns early after this many
	scanBatchSize      = 100     // names visited between checks of that limit
	costPerComparison  = 16      // script cost of one byte comparison

	errPatternTooSlow = "ERR the pattern takes too long to compare with a name as long as one that is there"
)

func newGlobMatcher(tx *keyspace.Tx, pattern keyPattern) *globMatcher {
	return &globMatcher{tx: tx, pattern: pattern}
}

// matches reports whether name matches the pattern, and accounts for the work. Once a limit is exceeded, it returns
// false for all further names; see done and replyIfFailed.
func (m *globMatcher) matches(name []byte) bool {
	switch {
	case m.pattern == nil:
		return true
	case m.tx.Level() < 2:
		return value.Glob(m.pattern, name)
	case m.abandoned || m.tooLong:
		return false
	}
	onLoop := m.tx.Mode() == keyspace.Reading
	limit := value.MostCompared
	if onLoop {
		limit = maxLoopComparisons
	}
	var matches bool
	var work int
	m.tx.Compute(len(m.pattern)*len(name), func() { matches, work = value.GlobWithin(m.pattern, name, limit) })
	m.work += work
	m.tx.StriveMore(work * costPerComparison)
	switch {
	case onLoop && m.work > maxLoopComparisons:
		m.tx.GiveUp()
		m.abandoned = true
	case work > limit:
		m.tooLong = true
	case work > maxLoopComparisons || m.work&(maxLoopComparisons-1) < work:
		m.abandoned = m.tx.Exhausted()
	}
	return matches
}

// scan calls step repeatedly, starting at cursor, until about count names were visited or the work limit is reached. It
// takes and returns a client's cursor, whereas step works on positions.
func (m *globMatcher) scan(cursor uint64, count int, step func(cursor uint64, count int) (next uint64)) uint64 {
	cursor = m.tx.DecodeCursor(cursor)
	if m.pattern == nil || m.tx.Level() < 2 {
		return m.tx.EncodeCursor(step(cursor, count))
	}
	for {
		part := min(count, scanBatchSize)
		cursor = step(cursor, part)
		if count -= part; cursor == 0 || count == 0 || m.done() || m.work > maxScanComparisons {
			return m.tx.EncodeCursor(cursor)
		}
	}
}

// done reports whether the caller can stop, because the result will not be used.
func (m *globMatcher) done() bool { return m.abandoned || m.tooLong || m.tx.Cold() }

// replyIfFailed writes an error and returns true if a match exceeded the work limit.
func (m *globMatcher) replyIfFailed(w reply.Writer) bool {
	if m.tooLong {
		w.Error(errPatternTooSlow)
	}
	return m.tooLong
}
