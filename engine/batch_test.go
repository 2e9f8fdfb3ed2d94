package engine

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
)

// TestBatchOmit checks that omitting calls from a batch yields the same entry and calls as never adding them.
func TestBatchOmit(t *testing.T) {
	lines := []string{"SET a 1", "GET a", "LPOP list", "SET b 22", "GET b", "LPOP other", "DEL c"}
	for _, omitted := range [][]int{{}, {2}, {0}, {6}, {2, 5}, {1, 2}, {0, 1, 2, 3, 4, 5, 6}} {
		full, want := &Batch{}, &Batch{}
		for i, line := range lines {
			args := byteArgs(strings.Fields(line)...)
			for _, b := range []*Batch{full, want} {
				switch desc := command.Lookup(args[0]); {
				case b == want && slices.Contains(omitted, i):
				case desc.Flags&command.Write == 0:
					b.AddRead(desc, 0, args)
				default:
					b.AddWrite(desc, 0, args)
				}
			}
		}
		full.Omit(func(i int) bool { return slices.Contains(omitted, i) })
		if full.Writes() != want.Writes() || string(full.Seal(Header{})) != string(want.Seal(Header{})) {
			t.Errorf("without %v: got the entry %q, want %q", omitted, full.entry, want.entry)
		}
		for i, c := range want.Calls() {
			if got := full.Calls()[i]; got.Descriptor != c.Descriptor || string(slices.Concat(full.Args(i)...)) != string(slices.Concat(want.Args(i)...)) {
				t.Errorf("without %v, call %d is %s %q", omitted, i, got.Descriptor.Name, full.Args(i))
			}
		}
		if len(full.Calls()) != len(want.Calls()) {
			t.Errorf("without %v there are %d calls", omitted, len(full.Calls()))
		}
	}
}

// TestBatchAllArgs checks that a batch returns the arguments of all its calls, both logged writes and unlogged reads, also
// if it has only reads.
func TestBatchAllArgs(t *testing.T) {
	b := &Batch{}
	for _, lines := range [][]string{{"GET a"}, {"SET a 1", "GET a", "MSET b 2 c 3", "DEL d"}, {"GET a", "GET b"}} {
		for _, line := range lines {
			args := byteArgs(strings.Fields(line)...)
			if desc := command.Lookup(args[0]); desc.Flags&command.Write == 0 {
				b.AddRead(desc, 0, args)
			} else {
				b.AddWrite(desc, 0, args)
			}
		}
		all := b.AllArgs()
		for i, line := range lines {
			if got := string(bytes.Join(all[i], []byte(" "))); got != line || len(all) != len(lines) {
				t.Errorf("call %d of %q is %q", i, lines, got)
			}
		}
		b.Reset(0)
	}
}
