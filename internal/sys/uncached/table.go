package uncached

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Cursor is the progress through a set of numbered files. The zero Cursor is at the start. Files that are created after
// the start are left out, so that a pass ends under any rate of writes.
type Cursor struct {
	Done uint64 `json:"done,omitempty"` // the number of the last verified file
	Last uint64 `json:"last,omitempty"` // the highest number at the start

	current uint64 // the last result of Next
}

// Next returns the next file among the current ones. ok is false at the end.
func (c *Cursor) Next(numbers []uint64) (next uint64, ok bool) {
	if c.Last == 0 && len(numbers) > 0 {
		c.Last = slices.Max(numbers)
	}
	for _, n := range numbers {
		if n > c.Done && n <= c.Last && (!ok || n < next) {
			next, ok = n, true
		}
	}
	c.current = next
	return next, ok
}

// Skip moves past the file that Next has returned last. It returns false if there is none, or if that file is done.
func (c *Cursor) Skip() bool {
	if c.current <= c.Done {
		return false
	}
	c.Done = c.current
	return true
}

// Tables is the set of tables of a Pebble database.
type Tables struct {
	FS     vfs.FS
	Dir    string
	Reader sstable.ReaderOptions
	List   func() ([][]pebble.SSTableInfo, error) // DB.SSTables
}

// numbers returns the numbers of the table files.
func (t Tables) numbers() (numbers []uint64, err error) {
	levels, err := t.List()
	for _, info := range slices.Concat(levels...) {
		numbers = append(numbers, uint64(info.BackingSSTNum))
	}
	return numbers, err
}

// VerifyNext verifies the checksums of all blocks of the next table, without the block cache. more is false if no table
// was left. damage, which names the file, is not nil if the table is damaged. After an error the cursor is unchanged.
func (t Tables) VerifyNext(c *Cursor, pace Pace) (more bool, damage, err error) {
	numbers, err := t.numbers()
	if err != nil {
		return false, nil, err
	}
	number, ok := c.Next(numbers)
	if !ok {
		return false, nil, nil
	}
	path := TablePath(t.FS, t.Dir, number)
	switch f, err := Open(t.FS, path, pace); {
	case errors.Is(err, fs.ErrNotExist):
		damage = err
	case err != nil:
		return false, nil, err
	default:
		damage = VerifyTable(f, t.Reader)
		if err := errors.Join(f.Err(), f.Close()); err != nil {
			return false, nil, err
		}
	}
	if damage != nil {
		damage = fmt.Errorf("%s: %w", path, damage)
		if numbers, err = t.numbers(); err != nil {
			return false, nil, err
		} else if !slices.Contains(numbers, number) { // a compaction has replaced it
			damage = nil
		}
	}
	c.Done = number
	return true, damage, nil
}

// VerifyTable verifies the checksums of all blocks of a table. Unless f.Err is set, an error is damage.
func VerifyTable(f *File, options sstable.ReaderOptions) (err error) {
	defer func() {
		if r := recover(); r != nil { // Pebble trusts a footer whose magic number is right
			err = fmt.Errorf("malformed table: %v", r)
		}
	}()
	filter := bloom.FilterPolicy(1) // without a policy of that name, the reader ignores the filter block
	options.Filters = map[string]sstable.FilterPolicy{filter.Name(): filter}
	r, err := OpenTable(f, options)
	if err != nil {
		return err
	}
	return errors.Join(verifyBlocks(f, r), r.Close())
}

// verifyBlocks verifies the checksums of a table's blocks as they are stored. Reader.ValidateBlockChecksums would also allocate,
// decompress and decode each block, which takes several times as long.
func verifyBlocks(f *File, r *sstable.Reader) error {
	l, err := r.Layout()
	if err != nil {
		return err
	}
	blocks := slices.Concat(l.Index, l.ValueBlock, []block.Handle{l.TopIndex, l.RangeDel, l.RangeKey, l.Properties, l.MetaIndex, l.BlobReferenceIndex})
	for _, h := range l.Data {
		blocks = append(blocks, h.Handle)
	}
	for _, h := range l.Filter {
		blocks = append(blocks, h.Handle)
	}
	slices.SortFunc(blocks, func(a, b block.Handle) int { return cmp.Compare(a.Offset, b.Offset) })
	var stored []byte
	for _, h := range blocks {
		if h.Length == 0 { // the table has no such block
			continue
		}
		if h.Length > uint64(f.size) {
			return fmt.Errorf("the block at offset %d is larger than the file", h.Offset)
		}
		size := int(h.Length) + block.TrailerLen
		stored = slices.Grow(stored[:0], size)[:size]
		if _, err := f.ReadAt(stored, int64(h.Offset)); err != nil {
			return err
		}
		if err := block.ValidateChecksum(r.BlockReader().ChecksumType(), stored, h); err != nil {
			return err
		}
	}
	return nil
}

// TablePath returns the path of a table of the Pebble database in dir.
func TablePath(fs vfs.FS, dir string, number uint64) string {
	return fs.PathJoin(dir, fmt.Sprintf("%06d.sst", number))
}

// OpenTable returns a reader of the file as a table. Closing the reader leaves the file open.
func OpenTable(f *File, options sstable.ReaderOptions) (*sstable.Reader, error) {
	return sstable.NewReader(context.Background(), readable{f}, options)
}

// readable adapts a File to objstorage.Readable. It does not close the File.
type readable struct{ file *File }

func (r readable) ReadAt(_ context.Context, p []byte, offset int64) error {
	_, err := r.file.ReadAt(p, offset)
	return err
}

func (r readable) Close() error { return nil }
func (r readable) Size() int64  { return r.file.size }

func (r readable) NewReadHandle(objstorage.ReadBeforeSize) objstorage.ReadHandle {
	h := objstorage.MakeNoopReadHandle(r)
	return &h
}
