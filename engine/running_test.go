package engine

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// runningProbe asks for the running command at every event.
type runningProbe struct {
	engine *Engine
	seen   []string
}

func (*runningProbe) SubkeysChanged(int, []byte, keyspace.Event, [][]byte) {}

func (p *runningProbe) Happened(int, []byte, keyspace.Event) {
	first, _ := p.engine.Running(0)
	entry, _ := p.engine.Running(first.Sequence)
	p.seen = append(p.seen, fmt.Sprint(entry.Index, " ", entry.Command, " ", entry.DB, " ", entry.Key))
}

// TestRunningNamesTheCommand checks that Running reports the entry, command, database and key being applied, also within scripts and
// transactions and during replay, and nothing afterwards.
func TestRunningNamesTheCommand(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	p := &runningProbe{engine: e.Engine}
	e.Keys().Listen(keyspace.ClassString, p)
	for _, replayed := range []bool{false, true} {
		b := &Batch{Replies: &e.out}
		b.AddWrite(command.Lookup([]byte("SET")), 0, byteArgs("SET", "a", "1"))
		b.AddRead(command.Lookup([]byte("GET")), 0, byteArgs("GET", "a"))
		b.AddWrite(command.Lookup([]byte("EVAL")), 2, byteArgs("EVAL", "redis.call('INCR',KEYS[1])", "1", "b"))
		b.AddWrite(command.Exec(), 0, command.AppendNested(command.BeginExec(command.Guard{}, 1), 1, byteArgs("APPEND", "c", "x")))
		entry := b.Seal(Header{Level: keyspace.NewestLevel, Clock: e.clock})
		if replayed {
			b = nil
		}
		e.index++
		p.seen = nil
		if err := e.Apply(e.index, 1, entry, b); err != nil {
			t.Fatal(err)
		}
		index := fmt.Sprint(e.index)
		if want := []string{index + " SET 0 a", index + " EVAL 2 b", index + " EXEC APPEND 1 c"}; !slices.Equal(p.seen, want) {
			t.Errorf("replayed %v: got %q, want %q", replayed, p.seen, want)
		}
		if entry, ok := e.Running(0); ok {
			t.Errorf("%+v is reported after its end", entry)
		}
	}
}
