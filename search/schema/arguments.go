package schema

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// arguments reads the arguments of a command in order. It keeps the first error, and has no more arguments after one.
type arguments struct {
	rest [][]byte
	err  error
}

// failf records an error. Many texts are Redis's, which clients may match.
func (a *arguments) failf(format string, values ...any) {
	if a.err == nil {
		a.err = fmt.Errorf(format, values...)
	}
	a.rest = nil
}

func (a *arguments) unsupported(feature string) { a.failf("%s is not supported", feature) }

func (a *arguments) more() bool { return len(a.rest) > 0 }

// accept consumes the next argument if it is keyword, in any case.
func (a *arguments) accept(keyword string) bool {
	if !a.more() || !strings.EqualFold(string(a.rest[0]), keyword) {
		return false
	}
	a.rest = a.rest[1:]
	return true
}

// value consumes the next argument, which belongs to option.
func (a *arguments) value(option string) string {
	if !a.more() {
		a.failf("Bad arguments for %s: Expected an argument, but none provided", option)
		return ""
	}
	value := string(a.rest[0])
	a.rest = a.rest[1:]
	return value
}

// integer consumes an integer between low and high.
func (a *arguments) integer(option string, low, high int) int {
	n, err := strconv.Atoi(a.value(option))
	if err != nil {
		a.failf("Bad arguments for %s: Could not convert argument to expected type", option)
	} else if n < low || n > high {
		a.failf("Bad arguments for %s: Value is outside acceptable bounds (%d to %d)", option, low, high)
	}
	return n
}

// number consumes a finite number that is not negative.
func (a *arguments) number(option string) float64 {
	f, err := strconv.ParseFloat(a.value(option), 64)
	if err != nil || math.IsNaN(f) {
		a.failf("Bad arguments for %s: Could not convert argument to expected type", option)
	} else if f < 0 || math.IsInf(f, 0) {
		a.failf("Bad arguments for %s: Value is outside acceptable bounds", option)
	}
	return f
}

// choice consumes one of names, in any case, and returns its index.
func (a *arguments) choice(option string, names ...string) int {
	value := a.value(option)
	for i, name := range names {
		if strings.EqualFold(value, name) {
			return i
		}
	}
	a.failf("Bad arguments for %s: Unknown argument `%s`", option, printable(value))
	return 0
}

// list consumes a count of at most limit, and that many arguments. The result is never nil.
func (a *arguments) list(option string, limit int) []string {
	values := []string{}
	for n := a.integer(option, 0, limit); n > 0 && a.err == nil; n-- {
		values = append(values, a.value(option))
	}
	return values
}

// printable shortens an argument and replaces its control characters, for use in an error.
func printable(s string) string {
	return strings.Map(func(r rune) rune { return max(r, ' ') }, fmt.Sprintf("%.128s", s))
}
