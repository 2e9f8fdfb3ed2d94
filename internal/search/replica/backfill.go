package replica

import (
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/search/index"
)

// A new index, and slots that have migrated, are filled by a scan. It alternates with the rounds that index changes, so
// a key is right whether it changes before or after the scan passes it. After a restart, the scan resumes at the start
// of a slot.

const (
	scanKeys = 512 // keys that one step of a scan examines
	// diskFullDelay is how long scans pause while the disk is full.
	diskFullDelay = time.Second
)

// scan is the position within the first range of an index's unscanned slots. The scan first checks the documents that
// the index has in the range, and then the keys that the shard has.
type scan struct {
	lastDocument []byte
	onKeys       bool
	cursor       uint64 // of the keyspace; set with onKeys
}

// backfill does one step of one scan. It returns the delay until the next step, or a negative duration if no slot is
// unscanned.
func (x *indexer) backfill() (again time.Duration, err error) {
	s := x.store.Load()
	if s == nil {
		return -1, nil
	}
	i := x.nextToScan(s.Indexes())
	if i < 0 {
		return -1, nil
	}
	if x.options.DiskFull() {
		return diskFullDelay, nil
	}
	if pause := time.Until(x.scanResumes); pause > 0 && x.waiters.Load() == 0 {
		return pause, nil
	}
	begun, applied := time.Now(), x.options.Engine.AppliedIndex()
	err = x.commitScanStep(s, i)
	if x.options.Engine.AppliedIndex() != applied { // leave half of a CPU to the writers, unless a query waits
		x.scanResumes = time.Now().Add(time.Since(begun))
	}
	return 0, err
}

// startScans does the first step of the scans of new indexes, so that they are complete at once on a small shard.
func (x *indexer) startScans(s *index.Store, created map[string]bool) error {
	for i, ix := range s.Indexes() {
		if !created[ix.Name] || x.options.DiskFull() {
			continue
		}
		x.scanOf(ix).onKeys = true // the index has no outdated documents, and its first range starts at cursor 0
		if err := x.commitScanStep(s, i); err != nil {
			return err
		}
	}
	return nil
}

// commitScanStep runs scanStep in a batch of its own.
func (x *indexer) commitScanStep(s *index.Store, i int) error {
	defer x.reportProgress()
	b, err := x.scanStep(s.Begin(), i)
	if err == nil && !b.Empty() {
		_, err = x.commit(b)
	}
	return err
}

// scanOf returns the position of an index's scan.
func (x *indexer) scanOf(ix *index.Index) *scan {
	if x.scans == nil {
		x.scans = map[uint32]*scan{}
	}
	if x.scans[ix.Number()] == nil {
		x.scans[ix.Number()] = &scan{}
	}
	return x.scans[ix.Number()]
}

// nextToScan returns the position of the index that is closest to completion, or -1 if all are complete.
func (x *indexer) nextToScan(indexes []*index.Index) int {
	best := -1
	for i, ix := range indexes {
		if ix.Unscanned != nil && (best < 0 || ix.Unscanned.Len() < indexes[best].Unscanned.Len()) {
			best = i
		}
	}
	return best
}

// scanStep advances the scan of the index at position i.
func (x *indexer) scanStep(b *index.Batch, i int) (_ *index.Batch, err error) {
	ix := b.Indexes()[i]
	at := x.scanOf(ix)
	from, to := ix.Unscanned.FirstRange()
	var names []string
	if !at.onKeys {
		keys, err := b.Keys(i, from, to, at.lastDocument, batchKeys)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			names, at.lastDocument = append(names, string(key)), key
		}
		if len(keys) > 0 {
			return x.update(b, &i, names)
		}
		at.onKeys, at.cursor = true, keyspace.SlotCursor(from)
	}
	var next uint64
	err = x.retry(func() error {
		names = names[:0]
		return x.keys.DetachPast(nil, false, keyspace.IndexedDB, 0, 0, func(tx *keyspace.Tx) {
			next = tx.Scan(keyspace.IndexedDB, at.cursor, scanKeys, func(key []byte, e keyspace.Entry) {
				if isDocument(ix, e) && ix.Def.Covers(key) && int(keyspace.Slot(key)) < to {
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
	if at.cursor = next; next == 0 || reached >= to {
		reached = to
		delete(x.scans, ix.Number())
	}
	if reached > from {
		b.MarkSlots(i, from, reached, false)
	}
	return b, nil
}

func isDocument(ix *index.Index, e keyspace.Entry) bool {
	if ix.Def.JSON {
		return e.Kind == value.JSON
	}
	return e.Kind == value.Hash
}
