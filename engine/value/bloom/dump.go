package bloom

import (
	"encoding/binary"
	"errors"
	"math"
)

// BF.SCANDUMP gives a filter out in chunks: first a header with the number 1, then the bits of all parts one after the other, each chunk with the
// number of bytes up to its end, and one. BF.LOADCHUNK takes them in the same order. The layout is RedisBloom's.

const (
	chunkHeader = 20
	chunkPart   = 53
	// chunkBytes is how long a chunk of bits is, at most.
	chunkBytes = 16 << 20

	// Options in a chunk.
	notRounded, force64, notScaling = 1, 4, 8
	withSeed                        = 1 << 31
	usualSeed                       = 0xc6a4a7935bd1e995
)

// ErrChunk says that a chunk does not fit.
var ErrChunk = errors.New("received bad data")

// RedisOptions are the filter's options as RedisBloom stores them.
func (f *Filter) RedisOptions() uint32 {
	if f.Options&NonScaling != 0 {
		return notRounded | force64 | notScaling
	}
	return notRounded | force64
}

// Header is the first chunk.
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

// Chunk returns the bits that follow a number, and the next number; 0: there are no more.
func (f *Filter) Chunk(number int64) (next int64, chunk []byte) {
	next, from, to := f.ChunkRange(number)
	if next == 0 {
		return 0, nil
	}
	return next, f.store.Part(from, to)
}

// ChunkRange is Chunk, which returns the chunk's offsets in the store.
func (f *Filter) ChunkRange(number int64) (next int64, from, to int) {
	if number < 1 {
		return 0, 0, 0
	}
	skipped := uint64(number - 1)
	for _, p := range f.Parts {
		if skipped < p.Bytes {
			n := min(chunkBytes, p.Bytes-skipped)
			return number + int64(n), p.at + int(skipped), p.at + int(skipped+n)
		}
		skipped -= p.Bytes
	}
	return 0, 0, 0
}

// Load makes a filter without bits of a first chunk, in an empty store.
func Load(s Store, header []byte) error {
	if len(header) < chunkHeader {
		return ErrChunk
	}
	number := binary.LittleEndian.Uint32
	n, options := int(number(header[8:])), number(header[12:])
	seed := uint64(usualSeed)
	if options&withSeed != 0 && len(header) >= chunkHeader+8 {
		seed = binary.LittleEndian.Uint64(header[len(header)-8:])
		header = header[:len(header)-8]
	}
	if len(header) != chunkHeader+n*chunkPart || seed != usualSeed {
		return ErrChunk
	}
	var parts []Part
	for b := header[chunkHeader:]; len(b) > 0; b = b[chunkPart:] {
		long := func(at int) uint64 { return binary.LittleEndian.Uint64(b[at:]) }
		if long(8) != long(0)*8 || b[52] != 0 {
			return ErrChunk
		}
		parts = append(parts, Part{Bytes: long(0), Items: long(16), Error: math.Float64frombits(long(24)), Hashes: number(b[40:]), Capacity: long(44)})
	}
	_, err := Build(s, binary.LittleEndian.Uint64(header), uint64(options&^withSeed), uint64(number(header[16:])), parts)
	return err
}

// Build makes a filter of parts whose bits follow, in an empty store. The options are RedisBloom's.
func Build(s Store, items, options, growth uint64, parts []Part) (*Filter, error) {
	if len(parts) == 0 || len(parts) > mostParts || options&^notScaling != notRounded|force64 || growth > math.MaxUint32 {
		return nil, ErrChunk
	}
	size, sum, work := uint64(headerSize), uint64(0), uint32(0)
	for _, p := range parts {
		if p.Bytes == 0 || p.Bytes > MostBytes || p.Hashes == 0 || p.Hashes > mostHashes || !(p.Error > 0 && p.Error < 1) {
			return nil, ErrChunk
		}
		size += partHeader + p.Bytes
		sum += p.Items
		work += p.Hashes
	}
	if size > MostBytes || sum != items || work > mostWork {
		return nil, ErrChunk
	}
	f := &Filter{Growth: uint32(growth), Items: items, store: s}
	if options&notScaling != 0 {
		f.Options = NonScaling
	}
	for _, p := range parts {
		f.add(p, max(s.Size(), headerSize))
	}
	return f, nil
}

// LoadBits writes a chunk of bits, whose number is that of its end.
func (f *Filter) LoadBits(number int64, chunk []byte) error {
	if number < 1 || int64(len(chunk)) >= number {
		return ErrChunk
	}
	from := uint64(number - 1 - int64(len(chunk)))
	for _, p := range f.Parts {
		if from < p.Bytes {
			if uint64(len(chunk)) > p.Bytes-from {
				return ErrChunk
			}
			f.store.Write(p.at+int(from), chunk)
			return nil
		}
		from -= p.Bytes
	}
	return ErrChunk
}
