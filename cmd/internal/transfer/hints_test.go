package transfer

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value/rdb"
)

// TestStorageHintsAreDropped checks that commands of Redis 8.8 to 8.12 that only choose a value's representation are dropped or
// rewritten, in a replication stream and in an AOF. Options that change the value are passed on.
func TestStorageHintsAreDropped(t *testing.T) {
	stream := log("BITCONVERT b", "SETBIT b 7 1", "bitroarop OR c b", "CMS.INITBYDIM s 10 2 cell_size 1", "JSON.SET FPHA $ [0.5] FPHA FP16 NX",
		"CMS.INCRBY s a 2 a -1", "JSON.NUMPOWBY FPHA $[0] 2")
	f := newFeedFromReader(strings.NewReader(stream), 0, nil, 0, false)
	var s chunk
	for range 7 {
		if err := f.parseCommand(&s); err != nil {
			t.Fatal(err)
		}
	}
	if want := log("SETBIT b 7 1", "BITOP OR c b", "CMS.INITBYDIM s 10 2 cell_size 1", "JSON.SET FPHA $ [0.5] NX FPHA FP16",
		"CMS.INCRBY s a 2 a -1", "JSON.NUMPOWBY FPHA $[0] 2"); string(s.bytes) != want {
		t.Errorf("the target received %q, want %q", s.bytes, want)
	}
	if keys, left, _, err := replayed(t, stream); err != nil || len(keys) != 4 || len(left) != 0 {
		t.Errorf("replaying the AOF: got %d keys, %d unsupported commands and the error %v", len(keys), len(left), err)
	}
}

// commandList is a fake target that records the commands that it receives. The key "old" exists in it.
type commandList []string

func (l *commandList) Send(_ int, args ...[]byte) error {
	*l = append(*l, fmt.Sprintf("%s %s", args[0], args[1]))
	return nil
}

func (l *commandList) Ask(db int, _ bool, args ...[]byte) (r reply, was bool, err error) {
	if string(args[0]) != "EXISTS" {
		return r, false, l.Send(db, args...)
	}
	if string(args[1]) == "old" {
		r.n = 1
	}
	return r, false, nil
}

func (l *commandList) AskAll(_ int, _ []byte, calls [][][]byte, _ func(ServerError) bool) error {
	for _, args := range calls {
		*l = append(*l, string(bytes.Join(args, []byte(" "))))
	}
	return nil
}

// TestImportKeepsEvictionProtection checks that a key that an RDB file of Redis 8.12 protects from eviction is protected after the
// import, unless the target keeps its existing key of that name.
func TestImportKeepsEvictionProtection(t *testing.T) {
	const protected, deadline = "\xf1", "\xfc\x00\x00\x00\x00\x00\x01\x00\x00"
	f, err := rdb.NewFile(strings.NewReader("REDIS0017" + deadline + protected + "\x00\x03new\x01v" + "\x00\x05plain\x01v" + protected + "\x00\x03old\x01v" +
		"\xff\x00\x00\x00\x00\x00\x00\x00\x00"))
	var got commandList
	l := &loader{sink: &got, existing: Keep, now: func() int64 { return 1 }, onExists: func([]byte) {}, onWritten: func() {}}
	for err == nil {
		var it *rdb.Item
		if it, err = f.Next(); err == nil {
			err = l.sendItem(it)
		}
	}
	if want := []string{"RESTORE new", "BLESS SET new NO-EVICT", "PEXPIREAT new", "SET plain"}; err != io.EOF || !slices.Equal(got, want) {
		t.Errorf("the target received %q, want %q: %v", got, want, err)
	}
}
