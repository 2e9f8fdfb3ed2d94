package simulation

import (
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/integration/paths"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// A connection that many callers share nearly always has a write in flight. A request stops the connection if later requests wait
// until such a write has been committed. These tests send pipelines in which a request alternates with a SET.

// stoppingRequests lists all requests that stop a connection, by the name of their command or of their entry in otherRequests.
var stoppingRequests = strings.Fields(`
	BLMOVE BLMOVEM BLMPOP BLPOP BRPOP BRPOPLPUSH BZMOVE BZMPOP BZPOPMAX BZPOPMIN XREAD-BLOCK XREADGROUP-BLOCK CACHE.LOCK-WAIT
	WATCH first-script-call WAIT-for-all MULTI-with-server-command MIGRATE
	SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE PUBSUB
	AUTH HELLO RESET CLIENT READONLY READWRITE REPLCONF SCRIPT
	ACL COMMANDLOG CONFIG DB.CONFIG DB.PREFIXES DEBUG HOTKEYS INFO LASTSAVE LATENCY MODULE SENTINEL SLOWLOG CACHE.LIST CACHE.PURGE
	FEED.CREATE FEED.ALTER FEED.DROP FEED.INFO FEED.LIST
	FT.CREATE FT.ALTER FT.DROP FT.DROPINDEX FT.ALIASADD FT.ALIASUPDATE FT.ALIASDEL FT._LIST FT.INFO FT.CONFIG
	FT.SEARCH FT.AGGREGATE FT.HYBRID FT.CURSOR FT.TAGVALS FT.EXPLAIN FT.EXPLAINCLI
`)

// readsOfTheLeader name keys, but a follower forwards them behind a write: always, or if they take much work or draw random numbers.
// It also forwards the commands with the flag LongRead.
var readsOfTheLeader = strings.Fields(`
	SORT_RO XREAD TOUCH OBJECT CACHE.FETCH SDIFF SDIFFCARD SUNION SUNIONCARD EVAL_RO FCALL_RO
`)

// otherRequests has a request for each command that the engine does not execute, and for special uses of others. The commands of a
// request are separated by semicolons, and # stands for a new number.
var otherRequests = map[string]string{
	"XREAD-BLOCK":       "XREAD BLOCK 10 STREAMS stream 0",
	"XREADGROUP-BLOCK":  "XADD stream * f v; XREADGROUP GROUP group consumer BLOCK 10 STREAMS stream >",
	"CACHE.LOCK-WAIT":   "CACHE.LOCK lock# owner 100000000 WAIT 10",
	"CACHE.FETCH-miss":  "CACHE.FETCH missing#",
	"first-script-call": `EVAL "return redis.call('INCRBY', KEYS[1], #)" 1 counter`,
	"EVALSHA":           "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0",
	"EVALSHA_RO":        "EVALSHA_RO e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0",
	"expired-key":       "SET expired v PXAT 1; GET expired; DUMP expired",

	"MULTI":                     "MULTI; INCR counter; GET string; EXEC",
	"MULTI-with-reads":          "MULTI; GET string; LRANGE list 0 9; EXEC",
	"MULTI-with-PUBLISH":        "MULTI; INCR counter; PUBLISH channel message; EXEC",
	"MULTI-with-SPUBLISH":       "MULTI; INCR counter; SPUBLISH channel message; EXEC",
	"MULTI-with-server-command": "MULTI; INCR counter; INFO server; EXEC",
	"EXEC":                      "MULTI; EXEC",
	"DISCARD":                   "MULTI; INCR counter; DISCARD",
	"WATCH":                     "WATCH string; UNWATCH",
	"UNWATCH":                   "UNWATCH",
	"WAIT":                      "WAIT 1 1000",
	"WAIT-for-all":              "WAIT 2 1000",
	"WAITAOF":                   "WAITAOF 0 1 1000",

	"PUBLISH":             "PUBLISH channel message",
	"SPUBLISH":            "SPUBLISH channel message",
	"script-with-PUBLISH": `EVAL "return redis.call('PUBLISH', 'channel', redis.call('INCR', KEYS[1]))" 1 counter`,
	"PUBSUB":              "PUBSUB NUMSUB channel",
	"UNSUBSCRIBE":         "UNSUBSCRIBE",
	"PUNSUBSCRIBE":        "PUNSUBSCRIBE",
	"SUNSUBSCRIBE":        "SUNSUBSCRIBE",
	"SUBSCRIBE":           "SUBSCRIBE channel; UNSUBSCRIBE",
	"PSUBSCRIBE":          "PSUBSCRIBE pattern; PUNSUBSCRIBE",
	"SSUBSCRIBE":          "SSUBSCRIBE channel; SUNSUBSCRIBE",

	"PING": "PING", "ECHO": "ECHO text", "SELECT": "SELECT 0", "TIME": "TIME", "HELLO": "HELLO 2", "AUTH": "AUTH default password",
	"RESET": "RESET", "READONLY": "READONLY; READWRITE", "READWRITE": "READWRITE",
	"CLIENT": "CLIENT GETNAME", "COMMAND": "COMMAND COUNT", "CONFIG": "CONFIG GET port", "ACL": "ACL WHOAMI", "INFO": "INFO server",
	"SCRIPT": "SCRIPT EXISTS 0", "ROLE": "ROLE", "LASTSAVE": "LASTSAVE", "LATENCY": "LATENCY LATEST", "SLOWLOG": "SLOWLOG LEN", "COMMANDLOG": "COMMANDLOG LEN slow",
	"LOLWUT": "LOLWUT", "MODULE": "MODULE LIST", "HOTKEYS": "HOTKEYS GET", "SENTINEL": "SENTINEL MYID", "DB.CONFIG": "DB.CONFIG 0",
	"DEBUG": "DEBUG SLEEP 0", "MEMORY": "MEMORY USAGE string", "REPLCONF": "REPLCONF listening-port 1", "MIGRATE": "MIGRATE 127.1.0.1 6379 missing 0 10",
	"CACHE.LIST": "CACHE.LIST BUILDS", "CACHE.PURGE": "CACHE.PURGE 0 purged:", "DB.PREFIXES": "DB.PREFIXES",
}

// requestsOfMissingObjects name an index or a feed that does not exist. They fail, after waiting as they otherwise would.
var requestsOfMissingObjects = []string{
	"FEED.CREATE string", "FEED.ALTER missing MAXLEN 1", "FEED.DROP missing", "FEED.INFO missing", "FEED.LIST",
	"FT.CREATE missing", "FT.ALTER missing SCHEMA ADD f TAG", "FT.DROP missing", "FT.DROPINDEX missing", "FT._LIST", "FT.INFO missing",
	"FT.ALIASADD alias missing", "FT.ALIASUPDATE alias missing", "FT.ALIASDEL alias", "FT.CONFIG GET TIMEOUT",
	"FT.SEARCH missing *", "FT.AGGREGATE missing *", "FT.HYBRID missing SEARCH * VSIM @v $v", "FT.CURSOR READ missing 1",
	"FT.TAGVALS missing f", "FT.EXPLAIN missing *", "FT.EXPLAINCLI missing *",
}

// unmeasuredCommands end a connection's ordinary use, change the cluster, take long, or need cluster mode.
var unmeasuredCommands = strings.Fields(`
	QUIT MONITOR SYNC PSYNC SHUTDOWN FAILOVER REPLICAOF SLAVEOF SAVE BGSAVE BGREWRITEAOF COMPACT PFSELFTEST CLUSTER ASKING
`)

// otherRequestsSetup creates the keys of otherRequests and of everydayRequests.
var otherRequestsSetup = []string{
	"SET string value", "XGROUP CREATE stream group $ MKSTREAM", "XADD stream * f v", "HSET hash user ada cart " + strings.Repeat("x", 300),
	"RPUSH list " + strings.Repeat(strings.Repeat("x", 1000)+" ", 300) + "last",
}

const (
	// pipelineDepth is the number of requests in a pipeline. One that stops the connection costs about as many commits.
	pipelineDepth = 4
	// The round trips of a pipeline that is not stopped. It takes two if a follower has to wait for the leader's reply.
	oneRoundTrip  = 1.25
	twoRoundTrips = 2.25
	// The pipeline of a longer request reaches the server in two reads, and so in two entries.
	maxUnsplitRequest = 180
)

// pipelineCost is the number of log entries and of round trips between zones.
type pipelineCost struct {
	commits    int
	roundTrips float64
}

func (c pipelineCost) String() string {
	return fmt.Sprintf("%d commits and %.2f round trips", c.commits, c.roundTrips)
}

func (c pipelineCost) exceeds(limit pipelineCost) bool {
	return c.commits > limit.commits || c.roundTrips > limit.roundTrips
}

// pipelineMeter measures pipelines in a cluster without other clients.
type pipelineMeter struct {
	t       *testing.T
	conns   map[*Node]history.Conn
	applied func() int // returns the number of log entries so far
	numbers int
}

// newPipelineMeter returns a meter that counts the entries of the leader's only shard.
func newPipelineMeter(t *testing.T, leader *Node) *pipelineMeter {
	m := &pipelineMeter{t: t, conns: map[*Node]history.Conn{}}
	m.applied = func() int {
		_, rest, _ := strings.Cut(m.do(leader, []string{"INFO", "larder"})[0].Text, "raft_applied_index:")
		index, err := strconv.Atoi(rest[:max(strings.IndexByte(rest, '\r'), 0)])
		check(t, err)
		return index
	}
	return m
}

func (m *pipelineMeter) do(n *Node, commands ...[]string) []nodes.Reply {
	m.t.Helper()
	if m.conns[n] == nil {
		conn, err := n.cluster.Dial(n.index)
		check(m.t, err)
		m.t.Cleanup(func() { _ = conn.Close() })
		m.conns[n] = conn
	}
	replies, err := m.conns[n].Do(time.Minute, commands...)
	if err != nil {
		m.t.Fatalf("%.60q: %v", commands[len(replies)], err)
	}
	return replies
}

func (m *pipelineMeter) mustDo(n *Node, commands ...[]string) {
	m.t.Helper()
	for i, reply := range m.do(n, commands...) {
		if reply.IsError() {
			m.t.Fatalf("%.60q: %s", commands[i], reply.Text)
		}
	}
}

// parse returns the commands of a request in the notation of otherRequests.
func (m *pipelineMeter) parse(request string) (commands [][]string) {
	m.numbers++
	for line := range strings.SplitSeq(strings.ReplaceAll(request, "#", strconv.Itoa(m.numbers)), "; ") {
		commands = append(commands, redistest.Words(m.t, line))
	}
	return commands
}

// measure returns the cost of a pipeline through a node, and the first error reply. If the cost exceeds the limit, it tries once
// more: the first call of a script stops a connection, and background work can add an entry. prepare precedes each attempt.
func (m *pipelineMeter) measure(n *Node, limit pipelineCost, prepare func(), request func() [][]string) (cost pipelineCost, firstError string) {
	for range 2 {
		prepare()
		var pipeline [][]string
		for i := range pipelineDepth {
			m.numbers++
			pipeline = append(append(pipeline, []string{"SET", fmt.Sprint("written", i), strconv.Itoa(m.numbers)}), request()...)
		}
		before, start := m.applied(), time.Now()
		replies := m.do(n, pipeline...)
		cost.roundTrips = float64(time.Since(start)) / float64(zoneRoundTrip)
		time.Sleep(zoneDelay + time.Millisecond) // a follower replies before the leader has applied the entry
		cost.commits = m.applied() - before
		if i := slices.IndexFunc(replies, nodes.Reply.IsError); i >= 0 {
			firstError = replies[i].Text
		}
		if !cost.exceeds(limit) {
			break
		}
	}
	return cost, firstError
}

// measureRequest measures a request in the notation of otherRequests, which must succeed.
func (m *pipelineMeter) measureRequest(n *Node, limit pipelineCost, prepare func(), request string) pipelineCost {
	cost, firstError := m.measure(n, limit, prepare, func() [][]string { return m.parse(request) })
	if firstError != "" {
		m.t.Errorf("%q on %s: %s", request, n.name(), firstError)
	}
	return cost
}

func (m *pipelineMeter) createKeys(n *Node) {
	m.mustDo(n, m.parse(strings.Join(otherRequestsSetup, "; "))...)
}

// stopAudit compares the costs of requests with stoppingRequests.
type stopAudit struct {
	*pipelineMeter
	leader, follower pipelineRoute
	stopped          map[string]bool // by the name of each measured request
}

// limit returns the highest cost that a request may have.
func (a *stopAudit) limit(name string, route pipelineRoute) pipelineCost {
	if slices.Contains(stoppingRequests, name) {
		return pipelineCost{math.MaxInt, math.Inf(1)}
	}
	return route.limit
}

func (a *stopAudit) record(name, request string, route pipelineRoute, cost pipelineCost) {
	a.stopped[name] = a.stopped[name] || cost.commits >= pipelineDepth-1 || cost.roundTrips >= pipelineDepth-1
	if limit := a.limit(name, route); cost.exceeds(limit) {
		a.t.Errorf("%s: %.100q on %s takes %v, want at most %v", name, request, route.role, cost, limit)
	} else if testing.Verbose() {
		a.t.Logf("%s: %.100q on %s: %v", name, request, route.role, cost)
	}
	if slices.Contains(stoppingRequests, name) {
		time.Sleep(time.Second) // the entries that confirm pops must not count for the next request
	}
}

// pipelineRoute is a node through which a pipeline is sent, and the highest cost of one that is not stopped.
type pipelineRoute struct {
	role  string
	node  *Node
	limit pipelineCost
}

func TestOnlyListedRequestsStopAConnection(t *testing.T) {
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		a := &stopAudit{pipelineMeter: newPipelineMeter(t, leader), stopped: map[string]bool{},
			leader:   pipelineRoute{"the leader", leader, pipelineCost{1, oneRoundTrip}},
			follower: pipelineRoute{"a follower", followers[0], pipelineCost{1, twoRoundTrips}}}
		a.measureOtherRequests()
		a.measureExamples()

		for _, name := range stoppingRequests {
			if !a.stopped[name] {
				t.Errorf("%s does not stop a connection: remove it from stoppingRequests and from the manual", name)
			}
		}
		for _, entry := range a.do(leader, []string{"COMMAND", "LIST"})[0].Elements {
			name, _, _ := strings.Cut(strings.ToUpper(entry.Text), "|")
			if _, measured := a.stopped[name]; !measured && !slices.Contains(unmeasuredCommands, name) {
				t.Errorf("%s needs an entry in otherRequests", name)
				a.stopped[name] = false
			}
		}
	})
}

func (a *stopAudit) measureOtherRequests() {
	a.createKeys(a.leader.node)
	a.mustDo(a.leader.node, []string{"SCRIPT", "LOAD", "return 1"})
	for _, route := range []pipelineRoute{a.leader, a.follower} {
		for _, name := range slices.Sorted(maps.Keys(otherRequests)) {
			a.record(name, otherRequests[name], route, a.measureRequest(route.node, a.limit(name, route), func() {}, otherRequests[name]))
		}
		for _, request := range requestsOfMissingObjects {
			name, _, _ := strings.Cut(request, " ")
			cost, _ := a.measure(route.node, a.limit(name, route), func() {}, func() [][]string { return a.parse(request) })
			a.record(name, request, route, cost)
		}
	}
}

// measureExamples measures the commands of the engine. Except in the long form, it takes one call of each, and gives large values
// only to reads.
func (a *stopAudit) measureExamples() {
	examples := paths.Examples(a.t)
	changesKeys := func(e paths.Example) bool { return e.Descriptor.Flags&(command.Write|command.RunsScript) != 0 }
	lastCalls := map[*command.Command][]string{}
	for _, e := range examples {
		lastCalls[e.Descriptor] = e.Words
	}
	slices.SortStableFunc(examples, func(x, y paths.Example) int { return strings.Compare(x.Value.Name, y.Value.Name) })

	var loaded *paths.ExampleValue // that the keys have
	for _, e := range examples {
		name := e.Words[0]
		if strings.HasPrefix(name, "EVALSHA") { // the example's digest is unknown
			continue
		}
		if name == "BITRANGEINTARRAY" && e.Value.Large { // its replies have megabytes, whose transfer takes further round trips
			continue
		}
		if !long.All() && (!slices.Equal(e.Words, lastCalls[e.Descriptor]) || e.Value.Large && changesKeys(e)) {
			continue
		}
		load := func() {
			if loaded != e.Value {
				a.load(e)
			}
			if loaded = e.Value; changesKeys(e) {
				loaded = nil
			}
		}
		for _, route := range a.routes(e) {
			cost, _ := a.measure(route.node, a.limit(name, route), load, func() [][]string { return [][]string{e.Words} })
			a.record(name, strings.Join(e.Words, " ")+" with a "+e.Value.Name, route, cost)
		}
	}
}

// routes returns both routes, with the limits for an example.
func (a *stopAudit) routes(e paths.Example) []pipelineRoute {
	routes := []pipelineRoute{a.leader, a.follower}
	if len(e.Descriptor.Keys) > 0 && e.Descriptor.Flags&command.LongRead == 0 && !slices.Contains(readsOfTheLeader, e.Words[0]) {
		routes[1].limit.roundTrips = oneRoundTrip
	}
	if len(redistest.Encode(e.Words...)) > maxUnsplitRequest {
		for i := range routes {
			routes[i].limit = pipelineCost{2, routes[i].limit.roundTrips + 0.25}
		}
	}
	return routes
}

// load gives the keys of an example their values.
func (a *stopAudit) load(e paths.Example) {
	commands := [][]string{append([]string{"DEL"}, paths.ExampleKeys...)}
	if e.Descriptor.Flags&command.RunsScript != 0 {
		commands = append(commands, []string{"FUNCTION", "LOAD", "REPLACE", paths.ExampleLibrary})
	}
	a.mustDo(a.leader.node, append(commands, e.Value.Setup...)...)
}

// everydayRequests has one request for each way in which a command can take its position behind a write.
var everydayRequests = []string{
	"GET string", "HGETALL hash", "LRANGE list 0 9", "XRANGE stream - + COUNT 10", "LPOS list last", "DUMP string",
	"MULTI; HGETALL hash; TTL hash; EXEC", "CACHE.FETCH string", messageRequest, publishRequest,
	`EVAL_RO "return redis.call('GET', 'str' .. 'ing')" 1 string`,
}

const (
	messageRequest = "PUBLISH channel message"
	publishRequest = "MULTI; INCR counter; PUBLISH channel message; EXEC" // stops a connection to a spread database
)

// checkEverydayRequests checks the cost of everydayRequests through each of the nodes. The request in stopping, if any, must
// exceed the limit through one of them.
func (m *pipelineMeter) checkEverydayRequests(limit pipelineCost, stopping string, prepare func(*Node), via ...*Node) {
	m.t.Helper()
	stopped := false
	for _, n := range via {
		for _, request := range everydayRequests {
			limit := limit
			if request == messageRequest && stopping == publishRequest { // it leaves for a leader once the earlier commands are answered
				limit.roundTrips++
			}
			switch cost := m.measureRequest(n, limit, func() { prepare(n) }, request); {
			case !cost.exceeds(limit):
			case request == stopping:
				stopped = true
			default:
				m.t.Errorf("%q on %s takes %v, want at most %v", request, n.name(), cost, limit)
			}
		}
	}
	if stopping != "" && !stopped {
		m.t.Errorf("%q does not stop a connection: remove the exception here and in the manual", stopping)
	}
}

func TestEverydayRequestsStopNoConnection(t *testing.T) {
	disableRaftDelays(t)
	warm := func(*Node) {}
	run := func(name string, test func(t *testing.T)) { t.Run(name, func(t *testing.T) { simulate(t, test) }) }
	run("single node", func(t *testing.T) {
		r := newRegion(t, 1, 1)
		r.start()
		n := r.Members[0]
		m := newPipelineMeter(t, n)
		m.createKeys(n)
		m.checkEverydayRequests(pipelineCost{1, oneRoundTrip}, "", warm, n)
	})
	run("cold keys", func(t *testing.T) {
		leader, followers := startZones(t)
		m := newPipelineMeter(t, leader)
		m.createKeys(leader)
		m.checkEverydayRequests(pipelineCost{1, twoRoundTrips}, "", func(n *Node) {
			m.mustDo(n, []string{"DEBUG", "RELOAD"})
		}, leader, followers[0])
	})
	run("cluster mode", func(t *testing.T) {
		leader, _ := startZones(t, "--cluster-enabled", "yes")
		m := newPipelineMeter(t, leader)
		m.createKeys(leader)
		m.checkEverydayRequests(pipelineCost{1, oneRoundTrip}, "", warm, leader)
	})
	run("several shards", func(t *testing.T) {
		leader, _ := startZones(t)
		r, m := &region{leader.cluster, t}, newPipelineMeter(t, leader)
		m.createKeys(leader)
		m.applied, r.reshards = r.countEntries, true
		place := func(path string, request any) {
			r.call(http.MethodPost, path, request, nil)
			r.await("the database has its shards", func() bool { return r.status().Reshard == nil && r.checkHealthy() == nil })
			time.Sleep(2 * time.Second) // the leaders are balanced
		}
		database := admin.PlacementRequest{Databases: keyspace.DatabasesOf(0), Force: true}
		place("/v1/placement/move", admin.MoveDatabasesRequest{PlacementRequest: database})
		m.checkEverydayRequests(pipelineCost{1, twoRoundTrips}, "", warm, r.Members...)
		place("/v1/placement/spread", admin.SpreadDatabasesRequest{PlacementRequest: database, Shards: 2})
		m.checkEverydayRequests(pipelineCost{4, twoRoundTrips}, publishRequest, warm, r.Members...) // up to two entries per shard
		m.checkSpreadMessages(r)
	})
}

// countEntries returns the number of entries that the leaders of all shards have applied.
func (r *region) countEntries() (count int) {
	for _, g := range r.status().Groups {
		for _, replica := range g.Replicas {
			if g.Group != metadata.MetaGroup && replica.Node == g.Leader {
				count += int(replica.Applied)
			}
		}
	}
	return count
}
