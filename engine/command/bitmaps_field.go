package command

import (
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// bitFieldVerb identifies a BITFIELD subcommand: GET, SET or INCRBY.
type bitFieldVerb uint8

const (
	bitFieldGet bitFieldVerb = iota
	bitFieldSet
	bitFieldIncr
)

// bitFieldOp is one parsed BITFIELD subcommand.
type bitFieldOp struct {
	verb     bitFieldVerb
	overflow value.Overflow
	field    value.BitField
	offset   uint64 // in bits
	operand  int64  // the value of SET or the increment of INCRBY
}

func bitField(tx *keyspace.Tx, args [][]byte, w reply.Writer) { runBitField(tx, args, w, false) }

func bitFieldRO(tx *keyspace.Tx, args [][]byte, w reply.Writer) { runBitField(tx, args, w, true) }

// runBitField implements BITFIELD and, if readOnly is set, BITFIELD_RO.
func runBitField(tx *keyspace.Tx, args [][]byte, w reply.Writer, readOnly bool) {
	var few [4]bitFieldOp
	ops, ok := parseBitFieldOps(args[2:], few[:0], w)
	if !ok {
		return
	}
	size := 0 // length in bytes that covers every bit that may be written
	for _, op := range ops {
		if op.verb != bitFieldGet {
			size = max(size, int((op.offset+uint64(op.field.Bits)-1)>>3)+1)
		}
	}
	if readOnly && size > 0 {
		w.Error("ERR BITFIELD_RO only supports the GET subcommand")
		return
	}
	tx.TellMisses(size == 0)
	t, ok := lookupStringView(tx, args[1], w)
	if !ok {
		return
	}
	if tx.Mode() == keyspace.Trying {
		for _, op := range ops {
			t.part(int(op.offset>>3), int(op.offset>>3)+1)
		}
		return
	}
	grows, changes := size > t.size(), false
	if size > 0 {
		t.write(size, nil) // the string grows even if OVERFLOW FAIL prevents every write
	}
	w.Array(len(ops))
	for _, op := range ops {
		if n, ok, changed := op.run(&t); ok {
			changes = changes || changed || grows && op.verb != bitFieldGet
			w.Int(n)
		} else {
			w.Null()
		}
	}
	if changes {
		tx.Tell(tx.DB(), args[1], eventSetBit)
	}
}

// run executes the subcommand on t. It returns the value to reply with, and whether the field changed. ok is false if
// OVERFLOW FAIL prevented the write.
func (op *bitFieldOp) run(t *stringView) (result int64, ok, changed bool) {
	var buf [maxBitFieldBytes]byte
	at, offset := int(op.offset>>3), op.offset&7
	b := buf[:(offset+uint64(op.field.Bits)+7)>>3]
	copy(b, t.part(at, at+len(b)))
	old := op.field.Get(b, offset)
	result, n := old, op.operand
	switch op.verb {
	case bitFieldGet:
		return old, true, false
	case bitFieldSet:
		n, ok = op.field.Convert(n, op.overflow)
	case bitFieldIncr:
		n, ok = op.field.Add(old, n, op.overflow)
		result = n
	}
	if ok {
		op.field.Put(b, offset, n)
		t.write(at, b)
		changed = op.field.Get(b, offset) != old
	}
	return result, ok, changed
}

// maxBitFieldBytes is the number of bytes that an unaligned 64-bit field spans.
const maxBitFieldBytes = 9

// parseBitFieldOps parses subcommands and appends them to ops. On failure it writes the error and returns false.
func parseBitFieldOps(args [][]byte, ops []bitFieldOp, w reply.Writer) ([]bitFieldOp, bool) {
	overflow := value.Wrap
	for len(args) > 0 {
		var op bitFieldOp
		used := 4
		switch arg := args[0]; {
		case isWord(arg, "GET") && len(args) >= 3:
			op.verb, used = bitFieldGet, 3
		case isWord(arg, "SET") && len(args) >= 4:
			op.verb = bitFieldSet
		case isWord(arg, "INCRBY") && len(args) >= 4:
			op.verb = bitFieldIncr
		case isWord(arg, "OVERFLOW") && len(args) >= 2:
			var ok bool
			if overflow, ok = overflowArg(w, args[1]); !ok {
				return nil, false
			}
			args = args[2:]
			continue
		default:
			w.Error(reply.Syntax)
			return nil, false
		}
		if !op.parseOperands(args[1:used], w) {
			return nil, false
		}
		op.overflow = overflow
		ops = append(ops, op)
		args = args[used:]
	}
	return ops, true
}

// parseOperands parses the type and offset of a subcommand and, except for GET, its operand.
func (op *bitFieldOp) parseOperands(args [][]byte, w reply.Writer) (ok bool) {
	if op.field, ok = bitFieldTypeArg(w, args[0]); !ok {
		return false
	}
	if op.offset, ok = bitFieldOffsetArg(w, args[1], op.field.Bits); !ok {
		return false
	}
	if op.verb != bitFieldGet {
		op.operand, ok = intArg(w, args[2])
	}
	return ok
}

// overflowArg parses WRAP, SAT or FAIL.
func overflowArg(w reply.Writer, arg []byte) (value.Overflow, bool) {
	switch {
	case isWord(arg, "WRAP"):
		return value.Wrap, true
	case isWord(arg, "SAT"):
		return value.Saturate, true
	case isWord(arg, "FAIL"):
		return value.Fail, true
	}
	w.Error("ERR Invalid OVERFLOW type specified")
	return 0, false
}

// bitFieldTypeArg parses a type such as i16 or u8.
func bitFieldTypeArg(w reply.Writer, arg []byte) (value.BitField, bool) {
	if len(arg) > 0 && (arg[0] == 'i' || arg[0] == 'u') {
		signed := arg[0] == 'i'
		limit := int64(63)
		if signed {
			limit = 64
		}
		if n, ok := value.ParseInt(arg[1:]); ok && n >= 1 && n <= limit {
			return value.BitField{Signed: signed, Bits: uint(n)}, true
		}
	}
	w.Error("ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")
	return value.BitField{}, false
}

// bitFieldOffsetArg parses an offset and returns it in bits. An offset of the form #n is multiplied by the field width.
func bitFieldOffsetArg(w reply.Writer, arg []byte, bits uint) (uint64, bool) {
	if len(arg) == 0 || arg[0] != '#' {
		return bitOffsetArg(w, arg)
	}
	n, ok := intArgOr(w, arg[1:], badBitOffset)
	if !ok {
		return 0, false
	}
	return checkBitOffset(w, n*int64(bits)) // the product wraps around, as in Redis
}
