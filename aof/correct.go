package aof

import (
	"encoding/binary"
	"hash/crc32"
	"math/bits"
	"slices"
)

// CRC-32C locates a single flipped bit. Other damage looks like such a bit with a probability of 2^-32 for each bit that
// the checksum covers. That is small enough to correct headers, begin records and timestamps, but not the data of entries.

// locateFlippedBit returns the position of the one bit in size bytes that changes their CRC-32C by difference.
func locateFlippedBit(size int, difference uint32) (bit int, ok bool) {
	effect := uint32(1)
	for bit = 8*size - 1; bit >= 0; bit-- {
		if effect = effect>>1 ^ crc32.Castagnoli&-(effect&1); effect == difference {
			return bit, true
		}
	}
	return 0, false
}

// correctBit changes the one bit in data or in its stored checksum that makes them agree, and reports whether there is
// such a bit. computed is the checksum of data.
func correctBit(data, stored []byte, computed uint32) bool {
	difference := binary.LittleEndian.Uint32(stored) ^ computed
	if bits.OnesCount32(difference) == 1 {
		binary.LittleEndian.PutUint32(stored, computed)
		return true
	}
	bit, ok := locateFlippedBit(len(data), difference)
	if ok {
		data[bit/8] ^= 1 << (bit % 8)
	}
	return ok
}

// correctHeader returns a copy of a record header in which one bit is corrected, or nil.
func correctHeader(header []byte, offset int64, incarnation uint64) []byte {
	header = slices.Clone(header)
	if !correctBit(header[4:], header, headerCRC(header, offset, incarnation)) {
		return nil
	}
	return header
}

// correction is the original content of a part of a segment. Open writes it back.
type correction struct {
	segment *segment
	offset  int64
	bytes   []byte
}

func (c correction) write() error {
	if _, err := c.segment.file.WriteAt(c.bytes, c.offset); err != nil {
		return c.segment.damage(c.offset, "a flipped bit cannot be corrected: "+err.Error())
	}
	return c.segment.file.SyncData()
}
