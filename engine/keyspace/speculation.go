package keyspace

import (
	"slices"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// Speculation runs trials between the commands of a script, in Apply or on a view, and loads their misses together. A trial sees the
// current state, with the script's writes. The zero value is ready for use, by one call of a script.
type Speculation struct {
	tx      Tx
	inEntry bool
	misses  []miss
	limit   int // of misses
	room    int // if positive, the number of misses that last fitted into memory
	// seen has the misses of all trials. None is loaded twice, even if it was evicted before the script reached it.
	seen map[missID]bool

	isBlind bool // see SetBlind
	heads   int  // misses that need only a stub
}

type missID struct {
	position store.Position
	headOnly bool
}

const (
	// maxSeenMisses is the size at which Speculation.seen is cleared.
	maxSeenMisses = 32 << 10
	// unknownWait is the presumed duration of a wait for the store if there is no clock.
	unknownWait = 2 * slowRead
)

// waitTotals adds up waits for the store.
type waitTotals struct {
	count int
	time  time.Duration
}

func (w *waitTotals) add(fills *fillScheduler, began time.Duration) {
	w.count++
	if fills.clock == nil {
		w.time += unknownWait
	} else {
		w.time += fills.now() - began
	}
}

// TakeWaits returns the number and total duration of the transaction's waits for the store since the last call.
func (tx *Tx) TakeWaits() (count int, total time.Duration) {
	w := tx.recentWaits
	tx.recentWaits = waitTotals{}
	return w.count, w.time
}

// MayWaitFor reports whether one of the keys is cold, or may have cold nodes.
func (tx *Tx) MayWaitFor(keys []Key) bool {
	ks := tx.ks
	if !tx.mayWait() || ks.front.AllComplete() {
		return false
	}
	if tx.source == fromView {
		ks.mu.RLock()
		defer ks.mu.RUnlock()
	}
	isCold := func(k Key) bool {
		l := ks.front.Find(ks.mu.dbs[k.DB], Slot(k.Key), ks.hash(k.Key), k.Key)
		return !l.Known() && !l.Final()
	}
	return slices.ContainsFunc(keys, isCold) || ks.HasColdNodes(keys)
}

// Found returns the number of new misses of the current or last trial.
func (s *Speculation) Found() int { return len(s.misses) }

// IsFull reports whether the current trial has reached its limit of misses.
func (s *Speculation) IsFull() bool { return len(s.misses) >= s.limit }

// Run calls trial, and loads up to limit of its misses for parent, which has just called Again. Apply admits readers in the
// meantime. Run ignores errors: the script meets them again if it does need the data.
func (s *Speculation) Run(parent *Tx, limit int, trial func(tx *Tx)) {
	s.misses, s.limit, s.inEntry = s.misses[:0], limit, parent.source != fromView
	s.heads = 0
	if s.room > 0 {
		s.limit = min(limit, 2*s.room)
	}
	if s.seen == nil || len(s.seen) > maxSeenMisses {
		s.seen = map[missID]bool{}
	}
	loaded := 0
	switch ks := parent.ks; {
	case parent.view.full != nil:
		s.try(parent, trial)
		loaded = parent.view.full.loadMisses(s.misses, parent.view.diskTimer)
	case parent.admitsReaders && ks.trace == nil:
		ks.stubs.beginScope()
		ks.releaseLatch()
		s.try(parent, trial)
		loaded = parent.fetchDuringEntry(s.misses)
		ks.retakeLatch()
	}
	if loaded < len(s.misses) || s.room > 0 && s.IsFull() {
		s.room = max(loaded, 1)
	}
	for _, m := range s.misses[loaded:] {
		delete(s.seen, parent.ks.idOfMiss(m))
	}
	s.misses = s.misses[:loaded]
}

func (s *Speculation) try(parent *Tx, trial func(tx *Tx)) {
	ks, tx := parent.ks, &s.tx
	ks.rLockForTrial(s.inEntry)
	defer ks.mu.RUnlock()
	tx.Begin(ks, Trying, parent.db, Moment(parent.now, parent.importer), parent.randState)
	tx.collector, tx.isInEntry = s, s.inEntry
	tx.noTouch, tx.admission = true, parent.admission
	tx.untilTrialEnd(func() { trial(tx) })
}

// rLockForTrial takes the shared lock for a trial; see Tx.isInEntry.
func (ks *Keyspace) rLockForTrial(isInEntry bool) {
	if isInEntry {
		ks.mu.rLockDuringEntry()
	} else {
		ks.mu.RLock()
	}
}

// endsCommand returns false, because the script's trial checks IsFull between its commands.
func (*Speculation) endsCommand() bool { return false }

// collect records a miss, unless an earlier trial has had it.
func (s *Speculation) collect(ks *Keyspace, m miss) {
	if s.IsFull() || s.seen[ks.idOfMiss(m)] {
		return
	}
	m.headOnly = s.isBlind && s.heads < ks.stubLimit() && slices.Contains(ks.mu.dbs[:Databases], m.space)
	id := ks.idOfMiss(m)
	if s.seen[id] {
		return
	}
	if m.headOnly {
		s.heads++
	}
	s.seen[id] = true
	s.misses = append(s.misses, m.clone())
}

// SetBlind sets whether the trial's next commands need no values. Views use no stubs, and ignore it.
func (s *Speculation) SetBlind(on bool) { s.isBlind = on && s.inEntry }

// End is called when the script has ended, and parent has called Again.
func (s *Speculation) End(parent *Tx) {
	if parent.admitsReaders {
		parent.ks.stubs.scope = 0
	}
}

func (ks *Keyspace) idOfMiss(m miss) missID {
	slot, hash := ks.front.Place(m.space, m.key)
	return missID{store.Position{Namespace: m.space.Number, Slot: slot, Hash: hash}, m.headOnly}
}

// fetchDuringEntry loads misses while Apply has released the latch, until they take an eighth of the front, and returns their number.
func (tx *Tx) fetchDuringEntry(misses []miss) (loaded int) {
	ks := tx.ks
	budget := ks.budget.Load()
	for size := int64(0); loaded < len(misses) && (budget == 0 || size <= budget/8); {
		window := misses[loaded:min(len(misses), loaded+ks.FetchWindow())]
		var set ColdSet
		ks.mu.rLockDuringEntry()
		for _, m := range window {
			ks.addIfColdLocked(&set, m)
		}
		ks.mu.RUnlock()
		began := ks.fills.now()
		err := ks.fetchAndWait(&set, true)
		tx.noteWait(began)
		if err != nil {
			return len(misses) // they must not be tried again
		}
		loaded += len(window)
		for _, m := range window {
			if !m.headOnly {
				size += front.EntryBytes(len(m.key), int(ks.fills.recordSize.Load()), 0)
			}
		}
	}
	return loaded
}

// fetch loads misses into the front, unless the view's script has already filled half of it.
func (w *fullView) fetch(misses []miss, timer diskTimer) {
	if w.cold.fetched == nil {
		w.cold.fetched = new(Trials)
	}
	w.cold.fetched.misses = misses
	w.ks.FetchForRead(w.cold.fetched, timer.report)
}

// loadMisses loads the first of the misses for a script on the view, and returns their number. Keys that the view cannot get from the
// front, because that is full or they have changed, are read from its snapshot.
func (w *fullView) loadMisses(misses []miss, timer diskTimer) (loaded int) {
	w.fetch(misses, timer)
	if w.cold.aheadBytes > maxCopiedBytes/2 || len(w.cold.ahead) > maxSeenMisses { // left by wrong guesses
		w.cold.forgetAhead()
	}
	for loaded < len(misses) && w.cold.aheadBytes <= maxCopiedBytes {
		window := misses[loaded:min(len(misses), loaded+w.ks.FetchWindow())]
		var keys []Key
		for _, m := range window {
			if db := slices.Index(w.dbs[:], m.space); db >= 0 {
				keys = append(keys, Key{db, m.key})
			}
		}
		w.readBatch(keys, timer)
		loaded += len(window)
	}
	return loaded
}
