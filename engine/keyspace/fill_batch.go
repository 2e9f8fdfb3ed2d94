package keyspace

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// ColdSet collects cold keys and nodes for StartFetch. The zero value is an empty set.
type ColdSet struct {
	entries []coldEntry
	keys    []byte // backing storage for the keys of the most recent entries
}

// coldEntry is a key or a node that is to be filled.
type coldEntry struct {
	space     *front.Space
	key       []byte
	hash      uint64
	slot      uint16
	wholeSlot bool // fill the whole slot
	headOnly  bool // a stub is sufficient
	announced bool // see read_ahead.go
}

// fillKey returns the key under which concurrent requests for this fill are merged.
func (e *coldEntry) fillKey() fillKey {
	if e.wholeSlot {
		return fillKey{space: e.space, slot: e.slot, wholeSlot: true}
	}
	return fillKey{space: e.space, slot: e.slot, hash: e.hash, headOnly: e.headOnly}
}

// Len returns the number of entries, including duplicates.
func (s *ColdSet) Len() int { return len(s.entries) }

// Truncate removes all but the first n entries.
func (s *ColdSet) Truncate(n int) { s.entries = s.entries[:n] }

// Cut removes all but the first n entries, and returns the removed ones as a set.
func (s *ColdSet) Cut(n int) ColdSet {
	rest := ColdSet{entries: slices.Clone(s.entries[n:])}
	s.Truncate(n)
	return rest
}

// A ColdSet allocates space for firstColdKeys, which suffice without pipelining, and then for coldSetKeys at a time.
const firstColdKeys, coldSetKeys = 2, 16

// addColdLocked adds a copy of the key at l to a set. The caller holds the shared lock.
func (ks *Keyspace) addColdLocked(set *ColdSet, l *front.Loc) {
	room := coldSetKeys
	if set.entries == nil {
		room = firstColdKeys
	}
	if len(set.entries) == cap(set.entries) {
		set.entries = slices.Grow(set.entries, max(room, len(set.entries)))
	}
	if cap(set.keys)-len(set.keys) < len(l.Key) {
		set.keys = make([]byte, 0, max(len(l.Key), min(len(l.Key), 256)*room))
	}
	from := len(set.keys)
	set.keys = append(set.keys, l.Key...)
	set.entries = append(set.entries, coldEntry{space: l.Space, key: set.keys[from:], hash: l.Hash, slot: l.Slot, wholeSlot: ks.shouldFillSlot(l.Space.Stored(l.Slot))})
}

// miss is a key or node that a transaction did not find in the front.
type miss struct {
	space     *front.Space
	key       []byte
	announced bool // see read_ahead.go
	headOnly  bool // a stub is sufficient
}

// clone returns a miss that owns its key.
func (m miss) clone() miss {
	return miss{space: m.space, key: bytes.Clone(m.key), announced: m.announced, headOnly: m.headOnly}
}

// addIfColdLocked adds a key or node to a set if it is cold. The caller holds the shared lock.
func (ks *Keyspace) addIfColdLocked(set *ColdSet, m miss) {
	if m.space.Dead() { // since the miss
		return
	}
	slot, hash := ks.front.Place(m.space, m.key)
	if l := ks.front.Find(m.space, slot, hash, m.key); !l.Known() && !l.Final() {
		ks.addColdLocked(set, &l)
		e := &set.entries[set.Len()-1]
		e.announced, e.headOnly = m.announced, m.headOnly
		e.wholeSlot = e.wholeSlot && !m.headOnly
	}
}

// collectMisses returns the misses that are still cold, up to maxFillsPerCall.
func (ks *Keyspace) collectMisses(list []miss) (set ColdSet) {
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	for _, m := range list[:min(len(list), maxFillsPerCall)] {
		ks.addIfColdLocked(&set, m)
	}
	return set
}

// prefetchMisses starts loading misses into the front, without waiting.
func (ks *Keyspace) prefetchMisses(list []miss) {
	if len(list) > 0 {
		set := ks.collectMisses(list)
		ks.StartFetch(&set, nil)
	}
}

// CollectCold adds the cold keys among keys to a set, and likewise their cold notes. The caller holds the shared lock.
func (ks *Keyspace) CollectCold(set *ColdSet, keys []Key) { ks.collectCold(set, keys, false) }

// minKeysTogether is the number of keys from which it pays to overlap the CPU cache misses of their lookups.
const minKeysTogether = 4

func (ks *Keyspace) collectCold(set *ColdSet, keys []Key, headsSuffice bool) {
	if len(keys) >= minKeysTogether {
		ks.collectColdTogether(set, keys, headsSuffice)
		return
	}
	for _, k := range keys {
		l := ks.front.Find(ks.mu.dbs[k.DB], Slot(k.Key), ks.hash(k.Key), k.Key)
		ks.collectColdAt(set, k.DB, &l, headsSuffice)
	}
}

func (ks *Keyspace) collectColdTogether(set *ColdSet, keys []Key, headsSuffice bool) {
	var window [front.Window]front.Loc
	for part := range slices.Chunk(keys, len(window)) {
		for i, k := range part {
			window[i] = front.Loc{Space: ks.mu.dbs[k.DB], Slot: Slot(k.Key), Hash: ks.hash(k.Key), Key: k.Key}
		}
		ks.front.FindTogether(window[:len(part)])
		for i, k := range part {
			ks.collectColdAt(set, k.DB, &window[i], headsSuffice)
		}
	}
}

// collectColdAt adds the key at l and its note to a set, as far as they are cold.
func (ks *Keyspace) collectColdAt(set *ColdSet, db int, l *front.Loc, headsSuffice bool) {
	switch {
	case l.Known() || l.Final():
	case headsSuffice && db < Databases: // notes are loaded whole
		ks.addColdHeadLocked(set, l)
	default:
		ks.addColdLocked(set, l)
	}
	if notes := ks.mu.dbs[notesDB(db)]; notes.SlotLen(l.Slot) > 0 { // most slots have no notes
		if note := ks.front.Find(notes, l.Slot, l.Hash, l.Key); !note.Known() && !note.Final() {
			ks.addColdLocked(set, &note)
		}
	}
}

// CollectMisses runs a read only to add the cold nodes that it needs to a set. The read does not count as an access of
// any key. The transaction must be Reading.
func (tx *Tx) CollectMisses(set *ColdSet, run func()) {
	noTouch, err := tx.noTouch, tx.err
	tx.collector, tx.noTouch = set, true
	tx.untilTrialEnd(run)
	tx.collector, tx.noTouch, tx.err = nil, noTouch, err // the read itself reports an error
}

// fillBuffers are a worker's buffers for one batch.
type fillBuffers struct {
	reads   []fillRead
	lookups []store.Lookup // one for each read
	records []byte
	victims front.Victims

	settleSteps uint64 // Keyspace.mu.settleSteps before the lookups
}

// fillBufferPool has the buffers of workers that have exited, as most do between two log entries.
var fillBufferPool = sync.Pool{New: func() any { return new(fillBuffers) }}

// fillRead is the lookup of one entry in the store.
type fillRead struct {
	*coldEntry
	epoch    uint32 // the slot's epoch before the lookup
	found    bool
	from, to int // offsets of the record in fillBuffers.records

	// Set by prepareInserts.
	item front.Item
	err  error
}

// maxBatchBytes is the total record size at which a batch stops reading and inserts the records read so far.
const maxBatchBytes = 256 << 10

var errBatchFull = errors.New("the batch's buffer is full")

// fillBatch fills the entries of a batch, in up to maxFillAttempts rounds without progress. Some of them may still be
// cold afterwards, even without an error.
func (ks *Keyspace) fillBatch(entries []coldEntry, b *fillBuffers) (err error) {
	if first := &entries[0]; first.wholeSlot && ks.HasRoom() {
		return ks.fetchSlot(first.space, first.slot, first.key)
	}
	b.reads = b.reads[:0]
	for i := range entries {
		b.reads = append(b.reads, fillRead{coldEntry: &entries[i]})
	}
	err = ks.fillHeads(b)
	for try := 0; try < maxFillAttempts && len(b.reads) > 0 && err == nil; {
		ks.prepareReads(b)
		err = ks.readRecords(b)
		complete := err == nil
		if errors.Is(err, errBatchFull) {
			err = nil
		}
		before := len(b.reads)
		if err = cmp.Or(ks.insertRecords(b, complete), err); len(b.reads) == before {
			try++
		}
	}
	clear(b.reads[:cap(b.reads)])
	clear(b.lookups[:cap(b.lookups)])
	if cap(b.records) > 2*maxBatchBytes {
		b.records = nil
	}
	return err
}

// prepareReads builds the store lookups for the pending reads, and saves the epochs of their slots.
func (ks *Keyspace) prepareReads(b *fillBuffers) {
	b.lookups, b.records = b.lookups[:0], b.records[:0]
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	b.settleSteps = ks.mu.settleSteps
	for i := range b.reads {
		r := &b.reads[i]
		r.epoch, r.found = r.space.Epoch(r.slot), false
		b.lookups = append(b.lookups, store.Lookup{Position: store.Position{Namespace: r.space.Number, Slot: r.slot, Hash: r.hash}, Key: r.key})
	}
}

// readRecords copies the records from the store, until the buffer is full.
func (ks *Keyspace) readRecords(b *fillBuffers) error {
	begun, found := ks.fills.now(), 0
	err := ks.store.GetBatch(b.lookups, func(i int, record []byte) error {
		r := &b.reads[i]
		r.found, r.from = true, len(b.records)
		if len(record) > cap(b.records)-r.from { // append grows a long slice in smaller steps, which leaves more garbage
			b.records = slices.Grow(b.records, max(len(record), min(r.from, maxBatchBytes/2)))
		}
		b.records = append(b.records, record...)
		r.to = len(b.records)
		if found++; len(b.records) >= maxBatchBytes && found < len(b.lookups) {
			return errBatchFull
		}
		return nil
	})
	if err == nil {
		found = len(b.lookups)
	}
	keys, elapsed := max(found, 1), ks.fills.now()-begun
	ks.fills.observe(keys, len(b.records), elapsed)
	ks.fills.observeKeyCost(keys, elapsed)
	return err
}

// prepareInserts does the part of insertRecords that needs no exclusive lock. It validates the records, chooses the
// entries that make room for them, and loads the memory that both involve into the CPU's cache.
func (ks *Keyspace) prepareInserts(b *fillBuffers) {
	bytes := int64(0)
	for i := range b.reads {
		r := &b.reads[i]
		var record []byte
		if r.found {
			record = b.records[r.from:r.to]
		}
		r.item, r.err = checkRecord(r.space, record, r.found)
		bytes += front.EntryBytes(len(r.key), len(r.item.Value), r.item.Expire)
	}
	// Twice the size makes up for the batches that find another one choosing. A segment may have a single entry, and
	// only a quarter of the entries are chosen.
	ks.chooseVictims(&b.victims, 2*bytes, 8*min(len(b.reads), maxBatchKeys), true)
	ks.mu.rLockDuringEntry()
	defer ks.mu.RUnlock()
	ks.front.PrefetchBlocks(&b.victims, len(b.reads))
	var window [front.Window]front.Loc
	for reads := range slices.Chunk(b.reads, len(window)) {
		locs := window[:0]
		for i := range reads {
			r := &reads[i]
			l := front.Loc{Space: r.space, Slot: r.slot, Hash: r.hash, Key: r.key}
			if !r.space.Dead() {
				locs = append(locs, l)
			}
		}
		ks.front.FindTogether(locs)
	}
}

// insertRecords inserts the results into the front and removes their reads from b. A read stays pending if its result may
// be stale, or if it has no result and the lookups were not complete.
func (ks *Keyspace) insertRecords(b *fillBuffers, complete bool) (err error) {
	ks.prepareInserts(b)
	ks.mu.lockDuringEntry()
	defer ks.publishAndUnlock()
	ks.dropVictimsLocked(&b.victims)
	settled, pending := ks.mu.settleSteps != b.settleSteps, b.reads[:0]
	for i := range b.reads {
		r := &b.reads[i]
		if r.space.Dead() || ks.front.Pins().Protects(r.slot) {
			continue
		}
		switch l := ks.front.Find(r.space, r.slot, r.hash, r.key); {
		case l.Known():
		case !r.found && !complete, settled && r.space.Epoch(r.slot) != r.epoch:
			pending = append(pending, *r)
		default:
			if insertErr := ks.insertItemLocked(&l, r.item, r.err, ks.filledUse()); err == nil {
				err = insertErr
			}
		}
	}
	b.reads = pending
	if ks.excessBytes() > maxWindowBytes { // fills are outpacing eviction
		ks.makeRoomLocked()
	}
	return err
}

// fetchAndWait fills the entries of a set, waits for them, and empties the set. If a batch fails, it retries the
// entries individually, so that it never returns the error of another caller's key.
func (ks *Keyspace) fetchAndWait(set *ColdSet, urgent bool) error {
	if set.Len() == 0 {
		return nil
	}
	own := slices.Clone(set.entries) // StartFetch overwrites them
	result := make(chan error, 1)
	ks.startFetch(set, classFor(set, urgent), nil, func(err error) { result <- err })
	if err := <-result; err == nil || errors.Is(err, errClosed) {
		return err
	}
	for _, e := range own {
		if e.headOnly { // the transaction reads the head synchronously
			continue
		}
		if err := ks.fetchKey(e.space, e.key); err != nil {
			return err
		}
	}
	return nil
}
