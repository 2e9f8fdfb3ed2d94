package keyspace

import (
	"bytes"
	"errors"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/store"
)

// A scan cursor encodes a position, slot and hash, in 62 bits. It is stateless, so it survives restarts and failovers,
// and a key that exists throughout a scan is visited exactly once. Cursor 0 starts a scan, and is returned at its end.
// Clients get a shorter form; see scan_cursors.go.
const (
	cursorHashBits = 48
	scanStep       = 512
	// detachedScanStep limits the entries that a scan on a worker copies under the lock at a time.
	detachedScanStep = 256
	// appliedScanStep is the same limit for a scan in Apply.
	appliedScanStep = 1024
)

// cursorOf encodes a position as a cursor. It returns 0, the end of the scan, for a slot beyond the last one.
func cursorOf(slot uint16, hash uint64) uint64 {
	if slot >= front.Slots {
		return 0
	}
	return uint64(slot)<<cursorHashBits | hash
}

// positionOf decodes a cursor. ok is false if its slot is out of range.
func positionOf(cursor uint64) (slot uint16, hash uint64, ok bool) {
	s := cursor >> cursorHashBits
	return uint16(s), cursor & (1<<cursorHashBits - 1), s < front.Slots
}

// scannedEntry is a copy of one key or node from a range of the front or the store.
type scannedEntry struct {
	position store.Position
	key      []byte
	entry    Entry
	// a tombstone, or a key in a hidden slot
	absent bool
	isHead bool   // the value is in the store
	use    uint32 // recency word; 0 for a cold key
	// the length of the value, even if entry lacks it
	valueBytes uint32
}

// Scan visits the keys of db in position order, starting at cursor (0 for the start). It stops at the first group
// boundary after at least count entries, and returns the cursor to resume from, or 0 at the end. Expired keys are
// skipped, but hashes whose fields have all expired are not. Scan loads no values: the entry's Kind and Expire are set,
// but its Value is empty. visit must not use the transaction.
func (tx *Tx) Scan(db int, cursor uint64, count int, visit func(key []byte, e Entry)) (next uint64) {
	return tx.ScanPrefix(db, cursor, count, nil, visit)
}

// ScanPrefix is like Scan, but may omit the keys that lack a prefix. They still count.
func (tx *Tx) ScanPrefix(db int, cursor uint64, count int, prefix []byte, visit func(key []byte, e Entry)) (next uint64) {
	if tx.view.scan != nil {
		return tx.view.scan.scan(tx, count, prefix, visit)
	}
	slot, hash, ok := positionOf(cursor)
	if !ok {
		return 0
	}
	tx.scanLists = scanListPool.Get().(*scanLists)
	defer tx.releaseScanLists()
	if tx.mode == Writing {
		return tx.scanDeterministic(db, slot, hash, count, visit)
	}
	bits, last := tx.cursorGroupBits(), cursor
	for n := 0; ; {
		step := max(count-n, 1)
		if to, passed, ok := tx.scanResident(db, front.Position{Slot: slot, Hash: hash}, step, prefix, visit); ok {
			tx.endStep()
			if n += passed; to.Slot == front.Slots || n >= count {
				return cursorOf(to.Slot, to.Hash)
			}
			slot, hash = to.Slot, to.Hash
			continue
		}
		switch tx.source {
		case fromView:
			step = min(step, detachedScanStep)
		case fromBlocking:
			step = min(step, appliedScanStep)
		}
		entries, to, err := tx.readVisibleRange(db, slot, hash, step, step)
		if err != nil {
			tx.fail(err)
			return 0
		}
		if tx.cold {
			return 0
		}
		for _, s := range entries {
			tx.safePoint()
			if !s.absent && !(s.entry.Expire != 0 && tx.expiryClock > s.entry.Expire) {
				visit(s.key, s.entry)
			}
			last = cursorOf(s.position.Slot, s.position.Hash)
			n++
		}
		tx.endStep()
		if next := cursorOf(to.Slot, to.Hash) >> bits; to.Slot == front.Slots || n >= count && next != last>>bits {
			return next << bits
		}
		slot, hash = to.Slot, to.Hash
	}
}

// MayScanStore reports whether a scan runs outside the log, and may have to read the store.
func (tx *Tx) MayScanStore() bool { return tx.mode == Detached && !tx.ks.AllWarm() }

// scanLists is the memory of one range of a scan, which the next range reuses.
type scanLists struct {
	front, merged []scannedEntry
	keys          copyBuffer // see Tx.ReuseBuffers
	resident      keyCopies
}

var scanListPool = sync.Pool{New: func() any { return new(scanLists) }}

func (tx *Tx) releaseScanLists() {
	if l := tx.scanLists; cap(l.front)+cap(l.merged) <= 8*scanStep {
		scanListPool.Put(l)
	}
	tx.scanLists = nil
}

// scanDeterministic implements Scan inside Apply, where a script may write based on the result. Range boundaries and
// tombstones differ between replicas, so only live keys count toward count, and the returned cursor directly follows
// the group of the last key visited.
func (tx *Tx) scanDeterministic(db int, slot uint16, hash uint64, count int, visit func(key []byte, e Entry)) (next uint64) {
	last, from := store.Position{Slot: front.Slots}, slot // unless a key ends the scan, it is charged up to the last slot
	defer func() { tx.effort += effortOfSlot * int(last.Slot-from) }()
	bits := tx.cursorGroupBits()
	inLastGroup := func(slot uint16, hash uint64) bool { return slot == last.Slot && hash>>bits == last.Hash>>bits }
	for n := 0; ; {
		step := min(count, appliedScanStep)
		entries, to, err := tx.readVisibleRange(db, slot, hash, step, step)
		if err != nil {
			tx.fail(err)
			return 0
		}
		for _, s := range entries {
			tx.safePoint()
			if s.absent || s.entry.Expire != 0 && tx.expiryClock > s.entry.Expire {
				continue
			}
			if n >= count && !inLastGroup(s.position.Slot, s.position.Hash) {
				break
			}
			visit(s.key, s.entry)
			tx.effort += effortOfKey + len(s.key)
			tx.StriveFor(1)
			last = s.position
			n++
		}
		switch {
		case n >= count && (bits == 0 || to.Slot == front.Slots || !inLastGroup(to.Slot, to.Hash)):
			last.Hash |= 1<<bits - 1
			return cursorAfter(last)
		case to.Slot == front.Slots:
			last.Slot = front.Slots
			return 0
		}
		slot, hash = to.Slot, to.Hash
	}
}

// The effort of scanning one key and one slot; see Tx.Effort.
const (
	effortOfKey  = 256
	effortOfSlot = 64
)

// cursorAfter returns the cursor of the position that follows p.
func cursorAfter(p store.Position) uint64 {
	if p.Hash+1 == 1<<cursorHashBits {
		return cursorOf(p.Slot+1, 0)
	}
	return cursorOf(p.Slot, p.Hash+1)
}

// readVisibleRange calls readRange for the keys of db, without values, and marks the keys of hidden slots absent.
func (tx *Tx) readVisibleRange(db int, slot uint16, hash uint64, frontLimit, mergeLimit int) (list []scannedEntry, to front.Position, err error) {
	if tx.listing() != nil {
		return tx.view.full.readRange(db, slot, hash, frontLimit, mergeLimit, tx.view.diskTimer)
	}
	tx.traceListing(db)
	var slots *SlotTable
	list, to, err = tx.readRange(func() *front.Space {
		slots = tx.ks.SlotsOf(db)
		return tx.ks.mu.dbs[db]
	}, slot, hash, frontLimit, mergeLimit, false)
	if !tx.seesImporting {
		slots.markHidden(list)
	}
	return list, to, err
}

// markHidden marks the entries of importing and foreign slots absent.
func (t *SlotTable) markHidden(list []scannedEntry) {
	if t == nil {
		return
	}
	for i := range list {
		if t.hidden(list[i].position.Slot) {
			list[i].absent = true
		}
	}
}

// readRange returns a consistent, merged range of the front and the store, including tombstones. The range starts at
// slot and hash, and ends before the returned position. It covers whole segments of the front until those hold
// frontLimit entries, but is cut off after about mergeLimit entries if the store must be read.
//
// A detached transaction holds the lock only while it calls space and reads the front. A transaction that must not
// block becomes Cold if the range is not fully resident.
func (tx *Tx) readRange(space func() *front.Space, slot uint16, hash uint64, frontLimit, mergeLimit int, values bool) (list []scannedEntry, to front.Position, err error) {
	ks := tx.ks
	unlock := func() {}
	if tx.source == fromView {
		ks.applyWholeBacklog()
		ks.mu.RLock()
		unlock = sync.OnceFunc(ks.mu.RUnlock)
		defer unlock()
	}
	sp := space()
	from := front.Position{Space: sp.Number, Slot: slot, Hash: hash}
	lists := tx.scanLists
	if lists == nil {
		lists = new(scanLists)
	}
	var copies copyBuffer
	if tx.reusesBuffers {
		copies = lists.keys
		copies.reuse()
		defer func() { lists.keys = copies }()
	}
	list = lists.front[:0]
	to = ks.front.Range(sp, slot, hash, frontLimit, func(r front.Record) { list = append(list, scannedOf(r, values, &copies)) })
	lists.front = list
	if ks.completeBetween(sp, from, to) {
		return list, to, nil
	}
	if !tx.mayWait() {
		tx.cold = true
		return nil, to, nil
	}
	v, err := ks.store.ViewWithoutMeta()
	if err != nil {
		return nil, to, err
	}
	defer v.Close()
	m := merger{dropped: ks.mu.drops.all, front: list, to: to, values: tx.valueCache, result: lists.merged, copies: copies}
	unlock()
	if !sp.OfNodes() { // ranges of nodes are read in the middle of a change
		tx.beginPause()
		defer tx.endPause()
	}
	lists.merged, to, err = m.mergeRange(v, from, mergeLimit, values)
	copies = m.copies
	return lists.merged, to, err
}

// copyBuffer makes copies of short byte strings with few allocations. A copy keeps the others of its block alive.
type copyBuffer struct {
	block    []byte
	isReused bool
}

const (
	maxCopyBlock   = 32 << 10
	maxReusedBlock = 256 << 10
)

// reuse lets later copies overwrite the earlier ones.
func (c *copyBuffer) reuse() { c.block, c.isReused = c.block[:0], true }

// clone returns a copy of b, without spare capacity.
func (c *copyBuffer) clone(b []byte) []byte {
	if len(b) == 0 || len(b) > maxCopyBlock/4 {
		return bytes.Clone(b)
	}
	if len(b) > cap(c.block)-len(c.block) {
		limit := maxCopyBlock
		if c.isReused {
			limit = maxReusedBlock
		}
		c.block = make([]byte, 0, min(4*(cap(c.block)+len(b)), limit))
	}
	c.block = append(c.block, b...)
	return slices.Clip(c.block[len(c.block)-len(b):])
}

// scannedOf returns a copy of a front entry, with its value if values is set.
func scannedOf(r front.Record, values bool, copies *copyBuffer) scannedEntry {
	s := scannedEntry{
		position:   store.Position{Namespace: r.Space, Slot: r.Slot, Hash: r.Hash},
		key:        copies.clone(r.Key),
		entry:      Entry{Kind: r.Kind, Enc: r.Enc, Expire: r.Expire},
		absent:     r.Tombstone,
		isHead:     r.ColdSize > 0,
		use:        r.Use,
		valueBytes: max(uint32(len(r.Value)), r.ColdSize),
	}
	if values {
		s.entry.Value = copies.clone(r.Value)
	}
	return s
}

// completeBetween reports whether all slots that overlap the range [from, to) are fully resident.
func (ks *Keyspace) completeBetween(sp *front.Space, from, to front.Position) bool {
	for s := from.Slot; s < front.Slots && s <= to.Slot; s++ {
		if s == to.Slot && to.Hash == 0 {
			break
		}
		if !sp.Complete(s) {
			return false
		}
	}
	return true
}

// mergeRange merges the store's records in [from, m.to) with m.front, the front's entries of that range. It returns about
// limit entries at most, and the position at which it stopped.
func (m *merger) mergeRange(v *store.View, from front.Position, limit int, values bool) ([]scannedEntry, front.Position, error) {
	if err := m.open(v, from); err != nil {
		return nil, m.to, err
	}
	if values { // bulk copies, which usually reach the limit
		m.result = slices.Grow(m.result[:0], limit+1)
	}
	out, err := m.merge(limit, values)
	if cerr := m.it.Close(); err == nil {
		err = cerr
	}
	return out, m.at, err
}

// merger merges ranges of the front with the store's records.
type merger struct {
	it        *store.Iter
	iterValid bool
	dropped   droppedRanges  // the store's records in them are obsolete
	result    []scannedEntry // memory that merge overwrites with its result
	copies    copyBuffer
	values    *store.ValueCache // or nil
	front     []scannedEntry    // the unmerged rest of the front's range
	to        front.Position    // the end of the range
	at        front.Position    // all entries before this position have been returned
}

// maxMergeBytes limits the size of the entries that one call of merge returns. The last entry may exceed it.
const maxMergeBytes = 1 << 20

// open positions a new store iterator at from.
func (m *merger) open(v *store.View, from front.Position) error {
	it, err := v.Iter(store.InNamespace(from.Space).From(m.dropped.skip(store.Position{Namespace: from.Space, Slot: from.Slot, Hash: from.Hash})))
	if err != nil {
		return err
	}
	m.it = it
	m.advance()
	return nil
}

// advance moves the iterator to the next record outside the dropped ranges.
func (m *merger) advance() {
	m.iterValid = m.it.Next()
	for m.iterValid && len(m.dropped) > 0 && m.dropped.contains(m.it.Position()) {
		m.iterValid = m.it.SkipTo(m.dropped.skip(m.it.Position()))
	}
}

// merge returns the next entries of the range, with the front taking precedence over the store. After limit entries or
// maxMergeBytes, it stops at the next position boundary, so that a slot with millions of keys is returned in bounded
// parts.
func (m *merger) merge(limit int, values bool) (out []scannedEntry, err error) {
	end := store.Position{Namespace: m.to.Space, Slot: m.to.Slot, Hash: m.to.Hash}
	out = m.result[:0]
	for size := 0; ; {
		c := 0 // negative: the front's entry is next; positive: the store's; 0: both have the key
		switch stored := m.iterValid && m.it.Position().Compare(end) < 0; {
		case !stored && len(m.front) == 0:
			m.at = m.to
			return out, nil
		case !stored:
			c = -1
		case len(m.front) == 0:
			c = 1
		default:
			c = compareKeys(m.front[0].position, m.front[0].key, m.it.Position(), m.it.Key())
		}
		var s scannedEntry
		if c <= 0 {
			s = m.front[0]
		} else {
			s.position = m.it.Position()
		}
		if (len(out) >= limit || size >= maxMergeBytes) && out[len(out)-1].position != s.position {
			m.at = front.Position{Space: s.position.Namespace, Slot: s.position.Slot, Hash: s.position.Hash}
			return out, nil
		}
		switch {
		case c > 0:
			s, err = m.copyStored(values)
		case s.isHead && values:
			s.entry.Value, err = m.valueOfHead(c == 0)
		}
		if err != nil {
			return nil, err
		}
		if c <= 0 {
			m.front = m.front[1:]
		}
		if c >= 0 {
			m.advance()
		}
		size += len(s.key) + len(s.entry.Value)
		out = append(out, s)
	}
}

// valueOfHead returns a copy of the value for a head in the front. found reports whether the iterator is at the same key.
func (m *merger) valueOfHead(found bool) ([]byte, error) {
	if !found {
		return nil, errValueMissing
	}
	s, err := m.copyStored(true)
	return s.entry.Value, err
}

// copyStored returns a copy of the store record at the iterator, with its value if values is set.
func (m *merger) copyStored(values bool) (s scannedEntry, err error) {
	head, err := m.it.Head()
	record := head.Bytes
	switch {
	case err != nil || !values || head.Complete():
	case m.values != nil:
		record, err = m.values.Value(m.it)
	default:
		record, err = m.it.Value()
	}
	if err != nil {
		return s, err
	}
	it, err := decodeRecord(record)
	if err != nil {
		return s, err
	}
	s = scannedEntry{position: m.it.Position(), key: m.copies.clone(m.it.Key()), entry: Entry{Kind: it.Kind, Enc: it.Enc, Expire: it.Expire}}
	s.valueBytes = uint32(len(it.Value) + head.Size - len(record))
	if values {
		s.entry.Value = m.copies.clone(it.Value)
	}
	return s, nil
}

// compareKeys orders two keys by position, and then by name.
func compareKeys(p store.Position, key []byte, q store.Position, other []byte) int {
	if c := p.Compare(q); c != 0 {
		return c
	}
	return bytes.Compare(key, other)
}

// scanView iterates over a snapshot of the keys of some databases. Writers preserve the old versions of entries that
// the view has not passed yet, and cold keys come from a pinned snapshot of the store.
type scanView struct {
	ks     *Keyspace
	walk   *front.Walk
	store  *store.View
	merger merger
	front  []scannedEntry // the current range of the front
	// the namespace of the merger's iterator
	space      uint32
	iterOpen   bool
	withValues bool
	midRange   bool // the current range of the front has not been merged completely
	more       bool // the walk has more ranges
	done       bool
	slots      map[uint32]*SlotTable // by namespace

	// Fields of a view of one database's key names; see stepResident.
	ownership *Ownership
	keySlots  *SlotTable
}

// tablesOfLocked returns the slot tables of namespaces of keys, by their numbers.
func (ks *Keyspace) tablesOfLocked(spaces ...*front.Space) map[uint32]*SlotTable {
	o := ks.Ownership()
	if o == nil {
		return nil
	}
	tables := make(map[uint32]*SlotTable, len(spaces))
	for db, sp := range ks.mu.dbs {
		if slices.Contains(spaces, sp) {
			tables[sp.Number] = o.Of(db)
		}
	}
	return tables
}

// newViewLocked returns a snapshot of the given namespaces. The caller holds the exclusive lock.
func (ks *Keyspace) newViewLocked(spaces []*front.Space, values bool) (*scanView, error) {
	sv, err := ks.store.ViewWithoutMeta()
	if err != nil {
		return nil, err
	}
	return &scanView{ks: ks, walk: ks.front.BeginSparseView(spaces, 0), store: sv, merger: merger{dropped: ks.mu.drops.all}, withValues: values, slots: ks.tablesOfLocked(spaces...)}, nil
}

// next returns the next entries, about scanStep of them; more is false at the end. The next call overwrites the list.
func (v *scanView) next() (out []scannedEntry, more bool, err error) {
	if v.done {
		return nil, false, nil
	}
	if !v.midRange {
		if err := v.readFrontRange(); err != nil {
			return nil, false, err
		}
	}
	clear(v.merger.result) // its values may be large
	if out, err = v.merger.merge(scanStep, v.withValues); err != nil {
		return nil, false, err
	}
	v.merger.result = out
	v.slots[v.space].markHidden(out)
	v.midRange = v.merger.at != v.merger.to
	v.done = !v.midRange && !v.more
	return out, !v.done, nil
}

// readFrontRange passes the front's next range to the merger, and reopens the store iterator if the namespace has
// changed.
func (v *scanView) readFrontRange() error {
	list := v.front[:0]
	clear(v.front) // its values may be large
	v.ks.mu.RLock()
	from, to, more := v.walk.Step(scanStep, func(r front.Record) { list = append(list, scannedOf(r, v.withValues, &v.merger.copies)) })
	err := v.walk.Err()
	v.ks.mu.RUnlock()
	if err != nil {
		return err
	}
	if !v.iterOpen || v.space != from.Space {
		if err := v.closeIter(); err != nil {
			return err
		}
		if err := v.merger.open(v.store, from); err != nil {
			return err
		}
		v.iterOpen, v.space = true, from.Space
	}
	v.front = list
	v.merger.front, v.merger.to, v.more = list, to, more
	return nil
}

func (v *scanView) closeIter() error {
	if !v.iterOpen {
		return nil
	}
	v.iterOpen = false
	return v.merger.it.Close()
}

// close ends the walk and releases the store snapshot.
func (v *scanView) close() error {
	err := v.closeIter()
	v.ks.mu.Lock()
	v.walk.End()
	v.ks.mu.Unlock()
	if cerr := v.store.Close(); err == nil {
		err = cerr
	}
	return err
}

// scan implements Tx.Scan over the view. It resumes where the previous call stopped, and returns 1 if more keys remain,
// or else 0.
func (v *scanView) scan(tx *Tx, count int, prefix []byte, visit func([]byte, Entry)) uint64 {
	for n := 0; n < count; {
		if passed, ok, err := v.stepResident(tx, prefix, visit); err != nil {
			tx.fail(err)
			return 0
		} else if ok {
			n += passed
			tx.endStep()
			if v.done {
				return 0
			}
			continue
		}
		if tx.reusesBuffers && !v.midRange {
			v.merger.copies.reuse()
		}
		out, more, err := v.next()
		if err != nil {
			tx.fail(err)
			return 0
		}
		for _, s := range out {
			if !s.absent && !(s.entry.Expire != 0 && tx.expiryClock > s.entry.Expire) {
				visit(s.key, s.entry)
			}
		}
		n += len(out)
		tx.endStep()
		if !more {
			return 0
		}
	}
	return 1
}

// Each calls visit for every key in a snapshot of all databases, one database at a time and in position order. The
// entries are copies. tx is a detached transaction over the current key only, with which visit can open a collection.
// Keys and hash fields that have expired but have not been deleted yet are included.
func (ks *Keyspace) Each(visit func(tx *Tx, db int, key []byte, e Entry) error) (err error) {
	return ks.EachIn(AllDatabases(), visit)
}

// EachIn is Each for some databases. It reads no keys of the others.
func (ks *Keyspace) EachIn(databases DatabaseSet, visit func(tx *Tx, db int, key []byte, e Entry) error) error {
	return ks.each(0, databases, nil, visit)
}

// EachSince is like Each, but calls begin under the exclusive lock when it takes the snapshot. An observer that begin
// adds is notified of every change that the snapshot lacks.
func (ks *Keyspace) EachSince(begin func(), visit func(tx *Tx, db int, key []byte, e Entry) error) (err error) {
	return ks.each(0, AllDatabases(), begin, visit)
}

// each implements EachSince for some databases. first is 0 for their keys, or Databases for their notes.
func (ks *Keyspace) each(first int, databases DatabaseSet, begin func(), visit func(tx *Tx, db int, key []byte, e Entry) error) (err error) {
	ks.applyWholeBacklog()
	ks.lockUnexposed()
	dbs := slices.Clone(ks.mu.dbs[first : first+Databases])
	var sorted []*front.Space
	for db := range databases.All() {
		sorted = append(sorted, dbs[db])
	}
	slices.SortFunc(sorted, func(a, b *front.Space) int { return int(a.Number) - int(b.Number) })
	v, err := ks.newViewLocked(sorted, true)
	nodes, placed := map[*front.Space]*nodeView{}, ks.mu.placements
	for _, sp := range placed.nodeSpacesOf(sorted) {
		if err == nil && sp.Len() > 0 {
			nodes[sp], err = ks.newNodeViewLocked(sp)
		}
	}
	if begin != nil && err == nil {
		begin()
	}
	ks.mu.Unlock()
	defer func() {
		if v != nil {
			err = errors.Join(err, v.close())
		}
		for _, nv := range nodes {
			if nv != nil {
				err = errors.Join(err, nv.close())
			}
		}
	}()
	if err != nil {
		return err
	}
	byNumber := map[uint32]int{}
	for db, sp := range dbs {
		byNumber[sp.Number] = db
	}
	tx := new(Tx)
	for more := true; more; {
		var out []scannedEntry
		if out, more, err = v.next(); err != nil {
			return err
		}
		for _, s := range out {
			if s.absent {
				continue
			}
			db := byNumber[s.position.Namespace]
			at := placed.lookup(dbs[db], s.position.Slot, s.key)
			tx.beginSingleKey(ks, Key{db, s.key}, s.entry, nodes[at.nodes], at.slot)
			var err error
			tx.Guard(func() { err = visit(tx, db, s.key, s.entry) })
			if err != nil {
				return err
			}
			if tx.err != nil {
				return tx.err
			}
		}
	}
	return nil
}

const (
	maxRandomTries = 100 // attempts to find an unexpired key, as in Redis
	maxRandomList  = 512 // a slot with up to this many keys is listed completely
	randomWindow   = 64  // in a larger slot, pick among this many keys after a random position
)

// scansForRandomKeyLevel is the feature level from which a logged RandomKey scans after maxRandomTries.
const scansForRandomKeyLevel = 12

// RandomKey returns a random unexpired key of db. In very large slots the distribution is only roughly uniform. ok is
// false if db has no such key, or if the transaction fails or becomes Cold. If nearly all keys have expired, it scans for one.
func (tx *Tx) RandomKey(db int) (key []byte, ok bool) {
	if tx.resolveCounts(db); tx.cold || tx.err != nil {
		return nil, false
	}
	metExpired := false
	for range maxRandomTries {
		slot, at, count := tx.randomSlotIndex(db)
		if count == 0 {
			break
		}
		hash, want := uint64(0), int(count)
		if count > maxRandomList {
			hash, want = tx.Rand()>>(64-cursorHashBits), randomWindow
		}
		list, err := tx.readLiveKeys(db, slot, hash, want)
		large := count > maxRandomList
		if missing := want - len(list); large && missing > 0 && err == nil { // wrap around to the start of the slot
			var rest []scannedEntry
			rest, err = tx.readLiveKeys(db, slot, 0, missing)
			list = append(list, rest...)
		}
		if err != nil {
			tx.fail(err)
		}
		if err != nil || tx.cold {
			return nil, false
		}
		if large && len(list) > 0 {
			at = int64(tx.Rand() % uint64(len(list)))
		}
		if at >= int64(len(list)) {
			continue
		}
		if s := list[at]; s.entry.Expire == 0 || tx.expiryClock <= s.entry.Expire {
			return s.key, true
		}
		metExpired = true
	}
	// A captured read has drawn the slots by their current sizes, which may be those after a flush.
	if mayHaveKeys := metExpired || tx.listing() != nil; !mayHaveKeys {
		return nil, false
	}
	switch {
	case tx.mode == Writing && tx.level < scansForRandomKeyLevel:
		return nil, false
	case !tx.mayWait(): // the scan is too long for an event loop
		tx.cold = true
		return nil, false
	}
	return tx.firstKeyFrom(db, int(tx.Rand()%front.Slots))
}

// randomSlotIndex picks a random key of db. It returns the key's slot, its index within the slot, and the slot's number
// of keys, which is 0 if the database is empty.
func (tx *Tx) randomSlotIndex(db int) (slot uint16, at int64, count uint32) {
	ks := tx.ks
	tx.lockCurrentState()
	defer tx.unlockCurrentState()
	tx.traceListing(db)
	sp := ks.mu.dbs[db]
	n := ks.visibleLen(db)
	if n == 0 {
		return 0, 0, 0
	}
	if at = int64(tx.Rand() % uint64(n)); ks.SlotsOf(db) == nil {
		slot, at = sp.SlotAt(at)
	} else {
		slot, at = sp.SlotAtOf(at, ks.SlotsOf(db).visible)
	}
	return slot, at, sp.SlotLen(slot)
}

// readLiveKeys returns up to want keys of one slot, starting at hash. It skips tombstones, but not expired keys.
func (tx *Tx) readLiveKeys(db int, slot uint16, hash uint64, want int) (live []scannedEntry, err error) {
	for len(live) < want {
		list, to, err := tx.readVisibleRange(db, slot, hash, 1, want)
		if err != nil || tx.cold {
			return nil, err
		}
		for _, s := range list {
			tx.safePoint()
			if !s.absent && s.position.Slot == slot {
				live = append(live, s)
			}
		}
		if to.Slot != slot {
			break
		}
		hash = to.Hash
	}
	return live[:min(len(live), want)], nil // extra keys would bias RandomKey toward the start of the slot
}

// CursorSlot returns the slot at which a scan resumes from cursor, or SlotCount if the cursor is out of range.
func CursorSlot(cursor uint64) int {
	slot, _, ok := positionOf(cursor)
	if !ok {
		return front.Slots
	}
	return int(slot)
}

// SlotCursor returns the cursor for the start of a slot, or 0 (the end of the scan) if slot is beyond the last one.
func SlotCursor(slot int) uint64 {
	if slot >= front.Slots {
		return 0
	}
	return cursorOf(uint16(slot), 0)
}
