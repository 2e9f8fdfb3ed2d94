package script

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
)

var structLibrary = library{{"pack", building(structPack)}, {"unpack", building(structUnpack)}, {"size", structSize}}

// layout reads the format of the struct library, an option at a time.
type layout struct {
	c      call
	rest   string
	big    bool
	align  int
	option byte
	size   int
}

const (
	maxStructInt = 32
	structAlign  = 8 // what ! alone means
)

func (c call) layout() *layout { return &layout{c: c, rest: cText(c.textArg(0).str()), align: 1} }

// next reads an option and its size. It returns false at the end.
func (l *layout) next() bool {
	if l.rest == "" {
		return false
	}
	l.c.state.work(1)
	l.c.state.extra(extraValue)
	l.option, l.rest = l.rest[0], l.rest[1:]
	l.size = 0
	switch l.option {
	case 'b', 'B', 'x':
		l.size = 1
	case 'h', 'H':
		l.size = 2
	case 'f':
		l.size = 4
	case 'l', 'L', 'T', 'd':
		l.size = 8
	case 'c':
		l.size = l.count(1)
	case 'i', 'I':
		if l.size = l.count(4); l.size > maxStructInt {
			l.c.fail("integral size " + strconv.Itoa(l.size) + " is larger than limit of " + strconv.Itoa(maxStructInt))
		}
	}
	return true
}

// count reads the digits that follow an option.
func (l *layout) count(missing int) int {
	if l.rest == "" || !isDigit(l.rest[0]) {
		return missing
	}
	n := 0
	for l.rest != "" && isDigit(l.rest[0]) {
		digit := int(l.rest[0] - '0')
		if n > math.MaxInt32/10 || n*10 > math.MaxInt32-digit {
			l.c.fail("integral size overflow")
		}
		n = n*10 + digit
		l.rest = l.rest[1:]
	}
	return n
}

// padding is what the option's alignment takes at a place.
func (l *layout) padding(at int) int {
	if l.size == 0 || l.option == 'c' {
		return 0
	}
	size := min(l.size, l.align)
	return (size - at&(size-1)) & (size - 1)
}

// control does an option that stands for no value.
func (l *layout) control() {
	switch l.option {
	case ' ':
	case '>':
		l.big = true
	case '<':
		l.big = false
	case '!':
		if l.align = l.count(structAlign); l.align <= 0 || l.align&(l.align-1) != 0 {
			l.c.fail("alignment " + strconv.Itoa(l.align) + " is not a power of 2")
		}
	default:
		l.c.badArgument(0, "invalid format option '"+string([]byte{l.option})+"'")
	}
}

// ordered are the bytes in the order of the format.
func (l *layout) ordered(b []byte) []byte {
	if l.big {
		slices.Reverse(b)
	}
	return b
}

func structPack(c call) int {
	l := c.layout()
	b := bytes.NewBuffer(c.state.buffer[:0])
	arg := 0
	next := func() int {
		if arg++; arg == c.n {
			c.stack[c.base+c.n] = Value{}
			c.n++ // redis-server takes the place after the arguments for a nil
		}
		return arg
	}
	for l.next() {
		for range l.padding(b.Len()) {
			b.WriteByte(0)
		}
		switch l.option {
		case 'b', 'B', 'h', 'H', 'l', 'L', 'T', 'i', 'I':
			f := c.numberArg(next())
			n := uint64(truncated(f))
			if f >= 0 {
				n = unsigned(f)
			}
			var whole [maxStructInt]byte
			binary.LittleEndian.PutUint64(whole[:], n)
			b.Write(l.ordered(whole[:l.size]))
		case 'x':
			b.WriteByte(0)
		case 'f':
			f := float32(c.numberArg(next()))
			b.Write(l.ordered(binary.LittleEndian.AppendUint32(nil, math.Float32bits(f))))
		case 'd':
			b.Write(l.ordered(binary.LittleEndian.AppendUint64(nil, doubleBits(c.numberArg(next())))))
		case 'c', 's':
			s := c.textArg(next()).str()
			size := l.size
			if size == 0 {
				size = len(s)
			}
			if size > len(s) {
				c.badArgument(arg+1, "string too short")
			}
			c.makes(size)
			b.WriteString(s[:size])
			if l.option == 's' {
				b.WriteByte(0)
			}
		default:
			l.control()
		}
		c.makes(l.size)
	}
	return c.giveBuilt(b.Bytes())
}

// doubleBits are those of f, the same on every machine for what is not a number.
func doubleBits(f float64) uint64 {
	if f != f {
		f = nan
	}
	return math.Float64bits(f)
}

func structUnpack(c call) int {
	l := c.layout()
	data := c.textArg(1).str()
	at := int(c.longOr(2, 1))
	if at == 0 {
		c.badArgument(2, "offset must be 1 or greater")
	}
	at--
	var out []Value
	for l.next() {
		at += l.padding(at)
		l.within(data, at, l.size)
		if len(out)+c.n+2 > maxUnpacked {
			c.fail("stack overflow (too many results)")
		}
		size := l.size
		switch l.option {
		case 'b', 'B', 'h', 'H', 'l', 'L', 'T', 'i', 'I':
			out = append(out, number(l.integer(data[at:at+size])))
		case 'x':
		case 'f':
			bits := binary.LittleEndian.Uint32(l.ordered([]byte(data[at : at+size])))
			out = append(out, number(float64(math.Float32frombits(bits))))
		case 'd':
			bits := binary.LittleEndian.Uint64(l.ordered([]byte(data[at : at+size])))
			out = append(out, number(math.Float64frombits(bits)))
		case 'c':
			if size == 0 {
				if len(out) == 0 || !out[len(out)-1].isNumber() {
					c.fail("format 'c0' needs a previous size")
				}
				size = int(truncated(out[len(out)-1].float()))
				out = out[:len(out)-1]
				l.within(data, at, size)
			}
			out = append(out, c.state.substring(data[at:at+size]))
		case 's':
			size = strings.IndexByte(data[at:], 0)
			if size < 0 {
				c.fail("unfinished string in data")
			}
			out = append(out, c.state.substring(data[at:at+size]))
			size++
		default:
			l.control()
		}
		at += size
	}
	return c.giveAll(append(out, integer(at+1)))
}

func (l *layout) within(data string, at, size int) {
	if size < 0 || size > len(data) || at < 0 || at > len(data)-size {
		l.c.badArgument(1, "data string too short")
	}
}

func (l *layout) integer(b string) float64 {
	whole := l.ordered([]byte(b))
	n := uint64(0)
	for _, c := range slices.Backward(whole) {
		n = n<<8 | uint64(c)
	}
	if 'A' <= l.option && l.option <= 'Z' {
		return float64(n)
	}
	if sign := uint64(math.MaxUint64) << ((len(whole)*8 - 1) & 63); n&sign != 0 {
		n |= sign
	}
	return float64(int64(n))
}

func structSize(c call) int {
	l := c.layout()
	total := 0
	for l.next() {
		total += l.padding(total)
		switch {
		case l.option == 's':
			c.badArgument(0, "option 's' has no fixed size")
		case l.option == 'c' && l.size == 0:
			c.badArgument(0, "option 'c0' has no fixed size")
		case !isDigit(l.option) && !isLetter(l.option):
			l.control()
		}
		total += l.size
	}
	return c.give(integer(total))
}
