package store

import (
	"bytes"
	"errors"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable/block"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// Sieve finds the records in a lost run that the damage does not affect. Pebble can read no key between the bounds of a
// damaged block, although most of them are in other tables, especially if the block is a checkpoint's. Such a record is
// current unless the block may have a newer version, which the filter of the block's table mostly rules out.
//
// The store must not change while a Sieve is in use. It is not safe for concurrent use.
type Sieve struct {
	view *View
	runs [][]*sievedTable // newest first; each is sorted, and its tables do not overlap
	// known has the stored keys that a damaged block may have, but of which Walk has found a newer version.
	known map[string]bool
}

// sievedTable is a table whose blocks are verified when a walk first needs them.
type sievedTable struct {
	path      string
	bounds    Range
	inspected bool
	damaged   []Range // the bounds of the unreadable blocks, in order
	filter    []byte  // nil unless blocks are damaged and the filter is not
	deletions []rangeDeletion
}

// NewSieve returns a sieve for the runs that Salvage reports as lost.
func (v *View) NewSieve() (*Sieve, error) {
	s := v.store
	levels, err := s.tablesByLevel()
	if err != nil {
		return nil, err
	}
	slices.Reverse(levels[0]) // its tables overlap, and the newest comes last
	sieve := &Sieve{view: v, known: map[string]bool{}}
	for _, infos := range append(slices.Collect(slices.Chunk(levels[0], 1)), levels[1:]...) {
		var run []*sievedTable
		for _, info := range infos {
			t := &sievedTable{path: uncached.TablePath(s.options.FS, s.options.Dir, uint64(info.BackingSSTNum))}
			t.bounds = Range{bytes.Clone(info.Smallest.UserKey), bytes.Clone(info.Largest.UserKey)}
			if !info.Largest.IsExclusiveSentinel() {
				t.bounds.to = append(t.bounds.to, 0)
			}
			run = append(run, t)
		}
		sieve.runs = append(sieve.runs, run)
	}
	return sieve, nil
}

// Walk passes the records of a lost run that are certainly current to record, in order. It passes those to lost whose
// value is unreadable, or which a filter suggests to be outdated. It skips all others.
func (s *Sieve) Walk(l Loss, record func(stored, value []byte) error, lost func(Loss) error) error {
	cursors := make([]*sieveCursor, len(s.runs))
	for i, run := range s.runs {
		cursors[i] = &sieveCursor{store: s.view.store, tables: run[firstEndingAfter(run, l.From):], end: l.To}
		defer cursors[i].closeTable()
	}
	var buffers readBuffers
	for next := bytes.Clone(l.From); ; {
		newest := -1
		for i, c := range cursors {
			if err := c.seek(next); err != nil {
				return err
			}
			if c.valid && (newest < 0 || bytes.Compare(c.key.UserKey, cursors[newest].key.UserKey) < 0) {
				newest = i
			}
		}
		if newest < 0 {
			return nil
		}
		c := cursors[newest]
		stored := c.key.UserKey
		next = append(append(next[:0], stored...), 0)
		deleted, hider := s.judge(c.key, newest)
		if hider == nil && s.mayHide(stored) {
			s.known[string(stored)] = true
		}
		var err error
		switch {
		case deleted || hider != nil && hider.filter == nil && stored[0] != kindDue:
		case hider != nil && stored[0] != kindDue: // an outdated record of the deadline index does no harm
			err = lost(Loss{From: bytes.Clone(stored), To: bytes.Clone(next), Single: true, Cause: l.Cause})
		default:
			var value []byte
			if value, err = s.value(stored, c.raw, &buffers); err == nil {
				err = record(stored, value)
			} else if errors.Is(err, ErrCorrupt) {
				err = lost(Loss{From: bytes.Clone(stored), To: bytes.Clone(next), Single: true, Cause: err})
			}
		}
		if err != nil {
			return err
		}
	}
}

// judge reports whether the newest readable version of a key, which is in the given run, is deleted. hider is the table
// that may have a newer one in a damaged block, or nil.
func (s *Sieve) judge(key pebble.InternalKey, run int) (deleted bool, hider *sievedTable) {
	for i, tables := range s.runs[:run+1] {
		t := tableOf(tables, key.UserKey)
		if t == nil {
			continue
		}
		if hider == nil && t.mayHide(key.UserKey) {
			hider = t
		}
		j := sort.Search(len(t.deletions), func(j int) bool { return bytes.Compare(key.UserKey, t.deletions[j].to) < 0 })
		if j < len(t.deletions) && bytes.Compare(t.deletions[j].from, key.UserKey) <= 0 && (i < run || t.deletions[j].sequence > key.SeqNum()) {
			return true, hider
		}
	}
	return key.Kind() != pebble.InternalKeyKindSet && key.Kind() != pebble.InternalKeyKindSetWithDelete, hider
}

func (s *Sieve) value(stored, raw []byte, b *readBuffers) ([]byte, error) {
	if !isPointer(raw) {
		return raw, nil
	}
	at, err := s.view.files.locate(raw)
	if err != nil {
		return nil, err
	}
	value, err := s.view.store.readValue(at, stored, b)
	return value, s.view.store.noteDamage(err)
}

// MayHaveLost reports whether the state of a key is unknown. The key is in a run that has been walked.
func (s *Sieve) MayHaveLost(p Position, key []byte) bool {
	stored := appendRecordKey(nil, p, key)
	return s.mayHide(stored) && !s.known[string(stored)]
}

// mayHide reports whether a damaged block of any table may have a version of a stored key.
func (s *Sieve) mayHide(stored []byte) bool {
	return slices.ContainsFunc(s.runs, func(run []*sievedTable) bool {
		t := tableOf(run, stored)
		return t != nil && t.mayHide(stored)
	})
}

func firstEndingAfter(run []*sievedTable, stored []byte) int {
	return sort.Search(len(run), func(i int) bool { return bytes.Compare(stored, run[i].bounds.to) < 0 })
}

// tableOf returns the table of a run whose bounds contain a stored key, or nil.
func tableOf(run []*sievedTable, stored []byte) *sievedTable {
	if i := firstEndingAfter(run, stored); i < len(run) && bytes.Compare(run[i].bounds.from, stored) <= 0 {
		return run[i]
	}
	return nil
}

func (t *sievedTable) mayHide(stored []byte) bool {
	i := sort.Search(len(t.damaged), func(i int) bool { return bytes.Compare(stored, t.damaged[i].to) < 0 })
	if i == len(t.damaged) || bytes.Compare(stored, t.damaged[i].from) < 0 {
		return false
	}
	return t.filter == nil || bloom.FilterPolicy(filterBits).MayContain(pebble.TableFilter, t.filter, stored[:split(stored)])
}

// inspect finds the damaged blocks of the table.
func (t *sievedTable) inspect(f *uncached.File, layout tableLayout) {
	var r blockReader
	t.inspected, t.deletions = true, layout.deletions
	from := t.bounds.from
	for _, b := range layout.blocks {
		if _, err := r.readFrom(f, b.Handle); err != nil {
			t.damaged = append(t.damaged, Range{from, append(bytes.Clone(b.limit), 0)})
		}
		from = b.limit
	}
	if len(t.damaged) > 0 && layout.filter.Length > 0 {
		if filter, err := r.readFrom(f, layout.filter); err == nil {
			t.filter = filter
		}
	}
}

// sieveCursor is a position among the readable entries of a run.
type sieveCursor struct {
	store  *Store
	tables []*sievedTable // not opened yet
	end    []byte

	table  *sievedTable
	file   *uncached.File
	blocks []dataBlock // of the open table, not read yet
	reader *blockReader
	inside bool // the reader's iterator is at an entry

	valid bool // key and raw are an entry below end
	key   pebble.InternalKey
	raw   []byte
}

// seek moves forward to the newest version of the first key at or above target.
func (c *sieveCursor) seek(target []byte) error {
	if c.valid && bytes.Compare(c.key.UserKey, target) >= 0 {
		return nil
	}
	for c.valid = false; bytes.Compare(target, c.end) < 0; {
		switch {
		case c.inside:
			if bytes.Compare(target, c.table.bounds.from) < 0 { // the file of a virtual table has further keys
				target = c.table.bounds.from
			}
			kv := c.reader.iter.SeekGE(target, 0)
			if c.inside = kv != nil; !c.inside {
				continue
			}
			if bytes.Compare(kv.K.UserKey, c.table.bounds.to) >= 0 {
				c.inside, c.blocks = false, nil
				continue
			}
			c.key, c.raw, c.valid = kv.K, kv.V.InPlaceValue(), bytes.Compare(kv.K.UserKey, c.end) < 0
			return nil
		case len(c.blocks) > 0:
			b := c.blocks[0]
			if c.blocks = c.blocks[1:]; bytes.Compare(b.limit, target) >= 0 {
				if err := c.openBlock(b); err != nil {
					return err
				}
			}
		case len(c.tables) > 0 && bytes.Compare(c.tables[0].bounds.from, c.end) < 0:
			if err := c.openNextTable(); err != nil {
				return err
			}
		default:
			return nil
		}
	}
	return nil
}

// errDamageSpreads reports a block that was readable when its table was inspected.
var errDamageSpreads = errors.New("store: more blocks are unreadable than a moment ago: the disk may be failing; copy the data directory to another disk, and repair the copy")

// openBlock reads a block of the open table, and skips it if it is known to be damaged.
func (c *sieveCursor) openBlock(b dataBlock) error {
	end := append(bytes.Clone(b.limit), 0)
	if _, damaged := slices.BinarySearchFunc(c.table.damaged, end, func(r Range, end []byte) int { return bytes.Compare(r.to, end) }); damaged {
		return nil
	}
	data, err := c.reader.readFrom(c.file, b.Handle)
	if err != nil {
		return errors.Join(errDamageSpreads, err)
	}
	c.reader.decoder.Init(&keySchema, data)
	c.inside = true
	return c.reader.iter.Init(&c.reader.decoder, block.NoTransforms)
}

// openNextTable opens the next table. If its layout is unreadable, all of it counts as one damaged block.
func (c *sieveCursor) openNextTable() (err error) {
	c.closeTable()
	c.table, c.tables, c.reader = c.tables[0], c.tables[1:], blockReaders.Get().(*blockReader)
	var layout tableLayout
	if c.file, err = uncached.Open(c.store.options.FS, c.table.path, unpaced); err == nil {
		layout, err = readTableLayout(c.file)
	} else if !isNotExist(err) {
		return err
	}
	if err != nil {
		c.table.inspected, c.table.damaged, c.table.filter = true, []Range{c.table.bounds}, nil
	} else if c.blocks = layout.blocks; !c.table.inspected {
		c.table.inspect(c.file, layout)
	}
	if c.file != nil {
		return c.file.Err()
	}
	return nil
}

func (c *sieveCursor) closeTable() {
	if c.file != nil {
		_ = c.file.Close() // it was only read
	}
	if c.reader != nil {
		blockReaders.Put(c.reader)
	}
	c.file, c.reader = nil, nil
}
