package command

import (
	"fmt"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

var bitOffsetCommands = []Command{{
	Name: "BITRANGEINTARRAY", Arity: -4, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: bitOffsets,
	Group: "bitmap", Since: "8.12.0", Summary: "Returns the offsets of the set or clear bits in a range of a string.",
	Syntax: "key start end [unit{BYTE|BIT}] [LIMIT limit:integer] [zeros{ZEROS}]", Complexity: "O(N)",
}}

// maxBitOffsets limits the number of offsets in a reply of BITRANGEINTARRAY.
const maxBitOffsets = 1 << 20

// bitOffsets implements BITRANGEINTARRAY. In BYTE mode, the reply may exceed LIMIT in order to end at a byte boundary.
func bitOffsets(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var b bitSpan
	if !b.parse(w, args[2:4], false) {
		return
	}
	bit, limit := true, int64(-1)
	for rest := args[4:]; len(rest) > 0; rest = rest[1:] {
		switch {
		case isWord(rest[0], "BYTE"), isWord(rest[0], "BIT"):
			b.inBits = isWord(rest[0], "BIT")
		case isWord(rest[0], "ZEROS"):
			bit = false
		case isWord(rest[0], "LIMIT") && len(rest) > 1:
			var ok bool
			if limit, ok = nonNegativeArg(w, rest[1]); !ok {
				return
			}
			rest = rest[1:]
		default:
			w.Error(reply.Syntax)
			return
		}
	}
	t, ok := lookupForScan(tx, args[1], w)
	if !ok {
		return
	}
	from, to, ok := clampBitRange(b.first, b.last, b.inBits, t.size())
	if !ok || isInvertedRange(b.first, b.last) || limit == 0 {
		w.Array(0)
		return
	}
	var found []uint64
	for p := range t.bitParts(from, to) {
		for first := p.first; p.offset+first <= to && first <= p.last; {
			at := value.FindBit(p.bytes, bit, first, min(p.last, to-p.offset))
			if at < 0 {
				break
			}
			first = uint64(at) + 1
			found = append(found, p.offset+uint64(at))
			if len(found) > maxBitOffsets {
				w.Error(fmt.Sprintf("ERR there are more than %d offsets: use a LIMIT up to that", maxBitOffsets))
				return
			}
			if int64(len(found)) == limit && b.inBits {
				to = p.offset + uint64(at)
			} else if int64(len(found)) == limit {
				to = min(to, (p.offset+uint64(at))|7) // finish the current byte
			}
		}
		if p.offset+p.last >= to {
			break
		}
	}
	tx.StriveMore(len(found))
	w.Array(len(found))
	for _, at := range found {
		w.Int(int64(at))
	}
}
