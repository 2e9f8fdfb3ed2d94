package engine

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// The notifications about changes are tested in search/replica.

// TestIndexDefinitions checks that search index definitions can be created and dropped, are not overwritten by a conflicting one,
// survive SWAPDB and a restart, and are deleted by FLUSHALL.
func TestIndexDefinitions(t *testing.T) {
	fs := vfs.NewMem()
	e := openTest(t, fs)
	e.want(":1", command.CreateIndex, "b", "second")
	e.want(":0", command.CreateIndex, "b", "second")
	e.want(":-1", command.CreateIndex, "b", "other")
	e.want(":1", command.CreateIndex, "a", "first")
	e.want(":1", command.CreateIndex, "c", "third")
	e.want(":1", command.DropIndex, "c")
	e.want(":0", command.DropIndex, "c")
	e.want("+OK", "SWAPDB", "0", "1")
	e.commit()
	e.close()

	e = openTest(t, fs)
	defer e.close()
	want := []keyspace.IndexDefinition{{Name: "a", Spec: "first"}, {Name: "b", Spec: "second"}}
	if got := e.Keys().Indexes(); !slices.Equal(got, want) {
		t.Fatalf("after a restart: got %q, want %q", got, want)
	}
	e.want("+OK", "FLUSHALL")
	if got := e.Keys().Indexes(); len(got) != 0 {
		t.Fatalf("after FLUSHALL: got %q, want no definitions", got)
	}
}

// TestIndexDefinitionsAreLimited checks that the number and the total size of search index definitions are limited.
func TestIndexDefinitionsAreLimited(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	tooMany := "-ERR " + keyspace.ErrTooManyIndexes.Error()
	e.want(tooMany, command.CreateIndex, "a", strings.Repeat("x", keyspace.MaxIndexBytes))
	for i := range keyspace.MaxIndexes {
		e.want(":1", command.CreateIndex, fmt.Sprint(i), "spec")
	}
	e.want(tooMany, command.CreateIndex, "a", "spec")
	e.want(":0", command.CreateIndex, "0", "spec")
}
