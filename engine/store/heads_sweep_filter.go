package store

import (
	"encoding/binary"
	"math/bits"
)

// Pebble's Bloom filters hash a key for each probe of a filter, and wait for each miss of the CPU cache. A sweep probes a dozen filters
// with the same keys, so it first narrows its lookups here. The format is that of RocksDB's full filters: lines of 64 bytes, the number
// of bits per key in one byte, and the number of lines in four.

const (
	filterLineSize    = 64
	filterTrailerSize = 5
	narrowingProbes   = 3 // they exclude seven of eight absent keys
)

// filterHash is the hash that the tables' filters use for a prefix.
func filterHash(prefix []byte) uint32 {
	const seed, multiplier = 0xbc9f1d34, 0xc6a4a793
	h := seed ^ uint32(len(prefix))*multiplier
	for ; len(prefix) >= 4; prefix = prefix[4:] {
		h = (h + binary.LittleEndian.Uint32(prefix)) * multiplier
		h ^= h >> 16
	}
	if len(prefix) == 0 {
		return h
	}
	for i, b := range prefix {
		h += uint32(int8(b)) << (8 * i)
	}
	h *= multiplier
	return h ^ h>>24
}

// narrowByFilter removes from lookups, in place, most of those that a filter excludes. hashes has the filterHash of each lookup.
func narrowByFilter(filter []byte, hashes []uint32, lookups []int32) []int32 {
	size := len(filter) - filterTrailerSize
	if size <= 0 || filter[size] < narrowingProbes {
		return lookups
	}
	lines := binary.LittleEndian.Uint32(filter[size+1:])
	if int(lines)*filterLineSize != size {
		return lookups
	}
	kept := 0
	for _, i := range lookups { // without a branch on the filter's bits, the cache misses overlap
		h := hashes[i]
		line, delta, isSet := filter[int(h%lines)*filterLineSize:][:filterLineSize], bits.RotateLeft32(h, 15), byte(1)
		for range narrowingProbes {
			isSet &= line[h/8%filterLineSize] >> (h % 8)
			h += delta
		}
		lookups[kept] = i
		kept += int(isSet)
	}
	return lookups[:kept]
}
