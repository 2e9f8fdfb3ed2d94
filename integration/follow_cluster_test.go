package integration

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// redisCluster is servers of a Redis Cluster, whose first ones are its masters.
type redisCluster struct {
	t       *testing.T
	servers []*server
	conns   []*wire
	busses  []string
}

// startRedisCluster starts masters that have equal parts of the slots.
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

// failsOver has a server take the place of one that has been silent for some seconds. Others wait for a minute, as a busy machine may be silent
// itself.
var failsOver = []string{"--cluster-node-timeout", "3000"}

// join starts another server.
func (c *redisCluster) join(directives ...string) {
	bus := strconv.Itoa(freePort(c.t))
	args := []string{"--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-node-timeout", "60000", "--repl-diskless-sync-delay", "0",
		"--repl-backlog-size", "64mb"}
	s := startRedis(c.t, append(args, directives...)...)
	c.servers, c.conns, c.busses = append(c.servers, s), append(c.conns, connect(c.t, s)), append(c.busses, bus)
}

// meet makes all servers known to each other.
func (c *redisCluster) meet() {
	c.t.Helper()
	for i, s := range c.servers[1:] {
		c.conns[0].want(c.t, "+OK\r\n", "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(s.port), c.busses[i+1])
	}
	for _, m := range c.conns {
		eventually(c.t, "the cluster is up", func() bool {
			info := m.do(c.t, "CLUSTER", "INFO")
			return strings.Contains(info, "cluster_state:ok") && strings.Contains(info, "slots_assigned:16384") &&
				strings.Contains(info, fmt.Sprintf("cluster_known_nodes:%d\r\n", len(c.servers)))
		})
	}
}

// do has the master of a key do a command.
func (c *redisCluster) do(args ...string) string {
	c.t.Helper()
	for _, m := range c.conns {
		if reply := m.do(c.t, args...); !strings.HasPrefix(reply, "-MOVED") {
			return reply
		}
	}
	c.t.Fatalf("nobody does %q", args)
	return ""
}

// counting keeps a cluster busy with commands that are wrong if they are done twice, not at all, too late, or at another master's keys.
type counting struct {
	*redisCluster
	rng     *rand.Rand
	masters int
}

const counters = 300

func (c *counting) change(n int) {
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
			if c.rng.IntN(4) == 0 { // at one master alone
				c.conns[c.rng.IntN(c.masters)].want(c.t, "+OK\r\n", []string{"FLUSHALL", "FLUSHDB"}[c.rng.IntN(2)])
			}
		case 9:
			for _, m := range c.conns[:c.masters] {
				m.do(c.t, "FUNCTION", "LOAD", "REPLACE", fmt.Sprintf("#!lua name=l\nredis.register_function('f', function() return %d end)", n))
			}
		}
		for _, args := range commands {
			if reply := c.do(args...); reply[0] == '-' && !strings.Contains(reply, "no such key") {
				c.t.Fatalf("%q: %s", args, reply)
			}
		}
	}
}

// mustBeIn fails the test unless a server has exactly what the cluster has.
func (c *redisCluster) mustBeIn(to *wire) {
	c.t.Helper()
	all := 0
	for _, m := range c.conns {
		m.want(c.t, "+OK\r\n", "CLIENT", "UNPAUSE") // until then nothing ends
		eventually(c.t, "what has ended is removed", func() bool { return expiresOf(m.do(c.t, "INFO", "keyspace")) == 0 })
		for _, key := range redistest.Parts(c.t, m.do(c.t, "KEYS", "*")) {
			key = text(c.t, key)
			all++
			if a, b := m.do(c.t, "DEBUG", "DIGEST-VALUE", key), to.do(c.t, "DEBUG", "DIGEST-VALUE", key); a != b {
				c.t.Errorf("%q is %s, not %s", key, shorten(b), shorten(a))
			}
		}
	}
	eventually(c.t, fmt.Sprintf("there are %d keys", all), func() bool { return to.do(c.t, "DBSIZE") == fmt.Sprintf(":%d\r\n", all) })
}

// expiresOf is how many keys of INFO keyspace have a time to live.
func expiresOf(info string) (n int) {
	_, rest, _ := strings.Cut(info, "expires=")
	_, _ = fmt.Sscanf(rest, "%d", &n)
	return n
}

// TestFollowCluster: while the masters of a Redis Cluster are in use, the importer, the server that it fills, and the connections between them are
// killed at random. In the end the server has what all masters had, and every counter is exact.
func TestFollowCluster(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	for name, directives := range map[string][]string{"a lone server": nil, "a cluster": {"--cluster-enabled", "yes", "--shards", "2"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			seed := newSeed(t)
			c := &counting{startRedisCluster(t, 3), rand.New(rand.NewPCG(seed, 5)), 3}
			c.change(500)
			larder := startLarder(t, append(directives, "--checkpoint-log-bytes", "1mb")...)
			p := &importing{t: t, from: c.servers[1], to: larder}
			p.again()
			p.goThrough(c.rng, 12, c.change)
			p.takeOver()
			c.mustBeIn(connect(t, larder))
		})
	}
}

// takeOver ends the import by larder import finish, while the source holds back writes.
func (i *importing) takeOver() {
	t := i.t
	t.Helper()
	for end := time.Now().Add(patience); !strings.Contains(i.output.String(), "following"); time.Sleep(10 * time.Millisecond) {
		if i.keep(); time.Now().After(end) {
			t.Fatalf("it does not follow, but says %s", i.output.String())
		}
	}
	var said []byte
	var err error
	eventually(t, "the import comes to its end", func() bool {
		finish := exec.Command(larderProgram, "import", "finish", "--pause-source", "--to", i.to.addr())
		finish.Env = append(os.Environ(), "LARDER_FROM=redis://"+i.from.addr())
		said, err = finish.CombinedOutput()
		return err == nil || !strings.Contains(string(said), "did not catch up within") // then all goes on as before
	})
	if err != nil || !strings.Contains(string(said), "are paused until") {
		t.Fatalf("%v: %s; the import said %s", err, said, i.output.String())
	}
	if err := i.wait(t); err != nil {
		t.Fatalf("%v: %s", err, i.output.String())
	}
	to := connect(t, i.to)
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	to.want(t, ":1\r\n", "DEL", "mine")
}

// TestFollowClusterThatFailsOver: the master that the import was told dies, and its replica takes its place. The import goes on there.
func TestFollowClusterThatFailsOver(t *testing.T) {
	long.Test(t, "waits for a Redis Cluster to fail over")
	t.Parallel()
	seed := newSeed(t)
	c := &counting{startRedisCluster(t, 3, failsOver...), rand.New(rand.NewPCG(seed, 6)), 3}
	c.join(failsOver...)
	c.meet()
	c.conns[3].want(t, "+OK\r\n", "CLUSTER", "REPLICATE", text(t, c.conns[0].do(t, "CLUSTER", "MYID")))
	awaitRole(t, c.conns[3], "master_link_status:up")
	c.conns[3].want(t, "+OK\r\n", "READWRITE")
	c.change(300)
	larder := startLarder(t)
	p := &importing{t: t, from: c.servers[0], to: larder}
	p.again()
	p.awaitSaid(t, "following", func() { c.do("INCR", "counter:1") }) // a FLUSHALL would end the copy
	c.change(300)
	if got := c.conns[0].do(t, "WAIT", "1", "0"); got != ":1\r\n" && got != ":2\r\n" { // the importer counts as well
		t.Fatal(got)
	}
	c.servers[0].kill()
	awaitRole(t, c.conns[3], "role:master")
	c.servers, c.conns = append(c.servers[1:3], c.servers[3]), append(c.conns[1:3], c.conns[3])
	for _, m := range c.conns {
		eventually(t, "the cluster is up", func() bool { return strings.Contains(m.do(t, "CLUSTER", "INFO"), "cluster_state:ok") })
	}
	c.change(300)
	p.from = c.servers[0]
	p.takeOver()
	if p.runs != 1 {
		t.Errorf("the import has ended meanwhile, and was begun again: %d runs", p.runs)
	}
	c.mustBeIn(connect(t, larder))
}

// TestFollowClusterWhoseSlotsMove: the import ends and says so, since nobody can tell what the server has to have. It does not go on either.
func TestFollowClusterWhoseSlotsMove(t *testing.T) {
	long.Test(t, "waits for a Redis Cluster to move slots")
	t.Parallel()
	t.Run("between two", func(t *testing.T) {
		t.Parallel()
		c := startRedisCluster(t, 2)
		slot := int(keyspace.Slot([]byte("key")))
		c.mustEndMoves(slot*2/keyspace.SlotCount, c.servers[0])
	})
	t.Run("to a new one, which the import was told", func(t *testing.T) {
		t.Parallel()
		c := startRedisCluster(t, 1)
		c.join()
		c.meet()
		c.mustEndMoves(0, c.servers[1])
	})
}

// mustEndMoves moves a slot away from one of two masters, while the cluster is followed that a server belongs to.
func (c *redisCluster) mustEndMoves(from int, told *server) {
	t := c.t
	t.Helper()
	slot := keyspace.Slot([]byte("key"))
	c.conns[from].want(t, "+OK\r\n", "SET", "key", "1")
	larder := startLarder(t)
	p := startFollow(t, told, larder)
	p.awaitSaid(t, "following", func() { time.Sleep(10 * time.Millisecond) })
	ids := []string{text(t, c.conns[0].do(t, "CLUSTER", "MYID")), text(t, c.conns[1].do(t, "CLUSTER", "MYID"))}
	n, to := strconv.Itoa(int(slot)), 1-from
	c.conns[to].want(t, "+OK\r\n", "CLUSTER", "SETSLOT", n, "IMPORTING", ids[from])
	c.conns[from].want(t, "+OK\r\n", "CLUSTER", "SETSLOT", n, "MIGRATING", ids[to])
	c.conns[from].want(t, "+OK\r\n", "MIGRATE", "127.0.0.1", strconv.Itoa(c.servers[to].port), "key", "0", "5000")
	for _, i := range []int{to, from} {
		c.conns[i].want(t, "+OK\r\n", "CLUSTER", "SETSLOT", n, "NODE", ids[to])
	}
	if err := p.wait(t); err == nil || !strings.Contains(p.output.String(), "slots of the source have moved") || !strings.Contains(p.output.String(), "start over") {
		t.Fatalf("%v: %s", err, p.output.String())
	}
	if code, said := runImport(t, larder, "redis://"+told.addr()); code != 2 || !strings.Contains(said, "slots of the source have moved") {
		t.Fatalf("%d: %s", code, said)
	}
	other := connect(t, larder)
	if reply := other.do(t, "SET", "mine", "1"); !strings.HasPrefix(reply, "-READONLY") {
		t.Error("others may write: ", reply)
	}
	other.want(t, "+OK\r\n", "FLUSHALL")
	p = startFollow(t, told, larder)
	p.awaitSaid(t, "following", func() { time.Sleep(10 * time.Millisecond) })
	if err := p.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := p.wait(t); err != nil {
		t.Fatalf("%v: %s", err, p.output.String())
	}
	other.want(t, bulk("1"), "GET", "key")
}

// TestFollowClusterAfterPlannedFailover: the link then leads to the former master, which is a replica by now. The import can be finished
// all the same, though nothing but a PING has come for a while.
func TestFollowClusterAfterPlannedFailover(t *testing.T) {
	long.Test(t, "waits for a Redis Cluster to fail over")
	t.Parallel()
	const often = "--repl-ping-replica-period"
	c := startRedisCluster(t, 2, often, "1")
	c.join(often, "1")
	c.meet()
	id := text(t, c.conns[0].do(t, "CLUSTER", "MYID"))
	c.conns[2].want(t, "+OK\r\n", "CLUSTER", "REPLICATE", id)
	awaitRole(t, c.conns[2], "master_link_status:up")
	for _, m := range c.conns[:2] { // else it gets no vote, and asks for none again for minutes
		eventually(t, "the masters know their replica", func() bool { return strings.Contains(m.do(t, "CLUSTER", "NODES"), " slave "+id) })
	}
	larder := startLarder(t)
	p := &importing{t: t, from: c.servers[1], to: larder}
	p.again()
	p.awaitSaid(t, "following", func() { c.do("INCR", "counter") })
	eventually(t, "the replica takes over", func() bool { // redis-server gives that up after five seconds
		c.conns[2].want(t, "+OK\r\n", "CLUSTER", "FAILOVER")
		for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if info(t, c.conns[2], "role") == "master" {
				return true
			}
		}
		return false
	})
	awaitRole(t, c.conns[0], "master_link_status:up")
	eventually(t, "the import goes on", func() bool {
		return strings.Contains(c.conns[0].do(t, "INFO", "replication")+c.conns[2].do(t, "INFO", "replication"), ",port=0,state=online")
	})
	c.conns = []*wire{c.conns[2], c.conns[1]}
	for i := range 100 {
		c.do("SET", strconv.Itoa(i), "1")
	}
	offset := func() string {
		_, rest, _ := strings.Cut(c.conns[0].do(t, "INFO", "replication"), "master_repl_offset:")
		at, _, _ := strings.Cut(rest, "\r")
		return at
	}
	written := offset()
	eventually(t, "a PING comes", func() bool { return offset() != written })
	p.takeOver()
	c.mustBeIn(connect(t, larder))
}
