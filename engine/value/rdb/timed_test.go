package rdb

import (
	"encoding/binary"
	"errors"
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
)

// timedObject returns a hash with the given fields.
func timedObject(first int64, fields ...value.Field) Object {
	o := Object{Kind: value.Hash, Len: len(fields), FirstDeadline: first, Timed: slices.Values(fields)}
	o.Fields = func(yield func(f, v []byte) bool) {
		for _, f := range fields {
			if !yield(f.Name, f.Value) {
				return
			}
		}
	}
	return o
}

func sameFields(a, b iter.Seq[value.Field]) bool {
	return slices.EqualFunc(slices.Collect(a), slices.Collect(b), func(x, y value.Field) bool {
		return string(x.Name) == string(y.Name) && string(x.Value) == string(y.Value) && x.Deadline == y.Deadline
	})
}

func field(name, val string, at int64) value.Field {
	return value.Field{Name: []byte(name), Value: []byte(val), Deadline: at}
}

func TestFieldDeadlinesRoundTrip(t *testing.T) {
	o := timedObject(1_700_000_000_000,
		field("a", "1", 0), field("b", "", 1_700_000_000_000), field("", strings.Repeat("long", 100), 1_700_000_000_001), field("d", "12", maxDeadline))
	p, err := AppendDump(nil, o)
	if err != nil {
		t.Fatal(err)
	}
	if v := binary.LittleEndian.Uint16(p[len(p)-footerSize:]); p[0] != typeHashTTL || v != 12 {
		t.Errorf("got type %d in version %d, want type %d in version 12", p[0], v, typeHashTTL)
	}
	if old, err := AppendOldDump(nil, o); err != nil || string(old) != string(p) {
		t.Errorf("AppendOldDump differs from AppendDump: %v", err)
	}
	got, err := ParseDump(p)
	if err != nil || got.Len != o.Len || got.Timed == nil || !sameFields(got.Timed, o.Timed) {
		t.Fatalf("parsed %d fields (%v), want the original %d", got.Len, err, o.Len)
	}
	var names []string
	for f := range got.Fields {
		names = append(names, string(f))
	}
	if !slices.Equal(names, []string{"a", "b", "", "d"}) {
		t.Errorf("the fields are %q, want a, b, the empty name and d", names)
	}
	for i := range len(p) - footerSize {
		if _, err := ParseDump(seal(p[:i], 12)); i > 0 && !errors.Is(err, ErrFormat) {
			t.Errorf("a payload truncated to %d bytes: got %v, want ErrFormat", i, err)
		}
	}
}

// packedHash returns a listpack of triples: a short field, a short value and a 64-bit deadline.
func packedHash(words []string, deadlines []int64) []byte {
	b := make([]byte, listpackHeader)
	add := func(e ...byte) { b = appendBackLength(append(b, e...), len(e)) }
	for i, at := range deadlines {
		for _, w := range words[2*i : 2*i+2] {
			add(append([]byte{0x80 | byte(len(w))}, w...)...)
		}
		add(binary.LittleEndian.AppendUint64([]byte{0xf4}, uint64(at))...)
	}
	b = append(b, packedEnd)
	binary.LittleEndian.PutUint32(b, uint32(len(b)))
	binary.LittleEndian.PutUint16(b[4:], uint16(3*len(deadlines)))
	return b
}

// Reads the formats of Redis 7.4 and of its release candidates.
func TestFormsOfFieldsWithDeadlines(t *testing.T) {
	const at = 1_700_000_000_000
	want := slices.Values([]value.Field{field("a", "1", at), field("b", "2", 0), field("c", "3", at+5)})
	words := []string{"a", "1", "b", "2", "c", "3"}
	least := binary.LittleEndian.AppendUint64(nil, at)
	counted := func(deadlines ...uint64) []byte {
		b := appendLength(nil, 3)
		for i, at := range deadlines {
			b = appendString(appendString(appendLength(b, at), []byte(words[2*i])), []byte(words[2*i+1]))
		}
		return b
	}
	packed := packedHash(words, []int64{at, 0, at + 5})
	for typ, body := range map[byte][]byte{
		typeHashTTLRC:         counted(at, 0, at+5),
		typeHashTTL:           append(slices.Clone(least), counted(1, 0, 6)...),
		typeHashListpackTTLRC: appendString(nil, packed),
		typeHashListpackTTL:   append(slices.Clone(least), appendString(nil, packed)...),
	} {
		o, err := ParseDump(seal(append([]byte{typ}, body...), 12))
		if err != nil || o.Kind != value.Hash || o.Len != 3 || o.Timed == nil || !sameFields(o.Timed, want) {
			t.Errorf("type %d: %d fields, %v", typ, o.Len, err)
		}
		if _, err := ParseDump(seal(append([]byte{typ}, body...), TimedVersion-1)); !errors.Is(err, ErrFormat) {
			t.Errorf("type %d in a payload of an earlier version: got %v, want ErrFormat", typ, err)
		}
	}
	for name, body := range map[string][]byte{
		"a deadline out of range": append([]byte{typeHashTTLRC}, counted(1<<48, 0, 0)...),
		"a sum out of range":      append(append([]byte{typeHashTTL}, least...), counted(maxDeadline, 0, 0)...),
		"a field twice":           append([]byte{typeHashListpackTTLRC}, appendString(nil, packedHash([]string{"a", "1", "a", "2"}, []int64{1, 2}))...),
		"a negative deadline":     append([]byte{typeHashListpackTTLRC}, appendString(nil, packedHash([]string{"a", "1"}, []int64{-1}))...),
		"no field":                append([]byte{typeHashListpackTTLRC}, appendString(nil, packedHash(nil, nil))...),
	} {
		if _, err := ParseDump(seal(body, 12)); !errors.Is(err, ErrFormat) {
			t.Errorf("%s: got %v, want ErrFormat", name, err)
		}
	}
}
