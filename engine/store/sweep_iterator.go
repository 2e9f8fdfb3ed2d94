package store

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/internal/sys/uncached"
)

const (
	// longIteration is the number of records after which an Iter leaves the block cache. Opening the tables would slow shorter ones.
	longIteration = 8192
	// maxLimitedSweeps limits the iterators of a node that merge tables at a time, because each has a descriptor and a buffer for
	// each sorted run. Further ones use Pebble.
	maxLimitedSweeps = 2
	maxSweepRuns     = 16 // for each of them
	// sweepFiles is their part of a Cache's open files. With fewer than minFilesForSweeps, they always use Pebble.
	sweepFiles        = maxLimitedSweeps * maxSweepRuns
	minFilesForSweeps = 8 * sweepFiles
)

// sweepOptions decide when a sweepIterator merges the tables.
type sweepOptions struct {
	stepsThroughPebble int  // before it does
	isUnlimited        bool // by maxLimitedSweeps, for callers that limit their own number
	// uncached, if set, keeps the tables out of the page cache too, and is called before each read from the disk.
	uncached uncached.Pace
}

// sweepIterator is an iterator for long ranges that are read once, in ascending order. Pebble's iterators put each block into the
// block cache, and allocate it in builds without cgo. This one reads the tables through a tableMerger, which reuses its buffers.
//
// It wraps a Pebble iterator, which keeps the tables on disk. That iterator takes over for good if the store has changed, after any
// error, which it then reports, and for any movement but Next and a forward seek.
type sweepIterator struct {
	kv.Iterator
	files  *fileSet
	bounds Range
	sweepOptions

	state    sweepState
	tables   tableMerger
	floor    []byte // in the state sweepMerging, no record lies between this stored key and the current one
	key, raw []byte // of the current record in that state; key is nil at the end
}

type sweepState uint8

const (
	sweepPending sweepState = iota
	sweepMerging
	sweepThroughPebble
)

// newSweepReader is newReader with a sweepIterator.
func (s *Store) newSweepReader(view *View, bounds Range, o sweepOptions) (reader, error) {
	if bytes.Compare(bounds.from, bounds.to) > 0 {
		bounds.from = bounds.to // the range is empty, and Pebble does not allow a seek between crossed bounds
	}
	r, err := s.newReader(view, &pebble.IterOptions{LowerBound: bounds.from, UpperBound: bounds.to})
	if err != nil {
		return r, err
	}
	r.it = &sweepIterator{Iterator: r.it, files: r.files, bounds: bounds, sweepOptions: o, tables: tableMerger{usePageCache: o.uncached == nil}}
	r.unfiltered = true
	return r, nil
}

// isDue counts a step in the state sweepPending, and reports whether that step should open the tables.
func (it *sweepIterator) isDue() bool {
	if it.state != sweepPending {
		return false
	}
	it.stepsThroughPebble--
	return it.stepsThroughPebble < 0
}

// openAt begins to merge the tables at a stored key.
func (it *sweepIterator) openAt(from []byte) bool {
	from = bytes.Clone(from)
	if bytes.Compare(from, it.bounds.from) < 0 {
		from = it.bounds.from
	}
	it.state, it.floor = sweepMerging, append(it.floor[:0], from...)
	if !it.takeFiles() || bytes.Compare(from, it.bounds.to) >= 0 {
		return it.seekThroughPebble(from)
	}
	pace := it.uncached
	if pace == nil {
		pace = unpaced
	}
	return it.advance(it.tables.open(it.files, Range{from, it.bounds.to}, pace))
}

// takeFiles counts an iterator that has entered the state sweepMerging, and reports whether it may open tables.
func (it *sweepIterator) takeFiles() bool {
	if it.isUnlimited {
		return true
	}
	cache := it.files.store.cache
	it.tables.maxRuns = maxSweepRuns
	return cache.limitedSweeps.Add(1) <= maxLimitedSweeps && cache.hasSweepFiles
}

// advance moves to the merger's next record. err is the result of the merger's previous call.
func (it *sweepIterator) advance(err error) bool {
	if err == nil {
		it.key, it.raw, err = it.tables.advance()
	}
	if err != nil {
		return it.seekThroughPebble(it.floor)
	}
	return it.key != nil
}

func (it *sweepIterator) seekThroughPebble(key []byte) bool {
	it.stopMerging()
	return it.Iterator.SeekGE(key)
}

func (it *sweepIterator) stopMerging() {
	if it.state == sweepMerging && !it.isUnlimited {
		it.files.store.cache.limitedSweeps.Add(-1)
	}
	it.tables.close()
	it.state, it.key, it.raw = sweepThroughPebble, nil, nil
}

// First implements kv.Iterator.
func (it *sweepIterator) First() bool { return it.SeekGE(it.bounds.from) }

// Next implements kv.Iterator.
func (it *sweepIterator) Next() bool {
	switch {
	case it.state == sweepMerging && it.key == nil:
		return false
	case it.state == sweepMerging:
		it.floor = append(append(it.floor[:0], it.key...), 0)
		return it.advance(nil)
	case it.isDue() && it.Iterator.Valid():
		return it.openAt(append(bytes.Clone(it.Iterator.Key()), 0))
	}
	return it.Iterator.Next()
}

// SeekGE implements kv.Iterator.
func (it *sweepIterator) SeekGE(key []byte) bool {
	switch {
	case it.isDue():
		return it.openAt(key)
	case it.state != sweepMerging:
		return it.Iterator.SeekGE(key)
	case bytes.Compare(key, it.floor) < 0:
		return it.seekThroughPebble(key)
	case it.key == nil || bytes.Compare(key, it.key) <= 0:
		return it.key != nil
	}
	it.floor = append(it.floor[:0], key...)
	return it.advance(it.tables.skipTo(key))
}

// SeekGEWithLimit implements kv.Iterator. Like Pebble, it may pass the limit.
func (it *sweepIterator) SeekGEWithLimit(key, limit []byte) pebble.IterValidityState {
	switch {
	case it.state == sweepThroughPebble:
		return it.Iterator.SeekGEWithLimit(key, limit)
	case it.SeekGE(key):
		return pebble.IterValid
	}
	return pebble.IterExhausted
}

// SeekPrefixGE implements kv.Iterator.
func (it *sweepIterator) SeekPrefixGE(key []byte) bool {
	it.stopMerging()
	return it.Iterator.SeekPrefixGE(key)
}

// Last implements kv.Iterator.
func (it *sweepIterator) Last() bool {
	it.stopMerging()
	return it.Iterator.Last()
}

// Prev implements kv.Iterator.
func (it *sweepIterator) Prev() bool {
	if it.state == sweepMerging {
		it.seekThroughPebble(it.floor)
	}
	it.stopMerging()
	return it.Iterator.Prev()
}

// SetBounds implements kv.Iterator.
func (it *sweepIterator) SetBounds(lower, upper []byte) {
	it.stopMerging()
	it.Iterator.SetBounds(lower, upper)
}

// Valid implements kv.Iterator.
func (it *sweepIterator) Valid() bool {
	if it.state == sweepMerging {
		return it.key != nil
	}
	return it.Iterator.Valid()
}

// Key implements kv.Iterator.
func (it *sweepIterator) Key() []byte {
	if it.state == sweepMerging {
		return it.key
	}
	return it.Iterator.Key()
}

// Value implements kv.Iterator.
func (it *sweepIterator) Value() []byte {
	if it.state == sweepMerging {
		return it.raw
	}
	return it.Iterator.Value()
}

// ValueAndErr implements kv.Iterator.
func (it *sweepIterator) ValueAndErr() ([]byte, error) {
	if it.state == sweepMerging {
		return it.raw, nil
	}
	return it.Iterator.ValueAndErr()
}

// Close implements kv.Iterator.
func (it *sweepIterator) Close() error {
	it.stopMerging()
	return it.Iterator.Close()
}
