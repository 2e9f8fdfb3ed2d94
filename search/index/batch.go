package index

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/source"
	"github.com/larder-db/larder/search/vector"
)

// Batch is an atomic change of a Store. It may update each key of an index once. After an error, the caller must abandon
// the Store.
type Batch struct {
	store    *Store
	indexes  []*Index
	edits    map[uint32]*edit // by index number
	dropped  []*Index
	removals int64 // of documents

	writes       kv.Batch
	vectorWrites kv.Batch               // indexed, which postings do not need; nil until a vector changes
	chunks       map[string][]chunkEdit // by the key of the chunk
	chunkEdits   int
	key, value   []byte // buffers
}

// edit is the uncommitted state of an index.
type edit struct {
	*Index
	ownsFree      bool // free is not shared with the previous state
	lostFirst     bool // the expiry time at firstExpiry has been removed
	slotsChanged  bool
	ownsHidden    bool
	vectorWriters map[vectorLayer]*vector.Writer // if it is not nil, vectors is not shared
}

// vectorLayer is a position in Index.vectors.
type vectorLayer struct{ field, layer int }

// Begin starts a batch. It needs no cleanup if it is not committed.
func (s *Store) Begin() *Batch {
	return &Batch{store: s, indexes: slices.Clone(s.Indexes()), edits: map[uint32]*edit{}, writes: s.db.NewBatch(), chunks: map[string][]chunkEdit{}}
}

// Indexes returns the indexes, sorted by name. Other methods take a position in this slice, which Create and Drop
// invalidate.
func (b *Batch) Indexes() []*Index { return b.indexes }

// Bytes returns the approximate memory of the batch.
func (b *Batch) Bytes() int {
	const chunkOverhead, editBytes = 128, 16
	n := b.writes.Len() + len(b.chunks)*chunkOverhead + b.chunkEdits*editBytes
	if b.vectorWrites != nil {
		n += b.vectorWrites.Len()
	}
	return n
}

// Empty reports whether the batch changes nothing.
func (b *Batch) Empty() bool { return len(b.edits) == 0 && len(b.dropped) == 0 }

// edit returns a private copy of an index's state.
func (b *Batch) edit(i int) *edit {
	e := b.edits[b.indexes[i].number]
	if e == nil {
		x := *b.indexes[i]
		e = &edit{Index: &x}
		b.indexes[i], b.edits[x.number] = &x, e
	}
	return e
}

// Create adds an empty index, all of whose slots are unscanned. No index may have its name.
func (b *Batch) Create(name, spec string) error {
	s := b.store
	x, err := openIndex(s.db, s.nextNumber, name, spec, s.options.Vectors)
	if err != nil {
		return err
	}
	s.nextNumber++
	i, _ := Find(b.indexes, name)
	b.indexes = slices.Insert(b.indexes, i, x)
	b.MarkSlots(i, SlotRange(0, keyspace.SlotCount))
	return b.putDefinition(x)
}

func (b *Batch) putDefinition(x *Index) error {
	return b.writes.Set(metaKey(kindDefinition, x.number), varint.AppendBytes(varint.AppendBytes(nil, x.Name), x.Spec), nil)
}

// Drop removes an index that the batch has not changed.
func (b *Batch) Drop(i int) error {
	x := b.indexes[i]
	b.indexes, b.dropped = slices.Delete(b.indexes, i, i+1), append(b.dropped, x)
	err := b.writes.DeleteRange(appendKey(nil, x.number, nil), appendKey(nil, x.number+1, nil), nil)
	for _, kind := range []byte{kindDefinition, kindCounters, kindBackfill} {
		err = errors.Join(err, b.writes.Delete(metaKey(kind, x.number), nil))
	}
	return err
}

// MarkSlots adds slots to the unscanned slots of an index.
func (b *Batch) MarkSlots(i int, slots *Slots) {
	e := b.edit(i)
	e.Unscanned, e.slotsChanged = e.Unscanned.Union(slots), true
}

// UnmarkSlots removes slots from the unscanned slots of an index.
func (b *Batch) UnmarkSlots(i int, slots *Slots) {
	e := b.edit(i)
	e.Unscanned, e.slotsChanged = e.Unscanned.Without(slots), true
}

// appendEntryKey appends the key of a document's entry. Pebble holds keys in memory and in its MANIFEST, so the part
// beyond source.MaxKeyBytes is replaced by its hash. The document's record has the whole key.
func appendEntryKey(b []byte, number uint32, slot int, key []byte) []byte {
	b = binary.BigEndian.AppendUint16(appendKey(b, number, []byte{kindKey}), uint16(slot))
	if len(key) <= source.MaxKeyBytes {
		return append(b, key...)
	}
	sum := sha256.Sum256(key[source.MaxKeyBytes:])
	return append(append(b, key[:source.MaxKeyBytes]...), sum[:]...)
}

// Keys returns up to limit keys that an index had before the batch in the slots [from, to), in the order of their
// entries. If after is not nil, the list starts after that key. It ends with the first key beyond source.MaxKeyBytes.
func (b *Batch) Keys(i, from, to int, after []byte, limit int) (keys [][]byte, err error) {
	number := b.indexes[i].number
	lower := appendEntryKey(nil, number, from, nil)
	if after != nil {
		lower = append(appendEntryKey(nil, number, int(keyspace.Slot(after)), after), 0)
	}
	it, err := b.store.db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: appendEntryKey(nil, number, to, nil)})
	if err != nil {
		return nil, err
	}
	for ok := it.First(); ok && len(keys) < limit; ok = it.Next() {
		key := it.Key()[numberBytes+3:]
		if len(key) > source.MaxKeyBytes {
			var head entry
			if _, err = head.decodeHead(it.Value()); err == nil {
				key, err = b.store.keyOf(number, head.id)
			}
			return append(keys, key), errors.Join(err, it.Close())
		}
		keys = append(keys, bytes.Clone(key))
	}
	return keys, it.Close()
}

// Commit applies the batch, and publishes a new view. The batch is durable after the next flush.
func (b *Batch) Commit(p Progress) error {
	s := b.store
	s.progress = p
	err := b.writes.Set(metaKey(kindProgress, 0), s.appendProgress(nil), nil)
	for _, e := range b.edits {
		err = errors.Join(err, b.finishEdit(e))
	}
	for key, edits := range b.chunks {
		if err == nil {
			err = b.writeChunk([]byte(key), edits)
		}
	}
	if b.vectorWrites != nil {
		err = errors.Join(err, b.writes.Apply(b.vectorWrites, nil), b.vectorWrites.Close())
	}
	s.unchecked += b.writes.Len()
	if !b.Empty() {
		s.lastWrite.Store(int64(time.Since(s.opened)))
	}
	if err == nil {
		err = b.writes.Commit(pebble.NoSync)
	}
	for _, e := range b.edits {
		if e.lostFirst && err == nil {
			err = e.findFirstExpiry(s.db)
		}
	}
	if err = errors.Join(err, b.writes.Close()); err != nil {
		return err
	}
	s.unflushedRemovals.Add(b.removals)
	s.publish(b.indexes)
	for _, x := range b.dropped {
		x.forget()
	}
	return nil
}

// chunkEdit adds an ID to a chunk, or removes it.
type chunkEdit struct {
	id     uint32
	member bool
}

// writeChunk applies edits to a stored chunk.
func (b *Batch) writeChunk(key []byte, edits []chunkEdit) error {
	var c chunk
	err := get(b.store.db, key, func(value []byte) error {
		c.decode(value)
		return nil
	})
	if err != nil {
		return err
	}
	for _, e := range edits {
		c.set(e.id, e.member)
	}
	if b.value = c.append(b.value[:0]); len(b.value) == 0 {
		return b.writes.DeleteSized(key, 2, nil)
	}
	return b.writes.Set(key, b.value, nil)
}

// finishEdit writes the state of a changed index.
func (b *Batch) finishEdit(e *edit) (err error) {
	for at, w := range e.vectorWriters {
		if e.vectors[at.field][at.layer], err = w.Finish(); err != nil {
			return err
		}
	}
	if e.Missing = 0; e.Unscanned != nil {
		e.Missing = e.Unscanned.Without(e.hidden.slots).Len()
	}
	switch key := metaKey(kindBackfill, e.number); {
	case !e.slotsChanged:
	case e.Unscanned == nil:
		err = b.writes.Delete(key, nil)
	default:
		if b.value, err = binary.Append(b.value[:0], binary.LittleEndian, e.Unscanned[:]); err == nil {
			err = b.writes.Set(key, b.value, nil)
		}
	}
	return errors.Join(err, b.writes.Set(metaKey(kindCounters, e.number), e.appendCounters(b.value[:0]), nil))
}
