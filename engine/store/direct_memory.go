package store

import (
	"cmp"
	"slices"
)

// A table that lookups use always has the index of its index blocks in memory, which takes a few hundred bytes. Its other
// two parts are kept as far as they fit. Each saves about one read for every lookup that reaches the table's run:
//
//   - Without the index of the data blocks, a lookup first reads an index block.
//   - Without the filter, a lookup reads a data block even if the key is in a lower level.
//
// So the smallest parts of whole runs come first. The last level needs no filters, because the front has its own for
// absent keys.

// indexParts is a set of the optional parts of a tableIndex.
type indexParts uint32

const (
	dataIndexPart indexParts = 1 << iota
	filterPart
)

// loadMarginDivisor gives the part of the limit that is left free when a part is added. The limit varies in small steps,
// and each would otherwise drop or load a part.
const loadMarginDivisor = 32

// IndexUsage describes the memory for the indexes and filters of tables, in bytes.
type IndexUsage struct {
	Bytes        int64 // in use, on the Go heap
	MissingBytes int64 // of the parts that do not fit
}

// IndexUsage returns the usage as of the last call of SetIndexLimit or change of the tables.
func (s *Store) IndexUsage() IndexUsage {
	s.direct.mu.Lock()
	defer s.direct.mu.Unlock()
	return s.direct.mu.usage
}

// SetIndexLimit bounds the memory for direct lookups, and returns the bytes in use, which are on the Go heap. Sizes are
// estimated until a table is first used, so it should be called periodically. A limit of 0, as after Open, leaves all
// lookups to Pebble.
func (s *Store) SetIndexLimit(bytes int64) (used int64) {
	d := &s.direct
	d.limit.Store(bytes)
	if bytes == 0 && d.listing.CompareAndSwap(false, true) {
		defer d.listing.Store(false)
		s.installList(nil, nil)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.choosePartsLocked()
	return d.mu.usage.Bytes
}

// runPart is one part of all tables of a run.
type runPart struct {
	tables []*directTable
	part   indexParts
	bytes  int64
}

// choosePartsLocked determines the parts that each table keeps, and drops the others. The next lookup in a table loads
// those that it lacks.
func (d *directTables) choosePartsLocked() {
	limit := d.limit.Load()
	room, usage := limit, IndexUsage{}
	var candidates []runPart
	for _, run := range d.mu.runs {
		indexes, filters := runPart{tables: run, part: dataIndexPart}, runPart{tables: run, part: filterPart}
		for _, t := range run {
			t.chosen = 0
			room -= t.index.Load().only(0).bytes()
			indexes.bytes += t.dataIndexBytes.Load()
			filters.bytes += t.filterBytes.Load()
		}
		if candidates = append(candidates, indexes); !run[0].inLastLevel.Load() {
			candidates = append(candidates, filters)
		}
	}
	slices.SortStableFunc(candidates, func(a, b runPart) int { return cmp.Compare(a.bytes, b.bytes) })
	for _, c := range candidates {
		for _, t := range c.tables {
			size, margin := t.dataIndexBytes.Load(), limit/loadMarginDivisor
			if c.part == filterPart {
				size = t.filterBytes.Load()
			}
			if indexParts(t.wanted.Load())&c.part != 0 {
				margin = 0
			}
			if size+margin <= room {
				t.chosen |= c.part
				room -= size
			} else {
				usage.MissingBytes += size
			}
		}
	}
	for _, t := range d.mu.tables {
		t.wanted.Store(uint32(t.chosen))
		x := t.index.Load()
		if x != nil && x.parts&^t.chosen != 0 {
			t.index.CompareAndSwap(x, x.only(t.chosen))
		}
		usage.Bytes += t.index.Load().bytes()
	}
	d.mu.usage = usage
}
