package integration

import (
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
)

// writeWorkload writes random commands of all kinds to a server, including some whose results change if they are duplicated, lost or delayed.
type writeWorkload struct {
	t         *testing.T
	conn      *respConn // in database 0
	anyDBConn *respConn // in all databases
	g         *generator
	round     int

	copying bool // the initial copy is in progress, which a FLUSHALL on redis-server would abort
}

const shortLivedKeys = 50

// run runs the given number of rounds of writes.
func (c *writeWorkload) run(rounds int) {
	c.t.Helper()
	for range rounds {
		c.round++
		n, brief := strconv.Itoa(c.round), fmt.Sprint("brief:", c.g.rng.IntN(shortLivedKeys))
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
			c.conn.enqueue(args...)
		}
		if err := c.conn.flush(); err != nil {
			c.t.Fatal(err)
		}
		for range commands {
			if reply, err := c.conn.readReply(); err != nil || reply[0] == '-' {
				c.t.Fatalf("a write returned %q, %v", reply, err)
			}
		}
		switch args := c.g.command(); {
		case args[0] == "CONFIG" || args[0] == "QUIT":
		case slices.ContainsFunc(args, func(word string) bool { return strings.EqualFold(word, "FAIL") }): // a failing BITFIELD creates a key of zeros, which redis-server 7.0 does not replicate
		case strings.HasPrefix(strings.ToUpper(args[0]), "FLUSH") && (c.round%50 != 0 || c.copying): // flush rarely, so that data accumulates
		default:
			c.anyDBConn.do(c.t, args...)
		}
	}
}

// startLiveImport starts larder import from a running server.
func startLiveImport(t *testing.T, from, to *nodes.Server, flags ...string) *nodes.Process {
	t.Helper()
	args := []string{"import", "redis://" + from.Addr(), "--to", to.Addr(), "--spool", t.TempDir()}
	return nodes.StartProcess(t, exec.Command(larderProgram, append(args, flags...)...))
}

// finishLiveImport ends the import p, whose source receives no more writes.
func finishLiveImport(t *testing.T, p *nodes.Process, to *nodes.Server) {
	t.Helper()
	code, out := 0, ""
	eventually(t, "the initial copy ends", func() bool {
		code, out = runImport(t, to, "finish", "--no-pause-source")
		return !strings.Contains(out, "still being copied")
	})
	if code != 0 {
		t.Fatalf("import finish exited with code %d: %s\nthe import: %s", code, out, p.Output())
	}
	if err := p.Wait(t); err != nil {
		t.Fatalf("the import exited with %v: %s", err, p.Output())
	}
}

// awaitMarker waits until the target has caught up. It writes marker, which must be a new value, to the source and polls the target.
func awaitMarker(t *testing.T, from, to *respConn, marker string) {
	t.Helper()
	from.want(t, "+OK\r\n", "SET", "last", marker)
	for end := time.Now().Add(waitTimeout); to.do(t, "GET", "last") != bulk(marker); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s did not reach the target: %s", marker, to.do(t, "INFO", "replication"))
		}
	}
}

// While a redis-server is copied and followed, short-lived keys are incremented and renewed, and the replication link is killed. In the end
// both servers must have the same data.
func TestLiveImport(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb")
	seed := newSeed(t)
	fillAllTypes(t, old, seed, long.Or(largeCollectionSize, 5000))
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", long.Or("100000", "20000"), "key", "100")
	larder := startLarder(t)
	to := connect(t, larder)

	c := &writeWorkload{t: t, conn: connect(t, old), anyDBConn: connect(t, old), g: newGenerator(seed + 1)}
	c.run(500)
	c.copying = true
	p := startLiveImport(t, old, larder)
	p.AwaitOutputWhile(t, "following", func() { c.run(10) })
	c.copying = false
	for range 4 {
		c.run(500)
		from.do(t, "CLIENT", "KILL", "TYPE", "replica")
	}
	c.run(500)
	awaitMarker(t, from, to, "last")
	finishLiveImport(t, p, larder)
	to.want(t, from.do(t, "GET", "counter"), "GET", "counter")
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
	awaitSameDigest(t, from, to)
}

// awaitSameDigest waits until the target has the same digest as the source.
func awaitSameDigest(t *testing.T, from, to *respConn) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); ; time.Sleep(100 * time.Millisecond) {
		for i := range shortLivedKeys { // redis-server's digest includes expired keys until they are accessed
			from.do(t, "EXISTS", fmt.Sprint("brief:", i))
		}
		if digestOf(t, to) == digestOf(t, from) {
			return
		}
		if time.Now().After(end) {
			reportDifferences(t, from, to)
		}
	}
}

// reportDifferences reports the keys that differ between two servers, and fails the test.
func reportDifferences(t *testing.T, from, to *respConn) {
	t.Helper()
	for db := range 16 {
		from.do(t, "SELECT", strconv.Itoa(db))
		to.do(t, "SELECT", strconv.Itoa(db))
		keys := map[string]bool{}
		for _, at := range []*respConn{from, to} {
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
func TestLiveImportRejectsInvalidSetup(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	connect(t, old).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", "secret")
	orphan := nodes.StartRedis(t, "--replicaof", "127.0.0.1 "+strconv.Itoa(nodes.LocalPort(t)))
	larder := startLarder(t)
	to := connect(t, larder)
	full := startLarder(t)
	connect(t, full).want(t, "+OK\r\n", "SET", "key", "value")
	targetReplica := nodes.StartRedis(t)
	host, port, _ := strings.Cut(full.Addr(), ":")
	connect(t, targetReplica).want(t, "+OK\r\n", "REPLICAOF", host, port)
	awaitReplicationInfo(t, connect(t, targetReplica), "master_link_status:up")
	for _, c := range []struct {
		source string
		to     *nodes.Server
		want   string
		flags  []string
	}{
		{old.Addr(), larder, "requires a password", nil},
		{"ada:wrong@" + old.Addr(), larder, "check the user name", nil},
		{":secret@" + old.Addr() + "/3", larder, "without a database", nil},
		{":secret@" + old.Addr(), full, "already has keys", nil},
		{":secret@" + old.Addr(), larder, "only for files", []string{"--existing", "keep"}},
		{orphan.Addr(), larder, "disconnected from its master", nil},
		{targetReplica.Addr(), full, "a replica of the target", []string{"--existing", "replace"}},
		{"127.0.0.1:" + strconv.Itoa(nodes.LocalPort(t)), larder, "refused", nil},
	} {
		code, out := runImport(t, c.to, "redis://"+c.source, c.flags...)
		if code != 2 || !strings.Contains(out, c.want) || !strings.Contains(out, "nothing has been changed") && c.want != "without a database" || strings.Contains(out, "secret") {
			t.Errorf("import from %s exited with code %d, want 2 and %q:\n%s", c.source, code, c.want, out)
		}
	}
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
}
