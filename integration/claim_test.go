package integration

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// awaitRole waits until a server shows itself as a replica, or not.
func awaitRole(t *testing.T, c *wire, shows string) {
	t.Helper()
	for end := time.Now().Add(patience); !strings.Contains(c.do(t, "INFO", "replication"), shows); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("it does not show %s: %s", shows, c.do(t, "INFO", "replication"))
		}
	}
}

// TestImportIsClaimed: an import that is still copying ends if the server is emptied, or if the same command is run again. That one begins anew.
func TestImportIsClaimed(t *testing.T) {
	long.Test(t, "waits for the delay of 5 s of a redis-server")
	t.Parallel()
	old := startRedis(t, "--repl-diskless-sync-delay", "0")
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "200000", "key", "100")
	larder := startLarder(t)
	to := connect(t, larder)
	ends := func(p *process) {
		t.Helper()
		if err := p.wait(t); err == nil || !strings.Contains(p.output.String(), "larder: the import's state on the target has changed") {
			t.Errorf("%v: %s", err, p.output.String())
		}
	}

	// Before anything has come: nothing of it comes.
	from.want(t, "+OK\r\n", "CONFIG", "SET", "repl-diskless-sync-delay", "5")
	p := startFollow(t, old, larder)
	awaitRole(t, to, "master_sync_in_progress:1")
	to.want(t, "+OK\r\n", "FLUSHALL")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	ends(p)
	to.want(t, ":1\r\n", "DBSIZE")
	to.want(t, "+OK\r\n", "FLUSHALL")
	from.want(t, "+OK\r\n", "CONFIG", "SET", "repl-diskless-sync-delay", "0")

	p = startFollow(t, old, larder)
	awaitRole(t, to, "master_sync_in_progress:1")
	for strings.Contains(to.do(t, "DBSIZE"), ":0\r") {
		time.Sleep(time.Millisecond)
	}
	to.want(t, "+OK\r\n", "FLUSHALL")
	ends(p)
	awaitRole(t, to, "role:master")
	to.want(t, "+OK\r\n", "FLUSHALL") // what was on its way

	first := startFollow(t, old, larder)
	awaitRole(t, to, "master_sync_in_progress:1")
	for strings.Contains(to.do(t, "DBSIZE"), ":0\r") {
		time.Sleep(time.Millisecond)
	}
	second := startFollow(t, old, larder)
	ends(first)
	second.awaitSaid(t, "following", func() { from.do(t, "INCR", "counter") })
	awaitWord(t, from, to, "last")
	if err := second.cmd.Process.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := second.wait(t); err != nil {
		t.Fatalf("%v: %s", err, second.output.String())
	}
	awaitSame(t, from, to)
}
