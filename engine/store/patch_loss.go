package store

import (
	"bytes"
	"cmp"
	"math/big"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble reads no key in the range of a damaged block, at any level. That range is wide if the block is in an upper level,
// and its pointers may stand for much data. Most of these records are still on the disk: in the other tables, and in the
// value files, which have their keys. The patch offers all that it finds there to the source, which knows the current ones.

// maxSearchedFiles is the number of value files up to which they are searched for lost pointers. Each needs a buffer. In a
// larger store, the values of one table are a small part of the whole.
const maxSearchedFiles = 256

// guess is a position in an ascending sequence of records that may be current.
type guess struct {
	stored, raw []byte
	advance     func() (stored, raw []byte) // stored is nil at the end, and after an error
}

// lossBisections determines how closely endOfLoss approaches the end. A failed seek is slow, because Pebble searches the
// block for a flipped bit.
const lossBisections = 12

// endOfLoss returns a key shortly after the unreadable records with which a range begins, or the end of the range.
func (p *patch) endOfLoss(r Range) []byte {
	number := func(key []byte) *big.Int {
		return new(big.Int).SetBytes(slices.Concat(key, make([]byte, dueSize))[:dueSize])
	}
	end, bad, good := r.to, number(r.from), number(r.to)
	for left, failed := lossBisections, false; left > 0; {
		middle := new(big.Int).Add(bad, good)
		if middle.Rsh(middle, 1).Cmp(bad) == 0 {
			break
		}
		key := middle.FillBytes(make([]byte, dueSize))
		if _, damage, _ := p.readTables(Range{key, r.to}, func(_, _ []byte) error { return errStop }); damage == nil {
			good, end = middle, key
		} else {
			bad, failed = middle, true
		}
		if failed {
			left--
		}
	}
	return end
}

// recoverLoss adds the records of a range in which the tables are unreadable.
func (p *patch) recoverLoss(loss Range) (err error) {
	s := p.store
	defer s.recovered("read", &err)
	pin, err := s.newReader(nil, nil) // keeps compactions from removing the tables
	if err != nil {
		return err
	}
	defer pin.close(&err)
	var tables tableMerger
	defer tables.close()
	if err := p.openIntactTables(&tables, loss); err != nil {
		return err
	}
	var guesses []*guess // ordered by their keys
	insert := func(g *guess) {
		if g.stored, g.raw = g.advance(); g.stored != nil {
			i, _ := slices.BinarySearchFunc(guesses, g, func(a, b *guess) int { return bytes.Compare(a.stored, b.stored) })
			guesses = slices.Insert(guesses, i, g)
		}
	}
	insert(&guess{advance: func() (stored, raw []byte) {
		stored, raw, _ = tables.advance()
		return stored, raw
	}})
	if len(p.base.files) <= maxSearchedFiles {
		for _, f := range p.base.files {
			insert(&guess{advance: s.searchValueFile(f, loss, &p.buffers)})
		}
	}
	c := p.newComparison(loss.from, true)
	for len(guesses) > 0 {
		g := guesses[0]
		if err := cmp.Or(p.pace(), c.add(g.stored, g.raw)); err != nil {
			return err
		}
		guesses = slices.Delete(guesses, 0, 1)
		insert(g)
	}
	return c.flush(loss.to)
}

// openIntactTables opens a merger of the tables that are not known to be damaged.
func (p *patch) openIntactTables(m *tableMerger, bounds Range) error {
	s := p.store
	d, err := s.damagedFiles()
	if err != nil {
		return err
	}
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(bounds.from, bounds.to))
	if err != nil {
		return s.explain("list tables", err)
	}
	var runs [][]pebble.SSTableInfo
	for level, tables := range levels {
		var run []pebble.SSTableInfo
		for _, t := range tables {
			switch {
			case slices.ContainsFunc(d.tables, func(x pebble.SSTableInfo) bool { return x.BackingSSTNum == t.BackingSSTNum }):
			case level == 0 || t.Virtual: // it overlaps others; the whole file stands for a virtual table
				t.Virtual, t.FileNum = false, pebble.TableNum(t.BackingSSTNum)
				runs = append(runs, []pebble.SSTableInfo{t})
			default:
				run = append(run, t)
			}
		}
		runs = append(runs, run)
	}
	m.next = bytes.Clone(bounds.from)
	for _, run := range runs {
		c := &runCursor{store: s, bounds: bounds, pace: func(int) error { return nil }, tables: run}
		m.runs = append(m.runs, c)
		_ = c.openNextTable() // the cursor is then at its end, and the source sends the records
	}
	return nil
}

// searchValueFile returns a function that yields the readable records of a value file in a range, as keys and pointers, and then nil.
func (s *Store) searchValueFile(f *valueFile, keys Range, b *readBuffers) func() (stored, raw []byte) {
	sc := &valueScanner{store: s, file: f}
	samples, _ := s.readSamples(f) // without them, the scan begins with the first record
	for _, x := range samples {
		if bytes.Compare(x.stored, keys.from) <= 0 {
			sc.seek(x.offset)
		}
	}
	var encoded []byte
	return func() (stored, raw []byte) {
		for !sc.atEnd() && sc.next() == nil && bytes.Compare(sc.key(), keys.to) < 0 {
			at := location{pointer{file: f.number, offset: sc.offset, recordSize: sc.header.recordSize(), valueSize: unknownSize}, f}
			if !sc.buffered() {
				sc.seek(at.offset + at.recordSize)
			}
			if bytes.Compare(sc.key(), keys.from) < 0 {
				continue
			}
			if value, err := s.readValue(at, sc.key(), b); err == nil {
				at.valueSize, at.head = uint64(len(value)), headOf(value)
				encoded = appendPointer(encoded[:0], at.pointer)
				return sc.key(), encoded
			}
		}
		return nil, nil
	}
}
