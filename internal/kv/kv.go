// Package kv puts Pebble's databases, iterators, batches and caches behind types that do not expose their fields.
//
// Its purpose is a shorter build. The compiler loads every type that a package can reach through the fields and method
// signatures of the types that it uses, exported or not, and compiles the methods of all generic types among them again. From
// a *pebble.DB or a *pebble.Iterator it reaches about 300 such methods, which cost each importing package seconds.
//
// A type that other packages use must therefore hold the types of this package instead of Pebble's, and only functions, not
// methods, may name Pebble's in their signatures.
package kv

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// Iterator is the part of *pebble.Iterator that Larder uses.
type Iterator interface {
	First() bool
	Last() bool
	Next() bool
	Prev() bool
	SeekGE(key []byte) bool
	SeekPrefixGE(key []byte) bool
	SeekGEWithLimit(key, limit []byte) pebble.IterValidityState
	SetBounds(lower, upper []byte)
	Valid() bool
	Key() []byte
	Value() []byte
	ValueAndErr() ([]byte, error)
	Error() error
	Close() error
}

// Reader is a database, a snapshot or an indexed batch, like pebble.Reader.
type Reader interface {
	Get(key []byte) (value []byte, closer io.Closer, err error)
	NewIter(*pebble.IterOptions) (Iterator, error)
	Close() error
}

// Batch is the part of *pebble.Batch that Larder uses. Only an indexed batch can be read.
type Batch interface {
	Reader
	Set(key, value []byte, o *pebble.WriteOptions) error
	Merge(key, value []byte, o *pebble.WriteOptions) error
	Delete(key []byte, o *pebble.WriteOptions) error
	DeleteSized(key []byte, valueSize uint32, o *pebble.WriteOptions) error
	DeleteRange(start, end []byte, o *pebble.WriteOptions) error
	Apply(other Batch, o *pebble.WriteOptions) error
	Len() int
	Commit(*pebble.WriteOptions) error
}

// DB is the part of *pebble.DB that Larder uses.
type DB interface {
	Reader
	NewSnapshot() Reader
	NewBatch() Batch
	NewIndexedBatch() Batch
	Delete(key []byte, o *pebble.WriteOptions) error
	Ingest(ctx context.Context, paths []string) error
	// Replace ingests tables, and atomically removes all older records of the span.
	Replace(ctx context.Context, paths []string, span pebble.KeyRange) error
	Flush() error
	AsyncFlush() (<-chan struct{}, error)
	Compact(ctx context.Context, start, end []byte, parallelize bool) error
	Checkpoint(dir string, options ...pebble.CheckpointOption) error
	SSTables(options ...pebble.SSTablesOption) ([][]pebble.SSTableInfo, error)
	EstimateDiskUsage(start, end []byte) (uint64, error)
	Metrics() *pebble.Metrics
}

// Open is pebble.Open.
func Open(dir string, o *pebble.Options) (DB, error) {
	db, err := pebble.Open(dir, o)
	if err != nil {
		return nil, err
	}
	return database{db}, nil
}

// The adapters consist of one pointer each, so an interface holds them without an allocation.
type (
	database struct{ *pebble.DB }
	snapshot struct{ *pebble.Snapshot }
	batch    struct{ *pebble.Batch }
)

// NewIter implements Reader.
func (d database) NewIter(o *pebble.IterOptions) (Iterator, error) { return iterator(d.DB.NewIter(o)) }

// NewSnapshot implements DB.
func (d database) NewSnapshot() Reader { return snapshot{d.DB.NewSnapshot()} }

// NewBatch implements DB.
func (d database) NewBatch() Batch { return batch{d.DB.NewBatch()} }

// NewIndexedBatch implements DB.
func (d database) NewIndexedBatch() Batch { return batch{d.DB.NewIndexedBatch()} }

// Replace implements DB.
func (d database) Replace(ctx context.Context, paths []string, span pebble.KeyRange) error {
	_, err := d.IngestAndExcise(ctx, paths, nil, nil, span)
	return err
}

// NewIter implements Reader.
func (s snapshot) NewIter(o *pebble.IterOptions) (Iterator, error) {
	return iterator(s.Snapshot.NewIter(o))
}

// NewIter implements Reader.
func (b batch) NewIter(o *pebble.IterOptions) (Iterator, error) { return iterator(b.Batch.NewIter(o)) }

// Apply implements Batch.
func (b batch) Apply(other Batch, o *pebble.WriteOptions) error {
	return b.Batch.Apply(other.(batch).Batch, o)
}

// iterator keeps a nil pointer from becoming an interface that is not nil.
func iterator(it *pebble.Iterator, err error) (Iterator, error) {
	if err != nil {
		return nil, err
	}
	return it, nil
}

// Caches holds a block cache and a cache of open tables. In the zero value both are nil.
type Caches struct{ blocks, tables any }

// WrapCaches hides the two caches. Either may be nil.
func WrapCaches(blocks *pebble.Cache, tables *pebble.FileCache) Caches { return Caches{blocks, tables} }

// BlockBytes returns the bytes that the block cache holds.
func (c Caches) BlockBytes() int64 {
	blocks, _ := UnwrapCaches(c)
	return blocks.Size()
}

// UnwrapCaches returns the arguments of WrapCaches.
func UnwrapCaches(c Caches) (blocks *pebble.Cache, tables *pebble.FileCache) {
	blocks, _ = c.blocks.(*pebble.Cache)
	tables, _ = c.tables.(*pebble.FileCache)
	return blocks, tables
}
