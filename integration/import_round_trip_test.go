package integration

import (
	"math/rand/v2"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// failoverClient is a cluster client that switches to another node when its connection fails.
type failoverClient struct {
	t       *testing.T
	rng     *rand.Rand
	members []*nodes.Server
	conn    *respConn
	g       *generator
	acked   int // acknowledged increments of the counter
	unknown int // increments with an unknown outcome
}

// do sends a command once, and reports whether it got a reply.
func (p *failoverClient) do(args ...string) (reply string, answered bool) {
	p.t.Helper()
	if p.conn == nil {
		eventually(p.t, "a node accepts writes", func() bool {
			conn, err := dial(p.members[p.rng.IntN(len(p.members))].Addr())
			if err != nil {
				return false
			}
			p.conn = conn
			if reply, err := conn.try("SET", "probe", "1"); err != nil || reply != "+OK\r\n" {
				p.disconnect()
			}
			return p.conn != nil
		})
	}
	reply, err := p.conn.try(args...)
	if err != nil {
		p.disconnect()
	}
	return reply, err == nil
}

func (p *failoverClient) disconnect() {
	_ = p.conn.conn.Close()
	p.conn = nil
}

// runWrites increments the counter, and sends random commands of all kinds.
func (p *failoverClient) runWrites(rounds int) {
	p.t.Helper()
	for range rounds {
		if reply, answered := p.do("INCR", "counter"); answered && reply[0] == ':' {
			p.acked++
		} else {
			p.unknown++
		}
		p.do("SET", "brief:1", "x", "PX", strconv.Itoa(1+p.rng.IntN(30)))
		p.do("SPOP", "drawn")
		p.do("SADD", "drawn", strconv.Itoa(p.rng.IntN(100)))
		switch args := p.g.command(); strings.ToUpper(args[0]) {
		case "CONFIG", "QUIT", "FLUSHALL", "FLUSHDB", "SWAPDB", "SELECT":
		default:
			p.do(args...)
		}
	}
}

func mustAtoi(t *testing.T, text string) int {
	t.Helper()
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func readCounter(t *testing.T, w *respConn) int {
	t.Helper()
	_, text, _ := strings.Cut(w.do(t, "GET", "counter"), "\r\n")
	return mustAtoi(t, strings.TrimSuffix(text, "\r\n"))
}

// Migrates a redis-server's data to three nodes and back, under writes. The old server, the import, the nodes and their connections are
// killed at random. After each cutover both sides must have the same data, with exact counters.
func TestMigrationToLarderAndBack(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	seed := newSeed(t)
	rng := rand.New(rand.NewPCG(seed, 5))
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb", "--appendonly", "yes", "--appendfsync", "always")
	members := startMembers(t, 3, failover, "--checkpoint-log-bytes", "1mb")
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "5000", "key", "100")
	c := &writeWorkload{t: t, conn: connect(t, old), anyDBConn: connect(t, old), g: newGenerator(seed)}
	p := &liveImport{t: t, from: old, to: members[0]}
	p.launch()
	writeAndRetarget := func(n int) {
		c.run(n)
		p.to = members[rng.IntN(3)] // the node that is killed next, or that the next import connects to
	}
	p.injectFaults(rng, 6, writeAndRetarget)

	old.Kill()
	old.Start()
	from, c.conn, c.anyDBConn = connect(t, old), connect(t, old), connect(t, old)
	c.run(20)
	eventually(t, "the import reports that it cannot resume", func() bool {
		if !p.HasExited() {
			return false
		}
		if strings.Contains(p.Output(), "empty its databases with FLUSHDB, then import again") {
			return true
		}
		p.launch() // the import had failed to connect
		return false
	})
	target := connect(t, members[rng.IntN(3)])
	eventually(t, "the target is flushed", func() bool {
		return target.do(t, "FLUSHALL") == "+OK\r\n" && target.do(t, "FUNCTION", "FLUSH") == "+OK\r\n"
	})
	p.Process = nil
	p.launch()
	p.injectFaults(rng, 6, writeAndRetarget)

	finished := ""
	eventually(t, "the cutover succeeds", func() bool {
		p.relaunchIfExited()
		out, err := exec.Command(larderProgram, "import", "finish", "--pause-source", "--to", p.to.Addr()).CombinedOutput()
		finished = string(out)
		return err == nil
	})
	t.Log(finished)
	leader, _ := awaitLeader(t, members)
	to := connect(t, leader)
	counted := readCounter(t, from)
	to.want(t, bulk(strconv.Itoa(counted)), "GET", "counter")
	awaitSameDigest(t, from, to)

	(&failoverClient{t: t, rng: rng, members: members, g: newGenerator(seed + 1), acked: counted}).migrateBack(old, leader)
}

// migrateBack makes the old server replicate the cluster, under writes and kills, and then cuts over to it.
func (p *failoverClient) migrateBack(old, leader *nodes.Server) {
	t, members := p.t, p.members
	t.Helper()
	from := connect(t, old)
	follow := func(n *nodes.Server) {
		t.Helper()
		if reply := from.do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(n.Port)); !strings.HasPrefix(reply, "+OK") { // the reply is longer if it already replicates n
			t.Fatalf("REPLICAOF returned %q, want OK", reply)
		}
	}
	follow(leader)
	from.want(t, "+OK\r\n", "CLIENT", "UNPAUSE")
	for range 8 {
		p.runWrites(20 + p.rng.IntN(100))
		switch n := members[p.rng.IntN(3)]; p.rng.IntN(5) {
		case 0, 1:
			n.Kill()
			p.runWrites(p.rng.IntN(50))
			n.Start()
		case 2:
			old.Kill()
			p.runWrites(p.rng.IntN(50))
			old.Start()
			from = connect(t, old)
			follow(n)
		case 3:
			from.do(t, "CLIENT", "KILL", "TYPE", "master")
		case 4:
			follow(n)
		}
	}

	var to *respConn
	eventually(t, "the old server has caught up", func() bool {
		leader, _ = awaitLeader(t, members)
		to = connect(t, leader)
		follow(leader)
		eventually(t, "the replication link is up", func() bool { return replicationInfo(t, from, "master_link_status") == "up" })
		to.want(t, "+OK\r\n", "CLIENT", "PAUSE", "60000", "WRITE")
		offset := mustAtoi(t, replicationInfo(t, to, "master_repl_offset"))
		for end := time.Now().Add(waitTimeout / 4); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if mustAtoi(t, replicationInfo(t, from, "slave_repl_offset")) >= offset && strings.Contains(to.do(t, "ROLE"), "master") {
				return true
			}
		}
		return false
	})
	awaitSameDigest(t, to, from)
	from.want(t, "+OK\r\n", "REPLICAOF", "NO", "ONE")
	if last := readCounter(t, from); last < p.acked || last > p.acked+p.unknown {
		t.Errorf("the counter is %d, want %d acknowledged increments plus up to %d unknown ones", last, p.acked, p.unknown)
	}
}
