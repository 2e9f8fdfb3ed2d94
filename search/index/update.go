package index

import (
	"errors"
	"math"
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/source"
	"github.com/larder-db/larder/search/vector"
)

// MaxDocs is the number of documents that an index can hold on one shard.
const MaxDocs = math.MaxUint32

var errFull = errors.New("the index has reached its maximum number of documents on this shard")

// maxErrorKeyBytes is the length to which Stats.LastErrorKey is cut.
const maxErrorKeyBytes = 1024

// Tombstones carry the size of the value that they delete, from which Pebble estimates the garbage. These sizes stand in
// where reading the value would cost a lookup.
const (
	typicalWordPostingBytes = 5
	typicalRecordBytes      = 32 // without the key
)

// Update makes an index reflect the current values of a key. x is nil if the key holds no document for the index. A
// document that cannot be indexed is counted in Stats.Failures. It is removed, or replaced by a placeholder if it is too
// large or unreadable. Update may then omit fields of x.
func (b *Batch) Update(i int, key []byte, x *source.Fields) error {
	index, slot := b.indexes[i], int(keyspace.Slot(key))
	entryKey := appendEntryKey(nil, index.number, slot, key)
	var old *entry
	err := get(b.store.db, entryKey, func(value []byte) (err error) {
		old, err = decodeEntry(value)
		return err
	})
	if err != nil || old == nil && x == nil {
		return err
	}
	if x == nil {
		return b.remove(b.edit(i), slot, entryKey, old)
	}
	next := entry{fingerprint: x.Fingerprint(index.Def), expire: x.Expire, fieldExpire: x.FieldExpire}
	if old != nil && old.fingerprint == next.fingerprint && x.Err == nil && !index.Refresh.reanalyzes(slot) {
		if old.expire == next.expire && old.fieldExpire == next.fieldExpire {
			return nil
		}
		next.id, next.length, next.lists = old.id, old.length, old.lists
		return b.putEntry(b.edit(i), entryKey, old, &next)
	}
	e := b.edit(i)
	a, failure := analyze(index.Def, x, &b.store.stems)
	if p := placeholder(index.Def, key, x, failure, &b.store.stems); p != nil {
		a, next.fingerprint = p, placeholderFingerprint
		b.store.hasLongKeys = b.store.hasLongKeys || len(key) > source.MaxKeyBytes
	}
	if a != nil && old == nil && e.Docs == MaxDocs {
		a, failure = nil, errFull
	}
	if failure != nil {
		e.Failures++
		e.LastError, e.LastErrorKey = failure.Error(), string(key[:min(len(key), maxErrorKeyBytes)])
	}
	if a != nil {
		err = b.put(e, entryKey, key, old, &next, a)
		e.trackHidden(slot, old, &next)
		return err
	}
	if old == nil {
		return nil
	}
	return b.remove(e, slot, entryKey, old)
}

// put adds a document, or replaces the one that old describes.
func (b *Batch) put(e *edit, entryKey, key []byte, old, next *entry, a *analysis) (err error) {
	isNew := old == nil
	if isNew {
		old = &entry{}
		if old.id, err = b.allocateID(e); err != nil {
			return err
		}
	}
	next.id = old.id
	err = b.putPostings(e, old, next, a)
	if isNew || old.fingerprint.Vectors != next.fingerprint.Vectors || next.fingerprint == placeholderFingerprint {
		err = errors.Join(err, b.putVectors(e, next.id, a.vectors, isNew))
	}
	b.store.records.invalidate(b.store.published+1, e.number, next.id)
	r := Record{Key: key, Fingerprint: next.fingerprint, cells: a.cells}
	b.key, b.value = appendPostingKey(b.key[:0], e.number, []byte{kindRecord}, next.id), r.append(b.value[:0])
	err = errors.Join(err, b.writes.Set(b.key, b.value, nil))
	return errors.Join(err, b.putEntry(e, entryKey, old, next))
}

// putPostings replaces the postings of old with those of a, and lists them in next.
func (b *Batch) putPostings(e *edit, old, next *entry, a *analysis) error {
	if err := b.removePostings(e, old, a); err != nil {
		return err
	}
	next.length, next.lists = a.length, nil
	for i := range a.postings {
		p := &a.postings[i]
		next.lists = varint.AppendBytes(next.lists, p.list)
		if isSet(p.list) && p.stored {
			continue
		}
		b.value = a.appendValue(b.value[:0], p)
		if err := b.post(e, p.list, next.id, b.value, true); err != nil {
			return err
		}
	}
	e.Postings += int64(len(a.postings))
	e.totalLength += a.length
	e.hasArrays = e.hasArrays || a.arrays
	return nil
}

// removePostings removes the postings of a document. Those that next has as well stay, and are marked as stored.
func (b *Batch) removePostings(e *edit, old *entry, next *analysis) error {
	e.totalLength -= old.length
	for d := (varint.Decoder{Rest: old.lists}); d.More(); {
		list := d.Bytes()
		if len(list) == 0 {
			return errDamaged
		}
		e.Postings--
		if i, ok := next.byList[string(list)]; ok {
			next.postings[i].stored = true
			continue
		}
		if err := b.post(e, list, old.id, nil, false); err != nil {
			return err
		}
	}
	return nil
}

// post adds an ID to a list, or removes it.
func (b *Batch) post(e *edit, list []byte, id uint32, value []byte, member bool) error {
	if !isSet(list) {
		b.key = appendPostingKey(b.key[:0], e.number, list, id)
		if member {
			return b.writes.Set(b.key, value, nil)
		}
		if list[0] == kindWord {
			return b.writes.DeleteSized(b.key, typicalWordPostingBytes, nil)
		}
		return b.writes.DeleteSized(b.key, 0, nil)
	}
	b.key = appendPostingKey(b.key[:0], e.number, list, id/chunkIDs)
	b.chunks[string(b.key)] = append(b.chunks[string(b.key)], chunkEdit{id, member})
	b.chunkEdits++
	return nil
}

// putVectors stores the vectors of a document, and removes those that it lacks. vectors may be nil.
func (b *Batch) putVectors(e *edit, id uint32, vectors [][][]float32, isNew bool) error {
	for field := range e.vectors {
		for layer, found := 0, !isNew; found && layer < len(e.vectors[field]); layer++ {
			w, err := b.vectorWriter(e, vectorLayer{field, layer})
			if err == nil {
				found, err = w.Remove(id)
			}
			if err != nil {
				return err
			}
		}
		for layer := 0; vectors != nil && layer < len(vectors[field]); layer++ {
			w, err := b.vectorWriter(e, vectorLayer{field, layer})
			if err == nil {
				err = w.Add(id, vectors[field][layer])
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// vectorWriter returns the writer of a layer, which may be the one after the last.
func (b *Batch) vectorWriter(e *edit, at vectorLayer) (*vector.Writer, error) {
	if b.vectorWrites == nil {
		b.vectorWrites = b.store.db.NewIndexedBatch()
	}
	if e.vectorWriters == nil {
		e.vectorWriters, e.vectors = map[vectorLayer]*vector.Writer{}, slices.Clone(e.vectors)
		for field := range e.vectors {
			e.vectors[field] = slices.Clone(e.vectors[field])
		}
	}
	if f := e.Def.Fields[at.field]; at.layer == len(e.vectors[at.field]) {
		v, err := vector.Open(b.store.db, appendKey(nil, e.number, layerList(f, at.layer)), f.Vector, b.store.options.Vectors)
		if err != nil {
			return nil, err
		}
		e.vectors[at.field] = append(e.vectors[at.field], v)
	}
	if e.vectorWriters[at] == nil {
		e.vectorWriters[at] = e.vectors[at.field][at.layer].Writer(b.vectorWrites)
	}
	return e.vectorWriters[at], nil
}

// putEntry stores next in place of old, with its expiry times.
func (b *Batch) putEntry(e *edit, entryKey []byte, old, next *entry) error {
	return errors.Join(
		b.moveExpiry(e, next.id, keyExpiry, old.expire, next.expire),
		b.moveExpiry(e, next.id, fieldExpiry, old.fieldExpire, next.fieldExpire),
		b.writes.Set(entryKey, next.append(b.value[:0]), nil))
}

// moveExpiry replaces one expiry time of a document. Either time may be 0, for none.
func (b *Batch) moveExpiry(e *edit, id uint32, kind byte, from, to int64) (err error) {
	if from == to {
		return nil
	}
	if from != 0 {
		e.lostFirst = e.lostFirst || from == e.firstExpiry
		err = b.post(e, expiryList(from, kind), id, nil, false)
	}
	if to != 0 {
		e.firstExpiry = min(e.firstExpiry, to)
		err = errors.Join(err, b.post(e, expiryList(to, kind), id, nil, true))
	}
	return err
}

// remove removes a document, and frees its ID.
func (b *Batch) remove(e *edit, slot int, entryKey []byte, old *entry) error {
	e.trackHidden(slot, old, nil)
	e.Docs--
	b.removals++
	return errors.Join(
		b.removePostings(e, old, &analysis{}),
		b.putVectors(e, old.id, nil, false),
		b.moveExpiry(e, old.id, keyExpiry, old.expire, 0),
		b.moveExpiry(e, old.id, fieldExpiry, old.fieldExpire, 0),
		b.writes.DeleteSized(appendPostingKey(nil, e.number, []byte{kindRecord}, old.id), uint32(len(entryKey)+typicalRecordBytes), nil),
		b.writes.DeleteSized(entryKey, uint32(len(old.append(b.value[:0]))), nil),
		b.setFree(e, old.id, true))
}

// allocateID returns the lowest unused ID.
func (b *Batch) allocateID(e *edit) (uint32, error) {
	e.Docs++
	if e.free.IsEmpty() {
		e.nextID++
		return e.nextID - 1, nil
	}
	id := e.free.Minimum()
	return id, b.setFree(e, id, false)
}

func (b *Batch) setFree(e *edit, id uint32, free bool) error {
	if !e.ownsFree {
		e.free, e.ownsFree = e.free.Clone(), true
	}
	if free {
		e.free.Add(id)
	} else {
		e.free.Remove(id)
	}
	return b.post(e, []byte{kindFree}, id, nil, free)
}
