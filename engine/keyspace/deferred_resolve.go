package keyspace

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// A step of resolving reads the old records of consecutive lookups without the lock, and then corrects the counts under it. Apply
// cannot wait for such a step, and runs its own. Whichever ends first counts: the other may have read the store after a checkpoint.

const (
	resolveStep = 8192 // lookups
	// sweptTogether is the number of lookups in one sweep. Those of a step run concurrently, so that one reads while another searches.
	sweptTogether = resolveStep / 2

	// A batch is resolved by a sweep if it has a lookup for each maxKeysPerSwept stored keys. With fewer, it could merge
	// few reads, and it makes only one at a time.
	maxKeysPerSwept = 256
	minSweptLookups = 64

	// Other lookups are made in groups. If one of those takes slowLookup on average, the rest of the step runs on several goroutines.
	lookupGroup      = 64
	slowLookup       = 30 * time.Microsecond
	maxLookupWorkers = 32
)

// Delays after which ResolveLookups is due, in seconds of the recency clock.
const (
	lookupIdleSeconds  = 2 // after the last overwrite
	lookupMaxSeconds   = 10
	lookupRetrySeconds = 5
)

var errLookupsDiscarded = errors.New("the state has been replaced while its keys were being counted")

// NeedsResolving reports whether ResolveLookups is due. The more lookups it gets at once, the less each one costs, so most are left to
// the next checkpoint.
func (ks *Keyspace) NeedsResolving() bool {
	d := &ks.deferred
	if d.count.Load() == 0 {
		return false
	}
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	now, unclaimed := ks.usage.clock.Load(), 0
	if now < d.retryAt {
		return false
	}
	for _, b := range d.batches {
		if b.checkpoint != nil {
			continue
		}
		if now-b.lastAt >= lookupIdleSeconds || now-b.firstAt >= lookupMaxSeconds || LookupPolicy(d.policy.Load()) == DeferNever {
			return true
		}
		if slices.ContainsFunc(ks.watched.databases, func(db int) bool { return ks.watched.isNear[db] && ks.mu.dbs[db] == b.space }) {
			return true
		}
		unclaimed += len(b.lookups) - b.next
	}
	return int64(unclaimed) >= ks.deferredLimit()*7/8
}

// ResolveLookups resolves the lookups that have been deferred so far. pace is called every few dozen microseconds, possibly on several
// goroutines, and ends the work early by returning false.
func (ks *Keyspace) ResolveLookups(pace func() bool) error {
	ks.mu.RLock()
	t := ks.deferred.sealLocked(nil)
	ks.mu.RUnlock()
	err := ks.resolve(t, pace)
	if errors.Is(err, errLookupsDiscarded) || errors.Is(err, ErrInterrupted) {
		return nil
	}
	return err
}

// yield is the pace of lookups that a caller waits for.
func (ks *Keyspace) yield() bool {
	ks.yieldCPU()
	return true
}

// resolve resolves the lookups of a tally. It must be called without the lock. It returns ErrInterrupted if pace has returned false.
func (ks *Keyspace) resolve(t lookupTally, pace func() bool) error {
	for _, part := range t {
		for more := true; more; {
			var err error
			if more, err = ks.resolveStep(part.batch, pace); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolveStep resolves the next lookups of a sealed batch, and reports whether more may remain.
func (ks *Keyspace) resolveStep(b *lookupBatch, pace func() bool) (more bool, err error) {
	ks.deferred.turn <- struct{}{}
	defer func() { <-ks.deferred.turn }()
	ks.mu.rLockDuringEntry()
	step, isDiscarded := b.nextStepLocked(), b.isDiscarded
	ks.mu.RUnlock()
	if isDiscarded {
		return false, errLookupsDiscarded
	}
	if step.from == step.to {
		return false, nil
	}
	var isInterrupted atomic.Bool
	err = ks.readOldRecords(&step, func() {
		if !isInterrupted.Load() && !pace() {
			isInterrupted.Store(true)
		}
	})

	ks.mu.Lock()
	defer ks.publishAndUnlock()
	if b.next == step.from && !b.isDiscarded {
		if err := ks.finishStepLocked(&step, err); err != nil {
			return false, err
		}
	}
	if isInterrupted.Load() {
		return false, ErrInterrupted
	}
	return true, nil
}

// resolveNow resolves the lookups of a namespace, or of all if sp is nil, for a transaction that holds the exclusive lock.
func (tx *Tx) resolveNow(sp *front.Space) {
	ks := tx.ks
	showProgress := func() { ks.longScripts.Polls.Add(1) } // to the watchdog, and to the timeouts of proposals
	for _, part := range ks.deferred.sealLocked(sp) {
		for b := part.batch; b.next < len(b.lookups); {
			step := b.nextStepLocked()
			var err error
			tx.readBatch(step.to-step.from, func() { err = ks.readOldRecords(&step, showProgress) })
			showProgress()
			if err := ks.finishStepLocked(&step, err); err != nil {
				tx.fail(err)
				return
			}
		}
	}
}

// lookupStep is a range of the lookups of a batch, and the records that they have found.
type lookupStep struct {
	batch     *lookupBatch
	from, to  int
	isDense   bool
	positions []store.Position
	found     []oldRecord
}

// oldRecord describes the stored record of an overwritten key. It is zero if there was none.
type oldRecord struct {
	bytes  int64 // as front.DataBytes counts them
	expire int64
}

func (b *lookupBatch) nextStepLocked() lookupStep {
	n := len(b.lookups)
	isDense := n >= minSweptLookups && int64(n)*maxKeysPerSwept >= b.space.Len()
	return lookupStep{batch: b, from: b.next, to: min(b.next+resolveStep, n), isDense: isDense}
}

// readOldRecords sets s.found. It needs no lock.
func (ks *Keyspace) readOldRecords(s *lookupStep, pace func()) error {
	b := s.batch
	b.sort.Do(func() { slices.SortFunc(b.lookups, compareLookups) })
	s.positions, s.found = make([]store.Position, s.to-s.from), make([]oldRecord, s.to-s.from)
	for i := range s.positions {
		slot, hash, _ := positionOf(b.lookups[s.from+i].cursor)
		s.positions[i] = store.Position{Namespace: b.space.Number, Slot: slot, Hash: hash}
	}
	if s.isDense {
		if err := ks.sweep(s, pace); !errors.Is(err, store.ErrCorrupt) { // a sweep also reads the blocks of other keys
			return err
		}
	}
	for from := 0; from < len(s.positions); from += lookupGroup {
		began := ks.fills.now()
		if err := ks.lookUpGroup(s, from); err != nil {
			return err
		}
		if ks.fills.now()-began >= lookupGroup*slowLookup {
			return ks.lookUpConcurrently(s, from+lookupGroup)
		}
		pace()
	}
	return nil
}

// sweep makes the lookups of a dense step.
func (ks *Keyspace) sweep(s *lookupStep, pace func()) error {
	var errs [resolveStep / sweptTogether]error
	var sweeps sync.WaitGroup
	for from := 0; from < len(s.positions); from += sweptTogether {
		sweeps.Go(func() {
			errs[from/sweptTogether] = ks.store.SweepHeads(store.HeadSweep{
				Positions: s.positions[from:min(from+sweptTogether, len(s.positions))],
				IsWanted:  func(i int, key []byte) bool { return s.isWanted(from+i, key) },
				OnHead:    func(i int, key []byte, head store.Head) error { return s.keep(from+i, key, head) },
				Pace:      pace,
			})
		})
	}
	sweeps.Wait()
	return errors.Join(errs[:]...)
}

// offer keeps a record at the position of lookup i, and returns true, if it belongs to that lookup's key.
func (s *lookupStep) offer(i int, key []byte, head store.Head) (matches bool, err error) {
	if !s.isWanted(i, key) {
		return false, nil
	}
	return true, s.keep(i, key, head)
}

func (s *lookupStep) isWanted(i int, key []byte) bool {
	return checkOf(key, s.batch.seed) == s.batch.lookups[s.from+i].check
}

func (s *lookupStep) keep(i int, key []byte, head store.Head) error {
	it, size, err := decodeHead(head)
	s.found[i] = oldRecord{bytes: front.DataBytes(len(key), size, it.Expire), expire: it.Expire}
	return err
}

// lookUpGroup makes up to lookupGroup lookups of a step, starting at an index.
func (ks *Keyspace) lookUpGroup(s *lookupStep, from int) error {
	to := min(from+lookupGroup, len(s.positions))
	err := ks.lookUp(s, from, to)
	if !errors.Is(err, store.ErrCorrupt) || !ks.deferred.isSoleReplica.Load() {
		return err
	}
	ks.deferred.meetsDamage.Store(true) // at once, because each further key might count twice too
	for i := from; i < to; i++ {
		if err := ks.lookUp(s, i, i+1); errors.Is(err, store.ErrCorrupt) {
			s.found[i] = oldRecord{} // the key keeps counting twice
		} else if err != nil {
			return err
		}
	}
	return nil
}

// lookUp makes the lookups of a step from one index up to another.
func (ks *Keyspace) lookUp(s *lookupStep, from, to int) error {
	var collisions []int
	if err := ks.store.HeadsAtEach(s.positions[from:to], func(i int, key []byte, head store.Head) error {
		matches, err := s.offer(from+i, key, head)
		if !matches {
			collisions = append(collisions, from+i)
		}
		return err
	}); err != nil {
		return err
	}
	for _, i := range collisions {
		if err := ks.store.HeadsAt(s.positions[i], func(key []byte, head store.Head) error {
			_, err := s.offer(i, key, head)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// lookUpConcurrently makes the lookups of a step from an index on, with as many workers as fills would have.
func (ks *Keyspace) lookUpConcurrently(s *lookupStep, from int) error {
	errs := make([]error, min(ks.fills.workerLimit(), maxLookupWorkers))
	var workers sync.WaitGroup
	for w := range errs {
		workers.Go(func() {
			for i := from + w*lookupGroup; i < len(s.positions) && errs[w] == nil; i += len(errs) * lookupGroup {
				errs[w] = ks.lookUpGroup(s, i)
			}
		})
	}
	workers.Wait()
	return errors.Join(errs...)
}

// finishStepLocked corrects the counts by the records of a step, unless reading them has failed with readErr.
func (ks *Keyspace) finishStepLocked(s *lookupStep, readErr error) error {
	d, b := &ks.deferred, s.batch
	if readErr != nil {
		d.meetsDamage.Store(true)
		d.retryAt = ks.usage.clock.Load() + lookupRetrySeconds
		return readErr
	}
	var walk *front.Walk
	if b.checkpoint != nil {
		walk = b.checkpoint.walk
	}
	var c countCorrection
	b.existed = slices.Grow(b.existed, len(b.lookups)-len(b.existed))
	for i, old := range s.found {
		p, assumed := s.positions[i], b.lookups[s.from+i].assumed
		if assumed&timedBit != 0 {
			b.timed--
		}
		b.assumed -= int64(assumed &^ timedBit)
		c.bytes += old.bytes - int64(assumed&^timedBit)
		existed := old.bytes > 0
		b.existed = append(b.existed, existed)
		d.addCreditLocked(existed)
		if !existed {
			ks.front.NoteNotStored(b.space, p.Slot)
			continue
		}
		ks.front.NoteOverwritten(b.space, front.Overwritten{Slot: p.Slot, Hash: p.Hash, Expire: old.expire}, walk)
		c.keys++
		if old.expire != 0 {
			c.timed++
		}
	}
	ks.front.NoteRemoved(b.space, c.bytes)
	if b.checkpoint != nil {
		b.checkpoint.correctLocked(b.space, c)
	}
	b.next, d.retryAt = s.to, 0
	d.count.Add(int64(s.from - s.to))
	if b.next == len(b.lookups) {
		d.batches = slices.DeleteFunc(d.batches, func(other *lookupBatch) bool { return other == b })
	}
	return nil
}

// countCorrection is by how much resolved lookups reduce the totals of a namespace.
type countCorrection struct{ keys, timed, bytes int64 }

// correctLocked applies a correction to the totals that the checkpoint has captured.
func (c *Checkpoint) correctLocked(sp *front.Space, by countCorrection) {
	db := slices.Index(c.state.dbs[:], sp)
	if db < 0 { // it was flushed before the checkpoint began
		return
	}
	c.state.keys -= by.keys
	c.state.keysWithTTL[db] -= by.timed
	c.stored.Records -= by.keys
	c.stored.Growth.Add(-by.bytes)
	spaces := c.stored.spaces
	if i := slices.IndexFunc(*spaces, func(g spaceGrowth) bool { return g.number == sp.Number }); i >= 0 {
		(*spaces)[i].bytes -= by.bytes
	} else {
		*spaces = append(*spaces, spaceGrowth{number: sp.Number, bytes: -by.bytes})
	}
}

// claimLookupsLocked makes the checkpoint responsible for all deferred lookups.
func (c *Checkpoint) claimLookupsLocked() {
	c.lookups = c.ks.deferred.sealLocked(nil)
	for _, part := range c.lookups {
		part.batch.checkpoint = c
	}
}

// releaseLookupsLocked leaves the lookups that a failed checkpoint has not resolved to the next one.
func (c *Checkpoint) releaseLookupsLocked() {
	for _, part := range c.lookups {
		part.batch.checkpoint = nil
	}
	c.lookups = nil
}

// resolveBeside calls write, and resolves the checkpoint's lookups concurrently.
func (c *Checkpoint) resolveBeside(write func() error) error {
	if len(c.lookups) == 0 {
		return write()
	}
	var resolver sync.WaitGroup
	var resolveErr error
	failed := make(chan struct{})
	resolver.Go(func() {
		resolveErr = c.ks.resolve(c.lookups, func() bool {
			select {
			case <-failed:
				return false
			default:
			}
			if c.PaceLookups != nil {
				c.PaceLookups()
			}
			return !c.interrupted.Load()
		})
	})
	err := write()
	if err != nil {
		close(failed)
	}
	resolver.Wait()
	if err != nil {
		return err
	}
	return resolveErr
}
