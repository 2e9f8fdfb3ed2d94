package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// These tests lose the leader's replies to a node, while the leader still commits that node's writes.

// longList is the length of a list that Apply does not read whole. Each element has 1 KB.
const longList = 300

// overtakenReads are pipelines in which a read precedes a write that destroys its result. @ stands for a prefix of the pipeline's own keys:
// the long list @list, the string @text of 1 KB, and the stream @stream.
var overtakenReads = map[string]string{
	"quick read":                     "INCR @n; GET @text; DEL @text",
	"long read":                      "INCR @n; LRANGE @list 0 -1; DEL @list",
	"long read first":                "LRANGE @list 0 -1; DEL @list",
	"long transaction":               "INCR @n; MULTI; LRANGE @list 0 -1; GET @text; EXEC; DEL @list",
	"transaction with SELECT":        "MULTI; SELECT 0; GET @text; EXEC; DEL @text",
	"logged transaction":             "INCR @n; GET @text; MULTI; DUMP @text; EXEC; DEL @text",
	"DUMP":                           "INCR @n; DUMP @text; DEL @text",
	"DUMP first":                     "DUMP @text; DEL @text",
	"KEYS":                           "INCR @n; KEYS @text*; DEL @text",
	"script":                         "INCR @n; EVAL_RO return(redis.call('GET',KEYS[1])) 1 @text; DEL @text",
	"long script":                    "INCR @n; EVAL_RO return(#redis.call('LRANGE',KEYS[1],0,-1)) 1 @list; DEL @list",
	"script with no-writes":          `INCR @n; EVAL "#!lua flags=no-writes\nreturn redis.call('GET',KEYS[1])" 1 @text; DEL @text`,
	"script that only reads":         "EVAL return(redis.call('GETRANGE',KEYS[1],0,-1)) 1 @text; DEL @text",
	"script in a transaction":        "INCR @n; MULTI; EVAL_RO return(redis.call('GET',KEYS[1])) 1 @text; EXEC; DEL @text",
	"script that exceeds a tag":      "INCR @n; EVAL_RO return(redis.call('GET',KEYS[1])) 1 @text " + strings.Repeat("x", 40_000) + "; DEL @text",
	"read that exceeds a tag":        "INCR @n; MGET @text " + strings.Repeat("x", 40_000) + "; DEL @text",
	"script that yields":             `LRANGE @list 0 -1; EVAL "for i = 1, 2e7 do end return 1" 0; DEL @list`,
	"XREAD BLOCK":                    "XREAD BLOCK 0 STREAMS @stream 0; DEL @stream",
	"CACHE.FETCH WAIT":               "INCR @n; CACHE.FETCH @text WAIT 100; DEL @text",
	"WATCH":                          "WATCH @text; DEL @text; UNWATCH",
	"read before an unchanged write": "TOUCH @text; DEL @none; MULTI; DEL @text; EXEC",
	"many unchanged writes":          "TOUCH @text; " + strings.Repeat("SETNX @text v; ", 200) + "DEL @text",
	"read before a blocking pop":     "DUMP @text; BLPOP @list 0",
}

// pipelineClient is a connection with keys of its own.
type pipelineClient struct {
	*nodes.Conn
	t      *testing.T
	prefix string
}

func (r *region) newPipelineClient(n *Node, prefix string) *pipelineClient {
	conn, err := r.Dial(n.index)
	check(r.t, err)
	r.t.Cleanup(func() { _ = conn.Close() })
	return &pipelineClient{conn.(*nodes.Conn), r.t, prefix}
}

// do returns the flattened replies to a pipeline, followed by the error of the connection, if any.
func (c *pipelineClient) do(pipeline string) (texts []string) {
	var commands [][]string
	for line := range strings.SplitSeq(strings.ReplaceAll(pipeline, "@", c.prefix), "; ") {
		commands = append(commands, redistest.Words(c.t, line))
	}
	replies, err := c.Do(busyTimeout, commands...)
	for _, reply := range replies {
		texts = append(texts, flatten(reply))
	}
	if err != nil {
		texts = append(texts, err.Error())
	}
	return texts
}

func (c *pipelineClient) createKeys() {
	text := " " + strings.Repeat("x", 1000)
	c.do("DEL @n @list @stream; SET @text" + text + "; XADD @stream 1 f" + text + "; RPUSH @list" + strings.Repeat(text, longList))
}

// rehearse returns a function that sends the pipeline, and expects the replies that it has got without a fault.
func (c *pipelineClient) rehearse(name, pipeline string) func() {
	c.createKeys()
	want := c.do(pipeline)
	if i := slices.IndexFunc(want, func(text string) bool { return strings.HasPrefix(text, "ERR") }); i >= 0 {
		c.t.Errorf("%s: %s", name, want[i])
	}
	c.createKeys()
	return func() {
		if got := c.do(pipeline); !slices.Equal(got, want) {
			c.t.Errorf("%s: got %.40q, want %.40q", name, got, want)
		}
	}
}

// whileRepliesAreHeld runs the clients of a node while its input from the leader is in the given state, which ends with the fault.
func (r *region) whileRepliesAreHeld(n *Node, state LinkState, fault func(leader *Node), clients ...func()) {
	time.Sleep(time.Second) // earlier replies arrive
	leader := r.awaitNextLeader(nil)
	undo := r.setLinks(state, [2]string{leader.ip, n.ip})
	var running sync.WaitGroup
	for _, client := range clients {
		running.Go(client)
	}
	time.Sleep(150 * time.Millisecond)
	fault(leader)
	undo()
	running.Wait()
}

// loseReplies kills the leader before the clients of a node have got any of its replies.
func (r *region) loseReplies(n *Node, clients ...func()) {
	r.whileRepliesAreHeld(n, LinkState{Cut: true}, r.killAndReset(n), clients...)
}

// killAndReset returns a fault that kills the leader, and drops its data in flight to a node.
func (r *region) killAndReset(n *Node) func(leader *Node) {
	return func(leader *Node) {
		r.Net.resetConnections(leader.ip, n.ip)
		leader.Kill()
	}
}

// startForwarder starts a cluster, and returns a node that does not lead. That is no voter if there is such a node.
func startForwarder(t *testing.T, count, voters int, directives ...string) (*region, *Node) {
	r := newRegion(t, count, 1, append(directives, "--replace-after", "0", "--follower-reads", "no")...)
	r.voters = voters
	r.start()
	others := r.withoutNode(r.awaitNextLeader(nil))
	voting, _ := r.roles()
	return r, others[max(slices.IndexFunc(others, func(n *Node) bool { return !slices.Contains(voting, n) }), 0)]
}

func TestOvertakenReadsSurviveTheLeader(t *testing.T) {
	for name, c := range map[string]struct {
		nodes, voters, readers int
		cold                   bool
	}{
		"three voters": {3, 3, 0, false},
		"cold keys":    {3, 3, 0, true},
		"five voters":  {5, 5, 0, false},
		"read replica": {4, 3, 1, false},
		"no replica":   {4, 3, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, n := startForwarder(t, c.nodes, c.voters, "--read-replicas", strconv.Itoa(c.readers))
				r.await("the read replicas exist", func() bool { _, readers := r.roles(); return len(readers) == c.readers })
				var clients []func()
				for name, pipeline := range overtakenReads {
					clients = append(clients, r.newPipelineClient(n, fmt.Sprint(len(clients), ":")).rehearse(name, pipeline))
				}
				if c.cold {
					r.broadcast("DEBUG", "RELOAD")
				}
				for _, witness := range r.withoutNode(r.awaitNextLeader(nil)) { // the log reaches them first
					defer r.setLinks(LinkState{Delay: 30 * time.Millisecond}, [2]string{n.ip, witness.ip})()
				}
				r.loseReplies(n, clients...)
				if recovered := sumInfo([]*Node{n}, "larder_recovered_calls"); recovered < len(clients) {
					t.Errorf("the log has answered %d calls, want at least %d", recovered, len(clients))
				}
				r.await("no reply is kept", func() bool { return sumInfo(r.Members, "larder_kept_reply_bytes") == 0 })
			})
		})
	}
}

func TestOvertakenRepliesMayExceedTheHeap(t *testing.T) {
	long.Costly(t, "keeps 20 MB of replies")
	for _, count := range []int{3, 4} {
		simulate(t, func(t *testing.T) {
			r, n := startForwarder(t, count, 3)
			var clients []func()
			for i := range 4 { // 5 MB each
				pipeline := "INCR @n" + strings.Repeat("; LRANGE @list 0 99; LPOP @list", 50)
				clients = append(clients, r.newPipelineClient(n, fmt.Sprint(i, ":")).rehearse(fmt.Sprint(count, " nodes"), pipeline))
			}
			r.loseReplies(n, clients...)
		})
	}
}

func TestInterruptedReplyIsReplaced(t *testing.T) {
	for _, pipeline := range []string{"LRANGE @list 0 -1; DEL @list", "LRANGE @list 0 -1"} {
		simulate(t, func(t *testing.T) {
			r, n := startForwarder(t, 4, 3)
			client := r.newPipelineClient(n, "").rehearse(pipeline, pipeline)
			r.whileRepliesAreHeld(n, LinkState{Rate: 1 << 20}, r.killAndReset(n), client)
		})
	}
}

// The client has received a part of this reply when the leader fails, and gets the rest from the witness's spool.
func TestHugeReplyOfAWriteIsCompleted(t *testing.T) {
	long.Costly(t, "sends replies of 12 MB")
	simulate(t, func(t *testing.T) {
		r, n := startForwarder(t, 4, 3)
		const script = "EVAL return(string.rep(redis.call('GETDEL',KEYS[1])..'.',12000)) 1 @text"
		r.whileRepliesAreHeld(n, LinkState{Rate: 10 << 20}, func(leader *Node) {
			time.Sleep(850 * time.Millisecond)
			r.killAndReset(n)(leader)
		}, r.newPipelineClient(n, "").rehearse("EVAL", script))
		wantText(t, "calls that were recovered as a whole", n.info("larder_recovered_calls"), "0")
	})
}

// The leader's last replies arrive while the follower knows no leader.
func TestWaitCountsTheQuorumDuringAHandover(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, n := startForwarder(t, 3, 3)
		client := r.newPipelineClient(n, "").rehearse("WAIT", "INCR @n; WAIT 1 0")
		r.whileRepliesAreHeld(n, LinkState{Cut: true}, func(leader *Node) {
			next := r.Members[3-leader.index-n.index]
			t.Cleanup(r.setLinks(LinkState{Cut: true}, [2]string{next.ip, n.ip}))
			r.transferLeadership(next)
			time.Sleep(time.Second)
		}, client)
	})
}

// A starting node refuses shared links for a while.
func TestRestartedLeaderKeepsExactlyOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, n := startForwarder(t, 3, 3)
		c := r.newPipelineClient(n, "")
		c.do("INCR @n")
		restarted := r.Members[3-r.awaitNextLeader(nil).index-n.index]
		restarted.Stop()
		restarted.suspension.peersUntil.Store(time.Now().Add(3 * time.Second).UnixNano())
		restarted.Start()
		r.await("the node serves clients", func() bool { return restarted.info("role") != "" })
		r.await("the node leads", func() bool {
			r.transferLeadership(restarted)
			return restarted.IsLeader()
		})
		c.do("INCR @n")
		r.loseReplies(n, func() { wantText(t, "INCR", c.do("INCR @n")[0], "3") })
	})
}

func TestKillOnTheLeaderDisconnectsForwardedClients(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, n := startForwarder(t, 3, 3)
		idle, unread := r.newPipelineClient(n, "idle:"), r.newPipelineClient(n, "unread:")
		idle.do("INCR @n")
		unread.createKeys()
		check(t, unread.Send(busyTimeout, slices.Repeat([][]string{{"LRANGE", "unread:list", "0", "-1"}}, 40)...))
		time.Sleep(100 * time.Millisecond)
		wantText(t, "CLIENT KILL", r.awaitNextLeader(nil).session(t)("CLIENT KILL TYPE normal"), "2")
		r.await("only the asking client remains", func() bool { return n.info("connected_clients") == "1" })
	})
}

// A client that has left needs no replies, so its writes wait for no receipt.
func TestWritesOfADepartedClientNeedNoReceipt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, n := startForwarder(t, 3, 3)
		leaving, observer := r.newPipelineClient(n, ""), r.newPipelineClient(n, "")
		leaving.createKeys()
		id := leaving.do("CLIENT ID")[0]
		r.whileRepliesAreHeld(n, LinkState{Delay: 200 * time.Millisecond}, func(*Node) { observer.do("CLIENT KILL ID " + id) }, func() {
			leaving.do("WATCH text; INCR n; INCR n")
		})
		time.Sleep(time.Second)
		if got := observer.do("GET n")[0]; got != "2" {
			t.Errorf("the counter is %q, want 2", got)
		}
	})
}

// A tag names a read-only script and its user's permissions by their hashes, and the witness can still run it.
func TestTaggedScriptsAreLoggedOnce(t *testing.T) {
	const rounds, maxBytesPerRound = 10, 1000
	comment := make([]byte, 1500) // the log cannot compress it
	_, _ = rand.NewChaCha8([32]byte{}).Read(comment)
	script := fmt.Sprintf("EVAL_RO return(redis.call('GET',KEYS[1]))--%x 1 @text", comment)
	pipeline := "SET @text a; " + script + "; SET @text b; MULTI; " + script + "; EXEC; DEL @text"
	for name, count := range map[string]int{"three voters": 3, "no replica": 4} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				r, n := startForwarder(t, count, 3)
				leader, client := []*Node{r.awaitNextLeader(nil)}, r.newPipelineClient(n, "")
				r.expect("OK", "ACL", "SETUSER", "app", "on", "nopass", "~*", "+@read", "+@write", "+@scripting", "+@transaction")
				client.do("AUTH app x")
				run := client.rehearse(name, pipeline)
				run()
				before := sumInfo(leader, "aof_current_size")
				for range rounds {
					run()
				}
				perRound := (sumInfo(leader, "aof_current_size") - before) / rounds
				if perRound > maxBytesPerRound {
					t.Errorf("a pipeline adds %d bytes to the log; want at most %d", perRound, maxBytesPerRound)
				}
				t.Logf("%d bytes per pipeline", perRound)
				r.loseReplies(n, run)
			})
		})
	}
}
