package script

import (
	"encoding/binary"
	"math"
	"strconv"
)

var cmsgpackLibrary = library{
	{"pack", building(cmsgpackPack)}, {"unpack", building(cmsgpackUnpack)}, {"unpack_one", building(cmsgpackUnpackOne)},
	{"unpack_limit", building(cmsgpackUnpackLimit)},
}

// maxPackDepth is the maximum nesting of packed tables. Deeper tables are packed as nil.
const maxPackDepth = 16

// packer encodes Lua values as MessagePack into b.
type packer struct {
	c call
	b []byte
}

func cmsgpackPack(c call) int {
	if c.n == 0 {
		c.badArgument(-1, "MessagePack pack needs input.")
	}
	p := packer{c: c, b: c.state.buffer[:0]}
	for i := range c.n {
		p.value(c.arg(i), 0)
	}
	return c.returnBuffer(p.b)
}

// header appends a type code and n in the shortest form. If n is below fixLimit, it is merged into the code short.
// Otherwise codes gives the codes for 8, 16 and 32 bits; 0 means that the type has no 8-bit form.
func (p *packer) header(n, fixLimit int, short byte, codes [3]byte) {
	switch {
	case n < fixLimit:
		p.b = append(p.b, short|byte(n))
	case n <= math.MaxUint8 && codes[0] != 0:
		p.b = append(p.b, codes[0], byte(n))
	case n <= math.MaxUint16:
		p.b = binary.BigEndian.AppendUint16(append(p.b, codes[1]), uint16(n))
	default:
		p.b = binary.BigEndian.AppendUint32(append(p.b, codes[2]), uint32(n))
	}
}

func (p *packer) value(v Value, depth int) {
	p.c.chargeString(2)
	p.c.state.spendSteps(1)
	switch v.kind() {
	case kindString:
		p.c.chargeString(v.len())
		p.header(v.len(), 32, 0xa0, [3]byte{0xd9, 0xda, 0xdb})
		p.b = append(p.b, v.str()...)
	case kindNumber:
		p.c.state.charge(8)
		p.number(v.float())
	case kindTrue:
		p.b = append(p.b, 0xc3)
	case kindFalse:
		p.b = append(p.b, 0xc2)
	case kindTable:
		if depth < maxPackDepth {
			p.table(v.table(), depth+1)
			return
		}
		fallthrough
	default:
		p.b = append(p.b, 0xc0)
	}
}

// number appends f as an integer if possible, and otherwise as the smallest float that holds it exactly.
func (p *packer) number(f float64) {
	if f >= -(1<<63) && f < 1<<63 && f == math.Trunc(f) {
		p.integer(int64(f))
		return
	}
	if short := float32(f); float64(short) == f {
		p.b = binary.BigEndian.AppendUint32(append(p.b, 0xca), math.Float32bits(short))
		return
	}
	p.b = binary.BigEndian.AppendUint64(append(p.b, 0xcb), doubleBits(f))
}

func (p *packer) integer(n int64) {
	switch {
	case n >= 0:
		if n <= math.MaxUint32 {
			p.header(int(n), 128, 0, [3]byte{0xcc, 0xcd, 0xce})
			return
		}
		p.b = binary.BigEndian.AppendUint64(append(p.b, 0xcf), uint64(n))
	case n >= -32:
		p.b = append(p.b, byte(n))
	case n >= math.MinInt8:
		p.b = append(p.b, 0xd0, byte(n))
	case n >= math.MinInt16:
		p.b = binary.BigEndian.AppendUint16(append(p.b, 0xd1), uint16(n))
	case n >= math.MinInt32:
		p.b = binary.BigEndian.AppendUint32(append(p.b, 0xd2), uint32(n))
	default:
		p.b = binary.BigEndian.AppendUint64(append(p.b, 0xd3), uint64(n))
	}
}

// table appends t as an array if its keys are 1 to n, and as a map otherwise.
func (p *packer) table(t *table, depth int) {
	p.c.state.spendSteps((len(t.array) + len(t.nodes)) / 16)
	count, last := 0, 0.0
	isArray := true
	for k, _, _ := t.next(p.c.state, Value{}); !k.isNil(); k, _, _ = t.next(p.c.state, k) {
		count++
		if !k.isNumber() || k.float() <= 0 || k.float() > math.MaxInt32 || k.float() != math.Trunc(k.float()) {
			isArray = false
		} else {
			last = max(last, k.float())
		}
	}
	if isArray && last == float64(count) {
		n := t.length(p.c.state)
		p.header(n, 16, 0x90, [3]byte{0, 0xdc, 0xdd})
		for i := range n {
			p.value(t.at(p.c.state, i+1), depth)
		}
		return
	}
	p.header(count, 16, 0x80, [3]byte{0, 0xde, 0xdf})
	for k, v, _ := t.next(p.c.state, Value{}); !k.isNil(); k, v, _ = t.next(p.c.state, k) {
		p.value(k, depth)
		p.value(v, depth)
	}
}

func cmsgpackUnpack(c call) int { return c.unpack(0, 0, true) }

func cmsgpackUnpackOne(c call) int { return c.unpack(1, c.longOr(1, 0), false) }

func cmsgpackUnpackLimit(c call) int {
	limit, from := c.longArg(1), c.longOr(2, 0)
	return c.unpack(limit, from, limit == 0 && from == 0)
}

// unpack decodes up to limit values from the first argument, starting at offset, or every value if all is set. Unless
// all is set, the first result is the offset at which to resume, or -1 at the end of the input.
func (c call) unpack(limit, offset int64, all bool) int {
	s := c.stringArg(0).str()
	shown := strconv.Itoa(int(int32(offset)))
	if offset < 0 || limit < 0 {
		c.fail("Invalid request to unpack with offset of " + shown + " and limit of " + strconv.Itoa(len(s)) + ".")
	}
	if offset > int64(len(s)) {
		c.fail("Start offset " + shown + " greater than input length " + strconv.Itoa(len(s)) + ".")
	}
	u := unpacker{c: c, rest: s[offset:]}
	used := 1
	if all {
		used = c.n
	}
	var out []Value
	for n := 0; u.rest != "" && (all || int64(n) < limit); n++ {
		out = append(out, u.value(used+n))
	}
	if all {
		return c.returnAll(out)
	}
	at := integer(len(s) - len(u.rest))
	if u.rest == "" {
		at = number(-1)
	}
	return c.returnAll(append([]Value{at}, out...))
}

type unpacker struct {
	c    call
	rest string
}

// take consumes n bytes, or raises an error if fewer remain.
func (u *unpacker) take(n int) string {
	if n > len(u.rest) {
		u.c.fail("Missing bytes in input.")
	}
	taken := u.rest[:n]
	u.rest = u.rest[n:]
	return taken
}

// unsigned reads a big-endian integer of n bytes.
func (u *unpacker) unsigned(n int) uint64 {
	all := uint64(0)
	for _, b := range []byte(u.take(n)) {
		all = all<<8 | uint64(b)
	}
	return all
}

// value decodes one value. used is the number of Lua stack slots that redis-server would be using, which limits
// nesting.
func (u *unpacker) value(used int) Value {
	u.c.state.spendSteps(1)
	u.c.state.spendExtra(extraValue)
	if used+1 > maxNativeStack {
		u.c.fail("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
	}
	code := u.take(1)[0]
	switch {
	case code < 0x80:
		return integer(int(code))
	case code < 0x90:
		return u.mapTable(int(code&15), used)
	case code < 0xa0:
		return u.array(int(code&15), used)
	case code < 0xc0:
		return u.c.state.substring(u.take(int(code & 31)))
	case code >= 0xe0:
		return integer(int(int8(code)))
	}
	switch code {
	case 0xc0:
		return Value{}
	case 0xc2:
		return falseValue
	case 0xc3:
		return trueValue
	case 0xca:
		return number(float64(math.Float32frombits(uint32(u.unsigned(4)))))
	case 0xcb:
		return number(math.Float64frombits(u.unsigned(8)))
	case 0xcc, 0xcd, 0xce, 0xcf:
		return number(float64(u.unsigned(1 << (code - 0xcc))))
	case 0xd0, 0xd1, 0xd2, 0xd3:
		size := 1 << (code - 0xd0)
		return number(float64(int64(u.unsigned(size)<<(64-8*size)) >> (64 - 8*size)))
	case 0xd9, 0xda, 0xdb:
		return u.c.state.substring(u.take(int(u.unsigned(1 << (code - 0xd9)))))
	case 0xdc, 0xdd:
		return u.array(int(u.unsigned(2<<(code-0xdc))), used)
	case 0xde, 0xdf:
		return u.mapTable(int(u.unsigned(2<<(code-0xde))), used)
	}
	u.c.fail("Bad data format in input.")
	return Value{}
}

// array decodes n elements into a table.
func (u *unpacker) array(n, used int) Value {
	if used+2 > maxNativeStack {
		u.c.fail("stack overflow (in function mp_decode_to_lua_array)")
	}
	t := u.c.state.newTable(0, 0)
	for i := range n {
		t.setAt(u.c.state, i+1, u.value(used+2))
	}
	return tableValue(t)
}

// mapTable decodes n key-value pairs into a table.
func (u *unpacker) mapTable(n, used int) Value {
	t := u.c.state.newTable(0, 0)
	for range n {
		k := u.value(used + 1)
		u.c.rawSet(t, k, u.value(used+2))
	}
	return tableValue(t)
}
