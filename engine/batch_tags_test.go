package engine

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/calltag"
)

// taggedBatch returns a batch in which each write has its index among the lines as its sequence number.
func taggedBatch(lines ...string) *Batch {
	b := &Batch{}
	for i, line := range lines {
		before := b.Writes()
		if addTo(b, 0, byteArgs(strings.Fields(line)...)); b.Writes() > before {
			b.Tag(calltag.Tag{ID: calltag.ID{Ledger: 1, Seq: uint64(i)}})
		}
	}
	return b
}

// taggedSeqs returns the sequence numbers in an entry's tags, and checks that each command has one.
func taggedSeqs(t *testing.T, entry []byte) (seqs []uint64) {
	t.Helper()
	var x calltag.Extension
	if err := x.Decode(ExtensionOf(entry)); err != nil {
		t.Fatal(err)
	}
	for i, tag := range x.Tags {
		if seqs = append(seqs, tag.Seq); tag.Command != i {
			t.Errorf("tag %d is for command %d", i, tag.Command)
		}
	}
	return seqs
}

func TestExtensionIsHiddenFromReaders(t *testing.T) {
	for _, h := range []Header{{Level: 10, Origin: Origin{Group: 7}}, {Level: 10, Offset: 5}, {Level: 9}} {
		plain := &Batch{}
		addTo(plain, 0, byteArgs("SET", "a", "1"))
		_, want, _ := DecodeHeader(plain.Seal(h))
		b := taggedBatch("SET a 1")
		b.Seal(h) // a recalled batch is sealed twice
		entry := b.Seal(h)
		got, commands, err := DecodeHeader(entry)
		if err != nil || got != h || !bytes.Equal(commands, want) {
			t.Errorf("got %+v, %q, %v; want %+v, %q", got, commands, err, h, want)
		}
		if has := ExtensionOf(entry) != nil; has != (h.Level >= calltag.Level) || len(entry) > b.EntrySize()+maxTrailerSize {
			t.Errorf("level %d: extension: %t; %d bytes with a bound of %d", h.Level, has, len(entry), b.EntrySize())
		}
	}
}

func TestOmitRenumbersTags(t *testing.T) {
	b := taggedBatch("SET a 1", "GET a", "DEL a", "SET b 1", "DEL b")
	b.Omit(func(i int) bool { return i == 0 || i == 3 })
	if got := taggedSeqs(t, b.Seal(Header{})); !slices.Equal(got, []uint64{2, 4}) {
		t.Errorf("got the tags %v, want 2 and 4", got)
	}
}

func TestWithdrawnCallsAreRefused(t *testing.T) {
	e, replies := openTest(t, vfs.NewMem()), &script{}
	b := taggedBatch("INCR a", "INCR a", "GET a", "INCR a")
	b.Replies = replies
	b.Withdraw(func(tag *calltag.Tag) bool { return tag.Seq == 1 })
	entry := b.Seal(Header{})
	if err := e.Apply(e.AppliedIndex()+1, 1, entry, b); err != nil {
		t.Fatal(err)
	}
	if got, want := replies.take(), ":1\n-"+withdrawnError+"\n$1\n:2\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for i := range b.Calls() {
		if _, refused := b.Refused(i); refused != (i == 1) {
			t.Errorf("call %d is refused: %t", i, refused)
		}
	}
	if got := taggedSeqs(t, entry); !slices.Equal(got, []uint64{0, 3}) {
		t.Errorf("got the tags %v, want 0 and 3", got)
	}
}

func TestShadowRunsReadsBetweenCommands(t *testing.T) {
	e, replies := openTest(t, vfs.NewMem()), &script{}
	entry := taggedBatch("INCR a", "INCR a").Seal(Header{})
	b := Shadow(entry, replies, func(b *Batch, _ *command.Command, args [][]byte) {
		addTo(b, 0, [][]byte{[]byte("GET"), args[1]})
	})
	if err := e.Apply(e.AppliedIndex()+1, 1, entry, b); err != nil {
		t.Fatal(err)
	}
	if got, want := replies.take(), "_\n:1\n$1\n:2\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
