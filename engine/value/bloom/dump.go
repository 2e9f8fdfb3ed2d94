package bloom

import (
	"encoding/binary"
	"errors"
	"math"
)

// BF.SCANDUMP returns a filter as a sequence of chunks, in RedisBloom's format, and BF.LOADCHUNK accepts them in the same order.
// Each chunk has a cursor. The first chunk is a header, with cursor 1. The others hold the concatenated bit arrays of all parts,
// and their cursor is 1 plus the offset at which the chunk ends in that concatenation.

const (
	dumpHeaderSize = 20
	dumpPartSize   = 53
	// maxChunkBytes is the maximum size of a chunk of bits.
	maxChunkBytes = 16 << 20

	// RedisBloom's option flags, as stored in the header chunk.
	optNoRound, optForce64, optNoScaling = 1, 4, 8
	optHasSeed                           = 1 << 31
	defaultSeed                          = 0xc6a4a7935bd1e995
)

// ErrChunk is returned for a chunk that is malformed or does not fit the filter.
var ErrChunk = errors.New("received bad data")

// RedisOptions returns the filter's options as RedisBloom stores them.
func (f *Filter) RedisOptions() uint32 {
	if f.Options&NonScaling != 0 {
		return optNoRound | optForce64 | optNoScaling
	}
	return optNoRound | optForce64
}

// Header returns the header chunk of a dump.
func (f *Filter) Header() []byte {
	b := binary.LittleEndian.AppendUint64(nil, f.Items)
	for _, n := range []uint32{uint32(len(f.Parts)), f.RedisOptions(), f.Growth} {
		b = binary.LittleEndian.AppendUint32(b, n)
	}
	for _, p := range f.Parts {
		for _, n := range []uint64{p.Bytes, p.Bytes * 8, p.Items, math.Float64bits(p.Error), math.Float64bits(p.BitsEach())} {
			b = binary.LittleEndian.AppendUint64(b, n)
		}
		b = binary.LittleEndian.AppendUint32(b, p.Hashes)
		b = append(binary.LittleEndian.AppendUint64(b, p.Capacity), 0)
	}
	return b
}

// Chunk returns the chunk that follows cursor, and its own cursor. next is 0 at the end of the dump.
func (f *Filter) Chunk(cursor int64) (next int64, chunk []byte) {
	next, from, to := f.ChunkRange(cursor)
	if next == 0 {
		return 0, nil
	}
	return next, f.store.Part(from, to)
}

// ChunkRange is like Chunk, but returns the chunk's offsets in the store instead of its bytes.
func (f *Filter) ChunkRange(cursor int64) (next int64, from, to int) {
	if cursor < 1 {
		return 0, 0, 0
	}
	skipped := uint64(cursor - 1)
	for _, p := range f.Parts {
		if skipped < p.Bytes {
			n := min(maxChunkBytes, p.Bytes-skipped)
			return cursor + int64(n), p.bitsOffset + int(skipped), p.bitsOffset + int(skipped+n)
		}
		skipped -= p.Bytes
	}
	return 0, 0, 0
}

// Load creates the filter that a header chunk describes in s, which must be empty. All its bits are clear until LoadBits is called.
func Load(s Store, header []byte) error {
	if len(header) < dumpHeaderSize {
		return ErrChunk
	}
	readUint32 := binary.LittleEndian.Uint32
	n, options := int(readUint32(header[8:])), readUint32(header[12:])
	seed := uint64(defaultSeed)
	if options&optHasSeed != 0 && len(header) >= dumpHeaderSize+8 {
		seed = binary.LittleEndian.Uint64(header[len(header)-8:])
		header = header[:len(header)-8]
	}
	if len(header) != dumpHeaderSize+n*dumpPartSize || seed != defaultSeed {
		return ErrChunk
	}
	var parts []Part
	for b := header[dumpHeaderSize:]; len(b) > 0; b = b[dumpPartSize:] {
		uint64At := func(at int) uint64 { return binary.LittleEndian.Uint64(b[at:]) }
		if uint64At(8) != uint64At(0)*8 || b[52] != 0 {
			return ErrChunk
		}
		parts = append(parts, Part{Bytes: uint64At(0), Items: uint64At(16), Error: math.Float64frombits(uint64At(24)), Hashes: readUint32(b[40:]), Capacity: uint64At(44)})
	}
	_, err := Build(s, binary.LittleEndian.Uint64(header), uint64(options&^optHasSeed), uint64(readUint32(header[16:])), parts)
	return err
}

// Build creates a filter with the given parts in s, which must be empty. All bits are clear, and the caller loads them afterwards.
// options are in RedisBloom's format.
func Build(s Store, items, options, growth uint64, parts []Part) (*Filter, error) {
	if len(parts) == 0 || len(parts) > maxParts || options&^optNoScaling != optNoRound|optForce64 || growth > math.MaxUint32 {
		return nil, ErrChunk
	}
	size, sum, totalHashes := uint64(headerSize), uint64(0), uint32(0)
	for _, p := range parts {
		if p.Bytes == 0 || p.Bytes > MostBytes || p.Hashes == 0 || p.Hashes > maxHashes || !(p.Error > 0 && p.Error < 1) {
			return nil, ErrChunk
		}
		size += partHeaderSize + p.Bytes
		sum += p.Items
		totalHashes += p.Hashes
	}
	if size > MostBytes || sum != items || totalHashes > maxTotalHashes {
		return nil, ErrChunk
	}
	f := &Filter{Growth: uint32(growth), Items: items, store: s}
	if options&optNoScaling != 0 {
		f.Options = NonScaling
	}
	for _, p := range parts {
		f.appendPart(p, max(s.Size(), headerSize))
	}
	return f, nil
}

// LoadBits writes a chunk of bits, given the cursor that Chunk returned with it. The chunk must lie within one part.
func (f *Filter) LoadBits(cursor int64, chunk []byte) error {
	if cursor < 1 || int64(len(chunk)) >= cursor {
		return ErrChunk
	}
	from := uint64(cursor - 1 - int64(len(chunk)))
	for _, p := range f.Parts {
		if from < p.Bytes {
			if uint64(len(chunk)) > p.Bytes-from {
				return ErrChunk
			}
			f.store.Write(p.bitsOffset+int(from), chunk)
			return nil
		}
		from -= p.Bytes
	}
	return ErrChunk
}
