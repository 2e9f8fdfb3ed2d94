package integration

import (
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// changes writes random commands of all kinds to a server, including some whose results change if they are duplicated, lost or delayed.
type changes struct {
	t    *testing.T
	conn *wire // in database 0
	any  *wire // in all databases
	g    *generator
	n    int

	copied bool // the initial copy is in progress, which a FLUSHALL on redis-server would abort
}

const briefKeys = 50

// do runs the given number of rounds of writes.
func (c *changes) do(rounds int) {
	c.t.Helper()
	for range rounds {
		c.n++
		n, brief := strconv.Itoa(c.n), fmt.Sprint("brief:", c.g.rng.IntN(briefKeys))
		commands := [][]string{{"INCR", "counter"}, {"MULTI"}, {"INCR", "one"}, {"LPUSH", "latest", n}, {"LTRIM", "latest", "0", "50"}, {"DECR", "other"}, {"EXEC"}}
		switch c.g.rng.IntN(6) {
		case 0:
			commands = append(commands, []string{"SET", brief, n, "PX", strconv.Itoa(1 + c.g.rng.IntN(300))})
		case 1:
			commands = append(commands, []string{"PERSIST", brief})
		case 2:
			commands = append(commands, []string{"PEXPIRE", brief, strconv.Itoa(1 + c.g.rng.IntN(300))})
		default:
			commands = append(commands, []string{"INCR", brief})
		}
		for _, args := range commands {
			c.conn.put(args...)
		}
		if err := c.conn.send(); err != nil {
			c.t.Fatal(err)
		}
		for range commands {
			if reply, err := c.conn.reply(); err != nil || reply[0] == '-' {
				c.t.Fatalf("a write returned %q, %v", reply, err)
			}
		}
		switch args := c.g.command(); {
		case args[0] == "CONFIG" || args[0] == "QUIT":
		case slices.ContainsFunc(args, func(word string) bool { return strings.EqualFold(word, "FAIL") }): // a failing BITFIELD creates a key of zeros, which redis-server 7.0 does not replicate
		case strings.HasPrefix(strings.ToUpper(args[0]), "FLUSH") && (c.n%50 != 0 || c.copied): // flush rarely, so that data accumulates
		default:
			c.any.do(c.t, args...)
		}
	}
}

// startFollow starts larder import from a running server.
func startFollow(t *testing.T, from, to *server, flags ...string) *process {
	t.Helper()
	args := []string{"import", "redis://" + from.addr(), "--to", to.addr(), "--spool", t.TempDir()}
	return startProcess(t, exec.Command(larderProgram, append(args, flags...)...))
}

// awaitSaid waits until the process has printed words. It calls between after each check.
func (p *process) awaitSaid(t *testing.T, words string, between func()) {
	t.Helper()
	for end := time.Now().Add(patience); !strings.Contains(p.output.String(), words); between() {
		select {
		case <-p.ended:
			t.Fatalf("the process exited before printing %q: %s", words, p.output.String())
		default:
		}
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for the process to print %q: %s", words, p.output.String())
		}
	}
}

// awaitWord waits until the target has caught up. It writes word, which must be a new value, to the source and polls the target.
func awaitWord(t *testing.T, from, to *wire, word string) {
	t.Helper()
	from.want(t, "+OK\r\n", "SET", "last", word)
	for end := time.Now().Add(patience); to.do(t, "GET", "last") != bulk(word); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s did not reach the target: %s", word, to.do(t, "INFO", "replication"))
		}
	}
}

// While a redis-server is copied and followed, short-lived keys are incremented and renewed, and the replication link is killed. In the end
// both servers must have the same data.
func TestFollow(t *testing.T) {
	t.Parallel()
	old := startRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb")
	seed := newSeed(t)
	manyKinds(t, old, seed, long.Or(manyMembers, 5000))
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", long.Or("100000", "20000"), "key", "100")
	larder := startLarder(t)
	to := connect(t, larder)

	c := &changes{t: t, conn: connect(t, old), any: connect(t, old), g: newGenerator(seed + 1)}
	c.do(500)
	c.copied = true
	p := startFollow(t, old, larder)
	p.awaitSaid(t, "following", func() { c.do(10) })
	c.copied = false
	for range 4 {
		c.do(500)
		from.do(t, "CLIENT", "KILL", "TYPE", "replica")
	}
	c.do(500)
	awaitWord(t, from, to, "last")
	if err := p.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := p.wait(t); err != nil {
		t.Fatalf("%v: %s", err, p.output.String())
	}
	to.want(t, from.do(t, "GET", "counter"), "GET", "counter")
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
	awaitSame(t, from, to)
}

// awaitSame waits until the target has the same digest as the source.
func awaitSame(t *testing.T, from, to *wire) {
	t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		for i := range briefKeys { // redis-server's digest includes expired keys until they are accessed
			from.do(t, "EXISTS", fmt.Sprint("brief:", i))
		}
		if digestOf(t, to) == digestOf(t, from) {
			return
		}
		if time.Now().After(end) {
			tellDifferences(t, from, to)
		}
	}
}

// tellDifferences reports the keys that differ between two servers, and fails the test.
func tellDifferences(t *testing.T, from, to *wire) {
	t.Helper()
	for db := range 16 {
		from.do(t, "SELECT", strconv.Itoa(db))
		to.do(t, "SELECT", strconv.Itoa(db))
		keys := map[string]bool{}
		for _, at := range []*wire{from, to} {
			for _, key := range redistest.Parts(t, at.do(t, "KEYS", "*")) {
				_, key, _ = strings.Cut(key, "\r\n")
				keys[strings.TrimSuffix(key, "\r\n")] = true
			}
		}
		for key := range keys {
			for _, query := range [][]string{{"DEBUG", "DIGEST-VALUE", key}, {"PEXPIRETIME", key}} {
				if a, b := from.do(t, query...), to.do(t, query...); a != b {
					t.Errorf("database %d, %q: got %s, want %s; the type is %s", db, query, shorten(b), shorten(a), shorten(from.do(t, "TYPE", key)))
				}
			}
		}
	}
	t.Fatal("the digests differ")
}

// An unusable source or target is rejected before anything is changed, with an error that names the remedy.
func TestFollowRejectsInvalidSetup(t *testing.T) {
	t.Parallel()
	old := startRedis(t, "--repl-diskless-sync-delay", "0")
	connect(t, old).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", "secret")
	orphan := startRedis(t, "--replicaof", "127.0.0.1 "+strconv.Itoa(freePort(t)))
	larder := startLarder(t)
	to := connect(t, larder)
	full := startLarder(t)
	connect(t, full).want(t, "+OK\r\n", "SET", "key", "value")
	targetReplica := startRedis(t)
	host, port, _ := strings.Cut(full.addr(), ":")
	connect(t, targetReplica).want(t, "+OK\r\n", "REPLICAOF", host, port)
	awaitRole(t, connect(t, targetReplica), "master_link_status:up")
	for _, c := range []struct {
		source string
		to     *server
		want   string
		flags  []string
	}{
		{old.addr(), larder, "requires a password", nil},
		{"ada:wrong@" + old.addr(), larder, "check the user name", nil},
		{":secret@" + old.addr() + "/3", larder, "without a database", nil},
		{":secret@" + old.addr(), full, "already has keys", nil},
		{":secret@" + old.addr(), larder, "only for files", []string{"--existing", "keep"}},
		{orphan.addr(), larder, "disconnected from its master", nil},
		{targetReplica.addr(), full, "a replica of the target", []string{"--existing", "replace"}},
		{"127.0.0.1:" + strconv.Itoa(freePort(t)), larder, "refused", nil},
	} {
		code, out := runImport(t, c.to, "redis://"+c.source, c.flags...)
		if code != 2 || !strings.Contains(out, c.want) || !strings.Contains(out, "nothing has been changed") && c.want != "without a database" || strings.Contains(out, "secret") {
			t.Errorf("import from %s exited with code %d, want 2 and %q:\n%s", c.source, code, c.want, out)
		}
	}
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
}
