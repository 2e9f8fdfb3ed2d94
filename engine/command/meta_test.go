package command

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

// The metadata is stored only if the expected version is current. Otherwise the reply is the current version, for any document size.
func TestMetaCompareAndSwap(t *testing.T) {
	s := newSpace(t)
	long := strings.Repeat("x", 3<<20)
	for _, c := range []struct {
		expected        uint64
		document        string
		replied, stored string
	}{
		{1, "early", ":0\r\n", ""},
		{0, "one", "+OK\r\n", "1 one"},
		{0, "again", ":1\r\n", "1 one"},
		{1, long, "+OK\r\n", "2 " + long},
		{1, "late", ":2\r\n", "2 " + long},
		{2, "", "+OK\r\n", "3 "},
		{1<<64 - 1, "end", "-ERR value is not an integer or out of range\r\n", "3 "},
	} {
		w := &respWriter{proto: 2}
		s.write(1_000_000, 0, func(tx *keyspace.Tx) {
			args := MetaArgs(c.expected, []byte(c.document))
			Lookup(args[0]).Do(tx, args, w)
			e, found := tx.Peek(0, []byte(MetaKey))
			var now string
			if found {
				now = string(tx.Whole(0, []byte(MetaKey), e))
			}
			if now != c.stored {
				t.Errorf("after %d %.10s: %.20q is stored, want %.20q", c.expected, c.document, now, c.stored)
			}
		})
		if string(w.out) != c.replied {
			t.Errorf("%d %.10s: got the reply %q, want %q", c.expected, c.document, w.out, c.replied)
		}
	}
}

func TestMetaEdits(t *testing.T) {
	s := newSpace(t)
	const refused = "-ERR syntax error\r\n"
	large := bytes.Repeat([]byte("x"), MaxMeta/2)
	for _, c := range []struct {
		args            [][]byte
		replied, stored string
	}{
		{MetaEditArgs(0, []MetaEdit{{0, 0, []byte("one two")}}), "+OK\r\n", "1 one two"},
		{MetaEditArgs(1, []MetaEdit{{4, 3, []byte(" and ")}, {0, 3, nil}}), "+OK\r\n", "2 two and one"},
		{MetaEditArgs(1, []MetaEdit{{0, 3, nil}}), ":2\r\n", "2 two and one"},
		{MetaEditArgs(2, []MetaEdit{{0, 3, nil}, {9, 3, nil}}), refused, "2 two and one"},
		{MetaEditArgs(2, []MetaEdit{{-1, 1, nil}}), refused, "2 two and one"},
		{MetaEditArgs(2, []MetaEdit{{0, 3, nil}, {0, 3, nil}})[:7], refused, "2 two and one"},
		{MetaEditArgs(2, []MetaEdit{{0, 0, large}, {0, 1, large}}), refused, "2 two and one"},
	} {
		w := &respWriter{proto: 2}
		s.write(1_000_000, 0, func(tx *keyspace.Tx) {
			Lookup(c.args[0]).Do(tx, c.args, w)
			if e, _ := tx.Peek(0, []byte(MetaKey)); string(e.Value) != c.stored || string(w.out) != c.replied {
				t.Errorf("%.20q: replied %q and stored %.20q, want %q and %q", c.args, w.out, e.Value, c.replied, c.stored)
			}
		})
	}
}

// editStoredMeta runs LARDER.META-EDIT, and passes the stored value to check.
func editStoredMeta(s *space, version int, edits []MetaEdit, check func(stored []byte)) {
	s.write(1_000_000, 0, func(tx *keyspace.Tx) {
		args := MetaEditArgs(uint64(version), edits)
		Lookup(args[0]).Do(tx, args, &respWriter{proto: 2})
		e, _ := tx.Peek(0, []byte(MetaKey))
		check(tx.Whole(0, []byte(MetaKey), e))
	})
}

// Edits in place and edits of a copy give the same result, while the document grows and shrinks across the sizes of blocks.
func TestRandomMetaEdits(t *testing.T) {
	s, source := newSpace(t), rand.NewChaCha8([32]byte{})
	r := rand.New(source)
	var document []byte
	for version := range 600 {
		scale := []int{10, 3000, 100_000}[version/50%3]
		if version%200 == 149 {
			scale = 2 << 20
		}
		cuts := make([]int, 2*(1+r.IntN(4)))
		for i := range cuts {
			cuts[i] = r.IntN(len(document) + 1)
		}
		slices.Sort(cuts)
		var edits []MetaEdit
		for cut := range slices.Chunk(cuts, 2) {
			text := make([]byte, r.IntN(scale)*r.IntN(2))
			_, _ = source.Read(text) // it never fails
			edits = append(edits, MetaEdit{cut[0], cut[1] - cut[0], text})
		}
		if r.IntN(5) == 0 {
			slices.Reverse(edits)
		}
		var next []byte
		for _, e := range edits {
			next = slices.Concat(next, document[e.Offset:e.Offset+e.Length], e.Text)
		}
		document = next
		editStoredMeta(s, version, edits, func(stored []byte) {
			if !bytes.Equal(stored, fmt.Appendf(nil, "%d %s", version+1, document)) {
				t.Fatalf("version %d has %d bytes that differ from the document of %d", version+1, len(stored), len(document))
			}
		})
	}
}

func TestSmallMetaEditCopiesNoDocument(t *testing.T) {
	const size = 500_000
	s := newSpace(t)
	editStoredMeta(s, 0, []MetaEdit{{Text: make([]byte, size)}}, func([]byte) {})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	editStoredMeta(s, 1, []MetaEdit{{0, 100, []byte("new")}, {200, size - 200, nil}}, func(stored []byte) {
		if want := len("2 ") + size - 97; len(stored) != want {
			t.Errorf("%d bytes are stored, want %d", len(stored), want)
		}
	})
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > size/2 {
		t.Errorf("the edit has allocated %d bytes, want far fewer than the document's %d", after.TotalAlloc-before.TotalAlloc, size)
	}
}

func TestSplitMeta(t *testing.T) {
	for _, c := range []struct {
		stored, document string
		version          uint64
		ok               bool
	}{{"7 {}", "{}", 7, true}, {"7 a b", "a b", 7, true}, {"7", "", 0, false}, {"", "", 0, false}, {"x {}", "{}", 0, false}} {
		version, document, ok := SplitMeta([]byte(c.stored))
		if ok != c.ok || ok && (version != c.version || string(document) != c.document) {
			t.Errorf("SplitMeta(%q) = %d, %q, %v, want %d, %q, %v", c.stored, version, document, ok, c.version, c.document, c.ok)
		}
	}
}
