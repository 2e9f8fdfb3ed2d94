package store

import (
	"bytes"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/larder-db/larder/internal/lock"
)

// A lookup through Pebble opens an iterator on each level, and allocates and caches each block that it reads. Keys
// are ordered by hash, so no block is hotter than another, and most of that work is wasted. A direct lookup instead searches an index that
// stays in memory (direct_table.go), and reads one data block into a reused buffer (batch.go). That read may or may not use
// direct I/O. If memory is short, some lookups need further reads (direct_memory.go).
//
// It uses a list of the tables. Compactions do not change the contents of the store, so the list stays correct until
// the next ingestion, and each ingestion publishes a new set of value files. A list is therefore used only with the set
// during which it was made.
//
// Direct lookups handle only the common case. They leave a key to Pebble if it is under a range deletion, if its table
// is gone or in an unknown format, and after any error, which Pebble then reports.

// directTables is the state of direct lookups.
type directTables struct {
	list    atomic.Pointer[tableList] // nil if there is none
	limit   atomic.Int64              // see SetIndexLimit
	changes atomic.Int64              // tables that Pebble has deleted
	lookups atomic.Int64              // since the list was made
	listing atomic.Bool               // a goroutine is making a list
	hits    atomic.Int64              // lookups that did not need Pebble
	// missShare is a moving average of the share of lookups that are left to Pebble, in units of 1/shareScale.
	missShare atomic.Int64
	// absentCredit rises by absentWeight for each key that no table has, and falls by one for each lookup.
	absentCredit atomic.Int64

	mu struct {
		lock.Leaf
		tables map[uint64]*directTable // those of the list, by file number
		runs   [][]*directTable        // those of the list
		usage  IndexUsage

		keepsLastFilters bool
	}
}

const shareScale = 1 << 16

// observeBatch adds a batch to absentCredit and missShare. Concurrent updates of the latter may overwrite each other.
func (d *directTables) observeBatch(lookups, missed, absent int) {
	d.absentCredit.Add(int64(absent*absentWeight - lookups))
	share := d.missShare.Load()
	d.missShare.Store(share + (int64(missed)*shareScale/int64(max(lookups, 1))-share)/16)
}

// tableList has the tables of the store at one point in time.
type tableList struct {
	files   *fileSet
	changes int64 // directTables.changes before it was made
	count   int64
	// runs has the tables in the order in which they are searched. Each run is sorted, and its tables do not overlap.
	runs [][]*directTable
}

// tablesPerLookup is the number of tables that can be listed in the time that one direct lookup saves.
const tablesPerLookup = 8

// currentList returns a list that is valid together with files, or nil. lookups is the number of lookups that the caller
// has. The list is renewed once they have paid for that.
func (s *Store) currentList(files *fileSet, lookups int) *tableList {
	d := &s.direct
	list := d.list.Load()
	if d.limit.Load() == 0 || files.uncommitted {
		return nil
	}
	outdated := list == nil || list.files != files || list.changes != d.changes.Load()
	if outdated && (list == nil || d.lookups.Add(int64(lookups))*tablesPerLookup >= list.count) && d.listing.CompareAndSwap(false, true) {
		defer d.listing.Store(false)
		s.listTables(files)
		list = d.list.Load()
	}
	if list == nil || list.files != files || len(list.runs) == 0 {
		return nil
	}
	return list
}

// listTables makes a new list, if files is still the current set. The caller has set directTables.listing.
func (s *Store) listTables(files *fileSet) {
	d := &s.direct
	list := &tableList{files: files, changes: d.changes.Load()}
	levels, err := s.db.SSTables()
	if err != nil || s.values.current.Load() != files {
		return
	}
	known := make(map[uint64]*directTable)
	d.mu.Lock()
	for level, tables := range levels {
		list.count += int64(len(tables))
		var sorted []*directTable
		for i := range tables {
			if info := &tables[i]; info.Smallest.UserKey[0] < kindDue {
				t := d.mu.tables[uint64(info.FileNum)]
				if t == nil {
					t = s.newDirectTable(info)
				}
				t.inLastLevel.Store(level == len(levels)-1)
				known[uint64(info.FileNum)], sorted = t, append(sorted, t)
			}
		}
		if level == 0 {
			list.runs = appendLevel0Runs(list.runs, sorted)
		} else if len(sorted) > 0 {
			list.runs = append(list.runs, sorted)
		}
	}
	d.mu.Unlock()
	s.installList(list, known)
}

// appendLevel0Runs divides the tables of level 0, of which the newest comes last, into runs. The tables of a checkpoint
// become one run.
func appendLevel0Runs(runs [][]*directTable, tables []*directTable) [][]*directTable {
	end := len(tables)
	for i, t := range slices.Backward(tables) {
		if i == 0 || bytes.Compare(tables[i-1].largest, t.smallest[:min(len(t.smallest), positionSize)]) >= 0 {
			runs, end = append(runs, tables[i:end]), i
		}
	}
	return runs
}

// installList makes list, which has the given tables, the current one, and closes all other tables.
func (s *Store) installList(list *tableList, tables map[uint64]*directTable) {
	d := &s.direct
	d.mu.Lock()
	old := d.mu.tables
	if d.mu.tables, d.mu.runs = tables, nil; list != nil {
		d.mu.runs = list.runs
	}
	d.choosePartsLocked()
	d.mu.Unlock()
	d.list.Store(list)
	d.lookups.Store(0)
	for number, t := range old {
		if tables[number] == nil {
			s.values.handles.evict(&t.file)
		}
	}
}

// tableDeleted closes a table that Pebble has deleted, so that its space is freed.
func (s *Store) tableDeleted(info pebble.TableDeleteInfo) {
	d := &s.direct
	d.changes.Add(1)
	d.mu.Lock()
	t := d.mu.tables[uint64(info.FileNum)]
	d.mu.Unlock()
	if t != nil {
		s.values.handles.evict(&t.file)
	}
}

// nextBlock returns the first block that may have target, searching the runs of the list from the given index on.
func (s *Store) nextBlock(list *tableList, from int, r *blockReader, target []byte) (c blockCursor, result directResult) {
	for run := from; run < len(list.runs); run++ {
		tables := list.runs[run]
		i := sort.Search(len(tables), func(i int) bool { return !tables[i].endsBefore(target) })
		if i == len(tables) || tables[i].beginsAfter(target) {
			continue
		}
		if c, result = s.findBlock(tables[i], r, target); result != absent {
			c.run = run
			return c, result
		}
	}
	return c, absent
}
