package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// FindMetas yields the meta records in the tables of the store in dir, the recent ones mostly first. It neither opens nor changes the store,
// which may be in use. It skips unreadable tables, and a record may be that of a checkpoint that was never committed.
func FindMetas(fs vfs.FS, dir string) iter.Seq[Meta] {
	return func(yield func(Meta) bool) {
		names, _ := fs.List(dir) // without a directory there are no tables
		slices.Sort(names)
		for _, name := range slices.Backward(names) {
			if filepath.Ext(name) != ".sst" {
				continue
			}
			if m, ok, err := readTableMeta(fs, fs.PathJoin(dir, name)); ok && err == nil && !yield(m) {
				return
			}
		}
	}
}

// readTableMeta reads the meta record of one table; ok is false if it has none.
func readTableMeta(fs vfs.FS, path string) (m Meta, ok bool, err error) {
	defer func() {
		if r := recover(); r != nil { // Pebble trusts a footer whose magic number is right
			err = fmt.Errorf("malformed table: %v", r)
		}
	}()
	file, err := fs.Open(path)
	if err != nil {
		return m, false, err
	}
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return m, false, errors.Join(err, file.Close())
	}
	reader, err := sstable.NewReader(context.Background(), readable, tableReaderOptions())
	if err != nil {
		return m, false, errors.Join(err, readable.Close())
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	it, err := reader.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return m, false, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	record := it.SeekGE(metaKey, 0)
	if record == nil || !bytes.Equal(record.K.UserKey, metaKey) {
		return m, false, nil
	}
	value, _, err := record.Value(nil)
	if err == nil {
		m, err = decodeMeta(value)
	}
	return m, true, err
}
