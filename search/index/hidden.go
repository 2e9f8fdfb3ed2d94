package index

import (
	"errors"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/pebble/v2"
)

// hiddenDocs are the documents in slots that the shard does not serve: those that a migration is importing, and those that
// have left and are yet to be removed. Queries ignore them. They are derived from the entries, and not stored.
type hiddenDocs struct {
	slots  *Slots
	ids    *roaring.Bitmap // nil while slots is
	length uint64          // their part of Index.totalLength
}

func (h *hiddenDocs) has(id uint32) bool { return h.ids != nil && h.ids.Contains(id) }

// Hidden returns the slots whose documents queries ignore.
func (x *Index) Hidden() *Slots { return x.hidden.slots }

// VisibleDocs returns the number of documents that queries see.
func (x *Index) VisibleDocs() int64 {
	if x.hidden.ids == nil {
		return x.Docs
	}
	return x.Docs - int64(x.hidden.ids.GetCardinality())
}

// AddHidden adds the hidden documents to set.
func (s *Searcher) AddHidden(set *roaring.Bitmap) {
	if ids := s.index.hidden.ids; ids != nil {
		set.Or(ids)
	}
}

// Hide sets the hidden slots of an index, which the caller must not modify afterwards. It reads the entries of these slots,
// so it must precede the batch's updates.
func (b *Batch) Hide(i int, slots *Slots) error {
	e := b.edit(i)
	if e.hidden, e.ownsHidden = (hiddenDocs{slots: slots}), true; slots == nil {
		return nil
	}
	it, err := b.store.db.NewIter(&pebble.IterOptions{})
	if err != nil {
		return err
	}
	var ids collector
	for from, to := slots.NextRange(0); from < to && err == nil; from, to = slots.NextRange(to) {
		it.SetBounds(appendEntryKey(nil, e.number, from, nil), appendEntryKey(nil, e.number, to, nil))
		for ok := it.First(); ok && err == nil; ok = it.Next() {
			var head entry
			if _, err = head.decodeHead(it.Value()); err == nil {
				ids.add(head.id)
				e.hidden.length += head.length
			}
		}
		err = errors.Join(err, it.Error())
	}
	e.hidden.ids = ids.finish()
	return errors.Join(err, it.Close())
}

// trackHidden records that the entry of a document in a slot has changed from old to next. Either may be nil.
func (e *edit) trackHidden(slot int, old, next *entry) {
	h := &e.hidden
	if !h.slots.Has(slot) {
		return
	}
	if !e.ownsHidden {
		h.ids, e.ownsHidden = h.ids.Clone(), true
	}
	if old != nil {
		h.ids.Remove(old.id)
		h.length -= old.length
	}
	if next != nil {
		h.ids.Add(next.id)
		h.length += next.length
	}
}
