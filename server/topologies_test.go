package server

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// topology is a way to reach database 0.
type topology struct {
	name        string
	clusterMode bool // one node with three shards
	three       bool // three nodes, each of which is tried
	change      func() metadata.Op
}

var topologies = []topology{
	{name: "one shard"},
	{name: "cluster mode", clusterMode: true},
	{name: "moved", change: func() metadata.Op { return moveOf(0, 0) }},
	{name: "spread", change: func() metadata.Op { return spreadOf(0, 3, true) }},
	{name: "three nodes", three: true},
	{name: "three nodes, moved", three: true, change: func() metadata.Op { return moveOf(0, 0) }},
	{name: "three nodes, spread", three: true, change: func() metadata.Op { return spreadOf(0, 3, true) }},
}

func (x topology) start(t *testing.T) (list []*testServer) {
	switch {
	case x.clusterMode:
		list = append(list, startSplit(t))
	case x.three:
		long.Test(t, "forms a cluster")
		list = startThree(t, "cluster-enabled no")
	default:
		list = append(list, start(t))
	}
	if x.change != nil {
		changePlacement(t, list, x.change())
	}
	return list
}

// topologyPipelines have the same replies everywhere, and the same statistics in the sum over the nodes. The keys a, b and c are on different shards.
var topologyPipelines = []struct {
	acrossSlots bool // cluster mode refuses it
	commands    string
}{
	{commands: `SET a 1; INCR a; GET a; SET b x; INCR b; GET; LPUSH a 1; RENAME a {a}2; MGET a {a}2; RPUSH c 1; BLPOP c 0; BLPOP c 0.001`},
	{commands: `DBSIZE; RANDOMKEY; KEYS *; SET b 1; RANDOMKEY; SET a 1; SET c 1; DBSIZE; KEYS c; SCAN x; SCAN 0 COUNT 0; FLUSHDB x; FLUSHDB; DBSIZE`},
	// The shards of this cluster mode are not in the metadata, from which a coordinator takes them.
	{acrossSlots: true, commands: `DB.PREFIXES; SET x:{a} 1 EX 100; SET x:{b} 1; SET y:z:{c} 1; DB.PREFIXES DEPTH 2; DB.PREFIXES DEPTH 0; DB.PREFIXES SAMPLES`},
	{commands: `SCRIPT LOAD "return 1"; EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 a; SCRIPT EXISTS x; SCRIPT KILL; SCRIPT FLUSH
		EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 b; PUBLISH news 1`},
	{commands: `FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() return 7 end)"; FCALL f 1 a; FCALL f 1 b; FCALL f 1 c
		FUNCTION LOAD x; FUNCTION DELETE l; FUNCTION DELETE l; FCALL f 1 a`},
	{commands: `WATCH a; MULTI; INCR a; GET {a}2; PING; EXEC; WATCH a; INCR a; MULTI; INCR a; EXEC; MULTI; GET; EXEC; MULTI; EXEC`},
	{acrossSlots: true, commands: `MSET a 1 b 2 c 3; INCR a; MGET c x a b; LPOP b; EXISTS a a b x; TOUCH a b; DEL a b x; UNLINK a c; GET c`},
	{acrossSlots: true, commands: `MULTI; SET a 1; HSET b f v; INCR a; PING; INCR b; PUBLISH news 1; GET c; EXISTS a
		EVAL "return redis.call('incr', KEYS[1])" 1 c; EXEC`},
}

// topologyCount matches a count in a line of INFO commandstats or errorstats.
var topologyCount = regexp.MustCompile(`\b(calls|rejected_calls|failed_calls|count)=([1-9]\d*)`)

// sumStatistics adds up the nodes' counts of commands, errors and lookups, apart from those of the observers' own commands.
func sumStatistics(observers ...*servertest.Client) map[string]int {
	sums := map[string]int{}
	for _, c := range observers {
		for field, value := range infoFields(c.Do("INFO", "commandstats", "errorstats", "stats")) {
			switch field {
			case "cmdstat_info", "cmdstat_config|resetstat":
			case "keyspace_hits", "keyspace_misses", "total_error_replies":
				n, _ := strconv.Atoi(value)
				sums[field] += n
			default:
				for _, match := range topologyCount.FindAllStringSubmatch(value, -1) {
					n, _ := strconv.Atoi(match[2])
					sums[field+":"+match[1]] += n
				}
			}
		}
	}
	return sums
}

// runPipeline returns the replies to a pipeline on an empty database. It first resets the statistics of the observers' nodes.
func runPipeline(t *testing.T, c *servertest.Client, commands string, observers ...*servertest.Client) (replies []string) {
	c.Must("FLUSHALL", "+OK\r\n")
	for _, observer := range observers {
		observer.Must("CONFIG RESETSTAT", "+OK\r\n")
	}
	lines, request := strings.FieldsFunc(commands, func(r rune) bool { return r == ';' || r == '\n' }), ""
	for _, line := range lines {
		request += servertest.Encode(redistest.Words(t, strings.TrimSpace(line))...)
	}
	c.Send(request)
	for range lines {
		replies = append(replies, c.Reply())
	}
	return replies
}

// TestEveryTopologyLooksLikeOneNode compares each topology with a single node, and checks what clients rely on beyond replies.
func TestEveryTopologyLooksLikeOneNode(t *testing.T) {
	t.Parallel()
	reference := start(t).dial()
	for _, x := range topologies {
		t.Run(x.name, func(t *testing.T) {
			list := x.start(t)
			var observers []*servertest.Client
			for _, ts := range list {
				observers = append(observers, ts.dial())
			}
			for i, ts := range list {
				c := ts.dial()
				clients := infoOf(c, "connected_clients")
				for _, p := range topologyPipelines {
					if p.acrossSlots && x.clusterMode {
						continue
					}
					want := runPipeline(t, reference, p.commands, reference)
					got := runPipeline(t, c, p.commands, observers...)
					if !slices.Equal(got, want) {
						t.Errorf("node %d: %s\n got %q\nwant %q", i, p.commands, got, want)
					}
					sum := func(nodes ...*servertest.Client) map[string]int {
						sums := sumStatistics(nodes...)
						if x.three { // a follower also loads scripts of its own accord
							delete(sums, "cmdstat_script|load:calls")
						}
						return sums
					}
					wantStatistics, statistics := sum(reference), sum(observers...)
					for end := time.Now().Add(servertest.Timeout); !maps.Equal(statistics, wantStatistics) && time.Now().Before(end); {
						statistics = sum(observers...) // a follower can reply before the leader has counted the call
					}
					if !maps.Equal(statistics, wantStatistics) {
						t.Errorf("node %d: %s\n got %v\nwant %v", i, p.commands, statistics, wantStatistics)
					}
				}
				if got := infoOf(c, "connected_clients"); i == 0 && got != clients {
					t.Errorf("got %d clients, want %d as before", got, clients)
				}
				checkOwnWritesInvalidate(t, ts.dial(), x.clusterMode)
			}
			checkScriptsAreShared(t, list)
			if !x.clusterMode && !x.three {
				checkPublisherKeepsOrder(t, list[0])
			}
			if x.three {
				checkMasterReachesAllWriters(t, list)
			}
		})
	}
}

func checkOwnWritesInvalidate(t *testing.T, c *servertest.Client, oneSlot bool) {
	defer c.Close()
	c.Do("HELLO", "3")
	writes := []string{"SET KEY 1", "MULTI\nINCR KEY\nEXEC", "MULTI\nINCR KEY\nECHO x\nEXEC", "EVAL return(redis.call('incr',KEYS[1])) 1 KEY"}
	if !oneSlot {
		writes = append(writes, "MSET a 1 b 1 KEY 1")
	}
	for _, mode := range []string{"", " BCAST"} {
		// until returns the replies and pushes up to the reply of an ECHO.
		until := func(commands string) (seen string) {
			for c.Send(servertest.Pipeline(commands + "\nECHO end")); !strings.HasSuffix(seen, servertest.Bulk("end")); {
				seen += c.Reply()
			}
			return seen
		}
		until("CLIENT TRACKING OFF\nCLIENT TRACKING ON" + mode)
		for i, write := range writes {
			key := fmt.Sprintf("cached:%d:%d", len(mode), i)
			until("GET " + key)
			if seen := until(strings.ReplaceAll(write, " KEY", " "+key)) + until("PING"); !strings.Contains(seen, key) {
				t.Errorf("TRACKING ON%s, %q: got %q, want an invalidation", mode, write, seen)
			}
		}
	}
}

func checkScriptsAreShared(t *testing.T, list []*testServer) {
	list[0].dial().Do("EVAL", "return 2", "1", "b")
	for _, ts := range slices.Backward(list) {
		for _, key := range []string{"a", "c"} {
			if got := runPipeline(t, ts.dial(), "MULTI; EVALSHA 7f923f79fe76194c868d7e1d0820de36700eb649 1 "+key+"; EXEC"); got[2] != "*1\r\n:2\r\n" {
				t.Errorf("EVALSHA after EVAL returned %q, want 2", got)
			}
		}
	}
}

func checkPublisherKeepsOrder(t *testing.T, ts *testServer) {
	const messages = 30
	listener, commands := ts.dial(), ""
	listener.Do("SUBSCRIBE", "changes")
	for i := range messages {
		commands += fmt.Sprintf(`EVAL "redis.call('set', KEYS[1], 1) redis.call('publish', 'changes', KEYS[1])" 1 %d;`, i)
	}
	runPipeline(t, ts.dial(), commands)
	for i := range messages {
		if got, want := flatReply(listener.Reply()), fmt.Sprint("message changes ", i); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}

func checkMasterReachesAllWriters(t *testing.T, list []*testServer) {
	leaderOf := func(db int, key string) *testServer {
		return list[slices.IndexFunc(list, func(ts *testServer) bool { return ts.ownerOf(db, key).Local.Leads() })]
	}
	master := leaderOf(0, "").dial()
	for db, key := range []string{"a", "b"} {
		leader := leaderOf(db, key)
		writer, observer := leader.dial(), leader.dial()
		writer.Must(fmt.Sprint("SELECT ", db), "+OK\r\n")
		writer.Must("CLIENT SETNAME writer-"+key, "+OK\r\n")
		if got := master.Do("CLIENT", "LIST"); strings.Count(got, "name=writer-"+key) != 1 {
			t.Errorf("the master lists %q, want the writer once", got)
		}
		master.Must("CLIENT PAUSE 1000000 WRITE", "+OK\r\n")
		writer.Send(servertest.Line("SET " + key + " 1"))
		servertest.Eventually(t, "the writer is paused", func() bool { return strings.Contains(observer.Do("INFO", "everything"), "pause=1") })
		master.Must("CLIENT UNPAUSE", "+OK\r\n")
		writer.Want("+OK\r\n")
	}
	master.Must("MONITOR", "+OK\r\n")
	for i, ts := range list {
		servertest.Eventually(t, "the node is monitored", func() bool { return ts.host.IsMonitored() || !ts.host.Node.Routing.Load().Sharded() })
		for _, key := range []string{"a", "b", "c"} {
			ts.dial().Do("SET", key, fmt.Sprint(i))
			wantContains(t, master.Reply(), fmt.Sprintf(`"SET" "%s" "%d"`, key, i))
		}
	}
}

func TestInfoHasThePolicyOfTheSelectedDatabase(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("DB.CONFIG 1 MAXBYTES 1mb POLICY allkeys-lru", "+OK\r\n")
	wantContains(t, c.Do("INFO", "memory"), "maxmemory_policy:noeviction")
	c.Must("SELECT 1", "+OK\r\n")
	wantContains(t, c.Do("INFO", "memory"), "maxmemory_policy:allkeys-lru")
}

// TestCheckPredictsTheRefusalsOfASpread runs each request during a check, and again in a spread database.
func TestCheckPredictsTheRefusalsOfASpread(t *testing.T) {
	t.Parallel()
	ts := start(t)
	ask := func(q control.TrafficRequest) control.NodeTraffic {
		traffic, err := ts.host.Node.Serving().Traffic(q)
		if err != nil {
			t.Fatal(err)
		}
		return traffic
	}
	const requests = `MGET a b; SUNION a b; SUNION {a}1 {a}2; SORT a BY w*; COPY a a DB 1; WATCH a b; UNWATCH; MULTI; GET a; GET b; EXEC
		MULTI; DBSIZE; EXEC; MULTI; FLUSHALL; EXEC; EVAL "redis.call('set', 'b', 1)" 1 a; EVAL "redis.call('scan', 0)" 0
		EVAL_RO "pcall(redis.call, 'get', 'b') redis.pcall('dbsize') redis.call('keys', '{a}*')" 1 a`
	c, worker := ts.dial(), ts.dial()
	worker.Send(servertest.Line("BRPOP high low 0"))
	servertest.Eventually(t, "the worker waits", func() bool { return infoOf(c, "blocked_clients") == 1 })
	q := control.TrafficRequest{Databases: keyspace.DatabasesOf(0), Watch: time.Hour}
	ask(q)
	runPipeline(t, c, requests)
	var predicted, refused []string
	for _, x := range ask(q).Counts {
		if x.Dependency != command.SplitCommand && x.Dependency != command.CaughtScriptCall {
			predicted = append(predicted, fmt.Sprint(x))
		}
	}
	changePlacement(t, []*testServer{ts}, spreadOf(0, 2, false))
	wantContains(t, worker.Reply(), "CROSSSLOT")
	runPipeline(t, c, requests)
	for _, x := range ask(control.TrafficRequest{}).Refusals {
		refused = append(refused, fmt.Sprint(x.TrafficCount))
	}
	slices.Sort(predicted)
	if slices.Sort(refused); len(refused) != 10 || !slices.Equal(predicted, refused) {
		t.Errorf("want the same 10 classes:\npredicted %v\n  refused %v", predicted, refused)
	}
	wantContains(t, scrape(ts), "larder_placement_refusals_total 10")
}
