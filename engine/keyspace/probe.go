package keyspace

import (
	"time"

	"github.com/larder-db/larder/engine/front"
)

// A command that is about to be applied may need cold nodes of large collections, and only running it reveals which. So
// before Apply takes the exclusive lock, it runs the command as a trial: under the shared lock, up to its first write,
// recording every miss. The misses of an entry's commands are fetched together, and each trial is repeated until it has none.
//
// Nodes that the command needs after its first write are loaded synchronously during Apply. So are those that the trial
// did not reach. A trial is bounded, because a command may run for a long time past its misses, or before its first
// write.

// maxTrialNodes is the number of nodes that a trial may visit.
const maxTrialNodes = 16 * maxReadingNodes

// SetTriesWrites sets whether a Reading transaction runs writes, each of them through UntilChange.
func (tx *Tx) SetTriesWrites(on bool) { tx.endsAtChange = on || tx.mode == Trying }

// TriesWrites returns the setting of SetTriesWrites.
func (tx *Tx) TriesWrites() bool { return tx.endsAtChange && tx.mode != Trying }

// SetPendingElements sets the result of PendingElements, until the next Begin.
func (tx *Tx) SetPendingElements(n int) { tx.pendingElements = n }

// PendingElements returns the number of elements that earlier commands of a trial's log entry add to the command's first key.
func (tx *Tx) PendingElements() int { return tx.pendingElements }

// UntilChange calls run in a transaction that tries writes. It ends run before its first change, and then sets WouldChange.
func (tx *Tx) UntilChange(run func()) { tx.untilTrialEnd(run) }

// trial is the transaction of a trial, and the misses of its last run.
type trial struct {
	tx        Tx
	misses    missList
	isInEntry bool // see Tx.isInEntry
}

// Trials holds the misses of several trials until they are fetched together, and a transaction that all trials reuse. The zero
// value is ready for use, by one goroutine.
type Trials struct {
	last         trial
	misses       []miss
	waited       bool
	fetchedBytes int64 // by FetchForRead, estimated
}

// SetInEntry sets whether the trials run within a log entry, which has released the latch and waits for them.
func (t *Trials) SetInEntry(isInEntry bool) { t.last.isInEntry = isInEntry }

// WaitedForDisk reports whether the last FetchMisses was slow.
func (t *Trials) WaitedForDisk() bool { return t.waited }

// Try runs the command handler run as a trial, and reports whether it missed keys or nodes. If so, the caller calls FetchMisses and
// tries the command again. stamp is the timestamp of the command's log entry.
func (ks *Keyspace) Try(t *Trials, db int, stamp int64, run func(tx *Tx)) (missed bool, err error) {
	if err := ks.runTrial(&t.last, db, stamp, run); err != nil {
		return false, err
	}
	if t.last.tx.fieldsRemoved > 0 && len(t.last.misses) > 0 { // later trials need to know how much of fieldsToWarm this command uses
		return false, ks.warmFor(&trial{isInEntry: t.last.isInEntry}, db, stamp, run)
	}
	ks.fieldsToWarm -= t.last.tx.fieldsRemoved
	return len(t.last.misses) > 0, ks.keepMisses(t)
}

// keepMisses adds the misses of the last trial to the earlier ones, which it fetches first if there would be too many.
func (ks *Keyspace) keepMisses(t *Trials) (err error) {
	if len(t.misses)+len(t.last.misses) > maxFillsPerCall {
		err = ks.FetchMisses(t)
	}
	t.misses = append(t.misses, t.last.misses...)
	return err
}

// FetchMisses concurrently loads the keys and nodes that trials have missed since the last call, and waits for them.
func (ks *Keyspace) FetchMisses(t *Trials) error {
	misses, began := t.misses, ks.fills.now()
	t.misses = nil
	err := ks.fetchMisses(misses)
	t.waited = ks.fills.wasSlow(began)
	return err
}

// FetchForRead is FetchMisses for the trials of a client's read, which has no priority. It reports whether it has loaded all misses. It
// stops at an error, which the read meets again, and once the read's data would take half of the front.
func (ks *Keyspace) FetchForRead(t *Trials, onDiskWait func(time.Duration)) (complete bool) {
	misses := t.misses
	t.misses = nil
	for len(misses) > 0 {
		if budget := ks.budget.Load(); budget > 0 && t.fetchedBytes > budget/2 {
			return false
		}
		window := misses[:min(len(misses), ks.FetchWindow())]
		misses = misses[len(window):]
		set, began := ks.collectMisses(window), ks.fills.now()
		keys := int64(set.Len())
		err := ks.fetchAndWait(&set, false)
		if (diskTimer{fills: &ks.fills, report: onDiskWait}).observe(began); err != nil {
			return false
		}
		t.fetchedBytes += keys * front.EntryBytes(len(window[0].key), int(ks.fills.recordSize.Load()), 0)
	}
	return true
}

// YieldLock lets the writers and fills run that are waiting for a long trial. It is called between the commands of a script, which may then
// see another state.
func (tx *Tx) YieldLock() {
	if tx.mode == Trying {
		tx.ks.mu.RUnlock()
		tx.ks.rLockForTrial(tx.isInEntry)
	}
}

// TryScript is Try for a script that continues past its writes (see TryKeys). It only guesses, so it reports no errors.
func (ks *Keyspace) TryScript(t *Trials, db int, stamp int64, run func(tx *Tx)) (missed bool) {
	if ks.runTrial(&t.last, db, stamp, run) != nil {
		return false
	}
	_ = ks.keepMisses(t) // Apply meets the error if the script needs that key
	return len(t.last.misses) > 0
}

// TryKeys records the misses of a write within a trial, without ending the trial. If one of the keys has cold nodes, it
// also calls probe, up to the first change.
func (tx *Tx) TryKeys(keys []Key, probe func()) {
	for _, k := range keys {
		tx.find(k.DB, k.Key)
	}
	if tx.ks.HasColdNodes(keys) {
		tx.untilTrialEnd(probe)
	}
	tx.endIfCollectorIsFull()
}

// untilTrialEnd calls run, and returns when that does or ends the trial.
func (tx *Tx) untilTrialEnd(run func()) (completed bool) {
	defer tx.EndCommand()
	return tx.Guard(run)
}

// warmFor alternates trials and fetches for a single command, up to maxFillAttempts times. It is not an error if data is still
// cold after that; a failed read of the store is.
func (ks *Keyspace) warmFor(t *trial, db int, stamp int64, run func(tx *Tx)) error {
	defer func() { ks.fieldsToWarm -= t.tx.fieldsRemoved }()
	for range maxFillAttempts {
		if err := ks.runTrial(t, db, stamp, run); err != nil {
			return err
		}
		if len(t.misses) == 0 {
			return nil
		}
		if err := ks.fetchMisses(t.misses); err != nil {
			return err
		}
	}
	return nil // fetched nodes keep being evicted; Apply loads them synchronously
}

// runTrial resets t and runs a command under the shared lock, up to its first write or a limit. It leaves the misses
// in t.misses. It returns the transaction's error only if the command ran to its end.
func (ks *Keyspace) runTrial(t *trial, db int, stamp int64, run func(tx *Tx)) error {
	ks.rLockForTrial(t.isInEntry)
	defer ks.mu.RUnlock()
	tx := &t.tx
	tx.Begin(ks, Trying, db, max(stamp, ks.clock.Load()), 0)
	t.misses, tx.collector = nil, &t.misses
	tx.isInEntry = t.isInEntry
	if !tx.untilTrialEnd(func() { run(tx) }) {
		return nil
	}
	return tx.err
}

// fetchMisses loads the misses of a trial into the front, and waits for them.
func (ks *Keyspace) fetchMisses(list []miss) error {
	set := ks.collectMisses(list)
	return ks.fetchAndWait(&set, true)
}

// AnyCold reports whether any of the resident keys holds a large collection whose nodes may be cold.
func (ks *Keyspace) AnyCold(keys []Key) bool { return ks.anyLarge(keys, true) }

// AnyLarge reports whether any of the keys holds a large collection. Cold keys are not checked.
func (ks *Keyspace) AnyLarge(keys []Key) bool { return ks.anyLarge(keys, false) }

// Bytes returns the total size of the values of the resident keys. For a large collection, or a string above
// collection.LargeString bytes, only the root counts.
func (ks *Keyspace) Bytes(keys []Key) int {
	return int(ks.sumValues(keys, 0, func(e Entry) int64 {
		if !e.Long() {
			return 0
		}
		return int64(splitLength(e.Value))
	}))
}

// HasColdNodes is AnyCold for a caller that holds the shared lock.
func (ks *Keyspace) HasColdNodes(keys []Key) bool { return ks.anyLargeLocked(keys, true) }

// anyLarge is anyLargeLocked under the shared lock.
func (ks *Keyspace) anyLarge(keys []Key, onlyCold bool) bool {
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	return ks.anyLargeLocked(keys, onlyCold)
}

// anyLargeLocked reports whether a resident key holds a large collection. If onlyCold is set, only collections whose
// nodes may be cold count.
func (ks *Keyspace) anyLargeLocked(keys []Key, onlyCold bool) bool {
	for _, k := range keys {
		if _, _, found := ks.findLargeLocked(k, onlyCold); found {
			return true
		}
	}
	return false
}
