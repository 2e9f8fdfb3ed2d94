package index

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/varint"
	"github.com/larder-db/larder/search/budget"
	"github.com/larder-db/larder/search/query"
	"github.com/larder-db/larder/search/schema"
	"github.com/larder-db/larder/search/text"
)

// cursor is the part of a Pebble iterator that queries use.
type cursor interface {
	SetBounds(lower, upper []byte)
	SeekGE(key []byte) bool
	Next() bool
	Key() []byte
	ValueAndErr() ([]byte, error)
	Error() error
	Close() error
}

// Searcher evaluates one query against one index of a View. Its methods may be called between View.Enter and View.Leave,
// and Pause must be called before Leave. It is not safe for concurrent use.
type Searcher struct {
	// Language selects the stemmer of the query's words. It is initially that of the index.
	Language text.Language
	// Distance returns the exact distance between a query vector and the vector of a document. ok is false if the
	// document has none. The caller must set it for queries on vectors.
	Distance func(id uint32, f *schema.Field, to []float32) (d float64, ok bool, err error)
	// Scored, unless nil, contains all documents that are passed to Scores. Patterns ignore the words of others.
	Scored *roaring.Bitmap
	// Global, unless nil, has the statistics of all shards, for Scores.
	Global *Statistics

	index    *Index
	view     *View
	snapshot kv.Reader // nil if the searcher examines a single document
	budget   *budget.Budget
	cursor   cursor // opened on first use; only one scan runs at a time

	expansions map[*query.Term][]*wordGroup
	distances  map[*query.VectorRange]map[uint32]float64 // of the documents within range
}

// Searcher returns a searcher for one of the view's indexes.
func (v *View) Searcher(x *Index, b *budget.Budget) *Searcher {
	return &Searcher{Language: x.Def.Language, index: x, view: v, snapshot: v.snapshot, budget: b}
}

// Pause releases the searcher's hold on memtables and files. It may be used again afterwards.
func (s *Searcher) Pause() (err error) {
	if s.cursor != nil {
		err = s.cursor.Close()
		s.cursor = nil
	}
	return err
}

func (s *Searcher) key(list []byte) []byte { return appendKey(nil, s.index.number, list) }

// seek positions the cursor at the first key in [lower, upper), and reports whether there is one.
func (s *Searcher) seek(lower, upper []byte) (bool, error) {
	if bytes.Compare(lower, upper) >= 0 {
		return false, nil
	}
	if s.cursor != nil {
		s.cursor.SetBounds(lower, upper)
	} else {
		it, err := s.snapshot.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			return false, err
		}
		s.cursor = it
	}
	return s.cursor.SeekGE(lower), s.cursor.Error()
}

// errStop ends a scan without an error.
var errStop = errors.New("the scan has been stopped")

// scan calls visit for the postings with keys in [lower, upper). Its arguments are valid during the call.
func (s *Searcher) scan(lower, upper []byte, visit func(list []byte, id uint32, value []byte) error) error {
	ok, err := s.seek(lower, upper)
	if !ok {
		return err
	}
	for ; ok; ok = s.cursor.Next() {
		value, err := s.cursor.ValueAndErr()
		if err == nil {
			list, id := splitPostingKey(s.cursor.Key())
			err = visit(list, id, value)
		}
		if err == nil {
			err = s.budget.Tick()
		}
		if errors.Is(err, errStop) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return s.cursor.Error()
}

// scanList is scan for all postings of a list.
func (s *Searcher) scanList(list []byte, visit func(list []byte, id uint32, value []byte) error) error {
	lower := s.key(list)
	return s.scan(lower, successor(lower), visit)
}

// stepsBeforeSeek is the number of postings that scanIDs skips one by one before it seeks.
const stepsBeforeSeek = 8

// scanIDs calls visit for each of the ascending ids that has a posting in list, with its position in ids.
func (s *Searcher) scanIDs(list []byte, ids []uint32, visit func(i int, value []byte) error) error {
	if len(ids) == 0 {
		return nil
	}
	target := appendPostingKey(nil, s.index.number, list, ids[0])
	ok, err := s.seek(target, append(appendPostingKey(nil, s.index.number, list, ids[len(ids)-1]), 0))
	for i, steps := 0, 0; ok && err == nil; {
		_, id := splitPostingKey(s.cursor.Key())
		for ids[i] < id {
			i++
		}
		if steps++; ids[i] == id {
			var value []byte
			if value, err = s.cursor.ValueAndErr(); err == nil {
				err = visit(i, value)
			}
			steps = 0
		}
		if err == nil {
			err = s.budget.Tick()
		}
		if steps < stepsBeforeSeek {
			ok = s.cursor.Next()
			continue
		}
		binary.BigEndian.PutUint32(target[len(target)-numberBytes:], ids[i])
		ok, steps = s.cursor.SeekGE(target), 0
	}
	if err != nil {
		return err
	}
	return s.cursor.Error()
}

// errNextList makes scanLists skip the remaining postings of a list.
var errNextList = errors.New("the list has been skipped")

// scanLists is scan for the lists that start with prefix, and that accept selects.
func (s *Searcher) scanLists(prefix []byte, accept func(list []byte) bool, visit func(list []byte, id uint32, value []byte) error) error {
	lower := s.key(prefix)
	ok, err := s.seek(lower, successor(lower))
	var current []byte
	for wanted := false; ok && err == nil; {
		list, id := splitPostingKey(s.cursor.Key())
		if !bytes.Equal(list, current) {
			current, wanted = append(current[:0], list...), accept(list)
		} else if !wanted {
			ok = s.cursor.SeekGE(successor(s.key(current)))
			continue
		}
		if wanted {
			var value []byte
			if value, err = s.cursor.ValueAndErr(); err == nil {
				err = visit(list, id, value)
			}
		}
		if errors.Is(err, errNextList) {
			wanted, err = false, nil
		}
		if err == nil {
			ok, err = s.cursor.Next(), s.budget.Tick()
		}
	}
	if errors.Is(err, errStop) {
		return nil
	} else if err != nil {
		return err
	}
	return s.cursor.Error()
}

// windowIDs is the number of IDs that are processed together.
const windowIDs = 2048

// EachWindow calls visit with the IDs of a set, in ascending order and a bounded number at a time.
func EachWindow(set *roaring.Bitmap, visit func(ids []uint32) error) error {
	buf := make([]uint32, min(set.GetCardinality(), windowIDs))
	for it := set.ManyIterator(); ; {
		n := it.NextMany(buf)
		if n == 0 {
			return nil
		}
		if err := visit(buf[:n]); err != nil {
			return err
		}
	}
}

// Record returns the record of a document.
func (s *Searcher) Record(id uint32) (Record, error) {
	cache, view := s.view.store.records, s.view.sequence
	value := cache.get(nil, view, s.index.number, id)
	if value == nil {
		err := get(s.snapshot, appendPostingKey(make([]byte, 0, 16), s.index.number, []byte{kindRecord}, id), func(stored []byte) error {
			value = bytes.Clone(stored)
			cache.put(view, s.index.number, id, value)
			return nil
		})
		if err != nil {
			return Record{}, err
		}
	}
	return decodeRecord(value)
}

// Records calls visit with the records of the ascending ids. A record is valid during the call, and visit must not use
// the searcher.
func (s *Searcher) Records(ids []uint32, visit func(i int, r *Record) error) error {
	var r Record
	return s.scanIDs([]byte{kindRecord}, ids, func(i int, value []byte) (err error) {
		if r, err = decodeRecord(value); err != nil {
			return err
		}
		return visit(i, &r)
	})
}

// fitsCache reports whether the records of a set are few enough to be worth caching.
func (s *Searcher) fitsCache(set *roaring.Bitmap) bool {
	return set.GetCardinality() <= uint64(len(s.view.store.records.slots)/4)
}

// Select returns the documents of set whose records satisfy keep.
func (s *Searcher) Select(set *roaring.Bitmap, keep func(r *Record) bool) (*roaring.Bitmap, error) {
	cache, view, cached := s.view.store.records, s.view.sequence, s.fitsCache(set)
	var kept collector
	var missing []uint32
	var r Record
	check := func(id uint32, value []byte) (err error) {
		if r, err = decodeRecord(value); err == nil && keep(&r) {
			kept.add(id)
		}
		return err
	}
	buf := make([]byte, 0, recordSlotBytes)
	err := EachWindow(set, func(ids []uint32) error {
		if cached {
			missing = missing[:0]
			for _, id := range ids {
				if value := cache.get(buf, view, s.index.number, id); value == nil {
					missing = append(missing, id)
				} else if err := check(id, value); err != nil {
					return err
				}
			}
			ids = missing
		}
		return cmp.Or(s.budget.Check(), s.scanIDs([]byte{kindRecord}, ids, func(i int, value []byte) error {
			if cached {
				cache.put(view, s.index.number, ids[i], value)
			}
			return check(ids[i], value)
		}))
	})
	return kept.finish(), err
}

// Lookup returns the IDs of those keys that are indexed.
func (s *Searcher) Lookup(keys []string) (*roaring.Bitmap, error) {
	ids := roaring.New()
	for _, key := range keys {
		err := get(s.snapshot, appendEntryKey(nil, s.index.number, int(keyspace.Slot([]byte(key))), []byte(key)), func(value []byte) error {
			d := varint.Decoder{Rest: value}
			ids.Add(uint32(d.Uvarint()))
			return decodeError(&d)
		})
		if err = errors.Join(err, s.budget.Tick()); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// Expired returns the documents whose keys have expired between the times since and now, and those in which a hash
// field has. The log may not have removed them yet.
func (s *Searcher) Expired(since, now int64) (keys, fields *roaring.Bitmap, err error) {
	keys, fields = roaring.New(), roaring.New()
	if s.index.firstExpiry >= now {
		return keys, fields, nil
	}
	err = s.scan(s.key(expiryList(max(s.index.firstExpiry, since), keyExpiry)), s.key(expiryList(now, keyExpiry)), func(list []byte, id uint32, _ []byte) error {
		if list[len(list)-1] == keyExpiry {
			keys.Add(id)
		} else {
			fields.Add(id)
		}
		return nil
	})
	fields.AndNot(keys)
	return keys, fields, err
}

// All returns the IDs of all documents.
func (s *Searcher) All() *roaring.Bitmap {
	all := roaring.New()
	all.AddRange(0, uint64(s.index.nextID))
	all.AndNot(s.index.free)
	return all
}
