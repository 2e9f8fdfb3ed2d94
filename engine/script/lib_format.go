package script

import (
	"bytes"
	"math"
	"strconv"
	"strings"
)

// format holds the flags, width and precision of a printf conversion.
type format struct {
	minus, plus, space, sharp, zero bool
	width                           int
	precision                       int // -1 for none
}

const maxFormatFlags = 5

// parseFormat parses the part of a conversion between the percent sign and the letter, and returns the rest of s.
func (c call) parseFormat(s string) (f format, rest string) {
	f.precision = -1
	i := 0
	for ; i < len(s) && strings.IndexByte("-+ #0", s[i]) >= 0; i++ {
		switch s[i] {
		case '-':
			f.minus = true
		case '+':
			f.plus = true
		case ' ':
			f.space = true
		case '#':
			f.sharp = true
		case '0':
			f.zero = true
		}
	}
	if i > maxFormatFlags {
		c.fail("invalid format (repeated flags)")
	}
	f.width, s = twoDigits(s[i:])
	if strings.HasPrefix(s, ".") {
		f.precision, s = twoDigits(s[1:])
	}
	if s != "" && isDigit(s[0]) {
		c.fail("invalid format (width or precision too long)")
	}
	return f, s
}

// twoDigits parses up to two leading digits of s.
func twoDigits(s string) (n int, rest string) {
	for i := 0; i < 2 && s != "" && isDigit(s[0]); i++ {
		n = n*10 + int(s[0]-'0')
		s = s[1:]
	}
	return n, s
}

func stringFormat(c call) int {
	s := c.stringArg(0).str()
	b := bytes.NewBuffer(c.state.buffer[:0])
	arg := 0
	for {
		before, after, found := strings.Cut(s, "%")
		b.WriteString(before)
		if !found {
			break
		}
		c.state.spendSteps(1)
		c.state.spendExtra(extraValue)
		if strings.HasPrefix(after, "%") {
			b.WriteByte('%')
			s = after[1:]
			continue
		}
		if arg++; arg >= c.n {
			c.badArgument(arg, "no value")
		}
		f, rest := c.parseFormat(after)
		letter := byte(0)
		if rest != "" {
			letter, rest = rest[0], rest[1:]
		}
		c.formatOne(b, f, letter, arg)
		c.chargeString(f.width + max(f.precision, 0))
		c.state.spendSteps(max(f.precision, 0) / 4)
		s = rest
	}
	c.chargeString(b.Len())
	return c.returnBuffer(b.Bytes())
}

// formatOne writes argument arg to b, formatted with the conversion given by f and letter.
func (c call) formatOne(b *bytes.Buffer, f format, letter byte, arg int) {
	var buffer [64]byte
	out := buffer[:0]
	switch letter {
	case 'c':
		if char := byte(toInt32(c.numberArg(arg))); char != 0 {
			f.pad(b, "", []byte{char}, false)
		} else if !f.minus {
			f.width-- // the C string ends at the zero byte
			f.pad(b, "", nil, false)
		}
	case 'd', 'i':
		n := toInt64(c.numberArg(arg))
		digits := uint64(n)
		if n < 0 {
			digits = -digits
		}
		f.integer(b, f.sign(n < 0), strconv.AppendUint(out, digits, 10))
	case 'u':
		f.integer(b, "", strconv.AppendUint(out, toUint64(c.numberArg(arg)), 10))
	case 'o':
		out = strconv.AppendUint(out, toUint64(c.numberArg(arg)), 8)
		if f.sharp && out[0] != '0' && f.precision <= len(out) {
			f.precision = len(out) + 1
		}
		f.integer(b, "", out)
	case 'x', 'X':
		n := toUint64(c.numberArg(arg))
		prefix := ""
		if f.sharp && n != 0 {
			prefix = "0" + string(letter)
		}
		out = strconv.AppendUint(out, n, 16)
		if letter == 'X' {
			out = bytes.ToUpper(out)
		}
		f.integer(b, prefix, out)
	case 'e', 'E', 'f', 'g', 'G':
		before := b.Len()
		f.float(b, letter, c.numberArg(arg))
		c.state.spendExtra(extraNumber + b.Len() - before)
	case 'q':
		s := c.stringArg(arg).str()
		c.chargeString(2 * len(s))
		c.state.spendSteps(len(s) / quotedPerStep)
		quote(b, s)
	case 's':
		s := c.stringArg(arg).str()
		if f.precision < 0 && len(s) >= 100 {
			c.state.charge(len(s))
			b.WriteString(s)
			return
		}
		s = cString(s)
		if f.precision >= 0 && f.precision < len(s) {
			s = s[:f.precision]
		}
		f.pad(b, "", []byte(s), false)
	default:
		option := "%"
		if letter != 0 {
			option += string([]byte{letter})
		}
		c.fail("invalid option '" + option + "' to 'format'")
	}
}

// toInt32 converts f to a C int as on x86-64.
func toInt32(f float64) int {
	if n := toInt64(f); n >= math.MinInt32 && n <= math.MaxInt32 {
		return int(n)
	}
	return math.MinInt32
}

// toUint64 converts f to a 64-bit unsigned C integer as on x86-64.
func toUint64(f float64) uint64 {
	if f >= 1<<63 {
		return uint64(toInt64(f-1<<63)) ^ 1<<63
	}
	return uint64(toInt64(f))
}

// sign returns the sign prefix that the flags call for.
func (f format) sign(negative bool) string {
	switch {
	case negative:
		return "-"
	case f.plus:
		return "+"
	case f.space:
		return " "
	}
	return ""
}

// pad writes prefix and text, padded to the width with spaces or zeros.
func (f format) pad(b *bytes.Buffer, prefix string, text []byte, zeros bool) {
	missing := f.width - len(prefix) - len(text)
	fill := func(c byte) {
		for range missing {
			b.WriteByte(c)
		}
	}
	if !f.minus && !zeros {
		fill(' ')
	}
	b.WriteString(prefix)
	if !f.minus && zeros {
		fill('0')
	}
	b.Write(text)
	if f.minus {
		fill(' ')
	}
}

// integer writes prefix and digits, applying the precision and the width.
func (f format) integer(b *bytes.Buffer, prefix string, digits []byte) {
	if f.precision == 0 && string(digits) == "0" {
		digits = nil
	}
	if missing := f.precision - len(digits); missing > 0 {
		digits = append(bytes.Repeat([]byte{'0'}, missing), digits...)
	}
	f.pad(b, prefix, digits, f.zero && f.precision < 0)
}

// float writes n with the conversion %e, %E, %f, %g or %G.
func (f format) float(b *bytes.Buffer, letter byte, n float64) {
	negative := n < 0 || n == 0 && 1/n < 0 || n != n
	lower := letter | 0x20
	var out []byte
	finite := n-n == 0
	switch {
	case !finite:
		out = []byte(strings.TrimPrefix(string(appendFloat(nil, n, 'g', 1)), "-"))
	default:
		if negative {
			n = -n
		}
		precision := f.precision
		if precision < 0 {
			precision = 6
		}
		if lower == 'g' {
			out = f.general(n, max(precision, 1))
		} else {
			out = strconv.AppendFloat(nil, n, lower, precision, 64)
			if f.sharp && precision == 0 {
				out = withPoint(out, 0)
			}
		}
	}
	if letter != lower {
		out = bytes.ToUpper(out)
	}
	f.pad(b, f.sign(negative), out, f.zero && finite)
}

// general formats n like C's %g. With the # flag it keeps trailing zeros.
func (f format) general(n float64, precision int) []byte {
	out := strconv.AppendFloat(nil, n, 'g', precision, 64)
	if !f.sharp {
		return out
	}
	digits := 0
	seen := false
	for _, c := range out {
		if c == 'e' {
			break
		}
		if seen = seen || isDigit(c) && c != '0'; seen && c != '.' || n == 0 && isDigit(c) {
			digits++
		}
	}
	return withPoint(out, precision-digits)
}

// withPoint inserts a decimal point, if there is none, and the given number of zeros before the exponent.
func withPoint(number []byte, zeros int) []byte {
	mantissa, exponent := string(number), ""
	if i := strings.IndexByte(mantissa, 'e'); i >= 0 {
		mantissa, exponent = mantissa[:i], mantissa[i:]
	}
	if !strings.Contains(mantissa, ".") {
		mantissa += "."
	}
	return []byte(mantissa + strings.Repeat("0", max(zeros, 0)) + exponent)
}

const quotedPerStep = 64 // bytes that %q quotes for one step

// quote writes s as a Lua string literal.
func quote(b *bytes.Buffer, s string) {
	b.WriteByte('"')
	for i := range len(s) {
		switch c := s[i]; c {
		case '"', '\\', '\n':
			b.WriteByte('\\')
			b.WriteByte(c)
		case '\r':
			b.WriteString(`\r`)
		case 0:
			b.WriteString(`\000`)
		default:
			b.WriteByte(c)
		}
	}
	b.WriteByte('"')
}
