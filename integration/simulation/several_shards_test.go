package simulation

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/long"
)

// startSpread starts three nodes whose database 0 is spread over two shards, and splits transactions.
func startSpread(t *testing.T, directives ...string) *region {
	r := newRegion(t, 3, 1, append(directives, "--replace-after", "0")...)
	r.reshards = true
	r.start()
	database := admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}
	r.call(http.MethodPost, "/v1/placement/spread", admin.SpreadDatabasesRequest{PlacementRequest: database, Shards: 2, SplitTransactions: true}, nil)
	r.await("the database is spread", func() bool {
		status := r.status()
		return status.Reshard == nil && len(status.Groups) > 2
	})
	check(t, r.AwaitHealthy())
	time.Sleep(10 * time.Second) // the leaders are balanced
	return r
}

// overtakenParts are like overtakenReads. The keys that start with @ are in the first shard, and those with {0} in the second.
var overtakenParts = map[string]string{
	"read beside a write":   "MULTI; GET @text; SET {0}@n v; EXEC; DEL @text",
	"read after a write":    "INCR @n; MULTI; SET {0}@n v; GET @text; EXEC; DEL @text",
	"long read":             "MULTI; LRANGE @list 0 -1; SET {0}@n v; EXEC; DEL @list",
	"read beside a script":  "MULTI; GET @text; EVAL_RO return(1) 1 {0}@n; EXEC; DEL @text",
	"read beside a message": "MULTI; GET @text; GET {0}@n; PUBLISH news text; EXEC; DEL @text",
	"MGET in a transaction": "MULTI; MGET @text {0}@none; SET {0}@n v; EXEC; DEL @text",
	"script":                "MULTI; EVAL_RO return(redis.call('GET',KEYS[1])) 1 @text; SET {0}@n v; EXEC; DEL @text",
	"unchanged write":       "MULTI; SETNX @text v; SET {0}@n v; EXEC; DEL @text",
	"write beside a read":   "MULTI; GETDEL @text; GET {0}@n; EXEC; SET @text v",
	"only reads":            "MULTI; GET @text; GET {0}@n; EXEC; DEL @text",
	"MGET":                  "MGET @text {0}@none; DEL @text",
	"TOUCH":                 "TOUCH @text {0}@none; DEL @text",
	"unchanged DEL":         "DEL @none {0}@none; SET @none v; DEL @none",
}

func TestOvertakenPartsSurviveTheLeader(t *testing.T) {
	for name, choose := range map[string]int{"first follower": 0, "second follower": 1} { // one of them may lead the second shard
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := startSpread(t, "--follower-reads", "no")
				n := r.withoutNode(r.awaitNextLeader(nil))[choose]
				var clients []func()
				for name, pipeline := range overtakenParts {
					clients = append(clients, r.newPipelineClient(n, fmt.Sprint("{3}", len(clients), ":")).rehearse(name, pipeline))
				}
				r.loseReplies(n, clients...)
				if recovered := sumInfo([]*Node{n}, "larder_recovered_calls"); recovered < len(clients) {
					t.Errorf("the log has answered %d calls, want at least %d", recovered, len(clients))
				}
			})
		})
	}
}

// The nodes are killed in turn, each during a burst.
func TestSharedConnectionsOnSeveralShards(t *testing.T) {
	for name, layout := range map[string]history.Layout{"spread database": history.SpreadDatabase, "cluster mode": history.ClusterMode} {
		t.Run(name, func(t *testing.T) {
			long.Costly(t, "checks the requests of nine clients through several failovers")
			simulate(t, func(t *testing.T) {
				var r *region
				if layout == history.SpreadDatabase {
					r = startSpread(t)
				} else {
					r = newRegion(t, 3, 2, "--replace-after", "0")
					r.start()
				}
				s := newSharedClients(r.Cluster)
				s.Layout, s.Deep, s.Interval = layout, true, 4*burstInterval
				rng := newRand(1, "kills")
				check(t, r.runSharedConnections(s, func() {
					for round := range long.Or(18, 6) {
						n := r.Members[round%len(r.Members)]
						time.Sleep(10*s.Interval - s.History.Now()%s.Interval)
						// The log reaches one survivor in time, and the replies to the other are lost.
						survivor := r.withoutNode(n)[rng.IntN(2)]
						undo := r.setLinks(LinkState{Delay: 100 * time.Millisecond}, [2]string{n.ip, survivor.ip})
						time.Sleep(20*time.Millisecond + randomDuration(rng, 20*time.Millisecond))
						from := s.History.Now()
						r.killAndReset(survivor)(n)
						undo()
						n.Start()
						s.History.AddEvent(history.Event{From: from, To: s.History.Now(), Impact: history.StopsNodes})
						// A simulated process with forwarded calls takes seconds to end. The next kill would then cost the quorum.
						r.await("the node has restarted", func() bool { return n.info("raft_state") != "" })
					}
					time.Sleep(5 * time.Second) // for messages from the log
				}))
				if s.Coverage()["received message"] == 0 {
					t.Error("no subscriber has received a message")
				}
			})
		})
	}
}

// The shards share the links between the nodes. Each node's links are reset, and then stall for less than an election timeout.
func TestAllShardsRecoverFromBrokenLinks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := startSpread(t)
		var writers sync.WaitGroup
		done := make(chan struct{})
		for _, n := range r.Members {
			for _, tag := range []string{"{3}", "{0}"} { // of the first and the second shard
				c, key, count := r.newPipelineClient(n, ""), tag+strconv.Itoa(n.index), 0
				increment := func() {
					count++
					wantText(t, "INCR "+key, strings.TrimSpace(c.do("INCR " + key)[0]), strconv.Itoa(count))
				}
				writers.Go(func() {
					every(time.Millisecond, done, increment)
					increment()
				})
			}
		}
		for _, n := range r.Members {
			time.Sleep(200 * time.Millisecond)
			r.resetLinks(n)
			time.Sleep(200 * time.Millisecond)
			restore := r.setLinks(LinkState{Cut: true}, r.links(n.index, r.others(n), true, true)...)
			time.Sleep(150 * time.Millisecond)
			restore()
		}
		close(done)
		writers.Wait()
		if sumInfo(r.Members, "larder_recovered_calls")+sumInfo(r.Members, "larder_resent_calls") == 0 {
			t.Error("no call was in flight during a fault")
		}
	})
}
