package aggregate

import (
	"strconv"
	"strings"
	"time"
)

// numericDirectives holds the range and the largest number of digits for each numeric directive of strptime.
var numericDirectives = map[byte]struct{ min, max, digits int }{
	'Y': {0, 9999, 4}, 'C': {0, 99, 2}, 'y': {0, 99, 2}, 'G': {0, 9999, 4}, 'g': {0, 99, 2},
	'm': {1, 12, 2}, 'U': {0, 53, 2}, 'V': {0, 53, 2}, 'W': {0, 53, 2},
	'j': {1, 366, 3}, 'd': {1, 31, 2}, 'u': {1, 7, 1}, 'w': {0, 6, 1},
	'H': {0, 23, 2}, 'I': {1, 12, 2}, 'M': {0, 59, 2}, 'S': {0, 61, 2},
}

// synonymDirectives maps directives of strptime to others that parse the same.
var synonymDirectives = map[byte]byte{'e': 'd', 'k': 'H', 'l': 'I', 'A': 'a', 'B': 'b', 'h': 'b', 'P': 'p', 't': 'n'}

// strptime parses a time as Redis does with the C functions strptime and timegm. So it ignores text after the format and
// the value of a time zone, and absent fields default to day 0 of January 1900.
func strptime(text, format string) (time.Time, bool) {
	p := timeParser{text: text, fields: map[byte]int{}}
	if !p.parse(format) {
		return time.Time{}, false
	}
	return p.time(), true
}

type timeParser struct {
	text   string       // not parsed yet
	fields map[byte]int // by the letter of their directive; p is 1 for PM
}

func (p *timeParser) parse(format string) bool {
	for format != "" {
		c, rest, ok := format[0], format[1:], true
		switch {
		case c == '%':
			_, c, rest = cutDirective(format)
			ok = p.parseDirective(c)
		case isSpace(c):
			p.skipSpace()
		default:
			p.text, ok = strings.CutPrefix(p.text, format[:1])
		}
		if !ok {
			return false
		}
		format = rest
	}
	return true
}

func (p *timeParser) parseDirective(letter byte) bool {
	if synonym, ok := synonymDirectives[letter]; ok {
		letter = synonym
	}
	if format, ok := compositeDirectives[letter]; ok {
		return p.parse(format)
	}
	if d, ok := numericDirectives[letter]; ok {
		p.skipSpace()
		n, ok := p.parseNumber(d.digits)
		p.fields[letter] = int(n)
		return ok && int(n) >= d.min && int(n) <= d.max
	}
	switch letter {
	case 'a':
		return p.parseName('w', 0, 6, func(i int) string { return time.Weekday(i).String() })
	case 'b':
		return p.parseName('m', 1, 12, func(i int) string { return time.Month(i).String() })
	case 'p':
		return p.parseName('p', 0, 1, func(i int) string { return [...]string{"AM", "PM"}[i] })
	case 's':
		return p.parseTimestamp()
	case 'z':
		return p.skipZoneOffset()
	case 'Z':
		p.skipSpace()
		p.text = p.text[countLeading(p.text, func(c byte) bool { return !isSpace(c) }):]
		return true
	case 'n':
		p.skipSpace()
		return true
	case '%':
		return p.accept("%")
	}
	return false
}

func (p *timeParser) skipSpace() { p.text = p.text[countLeading(p.text, isSpace):] }

// accept consumes word, in any case, and reports whether the text started with it.
func (p *timeParser) accept(word string) bool {
	if len(p.text) < len(word) || !strings.EqualFold(p.text[:len(word)], word) {
		return false
	}
	p.text = p.text[len(word):]
	return true
}

func (p *timeParser) parseNumber(maxDigits int) (int64, bool) {
	length := countLeading(p.text[:min(maxDigits, len(p.text))], isDigit)
	n, err := strconv.ParseInt(p.text[:length], 10, 64)
	p.text = p.text[length:]
	return n, err == nil
}

// parseName consumes the name, or its first three letters, of a number from first to last, and stores that in a field.
func (p *timeParser) parseName(field byte, first, last int, nameOf func(int) string) bool {
	for i := first; i <= last; i++ {
		if name := nameOf(i); p.accept(name) || p.accept(name[:min(3, len(name))]) {
			p.fields[field] = i
			return true
		}
	}
	return false
}

func (p *timeParser) parseTimestamp() bool {
	seconds, ok := p.parseNumber(len(p.text))
	if !ok || seconds > maxTimestamp {
		return false
	}
	t := time.Unix(seconds, 0).UTC()
	p.fields = map[byte]int{'Y': t.Year(), 'm': int(t.Month()), 'd': t.Day(), 'H': t.Hour(), 'M': t.Minute(), 'S': t.Second()}
	return true
}

// skipZoneOffset consumes Z, or a sign and hh, hhmm or hh:mm.
func (p *timeParser) skipZoneOffset() bool {
	p.skipSpace()
	if p.accept("Z") {
		return true
	}
	if !p.accept("+") && !p.accept("-") {
		return false
	}
	_, ok := p.parseNumber(2)
	p.accept(":")
	p.parseNumber(2)
	return ok
}

func (p *timeParser) has(field byte) bool {
	_, ok := p.fields[field]
	return ok
}

// time combines the parsed fields.
func (p *timeParser) time() time.Time {
	f := p.fields
	year := 1900
	switch {
	case p.has('Y'):
		year = f['Y']
	case p.has('C'):
		year = f['C']*100 + f['y']
	case p.has('y') && f['y'] < 69:
		year = 2000 + f['y']
	case p.has('y'):
		year = 1900 + f['y']
	}
	day := f['d']
	if !p.has('m') && !p.has('d') {
		day = p.dayOfYear(year)
	}
	hour := f['H']
	if p.has('I') {
		hour = f['I']%12 + 12*f['p']
	}
	return time.Date(year, time.Month(max(f['m'], 1)), day, hour, f['M'], f['S'], 0, time.UTC)
}

// dayOfYear returns the day, counted from 1, that %j or a week and a weekday select, or else 0.
func (p *timeParser) dayOfYear(year int) int {
	f := p.fields
	if p.has('j') || !p.has('U') && !p.has('W') || !p.has('w') && !p.has('u') {
		return f['j']
	}
	weekday := f['w']
	if p.has('u') {
		weekday = f['u'] % 7
	}
	week, weekStart := f['U'], int(time.Sunday)
	if p.has('W') {
		week, weekStart = f['W'], int(time.Monday)
	}
	newYear := int(time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC).Weekday())
	firstWeek := 1 + (7+weekStart-newYear)%7
	return firstWeek + (week-1)*7 + (7+weekday-weekStart)%7
}
