package engine

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/panics"
)

func TestPanicInTrialEndsOnlyTheTrial(t *testing.T) {
	defer panics.Tolerate()()
	e := openTest(t, vfs.NewMem())
	defer e.close()
	missed, err := e.Keys().Try(&keyspace.Trials{}, 0, e.clock, func(*keyspace.Tx) { panic("a bug") })
	if missed || err != nil {
		t.Errorf("Try returned %t and %v, want false and no error", missed, err)
	}
	e.want("+OK", "SET", "k", "v")
}

func TestPanicInReadFailsTests(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	defer func() {
		if got := recover(); got != "a bug" {
			t.Errorf("recovered %v, want the handler's panic", got)
		}
	}()
	_, _ = e.Keys().DetachWith(keyspace.DetachOptions{DB: 0, Now: e.clock}, func(*keyspace.Tx) { panic("a bug") })
}

func TestPanicInLoggedWriteFailsItsEntry(t *testing.T) {
	defer panics.Tolerate()()
	e := openTest(t, vfs.NewMem())
	defer e.close()
	broken := *command.Lookup([]byte("INCR"))
	broken.Do = func(*keyspace.Tx, [][]byte, reply.Writer) { panic("a bug") }
	b := Batch{Replies: &e.out}
	b.AddWrite(&broken, 3, byteArgs("INCR", "counter"))
	err := e.Apply(7, 2, b.Seal(Header{Clock: 86_400_123}), &b)
	if !errors.Is(err, panics.Err) || e.CheckIntact() == nil || e.AppliedIndex() != 0 {
		t.Fatalf("Apply returned %v and advanced to %d, want a broken engine", err, e.AppliedIndex())
	}
	for _, want := range []string{"entry 7", "INCR", `"counter"`, "database 3", "1970-01-02 00:00:00.123", "a bug", "restore a backup"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error %q lacks %q", err, want)
		}
	}
}
