package simulation

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// longWrite has safe points for 40 s. It changes the key "last" only at its end, so that the engine would admit reads of that.
var longWrite = "MSET" + strings.Repeat(" padding x", 400) + " last new"

// startForLongCommands starts a cluster in which the keys "other" and "last" exist.
func startForLongCommands(t *testing.T, count, voters int, directives ...string) *region {
	r := newRegion(t, count, 1, directives...)
	r.voters, r.longCommands = voters, true
	r.start()
	r.expect("OK", "MSET", "other", "v", "last", "old")
	time.Sleep(5 * time.Second) // until any read replica exists
	return r
}

// sendLong runs a command through a node, and expects the reply OK.
func (r *region) sendLong(n *Node, command string) {
	replies, err := r.newPipelineClient(n, "").Do(2*time.Minute, strings.Fields(command))
	if err != nil || replies[0].Text != "OK" {
		r.t.Errorf("the long command returned %v, %v", replies, err)
	}
}

// expectQuickReads repeats a pipeline on every node until stop is called. Its last reply must be v, within 50 ms of simulated time.
func (r *region) expectQuickReads(pipeline string) (stop func()) {
	var readers sync.WaitGroup
	done := make(chan struct{})
	for _, n := range r.Members {
		c := r.newPipelineClient(n, "")
		c.do(pipeline) // opens any link to the leader
		readers.Go(func() {
			every(70*time.Millisecond, done, func() {
				start := time.Now()
				got := c.do(pipeline)
				if took := time.Since(start); took > 50*time.Millisecond || strings.TrimSpace(got[len(got)-1]) != "v" {
					r.t.Errorf("%s on %s returned %q after %v", pipeline, n.name(), got, took)
				}
			})
		})
	}
	return func() {
		close(done)
		readers.Wait()
	}
}

// writeSteadily increments a counter on every node, from the given delay until stop is called. A write may time out.
func (r *region) writeSteadily(delay time.Duration) (stop func()) {
	var writers sync.WaitGroup
	done := make(chan struct{})
	for _, n := range r.Members {
		c := r.newPipelineClient(n, "")
		writers.Go(func() {
			time.Sleep(delay)
			every(200*time.Millisecond, done, func() {
				if replies, err := c.Do(2*time.Minute, []string{"INCR", "counter"}); err != nil {
					r.t.Errorf("INCR on %s returned %v, %v", n.name(), replies, err)
				}
			})
		})
	}
	return func() {
		close(done)
		writers.Wait()
	}
}

// expectOnAllNodes sends a pipeline to all nodes at once, and checks its last reply.
func (r *region) expectOnAllNodes(clients *sync.WaitGroup, pipeline, want string) {
	for _, n := range r.Members {
		c := r.newPipelineClient(n, "")
		clients.Go(func() {
			got := c.do(pipeline)
			wantText(r.t, pipeline+" on "+n.name(), strings.TrimSpace(got[len(got)-1]), want)
		})
	}
}

func TestReadsBypassALongCommand(t *testing.T) {
	disableRaftDelays(t)
	for name, c := range map[string]struct {
		nodes, voters int
		directives    string
	}{
		"three voters": {3, 3, ""},
		"five voters":  {5, 5, ""},
		"leases":       {3, 3, "--follower-leases yes"},
		"forwarded":    {3, 3, "--follower-reads no"},
		"read replica": {4, 3, "--read-replicas 1"},
		"no replica":   {4, 3, ""},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := startForLongCommands(t, c.nodes, c.voters, strings.Fields(c.directives)...)
				voters, _ := r.roles()
				follower := voters[slices.IndexFunc(voters, func(n *Node) bool { return !n.IsLeader() })]
				defer r.expectQuickReads("EXISTS other missing; GET other")()
				for _, origin := range []*Node{r.leader(), follower} {
					origin.session(t)("SET last old")
					time.Sleep(100 * time.Millisecond)
					for _, n := range r.Members {
						n.prolongCommands(time.Second)
					}
					origin.prolongCommands(time.Second / 2) // it replies while the others still apply the command
					r.sendLong(origin, longWrite)

					var clients sync.WaitGroup
					r.expectOnAllNodes(&clients, "GET other; GET last", "new")
					r.expectOnAllNodes(&clients, "MGET other last", "v new")
					r.expectOnAllNodes(&clients, "GET other; MULTI; GET last; EXEC", "new")
					r.expectOnAllNodes(&clients, "GET other; EVAL_RO return(redis.call('GET','last')) 1 other", "new")
					clients.Wait()
					time.Sleep(2 * time.Second)
				}
			})
		})
	}
}

func TestFollowerAnswersDuringItsLongCommand(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r := startForLongCommands(t, 3, 3)
		follower := r.follower()
		follower.prolongCommands(time.Second)
		r.sendLong(r.leader(), longWrite)
		time.Sleep(100 * time.Millisecond) // it has had no readers so far
		read := follower.session(t)
		wantText(t, "the paths of the reads", follower.readPaths(func() {
			wantText(t, "GET", read("GET other"), "v")
			wantText(t, "EXEC", read("MULTI", "GET other", "EXEC"), "v")
		}), "index")
	})
}

// An entry changes these replies without naming their keys.
func TestBypassingReadsSeeExpiryAndFeeds(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r := startForLongCommands(t, 3, 3)
		origin := r.follower()
		r.broadcast("DEBUG", "SET-ACTIVE-EXPIRE", "0")
		client := origin.session(t)
		wantText(t, "FEED.CREATE", client("FEED.CREATE changes PREFIX last"), "OK")
		client("SET brief v PX 200", "HSET hash f v", "HPEXPIRE hash 200 FIELDS 1 f")
		time.Sleep(100 * time.Millisecond)
		for _, n := range r.Members {
			n.prolongCommands(time.Second)
		}
		origin.prolongCommands(time.Second / 2)
		r.sendLong(origin, longWrite)
		var clients sync.WaitGroup
		r.expectOnAllNodes(&clients, "XLEN changes", "1")
		time.Sleep(100 * time.Millisecond)
		r.expectOnAllNodes(&clients, "EXISTS brief", "0")
		r.expectOnAllNodes(&clients, "HEXISTS hash f", "0")
		clients.Wait()
	})
}

// A follower that is further into an entry than its leader would never invalidate the old value for a tracking client.
func TestForwardedReadWaitsForAnEntryThatItsFollowerHasBegun(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r := startForLongCommands(t, 3, 3, "--follower-reads", "no")
		follower := r.follower()
		client := follower.session(t)
		client("HELLO 3", "CLIENT TRACKING ON")
		follower.session(t)("SET a 0") // subscribes to releases
		time.Sleep(100 * time.Millisecond)
		r.leader().prolongCommands(time.Second)
		follower.prolongCommands(2 * time.Second)
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() { r.sendLong(follower, longWrite) })
		time.Sleep(time.Second / 2)
		wantText(t, "GET", client("GET other", "GET last"), "new")
	})
}

func TestForwardedReadsPassAnUnreleasedScript(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r := startForLongCommands(t, 3, 3, "--follower-reads", "no")
		defer r.expectQuickReads("GET other")()
		r.leader().prolongCommands(time.Second)
		r.sendLong(r.leader(), "EVAL return(redis.call(unpack(ARGV))) 0 "+longWrite)
	})
}

func TestLongCommandCausesNoElectionOrRedelivery(t *testing.T) {
	const length = 30 * time.Second
	disableRaftDelays(t)
	for name, choose := range map[string]func(*region) *Node{"leader": (*region).leader, "follower": (*region).follower} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := startForLongCommands(t, 3, 3, redeliverDirective...)
				origin, term := choose(r), r.leader().info("raft_term")
				defer r.expectQuickReads("GET other")()
				r.pushJobs(2 * len(r.Members))
				for _, n := range r.Members { // the confirmations of these pops may follow the command
					worker := r.newPipelineClient(n, "")
					worker.do("LPOP jobs")
				}
				for _, n := range r.Members {
					n.prolongCommands(length)
				}
				var workers sync.WaitGroup
				for _, n := range r.Members { // these wait behind the command
					worker := r.newPipelineClient(n, "")
					workers.Go(func() {
						time.Sleep(time.Second)
						replies, err := worker.Do(3*length, []string{"BLPOP", "jobs", "0"})
						if err != nil || len(replies[0].Elements) != 2 {
							t.Errorf("BLPOP on %s returned %v, %v", n.name(), replies, err)
						}
					})
				}
				defer r.writeSteadily(time.Second)()
				start := time.Now()
				r.sendLong(origin, longWrite)
				if took := time.Since(start); took < length-time.Second {
					t.Errorf("the command has taken only %v of simulated time", took)
				}
				workers.Wait()
				time.Sleep(length + 10*time.Second) // followers may begin when the leader has finished
				r.expect("0", "LLEN", "jobs")
				wantText(t, "redelivered elements", fmt.Sprint(sumInfo(r.Members, "larder_redelivered_elements")), "0")
				for _, n := range r.Members {
					wantText(t, "the term of "+n.name(), n.info("raft_term"), term)
				}
			})
		})
	}
}

func TestHandoverWaitsForALongCommand(t *testing.T) {
	const length = 4 * time.Second
	disableRaftDelays(t)
	for name, leaderTime := range map[string]time.Duration{"after it": 0, "during it": length} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := startForLongCommands(t, 3, 3)
				leader, reader := r.leader(), r.follower().session(t)
				for _, n := range r.Members {
					n.prolongCommands(length)
				}
				leader.prolongCommands(leaderTime)
				var writer sync.WaitGroup
				defer writer.Wait()
				writer.Go(func() { r.sendLong(leader, longWrite) })
				time.Sleep(100 * time.Millisecond)
				wantText(t, "FAILOVER", leader.session(t)("FAILOVER"), "OK")
				for end := time.Now().Add(2 * length); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
					start := time.Now()
					if got := reader("GET other"); got != "v" || time.Since(start) > 200*time.Millisecond {
						t.Fatalf("GET returned %q after %v", got, time.Since(start))
					}
				}
				if r.leader() == leader {
					t.Error("the leader has not changed")
				}
			})
		})
	}
}
