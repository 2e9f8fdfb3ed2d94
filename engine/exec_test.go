package engine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// transaction returns the arguments of a LARDER.EXEC with one command per line.
func transaction(g command.Guard, db int, lines ...string) [][]byte {
	args := command.BeginExec(g, len(lines))
	for _, l := range lines {
		args = command.AppendNested(args, db, byteArgs(strings.Fields(l)...))
	}
	return args
}

func (e *testEngine) applyExec(term uint64, args [][]byte) (string, error) {
	b := &Batch{Replies: &e.out}
	b.AddWrite(command.Exec(), 0, args)
	e.index++
	err := e.Apply(e.index, term, b.Seal(Header{Clock: e.clock}), b)
	return e.out.take(), err
}

// TestExecGuards checks that a logged transaction is aborted without effect if it is applied in a term other than its guard's, or after
// its guard's deadline.
func TestExecGuards(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	for i, c := range []struct {
		guard command.Guard
		term  uint64
		runs  bool
	}{
		{command.Guard{}, 7, true},
		{command.Guard{Term: 7}, 7, true},
		{command.Guard{Term: 6}, 7, false},
		{command.Guard{Deadline: e.clock}, 7, true},
		{command.Guard{Deadline: e.clock - 1}, 7, false},
		{command.Guard{Term: 7, Deadline: e.clock - 1}, 7, false},
	} {
		key := fmt.Sprint("key", i)
		got, err := e.applyExec(c.term, transaction(c.guard, 2, "SET "+key+" 1", "INCR "+key, "GET "+key))
		want := "*-1\n"
		if c.runs {
			want = "*3\n+OK\n:2\n$2\n"
		}
		if err != nil || got != want {
			t.Errorf("%+v: %q, %v; want %q", c, got, err, want)
		}
	}
	if n := e.Keys().Stats().Keys[2]; n != 3 {
		t.Errorf("%d keys, want 3", n)
	}
}

// TestMalformedExec checks that Apply returns an error for a malformed transaction, or one with an unknown command, before it executes
// any of its commands.
func TestMalformedExec(t *testing.T) {
	good := transaction(command.Guard{}, 0, "SET a 1", "GET a")
	unknown := transaction(command.Guard{}, 0, "SET a 1", "NOSUCH a")
	for name, c := range map[string]struct {
		args [][]byte
		want error
	}{
		"too few":         {good[:len(good)-1], ErrEntry},
		"too many":        {append(slices.Clone(good), []byte("x")), ErrEntry},
		"head":            {[][]byte{good[0], []byte("\xff")}, ErrEntry},
		"count":           {[][]byte{good[0], {0, 0, 100}}, ErrEntry},
		"database":        {transaction(command.Guard{}, keyspace.Databases, "SET a 1"), ErrEntry},
		"arity":           {transaction(command.Guard{}, 0, "SET a"), ErrEntry},
		"nested":          {command.AppendNested(command.BeginExec(command.Guard{}, 1), 0, good), ErrEntry},
		"a newer command": {unknown, ErrFeatureLevel},
	} {
		e := openTest(t, vfs.NewMem())
		if _, err := e.applyExec(1, c.args); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
		if n := e.Keys().Stats().Keys[0]; n != 0 {
			t.Errorf("%s: the transaction wrote %d keys", name, n)
		}
		e.close()
	}
}

// TestBatchFootprint checks that a batch's footprint covers exactly the keys that it writes, and everything if a command affects whole
// databases or does not declare its keys.
func TestBatchFootprint(t *testing.T) {
	cells := func(keys ...string) (out []uint16) {
		for _, k := range keys {
			out = append(out, CellOf([]byte(k)))
		}
		return out
	}
	add := func(lines ...string) Footprint {
		var b Batch
		for _, l := range lines {
			addTo(&b, 3, byteArgs(strings.Fields(l)...))
		}
		return b.Footprint()
	}
	var exec, all Batch
	exec.AddWrite(command.Exec(), 0, transaction(command.Guard{}, 5, "SET a 1", "GET b", "MSET c 1 d 2"))
	all.AddWrite(command.Exec(), 0, transaction(command.Guard{}, 5, "SET a 1", "FLUSHDB"))
	for name, c := range map[string]struct {
		got  Footprint
		want Footprint
	}{
		"nothing":                    {add(), Footprint{}},
		"reads":                      {add("GET a"), Footprint{}},
		"writes":                     {add("SET a 1", "GET b", "DEL c d"), Footprint{Cells: cells("a", "c", "d")}},
		"two databases":              {add("MOVE a 1"), Footprint{Cells: cells("a")}},
		"all":                        {add("SET a 1", "SWAPDB 1 2"), Footprint{All: true}},
		"undeclared":                 {add("LARDER.POPULATE 3"), Footprint{All: true}},
		"expiry":                     {add("LARDER.EXPIRE a b"), Footprint{Cells: cells("a", "b")}},
		"transaction":                {exec.Footprint(), Footprint{Cells: cells("a", "c", "d")}},
		"a transaction with a flush": {all.Footprint(), Footprint{All: true}},
	} {
		if c.got.All != c.want.All || !slices.Equal(c.got.Cells, c.want.Cells) {
			t.Errorf("%s: %+v, want %+v", name, c.got, c.want)
		}
	}
}

// TestPortableExec checks that a transaction is exported for Redis as MULTI, its writes with absolute expiry times, and EXEC. An aborted
// or read-only transaction is omitted.
func TestPortableExec(t *testing.T) {
	args := transaction(command.Guard{Term: 4, Deadline: 1000}, 5, "SET a 1 EX 10", "GET b", "LARDER.EXPIRE c")
	show := func(list []PortableCommand) (out []string) {
		for _, c := range list {
			var words []string
			for _, a := range c.Args {
				words = append(words, string(a))
			}
			out = append(out, fmt.Sprint(c.DB, " ", strings.Join(words, " ")))
		}
		return out
	}
	got := show(Portable(0, args, 500, 1000, 4))
	expire := show([]PortableCommand{{5, command.ExpireForRedis7(byteArgs("LARDER.EXPIRE", "c"), 1000)}})
	if want := []string{"-1 MULTI", "5 SET a 1 PXAT 10500", expire[0], "-1 EXEC"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	for name, list := range map[string][]PortableCommand{
		"late":       Portable(0, args, 500, 1001, 4),
		"other term": Portable(0, args, 500, 1000, 5),
		"reads":      Portable(0, transaction(command.Guard{}, 0, "GET a"), 0, 0, 4),
	} {
		if list != nil {
			t.Errorf("%s: %q", name, show(list))
		}
	}
}

// TestReplayOfRenamedContainerCommands checks that subcommands such as XGROUP CREATE are applied even if the log has their container
// under the name given by rename-command, alone or in a transaction. Commit 0156cee logged them that way.
func TestReplayOfRenamedContainerCommands(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	apply := func(args [][]byte) {
		t.Helper()
		b := &Batch{Replies: &e.out}
		b.AddWrite(command.Lookup(args[0]), 0, args)
		entry := b.Seal(Header{Clock: e.clock})
		e.index++
		if err := e.Apply(e.index, 1, entry, nil); err != nil {
			t.Fatal(err)
		}
	}
	apply(byteArgs("xg", "create", "s", "alone", "0", "MKSTREAM"))
	apply(transaction(command.Guard{}, 0, "xi STREAM s", "xg CREATE s nested 0", "ob ENCODING s"))
	apply(byteArgs("FN", "Load", "#!lua name=l\nredis.register_function('f', function() return 1 end)"))
	if got := e.do("XINFO", "GROUPS", "s"); !strings.Contains(got, "alone") || !strings.Contains(got, "nested") {
		t.Errorf("the stream's groups are %q", got)
	}
	if got := e.do("FUNCTION", "LIST"); !strings.Contains(got, "library_name") {
		t.Errorf("the libraries are %q", got)
	}
}
