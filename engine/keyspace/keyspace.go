// Package keyspace is one shard's state: the store as it was at index A, and the front with what changed since.
//
//	state = store@A ⊕ front
//
// It knows keys, databases and time; it does not know commands, entries or Raft. One lock guards the whole: Apply
// holds it exclusively once per entry, readers share it, and what goes on in the background (checkpoints, fills,
// eviction, freeing) takes it for bounded steps only.
//
//	tx.go          what a command sees
//	fill*.go       cold keys: from the store into the front, in batches
//	checkpoint.go  from the front into the store
//	scan.go        walking keys in the order of positions
//	upkeep.go      dropping, compaction, freeing; what is due
//	fields.go      fields of hashes whose time has come
//	notes.go       what a cache knows of a key besides its value
//	progress.go    how far an import from a server in use is
//	recency.go     how uses of keys are noted
//	memory.go      what data takes up; all of it in memory
//	bounds.go      the memory of one entry
//	placement.go   large collections whose nodes are not beside their keys
//	hot.go         what was used most, to load it again after a start
//	evict.go       which keys are to be evicted
//	slots.go       which slots the shard owns, and how that changes
//	export.go      copying slots to another shard
//	import.go      and from another shard
//	libraries.go   libraries of functions, beside the keys
//	scripts.go     scripts that the log names by their hashes
//	observe.go     every change of a key, for WATCH and other observers
//	hub.go         observers of changes, and listeners for events
//
// # Listening
//
// Apply tells what becomes of keys while it runs, to as many as want to know. There are two ways to listen:
//
//   - Observe is for every change of a key, whatever the command: an Observer is notified of the changes that WATCH counts.
//   - Listen is for events by Redis's names, of the given classes: a Listener is notified in Redis's order.
//
// A new listener implements one of these interfaces and calls the method, which returns a function to end it. It is called under the
// exclusive lock: it changes nothing, waits for nothing, and keeps no key without copying it. It collects messages, and sends them
// once Apply has returned. Every replica notifies, and so does a node that applies its log again after a start. So a listener that
// speaks for the shard checks Group.CanRead when it is notified, not when it sends. No result of Apply depends on listeners.
//
// An entry begins with one atomic load. While that finds nobody, a change costs no more than a comparison, and while only
// observers are there, no event is looked at. How a command gets its event says the comment of package command.
//
// The order of locks is Keyspace.mu, then a listener's own, which is a leaf. Observe, Listen and what they return take none:
// they may be called under either.
package keyspace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// Databases is the number of databases: SELECT's argument is below it. A constant, since Apply may not depend on
// configuration, which may have clients use fewer.
const Databases = 128

// spaces is how many databases there are with the hidden ones beside them, where the notes are (notes.go).
const spaces = 2 * Databases

// FirstDatabases is how many databases there were at first, and are always in a state. Logs of that time hold commands that were
// refused because they named others, and have to be refused again.
const FirstDatabases = 16

// ErrState reports a stored state that cannot be read.
var ErrState = errors.New("the stored state of the key space cannot be read")

// Options say what a key space works on.
type Options struct {
	Store   *store.Store
	Random  func() uint64 // draws the hash seed of a new key space; required
	Budget  int64         // bytes that the front may hold; 0: no bound
	Reserve int64         // address space for the front; 0: its default
	Workers int           // goroutines that fetch cold keys at a time; default DefaultFillWorkers

	// Clock is a monotonic clock that times cold reads, in order to size their batches. It affects no result. Optional.
	Clock func() time.Duration

	// SpillDir is the directory of the temporary files for data beyond the budget. Without it, one entry may take any amount of memory.
	SpillDir string

	// ScriptLog, if set, is told what scripts give to redis.log, at the levels of package script.
	ScriptLog func(level int, message string)
}

// Keyspace is one shard's state. Its methods may be called from any goroutine unless they say otherwise.
type Keyspace struct {
	store  *store.Store
	front  *front.Front // guarded by mu
	budget atomic.Int64

	spillDir string

	scriptLog func(level int, message string) // nil: nobody reads it

	mu struct {
		stateLock
		dbs     [spaces]*front.Space
		next    uint32   // the next name space's number
		dropped []uint32 // name spaces that the next checkpoint removes from the store
		seed    uint64

		collections uint64                    // number of the last large collection
		dead        map[collectionID]struct{} // large collections that are gone, but not from front and store
		toDrop      []deadCollection          // of these, what the next checkpoint removes from the store
		toFree      []deadCollection          // and what is still to be freed in the front
		freed       int64                     // how many have been freed there

		placements placements // of the collections that RENAME and MOVE have displaced

		migrations []migration // that the shard takes part in or did, by number
		forgotten  uint64      // the greatest number of a migration that is not remembered any more
		emptying   emptying
		exports    []*SlotExport
		repeating  bool       // entries are applied again, whose events were told
		streams    bool       // there are streams, or have been
		newest     value.Kind // the highest kind of value that has been stored
		scriptUses uint64
		token      uint64 // the last one that a lock was given; 0: none was
		lifted     bool   // an entry with another cluster's entries is applied in part (following.go)
	}
	slots atomic.Pointer[SlotTable] // changed under the exclusive lock; nil: all slots are owned
	clock atomic.Int64              // greatest time stamp applied, Unix milliseconds

	fieldsMet    atomic.Int64           // when an entry last met fields of hashes that had ended, by its clock
	imported     atomic.Int64           // see Imported
	imports      atomic.Int64           // how many notes of imports there are, or more (progress.go); changed under the exclusive lock
	progress     atomic.Pointer[string] // ShownProgress
	following    atomic.Pointer[Followed]
	fieldsToWarm int // for how many more the next entry's trials may fetch nodes; only for Apply

	libraries atomic.Pointer[Libraries]   // changed under the exclusive lock; nil: there are none
	scripts   atomic.Pointer[keptScripts] // likewise

	usage   usage
	memory  memory
	fills   fills
	stubs   stubTable
	hub     hub
	due     dueScan
	saving  saving
	evicted atomic.Int64
	stored  atomic.Int64

	checkpointing atomic.Bool
}

// Open makes the key space from what the store holds.
func Open(o Options) (*Keyspace, error) {
	if o.Workers == 0 {
		o.Workers = DefaultFillWorkers
	}
	ks := &Keyspace{store: o.Store, scriptLog: o.ScriptLog, spillDir: o.SpillDir}
	ks.fills.init(o.Workers, o.Clock)
	m, ok := o.Store.Meta()
	if !ok {
		ks.mu.seed = o.Random()
	}
	f, err := front.New(front.Options{Reserve: o.Reserve, Hash: ks.hash, Slot: Slot, SpillDir: o.SpillDir})
	if err != nil {
		return nil, err
	}
	ks.front = f
	ks.SetBudget(o.Budget)
	if err = ks.rebuild(m, ok); err == nil && !ok {
		err = ks.found()
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return ks, nil
}

// found writes the first checkpoint, at index 0: it makes the hash seed durable before any position depends on it.
func (ks *Keyspace) found() error {
	c, err := ks.BeginCheckpoint()
	if err != nil {
		return err
	}
	return c.Commit(0, 0, nil, 0)
}

// rebuild enters the name spaces that a checkpoint recorded into an empty front.
func (ks *Keyspace) rebuild(m store.Meta, ok bool) error {
	ks.mu.dropped, ks.mu.toDrop, ks.mu.toFree, ks.mu.placements = nil, nil, nil, nil
	ks.mu.dead = map[collectionID]struct{}{}
	ks.mu.migrations, ks.mu.forgotten, ks.mu.emptying = nil, 0, emptying{}
	if ok {
		if err := ks.decodeState(m.State); err != nil {
			return err
		}
		return errors.Join(ks.findProgress(), ks.findFollowed())
	}
	ks.imports.Store(0)
	ks.following.Store(nil)
	ks.showProgress(nil)
	ks.mu.next, ks.mu.collections, ks.mu.streams, ks.mu.token = 0, 0, false, 0
	ks.mu.newest = value.None
	ks.slots.Store(nil)
	ks.libraries.Store(nil)
	ks.scripts.Store(nil)
	for db := range FirstDatabases {
		ks.mu.dbs[db] = ks.newSpace()
	}
	ks.addUnused(FirstDatabases)
	return nil
}

// unusedSpace is the number that a database beyond the first ones has for its name space until that is flushed or swapped. It is the
// same on all replicas, though states leave out those that nobody has used.
func unusedSpace(db int) uint32 { return store.Nodes>>1 + uint32(db) }

// addUnused makes the name spaces of the databases from one on, which nobody has used.
func (ks *Keyspace) addUnused(from int) {
	for db := from; db < spaces; db++ {
		ks.mu.dbs[db] = ks.addSpace(unusedSpace(db), nil, 0, nil)
	}
}

// newSpace makes an empty name space.
func (ks *Keyspace) newSpace() *front.Space {
	ks.mu.next++
	return ks.addSpace(ks.mu.next-1, nil, 0, nil)
}

func (ks *Keyspace) addSpace(number uint32, stored []uint32, timed int64, nodes []uint32) *front.Space {
	sp := ks.front.AddSpace(number, stored, timed)
	ks.front.AddNodes(sp, number|store.Nodes, nodes)
	return sp
}

// hash is the part of a key's position that spreads it within its slot, 48 bits. It is seeded with a number of this
// cluster's own, so that nobody can make keys that collide.
func (ks *Keyspace) hash(key []byte) uint64 { return hashOf(key, ks.mu.seed) }

func hashOf(key []byte, seed uint64) uint64 { return xxh3.HashSeed(key, seed) >> 16 }

// Places says where keys stand in key spaces with this seed.
func Places(seed uint64) store.Place {
	return func(key []byte) (uint16, uint64) { return Slot(key), hashOf(key, seed) }
}

// Close gives the front's memory back. The store stays open: it is the caller's.
func (ks *Keyspace) Close() error {
	ks.fills.close()
	ks.mu.Lock()
	defer ks.mu.Unlock()
	return ks.front.Close()
}

// Clock is the greatest time stamp applied, Unix milliseconds.
func (ks *Keyspace) Clock() int64 { return ks.clock.Load() }

// SetBudget changes the bytes that the front may hold; 0: no bound.
func (ks *Keyspace) SetBudget(n int64) {
	ks.budget.Store(n)
	ks.front.SetLimit(spillLimit(n))
	ks.fills.setBudget(n)
}

// Reload drops the front, reads the state of the last checkpoint, and has again apply what came after it, all under
// the exclusive lock.
func (ks *Keyspace) Reload(again func() error) error {
	return ks.beginAnew(func() error {
		if ks.mu.lifted {
			return ErrCheckpointing
		}
		return nil
	}, again)
}

// Replace has swap put another state into the store, and goes on with that one: nothing of the front stays. All of it is
// under the exclusive lock. If swap fails, nothing has changed. CheckState has accepted the new state before: when Replace
// fails after swap, the key space is not usable.
func (ks *Keyspace) Replace(swap func() error) error {
	return ks.beginAnew(swap, func() error { return nil })
}

// CheckState says whether a store with this state can be opened.
func CheckState(state []byte) (err error) {
	ks := &Keyspace{}
	if ks.front, err = front.New(front.Options{Reserve: checkReserve, Hash: ks.hash, Slot: Slot}); err != nil {
		return err
	}
	return errors.Join(ks.decodeState(state), ks.front.Close())
}

// checkReserve is address space for a front that holds no entry.
const checkReserve = 64 << 20

func (ks *Keyspace) beginAnew(before, after func() error) error {
	if !ks.checkpointing.CompareAndSwap(false, true) {
		return ErrCheckpointing
	}
	defer ks.checkpointing.Store(false)
	ks.mu.Lock()
	defer ks.mu.Unlock()
	if ks.front.Walked() {
		return ErrViewed
	}
	if err := before(); err != nil {
		return err
	}
	m, ok := ks.store.Meta()
	ks.due.reset() // keys whose deletion is to be applied again are there again
	ks.clock.Store(0)
	ks.loseExports()
	ks.stubs = stubTable{}
	ks.front.Clear()
	if err := ks.rebuild(m, ok); err != nil {
		return err
	}
	defer ks.hub.replaced()
	ks.memory.anew.Add(1)
	ks.mu.repeating = true
	defer func() { ks.mu.repeating = false }()
	return after()
}

// ErrViewed reports that Reload or Replace was refused because of a long read under way: nothing was changed.
var ErrViewed = errors.New("a long read is under way")

// Layout of the state that a checkpoint carries (integers are uvarints unless said otherwise):
//
//	version     1 byte
//	seed        8 bytes, little-endian
//	clock       Unix milliseconds
//	next        number of the next name space
//	collections number of the last large collection
//	streams     1 if there have been any, else 0
//	token       the last one that a lock was given
//	newest      the highest kind of value that has been stored
//	databases   how many follow, if more than the first ones have been used
//	per database: name space number, keys with a time to live, then the number of keys of
//	            each slot as pairs (slots without keys to skip, keys), ended by a skip to the last slot;
//	            then the same for the nodes of large collections
//	slots       see slots_state.go
//	libraries   see libraries.go
//	scripts     see scripts.go
//	placements  see placement.go
//
// Version 1 had no large collections, version 2 no states of slots. Version 3 has the first databases, and is still written where
// no others were used and there are neither libraries nor scripts; version 4 has none of these, and is written where there are none.
// Version 6 is version 5 once there have been streams: releases that do not know them refuse it. Version 7 is written while there are
// hashes some of whose fields have deadlines: it says whether there have been streams, and each database has the number of such hashes
// after that of its keys with a time to live. Version 8 is written once there are notes, or locks have had tokens: it has the last token,
// and may have the hidden databases, whose numbers are beyond the others. Version 9 is written once there have been JSON documents, filters or
// sketches: it has the highest kind. Version 10 is written while large collections are displaced: it has their placements.
const (
	stateVersion           = 10
	stateWithoutPlacements = 9
	stateWithoutDocuments  = 8
	stateWithoutNotes      = 7
	stateWithoutFields     = 6
	stateWithoutStreams    = 5
	stateWithoutLibraries  = 4
	stateOfFirstBases      = 3
)

// turn is the part of the state that is read when a checkpoint begins, under the lock.
type turn struct {
	seed  uint64
	clock int64
	next  uint32
	dbs   [spaces]*front.Space
	used  int // databases that the state has
	timed [spaces]int64
	keys  int64

	fields    [spaces]int64 // hashes some of whose fields have deadlines
	allFields int64

	collections uint64
	token       uint64
	placements  placements

	slots      *SlotTable
	migrations []migration
	forgotten  uint64
	libraries  *Libraries
	scripts    []*KeptScript
	streams    bool
	newest     value.Kind
}

func (ks *Keyspace) turnLocked() turn {
	t := turn{seed: ks.mu.seed, clock: ks.clock.Load(), next: ks.mu.next, dbs: ks.mu.dbs, collections: ks.mu.collections}
	t.slots, t.migrations, t.forgotten = ks.Slots(), cloneMigrations(ks.mu.migrations), ks.mu.forgotten
	t.used, t.libraries, t.scripts = FirstDatabases, ks.Libraries(), ks.scripts.Load().list()
	t.streams, t.newest, t.token, t.placements = ks.mu.streams, ks.mu.newest, ks.mu.token, ks.mu.placements
	for db, sp := range t.dbs {
		t.timed[db], t.fields[db] = sp.Timed(), sp.TimedFields()
		t.allFields += t.fields[db]
		if db < Databases {
			t.keys += sp.Len()
		}
		if db >= t.used && (sp.Number != unusedSpace(db) || sp.Len()+sp.Nodes.Len() > 0) {
			t.used = db + 1
		}
	}
	return t
}

// encode describes the state with the live keys per slot of its name spaces.
func (t *turn) encode(spaces []*front.Space, counts [][]uint32) []byte {
	b := []byte{stateOfFirstBases}
	switch {
	case len(t.placements) > 0:
		b[0] = stateVersion
	case t.newest > value.Stream:
		b[0] = stateWithoutPlacements
	case t.token > 0 || t.used > Databases:
		b[0] = stateWithoutDocuments
	case t.allFields > 0:
		b[0] = stateWithoutNotes
	case t.streams:
		b[0] = stateWithoutFields
	case t.libraries != nil || len(t.scripts) > 0:
		b[0] = stateWithoutStreams
	case t.used > FirstDatabases:
		b[0] = stateWithoutLibraries
	}
	b = binary.LittleEndian.AppendUint64(b, t.seed)
	b = binary.AppendUvarint(b, uint64(t.clock))
	b = binary.AppendUvarint(b, uint64(t.next))
	b = binary.AppendUvarint(b, t.collections)
	if b[0] > stateWithoutFields {
		streams := byte(0)
		if t.streams {
			streams = 1
		}
		b = append(b, streams)
	}
	if b[0] > stateWithoutNotes {
		b = binary.AppendUvarint(b, t.token)
	}
	if b[0] > stateWithoutDocuments {
		b = append(b, byte(t.newest))
	}
	if b[0] > stateOfFirstBases {
		b = binary.AppendUvarint(b, uint64(t.used))
	}
	for db, sp := range t.dbs[:t.used] {
		b = binary.AppendUvarint(b, uint64(sp.Number))
		b = binary.AppendUvarint(b, uint64(t.timed[db]))
		if b[0] > stateWithoutFields {
			b = binary.AppendUvarint(b, uint64(t.fields[db]))
		}
		for _, sp := range []*front.Space{sp, sp.Nodes} {
			var slots []uint32
			if i := slices.Index(spaces, sp); i >= 0 {
				slots = counts[i]
			}
			b = appendSlotCounts(b, slots)
		}
	}
	b = t.appendSlots(b)
	if b[0] >= stateWithoutStreams {
		b = appendScripts(t.libraries.append(b), t.scripts)
	}
	if b[0] > stateWithoutPlacements {
		b = t.placements.append(b)
	}
	return b
}

func appendSlotCounts(b []byte, slots []uint32) []byte {
	skip := uint64(0)
	for _, n := range slots {
		if n == 0 {
			skip++
			continue
		}
		b = binary.AppendUvarint(b, skip)
		b = binary.AppendUvarint(b, uint64(n))
		skip = 0
	}
	return binary.AppendUvarint(b, front.Slots)
}

type stateReader struct {
	b  []byte
	ok bool
}

func (r *stateReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.ok, r.b = false, nil
		return 0
	}
	r.b = r.b[n:]
	return v
}

// slotCounts reads what appendSlotCounts wrote; nil: there are no keys.
func (r *stateReader) slotCounts() (slots []uint32) {
	for i := uint64(0); ; i++ {
		skip := r.uvarint()
		if !r.ok || skip > front.Slots {
			r.ok = false
			return nil
		}
		if i += skip; i >= front.Slots {
			return slots
		}
		if slots == nil {
			slots = make([]uint32, front.Slots)
		}
		slots[i] = uint32(r.uvarint())
	}
}

// StateSeed is the hash seed of a stored state.
func StateSeed(b []byte) (uint64, error) {
	if len(b) < 9 || b[0] == 0 || b[0] > stateVersion {
		return 0, fmt.Errorf("%w: unknown version", ErrState)
	}
	return binary.LittleEndian.Uint64(b[1:]), nil
}

func (ks *Keyspace) decodeState(b []byte) error {
	if len(b) < 9 || b[0] == 0 || b[0] > stateVersion {
		return fmt.Errorf("%w: unknown version", ErrState)
	}
	large := b[0] > 1
	ks.mu.seed = binary.LittleEndian.Uint64(b[1:])
	r := &stateReader{b: b[9:], ok: true}
	ks.clock.Store(int64(r.uvarint()))
	ks.mu.next = uint32(r.uvarint())
	if large {
		ks.mu.collections = r.uvarint()
	}
	ks.mu.streams = b[0] > stateWithoutStreams
	if b[0] > stateWithoutFields {
		ks.mu.streams = r.uvarint() > 0
	}
	ks.mu.token = 0
	if b[0] > stateWithoutNotes {
		ks.mu.token = r.uvarint()
	}
	ks.mu.newest = value.None
	if b[0] > stateWithoutDocuments {
		newest := r.uvarint()
		if newest > uint64(value.Newest) {
			return fmt.Errorf("%w: there are values of kind %d", ErrState, newest)
		}
		ks.mu.newest = value.Kind(newest)
	}
	used := uint64(FirstDatabases)
	if b[0] > stateOfFirstBases {
		if used = r.uvarint(); used > spaces {
			return fmt.Errorf("%w: %d databases", ErrState, used)
		}
	}
	ks.stored.Store(0)
	for db := range int(used) {
		number := uint32(r.uvarint())
		timed, fields := int64(r.uvarint()), int64(0)
		if b[0] > stateWithoutFields {
			fields = int64(r.uvarint())
		}
		slots := r.slotCounts()
		var nodes []uint32
		if large {
			nodes = r.slotCounts()
		}
		if !r.ok {
			return fmt.Errorf("%w: bad slot counts", ErrState)
		}
		ks.mu.dbs[db] = ks.addSpace(number, slots, timed, nodes)
		ks.mu.dbs[db].SetTimedFields(fields)
		if db < Databases {
			ks.stored.Add(ks.mu.dbs[db].Len())
		}
	}
	ks.addUnused(int(used))
	if b[0] <= 2 {
		ks.slots.Store(nil)
	} else if err := ks.decodeSlots(r); err != nil {
		return err
	}
	var libraries *Libraries
	var scripts *keptScripts
	if b[0] > stateWithoutLibraries {
		var err error
		if libraries, err = r.libraries(); err != nil {
			return err
		}
		if len(r.b) > 0 { // the first states with libraries have no scripts
			if scripts, err = r.scripts(ks); err != nil {
				return err
			}
		}
	}
	ks.libraries.Store(libraries)
	ks.scripts.Store(scripts)
	if b[0] > stateWithoutPlacements {
		return ks.decodePlacements(r)
	}
	return nil
}

// Stored is about how many keys the store has.
func (ks *Keyspace) Stored() int64 { return ks.stored.Load() }

// UsedDatabases is how many databases there are up to the last one that has keys.
func (ks *Keyspace) UsedDatabases() int {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	return ks.usedLocked()
}

func (ks *Keyspace) usedLocked() int {
	n := Databases
	for n > 0 && ks.mu.dbs[n-1].Len() == 0 {
		n--
	}
	return n
}

// Stats are figures about a key space.
type Stats struct {
	front.Stats
	Keys    [Databases]int64 // live keys per database, without those of slots that show nowhere
	Timed   [Databases]int64 // of these, keys with a time to live
	Fields  [Databases]int64 // and hashes some of whose fields have deadlines
	Due     [Databases]int64 // the average deadline of these as far as they are in memory, milliseconds; 0: unknown
	Stale   int64            // keys whose time had come that the last pass over the front met
	Looked  int64            // all keys with a time to live that it met
	Nodes   int64            // nodes of large collections
	Notes   int64            // beside keys, or in place of keys (notes.go)
	Budget  int64
	Evicted int64 // clean entries dropped from the front so far, bytes
	Misses  int64 // how often something was asked for that only the store had
	Cold    bool  // some keys may be in the store alone
}

// Len is how many keys a database has, without those of slots that show nowhere.
func (ks *Keyspace) Len(db int) int64 {
	ks.mu.RLock()
	defer ks.mu.RUnlock()
	return ks.visibleLen(ks.mu.dbs[db])
}

// Stats returns the key space's figures. They lack what a start has yet to apply.
func (ks *Keyspace) Stats() Stats {
	ks.mu.RWMutex.RLock()
	defer ks.mu.RUnlock()
	s := Stats{Stats: ks.front.Stats(), Budget: ks.budget.Load(), Evicted: ks.evicted.Load(), Misses: ks.fills.asked.Load(), Cold: !ks.front.AllComplete()}
	for _, sp := range ks.mu.dbs[Databases:] {
		s.Notes += sp.Len()
	}
	for db, sp := range ks.mu.dbs[:Databases] {
		s.Keys[db], s.Timed[db], s.Fields[db] = ks.visibleLen(sp), sp.Timed(), sp.TimedFields()
		s.Nodes += sp.Nodes.Len()
		d := &ks.due.deadlines[db]
		s.Due[db] = d.mean.Load()
		s.Stale += d.expired.Load()
		s.Looked += d.seen.Load()
	}
	s.Freeing += int64(len(ks.mu.toFree))
	s.Freed += ks.mu.freed
	return s
}
