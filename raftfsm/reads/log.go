package reads

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/internal/lock"
)

// Position identifies a log entry.
type Position struct{ Index, Term uint64 }

// Entry describes a log entry.
type Entry struct {
	Position
	IsCommand  bool // the state machine applies it; other entries do not advance its applied index
	StartsTerm bool // it is the first entry of its leader
	Keys       Keys // of a command
	Undecoded  bool // it is a command whose Keys are left to Log.Decode
}

// logCells is the number of cells that a Log distinguishes. With 100 unapplied keys, 1 % of other keys seem affected.
const logCells = 1 << 13

// Log summarizes the entries of a replica's log. It is safe for concurrent use. Each parameter named applied is the
// state machine's applied index.
type Log struct {
	// These are the indexes of the last command, of the last one that may change any key, and of the last one for each cell.
	lastCommand, lastForAll atomic.Uint64
	lastForCell             atomic.Pointer[[logCells]atomic.Uint64] // allocated on first use

	lastUndecoded atomic.Uint64 // the keys of the commands up to this index may be missing above
	stalledUntil  atomic.Uint64 // see NoteStall

	mu struct {
		lock.Leaf
		last      Position
		termStart uint64
		synced    uint64   // see NoteSynced
		version   uint64   // counts truncations and undecoded commands
		announced Position // the commit index, and the term of the leader that has sent it
		released  Position // likewise for the index that it has released
		gaps      []gap    // in order; those that the state machine has passed are dropped
	}
}

// gap is a run of entries that are not commands.
type gap struct{ first, last uint64 }

// Append records an entry, which replaces any entries from its index on. It must be called before the entry is
// acknowledged.
func (l *Log) Append(e Entry, applied uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Index <= l.mu.last.Index {
		l.truncateLocked(e.Index - 1)
	}
	if l.mu.last = e.Position; e.StartsTerm {
		l.mu.termStart = e.Index
	}
	if !e.IsCommand {
		l.mu.gaps = slices.DeleteFunc(l.mu.gaps, func(g gap) bool { return g.last <= applied })
		if n := len(l.mu.gaps); n > 0 && l.mu.gaps[n-1].last+1 == e.Index {
			l.mu.gaps[n-1].last++
		} else {
			l.mu.gaps = append(l.mu.gaps, gap{e.Index, e.Index})
		}
		return
	}
	l.lastCommand.Store(e.Index)
	if e.Undecoded {
		l.lastUndecoded.Store(e.Index)
		l.mu.version++
		return
	}
	l.addKeysLocked(e.Index, e.Keys)
}

// addKeysLocked records the keys that the command at index may change.
func (l *Log) addKeysLocked(index uint64, keys Keys) {
	raise := func(last *atomic.Uint64) { last.Store(max(last.Load(), index)) }
	if keys.All {
		raise(&l.lastForAll)
		return
	}
	if l.lastForCell.Load() == nil {
		l.lastForCell.Store(new([logCells]atomic.Uint64))
	}
	cells := l.lastForCell.Load()
	for _, c := range keys.Cells {
		raise(&cells[c%logCells])
	}
}

// truncateLocked forgets the entries after last. Their keys count as changed by the entry at last.
func (l *Log) truncateLocked(last uint64) {
	lower := func(index *atomic.Uint64) { index.Store(min(index.Load(), last)) }
	lower(&l.lastCommand)
	lower(&l.lastForAll)
	lower(&l.lastUndecoded)
	lower(&l.stalledUntil)
	l.mu.version++
	if cells := l.lastForCell.Load(); cells != nil {
		for i := range cells {
			lower(&cells[i])
		}
	}
	l.mu.termStart, l.mu.synced = min(l.mu.termStart, last), min(l.mu.synced, last)
	l.mu.gaps = slices.DeleteFunc(l.mu.gaps, func(g gap) bool { return g.first > last })
	if n := len(l.mu.gaps); n > 0 {
		l.mu.gaps[n-1].last = min(l.mu.gaps[n-1].last, last)
	}
}

// skipGapLocked returns the last index before the first command after index.
func (l *Log) skipGapLocked(index uint64) uint64 {
	for _, g := range l.mu.gaps {
		if g.first <= index+1 && index < g.last {
			return g.last
		}
	}
	return index
}

// Announceable returns the highest commit index that a leader may send (Q3). Entries of earlier terms are exempt, because
// the leader applies them before it serves.
func (l *Log) Announceable(commit, applied uint64) uint64 {
	if commit <= applied {
		return commit
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return min(commit, l.skipGapLocked(max(applied, l.mu.termStart)))
}

// NoteCommit records the commit index that the leader of a term has sent.
func (l *Log) NoteCommit(p Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.announced.raise(p)
}

// NoteRelease records the index that the leader of a term has released.
func (l *Log) NoteRelease(p Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.released.raise(p)
}

// NoteSynced records that the log is durable up to index, and reports whether that may have raised Committed.
func (l *Log) NoteSynced(index uint64) (isReleased bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isReleased = l.mu.released.Index > l.mu.synced
	l.mu.synced = index
	return isReleased
}

// raise sets p to a later position.
func (p *Position) raise(to Position) {
	if to.Term > p.Term || to.Term == p.Term && to.Index > p.Index {
		*p = to
	}
}

// isAnnounced reports whether a leader has sent a commit index of at least index.
func (l *Log) isAnnounced(index uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.announced.Index >= index
}

// Committed returns the index up to which NoteCommit and NoteRelease show this log to be committed, or 0, and the log's last
// entry. The result holds only if the replica is still in the term of that entry afterwards: a released entry that a later leader
// has delivered is not committed yet.
func (l *Log) Committed() (index uint64, last Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.storedPartLocked(l.mu.announced), min(l.storedPartLocked(l.mu.released), l.mu.synced)), l.mu.last
}

// storedPartLocked returns the index up to which this log is known to have the entries up to a leader's position.
func (l *Log) storedPartLocked(p Position) uint64 {
	if l.mu.last.Term != p.Term { // the log may differ from that leader's
		return 0
	}
	return min(p.Index, l.mu.last.Index)
}

// Has reports whether the log equals that of the leader of p.Term up to p.Index.
func (l *Log) Has(p Position) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.last.Term == p.Term && l.mu.last.Index >= p.Index
}

// Reached reports whether all commands up to index are applied.
func (l *Log) Reached(index, applied uint64) bool {
	if index <= applied {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return index <= min(l.skipGapLocked(applied), l.storedPartLocked(l.mu.announced))
}

// Affects reports whether an entry that is not applied yet may change one of the keys (L2).
func (l *Log) Affects(keys Keys, applied uint64) bool {
	last := l.lastCommand.Load()
	if last > applied && !keys.All {
		last = l.lastUndecoded.Load() // first, because Decode lowers it after it has raised the others
		last = max(last, l.lastForAll.Load())
		if cells := l.lastForCell.Load(); cells != nil {
			for _, c := range keys.Cells {
				last = max(last, cells[c%logCells].Load())
			}
		}
	}
	return !l.Reached(last, applied)
}
