package integration

import (
	"math/rand/v2"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// failoverClient is a cluster client that switches to another node when its connection fails.
type failoverClient struct {
	t       *testing.T
	rng     *rand.Rand
	members []*server
	conn    *wire
	g       *generator
	counted int // acknowledged increments of the counter
	unknown int // increments with an unknown outcome
}

// do sends a command once, and reports whether it got a reply.
func (p *failoverClient) do(args ...string) (reply string, answered bool) {
	p.t.Helper()
	if p.conn == nil {
		eventually(p.t, "a node accepts writes", func() bool {
			conn, err := dial(p.members[p.rng.IntN(len(p.members))].addr())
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

// change increments the counter, and sends random commands of all kinds.
func (p *failoverClient) change(rounds int) {
	p.t.Helper()
	for range rounds {
		if reply, answered := p.do("INCR", "counter"); answered && reply[0] == ':' {
			p.counted++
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

func number(t *testing.T, text string) int {
	t.Helper()
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func readCounter(t *testing.T, w *wire) int {
	t.Helper()
	_, text, _ := strings.Cut(w.do(t, "GET", "counter"), "\r\n")
	return number(t, strings.TrimSuffix(text, "\r\n"))
}

// Migrates a redis-server's data to three nodes and back, under writes. The old server, the import, the nodes and their connections are
// killed at random. After each cutover both sides must have the same data, with exact counters.
func TestMigrationToLarderAndBack(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	seed := newSeed(t)
	rng := rand.New(rand.NewPCG(seed, 5))
	old := startRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb", "--appendonly", "yes", "--appendfsync", "always")
	members := startMembers(t, 3, failover, "--checkpoint-log-bytes", "1mb")
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "5000", "key", "100")
	c := &changes{t: t, conn: connect(t, old), any: connect(t, old), g: newGenerator(seed)}
	p := &importing{t: t, from: old, to: members[0]}
	p.again()
	writeAndRetarget := func(n int) {
		c.do(n)
		p.to = members[rng.IntN(3)] // the node that is killed next, or that the next import connects to
	}
	p.goThrough(rng, 6, writeAndRetarget)

	old.kill()
	old.restart()
	from, c.conn, c.any = connect(t, old), connect(t, old), connect(t, old)
	c.do(20)
	eventually(t, "the import reports that it cannot resume", func() bool {
		select {
		case <-p.ended:
		default:
			return false
		}
		if strings.Contains(p.output.String(), "empty the target with FLUSHALL and FUNCTION FLUSH, then import again") {
			return true
		}
		p.again() // the import had failed to connect
		return false
	})
	target := connect(t, members[rng.IntN(3)])
	eventually(t, "the target is flushed", func() bool {
		return target.do(t, "FLUSHALL") == "+OK\r\n" && target.do(t, "FUNCTION", "FLUSH") == "+OK\r\n"
	})
	p.process = nil
	p.again()
	p.goThrough(rng, 6, writeAndRetarget)

	finished := ""
	eventually(t, "the cutover succeeds", func() bool {
		p.keep()
		out, err := exec.Command(larderProgram, "import", "finish", "--pause-source", "--to", p.to.addr()).CombinedOutput()
		finished = string(out)
		return err == nil
	})
	t.Log(finished)
	leader, _ := leaderOf(t, members)
	to := connect(t, leader)
	counted := readCounter(t, from)
	to.want(t, bulk(strconv.Itoa(counted)), "GET", "counter")
	awaitSame(t, from, to)

	(&failoverClient{t: t, rng: rng, members: members, g: newGenerator(seed + 1), counted: counted}).migrateBack(old, leader)
}

// migrateBack makes the old server replicate the cluster, under writes and kills, and then cuts over to it.
func (p *failoverClient) migrateBack(old, leader *server) {
	t, members := p.t, p.members
	t.Helper()
	from := connect(t, old)
	follow := func(n *server) {
		t.Helper()
		if reply := from.do(t, "REPLICAOF", "127.0.0.1", strconv.Itoa(n.port)); !strings.HasPrefix(reply, "+OK") { // the reply is longer if it already replicates n
			t.Fatalf("REPLICAOF returned %q, want OK", reply)
		}
	}
	follow(leader)
	from.want(t, "+OK\r\n", "CLIENT", "UNPAUSE")
	for range 8 {
		p.change(20 + p.rng.IntN(100))
		switch n := members[p.rng.IntN(3)]; p.rng.IntN(5) {
		case 0, 1:
			n.kill()
			p.change(p.rng.IntN(50))
			n.restart()
		case 2:
			old.kill()
			p.change(p.rng.IntN(50))
			old.restart()
			from = connect(t, old)
			follow(n)
		case 3:
			from.do(t, "CLIENT", "KILL", "TYPE", "master")
		case 4:
			follow(n)
		}
	}

	var to *wire
	eventually(t, "the old server has caught up", func() bool {
		leader, _ = leaderOf(t, members)
		to = connect(t, leader)
		follow(leader)
		eventually(t, "the replication link is up", func() bool { return info(t, from, "master_link_status") == "up" })
		to.want(t, "+OK\r\n", "CLIENT", "PAUSE", "60000", "WRITE")
		offset := number(t, info(t, to, "master_repl_offset"))
		for end := time.Now().Add(patience / 4); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if number(t, info(t, from, "slave_repl_offset")) >= offset && strings.Contains(to.do(t, "ROLE"), "master") {
				return true
			}
		}
		return false
	})
	awaitSame(t, to, from)
	from.want(t, "+OK\r\n", "REPLICAOF", "NO", "ONE")
	if last := readCounter(t, from); last < p.counted || last > p.counted+p.unknown {
		t.Errorf("the counter is %d, want %d acknowledged increments plus up to %d unknown ones", last, p.counted, p.unknown)
	}
}
