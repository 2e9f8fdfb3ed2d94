package simulation

import (
	"crypto/sha1"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/internal/test/long"
)

// With two shards, the keys b and c are in shard 1, and a and d in shard 2. Each has its own slot.

// oldIoredis is a library whose pipelines are forwarded.
const oldIoredis = "ioredis 5.11.1"

// appoint makes a node the leader of a shard, and waits until all nodes know that.
func (r *region) appoint(shard int, n *Node) {
	r.t.Helper()
	members := r.status().Nodes
	id := members[slices.IndexFunc(members, func(m cluster.NodeReport) bool { return r.NodeIndex(m.Client) == n.index })].ID
	r.call(http.MethodPut, fmt.Sprintf("/v1/shards/%d/leader", shard), map[string]any{"node": id}, nil)
	r.await("the leader has changed", func() bool { return r.status().Groups[shard].Leader == id })
	time.Sleep(300 * time.Millisecond)
}

// dialAs connects a client that names a library, such as "ioredis 5.11.1", or none for "".
func (r *region) dialAs(n *Node, library string) *strictConn {
	c := r.dialStrict(n, library)
	if name, version, named := strings.Cut(library, " "); named {
		c.do("CLIENT SETINFO LIB-NAME " + name + "; CLIENT SETINFO LIB-VER " + version)
	}
	return c
}

// parsePipeline splits commands at semicolons, and their arguments at spaces. In a script, _ stands for a space.
func parsePipeline(pipeline string) (commands [][]string) {
	for line := range strings.SplitSeq(pipeline, ";") {
		args := strings.Fields(line)
		if args[0] == "EVAL" {
			args[1] = strings.ReplaceAll(args[1], "_", " ")
		}
		commands = append(commands, args)
	}
	return commands
}

// want sends a pipeline, and compares the flattened replies. An error is reduced to its code.
func (c *strictConn) want(pipeline, want string) {
	c.t.Helper()
	replies, err := c.Do(busyTimeout, parsePipeline(pipeline)...)
	for i, reply := range replies {
		if reply.IsError() {
			replies[i].Text = strings.Fields(reply.Text)[0]
		}
	}
	texts := slices.DeleteFunc(appendTexts(nil, replies...), func(text string) bool { return text == "" })
	if got := strings.Join(texts, " "); got != want || err != nil {
		c.t.Errorf("%s: %s returned %q and error %v, want %q", c.name, pipeline, got, err, want)
	}
}

// startTwoMasters starts a cluster in which the first two nodes lead one shard each. Only the first three have replicas.
func startTwoMasters(t *testing.T, count int, directives ...string) *region {
	r := newRegion(t, count, 2, directives...)
	members := r.Members
	r.Members = members[:3]
	r.start()
	r.appoint(1, members[0])
	r.appoint(2, members[1])
	r.Members = members
	r.start()
	return r
}

func TestClusterModeForwardsPipelines(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		n := r.Members[0]
		const mixed, forwarded, redirected = "SET a 1; SET b 1; INCR d; DEL d", "OK OK 1 1", "MOVED OK MOVED MOVED"
		for library, want := range map[string]string{
			"": redirected, oldIoredis: forwarded, "ioredis(tag) 6.0.0": forwarded, "iovalkey 0.3.3": forwarded,
			"ioredis 6.1.0": redirected, "ioredis 10.0.0": redirected, "go-redis(,go1.26) 9.23.0": redirected, "other 1": redirected,
		} {
			r.dialAs(n, library).want(mixed, want)
		}
		r.on(n, "CONFIG", "SET", "cluster-forward-pipelines", "yes")
		r.dialAs(n, "other 1").want(mixed, forwarded)
		r.on(n, "CONFIG", "SET", "cluster-forward-pipelines", "no")
		r.dialAs(n, oldIoredis).want(mixed, redirected)
		r.on(n, "CONFIG", "SET", "cluster-forward-pipelines", "auto")

		const source = "return_redis.call('GET',KEYS[1])"
		hash := fmt.Sprintf("%x", sha1.Sum([]byte(strings.ReplaceAll(source, "_", " "))))
		for _, c := range [][2]string{
			{"GET a", "MOVED"},
			{"SET a 2; GET a; MULTI; INCR a; EXEC; INCR a", "MOVED MOVED OK MOVED EXECABORT MOVED"},
			{"MULTI; INCR a; EXEC; INCR a; GET b", "OK MOVED EXECABORT MOVED 1"},
			{"GET b; INCR a; MULTI; INCR a; EXEC; EXISTS d", "1 MOVED OK MOVED EXECABORT 0"},
			{"GET b; INCR a; BLPOP {a}list 1", "1 MOVED MOVED"},
			{"GET b; EXISTS a; MULTI; GET b; EXEC; EXISTS a", "1 1 OK QUEUED 1 1"},
			{"GET b; GET a; MGET a b", "1 1 CROSSSLOT"},
			{"GET b; BLPOP {a}list 1; SET a 2; EXISTS d", "1 MOVED MOVED 0"},
			{"WATCH b; GET a", "OK MOVED"},
			{"CLIENT TRACKING ON; GET a", "OK MOVED"},
			{"EVAL " + source + " 1 b; EVALSHA " + hash + " 1 a", "1 1"},
			{"GET b; EVAL return_redis.call('PUBLISH','news',1) 1 a", "1 MOVED"},
			{"SET b 1; SET a 1; DBSIZE; WAIT 2 1; WAIT 2 1000", "OK OK 1 ERR 2"},
		} {
			r.dialAs(n, oldIoredis).want(c[0], c[1])
		}

		c := r.dialAs(n, oldIoredis)
		c.want("GET a", "MOVED")
		c.want("GET a; GET b; EXISTS d", "MOVED 1 0")
		time.Sleep(time.Second)
		c.want("GET a; GET b", "1 1")
		c.want("GET a", "MOVED")

		// The node receives these in several parts.
		large := strings.Repeat("x", 1<<20)
		r.dialAs(n, oldIoredis).want("SET a 1; SET {a}2 "+large+"; SET b "+large+"; SET d 1", "OK OK OK OK")

		subscriber := r.dialAs(r.Members[1], "")
		subscriber.want("SSUBSCRIBE a", "ssubscribe a 1")
		r.dialAs(n, oldIoredis).want("SET b 1; SPUBLISH a text", "OK 0")
		time.Sleep(time.Second)
		subscriber.want("PING", "smessage a text")
	})
}

// A client without a name may be an old version of ioredis, or a program that sends the same commands to every master.
func TestUnnamedClientsAreForwardedOnlyToFollowAMove(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		first, second := r.Members[0], r.Members[1]
		const pipeline = "INCR a; INCR b"
		broadcaster, mapUser := r.dialAs(first, ""), r.dialAs(first, "")
		broadcaster.want(pipeline, "MOVED 1")
		r.dialAs(second, "").want(pipeline, "1 MOVED")

		r.appoint(2, first)
		r.appoint(1, second)
		time.Sleep(time.Second)
		mapUser.want(pipeline, "2 2")
		broadcaster.want(pipeline, "3 MOVED")
		r.dialAs(first, "").want(pipeline, "4 MOVED")
	})
}

// A pipeline that also names a slot which the node has never held does not come from a slot map, whatever the order of its commands.
func TestBroadcastOnAnOldConnectionRunsOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		first, second := r.dialAs(r.Members[0], ""), r.dialAs(r.Members[1], "")
		first.want("PING", "PONG")
		r.migrate(1, 2, cluster.Range{From: 0, To: 4000}) // with b, but not c
		time.Sleep(time.Second)
		const pipeline = "INCR b; INCR c; INCR a"
		first.want(pipeline, "MOVED 1 MOVED")
		second.want(pipeline, "1 MOVED 1")
	})
}

// Clients keep their connections, and send pipelines over all shards without ever following a redirection.
func TestForwardedPipelinesRunOnceAndInOrder(t *testing.T) {
	long.Costly(t, "moves leaders and slots under load")
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 4)
		var stopped atomic.Bool
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stopped.Store(true)
		failing := r.Members[1]
		for _, n := range r.withoutNode(failing) {
			c := r.dialAs(n, oldIoredis)
			clients.Go(func() {
				for i := 0; !stopped.Load() && !t.Failed(); i += 2 {
					c.want(countingPipeline(n, i))
					time.Sleep(rand.N(40 * time.Millisecond))
				}
			})
		}
		for range long.Or(10, 1) {
			r.appoint(2, r.Members[0])
			r.appoint(1, failing)
			r.migrate(1, 2, cluster.Range{From: 0, To: 4000})
			r.migrate(2, 1, cluster.Range{From: 0, To: 4000})
			r.appoint(2, failing)
			r.appoint(1, r.Members[0])
			failing.Stop()
			r.start()
			r.appoint(2, failing)
			failing.Kill()
			r.start()
		}
		if sumInfo(r.Members, "larder_forwarded_calls") == 0 {
			t.Error("no call was forwarded")
		}
	})
}

// countingPipeline returns a pipeline that adds 2 to each of a node's counters, and its replies.
func countingPipeline(n *Node, count int) (pipeline, replies string) {
	var commands, texts []string
	for _, command := range []string{"INCR", "GET", "INCR"} {
		if command == "INCR" {
			count++
		}
		for _, tag := range []string{"a", "b", "c", "d"} {
			commands = append(commands, fmt.Sprintf("%s {%s}%s", command, tag, n.name()))
			texts = append(texts, strconv.Itoa(count))
		}
	}
	return strings.Join(commands, ";"), strings.Join(texts, " ")
}

func TestShardSubscribersAfterAMove(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 4)
		first, former := r.Members[0], r.Members[1]
		const kept, notified, closed = "smessage a text", "sunsubscribe a 0", "EOF"
		cases := []struct{ library, onReplica, withoutReplica string }{
			{"", kept, notified},
			{"go-redis(,go1.26) 9.23.0", kept, kept},
			{"redis-py 7.4.0", kept, kept},
			{"node-redis 6.4.0", notified, ""},
			{"ioredis 6.2.0", notified, ""},
			{"ioredis 5.11.1", closed, ""},
		}
		subscribers := map[string]*strictConn{}
		for _, c := range cases {
			subscribers[c.library] = r.dialAs(former, c.library)
			subscribers[c.library].want("SSUBSCRIBE a", "ssubscribe a 1")
		}
		publish := func() {
			time.Sleep(2 * time.Second)
			r.mustDo("SPUBLISH", "a", "text")
		}
		expectPush := func(library, want string) {
			t.Helper()
			reply, err := subscribers[library].Receive()
			got := strings.Join(appendTexts(nil, reply), " ")
			if err != nil {
				got = err.Error()
			}
			if got != want {
				t.Errorf("the subscriber of %q has received %q, want %q", library, got, want)
			}
		}
		r.appoint(2, first)
		publish()
		for _, c := range cases {
			expectPush(c.library, c.onReplica)
		}
		r.dialAs(former, "").want("SSUBSCRIBE a; SUNSUBSCRIBE a", "ssubscribe a 1 sunsubscribe a 0")

		r.call(http.MethodPost, "/v1/nodes/"+former.addr(clientPort)+"/drain", nil, nil)
		r.await("the node has no replica", func() bool { return former.info("shards") == "0" })
		publish()
		for _, c := range cases {
			if c.withoutReplica != "" {
				expectPush(c.library, c.withoutReplica)
			}
		}
		r.dialAs(former, "").want("SSUBSCRIBE a", "MOVED")
		r.dialAs(first, "").want("SSUBSCRIBE a b", "CROSSSLOT")
		r.dialAs(former, "redis-py 7.4.0").want("SSUBSCRIBE a b", "ssubscribe a 1")
	})
}

func TestClientsLearnOfANewMaster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		first, second := r.Members[0], r.Members[1]
		r.appoint(2, first)
		const library = "redis-py 7.4.0"
		scanner, counter, other := r.dialAs(first, library), r.dialAs(first, library), r.dialAs(first, "go-redis 9.23.0")
		scanner.want("SCAN 0", "0")

		r.appoint(2, second)
		scanner.want("SCAN 1; SCAN 0; SCAN 0", "0 CLUSTERDOWN 0")
		counter.want("SCRIPT FLUSH; DBSIZE; DBSIZE", "OK CLUSTERDOWN 0")
		other.want("SCAN 0", "0")
		r.dialAs(first, library).want("SCAN 0", "0")

		r.migrate(1, 2, cluster.Range{From: 0, To: 100}) // to a node that is on the client's list
		scanner.want("SCAN 0", "0")
	})
}

func TestInfoAddsUpOverMasters(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3, "--metrics-port", "9121")
		r.expect("OK", "FT.CREATE", "index", "SCHEMA", "f", "TAG")
		for _, key := range []string{"a", "b", "c"} {
			r.expect("2", "HSET", key, "f", "1", "short", "1")
			r.mustDo("HPEXPIRE", key, "1", "FIELDS", "1", "short")
		}
		r.await("the fields have expired", func() bool { return sumInfo(r.Members[:2], "expired_subkeys") >= 3 })
		time.Sleep(time.Second)
		for i, keys := range []string{"2", "1", "2"} { // the third node is a replica of the first
			n := r.Members[i]
			reply, err := n.Command("INFO", "everything")
			check(t, err)
			for _, line := range []string{"db0:keys=" + keys + ",", "expired_subkeys:" + keys + "\r", "search_total_num_docs_in_indexes:" + keys + "\r"} {
				if !strings.Contains(reply.Text, "\n"+line) {
					t.Errorf("INFO of %s lacks %q", n.name(), line)
				}
			}
			if metric := `redis_db_keys{db="db0"} 3`; !strings.Contains(r.scrape(n), metric) {
				t.Errorf("the metrics of %s lack %s", n.name(), metric)
			}
		}
	})
}

func TestClusterClientsBesideADeadShard(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 3, "--replicas", "1", "--replace-after", "0", "--io-threads", "1", "--metrics-port", "9121")
		for _, n := range r.Members {
			n.Start()
		}
		n := r.Members[0]
		awaitState := func(parts ...string) {
			t.Helper()
			r.await(fmt.Sprint("CLUSTER INFO has ", parts), func() bool {
				reply, _ := n.Command("CLUSTER", "INFO")
				return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(reply.Text, part) })
			})
		}
		awaitState("cluster_state:ok", "cluster_size:3")
		r.await("the first node has given up its replicas of the other shards", func() bool { return r.status().Settled })
		r.Members[2].Kill()
		awaitState("cluster_state:fail")
		r.on(n, "CONFIG", "SET", "cluster-require-full-coverage", "no")
		awaitState("cluster_state:ok", "cluster_slots_fail:546")
		if metric := "\nredis_cluster_state 0\n"; !strings.Contains(r.scrape(n), metric) {
			t.Errorf("the metrics lack %q", metric)
		}

		// Only the first pipeline waits for the dead shard. With three shards, each has one of these keys.
		const pipeline = "SET a 1; SET b 1; SET c 1"
		countOf := func(prefix string) (count int) {
			replies, err := r.dialAs(n, oldIoredis).Do(busyTimeout, parsePipeline(pipeline)...)
			check(t, err)
			for _, reply := range replies {
				if strings.HasPrefix(reply.Text, prefix) {
					count++
				}
			}
			return count
		}
		if got := countOf("CLUSTERDOWN"); got != 1 {
			t.Errorf("%d commands of the first pipeline got CLUSTERDOWN, want 1", got)
		}
		for _, delay := range []time.Duration{0, 61 * time.Second} {
			time.Sleep(delay)
			if got := countOf("MOVED"); got != 1 {
				t.Errorf("%d commands got MOVED after %v, want 1", got, delay)
			}
		}
		r.Members[2].Start()
		awaitState("cluster_slots_fail:0")
		time.Sleep(3 * time.Second)
		r.dialAs(n, oldIoredis).want(pipeline, "OK OK OK")
	})
}

func TestClusterClientsGetExternalAddresses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 2)
		first, second := r.Members[0], r.Members[1]
		first.extraArgs = []string{"--cluster-announce-client-port", "7001"}
		second.extraArgs = []string{"--cluster-announce-client-ipv4", "192.0.2.2", "--cluster-announce-client-ipv6", "2001:db8::2"}
		r.start()
		r.appoint(1, first)
		r.appoint(2, second)
		awaitReply := func(want string, command ...string) {
			t.Helper()
			r.await(fmt.Sprintf("the reply to %v has %q", command, want), func() bool {
				replies, _ := r.dialAs(first, "").Do(busyTimeout, command)
				return strings.Contains(strings.Join(appendTexts(nil, replies...), " "), want)
			})
		}
		port := strconv.Itoa(clientPort)
		awaitReply("MOVED 15495 192.0.2.2:"+port, "GET", "a")
		awaitReply("0 8191 "+first.ip+" 7001", "CLUSTER", "SLOTS")
		awaitReply("8192 16383 192.0.2.2 "+port, "CLUSTER", "SLOTS")

		r.on(second, "CONFIG", "SET", "cluster-announce-client-port", "7002")
		awaitReply("MOVED 15495 192.0.2.2:7002", "GET", "a")
		awaitReply(fmt.Sprint(" 192.0.2.2:7002@", peerPort), "CLUSTER", "NODES")
		awaitReply("port 7002 ip 192.0.2.2 endpoint 192.0.2.2", "CLUSTER", "SHARDS")
		r.dialAs(first, oldIoredis).want("SET b 1; SET a 1", "OK OK") // nodes keep using their own addresses

		r.on(second, "CONFIG", "SET", "cluster-announce-client-port", "0", "cluster-announce-client-ipv4", "")
		awaitReply("MOVED 15495 "+second.addr(clientPort), "GET", "a")
		r.dialAs(second, "").want("CONFIG SET cluster-announce-client-ipv4 ::1; CONFIG SET cluster-announce-client-ipv6 host", "ERR ERR")
	})
}
