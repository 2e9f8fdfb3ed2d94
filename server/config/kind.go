package config

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// input holds a directive's arguments and the context for parsing them.
type input struct {
	args          []string
	repeated      bool                     // the directive already appeared in this load, so lists append
	machineMemory int64                    // bytes of memory that percentages refer to
	resolvePath   func(path string) string // makes a relative path absolute
}

// kind parses and formats values of type T. A kind that checks its own argument count also implements listKind. A kind
// whose file form is not the quoted CONFIG GET form also implements fileKind.
type kind[T any] interface {
	parse(old T, in input) (T, error)
	show(T) string
}

type listKind interface{ list() }

type fileKind[T any] interface{ file(T) []string }

// setting binds a kind to a field of Values.
type setting interface {
	set(v *Values, in input) error
	get(v *Values) string
	// lines returns the directive's arguments in file syntax, one element per line.
	lines(v *Values) []string
	isList() bool
}

type field[T any] struct {
	kind    kind[T]
	pointer func(*Values) *T
}

func (f field[T]) set(v *Values, in input) error {
	parsed, err := f.kind.parse(*f.pointer(v), in)
	if err != nil {
		return err
	}
	*f.pointer(v) = parsed
	return nil
}

func (f field[T]) get(v *Values) string { return f.kind.show(*f.pointer(v)) }

func (f field[T]) lines(v *Values) []string { return fileForm(f.kind, *f.pointer(v)) }

func (f field[T]) isList() bool { _, ok := f.kind.(listKind); return ok }

func fileForm[T any](k kind[T], value T) []string {
	if fk, ok := k.(fileKind[T]); ok {
		return fk.file(value)
	}
	text := k.show(value)
	if _, ok := k.(listKind); ok {
		return []string{wordsLine(strings.Fields(text))}
	}
	return []string{Quote(text)}
}

// wordsLine formats a list in file syntax. An empty list becomes one empty word.
func wordsLine(words []string) string {
	if len(words) == 0 {
		return `""`
	}
	if len(words) == 1 && startsWithQuote(words[0]) { // a single argument is unquoted twice
		return Quote(Quote(words[0]))
	}
	return quoteWords(words)
}

var errNotInteger = errors.New("argument couldn't be parsed into an integer")

func errRange(low, high any) error {
	return fmt.Errorf("argument must be between %v and %v inclusive", low, high)
}

// parseInt reads a decimal number in its one canonical spelling: no sign but a minus, no leading zeros, no blanks.
func parseInt(s string) (int64, error) {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || strconv.FormatInt(n, 10) != s {
		return 0, errNotInteger
	}
	return n, nil
}

// number is an integer; the value is the number times unit (0 means 1), so that durations read naturally.
type number[T ~int | ~int64] struct {
	low, high int64
	unit      T
}

func (k number[T]) parse(_ T, in input) (T, error) {
	n, err := parseInt(in.args[0])
	if err != nil {
		return 0, err
	}
	if n < k.low || n > k.high {
		return 0, errRange(k.low, k.high)
	}
	return T(n) * max(k.unit, 1), nil
}

func (k number[T]) show(v T) string { return strconv.FormatInt(int64(v/max(k.unit, 1)), 10) }

// databaseCount is the kind of databases. Redis allows far more than maxDatabases, and applications ship files that ask for them,
// so a higher value is lowered. The loader warns about that.
type databaseCount struct{}

func (databaseCount) parse(_ int, in input) (int, error) {
	n, err := number[int]{1, math.MaxInt32, 1}.parse(0, in)
	return min(n, maxDatabases), err
}

func (databaseCount) show(v int) string { return strconv.Itoa(v) }

// frequency is the kind of hz. Values are clamped to the range 1 to 500.
type frequency struct{}

func (frequency) parse(_ int, in input) (int, error) {
	n, err := number[int]{0, math.MaxInt32, 1}.parse(0, in)
	return min(max(n, 1), 500), err
}

func (frequency) show(v int) string { return strconv.Itoa(v) }

// replicaCount is the kind of a shard's replica count, at most maxReplicas. Values up to maxAcceptedReplicas are
// clamped rather than rejected, because existing members may be configured with them.
type replicaCount struct{}

const maxReplicas, maxAcceptedReplicas = 7, 9

func (replicaCount) parse(_ int, in input) (int, error) {
	n, err := parseInt(in.args[0])
	if err == nil && (n < 1 || n > maxAcceptedReplicas) {
		err = errRange(1, maxReplicas)
	}
	return int(min(n, maxReplicas)), err
}

func (replicaCount) show(v int) string { return strconv.Itoa(v) }

// octal is a file mode.
type octal struct{ high uint64 }

func (k octal) parse(_ uint32, in input) (uint32, error) {
	n, err := strconv.ParseUint(in.args[0], 8, 32)
	if err != nil {
		return 0, errors.New("argument couldn't be parsed as an octal number")
	}
	if n > k.high {
		return 0, errRange(0, strconv.FormatUint(k.high, 8))
	}
	return uint32(n), nil
}

func (octal) show(v uint32) string { return strconv.FormatUint(uint64(v), 8) }

// yesNo is a boolean.
type yesNo struct{}

func (yesNo) parse(_ bool, in input) (bool, error) {
	switch {
	case strings.EqualFold(in.args[0], "yes"):
		return true, nil
	case strings.EqualFold(in.args[0], "no"):
		return false, nil
	}
	return false, errors.New("argument must be 'yes' or 'no'")
}

func (yesNo) show(v bool) string {
	if v {
		return "yes"
	}
	return "no"
}

// choice is one of a few words.
type choice[T comparable] []option[T]

type option[T comparable] struct {
	name  string
	value T
}

// words returns a choice whose values are the names themselves.
func words(names ...string) choice[string] {
	var k choice[string]
	for _, name := range names {
		k = append(k, option[string]{name, name})
	}
	return k
}

func (k choice[T]) parse(_ T, in input) (T, error) {
	for _, o := range k {
		if strings.EqualFold(o.name, in.args[0]) {
			return o.value, nil
		}
	}
	var none T
	return none, k.errInvalidChoice()
}

func (k choice[T]) errInvalidChoice() error {
	names := make([]string, len(k))
	for i, o := range k {
		names[i] = o.name
	}
	return fmt.Errorf("argument(s) must be one of the following: %s", strings.Join(names, ", "))
}

func (k choice[T]) show(v T) string {
	for _, o := range k {
		if o.value == v {
			return o.name
		}
	}
	return ""
}

// extendedChoice is a choice that also accepts words from later releases of Redis and Valkey. Error messages do not
// list those.
type extendedChoice[T comparable] struct{ choice, extra choice[T] }

func (k extendedChoice[T]) parse(old T, in input) (T, error) {
	if v, err := k.extra.parse(old, in); err == nil {
		return v, nil
	}
	return k.choice.parse(old, in)
}

func (k extendedChoice[T]) show(v T) string {
	if s := k.choice.show(v); s != "" {
		return s
	}
	return k.extra.show(v)
}

// anyText is a string, validated by check if that is set.
type anyText struct{ check func(string) error }

func (k anyText) parse(_ string, in input) (string, error) {
	if k.check != nil {
		if err := k.check(in.args[0]); err != nil {
			return "", err
		}
	}
	return in.args[0], nil
}

func (anyText) show(v string) string { return v }

// textList is a list of words, validated by check if that is set.
type textList struct{ check func([]string) error }

func (textList) list() {}

func (k textList) parse(_ []string, in input) ([]string, error) {
	args := in.args
	if len(args) == 1 && args[0] == "" {
		args = nil
	}
	if slices.ContainsFunc(args, func(s string) bool { return strings.ContainsAny(s, " \t\r\n\v\f") }) {
		return nil, errors.New("argument must not contain white space")
	}
	if k.check != nil {
		if err := k.check(args); err != nil {
			return nil, err
		}
	}
	return slices.Clone(args), nil
}

func (textList) show(v []string) string { return strings.Join(v, " ") }

func (textList) file(v []string) []string { return []string{wordsLine(v)} }

// fixedValue is a kind with a single valid value. reason is the error message for other values.
type fixedValue[T any] struct {
	kind[T]
	value, reason string
}

func (k fixedValue[T]) parse(old T, in input) (T, error) {
	v, err := k.kind.parse(old, in)
	if err != nil {
		return v, err
	}
	if k.kind.show(v) == k.value {
		return v, nil
	}
	return v, errors.New(k.reason)
}

// warning is a non-fatal error: the value is ignored, and the load or CONFIG SET continues.
type warning string

func (w warning) Error() string { return string(w) }

// inert is a directive without effect, kept as its text.
type inert struct {
	name string
	textKind
}

// textKind is a kind whose values are stored as text.
type textKind interface {
	canonical(in input) (string, error)
	isList() bool
}

// asText adapts a kind that does not need the old value to textKind.
type asText[T any] struct{ kind kind[T] }

func text[T any](k kind[T]) textKind { return asText[T]{k} }

func (k asText[T]) canonical(in input) (string, error) {
	var none T
	v, err := k.kind.parse(none, in)
	if err != nil {
		return "", err
	}
	return k.kind.show(v), nil
}

func (k asText[T]) isList() bool { _, ok := k.kind.(listKind); return ok }

func (i inert) set(v *Values, in input) error {
	s, err := i.canonical(in)
	if err != nil {
		return err
	}
	v.inert = maps.Clone(v.inert)
	v.inert[i.name] = s
	return nil
}

func (i inert) get(v *Values) string { return v.inert[i.name] }

func (i inert) lines(v *Values) []string {
	s := v.inert[i.name]
	if i.isList() {
		return []string{wordsLine(strings.Fields(s))}
	}
	return []string{Quote(s)}
}
