package server

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
)

// startClusterRedis starts a redis-server that owns all slots.
func startClusterRedis(t *testing.T) *redis {
	t.Helper()
	r := startRedis(t, "--port", strconv.Itoa(servertest.FreePort(t)), "--cluster-port", strconv.Itoa(servertest.FreePort(t)), "--cluster-enabled", "yes", "--enable-debug-command", "yes")
	c := r.dial()
	c.Must("CLUSTER ADDSLOTSRANGE 0 16383", "+OK\r\n")
	servertest.Eventually(t, "the cluster is up", func() bool { return !strings.HasPrefix(c.Do("GET", "a"), "-") })
	return r
}

// startSplit starts a server whose slots are striped across three shards.
func startSplit(t *testing.T, directives ...string) *testServer {
	t.Helper()
	ts := start(t, append([]string{"cluster-enabled yes", "enable-debug-command yes"}, directives...)...)
	ts.split(ts.host.Node.Sole(), servertest.OpenExtraShard(ts.t, ts.host.Node, 2), servertest.OpenExtraShard(ts.t, ts.host.Node, 3))
	return ts
}

// stripe is the number of consecutive slots that belong to one shard.
const stripe = 500

// split stripes the slots across the given shards.
func (ts *testServer) split(list ...*node.Shard) {
	r := &node.Routing{Owners: make([]node.Owner, 1), Self: node.Reach{Plain: "here:1"}, View: ts.host.Node.Member.View(), List: ts.host.Node.Shards.Load()}
	for _, sh := range list {
		r.Owners = append(r.Owners, node.Owner{Shard: sh.ID, Local: sh})
	}
	for slot := range r.Slots {
		r.Slots[slot] = uint16(1 + slot/stripe%len(list))
	}
	ts.host.Node.SetRouting(r)
}

// freezeRouting stops following the metadata, whose next change would replace a routing that the test has set.
func (ts *testServer) freezeRouting() {
	ts.host.Node.Member.Stop()
	ts.host.Node.Member.Following.Wait()
}

// lend routes a shard's slots to another node.
func (ts *testServer) lend(sh *node.Shard, to string) {
	ts.host.Node.SetRouting(servertest.WithRemoteShard(ts.host.Node.Routing.Load(), sh, to))
}

const clusterLines = `
	SET a 1
	GET a
	MSET a 1 b 2
	MGET a b
	MSET {x}a 1 {x}b 2
	MGET {x}a {x}b {x}c
	DEL a b
	ZUNIONSTORE a 2 b c
	ZUNIONSTORE {x}z 2 {x}y {x}w
	ZUNIONSTORE {x}z x {x}y
	SELECT 1
	SELECT 0
	SELECT x
	SELECT 16
	MOVE a 1
	SWAPDB 0 1
	COPY a b DB 1
	COPY {x}a {x}b DB 1
	COPY {x}a {x}d DB 0
	RPUSH l 3 1 2
	SORT l
	SORT l BY w_*
	SORT l BY nosort
	SORT l GET #
	SORT_RO l GET foo
	SORT l LIMIT 0 1 DESC
	READONLY
	READWRITE
	ASKING
	MULTI
	SET a 1
	SET b 1
	EXEC
	MULTI
	SET a 1
	MSET a 1 b 2
	SET a 3
	EXEC
	MULTI
	SET {x}1 1
	PING
	GET {x}1
	EXEC
	WATCH a b
	WATCH {x}1 {x}2
	MULTI
	SET {x}2 1
	EXEC
	OBJECT REFCOUNT l
	OBJECT HELP x
	DBSIZE
	FLUSHALL x
	FLUSHDB SYNC
	DBSIZE
	RANDOMKEY
	KEYS *
	SCAN 0
	SCAN x
	SCAN 0 COUNT x
	SCAN 0 NOSUCH
	GET
	DEBUG DIGEST
`

// TestClusterModeRepliesMatchRedis checks that multi-key commands, databases, SORT and transactions in cluster mode give the same
// replies as in Redis Cluster, on a node with one shard and with three.
func TestClusterModeRepliesMatchRedis(t *testing.T) {
	t.Parallel()
	compare(t, startClusterRedis(t), start(t, "cluster-enabled yes", "enable-debug-command yes"), clusterLines)
	compare(t, startClusterRedis(t), startSplit(t), clusterLines)
	compare(t, startRedis(t), start(t), "READONLY\nREADWRITE\nASKING\nASKING x\n")
}

// TestPipelineOverShards checks that replies keep their request order in long pipelines whose keys belong to three shards.
func TestPipelineOverShards(t *testing.T) {
	t.Parallel()
	for _, policy := range []string{"always", "everysec"} {
		ts := startSplit(t, "appendfsync "+policy)
		c := ts.dial()
		random := rand.New(rand.NewPCG(3, 4))
		counts := map[string]int{}
		for range 20 {
			var text strings.Builder
			var want []string
			for range 500 {
				key := fmt.Sprintf("k%d", random.IntN(40))
				switch random.IntN(4) {
				case 0:
					counts[key]++
					text.WriteString(servertest.Line("INCR " + key))
					want = append(want, fmt.Sprintf(":%d\r\n", counts[key]))
				case 1:
					text.WriteString(servertest.Line("PING"))
					want = append(want, "+PONG\r\n")
				default:
					text.WriteString(servertest.Line("GET " + key))
					if counts[key] == 0 {
						want = append(want, "$-1\r\n")
					} else {
						want = append(want, servertest.Bulk(strconv.Itoa(counts[key])))
					}
				}
			}
			go c.Send(text.String())
			for i, w := range want {
				if got := c.Reply(); got != w {
					t.Fatalf("reply %d: got %q, want %q", i, got, w)
				}
			}
		}
	}
}

// TestKeylessCommandsCoverAllShards checks that DBSIZE, KEYS, SCAN, RANDOMKEY, FLUSHALL and DEBUG POPULATE cover all shards of a node.
func TestKeylessCommandsCoverAllShards(t *testing.T) {
	t.Parallel()
	ts := startSplit(t)
	c := ts.dial()
	var all []string
	for i := range 2000 {
		all = append(all, fmt.Sprintf("key:%d", i))
	}
	fill(c, "key", 0, len(all))
	slices.Sort(all)
	c.Must("DBSIZE", ":2000\r\n")
	got := servertest.Elements(c.Do("KEYS", "*"))
	slices.Sort(got)
	if !slices.Equal(got, all) {
		t.Errorf("KEYS has %d keys", len(got))
	}
	var found []string
	for cursor := "0"; ; {
		list := servertest.Elements(c.Do("SCAN", cursor, "COUNT", "7"))
		found = append(found, list[1:]...)
		if cursor = list[0]; cursor == "0" {
			break
		}
	}
	slices.Sort(found)
	if !slices.Equal(found, all) {
		t.Errorf("SCAN found %d keys", len(found))
	}
	seen := map[*node.Shard]bool{}
	for range 200 {
		raw := strings.Split(c.Do("RANDOMKEY"), "\r\n")[1]
		seen[ts.host.Node.Routing.Load().Owners[ts.host.Node.Routing.Load().Slots[keyspace.Slot([]byte(raw))]].Local] = true
	}
	if len(seen) != 3 {
		t.Errorf("RANDOMKEY chooses from %d shards", len(seen))
	}
	c.Must("FLUSHALL", "+OK\r\n")
	c.Must("DBSIZE", ":0\r\n")
	c.Must("DEBUG POPULATE 300", "+OK\r\n")
	c.Must("DBSIZE", ":300\r\n")
	c.Must("GET key:7", servertest.Bulk("value:7"))
}

// TestTransactionsAreLimitedToOneShard checks that a client cannot WATCH keys of two shards or queue a command on all shards, while
// transactions within one shard work.
func TestTransactionsAreLimitedToOneShard(t *testing.T) {
	t.Parallel()
	ts := startSplit(t)
	c, other := ts.dial(), ts.dial()
	c.Must("WATCH a", "+OK\r\n")
	c.Must("WATCH c", "-CROSSSLOT Keys in request don't hash to the same slot\r\n") // another shard's
	other.Must("SET a 1", "+OK\r\n")
	c.Must("MULTI", "+OK\r\n")
	c.Must("SET a 2", "+QUEUED\r\n")
	c.Must("EXEC", "*-1\r\n")
	c.Must("WATCH a", "+OK\r\n")
	c.Must("MULTI", "+OK\r\n")
	c.Must("SET a 2", "+QUEUED\r\n")
	c.Must("DBSIZE", "-ERR Command not allowed inside a transaction\r\n")
	c.Must("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n")
	c.Must("WATCH a", "+OK\r\n")
	c.Must("MULTI", "+OK\r\n")
	c.Must("INCR a", "+QUEUED\r\n")
	c.Must("EXEC", "*1\r\n:2\r\n")
}

// TestOtherNodesSlotsAreRedirected checks that commands and queued transactions on another node's slots get MOVED, and CLUSTERDOWN if
// the shard has no leader or the slot is unassigned.
func TestOtherNodesSlotsAreRedirected(t *testing.T) {
	t.Parallel()
	ts := startSplit(t)
	c := ts.dial()
	r := ts.host.Node.Routing.Load()
	slot := keyspace.Slot([]byte("a"))
	sh := r.Owners[r.Slots[slot]].Local
	c.Must("SET a 1", "+OK\r\n")
	c.Must("WATCH a", "+OK\r\n")
	c.Must("MULTI", "+OK\r\n")
	c.Must("SET a 2", "+QUEUED\r\n")
	ts.lend(sh, "there:2")
	moved := fmt.Sprintf("-MOVED %d there:2\r\n", slot)
	c.Must("EXEC", moved)
	c.Must("EXEC", "-ERR EXEC without MULTI\r\n")
	c.Must("GET a", moved)
	c.Must("SET a 2", moved)
	c.Must("MULTI", "+OK\r\n")
	c.Must("GET a", moved)
	c.Must("EXEC", "-EXECABORT Transaction discarded because of previous errors.\r\n")
	ts.lend(sh, "")
	c.Must("GET a", "-CLUSTERDOWN the shard has no leader\r\n")
	none := *ts.host.Node.Routing.Load()
	clear(none.Slots[:])
	ts.host.Node.SetRouting(&none)
	c.Must("GET a", "-CLUSTERDOWN Hash slot not served\r\n")
	c.Must("MGET a b", "-CLUSTERDOWN Hash slot not served\r\n")
}

// TestShardsCloseUnderLoad checks that every command gets a valid reply, success or error, while a shard is closed under
// concurrent writes.
func TestShardsCloseUnderLoad(t *testing.T) {
	long.Costly(t, "needs 128 000 commands to outlast the closing")
	t.Parallel()
	ts := startSplit(t)
	r := ts.host.Node.Routing.Load()
	gone := r.Owners[2].Local
	const clients, each = 8, 8000
	ended := make(chan error, clients)
	for i := range clients {
		c := ts.dial()
		go func() {
			var text strings.Builder
			for j := range each {
				text.WriteString(servertest.Line(fmt.Sprintf("SET k%d:%d v", i, j)))
				text.WriteString(servertest.Line(fmt.Sprintf("GET k%d:%d", i, j)))
			}
			go c.Send(text.String())
			for range each {
				set, get := c.Reply(), c.Reply()
				switch {
				case set == "+OK\r\n" && (get == "$1\r\nv\r\n" || strings.HasPrefix(get, "-")):
				case strings.HasPrefix(set, "-MOVED"), strings.HasPrefix(set, "-INDETERMINATE"), strings.HasPrefix(set, "-CLUSTERDOWN"), strings.HasPrefix(set, "-ERR the server"):
				default:
					ended <- fmt.Errorf("SET %q, GET %q", set, get)
					return
				}
			}
			ended <- nil
		}()
	}
	servertest.Eventually(t, "the clients are writing", func() bool { return gone.Engine.AppliedIndex() > 4 })
	ts.lend(gone, "there:2")
	servertest.CloseShard(ts.t, ts.host.Node, gone)
	for range clients {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	ts.dial().Must("PING", "+PONG\r\n")
}

// TestPipelinedReadsWithoutKeys checks that pipelined reads that lack their key argument get arity errors in cluster mode, where the
// lookahead inspects keys to find their slots.
func TestPipelinedReadsWithoutKeys(t *testing.T) {
	t.Parallel()
	c := start(t, "cluster-enabled yes", "cluster-port -1", "admin-port -1").dial()
	c.Send("GET\r\nGET\r\nHGET a\r\nGET\r\nPING\r\n")
	for _, want := range []string{"get", "get", "hget", "get"} {
		c.Want("-ERR wrong number of arguments for '" + want + "' command\r\n")
	}
	c.Want("+PONG\r\n")
}
