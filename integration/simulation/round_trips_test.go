package simulation

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Between zones, a message takes zoneDelay. Apart from that, only syncs take time: less than a twentieth of a round trip.
const (
	zoneDelay     = 10 * time.Millisecond
	zoneRoundTrip = 2 * zoneDelay
)

// startZones starts three distant nodes, and returns the leader and the followers.
func startZones(t *testing.T, directives ...string) (leader *Node, followers [2]*Node) {
	r, leader, _ := startReaders(t, directives...)
	r.separateZones()
	return leader, [2]*Node{r.Members[(leader.index+1)%3], r.Members[(leader.index+2)%3]}
}

// separateZones makes each message between two nodes take zoneDelay.
func (r *region) separateZones() {
	r.Net.mu.Lock()
	r.Net.baseDelay = time.Microsecond
	r.Net.mu.Unlock()
	for _, n := range r.Members {
		r.t.Cleanup(r.setLinks(LinkState{Delay: zoneDelay}, r.links(n.index, r.others(n), true, false)...))
	}
}

// roundTrips returns the number of round trips that the fastest of a few runs takes. Background work can delay a single one.
func roundTrips(run func()) float64 {
	var times []time.Duration
	for range 4 {
		time.Sleep(3 * zoneRoundTrip)
		start := time.Now()
		run()
		times = append(times, time.Since(start))
	}
	return float64(slices.Min(times)) / float64(zoneRoundTrip)
}

const (
	takeScript   = "EVAL return(redis.call('INCR',KEYS[1])>0) 1 id"
	pollScript   = "EVAL return(redis.call('LPOP',KEYS[1])) 1 empty"
	unlockScript = "EVAL return(redis.call('GET',KEYS[1])==ARGV[1])and(redis.call('DEL',KEYS[1])) 1 lock me"
)

func TestStepsTakeOneRoundTrip(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		leader.session(t)("SET held 1", "SET session x", "RPUSH jobs j j j j j j j j")
		for _, n := range []*Node{followers[0], leader} {
			client := n.session(t)
			for _, c := range []struct {
				pipeline []string
				want     string
			}{
				{[]string{"SET k v"}, "OK"},
				{[]string{takeScript}, "1"},
				{[]string{"MULTI", "SET k v", "GET k", "EXEC"}, "OK v"},
				{[]string{"BRPOP jobs 1"}, "jobs j"},
				{[]string{"RPOP empty"}, ""},
				{[]string{pollScript}, ""},
				{[]string{"SET held 2 NX"}, ""},
				{[]string{"MULTI", "DEL empty", "GET held", "EXEC"}, "0 1"},
				{[]string{"GET session", "EXPIRE session 900"}, "1"},
				{[]string{"DEL empty", "GET k", "SET k v"}, "OK"},
				{[]string{"GET k", takeScript}, "1"},
				{[]string{"LRANGE empty 0 -1", "HGETALL empty", "SET k v"}, "OK"},
				{[]string{"RPOP empty", "ZPOPMIN empty", "GET k"}, "v"},
			} {
				if got := roundTrips(func() { wantText(t, c.pipeline[0], client(c.pipeline...), c.want) }); got > 1.1 {
					t.Errorf("%q on %s takes %.2f round trips, want 1", c.pipeline, n.name(), got)
				}
			}
			if got := roundTrips(func() {
				for _, command := range []string{"SET lock me NX", "GET k", "SET k v", unlockScript} {
					client(command)
				}
			}); got > 4.2 {
				t.Errorf("a critical section on %s takes %.2f round trips, want 4", n.name(), got)
			}
		}
	})
}

// TestLayoutsAddNoRoundTripOrCopy has zones 10 ms apart. A client of the leader needs one round trip for a write, and at most one
// for a read. A follower's client needs at most one more. Each other replica is sent an entry once, with a short header.
func TestLayoutsAddNoRoundTripOrCopy(t *testing.T) {
	const writes, valueSize, maxOverhead = 100, 2000, 300
	disableRaftDelays(t)
	for name, c := range map[string]struct {
		nodes, voters int
		directives    string
	}{
		"three voters": {3, 3, ""},
		"five voters":  {5, 5, ""},
		"leases":       {3, 3, "--follower-leases yes"},
		"read replica": {4, 3, "--read-replicas 1"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, c.nodes, 1, strings.Fields(c.directives)...)
				r.voters = c.voters
				r.start()
				time.Sleep(5 * time.Second) // until any read replica exists
				r.separateZones()
				leader := r.leader()
				for _, n := range r.Members {
					client, limit := n.session(t), 2.1
					if n == leader {
						limit = 1.1
					}
					for _, command := range []string{"SET k v", "GET k"} {
						if got := roundTrips(func() { client(command) }); got > limit {
							t.Errorf("%s on %s takes %.2f round trips, want at most %.1f", command, n.name(), got, limit)
						}
					}
				}

				sent := func() int { return sumInfo([]*Node{leader}, "total_net_repl_output_bytes") }
				client, before := leader.session(t), sent()
				for range writes {
					client("SET k " + strings.Repeat("v", valueSize))
				}
				time.Sleep(3 * zoneRoundTrip)
				if got := (sent() - before) / writes / (c.nodes - 1); got < valueSize || got > valueSize+maxOverhead {
					t.Errorf("a write of %d bytes takes %d for each replica, want at most %d more", valueSize, got, maxOverhead)
				}
			})
		})
	}
}

// A follower leaves XREAD to the leader, which adds a round trip.
func TestBlockingStreamReadSharesTheRoundTripOfAWrite(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		for i, n := range []*Node{leader, followers[0]} {
			client, want := n.session(t), float64(i+1)
			client("XADD events * f v")
			got := roundTrips(func() { wantText(t, "XREAD", client("SET k v", "XREAD BLOCK 1000 STREAMS events 0", "PING"), "PONG") })
			if got > want+0.1 {
				t.Errorf("the pipeline on %s takes %.2f round trips, want %v", n.name(), got, want)
			}
		}
	})
}

func TestBlockedClientIsServedInOneRoundTrip(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		_, followers := startZones(t, "--io-threads", "1") // all clients of a node share one link
		produce, consume, other := followers[0].session(t), followers[1].session(t), followers[1].session(t)
		produce("SET k v")
		other("DBSIZE")
		served := make(chan time.Time)
		go func() {
			wantText(t, "BRPOP", consume("BRPOP jobs 0"), "jobs j")
			served <- time.Now()
		}()
		time.Sleep(3 * time.Second) // longer than a subscription to releases
		// The leader takes nothing for the client of a quiet node until that has answered a probe.
		var traffic sync.WaitGroup
		defer traffic.Wait()
		traffic.Go(func() { other("DBSIZE") })
		time.Sleep(time.Millisecond)
		start := time.Now()
		produce("LPUSH jobs j")
		if took := (<-served).Sub(start); took > zoneRoundTrip*11/10 {
			t.Errorf("the job has arrived after %v, want %v", took, zoneRoundTrip)
		}
	})
}

// A follower answers half a round trip before the leader has applied the write.
func TestAllNodesSeeAWriteThatAFollowerHasAnswered(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		write := followers[0].session(t)
		onLeader, onOther := leader.session(t), followers[1].session(t)
		for _, check := range []struct {
			client   func(...string) string
			commands []string
			want     string
		}{
			{onLeader, []string{"GET k"}, "v"},
			{onOther, []string{"GET k"}, "v"},
			{onLeader, []string{"DBSIZE"}, "1"},
			{onLeader, []string{"SET k w NX"}, ""},
			{onLeader, []string{"DEL k"}, "1"},
			{onLeader, []string{"WATCH k", "MULTI", "STRLEN k", "SET k w", "EXEC"}, "1 OK"},
		} {
			write("DEL k")
			time.Sleep(5 * zoneRoundTrip)
			write("SET k v")
			wantText(t, check.commands[0], check.client(check.commands...), check.want)
		}
		time.Sleep(5 * zoneRoundTrip)
		onLeader("WATCH k")
		write("SET k x")
		wantText(t, "EXEC without data commands", onLeader("MULTI", "PING", "EXEC"), "")
	})
}

func TestWritesThatChangeNothingAreNotLogged(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, leader, follower := startReaders(t)
		admin := leader.session(t)
		admin("SET held 1", "SADD set a", "ZADD delayed 9 job", pollScript)
		for _, n := range []*Node{leader, follower} {
			client := n.session(t)
			client(pollScript)
			for _, c := range [][2]string{
				{"RPOP empty", ""}, {"LMOVE empty other LEFT LEFT", ""}, {"SET held 2 NX PX 9000", ""}, {"SETNX held 2", "0"},
				{"DEL missing", "0"}, {"EXPIRE missing 1", "0"}, {"SADD set a", "0"}, {"HDEL missing f", "0"},
				{"ZREMRANGEBYSCORE delayed 0 1", "0"}, {pollScript, ""}, {"XACK missing group 1-1", "0"},
				{"MULTI; RPOP empty; GET held; EXEC", "1"},
			} {
				before := leader.info("raft_applied_index")
				wantText(t, c[0], client(strings.Split(c[0], "; ")...), c[1])
				time.Sleep(20 * time.Millisecond)
				wantText(t, "the applied index after "+c[0]+" on "+n.name(), leader.info("raft_applied_index"), before)
			}
		}
	})
}

func TestUnchangedWritesOnAFollowerObeyTheLeader(t *testing.T) {
	inBothReadModes(t, func(t *testing.T, leases, _ string) {
		r, leader, follower := startReaders(t, "--follower-leases", leases)
		admin, client := leader.session(t), follower.session(t)
		prepare := func() { // the follower expects to answer the next call
			time.Sleep(2 * time.Second)
			client("GET k", "DEL k")
		}

		prepare()
		token := strings.Fields(admin("CACHE.FETCH k"))[1]
		wantText(t, "DEL", client("DEL k"), "0")
		wantText(t, "a fill after DEL", admin("CACHE.FILL k "+token+" 9000 old"), "0")

		prepare()
		admin("CLIENT PAUSE 300 WRITE")
		start := time.Now()
		if client("RPOP empty"); time.Since(start) < 250*time.Millisecond {
			t.Errorf("RPOP took %v during a pause of 300 ms", time.Since(start))
		}

		admin("SETRANGE ballast 100000 x", "SET held 1")
		prepare()
		admin("DB.CONFIG 0 MAXBYTES 64kb POLICY noeviction")
		r.await("the database is full", func() bool { return strings.HasPrefix(admin("SET probe 1"), "OOM") })
		if got := client("SET held 2 NX"); !strings.HasPrefix(got, "OOM") {
			t.Errorf("SET NX of an existing key in a full database = %q, want OOM", got)
		}
	})
}
