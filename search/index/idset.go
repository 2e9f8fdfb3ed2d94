package index

import (
	"encoding/binary"
	"math/bits"
)

// A set of IDs is stored in chunks of chunkIDs consecutive IDs, so that one change rewrites at most chunkBytes. A sparse
// chunk is an array of 16-bit offsets. A chunk of exactly chunkBytes is a bitmap. Both are little-endian.
const (
	chunkIDs   = 4096
	chunkBytes = chunkIDs / 8
)

// chunk is the decoded form of a chunk.
type chunk [chunkIDs / 64]uint64

func (c *chunk) set(id uint32, member bool) {
	word, bit := &c[id%chunkIDs/64], uint64(1)<<(id%64)
	if member {
		*word |= bit
	} else {
		*word &^= bit
	}
}

// append encodes the chunk. An empty chunk has no bytes.
func (c *chunk) append(b []byte) []byte {
	n := 0
	for _, word := range c {
		n += bits.OnesCount64(word)
	}
	for i, word := range c {
		if 2*n >= chunkBytes {
			b = binary.LittleEndian.AppendUint64(b, word)
			continue
		}
		for ; word != 0; word &= word - 1 {
			b = binary.LittleEndian.AppendUint16(b, uint16(64*i+bits.TrailingZeros64(word)))
		}
	}
	return b
}

func (c *chunk) decode(b []byte) {
	if len(b) == chunkBytes {
		for i := range c {
			c[i] = binary.LittleEndian.Uint64(b[8*i:])
		}
		return
	}
	for ; len(b) >= 2; b = b[2:] {
		c.set(uint32(binary.LittleEndian.Uint16(b)), true)
	}
}

// appendChunkIDs appends the IDs of the encoded chunk with the given number, in ascending order.
func appendChunkIDs(ids []uint32, number uint32, b []byte) []uint32 {
	first := number * chunkIDs
	if len(b) != chunkBytes {
		for ; len(b) >= 2; b = b[2:] {
			ids = append(ids, first+uint32(binary.LittleEndian.Uint16(b)))
		}
		return ids
	}
	for ; len(b) > 0; b, first = b[8:], first+64 {
		for word := binary.LittleEndian.Uint64(b); word != 0; word &= word - 1 {
			ids = append(ids, first+uint32(bits.TrailingZeros64(word)))
		}
	}
	return ids
}
