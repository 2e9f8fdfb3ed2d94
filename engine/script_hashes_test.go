package engine

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

var longLimits = "@app ~count resetchannels -@all +incr" + strings.Repeat(" +unknown", 200)

func longScript(n, size int) string {
	return fmt.Sprintf("-- %d %s\nreturn redis.call('INCR', KEYS[1])", n, strings.Repeat("x", size))
}

// loggedCall returns a call of a script in the form in which a session passes it to its batch.
func loggedCall(source, limits, key string, inTransaction bool) (*command.Command, [][]byte) {
	cmd, args := command.LoggedScript(command.Lookup([]byte("EVAL")), byteArgs("EVAL", source, "1", key), nil, 0, limits)
	if !inTransaction {
		return cmd, args
	}
	exec := command.AppendNested(command.BeginExec(command.Guard{}, 2), 0, byteArgs("SET", "other", "1"))
	return command.Exec(), command.AppendNested(exec, 0, args)
}

// plan returns a batch with an abbreviated command.
func (e *testEngine) plan(now time.Duration, cmd *command.Command, args [][]byte) *Batch {
	e.t.Helper()
	short, replaced := command.Abbreviator{Keys: e.Keys(), Now: now}.Abbreviate(cmd, args)
	if !reflect.DeepEqual(replaced.Restore(short), args) {
		e.t.Fatalf("restored %.40q from %.40q", replaced.Restore(short), args)
	}
	b := &Batch{Replies: &e.out}
	b.AddWrite(cmd, 0, short)
	return b
}

func (e *testEngine) applyBatch(b *Batch) string {
	e.t.Helper()
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Clock: e.clock}), b); err != nil {
		e.t.Fatal(err)
	}
	return e.out.take()
}

func TestRepeatedScriptsAreLoggedByHash(t *testing.T) {
	for _, limits := range []string{"", longLimits} {
		for _, inTransaction := range []bool{false, true} {
			fs := vfs.NewMem()
			e := openTest(t, fs)
			cmd, args := loggedCall(longScript(0, 8000), limits, "count", inTransaction)
			for i := 1; i <= 6; i++ {
				b := e.plan(0, cmd, args)
				if isShort := b.EntrySize() < 250; isShort != (i == 3 || i == 4 || i == 6) {
					t.Errorf("call %d has %d bytes", i, b.EntrySize())
				}
				if got := e.applyBatch(b); !strings.HasSuffix(got, fmt.Sprintf(":%d\n", i)) {
					t.Fatalf("call %d: %q", i, got)
				}
				if i == 4 {
					e.commit()
					e.close()
					e = openTest(t, fs)
				}
			}
			cmd, args = loggedCall(longScript(0, 8000), limits, "forbidden", inTransaction)
			if got := e.applyBatch(e.plan(0, cmd, args)); strings.Contains(got, "ACL failure") != (limits != "") {
				t.Errorf("with %d bytes of permissions, another key gets %q", len(limits), got)
			}
			e.close()
		}
	}
}

func TestUniqueScriptsAreNotKept(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	for i := range 20 {
		cmd, args := loggedCall(longScript(i, 8000), "", "count", false)
		e.applyBatch(e.plan(0, cmd, args))
	}
	e.commit()
	if m, _ := e.Store().Meta(); len(m.State) > 8000 {
		t.Errorf("the state has %d bytes", len(m.State))
	}
}

// A call that names its script by hash must find it, however many new scripts overtake the call.
func TestPlannedScriptsAreNotEvicted(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	call := func(now time.Duration, n int) *Batch {
		cmd, args := loggedCall(longScript(n, 200_000), "", "count", false)
		e.plan(now, cmd, args) // the first use
		return e.plan(now, cmd, args)
	}
	next, hashed := 0, 0
	for now := time.Duration(0); now < 12*time.Minute; now += 30 * time.Second {
		e.applyBatch(call(now, 0))
		waiting := call(now, 0)
		if waiting.EntrySize() < 1000 {
			hashed++
		}
		var others []*Batch
		for i := 0; i < 30 && now < 3*time.Minute; i++ {
			next++
			others = append(others, call(now, next))
		}
		for _, b := range append(others, waiting) {
			if got := e.applyBatch(b); got[0] != ':' {
				t.Fatalf("at %v: %q", now, got)
			}
		}
	}
	if hashed < 10 {
		t.Errorf("only %d calls were logged by hash", hashed)
	}
}
