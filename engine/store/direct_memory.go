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
// So the smallest parts of whole runs come first.
//
// The filters of the last level save reads only for absent keys. The front answers for those once it has built its own
// filters, but that takes a scan of the store. Until then, as after a restart, lookups of absent keys are frequent here, and
// these filters are kept too, after all other parts and within half of the limit.

// indexParts is a set of the optional parts of a tableIndex.
type indexParts uint32

const (
	dataIndexPart indexParts = 1 << iota
	filterPart
)

// loadMarginDivisor gives the part of the limit that is left free when a part is added. The limit varies in small steps,
// and each would otherwise drop or load a part.
const loadMarginDivisor = 32

const (
	// absentWeight is the number of lookups among which one must be for an absent key to justify the last level's filters.
	absentWeight = 16
	// lastFilterStepDivisor gives the part of the limit by which those filters may grow at a time, so that the front can make room.
	lastFilterStepDivisor = 8
)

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
	var lastFilters runPart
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
		} else {
			lastFilters = filters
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
	d.chooseLastFiltersLocked(lastFilters, limit, room-limit/2)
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

// chooseLastFiltersLocked adds the filters of the last level that fit into room, if lookups of absent keys call for them. They
// do once their reads have cost as many bytes as the filters have, and until such lookups have been rare for a while.
func (d *directTables) chooseLastFiltersLocked(filters runPart, limit, room int64) {
	cost := (filters.bytes/blockSize + 1) * absentWeight
	credit := min(max(d.absentCredit.Load(), 0), 2*cost)
	d.absentCredit.Store(credit)
	if d.mu.keepsLastFilters = credit >= cost || d.mu.keepsLastFilters && credit > 0; !d.mu.keepsLastFilters {
		return
	}
	step := limit / lastFilterStepDivisor
	for _, t := range filters.tables {
		size := t.filterBytes.Load()
		if indexParts(t.wanted.Load())&filterPart == 0 {
			if step < 0 || size+limit/loadMarginDivisor > room {
				continue
			}
			step -= size
		}
		if size <= room {
			t.chosen |= filterPart
			room -= size
		}
	}
}
