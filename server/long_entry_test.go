package server

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/session"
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

// beginLongEntry acts as a slow script that has written the keys. The caller ends it with Unlock.
func beginLongEntry(keys *keyspace.Keyspace, written ...string) {
	keys.Lock()
	var tx keyspace.Tx
	tx.Begin(keys, keyspace.Writing, 0, keys.Clock(), 0)
	tx.AllowReaders()
	for _, key := range written {
		tx.Put(0, []byte(key), keyspace.Entry{Kind: value.String, Value: []byte("new")})
	}
	tx.AdmitReaders()
}

// TestLoopServesOthersDuringASecondLongEntry resumes waiting commands just as the next long entry begins. That entry may be an
// endless script, so the loop must stay available for the command that stops it.
func TestLoopServesOthersDuringASecondLongEntry(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"EVAL_RO return(redis.call('GET','key')) 0": servertest.Bulk("new"),
		"WATCH key":                       "+OK\r\n",
		"BLPOP list 0.001":                "*-1\r\n",
		"CACHE.FETCH key":                 "new",
		"CACHE.FETCH missing":             "*",
		"CACHE.LOCK key me 1000 WAIT 100": "-",
	} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			ts := start(t, "io-threads 1")
			c, other := ts.dial(), ts.dial()
			c.Must("SET key old", "+OK\r\n")
			keys := ts.host.Node.Sole().Engine.Keys()
			func() {
				beginLongEntry(keys, "key")
				defer keys.Unlock()
				c.Send(servertest.Line(line))
				servertest.Eventually(t, "the loop has run the command", func() bool {
					return !strings.Contains(other.Do("CLIENT", "LIST"), "cmd=set")
				})
				held, release := make(chan struct{}), make(chan struct{})
				go session.Ask(ts.host, func(*session.Loop) struct{} {
					close(held)
					return <-release
				})
				<-held
				keys.Unlock()
				beginLongEntry(keys, "key")
				close(release)
				for range 3 { // the command resumes before the last of them
					other.Must("PING", "+PONG\r\n")
				}
			}()
			if got := c.Reply(); !strings.Contains(got, want) {
				t.Errorf("got %q, want a reply with %q", got, want)
			}
		})
	}
}

// TestSeriesOfLongEntriesStarvesNoCommand begins each long entry as soon as the previous one has ended.
func TestSeriesOfLongEntriesStarvesNoCommand(t *testing.T) {
	t.Parallel()
	const maxEntries = 100 // two suffice unless the loop gets no CPU time
	for _, line := range []string{"EVAL_RO return(redis.call('GET','key')) 0", "CACHE.FETCH key"} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			ts := start(t, "io-threads 1")
			c, other := ts.dial(), ts.dial()
			other.Must("SET key old", "+OK\r\n")
			keys := ts.host.Node.Sole().Engine.Keys()
			beginLongEntry(keys, "key")
			defer keys.Unlock()
			c.Send(servertest.Line("CLIENT SETNAME waiting") + servertest.Line(line) + servertest.Line("CLIENT SETNAME answered"))
			servertest.Eventually(t, "the loop has run the command", func() bool {
				return strings.Contains(other.Do("CLIENT", "LIST"), "name=waiting")
			})
			for entries := 1; !strings.Contains(other.Do("CLIENT", "LIST"), "name=answered"); entries++ {
				if entries == maxEntries {
					t.Fatalf("the command has no reply after %d entries", entries)
				}
				keys.Unlock()
				beginLongEntry(keys, "key")
			}
		})
	}
}

// TestLoopServesOthersWhileALongEntryHasAnAwaitedKey covers a script that changes the key of a blocked client, and then runs on.
func TestLoopServesOthersWhileALongEntryHasAnAwaitedKey(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, other := ts.dial(), ts.dial()
	c.Send(servertest.Line("BLPOP key 0"))
	sh := ts.host.Node.Sole()
	servertest.Eventually(t, "the client is blocked", sh.Waiters.Any)
	func() {
		beginLongEntry(sh.Engine.Keys(), "key")
		defer sh.Engine.Keys().Unlock()
		served := make(chan struct{})
		go session.Ask(ts.host, func(*session.Loop) struct{} {
			close(served)
			sh.Waiters.Recheck(0, [][]byte{[]byte("key")}) // serves the ready keys, as each tick does
			return struct{}{}
		})
		<-served
		other.Must("PING", "+PONG\r\n")
	}()
	other.Must("DEL key", ":1\r\n")
	other.Must("RPUSH key job", ":1\r\n")
	if got, want := c.Reply(), "*2\r\n"+servertest.Bulk("key")+servertest.Bulk("job"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestStreamReadOutlastsItsTimeoutDuringALongEntry checks that XREAD does not report a stream as empty which it has not read.
func TestStreamReadOutlastsItsTimeoutDuringALongEntry(t *testing.T) {
	t.Parallel()
	ts := start(t, "io-threads 1")
	c, other := ts.dial(), ts.dial()
	c.Must("XADD stream 1-1 field value", servertest.Bulk("1-1"))
	keys := ts.host.Node.Sole().Engine.Keys()
	func() {
		beginLongEntry(keys, "key")
		defer keys.Unlock()
		c.Send(servertest.Line("XREAD BLOCK 1 STREAMS stream 0") + servertest.Line("XREAD BLOCK 1 STREAMS stream 1-1"))
		servertest.Eventually(t, "the loop has run the command", func() bool {
			return strings.Contains(other.Do("CLIENT", "LIST"), "cmd=xread")
		})
		other.Must("XREAD BLOCK 1 STREAMS stream $", "*-1\r\n") // deadlines expire in order
	}()
	if got := c.Reply(); !strings.Contains(got, "1-1") {
		t.Errorf("got %q, want the entry 1-1", got)
	}
	c.Want("*-1\r\n")
}

func TestLockTimeoutNamesTheHolderDuringALongEntry(t *testing.T) {
	t.Parallel()
	for written, want := range map[string]string{"key": servertest.Bulk("holder"), "lock": "$-1\r\n"} {
		ts := start(t, "io-threads 1")
		c, other := ts.dial(), ts.dial()
		other.Must("SET lock holder", "+OK\r\n")
		id := strings.Trim(c.Do("CLIENT", "ID"), ":\r\n")
		c.Send(servertest.Line("CACHE.LOCK lock me 1000 WAIT 1000000"))
		sh := ts.host.Node.Sole()
		servertest.Eventually(t, "the client is blocked", sh.Waiters.Any)
		func() {
			beginLongEntry(sh.Engine.Keys(), written)
			defer sh.Engine.Keys().Unlock()
			other.Must("CLIENT UNBLOCK "+id+" TIMEOUT", ":1\r\n")
			if got := c.Reply(); !strings.HasSuffix(got, want) {
				t.Errorf("beside a write of %q: got %q, want the holder %q", written, got, want)
			}
		}()
	}
}
