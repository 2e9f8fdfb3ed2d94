package server

import (
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/servertest"
)

// An undo that waits for a checkpoint releases the lock. Ordinary writes stand in for the stopped script and for its undo.
func TestExposedScriptIsNotRead(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ script, read, want string }{
		"search": {"HSET doc:1 body undone", "FT.SEARCH docs * RETURN 1 body", "*3\r\n:1\r\n$5\r\ndoc:1\r\n*2\r\n$4\r\nbody\r\n$4\r\nkept\r\n"},
		"purge":  {"DEL doc:1", "CACHE.PURGE 0 doc:", "*2\r\n$1\r\n0\r\n:1\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ts := start(t)
			writer, reader := ts.dial(), ts.dial()
			writer.Must("FT.CREATE docs SCHEMA title TAG", "+OK\r\n")
			writer.Must("HSET doc:1 title a body kept", ":2\r\n")
			func() {
				defer ts.host.Node.Local()[0].Engine.Keys().Expose()()
				writer.Send(servertest.Line(c.script))
				writer.Reply()
				reader.Send(servertest.Line(c.read))
				time.Sleep(100 * time.Millisecond) // gives a read that does not wait the time to finish
				writer.Do("HSET", "doc:1", "title", "a", "body", "kept")
			}()
			reader.Want(c.want)
		})
	}
}
