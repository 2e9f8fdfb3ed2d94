package keyshape

import (
	"strings"
	"testing"
)

func TestShapes(t *testing.T) {
	const uuid = "01234567-89ab-cdef-0123-456789abcdef"
	for _, c := range []struct{ shapes, matches, others string }{
		{"user:{int}", "user:42 user:-1 user:0", "user: user:007 user:42:cart user:next-id xuser:1 user:1\n"},
		{"user:{int} user:{int}:name", "user:1 user:1:name", "user:1:cart"},
		{"s:{uuid}", "s:" + uuid, "s:1 s:" + uuid + ":lock s:" + strings.ToUpper(uuid)},
		{"u:{word}", "u:alice u: u:\xff\n", "u:alice:cart"},
		{"a.{text}:x", "a.:x a.\xff\n:y:x", "ab:x a.b"},
		{Literal("o:{") + Int + Literal("}\xff"), "o:{7}\xff", "o:7 o:{7}"},
	} {
		set, err := Compile(strings.Split(c.shapes, " "))
		if err != nil {
			t.Fatalf("%q: %v", c.shapes, err)
		}
		for keys, want := range map[string]bool{c.matches: true, c.others: false} {
			for key := range strings.SplitSeq(keys, " ") {
				if got := set.Matches([]byte(key)); got != want {
					t.Errorf("%q matches %q: got %v, want %v", c.shapes, key, got, want)
				}
			}
		}
	}
	for _, shape := range []string{"a{id}", "a{", "a}", strings.Repeat("a", maxBytes)} {
		if _, err := Compile([]string{shape}); err == nil {
			t.Errorf("%.20q is accepted", shape)
		}
	}
}
