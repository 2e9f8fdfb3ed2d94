package store

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// A table's Bloom filter is one block of hundreds of KiB. A lookup that has to load it costs far more than the read of 4 KiB that the
// filter might save. So lookups use filters only while those of all stores fit into half of the block cache. The last level, which has
// most keys, is the first to do without.

// filterUse is the set of filters that lookups consult.
type filterUse uint8

const (
	allFilters filterUse = iota
	upperFilters
	noFilters
)

var (
	withLastFilters    = &pebble.IterOptions{UseL6Filters: true}
	withoutLastFilters = &pebble.IterOptions{}
)

// presumedRecordSize is the size of a record in a table whose statistics Pebble has not loaded yet, in bytes.
const presumedRecordSize = 20

// filterSizes are the bytes of Bloom filters in the last level and above it.
type filterSizes struct {
	last, upper atomic.Int64
}

// setFilterSizes updates the store's sizes, and the cache's sums.
func (s *Store) setFilterSizes(last, upper int64) {
	s.cache.filters.last.Add(last - s.filters.last.Swap(last))
	s.cache.filters.upper.Add(upper - s.filters.upper.Swap(upper))
}

// SetExpectHits declares whether nearly all lookups are for keys that exist. The filters of the last level are then not
// consulted, because they save no read.
func (s *Store) SetExpectHits(on bool) { s.expectHits.Store(on) }

// filterUse returns the filters that fit into the cache.
func (s *Store) filterUse() filterUse {
	if s.tablesChanged.Load() && s.tablesChanged.Swap(false) {
		s.measureFilters()
	}
	room, upper := s.cache.size.Load()/2, s.cache.filters.upper.Load()
	maxFilter := room / s.cache.shards // a block has to fit into one shard of the cache
	switch {
	case upper > room || s.largestFilters.upper.Load() > maxFilter:
		return noFilters
	case upper+s.cache.filters.last.Load() > room || s.largestFilters.last.Load() > maxFilter || s.expectHits.Load():
		return upperFilters
	}
	return allFilters
}

// measureFilters estimates the size of the store's filters from its numbers of records. It does no I/O.
func (s *Store) measureFilters() {
	levels, err := s.db.SSTables()
	if err != nil {
		return // the previous estimate stays
	}
	var last, upper, largestLast, largestUpper, tableBytes int64
	for level, tables := range levels {
		for i := range tables {
			tableBytes += int64(tables[i].Size)
			records := tables[i].TableStats.NumEntries
			if records == 0 {
				records = tables[i].Size / presumedRecordSize
			}
			if size := int64(records * filterBits / 8); level == len(levels)-1 {
				last, largestLast = last+size, max(largestLast, size)
			} else {
				upper, largestUpper = upper+size, max(largestUpper, size)
			}
		}
	}
	s.space.tableBytes.Store(tableBytes)
	s.setFilterSizes(last, upper)
	s.largestFilters.last.Store(largestLast)
	s.largestFilters.upper.Store(largestUpper)
}

// newLookupReader is newReader for reader.seek.
func (s *Store) newLookupReader(view *View) (reader, error) {
	use, options := s.filterUse(), withoutLastFilters
	if use == allFilters {
		options = withLastFilters
	}
	r, err := s.newReader(view, options)
	r.unfiltered = use == noFilters
	return r, err
}
