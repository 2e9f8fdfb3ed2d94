package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// redisCluster is a Redis Cluster. Its first servers are the masters.
type redisCluster struct {
	t        *testing.T
	servers  []*nodes.Server
	conns    []*respConn
	busPorts []string
}

// startRedisCluster starts masters, and divides the slots equally among them.
func startRedisCluster(t *testing.T, masters int, directives ...string) *redisCluster {
	t.Helper()
	c := &redisCluster{t: t}
	for i := range masters {
		c.join(directives...)
		from, to := keyspace.SlotCount*i/masters, keyspace.SlotCount*(i+1)/masters-1
		c.conns[i].want(t, "+OK\r\n", "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(from), strconv.Itoa(to))
		c.conns[i].want(t, "+OK\r\n", "CLUSTER", "SET-CONFIG-EPOCH", strconv.Itoa(i+1))
	}
	c.meet()
	return c
}

// fastFailover makes a Redis Cluster fail over after three seconds. Other tests use a minute, because a busy machine can stall.
var fastFailover = []string{"--cluster-node-timeout", "3000"}

// join starts another server.
func (c *redisCluster) join(directives ...string) {
	bus := strconv.Itoa(nodes.LocalPort(c.t))
	args := []string{"--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-node-timeout", "60000", "--repl-diskless-sync-delay", "0",
		"--repl-backlog-size", "64mb"}
	s := nodes.StartRedis(c.t, append(args, directives...)...)
	c.servers, c.conns, c.busPorts = append(c.servers, s), append(c.conns, connect(c.t, s)), append(c.busPorts, bus)
}

// meet introduces all servers to each other, and waits until the cluster is up.
func (c *redisCluster) meet() {
	c.t.Helper()
	for i, s := range c.servers[1:] {
		c.conns[0].want(c.t, "+OK\r\n", "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(s.Port), c.busPorts[i+1])
	}
	for _, m := range c.conns {
		eventually(c.t, "the cluster is up", func() bool {
			info := m.do(c.t, "CLUSTER", "INFO")
			return strings.Contains(info, "cluster_state:ok") && strings.Contains(info, "slots_assigned:16384") &&
				strings.Contains(info, fmt.Sprintf("cluster_known_nodes:%d\r\n", len(c.servers)))
		})
	}
}

// do runs a command on the master of its key.
func (c *redisCluster) do(args ...string) string {
	c.t.Helper()
	for _, m := range c.conns {
		if reply := m.do(c.t, args...); !strings.HasPrefix(reply, "-MOVED") {
			return reply
		}
	}
	c.t.Fatalf("all servers redirected %q", args)
	return ""
}

// counterWorkload runs commands whose results change if they are duplicated, lost, delayed, or applied to another master's keys.
type counterWorkload struct {
	*redisCluster
	rng     *rand.Rand
	masters int
}

const counters = 300

func (c *counterWorkload) run(n int) {
	c.t.Helper()
	name := func(kind string) string { return fmt.Sprint(kind, c.rng.IntN(counters)) }
	for range n {
		tag := fmt.Sprintf("{%d}", c.rng.IntN(counters))
		commands := [][]string{{"INCR", name("counter:")}, {"RPUSH", name("list:"), strconv.Itoa(n)}}
		switch c.rng.IntN(40) {
		case 0:
			commands = append(commands, []string{"DEL", name("counter:")})
		case 1, 2, 3:
			commands = append(commands, []string{"MSET", tag + "a", "1", tag + "b", "2"}, []string{"RENAME", tag + "a", tag + "c"})
		case 4, 5, 6:
			commands = append(commands, []string{"PEXPIRE", name("counter:"), "20"})
		case 7:
			commands = append(commands, []string{"EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCRBY', KEYS[2], 3)", "2", tag + "x", tag + "y"})
		case 8:
			if c.rng.IntN(4) == 0 { // flushes only one master
				c.conns[c.rng.IntN(c.masters)].want(c.t, "+OK\r\n", []string{"FLUSHALL", "FLUSHDB"}[c.rng.IntN(2)])
			}
		case 9:
			for _, m := range c.conns[:c.masters] { // a resumed import refuses other code for a library of an earlier run
				m.do(c.t, "FUNCTION", "LOAD", "REPLACE", fmt.Sprintf("#!lua name=l%[1]d\nredis.register_function('f%[1]d', function() return %[1]d end)", n))
			}
		}
		for _, args := range commands {
			if reply := c.do(args...); reply[0] == '-' && !strings.Contains(reply, "no such key") {
				c.t.Fatalf("%q: %s", args, reply)
			}
		}
	}
}

// checkCopiedTo fails the test unless the target has exactly the cluster's data.
func (c *redisCluster) checkCopiedTo(to *respConn) {
	c.t.Helper()
	all := 0
	for _, m := range c.conns {
		m.want(c.t, "+OK\r\n", "CLIENT", "UNPAUSE") // keys do not expire during a pause
		eventually(c.t, "the expired keys are removed", func() bool { return countExpires(m.do(c.t, "INFO", "keyspace")) == 0 })
		for _, key := range redistest.Parts(c.t, m.do(c.t, "KEYS", "*")) {
			key = bulkText(c.t, key)
			all++
			if a, b := m.do(c.t, "DEBUG", "DIGEST-VALUE", key), to.do(c.t, "DEBUG", "DIGEST-VALUE", key); a != b {
				c.t.Errorf("%q has digest %s, want %s", key, shorten(b), shorten(a))
			}
		}
	}
	eventually(c.t, fmt.Sprintf("there are %d keys", all), func() bool { return to.do(c.t, "DBSIZE") == fmt.Sprintf(":%d\r\n", all) })
}

// countExpires returns the number of keys with a TTL from the output of INFO keyspace.
func countExpires(info string) (n int) {
	_, rest, _ := strings.Cut(info, "expires=")
	_, _ = fmt.Sscanf(rest, "%d", &n)
	return n
}

// While a Redis Cluster receives writes, the importer, the target and their connections are killed at random. In the end the target must
// have the data of all masters, with exact counters.
func TestLiveImportFromCluster(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	for name, directives := range map[string][]string{"standalone": nil, "a cluster": {"--cluster-enabled", "yes", "--shards", "2"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			seed := newSeed(t)
			c := &counterWorkload{startRedisCluster(t, 3), rand.New(rand.NewPCG(seed, 5)), 3}
			c.run(500)
			larder := startLarder(t, append(directives, "--checkpoint-log-bytes", "1mb")...)
			p := &liveImport{t: t, from: c.servers[1], to: larder}
			p.launch()
			p.injectFaults(c.rng, 12, c.run)
			p.cutOver()
			c.checkCopiedTo(connect(t, larder))
		})
	}
}

// cutOver ends the import with larder import finish, which pauses writes on the source.
func (i *liveImport) cutOver() {
	t := i.t
	t.Helper()
	for end := time.Now().Add(waitTimeout); !strings.Contains(i.Output(), "following"); time.Sleep(10 * time.Millisecond) {
		if i.relaunchIfExited(); time.Now().After(end) {
			t.Fatalf("the import did not start following: %s", i.Output())
		}
	}
	var out []byte
	var err error
	eventually(t, "the import finishes", func() bool {
		finish := exec.Command(larderProgram, "import", "finish", "--pause-source", "--to", i.to.Addr())
		finish.Env = append(os.Environ(), "LARDER_FROM=redis://"+i.from.Addr())
		out, err = finish.CombinedOutput()
		return err == nil || !strings.Contains(string(out), "did not catch up within") // after this timeout, the import continues unchanged
	})
	if err != nil || !strings.Contains(string(out), "are paused until") {
		t.Fatalf("import finish: got %v and %q, want a paused source; the import printed %s", err, out, i.Output())
	}
	if err := i.Wait(t); err != nil {
		t.Fatalf("%v: %s", err, i.Output())
	}
	to := connect(t, i.to)
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	to.want(t, ":1\r\n", "DEL", "mine")
}

// The master whose address the import was given is killed. The import continues from the promoted replica.
func TestLiveImportAcrossSourceFailover(t *testing.T) {
	long.Test(t, "waits for a Redis Cluster to fail over")
	t.Parallel()
	seed := newSeed(t)
	c := &counterWorkload{startRedisCluster(t, 3, fastFailover...), rand.New(rand.NewPCG(seed, 6)), 3}
	c.join(fastFailover...)
	c.meet()
	c.conns[3].want(t, "+OK\r\n", "CLUSTER", "REPLICATE", bulkText(t, c.conns[0].do(t, "CLUSTER", "MYID")))
	awaitReplicationInfo(t, c.conns[3], "master_link_status:up")
	c.conns[3].want(t, "+OK\r\n", "READWRITE")
	c.run(300)
	larder := startLarder(t)
	p := &liveImport{t: t, from: c.servers[0], to: larder}
	p.launch()
	p.AwaitOutputWhile(t, "following", func() { c.do("INCR", "counter:1") }) // a FLUSHALL would abort the copy
	c.run(300)
	if got := c.conns[0].do(t, "WAIT", "1", "0"); got != ":1\r\n" && got != ":2\r\n" { // the importer also counts as a replica
		t.Fatalf("WAIT returned %q, want 1 or 2", got)
	}
	c.servers[0].Kill()
	awaitReplicationInfo(t, c.conns[3], "role:master")
	c.servers, c.conns = append(c.servers[1:3], c.servers[3]), append(c.conns[1:3], c.conns[3])
	for _, m := range c.conns {
		eventually(t, "the cluster is up", func() bool { return strings.Contains(m.do(t, "CLUSTER", "INFO"), "cluster_state:ok") })
	}
	c.run(300)
	p.from = c.servers[0]
	p.cutOver()
	if p.runs != 1 {
		t.Errorf("the import ran %d times, want once", p.runs)
	}
	c.checkCopiedTo(connect(t, larder))
}

// If slots migrate in the source, the target's correct contents are unknown. The import must fail with an explanation, and refuse to
// resume.
func TestLiveImportAbortsOnSlotMigration(t *testing.T) {
	long.Test(t, "waits for a Redis Cluster to move slots")
	t.Parallel()
	t.Run("between two masters", func(t *testing.T) {
		t.Parallel()
		c := startRedisCluster(t, 2)
		slot := int(keyspace.Slot([]byte("key")))
		c.checkMigrationAbortsImport(slot*2/keyspace.SlotCount, c.servers[0])
	})
	t.Run("to a new master that is the import's seed", func(t *testing.T) {
		t.Parallel()
		c := startRedisCluster(t, 1)
		c.join()
		c.meet()
		c.checkMigrationAbortsImport(0, c.servers[1])
	})
}

// checkMigrationAbortsImport starts an import from the seed server, and then migrates a slot away from one of two masters.
func (c *redisCluster) checkMigrationAbortsImport(from int, seed *nodes.Server) {
	t := c.t
	t.Helper()
	slot := keyspace.Slot([]byte("key"))
	c.conns[from].want(t, "+OK\r\n", "SET", "key", "1")
	larder := startLarder(t)
	p := startLiveImport(t, seed, larder)
	p.AwaitOutput(t, "following")
	ids := []string{bulkText(t, c.conns[0].do(t, "CLUSTER", "MYID")), bulkText(t, c.conns[1].do(t, "CLUSTER", "MYID"))}
	n, to := strconv.Itoa(int(slot)), 1-from
	c.conns[to].want(t, "+OK\r\n", "CLUSTER", "SETSLOT", n, "IMPORTING", ids[from])
	c.conns[from].want(t, "+OK\r\n", "CLUSTER", "SETSLOT", n, "MIGRATING", ids[to])
	c.conns[from].want(t, "+OK\r\n", "MIGRATE", "127.0.0.1", strconv.Itoa(c.servers[to].Port), "key", "0", "5000")
	for _, i := range []int{to, from} {
		c.conns[i].want(t, "+OK\r\n", "CLUSTER", "SETSLOT", n, "NODE", ids[to])
	}
	if err := p.Wait(t); err == nil || !strings.Contains(p.Output(), "slots of the source have moved") || !strings.Contains(p.Output(), "start over") {
		t.Fatalf("the import exited with %v, want an error about moved slots: %s", err, p.Output())
	}
	if code, out := runImport(t, larder, "redis://"+seed.Addr()); code != 2 || !strings.Contains(out, "slots of the source have moved") {
		t.Fatalf("resuming the import exited with code %d, want 2 and an error about moved slots: %s", code, out)
	}
	other := connect(t, larder)
	if reply := other.do(t, "SET", "mine", "1"); !strings.HasPrefix(reply, "-READONLY") {
		t.Errorf("SET from another client returned %q, want READONLY", reply)
	}
	other.want(t, "+OK\r\n", "FLUSHALL")
	p = startLiveImport(t, seed, larder)
	p.AwaitOutput(t, "following")
	finishLiveImport(t, p, larder)
	other.want(t, bulk("1"), "GET", "key")
}

// After a planned failover, the import is connected to the former master, which is now a replica. It can still be finished, even if the
// last thing that it received was a PING.
func TestLiveImportAfterPlannedFailover(t *testing.T) {
	long.Test(t, "waits for a Redis Cluster to fail over")
	t.Parallel()
	const pingPeriod = "--repl-ping-replica-period"
	c := startRedisCluster(t, 2, pingPeriod, "1")
	c.join(pingPeriod, "1")
	c.meet()
	id := bulkText(t, c.conns[0].do(t, "CLUSTER", "MYID"))
	c.conns[2].want(t, "+OK\r\n", "CLUSTER", "REPLICATE", id)
	awaitReplicationInfo(t, c.conns[2], "master_link_status:up")
	for _, m := range c.conns[:2] { // otherwise the replica gets no vote, and does not retry for minutes
		eventually(t, "the masters know their replica", func() bool { return strings.Contains(m.do(t, "CLUSTER", "NODES"), " slave "+id) })
	}
	larder := startLarder(t)
	p := &liveImport{t: t, from: c.servers[1], to: larder}
	p.launch()
	p.AwaitOutputWhile(t, "following", func() { c.do("INCR", "counter") })
	eventually(t, "the replica takes over", func() bool { // redis-server abandons a manual failover after five seconds
		c.conns[2].want(t, "+OK\r\n", "CLUSTER", "FAILOVER")
		for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if replicationInfo(t, c.conns[2], "role") == "master" {
				return true
			}
		}
		return false
	})
	awaitReplicationInfo(t, c.conns[0], "master_link_status:up")
	eventually(t, "the import has reconnected", func() bool {
		return strings.Contains(c.conns[0].do(t, "INFO", "replication")+c.conns[2].do(t, "INFO", "replication"), ",port=0,state=online")
	})
	c.conns = []*respConn{c.conns[2], c.conns[1]}
	for i := range 100 {
		c.do("SET", strconv.Itoa(i), "1")
	}
	offset := func() string {
		_, rest, _ := strings.Cut(c.conns[0].do(t, "INFO", "replication"), "master_repl_offset:")
		at, _, _ := strings.Cut(rest, "\r")
		return at
	}
	written := offset()
	eventually(t, "the master sends a PING", func() bool { return offset() != written })
	p.cutOver()
	c.checkCopiedTo(connect(t, larder))
}
