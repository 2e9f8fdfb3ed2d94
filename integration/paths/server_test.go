package paths

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

var larderProgram string

func TestMain(m *testing.M) { os.Exit(nodes.Main(m, &larderProgram)) }

// serverPath is a way in which a request reaches a cluster.
type serverPath struct {
	name          string
	toFollower    bool
	before, after [][]string // in the same pipeline
}

var serverPaths = []*serverPath{
	{name: "on the leader"},
	{name: "behind a write in a pipeline", before: [][]string{marker}},
	{name: "before a write in a pipeline", after: [][]string{marker}},
	{name: "on a follower", toFollower: true},
	{name: "behind a write on a follower", toFollower: true, before: [][]string{marker}},
}

// testCluster has three nodes.
type testCluster struct {
	t                *testing.T
	leader, follower *redistest.Client
}

func startCluster(t *testing.T) *testCluster {
	var servers []*nodes.Server
	for range 3 {
		directives := nodes.WithTestDefaults("--enable-debug-command", "yes", "--log-segment-size", "4mb", "--maxmemory", "256mb")
		servers = append(servers, nodes.NewServer(t, larderProgram, t.TempDir(), directives...))
	}
	nodes.FormCluster(servers)
	if err := (nodes.CLI{Program: larderProgram}).AwaitVoters(nodes.Timeout, servers[0].Addr(), 3, "--settled"); err != nil {
		t.Fatal(err)
	}
	c := &testCluster{t: t}
	for _, s := range servers {
		conn, err := net.Dial("tcp", s.Addr())
		if err != nil {
			t.Fatal(err)
		}
		if client := redistest.NewClient(t, conn); c.leader == nil && strings.Contains(client.Do("ROLE"), "master") {
			c.leader = client
		} else {
			c.follower = client
		}
	}
	if c.leader == nil {
		t.Fatal("no node is the leader")
	}
	return c
}

// pipeline sends the commands together, and returns their replies.
func pipeline(client *redistest.Client, commands [][]string) (replies []string) {
	var text strings.Builder
	for _, words := range commands {
		text.WriteString(redistest.Encode(words...))
	}
	client.Send(text.String())
	for range commands {
		replies = append(replies, client.Reply())
	}
	return replies
}

// mustRun fails the test if one of the commands has an error.
func (c *testCluster) mustRun(client *redistest.Client, commands ...[]string) {
	c.t.Helper()
	for i, reply := range pipeline(client, commands) {
		if strings.HasPrefix(reply, "-") {
			c.t.Fatalf("%.100q: %q", commands[i], reply)
		}
	}
}

// send sends a call, and returns its own reply.
func (c *testCluster) send(call call, f *form, path *serverPath) string {
	commands, client := f.commands(call), c.leader
	if f.transaction {
		commands = slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})
	}
	if path.toFollower {
		client = c.follower
	}
	replies := pipeline(client, slices.Concat(path.before, commands, path.after))
	reply, _ := f.unwrap(replies[len(replies)-1-len(path.after)])
	return reply
}

// request is a call in one combination, on copies of the keys that no other request uses.
type request struct {
	call   call
	form   *form
	path   *serverPath
	isCold bool
	prefix string // of its keys

	base                         *request // the same call alone on the leader
	comparesReply, comparesValue bool

	reply, digests string
}

func (r *request) String() string {
	return fmt.Sprintf("%v %s, %s, cold: %t", r.call, r.form.name, r.path.name, r.isCold)
}

// TestServerPaths sends every call on keys to a cluster, and compares its reply and its keys with those of the call alone on the leader.
// Each call takes a few of the combinations, or all in make test-all.
func TestServerPaths(t *testing.T) {
	long.Costly(t, "sends thousands of writes to a cluster")
	c, calls, planned := startCluster(t), allCalls(t), 0
	for _, r := range representations {
		if r.name == "long" { // the copies would take too long
			continue
		}
		var requests []*request
		model := &matrix{shard: openShard(t, r), representation: r}
		for _, call := range calls {
			waits := call.desc.Flags&command.Blocking != 0 && r.fill == nil
			if call.suits(r.kind) && len(call.desc.Keys) > 0 && !waits {
				requests = append(requests, model.planRequests(call, &planned)...)
			}
		}
		c.mustRun(c.leader, append([][]string{{"FLUSHALL"}, {"FUNCTION", "LOAD", "REPLACE", library}}, r.setup()...)...)
		c.runRequests(requests, false)
		c.runRequests(requests, true)
		for _, q := range requests {
			q.compare(t, r)
		}
	}
}

// planRequests returns the base request of a call, and the sample of the others. planned counts all combinations so far.
func (m *matrix) planRequests(c call, planned *int) []*request {
	base := &request{call: c, form: alone, path: serverPaths[0]}
	base.base = base
	now := baseOf(c)
	first := m.newRun(now).execute()
	later := now
	later.delay = 1234
	if second := m.newRun(later).execute(); !m.dependsOnChance(now, first) && c.desc.Group != "cache" { // sessions grant the leases
		base.comparesReply, base.comparesValue = first.reply == second.reply && !describesReplica(c), first.digest == second.digest
	}
	list, share := []*request{base}, long.Or(1, 29)
	for _, f := range forms {
		if f.unwrap == nil || !f.suits(c) {
			continue
		}
		for _, path := range serverPaths {
			for _, isCold := range []bool{false, true} {
				if *planned++; *planned%share == 0 {
					other := *base
					other.form, other.path, other.isCold = f, path, isCold
					list = append(list, &other)
				}
			}
		}
	}
	return list
}

// runRequests runs the requests whose keys are cold, or the others.
func (c *testCluster) runRequests(all []*request, isCold bool) {
	var requests []*request
	var copies [][]string
	for i, q := range all {
		if q.isCold != isCold {
			continue
		}
		requests, q.prefix = append(requests, q), fmt.Sprintf("%06d:", i)
		for _, key := range []string{firstKey, secondKey} {
			if slices.Contains(q.call.words, key) {
				copies = append(copies, []string{"COPY", key, q.prefix + key})
			}
		}
	}
	for chunk := range slices.Chunk(copies, 100) {
		c.mustRun(c.leader, chunk...)
	}
	if isCold {
		c.mustRun(c.follower, marker, []string{"GET", firstKey + "-missing"}, []string{"DEBUG", "RELOAD"})
		c.mustRun(c.leader, []string{"DEBUG", "RELOAD"})
	}
	for _, q := range requests {
		words := slices.Clone(q.call.words)
		for i, word := range words {
			if word == firstKey || word == secondKey || word == newKey {
				words[i] = q.prefix + word
			}
		}
		q.reply = strings.ReplaceAll(c.send(call{q.call.desc, words}, q.form, q.path), q.prefix, "prefix:")
		// DEBUG does not wait for a write that a follower has answered, and a read waits only if the write affects its keys.
		c.mustRun(c.leader, []string{"EXISTS", q.prefix + firstKey, q.prefix + secondKey, q.prefix + newKey})
		q.digests = c.leader.Do("DEBUG", "DIGEST-VALUE", q.prefix+firstKey, q.prefix+secondKey, q.prefix+newKey)
	}
}

func (r *request) compare(t *testing.T, value *representation) {
	want := r.base.reply
	if r.form.script {
		want = asFromScript(want)
	}
	if r.form.script && isRefusedInScript(r.reply) {
		return
	}
	failsAlike := strings.HasPrefix(r.reply, "-") == strings.HasPrefix(want, "-")
	isRefusedEarly := strings.HasPrefix(r.reply, "-EXECABORT")
	if !failsAlike || r.comparesReply && !isRefusedEarly && r.reply != want {
		t.Errorf("%v on %v: got %.200q, want %.200q", r, value, r.reply, want)
	}
	if r.comparesValue && r.digests != r.base.digests {
		t.Errorf("%v on %v: the keys have the digests %q, want %q", r, value, r.digests, r.base.digests)
	}
}

// TestChanceOnServerPaths checks that sessions do not let a discarded run decide. Each script returns 1 with a chance of a third, after
// a step that makes a run outside the log start over.
func TestChanceOnServerPaths(t *testing.T) {
	long.Costly(t, "sends thousands of writes to a cluster")
	const calls, minWins, maxWins = 300, 51, 149 // six standard deviations
	c := startCluster(t)
	c.mustRun(c.leader, []string{"SADD", "members", "1", "2", "3"})
	scripts := []call{
		newCall("EVAL", "if math.random(3) == 1 then redis.call('INCR', KEYS[1]) return 1 end", "1", "counter"),
		newCall("EVAL", "if redis.call('SRANDMEMBER', KEYS[2]) == '1' then redis.call('INCR', KEYS[1]) return 1 end", "2", "counter", "members"),
		newCall("EVAL_RO", "if math.random(3) == 1 then for i = 1, 30000 do end return 1 end", "0"),
	}
	for _, script := range scripts {
		for _, path := range serverPaths {
			for _, f := range []*form{alone, inTransaction} {
				wins := 0
				for range calls {
					if c.send(script, f, path) == ":1\r\n" {
						wins++
					}
				}
				if wins < minWins || wins > maxWins {
					t.Errorf("%v %s, %s: %d of %d calls have returned 1, want about a third", script, f.name, path.name, wins, calls)
				}
			}
		}
	}
}
