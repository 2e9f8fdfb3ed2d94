package server

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session"
)

// startThree starts a cluster of three servers, in which each shard has three voters.
func startThree(t *testing.T, directives ...string) []*testServer {
	t.Helper()
	var list []*testServer
	first := ""
	for range 3 {
		port := servertest.FreePort(t)
		lines := append([]string{"cluster-enabled yes", "cluster-secret only-for-tests", fmt.Sprintf("port %d", port), fmt.Sprintf("cluster-port %d", servertest.FreePort(t)), "admin-port -1"}, directives...)
		if first == "" {
			first = fmt.Sprintf("127.0.0.1:%d", port)
		} else {
			lines = append(lines, "cluster-join "+first)
		}
		list = append(list, start(t, lines...))
	}
	c := list[0].dial()
	var wroteAt time.Time
	for _, ts := range list {
		servertest.Eventually(t, "every shard and the meta group have three voters here", func() bool {
			if time.Since(wroteAt) > 100*time.Millisecond { // gives joining nodes entries to catch up on
				c.Do("SET", "a", "0")
				c.Do("SET", "c", "0")
				wroteAt = time.Now()
			}
			v := ts.host.Node.Member.View()
			if v == nil || len(v.Metadata.Nodes) != 3 {
				return false
			}
			for i := range v.Metadata.Shards {
				sh := ts.host.Node.Shard(v.Metadata.Shards[i].ID)
				if sh == nil {
					return false
				}
			}
			return !slices.ContainsFunc(ts.host.Node.All(), func(sh *node.Shard) bool { return voters(sh) != 3 })
		})
	}
	return list
}

func voters(sh *node.Shard) (n int) {
	for _, s := range sh.Group.Stats().Servers {
		if s.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// follow sends a command, follows MOVED, and retries after CLUSTERDOWN and INDETERMINATE. The command must be safe to execute twice.
func follow(t *testing.T, list []*testServer, command string) string {
	t.Helper()
	at := list[0].dial()
	for end := time.Now().Add(servertest.Timeout); time.Now().Before(end); {
		at.Send(servertest.Line(command))
		got := at.Reply()
		if strings.HasPrefix(got, "-CLUSTERDOWN") || strings.HasPrefix(got, "-INDETERMINATE") {
			time.Sleep(10 * time.Millisecond)
			continue
		}
		if !strings.HasPrefix(got, "-MOVED ") {
			return got
		}
		to := strings.Fields(got)[2]
		for _, ts := range list {
			if ts.host.Node.Member.At.Client == to {
				at = ts.dial()
			}
		}
	}
	t.Fatalf("%s was redirected or retried until the timeout", command)
	return ""
}

// leaderOf returns the server that answers a read of key, which must have the given value.
func leaderOf(t *testing.T, list []*testServer, key, value string) (leader *testServer) {
	t.Helper()
	servertest.Eventually(t, "a node leads the shard", func() bool {
		for _, ts := range list {
			switch got := ts.dial().Do("GET", key); {
			case got == servertest.Bulk(value):
				leader = ts
			case !strings.HasPrefix(got, "-MOVED") && !strings.HasPrefix(got, "-CLUSTERDOWN"):
				t.Errorf("a replica replied %q", got)
			}
		}
		return leader != nil
	})
	return leader
}

// leads reports whether a reply does not indicate lost leadership, which can happen on a busy machine.
func leads(reply string) bool {
	for _, code := range []string{"-MOVED", "-CLUSTERDOWN", "-INDETERMINATE", "-EXECABORT"} {
		if strings.HasPrefix(reply, code) {
			return false
		}
	}
	return true
}

// readBack has concurrent clients write on the leader and read their writes. It returns false if the node lost its leadership.
func readBack(leader *testServer, clients, round int) bool {
	var all sync.WaitGroup
	var lost atomic.Bool
	for i := range clients {
		c := leader.dial()
		all.Go(func() {
			key := fmt.Sprintf("{a}%d:%d", round, i)
			answers := func(command string, wants ...string) bool {
				c.Send(command)
				for _, want := range wants {
					switch got := c.Reply(); {
					case !leads(got):
						lost.Store(true)
						return false
					case got != want:
						c.T.Errorf("got %.300q, want %.300q", got, want)
						return false
					}
				}
				return true
			}
			for n := range readBackWrites() {
				now, next := servertest.Bulk(fmt.Sprint(n)), servertest.Bulk(fmt.Sprint(n+1))
				if !answers(servertest.Line(fmt.Sprintf("SET %s %d", key, n)), "+OK\r\n") || !answers(servertest.Line("GET "+key), now) ||
					!answers(servertest.Line("GET "+key)+servertest.Line("GET a")+servertest.Line("PING")+servertest.Line("INCR "+key)+servertest.Line("GET "+key),
						now, servertest.Bulk("0"), "+PONG\r\n", fmt.Sprintf(":%d\r\n", n+1), next) ||
					!answers(servertest.Line("MULTI")+servertest.Line("GET "+key)+servertest.Line("EXEC"), "+OK\r\n", "+QUEUED\r\n", "*1\r\n"+next) {
					return
				}
			}
		})
	}
	all.Wait()
	return !lost.Load()
}

// askReplica checks a follower's replies with and without READONLY, and describes the wrong ones.
func askReplica(ts *testServer, key, value string) (wrong string) {
	c := ts.dial()
	is := func(right func(reply string) bool, args ...string) {
		if got := c.Do(args...); !right(got) {
			wrong += fmt.Sprintf("%q with %q; ", args, got)
		}
	}
	exactly := func(want string) func(string) bool { return func(got string) bool { return got == want } }
	moved := func(got string) bool { return strings.HasPrefix(got, "-MOVED") }
	is(exactly("+OK\r\n"), "READONLY")
	servertest.Eventually(ts.t, "the replica has caught up", func() bool { return c.Do("GET", key) == value })
	is(exactly("$-1\r\n"), "GET", "nosuch{a}")
	is(moved, "SET", "a", "1")
	is(exactly("+OK\r\n"), "READWRITE")
	is(moved, "GET", "a")
	return wrong
}

// TestLeaderReadsSeeAcknowledgedWrites checks that reads on the leader of three nodes see every acknowledged write, also in pipelines
// and transactions, and that followers serve reads only after READONLY.
func TestLeaderReadsSeeAcknowledgedWrites(t *testing.T) {
	t.Parallel()
	list := startThree(t, "shards 2")
	if got := follow(t, list, "SET a 0"); got != "+OK\r\n" {
		t.Fatal(got)
	}
	round := 0
	servertest.Eventually(t, "the leader is stable for a round", func() bool {
		round++
		return readBack(leaderOf(t, list, "a", "0"), 4, round) || t.Failed()
	})
	last := fmt.Sprintf("{a}%d:1", round)
	servertest.Eventually(t, "the leader is stable while the followers are checked", func() bool {
		leader := leaderOf(t, list, "a", "0")
		wrong := ""
		for _, ts := range list {
			if ts != leader {
				wrong += askReplica(ts, last, servertest.Bulk(fmt.Sprint(readBackWrites())))
			}
		}
		if wrong == "" {
			return true
		}
		follow(t, list, "SET a 0") // a new leader may have accepted a write that was meant for a follower
		if !strings.Contains(wrong, "CLUSTERDOWN") && leaderOf(t, list, "a", "0") == leader {
			t.Fatal("a follower answered ", wrong)
		}
		return false
	})
	if got := follow(t, list, "DBSIZE"); !strings.HasPrefix(got, ":") {
		t.Errorf("DBSIZE: %q", got)
	}
}

// readBackWrites is the number of rounds of each client of readBack, and the final value of its key.
func readBackWrites() int { return long.Shrink(100, 15) }

// TestBlockedLoopsDelayNoCommitOrHeartbeat blocks the event loops of all nodes, as large replies or many handshakes could.
func TestBlockedLoopsDelayNoCommitOrHeartbeat(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t, "cluster-enabled no", "io-threads 1")
	var leader *node.Shard
	var followers []*node.Shard
	servertest.Eventually(t, "a node leads the shard", func() bool {
		leader, followers = nil, nil
		for _, ts := range list {
			if sh := ts.host.Node.Local()[0]; sh.Group.CanRead() {
				leader = sh
			} else {
				followers = append(followers, sh)
			}
		}
		return leader != nil
	})

	var blocked, released sync.WaitGroup
	defer released.Wait()
	release := make(chan struct{})
	defer close(release)
	for _, ts := range list {
		blocked.Add(1)
		released.Go(func() {
			session.Ask(ts.host, func(*session.Loop) bool {
				blocked.Done()
				<-release
				return true
			})
		})
	}
	blocked.Wait()

	if err := leader.ProposeAndWait(t.Context(), new(engine.Batch)); err != nil {
		t.Fatal(err)
	}
	for _, sh := range followers {
		servertest.Eventually(t, "a follower has applied the entry", func() bool {
			return sh.Engine.AppliedIndex() >= leader.Engine.AppliedIndex()
		})
		for range 3 {
			last := sh.Group.LastContact()
			servertest.Eventually(t, "a follower has got another heartbeat", func() bool { return sh.Group.LastContact().After(last) })
		}
	}
}
