package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/server/servertest"
)

// TestLoopServesOthersDuringALongEntry checks that while a long entry holds the keyspace, the event loop answers reads of unchanged
// keys, and conflicting commands wait and then see all its writes. The test itself acts as the slow script.
func TestLoopServesOthersDuringALongEntry(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	other := ts.dial()
	other.Must("MSET first old second old other old", "+OK\r\n")
	waiters := map[string]string{
		"MGET second first":                            "*2\r\n" + servertest.Bulk("new") + servertest.Bulk("new"),
		"EVAL_RO return(redis.call('GET','second')) 0": servertest.Bulk("new"),
		"WATCH other":                                  "+OK\r\n",
		"BLPOP list 0.001":                             "*-1\r\n",
	}
	replies := map[string]func() string{}
	sends := map[string]func(string){}
	for line := range waiters {
		c := ts.dial()
		c.Must("PING", "+PONG\r\n")
		sends[line], replies[line] = c.Send, c.Reply
	}

	keys := ts.host.Node.Sole().Engine.Keys()
	func() {
		keys.Lock()
		defer keys.Unlock()
		var tx keyspace.Tx
		tx.Begin(keys, keyspace.Writing, 0, keys.Clock(), 0)
		tx.AllowReaders()
		tx.Put(0, []byte("first"), keyspace.Entry{Kind: value.String, Value: []byte("new")})
		tx.AdmitReaders()
		for line, send := range sends {
			send(servertest.Line(line))
		}
		servertest.Eventually(t, "the loop has run the commands that must wait", func() bool {
			return strings.Count(other.Do("CLIENT", "LIST"), "cmd=ping") == 0
		})
		other.Must("MGET other second", "*2\r\n"+servertest.Bulk("old")+servertest.Bulk("old"))
		tx.Again(keyspace.Writing, 0)
		tx.Put(0, []byte("second"), keyspace.Entry{Kind: value.String, Value: []byte("new")})
	}()
	for line, want := range waiters {
		if got := replies[line](); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
