package keyspace

import (
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// Checkpoint advances the store to the state at the time of BeginCheckpoint. The caller must end it with Commit or
// Cancel.
type Checkpoint struct {
	ks                 *Keyspace
	walk               *front.Walk
	state              checkpointState
	droppedSpaces      []uint32
	drops              rangeDrops
	emptiedSpaces      []uint32                  // see emptiedSpacesLocked
	droppedCollections []deadCollection          // collections to remove from the store
	deadCollections    map[collectionID]struct{} // deleted collections, whose nodes the walk skips
	// the store's expiry index can be trimmed up to this time; 0 for no trimming
	trimBound        int64
	earliestDeadline int64 // of the records that the checkpoint adds to that index
	stored           StoredData
	lookups          lookupTally // they correct state, stored and the counts of walk
	isRetry          bool        // the previous checkpoint has failed, possibly on a full disk
	failed           bool        // Commit has failed without an interruption
	Pace             func()      // if not nil, called between bounded steps of work to throttle the checkpoint
	PaceLookups      func()      // likewise for the goroutine that resolves its deferred lookups

	claimed     atomic.Bool // Commit or Cancel has been called, and ends the checkpoint
	interrupted atomic.Bool
	done        chan struct{} // closed when it has ended
}

const (
	walkStep   = 256 // entries copied per step under the shared lock
	writeStep  = 32  // entries compressed and written between two pauses
	settleStep = 256 // entries marked clean, or dirty again, per step under the exclusive lock
)

// ErrCheckpointing is returned if an operation cannot start because a checkpoint is in progress.
var ErrCheckpointing = errors.New("a checkpoint is in progress")

// ErrInterrupted is returned by Commit after Interrupt.
var ErrInterrupted = errors.New("the checkpoint was interrupted")

// ErrCancelled is returned by Commit after Cancel.
var ErrCancelled = errors.New("the checkpoint was cancelled")

// BeginCheckpoint starts a new dirty epoch and returns a checkpoint of all changes made so far. It must be called
// between log entries, and takes microseconds unless it waits for Reload. It returns ErrCheckpointing if another
// checkpoint is in progress.
func (ks *Keyspace) BeginCheckpoint() (*Checkpoint, error) {
	ks.applyWholeBacklog()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	if !ks.checkpointing.CompareAndSwap(false, true) {
		return nil, ErrCheckpointing
	}
	ks.checkpointProgress.begin(ks.front.Stats().DirtyKeys)
	c := &Checkpoint{ks: ks, walk: ks.front.BeginCheckpoint(), state: ks.captureStateLocked(), droppedSpaces: ks.mu.droppedSpaces, trimBound: ks.due.progress().trim}
	c.stored, c.earliestDeadline, c.done = ks.measureStoredLocked(), math.MaxInt64, make(chan struct{})
	ks.mu.checkpoint = c
	c.droppedCollections, c.deadCollections = ks.mu.toDrop, maps.Clone(ks.mu.dead)
	ks.mu.droppedSpaces, ks.mu.toDrop = nil, nil
	ks.mu.lastStoredCollection, c.isRetry = ks.mu.lastCollection, ks.mu.commitFailed
	c.drops, ks.mu.drops = ks.mu.drops, rangeDrops{all: ks.mu.drops.all}
	c.emptiedSpaces = ks.emptiedSpacesLocked()
	c.claimLookupsLocked()
	return c, nil
}

// emptiedSpacesLocked returns the namespaces whose tombstones a checkpoint replaces by one range deletion, which fits
// on a full disk. It returns none unless the last checkpoint has failed, because such a deletion clears the store's
// location cache.
func (ks *Keyspace) emptiedSpacesLocked() (numbers []uint32) {
	if !ks.mu.commitFailed {
		return nil
	}
	for _, sp := range ks.mu.dbs {
		if sp.Emptied() {
			numbers = append(numbers, sp.Number)
		}
	}
	return numbers
}

// Commit writes the changes to the store and atomically makes them durable as the state at index. If it fails, the
// store is unchanged and the entries are dirty again.
func (c *Checkpoint) Commit(index, term uint64, configuration []byte, configurationIndex uint64) error {
	if c.claimed.Swap(true) {
		return ErrCancelled
	}
	err := c.write(store.Meta{Index: index, Term: term, Configuration: configuration, ConfigurationIndex: configurationIndex})
	if err == nil {
		c.ks.storedKeys.Store(c.state.keys)
		c.ks.publishStored(index, c.stored)
	}
	c.failed = err != nil && !errors.Is(err, ErrInterrupted)
	c.finish(err == nil)
	return err
}

// Interrupt makes a running or future Commit fail within one step of its walk. A Commit that has finished its walk
// still succeeds. Interrupt may be called from any goroutine.
func (c *Checkpoint) Interrupt() {
	c.interrupted.Store(true)
	c.ks.store.InterruptCollection()
}

// Cancel abandons the checkpoint and marks its entries dirty again. Once Commit has begun it does nothing. It may be called
// from any goroutine.
func (c *Checkpoint) Cancel() {
	if !c.claimed.Swap(true) {
		c.finish(false)
	}
}

// write copies the checkpoint's deletions and dirty entries to a store checkpoint, and commits that with the metadata
// m, to which it adds the state.
func (c *Checkpoint) write(m store.Meta) (err error) {
	out, err := c.ks.store.NewCheckpoint()
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, out.Abort())
		}
	}()
	if c.ks.usage.stampsHeads.Load() {
		out.StampHeads()
	}
	for _, ns := range c.droppedSpaces {
		out.DropNamespace(ns)
		out.DropNamespace(ns | store.Nodes)
	}
	for _, ns := range c.emptiedSpaces {
		out.DropNamespace(ns)
	}
	for _, r := range c.drops.pending {
		out.DropBetween(r.from, r.to)
	}
	deletions := dropCollections(out, c.droppedCollections, c.isRetry)
	if c.trimBound > 0 {
		out.TrimDue(c.trimBound)
	}
	if err := c.resolveBeside(func() error { return c.writeEntries(out, deletions) }); err != nil {
		return err
	}
	out.ExpectDue(len(c.walk.Superseded()))
	for _, d := range c.walk.Superseded() {
		out.DeleteDue(store.DueKey{At: d.At, Position: store.Position{Namespace: d.Space, Slot: d.Slot, Hash: d.Hash}})
	}
	out.NoteNewKeys(c.state.keys - c.ks.storedKeys.Load())
	m.State = c.state.encode(c.walk.Counts())
	return out.Commit(m)
}

// writeEntries copies the dirty entries to a store checkpoint, merged with the deletions of nodes.
func (c *Checkpoint) writeEntries(out *store.Checkpoint, deletions *nodeDeletions) error {
	batch := recordBatch{dead: c.deadCollections, emptied: c.emptiedSpaces}
	for more := true; more; {
		if c.interrupted.Load() {
			return ErrInterrupted
		}
		batch.reset()
		c.ks.mu.RLock()
		_, _, more = c.walk.Step(walkStep, batch.add)
		err := c.walk.Err()
		aside := c.walk.Held()
		c.ks.mu.RUnlock()
		if err != nil {
			return err
		}
		if err := batch.write(out, deletions, c.step); err != nil {
			return err
		}
		for i := range batch.list {
			if at := batch.list[i].expire; at != 0 {
				c.earliestDeadline = min(c.earliestDeadline, at)
			}
		}
		c.ks.checkpointProgress.addStep(len(batch.list), aside)
		c.pause()
	}
	return deletions.writeBefore(out, store.Position{Namespace: math.MaxUint32})
}

// step pauses, and then returns ErrInterrupted if the checkpoint must stop.
func (c *Checkpoint) step() error {
	c.pause()
	if c.interrupted.Load() {
		return ErrInterrupted
	}
	return nil
}

// pause calls c.Pace, if it is set.
func (c *Checkpoint) pause() {
	if c.Pace != nil {
		c.Pace()
	}
}

// finish marks the checkpoint's entries clean if durable is set, or else dirty again, and allows the next checkpoint to
// begin. Like the walk, it pauses between steps, because retaking the lock immediately would starve Apply. An
// interruption only ends the pauses.
func (c *Checkpoint) finish(durable bool) {
	ks := c.ks
	for more := true; more; {
		ks.mu.Lock()
		c.releaseLookupsLocked()
		if !durable {
			ks.mu.droppedSpaces = append(c.droppedSpaces, ks.mu.droppedSpaces...)
			ks.mu.toDrop = append(c.droppedCollections, ks.mu.toDrop...)
			c.droppedSpaces, c.droppedCollections = nil, nil
		}
		if c.drops.pending != nil {
			ks.endRangeDropsLocked(c.drops, durable)
			c.drops = rangeDrops{}
		}
		ks.mu.commitFailed = c.failed
		ks.mu.settleSteps++
		more = c.walk.Settle(durable, settleStep)
		ks.memory.dirtyKeys.Store(ks.front.DirtyKeys())
		ks.mu.Unlock()
		if more && !c.interrupted.Load() {
			c.pause()
		}
	}
	if durable {
		ks.pruneDead(c.droppedCollections)
		ks.due.added(c.earliestDeadline)
	}
	ks.mu.Lock()
	ks.mu.checkpoint = nil
	ks.checkpointing.Store(false)
	ks.mu.Unlock()
	close(c.done)
}

// Done returns a channel that is closed when the checkpoint has ended.
func (c *Checkpoint) Done() <-chan struct{} { return c.done }

// CheckpointInProgress returns the checkpoint in progress, or nil. The caller is applying an entry.
func (ks *Keyspace) CheckpointInProgress() *Checkpoint {
	ks.retakeLatch()
	return ks.mu.checkpoint
}

// Checkpointing reports whether a checkpoint is in progress.
func (ks *Keyspace) Checkpointing() bool { return ks.checkpointing.Load() }

// recordBatch holds encoded copies of the entries from one step of a checkpoint's walk, so that they can be written
// without the lock.
type recordBatch struct {
	list    []copiedRecord
	buf     []byte
	dead    map[collectionID]struct{}
	emptied []uint32 // namespaces
}

type copiedRecord struct {
	position      store.Position
	keyStart, end int // offsets in buf; the encoded record follows the key
	keyLen        int
	tombstone     bool
	onlyTTL       bool   // the store has the value
	isHead        bool   // the record lacks the value
	file          uint64 // of a head's value
	expire        int64
}

func (r *recordBatch) keyOf(x *copiedRecord) []byte { return r.buf[x.keyStart : x.keyStart+x.keyLen] }

func (r *recordBatch) reset() { r.list, r.buf = r.list[:0], r.buf[:0] }

// add appends a copy of x, unless x is a node of a deleted collection or a tombstone that the store does not need.
func (r *recordBatch) add(x front.Record) {
	if x.Tombstone && (x.Delta == front.Unstored || slices.Contains(r.emptied, x.Space)) {
		return
	}
	if x.Space&store.Nodes != 0 && len(r.dead) > 0 {
		if _, dead := r.dead[collectionID{x.Space, x.Slot, x.Hash >> value.NodeBits}]; dead {
			return
		}
	}
	at := len(r.buf)
	if size := len(x.Key) + store.MaxHeadSize + len(x.Value); size > cap(r.buf)-at {
		r.buf = slices.Grow(r.buf, max(size, at)) // append grows a long slice in smaller steps, which leaves more garbage
	}
	r.buf = append(r.buf, x.Key...)
	if !x.Tombstone {
		r.buf = appendRecord(r.buf, x.Item)
	}
	file, _ := binary.Uvarint(x.Hint) // 0 without a hint
	r.list = append(r.list, copiedRecord{
		position: store.Position{Namespace: x.Space, Slot: x.Slot, Hash: x.Hash},
		keyStart: at, keyLen: len(x.Key), end: len(r.buf),
		tombstone: x.Tombstone, onlyTTL: x.Delta == front.OnlyTTL, isHead: x.ColdSize > 0, file: file, expire: x.Due(),
	})
}

// write passes the batch's records and deletions to a store checkpoint, merged with the deletions of nodes.
func (r *recordBatch) write(out *store.Checkpoint, deletions *nodeDeletions, step func() error) error {
	values, err := r.findValues(out)
	if err != nil {
		return err
	}
	for i := range r.list {
		x := &r.list[i]
		if err := deletions.writeBefore(out, x.position); err != nil {
			return err
		}
		var stored store.StoredValue
		if x.onlyTTL {
			stored, values = values[0], values[1:]
		}
		if err := r.writeRecord(out, x, stored); err != nil {
			return err
		}
		if i%writeStep == writeStep-1 {
			if err := step(); err != nil {
				return err
			}
		}
	}
	return nil
}

// findValues returns the stored values of the records of which only the TTL has changed. It fails if that of a head is not found.
func (r *recordBatch) findValues(out *store.Checkpoint) ([]store.StoredValue, error) {
	var lookups []store.Lookup
	var records []*copiedRecord
	for i := range r.list {
		if x := &r.list[i]; x.onlyTTL {
			lookups, records = append(lookups, store.Lookup{Position: x.position, Key: r.keyOf(x)}), append(records, x)
		}
	}
	if len(lookups) == 0 {
		return nil, nil
	}
	values, err := out.FindValues(lookups) // only a head depends on its lookup, and another key may have caused the error
	isDamaged := errors.Is(err, store.ErrCorrupt)
	for i, x := range records {
		if x.isHead && !values[i].Found() && isDamaged { // before a second lookup, because one that meets damage is slow
			values[i] = out.FindValueInFile(lookups[i], x.file)
		}
		if x.isHead && !values[i].Found() {
			again, err := out.FindValues(lookups[i : i+1])
			if !again[0].Found() {
				return nil, cmp.Or(err, errValueMissing)
			}
			values[i] = again[0]
		}
	}
	return values, nil
}

func (r *recordBatch) writeRecord(out *store.Checkpoint, x *copiedRecord, stored store.StoredValue) error {
	key, record := r.keyOf(x), r.buf[x.keyStart+x.keyLen:x.end]
	switch {
	case x.tombstone:
		return out.Delete(x.position, key)
	case stored.Found():
		return out.SetHead(x.position, key, stored, recordHead(record), x.expire)
	}
	return out.Set(x.position, key, record, x.expire)
}
