package simulation

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// busyClients keeps commands of every kind in flight on some nodes. Each client knows every reply in advance, and keeps one
// connection, so an error, a lost or repeated command, and a closed connection all fail the test.
type busyClients struct {
	r        *region
	stopped  atomic.Bool // producers stop
	drained  atomic.Bool // consumers stop
	relaxed  atomic.Bool // producers pause for longer
	writers  sync.WaitGroup
	readers  sync.WaitGroup
	mu       sync.Mutex
	produced map[string]bool  // jobs and messages
	consumed []map[string]int // first the jobs, and then each subscriber's messages
}

// busyTimeout exceeds every pause in these tests.
const busyTimeout = 30 * time.Second

// strictConn is a connection whose failure fails the test.
type strictConn struct {
	*nodes.Conn
	t    *testing.T
	name string
}

func (b *busyClients) dial(n *Node, name string) *strictConn {
	conn, err := b.r.Dial(n.index)
	check(b.r.t, err)
	return &strictConn{conn.(*nodes.Conn), b.r.t, name + "@" + n.name()}
}

// do sends a pipeline whose commands are separated by semicolons, and arguments by spaces; in a script, _ stands for a space. It
// returns the flattened replies. ok is false after a failure.
func (c *strictConn) do(pipeline string) (replies []string, ok bool) {
	list, err := c.Do(busyTimeout, parsePipeline(pipeline)...)
	if at := slices.IndexFunc(list, nodes.Reply.IsError); at >= 0 {
		err = replyError(list[at].Text)
	}
	if err != nil {
		c.t.Errorf("%s: %s: %v", c.name, pipeline, err)
		return nil, false
	}
	return appendTexts(nil, list...), true
}

func appendTexts(texts []string, replies ...nodes.Reply) []string {
	for _, r := range replies {
		if r.Elements != nil {
			texts = appendTexts(texts, r.Elements...)
		} else if !r.Nil {
			texts = append(texts, r.Text)
		}
	}
	return texts
}

// busySteps are pipelines and their replies. KEY is the client's own key, OLD the number of its earlier steps, and NEW the
// next one. A reply of * is not checked. Each JOB must reach one consumer, and each MESSAGE every subscriber once.
var busySteps = []struct{ name, pipeline, replies string }{
	{"command", "INCR KEY", "NEW"},
	{"pipeline", "SETNX KEY 0; GET KEY; INCR KEY; GET KEY; SET KEY:copy NEW", "* OLD NEW NEW OK"},
	{"read-first", "GET KEY; EXISTS KEY; INCR KEY", "OLD 1 NEW"},
	{"unlogged-script", "EVAL return_redis.call('GET',KEYS[1]) 1 KEY; INCR KEY", "OLD NEW"},
	{"transaction", "MULTI; GET KEY; INCR KEY; PUBLISH news MESSAGE; EXEC", "OK QUEUED QUEUED QUEUED OLD NEW *"},
	{"script", "EVAL redis.call('PUBLISH','news',ARGV[1])_return_redis.call('INCR',KEYS[1]) 1 KEY MESSAGE", "NEW"},
	{"publish", "INCR KEY; PUBLISH news MESSAGE", "NEW *"},
	{"lock", "SET KEY:lock NEW NX; GETDEL KEY:lock", "OK NEW"},
	{"list", "LPUSH list JOB", "*"},
	{"zset", "ZADD zset 1 JOB", "1"},
	{"stream", "XADD stream * job JOB", "*"},
}

var busyConsumers = []string{"BRPOP list 0.5", "BZPOPMIN zset 0.5", "XREADGROUP GROUP g c COUNT 1 BLOCK 500 STREAMS stream >"}

// startBusyClients starts clients on the given nodes.
func (r *region) startBusyClients(on ...*Node) *busyClients {
	b := &busyClients{r: r, produced: map[string]bool{}, consumed: []map[string]int{{}}}
	r.expect("OK", "XGROUP", "CREATE", "stream", "g", "0", "MKSTREAM")
	for _, n := range on {
		b.subscribe(b.dial(n, "subscriber"))
	}
	for _, n := range on {
		for _, step := range busySteps {
			c := b.dial(n, step.name)
			b.writers.Go(func() { b.write(c, step.pipeline, step.replies) })
		}
		for _, command := range busyConsumers {
			c := b.dial(n, "consumer")
			b.readers.Go(func() { b.consume(c, command) })
		}
	}
	time.Sleep(100 * time.Millisecond)
	return b
}

func (b *busyClients) write(c *strictConn, pipeline, replies string) {
	defer c.Close()
	_, ok := c.do("SET {" + c.name + "} 0")
	for i := 0; ok && !b.stopped.Load(); i++ {
		job, message := fmt.Sprint("job:", c.name, i), fmt.Sprint("message:", c.name, i)
		names := strings.NewReplacer("KEYS", "KEYS", "KEY", "{"+c.name+"}", "OLD", strconv.Itoa(i), "NEW", strconv.Itoa(i+1), "JOB", job, "MESSAGE", message)
		var got []string
		if got, ok = c.do(names.Replace(pipeline)); !ok {
			return
		}
		want := strings.Fields(names.Replace(replies))
		if ok = slices.EqualFunc(got, want, func(got, want string) bool { return want == "*" || got == want }); !ok {
			c.t.Errorf("%s: got %q, want %q", c.name, got, want)
		}
		b.mu.Lock()
		if strings.Contains(pipeline, "JOB") {
			b.produced[job] = true
		} else if strings.Contains(pipeline, "MESSAGE") {
			b.produced[message] = true
		}
		b.mu.Unlock()
		time.Sleep(time.Duration(1+i%3) * time.Millisecond)
		if b.relaxed.Load() {
			time.Sleep(40 * time.Millisecond)
		}
	}
}

func (b *busyClients) consume(c *strictConn, command string) {
	defer c.Close()
	for {
		last := b.drained.Load()
		texts, ok := c.do(command)
		if !ok || last && len(texts) == 0 {
			return
		}
		b.count(0, texts)
	}
}

func (b *busyClients) subscribe(c *strictConn) {
	c.do("SUBSCRIBE news")
	check(c.t, c.Send(time.Hour, []string{"PING"})) // for the deadline
	b.mu.Lock()
	index := len(b.consumed)
	b.consumed = append(b.consumed, map[string]int{})
	b.mu.Unlock()
	b.readers.Go(func() {
		defer c.Close()
		for {
			reply, err := c.Receive()
			if err != nil {
				c.t.Errorf("%s: %v", c.name, err)
				return
			}
			texts := appendTexts(nil, reply)
			if slices.Contains(texts, "last") {
				return
			}
			b.count(index, texts)
		}
	})
}

func (b *busyClients) count(index int, texts []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, text := range texts {
		if strings.HasPrefix(text, "job:") || strings.HasPrefix(text, "message:") {
			b.consumed[index][text]++
		}
	}
}

// stop stops the clients, and checks the jobs and messages.
func (b *busyClients) stop(through *Node) {
	b.stopped.Store(true)
	b.writers.Wait()
	b.drained.Store(true)
	time.Sleep(2 * time.Second) // for messages that a relay has missed
	c := b.dial(through, "control")
	defer c.Close()
	c.do("PUBLISH news last")
	b.readers.Wait()
	for name := range b.produced {
		consumers := b.consumed[:1]
		if strings.HasPrefix(name, "message:") {
			consumers = b.consumed[1:]
		}
		for i, counts := range consumers {
			// A message outside the log is lost if the leader answers, and then fails to relay it.
			if n := counts[name]; n > 1 || n == 0 && !strings.HasPrefix(name, "message:publish") {
				b.r.t.Errorf("consumer %d has received %s %d times", i, name, n)
			}
		}
	}
}

// sumInfo adds up a field of INFO.
func sumInfo(on []*Node, field string) (sum int) {
	for _, n := range on {
		count, _ := strconv.Atoi(n.info(field))
		sum += count
	}
	return sum
}

// awaitNextLeader waits until a node other than former, which may be nil, leads the shard of database 0.
func (r *region) awaitNextLeader(former *Node) (next *Node) {
	r.await("another node leads", func() bool {
		next = r.leaderOtherThan(former)
		return next != nil
	})
	return next
}

// freeze cuts a node off until another leads. Its connections then deliver what they have held, as after SIGCONT.
func (r *region) freeze(n *Node) {
	undo := r.setLinks(LinkState{Cut: true}, r.links(n.index, r.others(n), true, true)...)
	r.awaitNextLeader(n)
	time.Sleep(100 * time.Millisecond)
	undo()
}

// withoutNode returns the members except one.
func (r *region) withoutNode(omitted *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(r.Members), func(n *Node) bool { return n == omitted })
}

func TestCallsRunExactlyOnce(t *testing.T) {
	const settleTime = 150 * time.Millisecond
	for _, c := range []struct {
		name       string
		nodes      int
		rounds     int
		leaderDies bool // it has no clients then
		fault      func(*region, *busyClients)
	}{
		{"killed leader", 3, 1, true, func(r *region, _ *busyClients) { r.awaitNextLeader(nil).Kill() }},
		{"frozen leader", 3, 3, false, func(r *region, _ *busyClients) { r.freeze(r.awaitNextLeader(nil)) }},
		{"reset links", 3, 3, false, func(r *region, _ *busyClients) { r.resetLinks(r.awaitNextLeader(nil)) }},
		{"two failovers in a row", 3, 1, false, func(r *region, _ *busyClients) {
			r.freeze(r.awaitNextLeader(nil))
			time.Sleep(20 * time.Millisecond)
			r.freeze(r.awaitNextLeader(nil))
		}},
		{"transfer", 3, 2, false, func(r *region, _ *busyClients) { r.transferLeadership(r.withoutNode(r.awaitNextLeader(nil))[0]) }},
		{"move of the database", 3, 1, false, func(r *region, b *busyClients) {
			b.relaxed.Store(true)
			r.call(http.MethodPost, "/v1/placement/move", admin.MoveDatabasesRequest{PlacementRequest: admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}}, nil)
			r.await("the database has moved", func() bool { return r.info("placement_shards") == "2" && r.status().Reshard == nil })
			b.relaxed.Store(false)
			time.Sleep(settleTime)
			r.freeze(r.awaitNextLeader(nil))
		}},
		{"killed leader, and a node without a replica", 4, 1, true, func(r *region, _ *busyClients) { r.awaitNextLeader(nil).Kill() }},
		{"frozen leader, and a node without a replica", 4, 2, false, func(r *region, _ *busyClients) { r.freeze(r.awaitNextLeader(nil)) }},
	} {
		for _, leases := range long.Or([]string{"no", "yes"}, []string{"no"}) {
			t.Run(c.name+", leases "+leases, func(t *testing.T) {
				simulate(t, func(t *testing.T) {
					r := newRegion(t, c.nodes, 1, "--replace-after", "0", "--follower-leases", leases)
					r.start()
					on := r.Members
					if c.leaderDies {
						on = r.withoutNode(r.awaitNextLeader(nil))
					}
					b := r.startBusyClients(on...)
					for range c.rounds {
						leader := r.awaitNextLeader(nil)
						c.fault(r, b)
						if !leader.up {
							r.awaitNextLeader(leader)
						}
						time.Sleep(settleTime)
					}
					b.stop(on[0])
					recovered, resent := sumInfo(on, "larder_recovered_calls"), sumInfo(on, "larder_resent_calls")
					t.Logf("%d jobs and messages; %d recovered calls, %d resent ones", len(b.produced), recovered, resent)
					if recovered+resent == 0 && c.name != "transfer" {
						t.Error("no call was in flight during a fault")
					}
					// A new term extends the retention of messages, and the leadership may just have returned to the preferred node.
					time.Sleep(3 * time.Second)
					if kept := sumInfo(on, "larder_kept_reply_bytes"); kept != 0 {
						t.Errorf("the idle nodes keep %d bytes", kept)
					}
				})
			})
		}
	}
}

// A node that is cut off closes the connection in place of an unknown outcome if the database has REDELIVER yes. Other clients get an
// error, even if they have popped before.
func TestUnknownOutcome(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1, "--replace-after", "0", "--db-config", "1 redeliver yes")
		r.start()
		leader := r.leader()
		follower := r.withoutNode(leader)[0]
		var clients sync.WaitGroup
		cut := make(chan struct{})
		for n, want := range map[*Node]string{leader: "[PONG INDETERMINATE PONG] <nil>", follower: "[PONG] EOF"} {
			conn, err := r.Dial(n.index)
			check(t, err)
			first := []string{"BRPOP", "jobs", "0.01"}
			if n == follower {
				first = []string{"SELECT", "1"}
			}
			_, err = conn.Do(busyTimeout, first, []string{"INCR", "k"})
			check(t, err)
			clients.Go(func() {
				defer conn.Close()
				<-cut
				replies, err := conn.Do(busyTimeout, []string{"PING"}, []string{"INCR", "k"}, []string{"PING"})
				var codes []string
				for _, text := range appendTexts(nil, replies...) {
					codes = append(codes, strings.Fields(text)[0])
				}
				if got := fmt.Sprint(codes, " ", err); got != want {
					t.Errorf("%s: got %s, want %s", n.name(), got, want)
				}
			})
		}
		time.Sleep(time.Second)
		undo := r.setLinks(LinkState{Cut: true}, append(r.links(leader.index, r.others(leader), true, true), r.links(follower.index, r.others(follower), true, true)...)...)
		close(cut)
		clients.Wait()
		undo()
		check(t, r.AwaitHealthy())
		if got := sumInfo(r.Members, "larder_unknown_outcomes"); got != 2 {
			t.Errorf("the nodes count %d unknown outcomes, want 2", got)
		}
	})
}
