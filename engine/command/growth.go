package command

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"

	"github.com/larder-db/larder/engine/value/collection"
	"github.com/larder-db/larder/engine/value/rdb"
)

// Growth describes the size of a write's result where that is not the size of its arguments. Sessions use the estimate to hold back
// further writes. The bound on an entry's memory does not depend on it (keyspace/bounds.go).
type Growth uint8

const (
	GrowsByArgs    Growth = iota
	GrowsByKeys           // what its keys hold together
	GrowsToOffset         // a position in a string; what the string has already does not grow
	GrowsByPayload        // what was compressed
	GrowsByScript         // what a script does
)

// UnknownGrowth is more than any memory has.
const UnknownGrowth = math.MaxInt64 / 4

// mostInflation is how many times as long LZF's shortest code (3 bytes) makes a text at most.
const mostInflation = 264 / 3

// Growth is how many bytes a write may add to memory beside its arguments, without what its keys hold.
func (c *Command) Growth(args [][]byte) int64 {
	switch c.Grows {
	case GrowsToOffset:
		if at := c.Offset(args); at <= collection.LargeString {
			return at
		}
		return min(int64(len(args))*pieceRoom, MaxString)
	case GrowsByPayload:
		return inflated(args[3])
	case GrowsByKeys:
		if c.Name == "SORT" && c.Copies(args) && contains(args, "GET") { // an element of the result may be any other key's value
			return UnknownGrowth
		}
	}
	return 0
}

// Copies returns whether the result may be as large as what the write's keys hold.
func (c *Command) Copies(args [][]byte) bool {
	return c.Grows == GrowsByKeys && (!c.Gets || contains(args, "STORE") || contains(args, "STOREDIST")) // SORT and GEORADIUS may only read
}

func contains(args [][]byte, word string) bool {
	for _, a := range args {
		if bytes.EqualFold(a, []byte(word)) {
			return true
		}
	}
	return false
}

// pieceRoom is what a write to a long string takes at most beside its data: such a string is stored in pieces, without those that are all zero.
const pieceRoom = 16 << 10

// Offset is the largest position, in bytes, that a write to a string names (GrowsToOffset).
func (c *Command) Offset(args [][]byte) (most int64) {
	switch c.Name {
	case "SETRANGE":
		most, _ = strconv.ParseInt(string(args[2]), 10, 64)
	case "SETBIT":
		most, _ = strconv.ParseInt(string(args[2]), 10, 64)
		most /= 8
	case "BITFIELD": // … type offset …: an offset of #n is n times the type's width
		for i, a := range args[2:] {
			a, times := bytes.CutPrefix(a, []byte("#"))
			n, _ := strconv.ParseInt(string(a), 10, 64)
			if times {
				n = min(n, UnknownGrowth/64) * bitWidth(args[1+i])
			}
			most = max(most, n/8)
		}
	}
	return min(max(most, 0), MaxString)
}

// bitWidth is the width of a type like u8; 64, the most, for anything else.
func bitWidth(kind []byte) int64 {
	if n, err := strconv.ParseInt(string(kind[min(1, len(kind)):]), 10, 64); err == nil && n > 0 && n < 64 {
		return n
	}
	return 64
}

// inflated is how long what DUMP has made of a value may become. A bitmap and a compressed string say it; of others the most is taken that can be.
func inflated(payload []byte) int64 {
	const lzf = 0xc3
	if len(payload) < 16 {
		return 0
	}
	if n := rdb.BitmapBytes(payload); n > 0 {
		return n
	}
	if payload[0] == 0 && payload[1] != lzf {
		return 0
	}
	if payload[0] == 0 {
		_, rest := rdbLength(payload[2:])
		n, _ := rdbLength(rest)
		return n
	}
	if bytes.IndexByte(payload, lzf) < 0 {
		return 0
	}
	return int64(len(payload)) * mostInflation
}

// rdbLength reads a length as Redis's files have it; 0 if there is none.
func rdbLength(b []byte) (n int64, rest []byte) {
	switch {
	case len(b) < 10:
	case b[0]>>6 == 0:
		return int64(b[0]), b[1:]
	case b[0]>>6 == 1:
		return int64(b[0]&0x3f)<<8 | int64(b[1]), b[2:]
	case b[0] == 0x80:
		return int64(binary.BigEndian.Uint32(b[1:])), b[5:]
	}
	return 0, nil
}
