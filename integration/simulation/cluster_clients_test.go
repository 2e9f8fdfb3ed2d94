package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

// With two shards, the keys b and c are in shard 1, and a and d in shard 2. Each has its own slot.

// appoint makes a node the leader of a shard, and waits until all nodes know that.
func (r *region) appoint(shard int, n *Node) {
	r.t.Helper()
	members := r.status().Nodes
	id := members[slices.IndexFunc(members, func(m status.NodeReport) bool { return r.NodeIndex(m.Client) == n.index })].ID
	r.call(http.MethodPut, fmt.Sprintf("/v1/shards/%d/leader", shard), map[string]any{"node": id}, nil)
	r.await("the leader has changed", func() bool { return r.status().Groups[shard].Leader == id })
	time.Sleep(300 * time.Millisecond)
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

// wantClosed sends a pipeline, and checks that the node closes the connection without a reply.
func (c *strictConn) wantClosed(pipeline string) {
	c.t.Helper()
	if replies, err := c.Do(busyTimeout, parsePipeline(pipeline)...); err == nil || len(appendTexts(nil, replies...)) > 0 && replies[0].Text != "" {
		c.t.Errorf("%s: %s returned %v and error %v, want a closed connection", c.name, pipeline, replies, err)
	}
}

// A program may send the same pipeline to every master, and rely on MOVED from all but one.
func TestPipelineToEveryMasterRunsOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		first, second := r.dialStrict(r.Members[0], "first"), r.dialStrict(r.Members[1], "second")
		first.do("CLIENT SETINFO LIB-NAME ioredis; CLIENT SETINFO LIB-VER 5.4.1")
		const pipeline = "INCR b; INCR c; INCR a"
		first.want(pipeline, "1 1 MOVED")
		second.want(pipeline, "MOVED MOVED 1")

		r.migrate(1, 2, metadata.Range{From: 0, To: 4000}) // with b, but not c
		for i := 2; i < 15; i++ {
			time.Sleep(1100 * time.Millisecond)
			first.want(pipeline, fmt.Sprintf("MOVED %d MOVED", i))
			second.want(pipeline, fmt.Sprintf("%d MOVED %[1]d", i))
		}
	})
}

func TestClientThatIgnoresMovedLosesItsConnection(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		n := r.Members[0]
		r.appoint(2, n)
		stubborn, learner, bystander := r.dialStrict(n, "stubborn"), r.dialStrict(n, "learner"), r.dialStrict(r.Members[2], "bystander")
		const pipeline = "INCR b; INCR a"
		stubborn.want(pipeline, "1 1")
		learner.want("PING", "PONG")
		bystander.want("PING", "PONG")

		r.appoint(2, r.Members[1])
		stubborn.want(pipeline, "2 MOVED")
		stubborn.want(pipeline, "3 MOVED") // it may be reloading its map
		learner.want("GET b; GET a", "3 MOVED")
		bystander.want(pipeline, "MOVED MOVED") // ioredis picks any node for the slots of one whose connection it has lost
		time.Sleep(time.Second)
		stubborn.want("GET a", "MOVED")
		stubborn.wantClosed(pipeline)
		bystander.wantClosed(pipeline)
		learner.want("GET b; GET c", "3")

		// A client that follows MOVED without ever changing its map is interrupted only once.
		again := r.dialStrict(n, "again")
		again.want(pipeline, "4 MOVED")
		time.Sleep(time.Second)
		again.want(pipeline, "5 MOVED")

		// An earlier redirection does not count for a later move.
		r.appoint(2, n)
		r.appoint(2, r.Members[1])
		learner.want("GET b; GET a", "5 MOVED")
	})
}

// ioredis 5 reloads its map only if the errors of a pipeline are equal.
func TestFirstPipelineAfterAMoveGetsEqualErrors(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		c := r.dialStrict(r.Members[0], "client")
		const pipeline = "INCR b; INCR c"
		c.want(pipeline, "1 1")
		r.appoint(1, r.Members[2])
		for _, slots := range [][]int{{3300, 3300}, {3300, 7365}} {
			replies, err := c.Do(busyTimeout, parsePipeline(pipeline)...)
			check(t, err)
			for i, slot := range slots {
				wantText(t, "the redirection", replies[i].Text, fmt.Sprint("MOVED ", slot, " ", r.Members[2].addr(clientPort)))
			}
		}
	})
}

// node-redis 4 and 5 learn of a new master only from MOVED.
func TestStoppingMasterRedirectsItsActiveClients(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		n := r.Members[0]
		c := r.dialStrict(n, "client")
		c.want("INCR b", "1")
		var stopping sync.WaitGroup
		defer stopping.Wait()
		stopping.Go(n.Stop)
		time.Sleep(300 * time.Millisecond)
		c.want("INCR b", "MOVED")
	})
}

func TestShardSubscribersAfterAMove(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 4)
		first, former := r.Members[0], r.Members[1]
		subscribe := func(n *Node, name string) *strictConn {
			c := r.dialStrict(n, name)
			c.want("SSUBSCRIBE a", "ssubscribe a 1")
			return c
		}
		expect := func(want string, subscribers ...*strictConn) {
			t.Helper()
			time.Sleep(2 * time.Second)
			r.mustDo("SPUBLISH", "a", "text")
			for _, c := range subscribers {
				reply, err := c.Receive()
				got := strings.Join(appendTexts(nil, reply), " ")
				if err != nil {
					got = err.Error()
				}
				if got != want {
					t.Errorf("%s has received %q, want %q", c.name, got, want)
				}
			}
		}
		const message = "smessage a text"
		old := subscribe(former, "the first subscriber")
		r.appoint(2, first)
		r.appoint(1, former)
		expect(message, old)

		// This may be the same client, which has reloaded its map and would get each message twice.
		moved := subscribe(first, "the subscriber at the new master")
		expect("EOF", old)
		returned := subscribe(former, "the subscriber that has reconnected")
		anywhere := subscribe(r.Members[3], "the subscriber at a node without a replica")
		expect(message, moved, returned, anywhere)

		r.call(http.MethodPost, "/v1/nodes/"+former.addr(clientPort)+"/drain", nil, nil)
		r.await("the node has no replica", func() bool { return former.info("shards") == "0" })
		expect(message, returned, anywhere)
		r.dialStrict(former, "several slots").want("SSUBSCRIBE a b", "ssubscribe a 1")
	})
}

func TestClientsLearnOfANewMaster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startTwoMasters(t, 3)
		first, second := r.Members[0], r.Members[1]
		r.appoint(2, first)
		dial := func(name string) *strictConn {
			c := r.dialStrict(first, name)
			c.want("PING", "PONG")
			return c
		}
		scanner, counter, flusher, informed := dial("scanner"), dial("counter"), dial("flusher"), dial("informed")
		scanner.want("SCAN 0", "0")

		r.appoint(2, second)
		scanner.want("SCAN 1; SCAN 0; SCAN 0; PING", "0 CLUSTERDOWN CLUSTERDOWN PONG")
		scanner.do("CLUSTER SLOTS")
		scanner.want("SCAN 0", "0")
		counter.want("SCRIPT FLUSH; DBSIZE; DBSIZE", "OK CLUSTERDOWN CLUSTERDOWN")
		counter.wantClosed("PING")
		flusher.want("FLUSHALL; PING", "CLUSTERDOWN PONG")
		informed.do("CLUSTER SLOTS")
		informed.want("SCAN 0", "0")
		dial("new").want("SCAN 0", "0")

		r.migrate(1, 2, metadata.Range{From: 0, To: 100}) // to a node that is on the client's list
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
		r.Members[2].Start()
		awaitState("cluster_slots_fail:0")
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
				replies, _ := r.dialStrict(first, "client").Do(busyTimeout, command)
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

		r.on(second, "CONFIG", "SET", "cluster-announce-client-port", "0", "cluster-announce-client-ipv4", "")
		awaitReply("MOVED 15495 "+second.addr(clientPort), "GET", "a")
		r.dialStrict(second, "client").want("CONFIG SET cluster-announce-client-ipv4 ::1; CONFIG SET cluster-announce-client-ipv6 host", "ERR ERR")
	})
}
