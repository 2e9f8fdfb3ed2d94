package simulation

import (
	"io"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// waitDelay is the length of the waits that the tests cause. It is below the election timeout.
const waitDelay = 200 * time.Millisecond

// waitScene is a cluster in which a client of the node via is delayed.
type waitScene struct {
	*region
	leader, via *Node
	client      func(commands ...string) string
	background  sync.WaitGroup
}

// inBackground runs a command on another connection.
func (s *waitScene) inBackground(n *Node, args ...string) {
	s.background.Go(func() {
		if _, err := n.Command(args...); err != nil {
			s.t.Errorf("%q: %v", args, err)
		}
	})
}

// stall stops some operations of the nodes' disks for waitDelay.
func (s *waitScene) stall(slow slowness, nodes ...*Node) { slow.apply(nodes, waitDelay) }

// cut cuts a node off from the others for waitDelay.
func (s *waitScene) cut(n *Node) {
	time.AfterFunc(waitDelay, s.setLinks(LinkState{Cut: true}, s.links(n.index, s.others(n), true, true)...))
}

// slowColdReads makes all keys cold, and their reads slow.
func (s *waitScene) slowColdReads() {
	for _, n := range s.Members {
		n.makeKeysCold()
	}
	s.stall(slowness{reads: hang}, s.Members...)
}

// coldScript takes simulated time in the log, because it reads a cold key that it has not declared.
const coldScript = "redis.call('incr',KEYS[1]);return#redis.call('get','cold')"

var waitCases = []struct {
	name, wait string
	// atLeader is set if a follower knows only that its client has waited for the leader.
	atLeader bool
	cause    func(s *waitScene)
	report   string // a pattern in LATENCY DOCTOR
}{
	{"cold read", "disk-read", false, func(s *waitScene) {
		s.slowColdReads()
		s.client("GET cold")
	}, `Slowest: GET on "cold" from \S+ "victim"`},
	{"cold read behind a write", "disk-read", true, func(s *waitScene) {
		s.slowColdReads()
		s.client("SET key 1", "GET cold")
	}, `"victim"`},
	{"cold write", "disk-read", true, func(s *waitScene) {
		s.slowColdReads()
		s.client("APPEND cold x")
	}, `APPEND on "cold"`},
	{"slow sync", "log-sync", true, func(s *waitScene) {
		s.stall(slowness{syncs: hang}, s.leader)
		s.client("MULTI", "INCR key", "EXEC")
	}, `EXEC with INCR on "key"`},
	{"slow followers", "quorum", true, func(s *waitScene) {
		s.stall(slowness{syncs: hang}, s.Members[1:]...)
		s.client("SET key 1")
	}, `SET on "key"`},
	{"absent leader", "leader", false, func(s *waitScene) {
		if s.via == s.leader {
			s.transferLeadership(s.Members[1])
			s.await("the leader changes", s.Members[1].IsLeader)
		}
		s.cut(s.via)
		s.client("GET key")
	}, `GET on "key"`},
	{"pause", "write-admission", true, func(s *waitScene) {
		s.on(s.leader, "CLIENT", "PAUSE", strconv.FormatInt(waitDelay.Milliseconds(), 10), "WRITE")
		s.client("SET key 1")
	}, `Held for: pause`},
	{"another client's script", "other-command", true, func(s *waitScene) {
		s.slowColdReads()
		s.inBackground(s.leader, "EVAL", coldScript, "1", "counter")
		time.Sleep(waitDelay / 8)
		s.client("SET key 1")
	}, `Long command: EVAL on "counter" from`},
	{"own script", "execution", true, func(s *waitScene) {
		s.slowColdReads()
		s.client("EVAL " + coldScript + " 1 counter")
	}, `Long command: EVAL on "counter" from \S+ "victim"`},
	{"busy workers", "cpu", true, func(s *waitScene) {
		_, err := s.leader.Command("DEBUG", "POPULATE", "5000") // KEYS of a small database needs no worker
		check(s.t, err)
		s.stall(slowness{syncs: hang}, s.leader)
		for range 64 {
			s.inBackground(s.leader, "DB.CONFIG", "1", "REDELIVER", "yes") // a worker waits for its commit
		}
		time.Sleep(waitDelay / 8)
		s.client("KEYS *")
	}, `Slowest: KEYS from`},
	{"unread replies", "client-output", false, func(s *waitScene) {
		const replies, size = 30, 100_000
		s.client("SETRANGE large "+strconv.Itoa(size-1)+" x", "CONFIG SET maxmemory-clients 100kb")
		time.Sleep(waitDelay)
		conn, err := s.clients.DialContext(s.t.Context(), "tcp", s.via.addr(clientPort))
		check(s.t, err)
		defer func() { _ = conn.Close() }()
		_, err = io.WriteString(conn, strings.Repeat("GET large\r\n", replies))
		check(s.t, err)
		time.Sleep(waitDelay)
		_, err = io.CopyN(io.Discard, conn, replies*size)
		check(s.t, err)
	}, `GET on "large"`},
}

// TestEachWaitIsNamed causes each wait, and finds its name in LATENCY DOCTOR on the client's node, and in the slow log, the events
// and the totals of the node on which the request has waited.
func TestEachWaitIsNamed(t *testing.T) {
	for _, c := range waitCases {
		for via, role := range []string{"leader", "follower"} {
			t.Run(c.name+"/"+role, func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					s := newWaitScene(t, via)
					c.cause(s)
					s.background.Wait()
					time.Sleep(waitDelay)

					report := s.client("LATENCY DOCTOR")
					for _, pattern := range []string{`\(` + c.wait + ` (100|[5-9]\d)%`, `Remedies.* ` + c.wait + `: `, c.report} {
						if !regexp.MustCompile(pattern).MatchString(report) {
							t.Errorf("LATENCY DOCTOR lacks %s:\n%s", pattern, report)
						}
					}
					if c.atLeader && s.via != s.leader {
						checkWaitIsRecorded(t, s.via, "leader", "usec")
						checkWaitIsRecorded(t, s.leader, c.wait, "forwarded_usec")
					} else {
						checkWaitIsRecorded(t, s.via, c.wait, "usec")
					}
				})
			})
		}
	}
}

func newWaitScene(t *testing.T, via int) *waitScene {
	r := newRegion(t, 3, 1, "--slowlog-log-slower-than", "100000", "--latency-monitor-threshold", "100")
	r.start()
	s := &waitScene{region: r, leader: r.Members[0], via: r.Members[via], client: r.Members[via].session(t)}
	s.client("CLIENT SETNAME victim", "SET cold "+strings.Repeat("x", 1000))
	check(t, awaitSameData(r.Members))
	for _, n := range r.Members {
		n.session(t)("SLOWLOG RESET", "LATENCY RESET", "CONFIG RESETSTAT")
	}
	return s
}

func checkWaitIsRecorded(t *testing.T, n *Node, wait, total string) {
	t.Helper()
	line := n.info("waitstat_" + wait)
	if !regexp.MustCompile(`\b` + total + `=[1-4]\d{5}\b`).MatchString(line) {
		t.Errorf("%s has %s for %s, want about %v in %s", n.name(), line, wait, waitDelay, total)
	}
	logged, event := "... (waited for "+wait+")", wait
	if wait == "execution" {
		logged, event = "EVAL", "command"
	}
	do := n.session(t)
	if log := do("SLOWLOG GET -1"); !strings.Contains(log, logged) {
		t.Errorf("the slow log of %s lacks %q: %s", n.name(), logged, log)
	}
	if do("LATENCY HISTORY "+event) == "" {
		t.Errorf("%s lacks the event %s: %s", n.name(), event, do("LATENCY LATEST"))
	}
}

// TestExpectedWaitsAreNotSlow checks that neither a distant quorum nor blocking commands leave entries, while a pause of the
// followers does.
func TestExpectedWaitsAreNotSlow(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.Net.baseDelay = 15 * time.Millisecond
		r.start()
		leader := r.leader()
		for _, n := range r.Members[:2] {
			do := n.session(t)
			work := func() {
				for range 20 {
					do("INCR key")
					do("GET key")
				}
			}
			work()
			do("SLOWLOG RESET", "LATENCY RESET")
			work()
			do("BLPOP jobs 1", "GET key")
			do("INCR key", "WAIT 5 1000", "INCR key")
			do("XREAD BLOCK 1000 STREAMS events $")
			wantText(t, "the slow log of "+n.name(), do("SLOWLOG GET"), "")
			if report := do("LATENCY DOCTOR"); !strings.HasPrefix(report, "No slow requests") {
				t.Errorf("%s reports: %s", n.name(), report)
			}
		}
		do := leader.session(t)
		(&waitScene{region: r}).cut(leader)
		if log := do("GET key", "SLOWLOG GET"); !strings.Contains(log, "GET key ... (waited for quorum)") {
			t.Errorf("after a pause of the followers, the slow log has %q", log)
		}
	})
}
