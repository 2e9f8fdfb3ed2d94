package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// bitmapCommands operate on the bits of strings. BITFIELD is implemented in bitmaps_field.go, and BITOP in
// bitmaps_combine.go.
var bitmapCommands = []Command{
	{
		Name: "BITCOUNT", Arity: -2, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: bitCount, Traits: copiesElements,
		Group: "bitmap", Since: "2.6.0", Summary: "Counts the set bits in a string or in a range of it.",
		Syntax: "key [range(start [end-unit-block(end [unit{BYTE|BIT}@7.0.0])])]", Complexity: "O(N)",
	},
	{
		Name: "BITFIELD", Arity: -2, Flags: Write | DenyOOM, Grows: GrowsToOffset, Do: bitField,
		variableUse: bitFieldKeyUse, offset: bitFieldOffset, record: verbatim,
		Keys: []KeySpec{{
			First: 1, Last: 1, Step: 1, Use: RW | Access | Update | VariableFlags,
			Notes: "This command allows both access and modification of the key",
		}},
		Group: "bitmap", Since: "3.2.0", Summary: "Gets, sets and increments integer fields at bit offsets in a string.",
		Syntax: "key [operation{GET encoding_offset(encoding offset)|write([OVERFLOW wrap_sat_fail{WRAP|SAT|FAIL}] write_operation{SET encoding_offset_value(encoding offset value:integer)|INCRBY encoding_offset_increment(encoding offset increment)})}...]", Complexity: "O(N)",
	},
	{
		Name: "BITFIELD_RO", Arity: -2, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: bitFieldRO,
		Group: "bitmap", Since: "6.0.0", Summary: "Gets integer fields at bit offsets in a string. Read-only variant of BITFIELD.",
		Syntax: "key [GET... encoding_offset(encoding offset)]", Complexity: "O(N)",
	},
	{
		Name: "BITOP", Arity: -4, Flags: Write | DenyOOM, Grows: GrowsByKeys, Do: bitOp,
		Keys: []KeySpec{
			{First: 2, Last: 2, Step: 1, Use: OW | Update},
			{First: 3, Last: -1, Step: 1, Use: RO | Access},
		},
		Group: "bitmap", Since: "2.6.0", Summary: "Applies a bitwise operation to strings and stores the result.",
		Syntax: "operation destkey key...", Complexity: "O(N)",
	},
	{
		Name: "BITPOS", Arity: -3, Flags: ReadOnly, Keys: oneKey(RO | Access), Do: bitPos, Traits: copiesElements,
		Group: "bitmap", Since: "2.8.7", Summary: "Returns the offset of the first set or clear bit in a string.",
		Syntax: "key bit [index(start [end_index(end [index_unit{BYTE|BIT}@7.0.0])])]", Complexity: "O(N)",
	},
	{
		Name: "GETBIT", Arity: 3, Flags: ReadOnly | Fast, Keys: oneKey(RO | Access), Do: getBit,
		Group: "bitmap", Since: "2.2.0", Summary: "Returns the bit at an offset in a string.",
		Syntax: "key offset", Complexity: "O(1)",
	},
	{
		Name: "SETBIT", Arity: 4, Flags: Write | DenyOOM, Grows: GrowsToOffset, Keys: oneKey(RW | Access | Update), Do: setBit,
		offset: setBitOffset, record: verbatim,
		Group: "bitmap", Since: "2.2.0", Summary: "Sets or clears the bit at an offset in a string and returns its previous value.",
		Syntax: "key offset value:integer", Complexity: "O(1)",
	},
}

const badBitOffset = "ERR bit offset is not an integer or out of range"

// bitOffsetArg parses a bit offset and validates it with checkBitOffset. On failure it writes the error and returns
// false.
func bitOffsetArg(w reply.Writer, arg []byte) (uint64, bool) {
	n, ok := intArgOr(w, arg, badBitOffset)
	if !ok {
		return 0, false
	}
	return checkBitOffset(w, n)
}

// checkBitOffset checks that bit n lies within a string of MaxString bytes. Otherwise it writes the error and returns
// false.
func checkBitOffset(w reply.Writer, n int64) (uint64, bool) {
	if n < 0 || n>>3 >= MaxString {
		w.Error(badBitOffset)
		return 0, false
	}
	return uint64(n), true
}

func setBit(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	const badBit = "ERR bit is not an integer or out of range"
	offset, ok := bitOffsetArg(w, args[2])
	if !ok {
		return
	}
	bit, ok := intArgOr(w, args[3], badBit)
	if !ok {
		return
	}
	if bit != 0 && bit != 1 {
		w.Error(badBit)
		return
	}
	t, ok := lookupStringView(tx, args[1], w)
	if !ok {
		return
	}
	at := int(offset >> 3)
	var b [1]byte
	copy(b[:], t.part(at, at+1))
	was := value.PutBit(b[:], offset&7, bit == 1)
	changes := at >= t.size() || int64(was) != bit
	t.write(at, b[:])
	if changes {
		tx.Tell(tx.DB(), args[1], eventSetBit)
	}
	w.Int(int64(was))
}

func getBit(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	offset, ok := bitOffsetArg(w, args[2])
	if !ok {
		return
	}
	if t, ok := lookupStringView(tx, args[1], w); ok {
		at := int(offset >> 3)
		w.Int(int64(value.Bit(t.part(at, at+1), offset&7)))
	}
}

// bitUnitArg parses BYTE or BIT. On failure it writes the error and returns false.
func bitUnitArg(w reply.Writer, arg []byte) (inBits, ok bool) {
	switch {
	case isWord(arg, "BIT"):
		return true, true
	case isWord(arg, "BYTE"):
		return false, true
	}
	w.Error(reply.Syntax)
	return false, false
}

// clampBitRange clamps an inclusive range of bits or bytes to a string of size bytes, and returns it in bits. ok is
// false if the result is empty.
func clampBitRange(first, last int64, inBits bool, size int) (_, _ uint64, ok bool) {
	if inBits {
		first, last, ok = clampRange(first, last, int64(size)*8)
		return uint64(first), uint64(last), ok
	}
	first, last, ok = clampRange(first, last, int64(size))
	return uint64(first) * 8, uint64(last)*8 + 7, ok
}

// bitSpan is the range argument of BITCOUNT, BITPOS and BITRANGEINTARRAY. Both ends are inclusive, and negative values
// count from the end.
type bitSpan struct {
	first, last int64
	inBits      bool
}

// parse parses [first [last [unit]]]. On failure it writes the error and returns false. If unitLast is set, the unit is
// checked after last, as in entries below levelStrictArguments.
func (b *bitSpan) parse(w reply.Writer, args [][]byte, unitLast bool) (ok bool) {
	b.last = -1
	if len(args) > 3 {
		w.Error(reply.Syntax)
		return false
	}
	if len(args) > 0 {
		if b.first, ok = intArg(w, args[0]); !ok {
			return false
		}
	}
	if len(args) > 2 && !unitLast {
		if b.inBits, ok = bitUnitArg(w, args[2]); !ok {
			return false
		}
	}
	if len(args) > 1 {
		if b.last, ok = intArg(w, args[1]); !ok {
			return false
		}
	}
	if len(args) > 2 && unitLast && !isInvertedRange(b.first, b.last) {
		b.inBits, ok = bitUnitArg(w, args[2])
		return ok
	}
	return true
}

func bitCount(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	var b bitSpan
	strict := tx.Level() >= levelStrictArguments
	if strict && !b.parse(w, args[2:], false) {
		return
	}
	t, ok := lookupForScan(tx, args[1], w)
	if !ok {
		return
	}
	if !t.found {
		w.Int(0)
		return
	}
	if !strict && !b.parse(w, args[2:], true) {
		return
	}
	from, to, ok := clampBitRange(b.first, b.last, b.inBits, t.size())
	if !ok || isInvertedRange(b.first, b.last) {
		w.Int(0)
		return
	}
	w.Int(t.countBits(from, to))
}

func bitPos(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	bit, ok := intArg(w, args[2])
	if !ok {
		return
	}
	if bit != 0 && bit != 1 {
		w.Error("ERR The bit argument must be 1 or 0.")
		return
	}
	var b bitSpan
	strict := tx.Level() >= levelStrictArguments
	if strict && !b.parse(w, args[3:], false) {
		return
	}
	e, found := tx.GetPart(tx.DB(), args[1])
	t, ok := viewOfEntry(tx, args[1], e, found, w)
	if !ok {
		return
	}
	if !found {
		w.Int(-bit) // a missing key is an infinite run of zeros
		return
	}
	if !strict && !b.parse(w, args[3:], false) {
		return
	}
	from, to, ok := clampBitRange(b.first, b.last, b.inBits, t.size())
	if !ok {
		w.Int(-1)
		return
	}
	at := t.findBit(bit == 1, from, to)
	seen := to
	if at >= 0 {
		seen = uint64(at)
	}
	tx.StriveMore(int(seen-from) / 8)
	if at < 0 && bit == 0 && len(args) < 5 {
		at = int64(t.size()) * 8 // without an end argument, the string is padded with zeros
	}
	w.Int(at)
}
