package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"

	"github.com/larder-db/larder/internal/sys/uncached"
)

// tableLayout is the part of a table's structure that follows its data blocks.
type tableLayout struct {
	blocks    []dataBlock
	filter    block.Handle    // zero if there is none
	deletions []rangeDeletion // in order
}

// dataBlock is an entry of a table's index.
type dataBlock struct {
	block.Handle
	limit []byte // at or above the block's keys, and at or below those of the next block
}

func blockEnd(h block.Handle) int64 { return int64(h.Offset + h.Length + block.TrailerLen) }

// readTableLayout reads and verifies the layout of a table. It reads neither data blocks nor the filter.
func readTableLayout(f *uncached.File) (t tableLayout, err error) {
	defer func() {
		if r := recover(); r != nil { // Pebble trusts a footer whose magic number is right
			err = fmt.Errorf("malformed table: %v", r)
		}
	}()
	reader, err := uncached.OpenTable(f, tableReaderOptions())
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	layout, err := reader.Layout()
	if err != nil {
		return t, err
	}
	if !layout.Format.BlockColumnar() || len(layout.ValueBlock) > 0 || layout.BlobReferenceIndex.Length > 0 {
		return t, errNotMergeable
	}
	if len(layout.Filter) > 0 {
		t.filter = layout.Filter[0].Handle
	}
	var buffers blockReader
	for _, h := range layout.Index {
		if t.blocks, err = appendDataBlocks(t.blocks, f, h, &buffers); err != nil {
			return t, err
		}
	}
	spans, err := reader.NewRawRangeDelIter(context.Background(), block.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || spans == nil {
		return t, err
	}
	defer spans.Close()
	span, err := spans.First()
	for ; span != nil && err == nil; span, err = spans.Next() {
		t.deletions = append(t.deletions, rangeDeletion{Range{bytes.Clone(span.Start), bytes.Clone(span.End)}, span.LargestSeqNum()})
	}
	return t, err
}

// appendDataBlocks appends the entries of an index block.
func appendDataBlocks(blocks []dataBlock, f *uncached.File, index block.Handle, r *blockReader) ([]dataBlock, error) {
	var iter colblk.IndexIter
	data, err := r.readFrom(f, index)
	if err == nil {
		err = iter.Init(comparer, data, block.NoTransforms)
	}
	if err != nil {
		return nil, err
	}
	for ok := iter.First(); ok; ok = iter.Next() {
		h, err := iter.BlockHandleWithProperties()
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, dataBlock{h.Handle, bytes.Clone(iter.Separator())})
	}
	return blocks, nil
}

// readFrom reads, verifies and decompresses a block into the buffers of r.
func (r *blockReader) readFrom(f *uncached.File, h block.Handle) ([]byte, error) {
	r.stored = resize(r.stored, h.Length+block.TrailerLen)
	if _, err := f.ReadAt(r.stored, int64(h.Offset)); err != nil {
		return nil, err
	}
	return r.decode(h, math.MaxUint32)
}
