package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// awaitReplicationInfo waits until INFO replication contains want.
func awaitReplicationInfo(t *testing.T, c *respConn, want string) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); !strings.Contains(c.do(t, "INFO", "replication"), want); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("INFO replication does not contain %s: %s", want, c.do(t, "INFO", "replication"))
		}
	}
}

// An import that is still copying aborts if the target is flushed, or if a second import starts. The second import starts over.
func TestImportAbortsWhenTargetIsFlushedOrClaimed(t *testing.T) {
	long.Test(t, "waits for redis-server's sync delay of 5 s")
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "200000", "key", "100")
	larder := startLarder(t)
	to := connect(t, larder)
	wantAborted := func(p *nodes.Process) {
		t.Helper()
		if err := p.Wait(t); err == nil || !strings.Contains(p.Output(), "larder: the import's state on the target has changed") {
			t.Errorf("the import exited with %v, want an error about its state: %s", err, p.Output())
		}
	}

	// A flush before any data has arrived: nothing may be imported afterwards.
	from.want(t, "+OK\r\n", "CONFIG", "SET", "repl-diskless-sync-delay", "5")
	p := startLiveImport(t, old, larder)
	awaitReplicationInfo(t, to, "import_db0:state=copying")
	to.want(t, "+OK\r\n", "FLUSHALL")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	wantAborted(p)
	to.want(t, ":1\r\n", "DBSIZE")
	to.want(t, "+OK\r\n", "FLUSHALL")
	from.want(t, "+OK\r\n", "CONFIG", "SET", "repl-diskless-sync-delay", "0")

	p = startLiveImport(t, old, larder)
	awaitReplicationInfo(t, to, "import_db0:state=copying")
	eventually(t, "the first keys arrive", func() bool { return to.do(t, "DBSIZE") != ":0\r\n" })
	to.want(t, "+OK\r\n", "FLUSHALL")
	wantAborted(p)
	to.want(t, "+OK\r\n", "FLUSHALL") // removes the keys that were in flight

	first := startLiveImport(t, old, larder)
	awaitReplicationInfo(t, to, "import_db0:state=copying")
	eventually(t, "the first keys arrive", func() bool { return to.do(t, "DBSIZE") != ":0\r\n" })
	second := startLiveImport(t, old, larder)
	wantAborted(first)
	second.AwaitOutputWhile(t, "following", func() { from.do(t, "INCR", "counter") })
	awaitMarker(t, from, to, "last")
	finishLiveImport(t, second, larder)
	awaitSameDigest(t, from, to)
}
