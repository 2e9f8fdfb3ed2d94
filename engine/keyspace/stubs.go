package keyspace

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/engine/value"
)

// Commands that replace or delete a key, or need only its type, TTL or length, do not need a cold key's value. If the
// value is in a value file, they use a stub instead. A stub is built from the record's head, which the store keeps in
// its tables.
//
// Stubs are not entries of the front, so no other code has to handle them. A stub is valid under the same condition as
// the result of a fill: the front has no entry for the key, and the slot's epoch has not changed since the store was
// read. A stub that is added while a script looks ahead survives a new epoch until the script ends: only clean entries leave the front
// during a script, and the keys of a queue share the slot from which they are evicted.

// stub describes a cold key without its value.
type stub struct {
	key    []byte
	expire int64
	size   int    // of the value
	file   uint64 // store.Head.File; 0 in the stub of a head
	scope  uint64 // stubTable.scope when it was added
	epoch  uint32
	kind   value.Kind
	enc    value.Encoding
}

// item returns an item with the stub's type and TTL, and an empty value.
func (s *stub) item() front.Item {
	return front.Item{Kind: s.kind, Enc: s.enc, Expire: s.expire, Value: emptyValue}
}

// stubOf builds a stub from the head of a record. ok is false if the record must be loaded instead: because the head is
// the complete record anyway, or because the value refers to nodes or has field TTLs.
func stubOf(head store.Head) (s stub, ok bool) {
	if head.Complete() { // so is the empty head of an absent key
		return s, false
	}
	it, err := decodeRecord(head.Bytes)
	if err != nil {
		return s, false
	}
	s = stub{expire: it.Expire, size: head.Size - (len(head.Bytes) - len(it.Value)), file: head.File, kind: it.Kind, enc: it.Enc}
	return s, s.enc != value.Large && !value.HasDeadlines(s.kind, s.enc, s.size)
}

// stubTable holds recent stubs in two generations, guarded by Keyspace.mu. It is cleared when the state is replaced,
// because epochs then restart.
type stubTable struct {
	current, previous map[store.Position]stub
	weight            int // total weight of the stubs added to current

	scope     uint64 // identifies the running script if it has looked ahead, and is 0 otherwise
	lastScope uint64
}

func (t *stubTable) beginScope() {
	if t.scope == 0 {
		t.lastScope++
		t.scope = t.lastScope
	}
}

// Limits on the weight of one generation. A stub weighs 1 and takes about stubBytes. A stub with a long key weighs
// more.
const (
	minStubs      = 256
	maxStubs      = 4096
	stubBytes     = 128
	budgetPerStub = 16 << 10
)

// stubLimit returns the maximum weight of one generation under the current budget.
func (ks *Keyspace) stubLimit() int {
	budget := ks.budget.Load()
	if budget == 0 {
		return maxStubs
	}
	return int(min(max(budget/budgetPerStub, minStubs), maxStubs))
}

func storePosition(l *front.Loc) store.Position {
	return store.Position{Namespace: l.Space.Number, Slot: l.Slot, Hash: l.Hash}
}

// addStubLocked records the stub of the cold key at l. The caller holds the exclusive lock.
func (ks *Keyspace) addStubLocked(l *front.Loc, s stub) {
	t := &ks.stubs
	if t.current == nil || t.weight >= ks.stubLimit() {
		t.current, t.previous, t.weight = t.previous, t.current, 0
		clear(t.current)
		if t.current == nil {
			t.current = map[store.Position]stub{}
		}
	}
	s.key, s.epoch, s.scope = bytes.Clone(l.Key), l.Space.Epoch(l.Slot), t.scope
	t.current[storePosition(l)] = s
	t.weight += 1 + len(s.key)/stubBytes
}

// findStubLocked returns the stub of the cold key at l, if there is a valid one. The caller holds the shared lock.
func (ks *Keyspace) findStubLocked(l *front.Loc) (s stub, ok bool) {
	if l.HasHead() {
		it := ks.front.Item(l)
		return stub{expire: it.Expire, size: int(it.ColdSize), kind: it.Kind, enc: it.Enc}, true
	}
	if s, ok = ks.stubs.current[storePosition(l)]; !ok {
		s, ok = ks.stubs.previous[storePosition(l)]
	}
	isInScope := s.scope != 0 && s.scope == ks.stubs.scope
	return s, ok && (isInScope || s.epoch == l.Space.Epoch(l.Slot)) && bytes.Equal(s.key, l.Key)
}

// CollectColdHeads is CollectCold for commands that do not need the values of the keys.
func (ks *Keyspace) CollectColdHeads(set *ColdSet, keys []Key) {
	ks.collectCold(set, keys, ks.store.HasValueFiles())
}

// addColdHeadLocked is addColdLocked for the head of a key, unless the key has a stub.
func (ks *Keyspace) addColdHeadLocked(set *ColdSet, l *front.Loc) {
	if _, ok := ks.findStubLocked(l); ok {
		return
	}
	ks.addColdLocked(set, l)
	e := &set.entries[set.Len()-1]
	e.headOnly, e.wholeSlot = true, false
}

// PrefetchHeads is PrefetchForLog for commands that do not need the values of the keys.
func (ks *Keyspace) PrefetchHeads(keys []Key) {
	if len(keys) == 0 || ks.front.AllComplete() {
		return
	}
	var set ColdSet
	ks.mu.rLockDuringEntry()
	ks.CollectColdHeads(&set, keys[:min(len(keys), maxFillsPerCall, ks.stubLimit())])
	ks.mu.RUnlock()
	ks.startFetch(&set, urgentFill, nil, nil)
}

// WarmHeads is WarmForLog for commands that do not need the values of the keys.
func (ks *Keyspace) WarmHeads(keys []Key) error {
	if err := ks.applyBacklog(keys); err != nil {
		return err
	}
	return ks.FetchHeads(keys)
}

// FetchHeads is Fetch for commands that do not need the values of the keys. It makes only one attempt, because a
// transaction reads a head synchronously if its stub has become invalid.
func (ks *Keyspace) FetchHeads(keys []Key) error {
	if ks.front.AllComplete() {
		return nil
	}
	if !ks.store.HasValueFiles() {
		return ks.Fetch(keys)
	}
	for chunk := range slices.Chunk(keys, maxFillsPerCall) {
		var set ColdSet
		ks.mu.rLockDuringEntry()
		ks.CollectColdHeads(&set, chunk)
		ks.mu.RUnlock()
		if err := ks.fetchAndWait(&set, true); err != nil {
			return err
		}
	}
	return nil
}

// fillHeads handles the reads of a batch that need only heads. It creates stubs, or fills the keys if they are absent
// or inline, and removes those reads from b. All other reads stay pending.
func (ks *Keyspace) fillHeads(b *fillBuffers) error {
	if !slices.ContainsFunc(b.reads, func(r fillRead) bool { return r.headOnly }) {
		return nil
	}
	var others []fillRead
	b.reads = slices.DeleteFunc(b.reads, func(r fillRead) bool {
		if !r.headOnly {
			others = append(others, r)
		}
		return !r.headOnly
	})
	ks.prepareReads(b)
	heads := make([]store.Head, len(b.reads)) // their bytes are in b.records
	begun := ks.fills.now()
	if err := ks.store.GetHeadBatch(b.lookups, func(i int, head store.Head) error {
		if len(b.records) >= maxBatchBytes { // large inline values, written by an earlier release
			head.Bytes = nil
		}
		r := &b.reads[i]
		r.found, r.from, heads[i] = true, len(b.records), store.Head{Size: head.Size, File: head.File}
		b.records = append(b.records, head.Bytes...)
		r.to = len(b.records)
		return nil
	}); err != nil {
		return err
	}
	elapsed := ks.fills.now() - begun
	ks.fills.observeLatency(len(b.reads), elapsed)
	ks.fills.observeKeyCost(len(b.reads), elapsed)
	err := ks.insertHeads(b, heads)
	b.reads = append(b.reads, others...)
	return err
}

// insertHeads is insertRecords for heads. A read stays pending if its whole record must be loaded.
func (ks *Keyspace) insertHeads(b *fillBuffers, heads []store.Head) (err error) {
	ks.mu.lockDuringEntry()
	defer ks.publishAndUnlock()
	remaining := b.reads[:0]
	for i, r := range b.reads {
		if r.space.Dead() || r.space.Epoch(r.slot) != r.epoch || ks.front.Pins().Protects(r.slot) {
			continue
		}
		l := ks.front.Find(r.space, r.slot, r.hash, r.key)
		if l.Known() {
			continue
		}
		head := heads[i]
		if r.found {
			head.Bytes = b.records[r.from:r.to]
		}
		if s, ok := stubOf(head); ok {
			ks.addStubLocked(&l, s)
		} else if head.Complete() {
			err = cmp.Or(err, ks.insertRecordLocked(&l, head.Bytes, r.found))
		} else {
			remaining = append(remaining, r)
		}
	}
	b.reads = remaining
	if ks.excessBytes() > maxWindowBytes { // fills are outpacing Upkeep
		ks.makeRoomLocked()
	}
	return err
}

// maxKeptHead is the size to which a head is cut before it is copied for keepHeadLocked. Only earlier releases have
// stored longer values inline.
const maxKeptHead = store.DefaultMinValueSize

// keepHeadLocked saves a later read of the current head of the cold key at l, by adding a stub or an entry.
func (ks *Keyspace) keepHeadLocked(l *front.Loc, head store.Head) {
	if s, ok := stubOf(head); ok {
		ks.addStubLocked(l, s)
	} else if head.Complete() {
		_ = ks.insertRecordLocked(l, head.Bytes, true) // the key stays cold, and its next read reports the error
	}
}

// loadHeadLocked is like Tx.load, but never reads a value file, and does not update l. If the value is in a value
// file, it adds a stub if possible, and otherwise does nothing.
func (ks *Keyspace) loadHeadLocked(l *front.Loc) error {
	found := false
	lookup := store.Lookup{Position: storePosition(l), Key: l.Key}
	err := ks.store.GetHeads([]store.Lookup{lookup}, func(_ int, head store.Head) error {
		found = true
		if s, ok := stubOf(head); ok {
			ks.addStubLocked(l, s)
		} else if head.Complete() {
			return ks.insertRecordLocked(l, head.Bytes, true)
		}
		return nil
	})
	if err != nil || found {
		return err
	}
	return ks.insertRecordLocked(l, nil, false)
}
