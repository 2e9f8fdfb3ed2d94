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

// changes keep a server busy with random commands of all kinds, and with some that are wrong if they are done twice, not at all, or too late.
type changes struct {
	t    *testing.T
	conn *wire // in database 0
	any  *wire // in all databases
	g    *generator
	n    int

	copied bool // a copy is under way, which redis-server ends when it does a FLUSHALL
}

const briefKeys = 50

// do makes some more.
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
				c.t.Fatalf("%q, %v", reply, err)
			}
		}
		switch args := c.g.command(); {
		case args[0] == "CONFIG" || args[0] == "QUIT":
		case slices.ContainsFunc(args, func(word string) bool { return strings.EqualFold(word, "FAIL") }): // a BITFIELD that fails makes a key of zeros, which redis-server 7.0 tells nobody
		case strings.HasPrefix(strings.ToUpper(args[0]), "FLUSH") && (c.n%50 != 0 || c.copied): // something is to be left
		default:
			c.any.do(c.t, args...)
		}
	}
}

// startFollow has a server follow another one.
func startFollow(t *testing.T, from, to *server, flags ...string) *process {
	t.Helper()
	args := []string{"import", "redis://" + from.addr(), "--to", to.addr(), "--spool", t.TempDir()}
	return startProcess(t, exec.Command(larderProgram, append(args, flags...)...))
}

// awaitSaid waits until a process has said something, and has others do what they do meanwhile.
func (p *process) awaitSaid(t *testing.T, words string, meanwhile func()) {
	t.Helper()
	for end := time.Now().Add(patience); !strings.Contains(p.output.String(), words); meanwhile() {
		select {
		case <-p.ended:
			t.Fatalf("it ended, and said %s", p.output.String())
		default:
		}
		if time.Now().After(end) {
			t.Fatalf("it does not say %q, but %s", words, p.output.String())
		}
	}
}

// awaitWord waits until a server has done all that its source has: it sets a key there, to what was never there before.
func awaitWord(t *testing.T, from, to *wire, word string) {
	t.Helper()
	from.want(t, "+OK\r\n", "SET", "last", word)
	for end := time.Now().Add(patience); to.do(t, "GET", "last") != bulk(word); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s does not arrive: %s", word, to.do(t, "INFO", "replication"))
		}
	}
}

// TestFollow: while a redis-server is copied and followed, keys that live for a moment are counted up and renewed, and the connection to it
// is lost. In the end both have the same.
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

// awaitSame waits until a server has what its source has.
func awaitSame(t *testing.T, from, to *wire) {
	t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		for i := range briefKeys { // redis-server counts what has ended until somebody asks for it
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

// tellDifferences names the keys that two servers do not have alike.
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
			for _, about := range [][]string{{"DEBUG", "DIGEST-VALUE", key}, {"PEXPIRETIME", key}} {
				if a, b := from.do(t, about...), to.do(t, about...); a != b {
					t.Errorf("database %d, %q: %s, not %s; %s", db, about, shorten(b), shorten(a), shorten(from.do(t, "TYPE", key)))
				}
			}
		}
	}
	t.Fatal("the digests differ")
}

// TestFollowRefuses: what cannot be followed is refused before anything is changed, with what one can do.
func TestFollowRefuses(t *testing.T) {
	t.Parallel()
	old := startRedis(t, "--repl-diskless-sync-delay", "0")
	connect(t, old).want(t, "+OK\r\n", "CONFIG", "SET", "requirepass", "secret")
	orphan := startRedis(t, "--replicaof", "127.0.0.1 "+strconv.Itoa(freePort(t)))
	larder := startLarder(t)
	to := connect(t, larder)
	full := startLarder(t)
	connect(t, full).want(t, "+OK\r\n", "SET", "key", "value")
	own := startRedis(t)
	host, port, _ := strings.Cut(full.addr(), ":")
	connect(t, own).want(t, "+OK\r\n", "REPLICAOF", host, port)
	awaitRole(t, connect(t, own), "master_link_status:up")
	for _, c := range []struct {
		source string
		to     *server
		says   string
		flags  []string
	}{
		{old.addr(), larder, "requires a password", nil},
		{"ada:wrong@" + old.addr(), larder, "check the user name", nil},
		{":secret@" + old.addr() + "/3", larder, "without a database", nil},
		{":secret@" + old.addr(), full, "already has keys", nil},
		{":secret@" + old.addr(), larder, "only for files", []string{"--existing", "keep"}},
		{orphan.addr(), larder, "disconnected from its master", nil},
		{own.addr(), full, "a replica of the target", []string{"--existing", "replace"}},
		{"127.0.0.1:" + strconv.Itoa(freePort(t)), larder, "refused", nil},
	} {
		code, said := runImport(t, c.to, "redis://"+c.source, c.flags...)
		if code != 2 || !strings.Contains(said, c.says) || !strings.Contains(said, "nothing has been changed") && c.says != "without a database" || strings.Contains(said, "secret") {
			t.Errorf("%s ended with %d, and said\n%s", c.source, code, said)
		}
	}
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
}
