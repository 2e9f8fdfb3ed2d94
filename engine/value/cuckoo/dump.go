package cuckoo

import (
	"encoding/binary"

	"github.com/larder-db/larder/engine/value"
)

// CF.SCANDUMP returns a filter as a sequence of chunks, in RedisBloom's format, and CF.LOADCHUNK accepts them in the same order.
// Each chunk has a cursor. The first chunk is a header, with cursor 1. The others hold the concatenated buckets of all parts, and
// their cursor is 1 plus the offset at which the chunk ends in that concatenation.

const (
	dumpHeaderSize = 38
	// maxChunkBytes is the maximum size of a chunk of buckets.
	maxChunkBytes = 16 << 20
)

// Header returns the header chunk of a dump.
func (f *Filter) Header() []byte {
	var b []byte
	for _, n := range []uint64{f.Items, f.Buckets, f.Removed, uint64(len(f.Parts))} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	for _, n := range []uint16{f.BucketSize, f.Iterations, f.Expansion} {
		b = binary.LittleEndian.AppendUint16(b, n)
	}
	return b
}

// Load creates the filter that a header chunk describes in s, which must be empty. Its buckets are empty until LoadBuckets is
// called.
func Load(s value.Store, header []byte) error {
	if len(header) != dumpHeaderSize {
		return ErrDamaged
	}
	uint64Field := func(i int) uint64 { return binary.LittleEndian.Uint64(header[8*i:]) }
	uint16Field := func(i int) uint16 { return binary.LittleEndian.Uint16(header[32+2*i:]) }
	_, err := Create(s, Shape{uint64Field(1), uint16Field(0), uint16Field(1), uint16Field(2)}, int(min(uint64Field(3), MostParts+1)), uint64Field(0), uint64Field(2))
	return err
}

// ChunkRange is like Chunk, but returns the chunk's offsets in the store instead of its bytes.
func (f *Filter) ChunkRange(cursor int64) (next int64, from, to int) {
	if cursor < 1 || cursor > int64(f.end()-headerSize) {
		return 0, 0, 0
	}
	from, to = headerSize+int(cursor-1), f.end()
	for _, p := range f.Parts {
		if p.offset > from {
			to = p.offset
			break
		}
	}
	to = min(to, from+maxChunkBytes)
	return cursor + int64(to-from), from, to
}

// LoadBuckets writes a chunk of buckets, given the cursor that Chunk returned with it.
func (f *Filter) LoadBuckets(cursor int64, chunk []byte) error {
	if len(chunk) == 0 || cursor-1 > int64(f.end()-headerSize) || cursor-1 < int64(len(chunk)) {
		return ErrDamaged
	}
	f.store.Write(headerSize+int(cursor-1)-len(chunk), chunk)
	return nil
}

// Bytes returns the buckets of part i.
func (f *Filter) Bytes(i int) []byte { return f.store.Part(f.BytesRange(i)) }

// BytesRange returns the offsets of Bytes in the store.
func (f *Filter) BytesRange(i int) (from, to int) {
	p := &f.Parts[i]
	return p.offset, p.offset + int(p.Buckets)*int(f.BucketSize)
}
