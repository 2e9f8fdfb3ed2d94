package simulation

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
)

// startReaders starts three nodes, and returns the leader and a follower.
func startReaders(t *testing.T, directives ...string) (r *region, leader, follower *Node) {
	r = newRegion(t, 3, 1, directives...)
	r.start()
	time.Sleep(time.Second)
	leader = r.Members[slices.IndexFunc(r.Members, (*Node).IsLeader)]
	return r, leader, r.Members[(leader.index+1)%3]
}

func inBothReadModes(t *testing.T, test func(t *testing.T, leases, localPath string)) {
	for _, mode := range [][2]string{{"no", "index"}, {"yes", "lease"}} {
		t.Run(mode[1], func(t *testing.T) { simulate(t, func(t *testing.T) { test(t, mode[0], mode[1]) }) })
	}
}

// readPaths calls read, and returns the paths that the node's reads have taken.
func (n *Node) readPaths(read func()) string {
	_, _ = n.Command("CONFIG", "RESETSTAT") // after a failure, the result is wrong
	read()
	return strings.Join(slices.DeleteFunc([]string{"lease", "index", "forwarded"}, func(path string) bool { return n.info("larder_reads_"+path) == "0" }), " ")
}

func TestFollowerAnswersReads(t *testing.T) {
	inBothReadModes(t, func(t *testing.T, leases, local string) {
		r, leader, follower := startReaders(t, "--follower-leases", leases)
		write, read := leader.session(t), follower.session(t)
		write("DEBUG SET-ACTIVE-EXPIRE 0", "SET k v", "HSET h f v", "JSON.SET j $ 7", "SET long v EX 1000", "SET n 0",
			"SET gone1 v PX 1", "SET gone2 v PX 1", "SET gone3 v PX 1", "HSET fields f v", "HPEXPIRE fields 90 FIELDS 1 f")
		follower.setClockError(-time.Hour)
		read("GET k")
		const script = "EVAL_RO return(redis.call('GET',KEYS[1])) 1 "
		for _, c := range []struct{ commands, want, path string }{
			{"HEXISTS fields f", "0", "forwarded"},
			{"GET k", "v", local},
			{"MGET k missing long", "v v", local},
			{"HGETALL h", "f v", local},
			{"JSON.GET j", "7", local},
			{"CACHE.FETCH k", "fresh v 0 -1", local},
			{script + "k", "v", "forwarded"}, // the leader must learn of the script
			{script + "k", "v", local},
			{"MULTI; GET k; HLEN h; EXEC", "v 1", local},
			{"GET gone1", "", "forwarded"},
			{script + "gone2", "", "forwarded"},
			{"MULTI; EXISTS gone3; EXEC", "0", "forwarded"},
			{"CACHE.FETCH missing LEASE 0", "missing 0 0", "forwarded"},
			{"TOUCH k", "1", "forwarded"},
			{"GET n; INCR n; GET n", "1", map[string]string{"index": "forwarded", "lease": "lease forwarded"}[local]},
			{"WATCH n", "OK", ""},
			{"GET n", "1", "forwarded"},
			{"MULTI; INCR n; EXEC", "2", ""},
			{"GET n", "2", local},
		} {
			time.Sleep(100 * time.Millisecond)
			path := follower.readPaths(func() { wantText(t, c.commands, read(strings.Split(c.commands, "; ")...), c.want) })
			wantText(t, "the path of "+c.commands, path, c.path)
		}

		write("CONFIG SET notify-keyspace-events Em")
		time.Sleep(time.Second)
		wantText(t, "with key-miss events", follower.readPaths(func() { read("GET missing") }), "forwarded")
		r.expect("OK", "SET", "k", "w")
		wantText(t, "GET k", read("GET k"), "w")
	})
}

func TestScriptThatRanOnAFollowerIsKnownAfterAFlush(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, leader, follower := startReaders(t)
		admin, client := leader.session(t), follower.session(t)
		const source = "return(redis.call('GET',KEYS[1]))"
		client("SET k v")
		hash := client("SCRIPT LOAD " + source)
		for range 3 {
			admin("SCRIPT FLUSH")
			wantText(t, "EVAL_RO", client("EVAL_RO "+source+" 1 k"), "v")
			wantText(t, "EVALSHA in a write", client("MULTI", "SET k v", "EVALSHA "+hash+" 1 k", "EXEC"), "OK v")
			wantText(t, "EVALSHA on a new connection", follower.session(t)("EVALSHA "+hash+" 1 k"), "v")
		}
	})
}

func TestPipelineOverSeveralShardsTakesOneRoundTrip(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		const delay, shards = 20 * time.Millisecond, 4
		r, _, follower := startReaders(t)
		spread := admin.SpreadDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}, Shards: shards}
		r.call(http.MethodPost, "/v1/placement/spread", spread, nil)
		r.await("the database is spread", func() bool { return r.info("placement_shards") == strconv.Itoa(shards) && r.status().Reshard == nil })
		time.Sleep(2 * time.Second) // the leaders are balanced
		r.expect("OK", "SET", "last", "v")
		var pipeline []string
		for i := range 40 {
			pipeline = append(pipeline, fmt.Sprint("GET key", i))
		}
		read := follower.session(t)
		defer r.setLinks(LinkState{Delay: delay}, r.links(follower.index, r.others(follower), true, true)...)()
		for range 3 {
			time.Sleep(time.Second)
			start := time.Now()
			if got := read(append(pipeline, "GET last")...); got != "v" || time.Since(start) > 3*delay {
				t.Errorf("the pipeline returned %q after %v, want v within %v", got, time.Since(start), 3*delay)
			}
		}
	})
}

func TestReadsTakeAtMostOneRoundTrip(t *testing.T) {
	disableRaftDelays(t)
	inBothReadModes(t, func(t *testing.T, leases, _ string) {
		const delay = 10 * time.Millisecond
		r, leader, follower := startReaders(t, "--follower-leases", leases)
		r.expect("OK", "SET", "k", "v")
		defer r.setLinks(LinkState{Delay: delay}, r.links(leader.index, r.others(leader), true, true)...)()
		limit := map[string]time.Duration{"no": 3 * delay, "yes": delay}[leases]
		for _, n := range []*Node{leader, follower} {
			other, read := n.session(t), n.session(t)
			read("GET k")
			time.Sleep(time.Second)
			done := make(chan string)
			go func() { done <- other("GET k") }() // its request is in flight when the next read arrives
			time.Sleep(delay / 4)
			start := time.Now()
			if got := read("GET k", "GET k", "MULTI", "GET k", "EXEC", "SELECT 1", "GET k", "SELECT 0", "GET k"); got != "v" || n == follower && time.Since(start) > limit {
				t.Errorf("a pipeline on %s returned %q after %v, want v within %v", n.name(), got, time.Since(start), limit)
			}
			<-done
			go func() { done <- other("GET k") }()
			time.Sleep(delay / 4)
			start = time.Now()
			if read("GET k"); time.Since(start) > limit {
				t.Errorf("GET on %s took %v, want at most %v", n.name(), time.Since(start), limit)
			}
			<-done
		}
	})
}

func TestReadOnlyReadsAreLinearizable(t *testing.T) {
	disableRaftDelays(t) // a replica that lags by 30 ms replies with MOVED
	simulate(t, func(t *testing.T) {
		r, leader, follower := startReaders(t, "--cluster-enabled", "yes")
		write, read := leader.session(t), follower.session(t)
		wantText(t, "without READONLY", read("GET n")[:5], "MOVED")
		read("READONLY")
		for range 20 {
			want := write("INCR n")
			wantText(t, "GET", read("GET n"), want)
			want = write("INCR n")
			wantText(t, "EXEC", read("MULTI", "GET n", "EXEC"), want)
			want = write("SET key"+want+" v", "DBSIZE")
			wantText(t, "DBSIZE", read("DBSIZE"), want)
		}
		defer r.setLinks(LinkState{Cut: true}, r.links(follower.index, r.others(follower), true, true)...)()
		write("INCR n")
		wantErrors := func(when string) {
			t.Helper()
			for _, command := range []string{"GET n", "DBSIZE", "SCAN 0"} {
				if got := read(command); !strings.HasPrefix(got, "MOVED") && !strings.HasPrefix(got, "CLUSTERDOWN") {
					t.Errorf("%s: %s on an isolated replica = %q, want an error", when, command, got)
				}
			}
		}
		wantErrors("by default")
		wantText(t, "a stale read", read("CONFIG SET linearizable-replica-reads no", "GET n"), "40")
		read("CONFIG SET replica-serve-stale-data no")
		wantErrors("with replica-serve-stale-data no")
		read("CONFIG SET replica-serve-stale-data yes")
		time.Sleep(15 * time.Second)
		wantErrors("after 15 s")
	})
}

// The console shows the rate of the status as "Requests/s".
func TestRequestRateOfAShardCountsEachRequestOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, _, _ := startReaders(t)
		const perNode, interval = 40, time.Second / 20 // two requests at a time
		stop := make(chan struct{})
		var clients sync.WaitGroup
		for _, n := range r.Members {
			do := n.session(t)
			clients.Go(func() {
				ticks := time.NewTicker(interval)
				defer ticks.Stop()
				for {
					select {
					case <-ticks.C:
						do("SET k v")
						do("GET k")
					case <-stop:
						return
					}
				}
			})
		}
		time.Sleep(5 * time.Second)
		got, info := int(r.status().Groups[1].Load.Requests), sumInfo(r.Members, "instantaneous_ops_per_sec")
		close(stop)
		clients.Wait()
		const want = 3 * perNode
		for name, rate := range map[string]int{"the status": got, "INFO": info} {
			if rate < want*85/100 || rate > want*115/100 {
				t.Errorf("%s has %d requests per second, want about %d", name, rate, want)
			}
		}
	})
}

func TestLeaderCountsTheReadsOfFollowers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, leader, follower := startReaders(t, "--lfu-log-factor", "0", "--lfu-decay-time", "0")
		onLeader, read := leader.session(t), follower.session(t)
		onLeader("MSET read v inspected v untouched v")
		time.Sleep(5 * time.Second)
		read("GET read", "TTL inspected", "CLIENT NO-TOUCH ON", "GET untouched", "CLIENT NO-TOUCH OFF")
		time.Sleep(100 * time.Millisecond)
		for key, touched := range map[string]bool{"read": true, "inspected": false, "untouched": false} {
			if idle, err := strconv.Atoi(onLeader("OBJECT IDLETIME " + key)); err != nil || idle <= 1 != touched {
				t.Errorf("%s is idle for %d s, with error %v", key, idle, err)
			}
		}
		onLeader("CONFIG SET maxmemory-policy allkeys-lfu", "SET new v")
		time.Sleep(time.Second)
		read(slices.Repeat([]string{"GET new"}, 20)...)
		time.Sleep(100 * time.Millisecond)
		wantText(t, "OBJECT FREQ", read("OBJECT FREQ new"), "25")
	})
}

// TestHitRatioThroughFollowers compares a full cache that is read through its leader with one that is read through a follower.
func TestHitRatioThroughFollowers(t *testing.T) {
	long.Test(t, "fills four caches")
	disableRaftDelays(t) // a follower that lags forwards its reads
	for _, policy := range []string{"allkeys-lru", "allkeys-lfu"} {
		var ratios [2]float64
		for i := range ratios {
			simulate(t, func(t *testing.T) {
				r, leader, follower := startReaders(t, "--follower-leases", "yes")
				r.expect("OK", "DB.CONFIG", "0", "MAXBYTES", "2mb", "POLICY", policy)
				ratios[i] = measureHitRatio(t, []*Node{leader, follower}[i])
				if leader.info("evicted_keys") == "0" || i == 1 && leader.info("keyspace_hits") != "0" {
					t.Errorf("the leader has evicted %s keys, and has had %s hits", leader.info("evicted_keys"), leader.info("keyspace_hits"))
				}
			})
		}
		if t.Logf("%s: %.3f through the leader, %.3f through a follower", policy, ratios[0], ratios[1]); ratios[1] < ratios[0]-0.01 {
			t.Error("the hit ratio has dropped by more than one point")
		}
	}
}

// measureHitRatio reads keys of a Zipf distribution, and stores the missing ones. It returns the hit ratio of the second half.
func measureHitRatio(t *testing.T, via *Node) float64 {
	const rounds, batch = 600, 100
	c, rng := via.cluster.newClient(0), rand.New(rand.NewPCG(1, 2))
	defer c.close()
	keys, hits := rand.NewZipf(rng, 1.01, 20, 20_000), 0
	for round := range rounds {
		var gets, sets [][]string
		for range batch {
			gets = append(gets, []string{"GET", fmt.Sprint("key", keys.Uint64())})
		}
		replies, err := c.send(via.index, gets)
		check(t, err)
		for i, reply := range replies {
			if reply.Nil {
				sets = append(sets, []string{"SET", gets[i][1], strings.Repeat("v", 1000)})
			} else if round >= rounds/2 {
				hits++
			}
		}
		_, err = c.send(via.index, append(sets, []string{"PING"}))
		check(t, err)
		time.Sleep(100 * time.Millisecond)
	}
	return float64(hits) / (rounds / 2 * batch)
}

func TestSlowFollowerSlowsNoClientForLong(t *testing.T) {
	disableRaftDelays(t)
	inBothReadModes(t, func(t *testing.T, leases, _ string) {
		_, leader, follower := startReaders(t, "--follower-leases", leases)
		write, read := leader.session(t), follower.session(t)
		countSlow := func(duration time.Duration) (slow, all int) {
			for end := time.Now().Add(duration); time.Now().Before(end); all++ {
				start, want := time.Now(), write("INCR n")
				if wantText(t, "GET", read("GET n"), want); time.Since(start) > 45*time.Millisecond {
					slow++
				}
				time.Sleep(20 * time.Millisecond)
			}
			return slow, all
		}
		countSlow(time.Second)
		defer (&slowness{syncs: 60 * time.Millisecond}).apply([]*Node{follower}, hang)()
		countSlow(2 * time.Second)
		if slow, all := countSlow(4 * time.Second); 20*slow > all {
			t.Errorf("%d of %d pairs of a write and a read were slow", slow, all)
		}
	})
}
