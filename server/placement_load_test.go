package server

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha1"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// steadyClient repeats a round of commands on keys of its own, and knows every reply.
type steadyClient struct {
	t      *testing.T
	name   string // replaces @ in commands
	conns  [2]net.Conn
	in     [2]*bufio.Reader
	rounds atomic.Int64
}

// send sends a pipeline, whose commands are separated by semicolons, on one of the client's connections.
func (c *steadyClient) send(conn int, pipeline string) (commands int) {
	var request string
	for line := range strings.SplitSeq(strings.ReplaceAll(pipeline, "@", c.name), ";") {
		request, commands = request+servertest.Line(line), commands+1
	}
	if _, err := io.WriteString(c.conns[conn], request); err != nil {
		c.t.Errorf("%s: %v", c.name, err)
	}
	return commands
}

// receive returns the next replies in the form of flatReply.
func (c *steadyClient) receive(conn, replies int) string {
	var b bytes.Buffer
	_ = c.conns[conn].SetReadDeadline(time.Now().Add(servertest.Timeout)) // the read reports a closed connection
	for range replies {
		if err := servertest.ReadReply(c.in[conn], &b); err != nil {
			c.t.Errorf("%s: %v", c.name, err)
			break
		}
	}
	return strings.ReplaceAll(flatReply(b.String()), c.name, "@")
}

func (c *steadyClient) do(pipeline string) string { return c.receive(0, c.send(0, pipeline)) }

func (c *steadyClient) check(got, format string, args ...any) {
	if want := fmt.Sprintf(format, args...); got != want {
		c.t.Errorf("%s in round %d: got %q, want %q", c.name, c.rounds.Load()+1, got, want)
	}
}

// unchangedKeys is the number of keys that the clients of a spread database expect to find with SCAN and KEYS.
const unchangedKeys = 200

// steadyRounds has the round n, from 1, of each kind of client. Those in database 1 need it to be whole.
var steadyRounds = []struct {
	name  string
	db    int
	round func(c *steadyClient, n int)
}{
	{"pipeline", 1, func(c *steadyClient, n int) {
		c.check(c.do("INCR @a;RENAME @a @b;GET @b;PUBLISH @ m;RENAME @b @a"), "%d OK %d 0 OK", n, n)
		if got := c.do("WAIT 1 0"); got != "1" && got != "2" && got != "3" {
			c.check(got, "1 to 3")
		}
	}},
	{"script", 1, func(c *steadyClient, n int) {
		c.check(c.do("EVAL return(redis.call('INCR','@a')) 0;EVAL return(redis.call('INCR',KEYS[1])) 1 @b;EVAL_RO return(redis.call('GET','@b')) 0"), "%d %d %d", n, n, n)
	}},
	{"digest", 2, func(c *steadyClient, n int) {
		const source = "return(redis.call('INCR',KEYS[1]))"
		if n == 1 {
			c.do("SCRIPT LOAD " + source)
		}
		c.check(c.do(fmt.Sprintf("EVALSHA %[1]x 1 @a;MULTI;EVALSHA %[1]x 1 @b;EXEC", sha1.Sum([]byte(source)))), "%d OK QUEUED %d", n, n)
	}},
	{"multi", 1, func(c *steadyClient, n int) {
		c.check(c.do("MULTI;INCR @a;ECHO e;INCR @b;EXEC;MULTI;GET @a;EXEC"), "OK QUEUED QUEUED QUEUED %d e %d OK QUEUED %d", n, n, n)
	}},
	{"divided", 2, func(c *steadyClient, n int) {
		got := c.do("MULTI;INCR @a;EVAL return(redis.call('INCR',KEYS[1])) 1 @b;MGET @b @a;EXEC;MULTI;INCR @c;PUBLISH @ m;ECHO e;GET @a;EXEC")
		c.check(strings.ReplaceAll(got, " QUEUED", ""), "OK %[1]d %[1]d %[1]d %[1]d OK %[1]d 0 e %[1]d", n)
	}},
	{"watch", 2, func(c *steadyClient, n int) {
		for got := "OK QUEUED nil"; got == "OK QUEUED nil" && !c.t.Failed(); { // a move aborts the transaction
			c.check(c.do("WATCH @;INCRBY {@}other 0"), "OK 0")
			if got = c.do("MULTI;INCR @;EXEC"); got != "OK QUEUED nil" {
				c.check(got, "OK QUEUED %d", n)
			}
		}
	}},
	{"pop", 2, func(c *steadyClient, n int) {
		c.check(c.do(fmt.Sprint("RPUSH @ ", n)), "1")
		if n == 1 {
			c.send(1, "BLPOP @ 0")
		}
		c.check(c.receive(1, 1), "@ %d", n)
		c.send(1, "BLPOP @ 0")
	}},
	{"stream", 2, func(c *steadyClient, n int) {
		if n == 1 {
			c.check(c.do("XGROUP CREATE @ g 0 MKSTREAM"), "OK")
		}
		c.send(1, fmt.Sprintf("XREADGROUP GROUP g c BLOCK 0 STREAMS @ >;XREAD BLOCK 0 STREAMS @ %d-0", n-1))
		c.check(c.do(fmt.Sprintf("XADD @ %d-0 f v", n)), "%d-0", n)
		c.check(c.receive(1, 2), "@ %d-0 f v @ %d-0 f v", n, n)
	}},
	{"cache", 2, func(c *steadyClient, n int) {
		c.check(c.do(fmt.Sprintf("CACHE.FILL @ 0 600000 %d", n)), "1")
		c.check(strings.Join(strings.Fields(c.do("CACHE.FETCH @"))[:2], " "), "fresh %d", n)
	}},
	{"keys", 2, func(c *steadyClient, n int) {
		c.check(c.do("INCR @a;INCR @b;INCR @c;GET @a;EVAL return(redis.call('INCR',KEYS[1])) 1 @d;GET @d;GET @b;GET @c"), "%[1]d %[1]d %[1]d %[1]d %[1]d %[1]d %[1]d %[1]d", n)
	}},
	{"split", 2, func(c *steadyClient, n int) {
		c.check(c.do(fmt.Sprintf("MSET @a %[1]d @b %[1]d @c %[1]d @d 0;INCR @a;MGET @a @b @c;INCR @b;DEL @c @d;EXISTS @a @b @c @d;GET @b", n)),
			"OK %[2]d %[2]d %[1]d %[1]d %[2]d 2 2 %[2]d", n, n+1)
	}},
	{"scan", 3, func(c *steadyClient, _ int) {
		c.check(c.do("DBSIZE"), "%d", unchangedKeys)
		c.check(strconv.Itoa(len(strings.Fields(c.do("KEYS *")))), "%d", unchangedKeys)
		seen := map[string]bool{}
		for cursor := ""; cursor != "0"; {
			words := append(strings.Fields(c.do("SCAN "+cmp.Or(cursor, "0")+" COUNT 40")), "-")
			if cursor = words[0]; cursor[0] == '-' {
				c.t.Errorf("%s: SCAN returned %v", c.name, words)
				return
			}
			for _, key := range words[1 : len(words)-1] {
				seen[key] = true
			}
		}
		c.check(strconv.Itoa(len(seen)), "%d", unchangedKeys)
	}},
}

// TestClientsFollowTheirDatabases checks that clients of all nodes get the same replies as on one shard, while databases move, spread
// and return, and while leaders change.
func TestClientsFollowTheirDatabases(t *testing.T) {
	long.Test(t, "moves databases of four nodes under load")
	t.Parallel()
	list := startThree(t, "cluster-enabled no")
	list = append(list, start(t, "cluster-secret only-for-tests", "admin-port -1", fmt.Sprint("port ", servertest.FreePort(t)),
		fmt.Sprint("cluster-port ", servertest.FreePort(t)), fmt.Sprint("cluster-join 127.0.0.1:", list[0].host.Config.Load().Port)))
	setup := list[3].dial()
	setup.Must("SELECT 3", "+OK\r\n")
	for i := range unchangedKeys {
		setup.Must(fmt.Sprintf("SET key%d v", i), "+OK\r\n")
	}
	var clients []*steadyClient
	var running sync.WaitGroup
	var done atomic.Bool
	defer running.Wait()
	defer done.Store(true)
	for i, ts := range list {
		for _, kind := range steadyRounds {
			c := &steadyClient{t: t, name: fmt.Sprintf("%s%d_", kind.name, i)}
			for j, to := range []*testServer{list[(i+1)%len(list)], ts} {
				c.conns[j] = to.dialTCP()
				c.in[j] = bufio.NewReader(c.conns[j])
				c.check(c.receive(j, c.send(j, fmt.Sprint("SELECT ", kind.db))), "OK")
			}
			clients = append(clients, c)
			running.Go(func() {
				for !done.Load() && !t.Failed() {
					kind.round(c, int(c.rounds.Load())+1)
					c.rounds.Add(1)
				}
			})
		}
	}
	awaitProgress := func() {
		for _, c := range clients {
			before := c.rounds.Load()
			servertest.Eventually(t, c.name+" is served", func() bool { return c.rounds.Load() > before+1 || t.Failed() })
		}
	}
	transferAll := func() {
		d := list[0].host.Node.Routing.Load().View.Metadata
		for _, ts := range list {
			for _, sh := range ts.host.Node.Local() {
				if s := d.Shard(sh.ID); s != nil && sh.Leads() {
					to := s.Replicas[(slices.Index(s.Replicas, metadata.NodeID(ts.host.Node.Member.ID.Node))+1)%len(s.Replicas)]
					_ = ts.host.Node.Member.Transfer(t.Context(), sh.ID, string(to)) // the planner may be changing the shard
				}
			}
		}
	}
	shardOf := func(db int) uint32 {
		return slices.Min(slices.Collect(maps.Keys(list[0].host.Node.Routing.Load().View.Metadata.PlacementOf(db).Slots)))
	}
	for i, next := range []func() metadata.Op{
		func() metadata.Op { return moveOf(1, 0) },
		func() metadata.Op { return moveOf(2, shardOf(1)) },
		func() metadata.Op { return spreadOf(2, 3, true) },
		func() metadata.Op { return spreadOf(3, 3, false) },
		nil,
		func() metadata.Op { return moveOf(3, shardOf(0)) },
		func() metadata.Op { return moveOf(2, shardOf(0)) },
		func() metadata.Op { return moveOf(1, shardOf(0)) },
	} {
		if awaitProgress(); t.Failed() {
			t.Fatalf("before step %d", i)
		}
		if next == nil {
			transferAll()
		} else {
			changePlacement(t, list, next())
		}
	}
	for _, ts := range list {
		servertest.Eventually(t, "one shard is left", func() bool { return !ts.host.Node.Routing.Load().Sharded() })
	}
	awaitProgress()
}
