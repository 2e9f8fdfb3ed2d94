package server

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// ownerOf returns the shard of a key, as the node sees it.
func (ts *testServer) ownerOf(db int, key string) *node.Owner {
	return ts.host.Node.Routing.Load().OwnerIn(db, int(keyspace.Slot([]byte(key))))
}

// stallWrites makes a leader hold back the writes to one shard, until resume is called or the test ends.
func stallWrites(t *testing.T, sh *node.Shard) (resume func()) {
	holdBatches(sh)
	resume = sync.OnceFunc(func() { releaseBatches(sh) })
	t.Cleanup(resume)
	return resume
}

// TestLargeRepliesOfSplitCommands checks that the parts of a reply are spooled and freed, and obey the limits of other replies.
func TestLargeRepliesOfSplitCommands(t *testing.T) {
	long.Costly(t, "reads replies of many megabytes")
	ts := start(t, smallSpool)
	changePlacement(t, []*testServer{ts}, spreadOf(0, 2, false))
	c := ts.dial()
	var keys []string
	for i := range 1000 {
		keys = append(keys, fmt.Sprintf("%04d", i)+strings.Repeat("k", 4000))
		c.Send(servertest.Encode("SET", keys[i], keys[i]))
	}
	wantReplies(c, slices.Repeat([]string{"+OK\r\n"}, len(keys))...)
	commands := [][]string{append([]string{"MGET"}, keys...), {"KEYS", "*"}, {"SCAN", "0", "COUNT", "10000"}}

	t.Run("arrive intact", func(t *testing.T) {
		wantLarge(t, "MGET", c.Do(commands[0]...), arrayReply(keys))
		wantKeys := func(command string, got []string) {
			if slices.Sort(got); !slices.Equal(got, keys) {
				t.Errorf("%s returned %d keys, want each of the %d once", command, len(got), len(keys))
			}
		}
		wantKeys("KEYS", strings.Fields(flatReply(c.Do(commands[1]...))))
		for _, count := range []string{"300", "10000"} {
			var found []string
			for cursor, first := "0", true; first || cursor != "0"; first = false {
				words := strings.Fields(flatReply(c.Do("SCAN", cursor, "COUNT", count)))
				cursor, found = words[0], append(found, words[1:]...)
			}
			wantKeys("SCAN", found)
		}
		awaitEmptySpool(t, ts)
	})
	t.Run("are freed with their client", func(t *testing.T) {
		defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection would free them too
		stalled := ts.ownerOf(0, "a")
		defer stallWrites(t, stalled.Local)()
		others := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return ts.ownerOf(0, key).Shard == stalled.Shard })
		for _, last := range [][]string{{"a"}, nil} { // a part waits for another one; a whole reply waits for an earlier one
			slow := ts.dial()
			id := idOf(slow)
			slow.Send(servertest.Line("MSET a 1 b 1") + servertest.Encode(slices.Concat([]string{"MGET"}, others[:200], last)...))
			servertest.Eventually(t, "the reply is on disk", func() bool { return ts.host.Spool.OnDisk() > 0 })
			c.Must("CLIENT KILL ID "+id, ":1\r\n")
			awaitEmptySpool(t, ts)
		}
	})
	t.Run("max-reply-spill", func(t *testing.T) {
		c.Must("CONFIG SET max-reply-spill 512kb", "+OK\r\n")
		defer c.Must("CONFIG SET max-reply-spill 1gb", "+OK\r\n")
		for _, command := range commands {
			wantContains(t, c.Do(command...), "-ERR the command was executed, but there is no room for its reply")
		}
		awaitEmptySpool(t, ts)
	})
	t.Run("client-output-buffer-limit", func(t *testing.T) {
		c.Do("CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0")
		for _, command := range commands {
			slow := ts.dial()
			slow.Send(servertest.Encode(command...))
			_ = slow.Conn.SetReadDeadline(time.Now().Add(servertest.Timeout))
			if n, err := io.Copy(io.Discard, slow.In); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("%s: the client is still connected, and has received %d bytes", command[0], n)
			}
		}
		if got := infoOf(c, "client_output_buffer_limit_disconnections"); got != 3 {
			t.Errorf("%d disconnections, want 3", got)
		}
		awaitEmptySpool(t, ts)
	})
}
