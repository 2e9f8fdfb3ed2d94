package aggregate

import (
	"strconv"
	"strings"
	"time"
)

// compositeDirectives holds the directives of strftime and strptime that abbreviate others, in the C locale.
var compositeDirectives = map[byte]string{
	'c': "%a %b %e %H:%M:%S %Y",
	'D': "%m/%d/%y",
	'F': "%Y-%m-%d",
	'r': "%I:%M:%S %p",
	'R': "%H:%M",
	'T': "%H:%M:%S",
	'x': "%m/%d/%y",
	'X': "%H:%M:%S",
}

// cutDirective splits a format that starts with % into the directive's flags, its letter and the rest. The letter is 0
// if the format ends before it. The modifiers E and O, which have no effect in the C locale, count as flags.
func cutDirective(format string) (flags string, letter byte, rest string) {
	end := 1 + countLeading(format[1:], func(c byte) bool { return strings.IndexByte("-_0^EO", c) >= 0 })
	if end == len(format) {
		return format[1:], 0, ""
	}
	return format[1:end], format[end], format[end+1:]
}

// strftime formats a time in UTC as the C function does, with the GNU flags -, _, 0 and ^ but without field widths. It
// copies unknown directives.
func strftime(format string, t time.Time) string {
	var out strings.Builder
	for format != "" {
		if format[0] != '%' {
			out.WriteByte(format[0])
			format = format[1:]
			continue
		}
		flags, letter, rest := cutDirective(format)
		text, ok := formatTimeNumber(letter, flags, t)
		if !ok {
			text, ok = formatTimeText(letter, t)
		}
		if !ok {
			text = format[:len(format)-len(rest)]
		} else if strings.Contains(flags, "^") {
			text = upperASCII(text)
		}
		out.WriteString(text)
		format = rest
	}
	return out.String()
}

func formatTimeText(letter byte, t time.Time) (string, bool) {
	switch letter {
	case 'a':
		return t.Weekday().String()[:3], true
	case 'A':
		return t.Weekday().String(), true
	case 'b', 'h':
		return t.Month().String()[:3], true
	case 'B':
		return t.Month().String(), true
	case 'p':
		return t.Format("PM"), true
	case 'P':
		return t.Format("pm"), true
	case 's':
		return strconv.FormatInt(t.Unix(), 10), true
	case 'z':
		return "+0000", true
	case 'Z':
		return "GMT", true
	case 'n':
		return "\n", true
	case 't':
		return "\t", true
	case '%':
		return "%", true
	}
	format, ok := compositeDirectives[letter]
	return strftime(format, t), ok
}

func formatTimeNumber(letter byte, flags string, t time.Time) (string, bool) {
	n, width := timeNumber(letter, t)
	if width == 0 {
		return "", false
	}
	padding := "0"
	switch {
	case strings.Contains(flags, "-"):
		padding = ""
	case strings.Contains(flags, "0"):
	case strings.Contains(flags, "_"), letter == 'e', letter == 'k', letter == 'l':
		padding = " "
	}
	digits := strconv.Itoa(n)
	return strings.Repeat(padding, max(width-len(digits), 0)) + digits, true
}

// timeNumber returns the value and the minimum width of a numeric directive. The width of other directives is 0.
func timeNumber(letter byte, t time.Time) (n, width int) {
	daysSinceMonday := (int(t.Weekday()) + 6) % 7
	isoYear, isoWeek := t.ISOWeek()
	switch letter {
	case 'Y':
		return t.Year(), 1
	case 'C':
		return t.Year() / 100, 2
	case 'y':
		return (t.Year()%100 + 100) % 100, 2
	case 'G':
		return isoYear, 1
	case 'g':
		return (isoYear%100 + 100) % 100, 2
	case 'm':
		return int(t.Month()), 2
	case 'V':
		return isoWeek, 2
	case 'U':
		return (t.YearDay() + 6 - int(t.Weekday())) / 7, 2
	case 'W':
		return (t.YearDay() + 6 - daysSinceMonday) / 7, 2
	case 'j':
		return t.YearDay(), 3
	case 'd', 'e':
		return t.Day(), 2
	case 'u':
		return daysSinceMonday + 1, 1
	case 'w':
		return int(t.Weekday()), 1
	case 'H', 'k':
		return t.Hour(), 2
	case 'I', 'l':
		return (t.Hour()+11)%12 + 1, 2
	case 'M':
		return t.Minute(), 2
	case 'S':
		return t.Second(), 2
	}
	return 0, 0
}
