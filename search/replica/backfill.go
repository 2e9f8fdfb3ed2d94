package replica

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/search/index"
)

// A new index, new fields, and slots that migrate are filled by a scan. It alternates with the rounds that index changes,
// so a key is right whether it changes before or after the scan passes it. After a restart, the scan resumes at the start
// of a slot.

const (
	scanKeys = 512 // keys that one step of a scan examines
	// diskFullDelay is how long scans pause while the disk is full.
	diskFullDelay = time.Second
)

// scan is the position within a range of an index's unscanned slots, or within its refresh. The scan first checks the
// documents that the index has in the range, and then the keys that the shard has.
type scan struct {
	from, to     int // the slots that remain
	refreshes    bool
	redo         *index.Slots // marked again since the scan began, so they stay unscanned
	lastDocument []byte
	onKeys       bool
	cursor       uint64 // of the keyspace; set with onKeys
}

// backfill does one step of one scan. It returns the delay until the next step, or a negative duration if no scan is
// needed.
func (x *indexer) backfill() (again time.Duration, err error) {
	s := x.store.Load()
	if s == nil {
		return -1, nil
	}
	i := nextToScan(s.Indexes())
	if i < 0 {
		return -1, nil
	}
	if x.options.DiskFull() {
		return diskFullDelay, nil
	}
	return 0, x.commitScanStep(s, i)
}

// paceScan is called between the keys of a scan.
func (x *indexer) paceScan() {
	if step := x.options.BuildStep; step != nil {
		step(x.waiters.Load() > 0 || x.delaysWrites())
	}
}

// startScans does the first step of the scans of new and altered indexes, so that they are complete at once on a small
// shard.
func (x *indexer) startScans(s *index.Store, c *changes) error {
	for i, ix := range s.Indexes() {
		if !c.created[ix.Name] && !c.altered[ix.Name] || x.options.DiskFull() {
			continue
		}
		if c.created[ix.Name] {
			*x.scanOf(ix) = scan{to: keyspace.SlotCount, onKeys: true} // the index has no outdated documents
		}
		if err := x.commitScanStep(s, i); err != nil {
			return err
		}
	}
	return nil
}

// commitScanStep runs scanStep in a batch of its own.
func (x *indexer) commitScanStep(s *index.Store, i int) error {
	defer x.reportProgress()
	x.paceScan()
	b, err := x.scanStep(s.Begin(), i)
	if err == nil && !b.Empty() {
		_, err = x.commit(b)
	}
	return err
}

// scanOf returns the position of an index's scan, and begins the most urgent one if there is none.
func (x *indexer) scanOf(ix *index.Index) *scan {
	if at := x.scans[ix.Number()]; at != nil {
		return at
	}
	at := &scan{}
	switch {
	case ix.Missing > 0:
		at.from, at.to = ix.Unscanned.Without(ix.Hidden()).NextRange(0)
	case ix.Refresh != nil:
		at = &scan{from: ix.Refresh.Slot, to: keyspace.SlotCount, refreshes: true, onKeys: true, cursor: keyspace.SlotCursor(ix.Refresh.Slot)}
	default:
		at.from, at.to = ix.Unscanned.NextRange(0)
	}
	if x.scans == nil {
		x.scans = map[uint32]*scan{}
	}
	x.scans[ix.Number()] = at
	return at
}

// nextToScan returns the position of the index to scan, or -1 if all are complete. Scans that all queries wait for come
// first, then refreshes, and then hidden slots. Among equals, it takes the one that is closest to completion.
func nextToScan(indexes []*index.Index) int {
	best, lowest := -1, 0
	for i, ix := range indexes {
		var rank int
		switch {
		case ix.Missing > 0:
			rank = ix.Missing
		case ix.Refresh != nil:
			rank = 2*keyspace.SlotCount - ix.Refresh.Slot
		case ix.Unscanned != nil:
			rank = 2*keyspace.SlotCount + ix.Unscanned.Len()
		default:
			continue
		}
		if best < 0 || rank < lowest {
			best, lowest = i, rank
		}
	}
	return best
}

// scanStep advances the scan of the index at position i.
func (x *indexer) scanStep(b *index.Batch, i int) (_ *index.Batch, err error) {
	ix := b.Indexes()[i]
	at := x.scanOf(ix)
	var names []string
	if !at.onKeys {
		keys, err := b.Keys(i, at.from, at.to, at.lastDocument, batchKeys)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			names, at.lastDocument = append(names, string(key)), key
		}
		if len(keys) > 0 {
			return x.update(b, &i, names)
		}
		at.onKeys, at.cursor = true, keyspace.SlotCursor(at.from)
	}
	var next uint64
	err = x.retry(func() error {
		names = names[:0]
		return x.keys.DetachPast(nil, false, keyspace.IndexedDB, 0, 0, func(tx *keyspace.Tx) {
			tx.SeeImporting()
			next = tx.Scan(keyspace.IndexedDB, at.cursor, scanKeys, func(key []byte, e keyspace.Entry) {
				if slot := keyspace.Slot(key); isDocument(ix, e) && ix.Def.Covers(key) && int(slot) < at.to && x.keys.Slots().State(slot) != keyspace.Foreign {
					names = append(names, string(key))
				}
			})
		})
	})
	if err != nil {
		return nil, err
	}
	x.queue.sortForIndexing(names)
	if b, err = x.update(b, &i, names); err != nil {
		return nil, err
	}
	reached := keyspace.CursorSlot(next)
	if at.cursor = next; next == 0 || reached >= at.to {
		reached = at.to
		delete(x.scans, ix.Number())
	}
	if reached > at.from && at.refreshes {
		b.AdvanceRefresh(i, reached)
	} else if reached > at.from {
		b.UnmarkSlots(i, index.SlotRange(at.from, reached).Without(at.redo))
	}
	at.from = reached
	return b, nil
}

func isDocument(ix *index.Index, e keyspace.Entry) bool {
	if ix.Def.JSON {
		return e.Kind == value.JSON
	}
	return e.Kind == value.Hash
}
