package integration

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// awaitRole waits until INFO replication contains want.
func awaitRole(t *testing.T, c *wire, want string) {
	t.Helper()
	for end := time.Now().Add(patience); !strings.Contains(c.do(t, "INFO", "replication"), want); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("INFO replication does not contain %s: %s", want, c.do(t, "INFO", "replication"))
		}
	}
}

// An import that is still copying aborts if the target is flushed, or if a second import starts. The second import starts over.
func TestImportAbortsWhenTargetIsFlushedOrClaimed(t *testing.T) {
	long.Test(t, "waits for redis-server's sync delay of 5 s")
	t.Parallel()
	old := startRedis(t, "--repl-diskless-sync-delay", "0")
	from := connect(t, old)
	from.want(t, "+OK\r\n", "DEBUG", "POPULATE", "200000", "key", "100")
	larder := startLarder(t)
	to := connect(t, larder)
	wantAborted := func(p *process) {
		t.Helper()
		if err := p.wait(t); err == nil || !strings.Contains(p.output.String(), "larder: the import's state on the target has changed") {
			t.Errorf("the import exited with %v, want an error about its state: %s", err, p.output.String())
		}
	}

	// A flush before any data has arrived: nothing may be imported afterwards.
	from.want(t, "+OK\r\n", "CONFIG", "SET", "repl-diskless-sync-delay", "5")
	p := startFollow(t, old, larder)
	awaitRole(t, to, "master_sync_in_progress:1")
	to.want(t, "+OK\r\n", "FLUSHALL")
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	wantAborted(p)
	to.want(t, ":1\r\n", "DBSIZE")
	to.want(t, "+OK\r\n", "FLUSHALL")
	from.want(t, "+OK\r\n", "CONFIG", "SET", "repl-diskless-sync-delay", "0")

	p = startFollow(t, old, larder)
	awaitRole(t, to, "master_sync_in_progress:1")
	for strings.Contains(to.do(t, "DBSIZE"), ":0\r") {
		time.Sleep(time.Millisecond)
	}
	to.want(t, "+OK\r\n", "FLUSHALL")
	wantAborted(p)
	awaitRole(t, to, "role:master")
	to.want(t, "+OK\r\n", "FLUSHALL") // removes the keys that were in flight

	first := startFollow(t, old, larder)
	awaitRole(t, to, "master_sync_in_progress:1")
	for strings.Contains(to.do(t, "DBSIZE"), ":0\r") {
		time.Sleep(time.Millisecond)
	}
	second := startFollow(t, old, larder)
	wantAborted(first)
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
