package integration

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// liveImport is an import that is restarted whenever its process exits.
type liveImport struct {
	t        *testing.T
	from, to *nodes.Server
	*nodes.Process
	runs int
}

// launch starts the import's process, for the first time or after it has exited.
func (i *liveImport) launch() {
	i.t.Helper()
	if i.Process != nil {
		i.checkResumable()
	}
	i.Process = startLiveImport(i.t, i.from, i.to)
	i.runs++
}

// checkResumable fails the test if the import has reported that it cannot resume.
func (i *liveImport) checkResumable() {
	i.t.Helper()
	for _, fatal := range []string{"must start over", "state on the target has changed", "rejected a command", "goroutine "} {
		if out := i.Output(); strings.Contains(out, fatal) {
			i.t.Fatalf("the import failed permanently after %d runs: %s", i.runs, out)
		}
	}
}

// relaunchIfExited restarts the import if its process has exited.
func (i *liveImport) relaunchIfExited() {
	i.t.Helper()
	if i.HasExited() {
		i.launch()
	}
}

// injectFaults kills the importer, the target and their connections at random, while write sends commands to the source.
func (i *liveImport) injectFaults(rng *rand.Rand, rounds int, write func(commands int)) {
	t := i.t
	t.Helper()
	from, followed := connect(t, i.from), 0
	for range rounds {
		write(rng.IntN(200))
		if rng.IntN(3) > 0 { // otherwise the kill may hit the initial copy
			for end := time.Now().Add(waitTimeout); !strings.Contains(i.Output(), "following"); write(5) {
				if i.relaunchIfExited(); time.Now().After(end) {
					t.Fatalf("the import did not start following: %s", i.Output())
				}
			}
			followed++
			write(rng.IntN(100))
		}
		switch rng.IntN(5) {
		case 0, 1:
			i.Kill()
			i.launch()
		case 2:
			to := i.to
			to.Kill()
			write(rng.IntN(50))
			to.Start()
		case 3:
			from.do(t, "CLIENT", "KILL", "TYPE", "replica")
		case 4:
			connect(t, i.to).do(t, "CLIENT", "KILL", "TYPE", "normal")
		}
		i.relaunchIfExited()
	}
	t.Logf("the import ran %d times, and reached the following state in %d rounds", i.runs, followed)
}

// finish waits until the last change has reached the target, and stops the import.
func (i *liveImport) finish() {
	t := i.t
	t.Helper()
	connect(t, i.from).want(t, "+OK\r\n", "SET", "last", "marker")
	to := connect(t, i.to)
	for end := time.Now().Add(waitTimeout); to.do(t, "GET", "last") != bulk("marker"); time.Sleep(10 * time.Millisecond) {
		if i.relaunchIfExited(); time.Now().After(end) {
			t.Fatalf("the last change did not reach the target: %s", i.Output())
		}
	}
	finishLiveImport(t, i.Process, i.to)
	to.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
	to.want(t, "$-1\r\n", "IMPORT.GET", keyspace.ProgressName(0))
}

// While a redis-server receives writes, the importer, the target and their connections are killed at random. In the end both servers must
// have the same data, with exact counters.
func TestLiveImportSurvivesKills(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb")
	seed := newSeed(t)
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "20000", "key", "100")
	larder := startLarder(t, "--checkpoint-log-bytes", "1mb")
	c := &writeWorkload{t: t, conn: connect(t, old), anyDBConn: connect(t, old), g: newGenerator(seed)}
	c.run(300)
	p := &liveImport{t: t, from: old, to: larder}
	p.launch()
	p.injectFaults(rand.New(rand.NewPCG(seed, 3)), 24, c.run)
	p.finish()
	to := connect(t, larder)
	to.want(t, from.do(t, "GET", "counter"), "GET", "counter")
	awaitSameDigest(t, from, to)
}

// Like TestLiveImportSurvivesKills, for a target with several shards. The importer must split commands that span slots.
func TestLiveImportIntoShards(t *testing.T) {
	long.Test(t, "kills processes at random for many seconds")
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb")
	seed := newSeed(t)
	rng := rand.New(rand.NewPCG(seed, 4))
	from := connect(t, old)
	larder := startLarder(t, "--checkpoint-log-bytes", "1mb", "--cluster-enabled", "yes", "--shards", "4")
	const counters = 300
	counter := func() string { return fmt.Sprint("counter:", rng.IntN(counters)) }
	change := func(n int) {
		t.Helper()
		for range n {
			commands := [][]string{{"INCR", counter()}, {"MULTI"}, {"INCR", counter()}, {"DECR", counter()}, {"EXEC"}}
			switch rng.IntN(100) {
			case 0:
				commands = [][]string{{"FLUSHALL"}}
			case 1, 2, 3:
				commands = append(commands, []string{"DEL", counter(), counter(), counter()})
			case 4, 5, 6:
				commands = append(commands, []string{"MSET", counter(), "100", counter(), "200"})
			case 9, 10, 11: // soon exceeds the size limit of a transaction
				commands = append(commands, []string{"APPEND", "long", strings.Repeat("x", 100_000)})
			case 7:
				commands = append(commands, []string{"PEXPIRE", counter(), "20"})
			case 8:
				commands = append(commands, []string{"FUNCTION", "LOAD", "REPLACE", "#!lua name=l\nredis.register_function('f', function() return 1 end)"})
			}
			for _, args := range commands {
				if reply := from.do(t, args...); reply[0] == '-' {
					t.Fatal(reply)
				}
			}
		}
	}
	change(1000)
	p := &liveImport{t: t, from: old, to: larder}
	p.launch()
	moves := 0
	p.injectFaults(rng, 16, func(n int) {
		if change(n); n > 50 { // migrate slots; this fails if the target is down or another migration is in progress
			to := []string{"1", "2", "3", "4"}[rng.IntN(4)]
			slots := fmt.Sprintf("%d-%d", moves*400, moves*400+399)
			_, err := runTool(larderProgram, "cluster", "migrate-slots", "--from", "1", "--to", to, "--slots", slots, "--addr", larder.Addr())
			if err == nil {
				moves++
			}
		}
	})
	t.Logf("%d slot migrations were started", moves)
	p.finish()
	to := connect(t, larder)
	for i := range counters {
		name := fmt.Sprint("counter:", i)
		to.want(t, from.do(t, "GET", name), "GET", name)
	}
	to.want(t, from.do(t, "STRLEN", "long"), "STRLEN", "long")
	eventually(t, "both servers have the same number of keys", func() bool { return to.do(t, "DBSIZE") == from.do(t, "DBSIZE") })
}

// A server that restarts without import-mode in its configuration still keeps expired keys for an unfinished import. Setting import-mode to
// no abandons the import, and the keys are then removed.
func TestUnfinishedImportSurvivesRestart(t *testing.T) {
	t.Parallel()
	name := keyspace.ProgressName(0)
	larder := startLarder(t, "--hz", "500")
	c := connect(t, larder)
	c.want(t, "+OK\r\n", "CONFIG", "SET", "import-mode", "yes")
	c.want(t, "+OK\r\n", "CLIENT", "IMPORT-SOURCE", "ON")
	c.want(t, "+OK\r\n", "IMPORT.SET", name, "progress")
	c.want(t, "+OK\r\n", "SET", "brief", "1", "PX", "1")
	for _, saved := range []bool{false, true} {
		if saved {
			c.save(t)
		}
		larder.Kill()
		larder.Start()
		c = connect(t, larder)
		c.want(t, "*2\r\n"+bulk("import-mode")+bulk("no"), "CONFIG", "GET", "import-mode")
		time.Sleep(100 * time.Millisecond) // long enough for many active expiry cycles
		c.want(t, "$-1\r\n", "GET", "brief")
		c.want(t, ":1\r\n", "DBSIZE")
		c.want(t, bulk("progress"), "IMPORT.GET", name)
	}
	c.want(t, "+OK\r\n", "CONFIG", "SET", "import-mode", "no")
	eventually(t, "the expired key is removed", func() bool { return c.do(t, "DBSIZE") == ":0\r\n" })
	c.want(t, "$-1\r\n", "IMPORT.GET", name)
}
