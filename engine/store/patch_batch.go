package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/larder-db/larder/internal/varint"
)

// A patch asks its source about one batch of records at a time. The query names some ranges, and has a hash of each
// record that the store has in them. The source answers with its own records of these ranges, in order, but replaces
// those whose hashes it has been sent by references. Integers are uvarints, unless they have a size.
//
//	query      checksum of the rest (4), salt (8), number of ranges; for each range its two keys, with their lengths;
//	           number of records; then a hash (8) of each record, or only the SHA-256 of these hashes
//	reference  a record with an empty key, whose value is the index of a hash, and the number of consecutive hashes
//
// The source decides which records the result has. The store's own records may therefore be guesses, and several may have
// the same key (patch_loss.go).

// Limits of a batch.
const (
	maxBatchedRecords = 1024
	maxBatchedBytes   = 8 << 20 // of keys and values
)

const recordHashSize = 8

type recordHash [recordHashSize]byte

var (
	errQuery  = errors.New("store: malformed query of a patch")
	errAnswer = errors.New("store: the source of a patch has sent a record that was not requested")
)

func hashRecord(salt uint64, stored, value []byte) recordHash {
	var b [sha256.Size]byte
	h := sha256.New()
	h.Write(binary.AppendUvarint(binary.LittleEndian.AppendUint64(b[:0], salt), uint64(len(stored))))
	h.Write(stored)
	h.Write(value)
	return recordHash(h.Sum(b[:0]))
}

// ownRecord is a record that the patched store has.
type ownRecord struct {
	stored, raw []byte
	hash        recordHash // zero if the value is unreadable
}

// PatchBatch is a part of a patch that needs the source. Several sources at the same index may take turns: each Query
// continues after the last record that has been added.
type PatchBatch struct {
	patch  *patch
	inSpan bool
	ranges []Range     // that remain; ascending
	own    []ownRecord // that remain
	passed uint64      // own records since the last Query
	err    error
}

// Summary returns the argument for View.Matches, or nil if the source cannot have exactly the store's records. If it has,
// the caller calls KeepAll.
func (b *PatchBatch) Summary() []byte {
	if len(b.own) == 0 {
		return nil
	}
	digest := sha256.New()
	for i, r := range b.own {
		if r.hash == (recordHash{}) || i > 0 && bytes.Equal(r.stored, b.own[i-1].stored) {
			return nil
		}
		digest.Write(r.hash[:])
	}
	return b.encode(digest.Sum(nil))
}

// KeepAll completes the batch with the store's own records.
func (b *PatchBatch) KeepAll() error {
	return b.Add(nil, varint.Append(nil, b.passed, uint64(len(b.own))))
}

// Query returns the argument for View.Differences, whose records the caller passes to Add.
func (b *PatchBatch) Query() []byte {
	var hashes []byte
	for _, r := range b.own {
		hashes = append(hashes, r.hash[:]...)
	}
	b.passed = 0
	return b.encode(hashes)
}

func (b *PatchBatch) encode(hashes []byte) []byte {
	q := varint.Append(binary.LittleEndian.AppendUint64(make([]byte, checksumSize), b.patch.salt), uint64(len(b.ranges)))
	for _, r := range b.ranges {
		q = append(varint.Append(q, uint64(len(r.from))), r.from...)
		q = append(varint.Append(q, uint64(len(r.to))), r.to...)
	}
	q = append(varint.Append(q, uint64(len(b.own))), hashes...)
	binary.LittleEndian.PutUint32(q, crc32.Checksum(q[checksumSize:], castagnoli))
	return q
}

// Err returns the first error of Add, after which no source can complete the batch.
func (b *PatchBatch) Err() error { return b.err }

// Add adds the next record of the source's answer.
func (b *PatchBatch) Add(stored, value []byte) error {
	switch {
	case b.err != nil:
	case len(stored) == 0:
		b.err = b.addReference(value)
	default:
		if b.err = b.advance(stored, len(value)); b.err == nil {
			b.err = b.patch.Add(stored, value)
		}
	}
	return b.err
}

func (b *PatchBatch) addReference(encoded []byte) error {
	var index, count uint64
	if _, ok := readUvarints(encoded, &index, &count); !ok {
		return errAnswer
	}
	for ; count > 0; index, count = index+1, count-1 {
		if index < b.passed || index-b.passed >= uint64(len(b.own)) {
			return errAnswer
		}
		r := b.own[index-b.passed]
		err := b.advance(r.stored, 0)
		if err == nil && b.inSpan {
			err = b.patch.keep(r.stored, r.raw)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// advance moves past a key that the source has. It deletes the store's records before that key.
func (b *PatchBatch) advance(stored []byte, size int) error {
	for len(b.ranges) > 0 && bytes.Compare(b.ranges[0].to, stored) <= 0 {
		b.ranges = b.ranges[1:]
	}
	if len(b.ranges) == 0 || bytes.Compare(stored, b.ranges[0].from) < 0 {
		return errAnswer
	}
	b.ranges[0].from = successor(stored)
	if err := b.deleteBelow(stored); err != nil {
		return err
	}
	for len(b.own) > 0 && bytes.Equal(b.own[0].stored, stored) {
		b.own, b.passed = b.own[1:], b.passed+1
	}
	return b.patch.prepare(stored, size)
}

func (b *PatchBatch) deleteBelow(stored []byte) error {
	for ; len(b.own) > 0 && bytes.Compare(b.own[0].stored, stored) < 0; b.own, b.passed = b.own[1:], b.passed+1 {
		if b.inSpan {
			continue
		}
		if err := cmp.Or(b.patch.prepare(b.own[0].stored, 0), b.patch.tables.remove(b.own[0].stored)); err != nil {
			return err
		}
	}
	return nil
}

// complete has the source complete the batch.
func (b *PatchBatch) complete() error {
	if err := cmp.Or(b.patch.source.Fetch(b), b.err); err != nil {
		return err
	}
	return b.deleteBelow(metaKey)
}

// comparison divides the store's records in a range into batches.
type comparison struct {
	patch  *patch
	inSpan bool
	from   []byte // of the next batch
	own    []ownRecord
	bytes  int
}

func (p *patch) newComparison(from []byte, inSpan bool) *comparison {
	return &comparison{patch: p, inSpan: inSpan, from: from}
}

// add adds the next record, in the form in which the tables have it. Keys must not descend.
func (c *comparison) add(stored, raw []byte) error {
	p := c.patch
	if n := len(c.own); n > 0 && bytes.Equal(c.own[n-1].stored, stored) {
		if slices.ContainsFunc(c.own[max(n-maxVersions, 0):], func(r ownRecord) bool { return bytes.Equal(r.stored, stored) && bytes.Equal(r.raw, raw) }) {
			return nil
		}
	} else if n >= maxBatchedRecords || c.bytes >= maxBatchedBytes {
		if err := c.flush(bytes.Clone(stored)); err != nil {
			return err
		}
	}
	r, value := ownRecord{stored: bytes.Clone(stored), raw: bytes.Clone(raw)}, raw
	var unreadable error
	if isPointer(raw) {
		var at location
		if at, unreadable = p.base.locate(raw); unreadable == nil {
			value, unreadable = p.store.readValue(at, stored, &p.buffers)
		}
	}
	if unreadable == nil {
		r.hash = hashRecord(p.salt, stored, value)
	} else if !c.inSpan { // a record in the span may be an obsolete one
		_ = p.store.noteDamage(unreadable)
	}
	c.own, c.bytes = append(c.own, r), c.bytes+len(stored)+len(value)
	return nil
}

// maxVersions is the number of records of one key among which a comparison drops duplicates.
const maxVersions = 8

// flush completes the batch of the records below to.
func (c *comparison) flush(to []byte) error {
	if bytes.Compare(c.from, to) >= 0 {
		return nil
	}
	b := &PatchBatch{patch: c.patch, inSpan: c.inSpan, ranges: []Range{{c.from, to}}, own: c.own}
	c.from, c.own, c.bytes = to, c.own[:0], 0
	return b.complete()
}

// patchQuery is a decoded query.
type patchQuery struct {
	salt, records uint64
	ranges        []Range
	hashes        []byte
}

func decodePatchQuery(b []byte) (q patchQuery, err error) {
	if len(b) < checksumSize+8 || binary.LittleEndian.Uint32(b) != crc32.Checksum(b[checksumSize:], castagnoli) {
		return q, errQuery
	}
	q.salt = binary.LittleEndian.Uint64(b[checksumSize:])
	var ranges, size uint64
	b, ok := readUvarints(b[checksumSize+8:], &ranges)
	key := func() (stored []byte) {
		if b, ok = readUvarints(b, &size); ok && size <= uint64(len(b)) {
			stored, b = b[:size], b[size:]
		}
		return stored
	}
	for ; ok && ranges > 0; ranges-- {
		r := Range{key(), key()}
		ok = len(r.from) > 0 && len(r.to) > 0 && r.from[0] >= kindKeys && bytes.Compare(r.to, metaKey) <= 0 && len(q.ranges) < maxBatchedRecords
		q.ranges = append(q.ranges, r)
	}
	if ok {
		q.hashes, ok = readUvarints(b, &q.records)
	}
	if !ok {
		return q, errQuery
	}
	return q, nil
}

// each calls fn for the view's records in the query's ranges.
func (q *patchQuery) each(v *View, fn func(stored, value []byte) error) error {
	for _, r := range q.ranges {
		if bytes.Compare(r.from, r.to) < 0 {
			if err := v.store.walk(v, r, fn); err != nil {
				return err
			}
		}
	}
	return nil
}

// Matches reports whether the view has exactly the records that a PatchBatch.Summary describes.
func (v *View) Matches(summary []byte) (bool, error) {
	q, err := decodePatchQuery(summary)
	if err != nil {
		return false, err
	}
	digest := sha256.New()
	err = q.each(v, func(stored, value []byte) error {
		if q.records == 0 {
			return errStop
		}
		q.records--
		hash := hashRecord(q.salt, stored, value)
		digest.Write(hash[:])
		return nil
	})
	if errors.Is(err, errStop) {
		return false, nil
	}
	return err == nil && bytes.Equal(digest.Sum(nil), q.hashes), err
}

// Differences answers a PatchBatch.Query. If it meets damage, the records before it have been passed to fn.
func (v *View) Differences(query []byte, fn func(stored, value []byte) error) error {
	q, err := decodePatchQuery(query)
	if err != nil || len(q.hashes)%recordHashSize != 0 {
		return errQuery
	}
	indexes := map[recordHash]uint64{}
	for i := 0; i < len(q.hashes); i += recordHashSize {
		indexes[recordHash(q.hashes[i:])] = uint64(i / recordHashSize)
	}
	delete(indexes, recordHash{})
	var first, count uint64 // of the reference that has not been passed yet
	flush := func() (err error) {
		if count > 0 {
			err = fn(nil, varint.Append(nil, first, count))
		}
		count = 0
		return err
	}
	err = q.each(v, func(stored, value []byte) error {
		index, known := uint64(0), false
		if len(indexes) > 0 {
			index, known = indexes[hashRecord(q.salt, stored, value)]
		}
		if known && count > 0 && index == first+count {
			count++
			return nil
		}
		if err := flush(); err != nil {
			return err
		}
		if known {
			first, count = index, 1
			return nil
		}
		return fn(stored, value)
	})
	return cmp.Or(flush(), err)
}
