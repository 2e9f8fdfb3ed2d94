package cuckoo

import (
	"encoding/binary"

	"github.com/larder-db/larder/engine/value"
)

// CF.SCANDUMP gives a filter out in chunks: first a header with the number 1, then the buckets of all parts one after the other, each chunk with the
// number of bytes up to its end, and one. CF.LOADCHUNK takes them in the same order. The layout is RedisBloom's.

const (
	chunkHeader = 38
	// chunkBytes is how long a chunk of buckets is, at most.
	chunkBytes = 16 << 20
)

// Header is the first chunk.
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

// Load makes a filter without items of a first chunk, in an empty store.
func Load(s value.Store, header []byte) error {
	if len(header) != chunkHeader {
		return ErrDamaged
	}
	long := func(i int) uint64 { return binary.LittleEndian.Uint64(header[8*i:]) }
	short := func(i int) uint16 { return binary.LittleEndian.Uint16(header[32+2*i:]) }
	_, err := Create(s, Shape{long(1), short(0), short(1), short(2)}, int(min(long(3), MostParts+1)), long(0), long(2))
	return err
}

// Chunk returns the buckets that follow a number, and the next number; 0: there are no more. A chunk ends where a part does.
func (f *Filter) Chunk(number int64) (next int64, chunk []byte) {
	next, from, to := f.ChunkRange(number)
	if next == 0 {
		return 0, nil
	}
	return next, f.store.Part(from, to)
}

// ChunkRange is Chunk, which returns the chunk's offsets in the store.
func (f *Filter) ChunkRange(number int64) (next int64, from, to int) {
	if number < 1 || number > int64(f.end()-headerSize) {
		return 0, 0, 0
	}
	from, to = headerSize+int(number-1), f.end()
	for _, p := range f.Parts {
		if p.at > from {
			to = p.at
			break
		}
	}
	to = min(to, from+chunkBytes)
	return number + int64(to-from), from, to
}

// LoadBuckets writes a chunk of buckets, whose number is that of its end.
func (f *Filter) LoadBuckets(number int64, chunk []byte) error {
	if len(chunk) == 0 || number-1 > int64(f.end()-headerSize) || number-1 < int64(len(chunk)) {
		return ErrDamaged
	}
	f.store.Write(headerSize+int(number-1)-len(chunk), chunk)
	return nil
}

// Bytes are the buckets of the i-th part.
func (f *Filter) Bytes(i int) []byte { return f.store.Part(f.BytesRange(i)) }

// BytesRange returns the offsets of Bytes in the store.
func (f *Filter) BytesRange(i int) (from, to int) {
	p := &f.Parts[i]
	return p.at, p.at + int(p.Buckets)*int(f.BucketSize)
}
