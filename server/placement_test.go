package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// changePlacement starts a move or a spread through the first node, and waits until all nodes know that it has ended.
func changePlacement(t *testing.T, list []*testServer, op metadata.Op) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
	defer cancel()
	meta := list[0].host.Node.Member.Meta.Load()
	if _, err := meta.Do(ctx, op); err != nil {
		t.Fatal(err)
	}
	hasEnded := func(v *metadata.View) bool { return v.Metadata.Reshard == nil && len(v.Metadata.Migrations) == 0 }
	last, err := meta.Wait(ctx, hasEnded)
	if err != nil {
		t.Fatalf("%+v has not ended: %v", op, err)
	}
	for _, ts := range list {
		servertest.Eventually(t, "every node has the new routing", func() bool {
			v := ts.host.Node.Routing.Load().View
			return hasEnded(v) && v.Metadata.SamePlacements(last.Metadata)
		})
	}
}

// moveOf returns the Op that moves a database to a shard, or to a new one for 0.
func moveOf(db int, to uint32) metadata.Op {
	return metadata.MoveDatabases{Databases: keyspace.DatabasesOf(db), To: to, Now: time.Now().UnixMilli()}
}

func spreadOf(db, shards int, splitTransactions bool) metadata.Op {
	return metadata.SpreadDatabases{Databases: keyspace.DatabasesOf(db), Shards: shards, Now: time.Now().UnixMilli(), SplitTransactions: splitTransactions}
}

// flatReply returns the values and error texts of a reply, separated by spaces.
func flatReply(reply string) string {
	var words []string
	for line := range strings.SplitSeq(strings.TrimSuffix(reply, "\r\n"), "\r\n") {
		switch {
		case line == "$-1" || line == "*-1" || line == "_":
			words = append(words, "nil")
		case line != "" && line[0] != '*' && line[0] != '$':
			words = append(words, strings.TrimLeft(line, "+:"))
		}
	}
	return strings.Join(words, " ")
}

// TestCommandsOnSeveralShards runs pipelines on a node whose databases 0 and 2 are whole on one shard, and 1 on another. Databases
// 3 and 4 are spread over both, and 4 splits transactions.
func TestCommandsOnSeveralShards(t *testing.T) {
	t.Parallel()
	ts := start(t)
	list := []*testServer{ts}
	for _, op := range []metadata.Op{moveOf(1, 0), spreadOf(3, 2, false), spreadOf(4, 2, true)} {
		changePlacement(t, list, op)
	}
	rt := ts.host.Node.Routing.Load()
	owner := func(key string) uint32 { return rt.OwnerIn(3, int(keyspace.Slot([]byte(key)))).Shard }
	if owner("a") == owner("b") || owner("b") != owner("c") {
		t.Fatal("the test needs b and c on one shard, and a on the other")
	}
	const (
		crossShard = "-CROSSSLOT Databases*move-database"
		spread     = "-CROSSSLOT Database 3 is spread*move-database 3"
		library    = `"#!lua name=l\nredis.register_function('f', function() return 7 end)"`
		hash       = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" // of "return 1"
	)
	// Each line has a command and the expected reply, in which one * stands for any text.
	for name, script := range map[string]string{
		"whole databases": `SELECT 1 > OK; MSET a 1 b 2 > OK; RENAME a c > OK; DBSIZE > 2; EVAL "return redis.call('GET', 'b')" 0 > 2
			SELECT 0 > OK; DBSIZE > 0; SET a 3 > OK; SELECT 1 > OK; FLUSHDB > OK; GET b > nil; SELECT 0 > OK; GET a > 3; WAIT 0 0 > 0`,
		"databases on one shard": `SET a 1 > OK; COPY a b DB 2 > 1; MULTI > OK; INCR a > QUEUED; SELECT 2 > QUEUED; INCR b > QUEUED; EXEC > 2 OK 2
			SELECT 1 > OK; SWAPDB 0 2 > OK; SELECT 0 > OK; MGET a b > nil 2`,
		"databases on two shards": `SET b 1 > OK; MOVE b 1 > ` + crossShard + `; COPY b b DB 1 > ` + crossShard + `; SWAPDB 0 1 > ` + crossShard + `
			MOVE b 3 > ` + crossShard + `; MULTI > OK; INCR b > QUEUED; SELECT 1 > QUEUED; INCR b > QUEUED; EXEC > ` + crossShard + `; GET b > 1
			WATCH b > OK; SELECT 1 > OK; MULTI > OK; INCR b > QUEUED; EXEC > ` + crossShard + `; DBSIZE > 0
			MULTI > OK; SELECT 0 > QUEUED; INCR b > QUEUED; EXEC > OK 2`,
		"split commands": `SELECT 3 > OK; SET a 0 > OK; MSET a 1 b 2 c 3 > OK; INCR a > 2; MGET c a x b a > 3 2 nil 2 2; MGET b c > 2 3
			EXISTS a b a x > 3; TOUCH a b > 2; DBSIZE > 3; DEL a b x > 2; UNLINK a c > 1; RANDOMKEY > nil; SET a 1 > OK; RANDOMKEY > a; KEYS * > a
			MSET a 1 b > -ERR wrong number*; SCAN x > -ERR invalid cursor; SET b 1 > OK; FLUSHDB x > -ERR syntax error; FLUSHDB > OK; MGET a b > nil nil`,
		"keys in several slots": `SELECT 3 > OK; SET b 1 > OK; RENAME b a > ` + spread + `; RENAME b c > ` + spread + `; RENAME b {b}2 > OK
			MSETNX a 1 b 1 > ` + spread + `; BLPOP a b 0 > ` + spread + `; EVAL "return 1" 2 b c > ` + spread + `; SORT a BY w* > ` + spread + `
			MULTI > OK; SET a 1 > QUEUED; SET b 1 > QUEUED; EXEC > ` + spread + `; MULTI > OK; DBSIZE > QUEUED; EXEC > ` + spread + `
			WATCH a b > ` + spread + `; MULTI > OK; GET x > QUEUED; PING > QUEUED; EXEC > nil PONG; WATCH a > OK; MULTI > OK; SET b 1 > QUEUED; EXEC > ` + spread + `
			DBSIZE > 1; WATCH a > OK; MGET a b > nil nil; MULTI > OK; INCR a > QUEUED; INCR {a}2 > QUEUED; EXEC > 1 1`,
		"split transactions": `SELECT 4 > OK; MULTI > OK; MSET a 1 b 2 c 3 > QUEUED; EXPIRE a 100 > QUEUED; SETEX x 0 v > QUEUED; DEL b a y > QUEUED
			SET a 4 > QUEUED; EXEC > OK 1 -ERR invalid expire time* 2 OK; MGET a b c > 4 nil 3
			MULTI > OK; SET a 5 > QUEUED; RENAME b c > QUEUED; EXEC > -CROSSSLOT*; WATCH a > OK; MULTI > OK; SET a 5 > QUEUED; SET b 5 > QUEUED; EXEC > -CROSSSLOT*
			GET a > 4; MULTI > OK; MGET c a b > QUEUED; INCR b > QUEUED; MGET a b > QUEUED; EXISTS a b x > QUEUED; EXEC > 3 4 nil 1 4 1 2`,
		"permissions": `SELECT 3 > OK; ACL SETUSER u on nopass ~a +@all > OK; AUTH u x > OK; MSET a 1 b 2 > -NOPERM*; GET a > nil`,
		"all shards": `SET a 1 > OK; SELECT 1 > OK; SET a 1 > OK; MULTI > OK; FLUSHALL > QUEUED; EXEC > -ERR a transaction runs on one shard*; DBSIZE > 1
			FLUSHALL > OK; DBSIZE > 0; FUNCTION LOAD ` + library + ` > l; FCALL f 0 > 7; SELECT 0 > OK; DBSIZE > 0; FCALL f 0 > 7
			FUNCTION LOAD ` + library + ` > -ERR Library 'l' already exists; FUNCTION DELETE l > OK; FUNCTION DELETE l > -ERR Library not found
			SCRIPT LOAD "return 1" > ` + hash + `; SCRIPT EXISTS ` + hash + ` x > 1 0; SCRIPT KILL > -NOTBUSY*; SCRIPT FLUSH > OK; EVALSHA ` + hash + ` 0 > -NOSCRIPT*`,
	} {
		c := ts.dial()
		c.Must("FLUSHALL", "+OK\r\n")
		steps := strings.FieldsFunc(script, func(r rune) bool { return r == ';' || r == '\n' })
		for _, step := range steps {
			line, _, _ := strings.Cut(step, " > ")
			c.Send(servertest.Encode(redistest.Words(t, strings.TrimSpace(line))...))
		}
		for _, step := range steps {
			line, want, _ := strings.Cut(step, " > ")
			before, after, wild := strings.Cut(want, "*")
			if got := flatReply(c.Reply()); got != want && !(wild && strings.HasPrefix(got, before) && strings.HasSuffix(got, after)) {
				t.Errorf("%s: %s returned %q, want %q", name, strings.TrimSpace(line), got, want)
			}
		}
	}

	t.Run("a split command is seen once", func(t *testing.T) {
		c, monitor := ts.dial(), ts.dial()
		c.Must("SELECT 3", "+OK\r\n")
		c.Must("CONFIG RESETSTAT", "+OK\r\n")
		monitor.Must("MONITOR", "+OK\r\n")
		c.Must("MSET a 1 b 2", "+OK\r\n")
		c.Must("PING", "+PONG\r\n")
		wantContains(t, monitor.Reply(), `"MSET" "a" "1" "b" "2"`)
		wantContains(t, monitor.Reply(), `"PING"`)
		wantContains(t, c.Do("INFO", "commandstats"), "cmdstat_mset:calls=1,")
	})
	t.Run("large replies keep their order", func(t *testing.T) {
		c, a, b := ts.dial(), strings.Repeat("a", 700<<10), strings.Repeat("b", 400<<10)
		c.Must("SELECT 3", "+OK\r\n")
		c.Do("MSET", "a", a, "b", b)
		c.Send(strings.Repeat(servertest.Pipeline("MGET b a\nGET a\nGET b"), 3))
		a, b = servertest.Bulk(a), servertest.Bulk(b)
		for i, want := range slices.Repeat([]string{"*2\r\n" + b + a, a, b}, 3) {
			if got := c.Reply(); got != want {
				t.Fatalf("reply %d has %d bytes and begins with %.20q, want %d and %.20q", i, len(got), got, len(want), want)
			}
		}
	})
	t.Run("a partly applied write is indeterminate", func(t *testing.T) {
		c := ts.dial()
		c.Must("SELECT 3", "+OK\r\n")
		c.Must("FLUSHDB", "+OK\r\n")
		ts.onLoop(func() { ts.host.Forwarding.Patience = 50 * time.Millisecond })
		ts.freezeRouting()
		rt := ts.host.Node.Routing.Load()
		ts.host.Node.SetRouting(rt.Without(rt.OwnerByID(owner("a")).Local))
		c.Must("MSET a 1 b 2", indeterminate)
		c.Must("GET b", servertest.Bulk("2"))
		if got := c.Do("MGET", "a", "b"); !strings.HasPrefix(got, "-TRYAGAIN") && !strings.HasPrefix(got, "-CLUSTERDOWN") {
			t.Errorf("MGET returned %q, want the error of the missing shard", got)
		}
	})
}

// TestCommandsWaitForLateMetadata checks that a pipeline which a node has sent under an outdated slot map is placed again, in order.
func TestCommandsWaitForLateMetadata(t *testing.T) {
	long.Test(t, "moves and spreads a database of three nodes")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	ts := list[(leaderIndex(t, list)+1)%3]
	n := ts.host.Node
	ts.onLoop(func() { ts.host.Forwarding.Patience = servertest.Timeout })
	c := ts.dial()
	c.Must("SELECT 1", "+OK\r\n")
	id := flatReply(c.Do("CLIENT", "ID"))
	for _, op := range []metadata.Op{moveOf(1, 0), spreadOf(1, 2, false)} {
		c.Must("FLUSHDB", "+OK\r\n")
		c.Must("MSET a 1 b 1", "+OK\r\n")
		outdated := *n.Routing.Load()
		changePlacement(t, list, op)
		current := n.Routing.Load()
		outdated.View, outdated.List = current.View, current.List
		n.SetRouting(&outdated)
		c.Send(servertest.Pipeline("DBSIZE\nINCR a\nINCR b\nMGET a b\nMSET a 5 b 5\nINCR a\nINCR b"))
		other := ts.dial()
		servertest.Eventually(t, "the pipeline has begun", func() bool { return !strings.Contains(other.Do("CLIENT", "LIST", "ID", id), "cmd=mset") })
		n.Routing.CompareAndSwap(&outdated, current)
		ts.host.LeadershipMoved()
		for _, want := range []string{"2", "2", "2", "2 2", "OK", "6", "6"} {
			if got := flatReply(c.Reply()); got != want {
				t.Fatalf("after %+v: got %q, want %q", op, got, want)
			}
		}
	}
}

// TestReplicasOfSeveralShardsServeReads checks READONLY and read-replica-local-reads for a database that has moved.
func TestReplicasOfSeveralShardsServeReads(t *testing.T) {
	long.Test(t, "moves a database of two nodes")
	t.Parallel()
	var list []*testServer
	for range 2 {
		lines := []string{"cluster-secret only-for-tests", "admin-port -1", "replicas 1", "read-replicas 1",
			fmt.Sprint("port ", servertest.FreePort(t)), fmt.Sprint("cluster-port ", servertest.FreePort(t))}
		if len(list) > 0 {
			lines = append(lines, fmt.Sprint("cluster-join 127.0.0.1:", list[0].host.Config.Load().Port))
		}
		list = append(list, start(t, lines...))
	}
	changePlacement(t, list, moveOf(0, 0))
	list[0].dial().Must("SET a 1", "+OK\r\n")
	for _, setting := range []string{"READONLY", "CONFIG SET read-replica-local-reads yes"} {
		servertest.Eventually(t, "the replica answers after "+setting, func() bool {
			at := slices.IndexFunc(list, func(ts *testServer) bool {
				sh := ts.host.Node.Routing.Load().OwnerIn(0, 0).Local
				return sh != nil && !sh.Leads()
			})
			if at < 0 {
				return false
			}
			c := list[at].dial()
			defer c.Close()
			c.Must(setting, "+OK\r\n")
			before := infoOf(c, "keyspace_hits")
			return c.Do("GET", "a") == servertest.Bulk("1") && infoOf(c, "keyspace_hits") == before+1
		})
	}
}
