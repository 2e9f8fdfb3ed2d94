package store

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// bytesPerSync is the interval at which a table is flushed while it is written, so that its final sync is short.
const bytesPerSync = 512 << 10

// tableWriter is the part of *sstable.Writer that the store uses. Package kv explains why it is an interface.
type tableWriter interface {
	Set(key, value []byte) error
	Delete(key []byte) error
	DeleteRange(start, end []byte) error
	EstimatedSize() uint64
	Close() error
}

type pebbleTableWriter struct{ *sstable.Writer }

// EstimatedSize implements tableWriter.
func (w pebbleTableWriter) EstimatedSize() uint64 { return w.Raw().EstimatedSize() }

// newTableWriter starts a table in f, with a Bloom filter of the given number of bits per key.
type newTableWriter func(f vfs.File, filterBits int) tableWriter

// tableWriters returns the constructor of writers whose tables a database with the given options can ingest.
func tableWriters(db *pebble.Options) newTableWriter {
	db.EnsureDefaults()
	base := db.MakeWriterOptions(0, formatVersion.MaxTableFormat())
	base.DisableValueBlocks = true
	return func(f vfs.File, filterBits int) tableWriter {
		o := base
		o.FilterPolicy = bloom.FilterPolicy(filterBits)
		return pebbleTableWriter{sstable.NewWriter(objstorageprovider.NewFileWritable(f), o)}
	}
}

// tables writes a sorted run of records, split into tables of about size bytes. Each table is synced when it is closed, because
// an ingestion syncs only the version edit, not the tables' contents.
type tables struct {
	fs    vfs.FS
	dir   string
	size  uint64
	drops drops

	newWriter  newTableWriter
	filterBits int // per key
	// limitOf returns the stored key before which a table with the given first key ends, or nil. It is optional.
	limitOf func(start []byte) []byte

	bytes  int64 // approximate size of the closed tables
	paths  []string
	writer tableWriter
	limit  []byte // of the open table
	last   []byte // the stored key that was written last

	unmeasured uint64 // bytes of the records since isFull last estimated the size
}

// set writes a record. Stored keys must be strictly ascending across calls of set and remove.
func (t *tables) set(stored, value []byte) error {
	if err := t.advance(stored); err != nil {
		return err
	}
	t.unmeasured += uint64(len(value))
	return t.writer.Set(stored, value)
}

// remove writes a tombstone.
func (t *tables) remove(stored []byte) error {
	if err := t.advance(stored); err != nil {
		return err
	}
	return t.writer.Delete(stored)
}

// advance checks the order of the next stored key, and ensures that a table is open for it. It starts a new table when the
// current one reaches its size or its key limit.
func (t *tables) advance(stored []byte) error {
	if bytes.Compare(stored, t.last) <= 0 {
		return fmt.Errorf("store: records out of order: %x after %x", stored, t.last)
	}
	t.last = append(t.last[:0], stored...)
	t.unmeasured += uint64(len(stored))
	var err error
	switch {
	case t.writer == nil:
	case t.limit != nil && stored[0] == kindKeys && bytes.Compare(stored, t.limit) >= 0:
		err = t.closeTable(t.limit)
	case t.isFull():
		err = t.closeTable(stored)
	}
	if err != nil || t.writer != nil {
		return err
	}
	if t.limitOf != nil {
		t.limit = t.limitOf(stored)
	}
	path := t.fs.PathJoin(t.dir, fmt.Sprintf("%06d.sst", len(t.paths)))
	f, err := t.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("store: create a table: %w", err)
	}
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: bytesPerSync})
	t.paths = append(t.paths, path)
	t.writer = t.newWriter(f, t.filterBits)
	return nil
}

// isFull reports whether the open table has reached its size. The estimate is too costly to repeat for each record.
func (t *tables) isFull() bool {
	if t.unmeasured < t.size/1024 {
		return false
	}
	t.unmeasured = 0
	return t.writer.EstimatedSize() >= t.size
}

// closeTable writes all range deletions below bound to the open table, and closes the table.
func (t *tables) closeTable(bound []byte) error {
	w := t.writer
	t.writer = nil
	t.bytes += int64(w.EstimatedSize())
	err := t.drops.takeBelow(bound, w.DeleteRange)
	if closeErr := w.Close(); err == nil {
		err = closeErr
	}
	if err != nil {
		return fmt.Errorf("store: write %s: %w", t.paths[len(t.paths)-1], err)
	}
	return nil
}

// finish writes the remaining range deletions to the last table, and closes it.
func (t *tables) finish() error { return t.closeTable([]byte{kindAbove}) }

// discard closes the open table, if any, and removes all tables.
func (t *tables) discard() error {
	if t.writer != nil {
		_ = t.writer.Close() // the file is removed below
		t.writer = nil
	}
	var first error
	for _, path := range t.paths {
		if err := t.fs.Remove(path); err != nil && !isNotExist(err) && first == nil {
			first = fmt.Errorf("store: remove a table of an aborted change: %w", err)
		}
	}
	t.paths = nil
	return first
}
