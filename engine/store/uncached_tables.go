package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// tableMerger reads the records of a range from the table files, without Pebble's iterators, which always fill the block
// cache. Like a direct lookup (direct.go), it uses a list of the tables that is valid only with one set of value files.
type tableMerger struct {
	usePageCache bool
	maxRuns      int // each has an open file; 0 for no limit

	runs    []*runCursor
	current *runCursor // at the record that was returned last, or nil
	next    []byte     // entries below this stored key have been returned, or are older versions of those
}

// runCursor is a position in a sorted run of tables that do not overlap.
type runCursor struct {
	store  *Store
	bounds Range
	pace   uncached.Pace
	tables []pebble.SSTableInfo // not opened yet

	usePageCache bool
	blocks       block.BufferPool

	file   *uncached.File
	reader io.Closer // the *sstable.Reader
	iter   sstable.Iterator
	newest pebble.SeqNum // of the open table

	valid     bool // key and raw are an entry within bounds
	key       pebble.InternalKey
	raw       []byte
	deletions []rangeDeletion // of the tables opened so far, in order
}

type rangeDeletion struct {
	Range
	sequence pebble.SeqNum // older entries are deleted
}

var errNotMergeable = errors.New("the tables can be read only through Pebble")

func tableReaderOptions() sstable.ReaderOptions {
	return sstable.ReaderOptions{Comparer: comparer, KeySchemas: sstable.MakeKeySchemas(&keySchema)}
}

// open positions the merger before the first record of a range, in the state of the store that has the given value files. The caller
// must close it, also after an error.
func (m *tableMerger) open(files *fileSet, bounds Range, pace uncached.Pace) (err error) {
	defer recoverMerge(&err)
	s := files.store
	m.next = bytes.Clone(bounds.from)
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(bounds.from, bounds.to))
	if err != nil || files.uncommitted || s.values.current.Load() != files {
		return errors.Join(errNotMergeable, err)
	}
	for _, run := range append(sortedRuns(levels[0]), levels[1:]...) {
		if len(run) == 0 {
			continue
		}
		if m.maxRuns > 0 && len(m.runs) == m.maxRuns {
			return errNotMergeable
		}
		c := &runCursor{store: s, bounds: bounds, pace: pace, tables: run, usePageCache: m.usePageCache}
		m.runs = append(m.runs, c)
		if err := c.openNextTable(); err != nil {
			return err
		}
	}
	return nil
}

// sortedRuns divides tables, which it reorders, into as few runs without overlaps as possible.
func sortedRuns(tables []pebble.SSTableInfo) (runs [][]pebble.SSTableInfo) {
	slices.SortFunc(tables, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	for _, t := range tables {
		i := slices.IndexFunc(runs, func(run []pebble.SSTableInfo) bool {
			end := run[len(run)-1].Largest
			order := bytes.Compare(end.UserKey, t.Smallest.UserKey)
			return order < 0 || order == 0 && end.IsExclusiveSentinel()
		})
		if i < 0 {
			i, runs = len(runs), append(runs, nil)
		}
		runs[i] = append(runs[i], t)
	}
	return runs
}

// recoverMerge converts a panic into errNotMergeable. Pebble panics on some malformed tables, and after Close.
func recoverMerge(err *error) {
	if recover() != nil {
		*err = errNotMergeable
	}
}

// advance returns the next record, which is valid until the next call. stored is nil at the end. After an error, the
// remaining records are those from m.next on.
func (m *tableMerger) advance() (stored, raw []byte, err error) {
	defer recoverMerge(&err)
	if m.current != nil {
		err, m.current = m.current.step(), nil
	}
	for err == nil {
		c := m.first()
		if c == nil {
			break
		}
		if bytes.Compare(c.key.UserKey, m.next) < 0 {
			err = c.step()
			continue
		}
		if d := m.deletionOf(c.key.UserKey); d.sequence > c.newest {
			err = c.seek(d.to)
			continue
		} else if d.sequence > c.key.SeqNum() {
			err = c.step()
			continue
		}
		kind := c.key.Kind()
		if kind != pebble.InternalKeyKindSet && kind != pebble.InternalKeyKindSetWithDelete && kind != pebble.InternalKeyKindDelete {
			return nil, nil, errNotMergeable
		}
		m.next = append(append(m.next[:0], c.key.UserKey...), 0)
		if kind != pebble.InternalKeyKindDelete {
			m.current = c
			return c.key.UserKey, c.raw, nil
		}
	}
	return nil, nil, err
}

// maxSkipSteps is the number of entries that a run steps over in the time of a seek.
const maxSkipSteps = 32

// skipTo makes advance continue at a stored key, which must be above the record that it has returned last.
func (m *tableMerger) skipTo(stored []byte) (err error) {
	defer recoverMerge(&err)
	m.next, m.current = append(m.next[:0], stored...), nil
	for _, c := range m.runs {
		for len(c.tables) > 0 && bytes.Compare(c.tables[0].Largest.UserKey, stored) < 0 {
			c.tables = c.tables[1:]
		}
		for steps := 0; err == nil && c.valid && bytes.Compare(c.key.UserKey, stored) < 0; steps++ {
			if steps < maxSkipSteps {
				err = c.step()
			} else {
				err = c.seek(stored)
			}
		}
	}
	return err
}

// first returns the cursor at the newest version of the lowest key, or nil if all are at their ends.
func (m *tableMerger) first() (first *runCursor) {
	for _, c := range m.runs {
		if !c.valid {
			continue
		}
		order := -1
		if first != nil {
			order = bytes.Compare(c.key.UserKey, first.key.UserKey)
		}
		if order < 0 || order == 0 && c.key.SeqNum() > first.key.SeqNum() {
			first = c
		}
	}
	return first
}

// deletionOf returns the newest range deletion that contains a stored key, or the zero value. The keys of successive calls
// must not descend. No cursor is below the key, so all tables that may delete it have been opened.
func (m *tableMerger) deletionOf(stored []byte) (newest rangeDeletion) {
	for _, c := range m.runs {
		for len(c.deletions) > 0 && bytes.Compare(c.deletions[0].to, stored) <= 0 {
			c.deletions = c.deletions[1:]
		}
		if len(c.deletions) > 0 && bytes.Compare(c.deletions[0].from, stored) <= 0 && c.deletions[0].sequence > newest.sequence {
			newest = c.deletions[0]
		}
	}
	return newest
}

func (m *tableMerger) close() {
	for _, c := range m.runs {
		c.closeTable()
	}
	m.runs, m.current = nil, nil
}

// step moves to the next entry of the run.
func (c *runCursor) step() error {
	if kv := c.iter.Next(); kv != nil {
		c.setEntry(kv.K, kv.V.InPlaceValue())
		return nil
	}
	return c.openNextTable()
}

// seek moves to the open table's first entry at or above a stored key. If there is none, it moves to the next table.
func (c *runCursor) seek(stored []byte) error {
	if c.seekInOpenTable(stored) {
		return nil
	}
	return c.openNextTable()
}

func (c *runCursor) seekInOpenTable(stored []byte) (found bool) {
	kv := c.iter.SeekGE(stored, 0)
	if kv != nil {
		c.setEntry(kv.K, kv.V.InPlaceValue())
	}
	return kv != nil
}

func (c *runCursor) setEntry(key pebble.InternalKey, raw []byte) {
	c.key, c.raw, c.valid = key, raw, bytes.Compare(key.UserKey, c.bounds.to) < 0
}

// openNextTable moves to the first entry of the remaining tables, unless the open one has ended with an error.
func (c *runCursor) openNextTable() error {
	for c.valid = false; ; {
		if c.iter != nil && c.iter.Error() != nil {
			return c.iter.Error()
		}
		if c.closeTable(); len(c.tables) == 0 {
			return nil
		}
		info := &c.tables[0]
		c.tables = c.tables[1:]
		if err := c.openTable(info); err != nil || c.seekInOpenTable(c.bounds.from) {
			return err
		}
	}
}

// openTable opens a table and adds its range deletions to the cursor's.
func (c *runCursor) openTable(info *pebble.SSTableInfo) (err error) {
	if info.Virtual {
		return errNotMergeable
	}
	o, ctx := &c.store.options, context.Background()
	open := uncached.Open
	if c.usePageCache {
		open = uncached.OpenCached
	}
	if c.file, err = open(o.FS, uncached.TablePath(o.FS, o.Dir, uint64(info.FileNum)), c.pace); err != nil {
		return err
	}
	reader, err := uncached.OpenTable(c.file, tableReaderOptions())
	if err != nil {
		return err
	}
	c.reader = reader
	if reader.Attributes.Has(sstable.AttributeValueBlocks) || reader.Attributes.Has(sstable.AttributeBlobValues) {
		return errNotMergeable
	}
	var sequence sstable.SyntheticSeqNum // the entries of an ingested table get theirs from the MANIFEST
	if c.newest = info.LargestSeqNum; info.SmallestSeqNum == info.LargestSeqNum {
		sequence = sstable.SyntheticSeqNum(info.LargestSeqNum)
	}
	c.blocks.Init(4) // two levels of the index, and a data block before and after decompression
	iter, err := reader.NewPointIter(ctx, sstable.IterOptions{
		Transforms: sstable.IterTransforms{SyntheticSeqNum: sequence}, FilterBlockSizeLimit: sstable.NeverUseFilterBlock,
		Env: sstable.ReadEnv{Block: block.ReadEnv{BufferPool: &c.blocks}},
	})
	if err != nil {
		return err
	}
	c.iter = iter
	spans, err := reader.NewRawRangeDelIter(ctx, sstable.FragmentIterTransforms{SyntheticSeqNum: sequence}, sstable.NoReadEnv)
	if err != nil || spans == nil {
		return err
	}
	defer spans.Close()
	span, err := spans.SeekGE(c.bounds.from)
	for ; span != nil && err == nil; span, err = spans.Next() {
		c.deletions = append(c.deletions, rangeDeletion{Range{bytes.Clone(span.Start), bytes.Clone(span.End)}, span.LargestSeqNum()})
	}
	return err
}

// closeTable ignores errors, because the table was only read.
func (c *runCursor) closeTable() {
	if c.iter != nil {
		_ = c.iter.Close()
	}
	if c.reader != nil {
		_ = c.reader.Close()
	}
	if c.file != nil {
		_ = c.file.Close()
	}
	c.iter, c.reader, c.file = nil, nil, nil
	defer recoverMerge(new(error)) // an earlier panic may have left a block in use
	blocks := c.blocks
	c.blocks = block.BufferPool{}
	blocks.Release()
}
