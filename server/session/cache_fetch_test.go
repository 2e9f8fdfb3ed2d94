package session

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// lease acquires the lease on a key with CACHE.FETCH, and returns its token.
func lease(t *testing.T, c *servertest.Client, words ...string) (token string) {
	t.Helper()
	if len(words) == 1 {
		words = append(words, "LEASE", "3600000") // longer than any test
	}
	reply := c.Do(append([]string{"CACHE.FETCH"}, words...)...)
	lines := strings.Split(reply, "\r\n")
	if len(lines) < 5 || lines[len(lines)-3] == ":0" {
		t.Fatalf("got %q, want a lease from CACHE.FETCH %s", reply, words)
	}
	return lines[len(lines)-3][1:]
}

// hold prevents a shard's batches from being proposed until release is called.
func (x *twoShards) hold(sh *node.Shard) (release func()) {
	holdBatches(sh)
	return func() {
		releaseBatches(sh)
		sh.Node.Serving().Room()
	}
}

// batched waits until a shard's open batches contain want commands in total.
func (x *twoShards) batched(sh *node.Shard, want int) {
	x.t.Helper()
	servertest.Eventually(x.t, "the commands are in a batch", func() bool {
		n := 0
		for _, count := range Ask(x.host, func(l *Loop) int {
			if ls := l.findShardState(sh); ls != nil && ls.open != nil {
				return len(ls.open.pending)
			}
			return 0
		}) {
			n += count
		}
		return n == want
	})
}

// FLUSHALL revokes the leases of all shards, including shards without keys.
func TestFlushAllRevokesLeasesOfAllShards(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, other := x.dial(), x.dial()
	for _, key := range []string{"a", "b"} {
		token := lease(t, c, key)
		other.Must("FLUSHALL", "+OK\r\n")
		c.Must("CACHE.FILL "+key+" "+token+" 60000 old", ":0\r\n")
		c.Must("GET "+key, "$-1\r\n")
	}
}

// A fill that a frozen slot rejected checks its lease again on retry, so it cannot overwrite a later write.
func TestRetriedFillRechecksLease(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	source := x.shards[0]
	for name, fill := range map[string]string{"command": "CACHE.FILL b %s 60000 old", "transaction": "MULTI\nCACHE.FILL b %s 60000 old\nEXEC"} {
		t.Run(name, func(t *testing.T) {
			c := x.dial()
			release := x.hold(source)
			c.Send(servertest.Pipeline(fmt.Sprintf(fill, lease(t, c, "b"))))
			x.batched(source, 1)
			x.step(source, command.SlotsFreeze, "b")
			release()
			x.waits()
			source.Leases.VoidBy(command.Lookup([]byte("DEL")), 0, [][]byte{[]byte("DEL"), []byte("b")}, []int{1})
			x.step(source, command.SlotsThaw, "b")
			if name == "transaction" {
				c.Want("+OK\r\n")
				c.Want("+QUEUED\r\n")
				c.Want("*1\r\n:0\r\n")
			} else {
				c.Want(":0\r\n")
			}
			c.Must("GET b", "$-1\r\n")
		})
	}
}

// A write that was already in flight when a lease was granted also revokes it, including a write in a transaction.
func TestFillDoesNotOverwriteWriteInFlight(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t, "io-threads 1") // with several loops, the fill could precede the write
	c, other := x.dial(), x.dial()
	for _, first := range []string{"SET b new", "MULTI\nSET b new\nEXEC"} {
		release := x.hold(x.shards[0])
		other.Send(servertest.Pipeline(first))
		x.batched(x.shards[0], 1)
		c.Send(servertest.Pipeline("CACHE.FILL b " + lease(t, c, "b") + " 60000 old"))
		x.batched(x.shards[0], 2)
		release()
		c.Want(":0\r\n")
		for range strings.Count(first, "\n") + 1 {
			other.Reply()
		}
		c.Must("GET b", servertest.Bulk("new"))
		c.Must("DEL b", ":1\r\n")
	}
}

// A fill releases its lease even if it stores nothing.
func TestFillAlwaysReleasesLease(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, other := x.dial(), x.dial()
	token := lease(t, c, "b", "LEASE", "3600000")
	c.Send(servertest.Pipeline("MULTI\nCACHE.FILL b " + token + " 0\nEXEC"))
	c.Want("+OK\r\n")
	c.Want("+QUEUED\r\n")
	c.Want("*1\r\n:1\r\n")
	token = lease(t, other, "b", "LEASE", "3600000")
	if got := other.Do("CACHE.FILL", "b", token, "9223372036854775807", "v"); got[0] != '-' {
		t.Errorf("CACHE.FILL with an overflowing TTL returned %q, want an error", got)
	}
	lease(t, c, "b", "LEASE", "3600000")
}

// When a lease is revoked, a waiting client gets a new lease without waiting for the old holder.
func TestWaiterGetsLeaseAfterRevocation(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, waiting, other := x.dial(), x.dial(), x.dial()
	for _, revoke := range []string{"DEL b", "FLUSHALL", "MULTI\nDEL b\nEXEC"} {
		lease(t, c, "b", "LEASE", "3600000")
		waiting.Send(servertest.Pipeline("CACHE.FETCH b WAIT 3600000"))
		servertest.Eventually(t, "a client waits", func() bool { return x.shards[0].Leases.Waited.Load() > 0 })
		x.shards[0].Leases.Waited.Store(0)
		other.Send(servertest.Pipeline(revoke))
		for range strings.Count(revoke, "\n") + 1 {
			other.Reply()
		}
		reply := waiting.Reply()
		if parts := strings.Split(reply, "\r\n"); parts[1] != "+missing" || parts[3] == ":0" {
			t.Errorf("after %s: got %q, want a miss with a lease", revoke, reply)
		} else {
			waiting.Must("CACHE.FILL b "+parts[3][1:]+" 0", ":1\r\n")
		}
	}
}

// A client whose wait times out gets the remaining time of the other client's lease.
func TestFetchTimeoutReportsRemainingLeaseTime(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c, waiting := x.dial(), x.dial()
	lease(t, c, "b", "LEASE", "3600000")
	if got := waiting.Do("CACHE.FETCH", "b", "WAIT", "1"); !strings.HasPrefix(got, "*4\r\n+missing\r\n$-1\r\n:0\r\n:35") {
		t.Errorf("got %q, want a miss without a lease and with almost an hour remaining", got)
	}
}

// With a TTL of 0, CACHE.LOCK only queries the lock, and ignores WAIT.
func TestLockQueryDoesNotWait(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	c.Must("CACHE.LOCK b me 0 WAIT 3600000", "*3\r\n:0\r\n:0\r\n$-1\r\n")
	c.Must("SET b other", "+OK\r\n")
	c.Must("CACHE.LOCK b me 0 WAIT 3600000", "*3\r\n:0\r\n:-1\r\n"+servertest.Bulk("other"))
}

// When a shard closes, sessions drop their leases and their references to it.
func TestClosingShardReleasesLeases(t *testing.T) {
	t.Parallel()
	x := startTwoShards(t)
	c := x.dial()
	lease(t, c, "b")
	sh := x.shards[0]
	Ask(x.host, func(l *Loop) int {
		l.endShardWaits(sh)
		for _, s := range l.sessions {
			if len(s.leases.shards) > 0 {
				t.Error("a session still references the closed shard")
			}
		}
		return 0
	})
	if sh.Leases.Any() {
		t.Error("the closed shard still has a lease")
	}
}
