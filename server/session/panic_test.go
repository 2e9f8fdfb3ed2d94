package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/panics"
	"github.com/larder-db/larder/internal/test/redistest"
)

// breakCommand makes a command panic in the middle of its reply, unless it runs as a logged write. The test must not be parallel.
func breakCommand(t *testing.T, name string) {
	desc := command.Lookup([]byte(name))
	handler := desc.Do
	t.Cleanup(func() { desc.Do = handler })
	desc.Do = func(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
		if desc.Flags&command.Write == 0 || tx.Mode() != keyspace.Writing {
			w.Array(2)
			panic("a bug")
		}
		handler(tx, args, w)
	}
}

func TestPanicOutsideLoggedWritesFailsOnlyItsRead(t *testing.T) {
	t.Cleanup(panics.Tolerate())
	for _, name := range []string{"STRLEN", "DUMP", "SETNX"} {
		breakCommand(t, name)
	}
	const ok, queued, failed = "+OK\r\n", "+QUEUED\r\n", "-" + panics.Reply + "\r\n"
	script := redistest.Encode("EVAL_RO", "return redis.call('STRLEN', 'k')", "0")
	c := start(t).dial()
	for _, test := range []struct{ path, request, want string }{
		{"loop", redistest.Line("STRLEN k"), failed},
		{"worker", redistest.Line("DUMP k"), failed},
		{"script", script, failed},
		{"dry run", redistest.Line("SETNX k 1"), ":1\r\n"},
		{"batch", redistest.Line("INCR k") + redistest.Line("STRLEN k") + script + redistest.Line("INCR k"), ":2\r\n" + failed + failed + ":3\r\n"},
		{"logged transaction", redistest.Line("MULTI") + redistest.Line("INCR k") + redistest.Line("DUMP k") + redistest.Line("INCR k") + redistest.Line("EXEC"),
			ok + queued + queued + queued + "*3\r\n:4\r\n" + failed + ":5\r\n"},
		{"read-only transaction", redistest.Line("MULTI") + redistest.Line("STRLEN k") + redistest.Line("GET k") + redistest.Line("EXEC"),
			ok + queued + queued + "*2\r\n" + failed + "$1\r\n5\r\n"},
	} {
		c.Send(test.request)
		var got string
		for got != test.want && strings.HasPrefix(test.want, got) {
			got += c.Reply()
		}
		if got != test.want {
			t.Fatalf("%s: got %q, want %q", test.path, got, test.want)
		}
		c.Must("EXISTS missing", ":0\r\n")
	}
}
