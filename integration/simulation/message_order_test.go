package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// newsReader collects the messages of the channel news.
type newsReader struct {
	conn  *strictConn
	texts chan []string
}

func (r *region) dialStrict(n *Node, name string) *strictConn {
	conn, err := r.Dial(n.index)
	check(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	return &strictConn{conn.(*nodes.Conn), r.t, name + "@" + n.name()}
}

func (r *region) readNews(on ...*Node) (readers []newsReader) {
	for _, n := range on {
		reader := newsReader{r.dialStrict(n, "subscriber"), make(chan []string, 1)}
		reader.conn.do("SUBSCRIBE news")
		check(r.t, reader.conn.Send(time.Hour, []string{"PING"})) // for the deadline
		go reader.run()
		readers = append(readers, reader)
	}
	time.Sleep(1500 * time.Millisecond) // all nodes learn of the subscriptions
	return readers
}

func (s newsReader) run() {
	var texts []string
	for {
		reply, err := s.conn.Receive()
		if err != nil {
			s.texts <- texts
			return
		}
		if reply.Elements[0].Text == "message" {
			texts = append(texts, reply.Elements[2].Text)
		}
	}
}

// stop returns the messages so far.
func (s newsReader) stop() []string {
	_ = s.conn.Close()
	return <-s.texts
}

func expectNews(t *testing.T, readers []newsReader, want string) {
	t.Helper()
	for _, s := range readers {
		if got := strings.Join(s.stop(), " "); got != want {
			t.Errorf("%s got the messages %q, want %q", s.conn.name, got, want)
		}
	}
}

// publishingRequest publishes TEXT. If it is logged, its last reply is the version, which gives its position in the log.
type publishingRequest struct {
	pipeline       string
	replies        int
	logged, writes bool
}

var publishingRequests = []publishingRequest{
	{"EVAL redis.call('PUBLISH','news',ARGV[1])_return_redis.call('INCR',KEYS[1]) 1 version TEXT", 1, true, true},
	{"PUBLISH news TEXT", 1, false, false},
	{"MULTI; PUBLISH news TEXT; INCR version; EXEC", 5, true, true},
	{"MULTI; PUBLISH news TEXT; EXEC", 3, false, false},
	{"MULTI; PUBLISH news TEXT; GET version; EXEC", 5, true, false},
	{"INCR visits; PUBLISH news TEXT", 2, false, false},
	{"MULTI; SELECT 0; PUBLISH news TEXT; INCR version; EXEC", 7, true, true},
}

// sentMessage describes a message whose request has succeeded.
type sentMessage struct {
	publisher   string
	number      int // among those of the publisher
	logPosition int // 0 if it is not logged
}

// publishers send pipelines of publishingRequests, and accept no error.
type publishers struct {
	stopped atomic.Bool
	running sync.WaitGroup
	mu      sync.Mutex
	sent    map[string]sentMessage
}

func (r *region) startPublishers(on []*Node) *publishers {
	p := &publishers{sent: map[string]sentMessage{}}
	for _, n := range on {
		for i := range 4 {
			c := r.dialStrict(n, fmt.Sprint("publisher", i))
			requests := publishingRequests[:len(publishingRequests)-min(i, 1)] // the last one stops its connection
			p.running.Go(func() { p.run(c, requests) })
		}
	}
	return p
}

func (p *publishers) run(c *strictConn, requests []publishingRequest) {
	for first := 0; !p.stopped.Load(); first += len(requests) {
		text := func(i int) string { return fmt.Sprint(c.name, ":", first+i) }
		var pipeline []string
		for i, request := range requests {
			pipeline = append(pipeline, strings.Replace(request.pipeline, "TEXT", text(i), 1))
		}
		replies, ok := c.do(strings.Join(pipeline, ";"))
		if !ok {
			return
		}
		p.mu.Lock()
		for i, request := range requests {
			p.sent[text(i)] = sentMessage{c.name, first + i, request.logPosition(replies[request.replies-1])}
			replies = replies[request.replies:]
		}
		p.mu.Unlock()
		time.Sleep(time.Duration(first%5) * time.Millisecond)
	}
}

func (r publishingRequest) logPosition(lastReply string) int {
	version, _ := strconv.Atoi(lastReply)
	switch {
	case r.writes:
		return 2 * version
	case r.logged:
		return 2*version + 1
	}
	return 0
}

// check checks a subscriber's messages. After a failure, unlogged ones may be missing or misplaced.
func (p *publishers) check(texts []string, afterFailure bool) error {
	missing, latest, latestLogged := maps.Clone(p.sent), map[string]string{}, ""
	for _, text := range texts {
		m, isNew := missing[text]
		delete(missing, text)
		switch {
		case !isNew:
			return fmt.Errorf("%s is repeated, or its request has failed", text)
		case afterFailure && m.logPosition == 0:
			continue
		case m.number < p.sent[latest[m.publisher]].number:
			return fmt.Errorf("%s follows %s", text, latest[m.publisher])
		case m.logPosition == 0:
		case m.logPosition < p.sent[latestLogged].logPosition:
			return fmt.Errorf("%s follows %s, which was logged after it", text, latestLogged)
		default:
			latestLogged = text
		}
		latest[m.publisher] = text
	}
	for text, m := range missing {
		if !afterFailure || m.logPosition != 0 {
			return fmt.Errorf("%s is missing", text)
		}
	}
	return nil
}

// resetLinks resets the connections of a node to all others.
func (r *region) resetLinks(n *Node) {
	for _, other := range r.withoutNode(n) {
		r.Net.resetConnections(other.ip, n.ip)
	}
}

func TestMessagesKeepTheOrderOfTheLog(t *testing.T) {
	for _, c := range []struct {
		name                  string
		nodes, rounds         int
		isFailure, leaderDies bool
		fault                 func(r *region, leader *Node)
	}{
		{"busy loops", 4, 2, false, false, func(r *region, _ *Node) {}},
		{"transfers", 3, 4, false, false, func(r *region, leader *Node) {
			for _, n := range r.Members { // an election must take longer than the slowest unlogged message
				r.setLinks(LinkState{Delay: time.Millisecond}, r.links(n.index, r.others(n), true, false)...)
			}
			r.transferLeadership(r.withoutNode(leader)[0])
		}},
		{"killed leader", 4, 1, true, true, func(r *region, leader *Node) {
			leader.Kill()
			r.awaitNextLeader(leader)
		}},
		{"frozen leader", 3, 2, true, false, (*region).freeze},
		{"reset links", 3, 2, true, false, (*region).resetLinks},
		{"frozen leader whose links are reset", 3, 1, true, false, func(r *region, leader *Node) {
			reconnect := r.cutOff(leader)
			r.awaitNextLeader(leader)
			time.Sleep(100 * time.Millisecond)
			r.resetLinks(leader)
			reconnect()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, c.nodes, 1, "--replace-after", "0")
				if c.name == "busy loops" {
					r.latency.busyOneIn = 30
				}
				r.start()
				on := r.Members
				if c.leaderDies {
					on = r.withoutNode(r.awaitNextLeader(nil))
				}
				readers := r.readNews(on...)
				p := r.startPublishers(on)
				time.Sleep(50 * time.Millisecond)
				for range c.rounds {
					c.fault(r, r.awaitNextLeader(nil))
					time.Sleep(250 * time.Millisecond)
				}
				p.stopped.Store(true)
				p.running.Wait()
				time.Sleep(2 * time.Second)
				t.Logf("%d messages", len(p.sent))
				for _, s := range readers {
					if err := p.check(s.stop(), c.isFailure); err != nil {
						t.Errorf("%s: %v", s.conn.name, err)
					}
				}
			})
		})
	}
}

// No message waits for the reply to an earlier read, so none is overtaken, or lost if the leader fails during that read.
func TestMessagesDoNotWaitForASlowRead(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		leader := r.leader()
		readers := r.readNews(r.withoutNode(leader)...)
		slow, quick := r.dialStrict(leader, "slow"), r.dialStrict(leader, "quick")
		quick.do("SET cold " + strings.Repeat("x", 1000) + "; SAVE; DEBUG RELOAD")
		leader.disk.readLatency.Store(int64(1800 * time.Millisecond)) // after 2 s, the disk would count as stalled
		var pipeline [][]string
		for line := range strings.SplitSeq("INCR n; GET cold; PUBLISH news 1; MULTI; INCR n; PUBLISH news 2; EXEC; PUBLISH news 3", ";") {
			pipeline = append(pipeline, strings.Fields(line))
		}
		if replies, _ := slow.Do(1500*time.Millisecond, pipeline...); len(replies) != 1 {
			t.Errorf("got %d replies, want only the one before the slow read", len(replies))
		}
		quick.do("MULTI; INCR n; PUBLISH news 4; EXEC")
		leader.disk.readLatency.Store(0)
		leader.Kill()
		r.awaitNextLeader(leader)
		time.Sleep(time.Second)
		expectNews(t, readers, "1 2 3 4")
	})
}

// A deposed leader forwards its own clients' calls, and the PUBLISH commands between them.
func TestMessagesFollowRefusedCalls(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		leader := r.leader()
		readers := r.readNews(r.Members...)
		c := r.dialStrict(leader, "publisher")
		time.AfterFunc(2*time.Second, r.cutOff(leader))
		c.do("INCR n; PUBLISH news 1; MULTI; PUBLISH news 2; EXEC; MULTI; INCR n; PUBLISH news 3; EXEC; PUBLISH news 4")
		time.Sleep(time.Second)
		expectNews(t, readers, "1 2 3 4")
	})
}

// The leader runs a pipeline, and fails before any of its replies has reached the client's node.
func TestPublishingTransactionsHaveAKnownOutcome(t *testing.T) {
	const messages = "PUBLISH news 1; PUBLISH news 2"
	for _, c := range []struct{ name, before, pipeline, lastReplies string }{
		{"only messages", "PING", "INCR n; MULTI; " + messages + "; EXEC; INCR n", "QUEUED 1 1 7"},
		{"read", "PING", "INCR n; MULTI; GET n; " + messages + "; EXEC; INCR n", "QUEUED 6 1 1 7"},
		{"watched key", "WATCH n", "MULTI; " + messages + "; EXEC", "QUEUED 1 1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r := newRegion(t, 3, 1, "--replace-after", "0")
				r.start()
				leader := r.leader()
				followers := r.withoutNode(leader)
				readers := r.readNews(followers[1])
				client := r.dialStrict(followers[0], "publisher")
				client.do("SET n 5; " + c.before)
				reconnect := r.setLinks(LinkState{Cut: true}, [2]string{leader.ip, followers[0].ip})
				var fault sync.WaitGroup
				fault.Go(func() {
					time.Sleep(100 * time.Millisecond)
					leader.Kill()
					reconnect()
				})
				replies, _ := client.do(c.pipeline)
				fault.Wait()
				if got := strings.Join(replies, " "); !strings.HasSuffix(got, c.lastReplies) {
					t.Errorf("got the replies %q, want them to end with %q", got, c.lastReplies)
				}
				time.Sleep(time.Second)
				expectNews(t, readers, "1 2")
			})
		})
	}
}

// In cluster mode, the shards of one node commit independently.
func TestMessagesOfSeveralShardsKeepTheirConnectionsOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 2, "--cluster-enabled", "yes")
		r.start()
		readers := r.readNews(r.Members...)
		var pipeline, want []string
		for i := range 24 { // the keys a and b are on different shards
			names := strings.NewReplacer("TEXT", strconv.Itoa(i), "version", string("ab"[i/2%2]))
			pipeline = append(pipeline, names.Replace(publishingRequests[i%5].pipeline))
			want = append(want, strconv.Itoa(i))
		}
		r.dialStrict(r.Members[0], "publisher").do(strings.Join(pipeline, ";"))
		time.Sleep(time.Second)
		expectNews(t, readers, strings.Join(want, " "))
	})
}

// A follower keeps the messages that its subscribers still await, although its leader seems to have had the time to send them.
func TestMessagesOutliveAStalledRelay(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0")
		r.start()
		leader := r.leader()
		time.Sleep(2 * time.Second)
		r.Net.mu.Lock()
		others := maps.Clone(r.Net.conns)
		r.Net.mu.Unlock()
		readers := r.readNews(r.withoutNode(leader)...)
		r.Net.mu.Lock()
		for c := range r.Net.conns {
			if _, isOld := others[c]; !isOld && c.dialed && c.peerHost == leader.ip {
				c.in.segments = slices.Insert(c.in.segments, 0, segment{arrives: time.Now().Add(time.Hour)})
			}
		}
		r.Net.mu.Unlock()

		r.dialStrict(leader, "publisher").do("PUBLISH news lost; MULTI; INCR n; PUBLISH news logged; EXEC")
		time.Sleep(3 * time.Second)
		leader.Kill()
		r.awaitNextLeader(leader)
		time.Sleep(time.Second)
		expectNews(t, readers, "logged")
	})
}
