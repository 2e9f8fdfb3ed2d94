package reads

// Decoding the keys of every entry would slow all writes down. A replica without a lease therefore does so only when it is stalled.

const (
	// maxDecodedEntries limits the work of Decode. Hardly any read could bypass a longer backlog.
	maxDecodedEntries = 4096
	// entriesAfterStall is the number of entries for which WantsKeys outlasts a stall. Another long command may follow.
	entriesAfterStall = 64
)

// LastCommand returns the index of the last stored command.
func (l *Log) LastCommand() uint64 { return l.lastCommand.Load() }

// NoteStall records that reads have waited too long for a stored entry. The replica is stalled until it has applied that.
func (l *Log) NoteStall(index uint64) { l.stalledUntil.Store(index) }

// IsStalled reports whether partial proofs are worth issuing. Safety does not depend on the result.
func (l *Log) IsStalled(applied uint64) bool {
	return !l.Reached(l.stalledUntil.Load(), applied) && l.lastUndecoded.Load() <= applied
}

// WantsKeys reports whether new entries should be appended with their keys, because of a stall.
func (l *Log) WantsKeys(applied uint64) bool {
	until := l.stalledUntil.Load()
	return until != 0 && applied < until+entriesAfterStall
}

// Decode adds the keys of the unapplied commands that were appended without them (B4). keysAt is called without a lock. If
// such a command is appended concurrently, or the log is truncated, the commands remain undecoded.
func (l *Log) Decode(applied uint64, keysAt func(index uint64) Keys) {
	l.mu.Lock()
	last, version := l.lastUndecoded.Load(), l.mu.version
	l.mu.Unlock()
	for index := last; index > applied; index-- {
		keys := Keys{All: true}
		if last-index < maxDecodedEntries {
			keys = keysAt(index)
		}
		remaining := index - 1
		if keys.All { // the keys of earlier entries make no difference
			remaining = applied
		}
		if !l.addDecoded(version, index, keys, remaining) || keys.All {
			return
		}
	}
}

// addDecoded records the keys of an entry and the last index that remains undecoded. It reports whether the log still has the version.
func (l *Log) addDecoded(version, index uint64, keys Keys, remaining uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.version != version {
		return false
	}
	l.addKeysLocked(index, keys)
	l.lastUndecoded.Store(remaining)
	return true
}

// MayBypass reports whether a partial proof permits a read in the state at applied (B3).
func (l *Log) MayBypass(p Proof, keys Keys, applied uint64) bool {
	isStored := p.Index == 0 || l.Has(Position{p.Index, p.Term}) // the log may have been replaced since the proof
	return isStored && !keys.Write && !l.Affects(keys, applied)
}
