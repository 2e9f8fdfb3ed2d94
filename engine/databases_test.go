package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// TestDatabaseLimitOfOldLogs checks that MOVE, COPY and SWAPDB, as logged by a release with 16 databases, still reject database 16 on
// replay, while a newly logged MOVE accepts it.
func TestDatabaseLimitOfOldLogs(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	e.want("+OK", "SET", "a", "1")
	b := Batch{Replies: &e.out}
	for _, words := range [][]string{{"MOVE", "a", "16"}, {"COPY", "a", "b", "DB", "16"}, {"SWAPDB", "0", "16"}} {
		b.AddWrite(command.Lookup([]byte(words[0])), 0, byteArgs(words...))
	}
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), &b); err != nil {
		t.Fatal(err)
	}
	const refused = "-ERR DB index is out of range\n"
	if got := e.out.take(); got != refused+refused+refused {
		t.Errorf("got %q, want three errors", got)
	}
	e.want(":1", "EXISTS", "a")
	e.want(":1", "MOVE", "a", "16")
	e.want(":0", "EXISTS", "a")
}
