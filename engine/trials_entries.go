package engine

import "slices"

// The trials of one entry take a few rounds of reads, however few its commands are. Entries that are committed together
// share those rounds: the entries of several event loops, of a replay, or of a follower that has fallen behind.

// Limits on the commands of the entries that are warmed together. Their data must fit into the front.
const (
	maxCommandsTogether = 2 * maxPendingTrials
	maxBytesTogether    = 1 << 20
)

// WarmTogether loads the cold data that the first of some consecutive entries need, as if they were one entry, and returns
// their number. It must be called on the goroutine that calls Apply, before the first is applied. It ignores errors, which
// Apply reports.
func (e *Engine) WarmTogether(entries [][]byte) (warmed int) {
	if e.keys.AllWarm() || !e.keys.ReadsAreSlow() || e.isDeferring() {
		return len(entries)
	}
	var parts [][]byte
	var stamp int64
	count, size := 0, 0
	for _, entry := range entries {
		h, rest, err := DecodeHeader(entry)
		if err != nil || h.followed || size+len(rest) > maxBytesTogether {
			break
		}
		_ = eachCommand(rest, &e.warmer.args, func(queuedCommand) error { count++; return nil }) // never fails
		if count > maxCommandsTogether {
			break
		}
		parts, size, stamp, warmed = append(parts, rest), size+len(rest), e.stampOf(h), warmed+1
	}
	if warmed < 2 {
		return 1
	}
	commands := slices.Concat(parts...)
	e.needs.ofEntry(commands, e.keys, false, e.keys.WouldDeferLookups())
	if e.keys.Fetch(e.needs.values) == nil { // unlike Apply, this leaves the backlog alone
		_ = e.runTrials(stamp, commands, nil)
	}
	return warmed
}

// isDeferring reports whether the next entry will probably go to the backlog, and so needs no keys yet.
func (e *Engine) isDeferring() bool {
	return e.mayDefer(e.applied.Load()+1) && !e.backlog.lastNotDeferred.Load()
}
