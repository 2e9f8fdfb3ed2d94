package integration

import (
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
)

// larder import finish cuts over while a client writes. The target must have every write that the source acknowledged, and the source must
// accept no more.
func TestImportFinish(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--notify-keyspace-events", "Ex", "--maxmemory-policy", "allkeys-lfu", "--maxmemory", "1gb")
	from := connect(t, old)
	larder := startLarder(t)
	to := connect(t, larder)
	finish := func(flags ...string) (string, error) {
		out, err := exec.Command(larderProgram, append([]string{"import", "finish", "--to", larder.Addr()}, flags...)...).CombinedOutput()
		return string(out), err
	}
	if out, err := finish(); err == nil || !strings.Contains(out, "no import from a running server is in progress") {
		t.Errorf("import finish without an import: got %v and %s, want an error", err, out)
	}
	p := startLiveImport(t, old, larder)
	p.AwaitOutputWhile(t, "following", func() { from.do(t, "INCR", "counter") })

	writer, counted, ended := connect(t, old), make(chan string, 1), make(chan struct{})
	go func() {
		last := ""
		defer func() { counted <- last }()
		for {
			writer.enqueue("INCR", "counter")
			if writer.flush() != nil {
				return
			}
			reply, err := writer.readReply()
			if err != nil {
				return
			}
			last = reply
			select {
			case <-ended:
				return
			case <-time.After(time.Millisecond):
			}
		}
	}()
	time.Sleep(100 * time.Millisecond) // lets some writes be in flight
	var out string
	var err error
	eventually(t, "the import finishes", func() bool {
		out, err = finish()
		return err == nil || !strings.Contains(out, "did not catch up within") // after this timeout, the import continues unchanged
	})
	if err != nil || !strings.Contains(out, "has taken over") || !strings.Contains(out, "are paused until") {
		t.Fatalf("import finish: got %v and %q, want a cutover with a paused source; the import printed %s", err, out, p.Output())
	}
	if err := p.Wait(t); err != nil {
		t.Fatalf("the import exited with %v: %s", err, p.Output())
	}
	old.Kill() // releases the writer, which the pause has blocked
	close(ended)
	last := <-counted
	if got := to.do(t, "INCRBY", "counter", "0"); got != last {
		t.Errorf("the target's counter is %q, want the source's %q", got, last)
	}
	to.want(t, "+OK\r\n", "SET", "mine", "1")
	to.want(t, "*2\r\n"+bulk("notify-keyspace-events")+bulk("xE"), "CONFIG", "GET", "notify-keyspace-events")
	to.want(t, "*2\r\n"+bulk("maxmemory-policy")+bulk("allkeys-lfu"), "CONFIG", "GET", "maxmemory-policy")
}

// A signal must not make the target writable, because the source may still accept writes. The exception is SIGINT for a scan.
func TestSignalsLeaveAnImportUnfinished(t *testing.T) {
	t.Parallel()
	for by, signals := range map[string][]syscall.Signal{
		"psync": {syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP},
		"scan":  {syscall.SIGTERM}, // each further run waits for the previous one's claim
	} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			old, larder := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0"), startLarder(t)
			from, to := connect(t, old), connect(t, larder)
			start := func() *nodes.Process {
				from.do(t, "INCR", "counter")
				p := startLiveImport(t, old, larder, "--by", by, "--existing", "replace")
				p.AwaitOutput(t, "following")
				return p
			}
			for _, sig := range signals {
				if sig == syscall.SIGHUP && signal.Ignored(sig) { // the importer inherits that
					continue
				}
				p := start()
				p.Signal(t, sig)
				if err := p.Wait(t); err == nil || !strings.Contains(p.Output(), "larder import cancel") {
					t.Fatalf("%v: the import exited with %v, want an error with the remedy: %s", sig, err, p.Output())
				}
				wantContains(t, to.do(t, "INCR", "counter"), "-READONLY")
			}
			p := start()
			awaitMarker(t, from, to, "marker")
			if by == "psync" {
				finishLiveImport(t, p, larder)
			} else if code := p.Interrupt(t); code != 0 {
				t.Fatalf("the import exited with code %d, want 0: %s", code, p.Output())
			}
			to.want(t, from.do(t, "INCR", "counter"), "INCR", "counter")
		})
	}
}

// The writes of a source that is a replica stop only if its master is paused, which needs consent.
func TestImportFinishPausesMasterOfReplica(t *testing.T) {
	t.Parallel()
	master := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
	replica := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--replicaof", "127.0.0.1", strconv.Itoa(master.Port))
	awaitReplicationInfo(t, connect(t, replica), "master_link_status:up")
	from, larder := connect(t, master), startLarder(t)
	p := startLiveImport(t, replica, larder)
	p.AwaitOutputWhile(t, "following", func() { from.do(t, "INCR", "counter") })
	wantRefusedFinish(t, larder, "--pause-source")
	last := from.do(t, "INCR", "counter")
	code, out := 0, ""
	eventually(t, "the import finishes", func() bool {
		code, out = runImport(t, larder, "finish", "--pause-source")
		return !strings.Contains(out, "did not catch up within")
	})
	if code != 0 {
		t.Fatalf("import finish exited with code %d: %s", code, out)
	}
	connect(t, larder).want(t, last, "INCRBY", "counter", "0")
	from.enqueue("INCR", "counter")
	if err := from.flush(); err != nil {
		t.Fatal(err)
	}
	observer := connect(t, master)
	eventually(t, "the master holds the write", func() bool {
		return strings.Contains(observer.do(t, "INFO", "clients"), "blocked_clients:1")
	})
}

// A source that refuses the pause keeps the import running, and one that is down needs no pause.
func TestImportFinishWithoutPause(t *testing.T) {
	t.Parallel()
	for _, down := range []bool{false, true} {
		old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0")
		from, larder := connect(t, old), startLarder(t)
		from.want(t, "+OK\r\n", "ACL", "SETUSER", "default", "-client|pause")
		p := startLiveImport(t, old, larder)
		p.AwaitOutputWhile(t, "following", func() { from.do(t, "INCR", "counter") })
		to := connect(t, larder)
		awaitMarker(t, from, to, "marker")
		if code, out := runImport(t, larder, "finish"); code != 1 || !strings.Contains(out, "--no-pause-source") {
			t.Fatalf("import finish exited with code %d, want 1 and the remedy: %s", code, out)
		}
		flags := []string{"--no-pause-source"}
		if down {
			old.Kill()
			flags = nil
		}
		code, out := 0, ""
		eventually(t, "the import is idle", func() bool {
			code, out = runImport(t, larder, "finish", flags...)
			return !strings.Contains(out, "still arriving")
		})
		if code != 0 {
			t.Fatalf("import finish %v exited with code %d: %s", flags, code, out)
		}
		to.want(t, "+OK\r\n", "SET", "mine", "1")
	}
}

func wantRefusedFinish(t *testing.T, to *nodes.Server, remedy string, flags ...string) {
	t.Helper()
	if code, out := runImport(t, to, "finish", flags...); code != 2 || !strings.Contains(out, remedy) {
		t.Fatalf("import finish exited with code %d, want 2 and %s: %s", code, remedy, out)
	}
}

func TestImportFinishChangesNothingElse(t *testing.T) {
	t.Parallel()
	old := nodes.StartRedis(t, "--repl-diskless-sync-delay", "0", "--maxmemory-policy", "allkeys-lru", "--maxmemory", "1gb")
	from, other, larder := connect(t, old), connectIn(t, old, 1), startLarder(t, "--maxmemory-policy", "noeviction")
	other.want(t, ":1\r\n", "INCR", "orders")
	p := startLiveImport(t, old, larder, "--db", "0:2")
	p.AwaitOutputWhile(t, "following", func() { from.do(t, "INCR", "counter") })
	wantRefusedFinish(t, larder, "databases [1]")
	other.want(t, ":1\r\n", "DEL", "orders")
	wantRefusedFinish(t, larder, "databases [1]") // it still has a client
	other.want(t, "+OK\r\n", "SELECT", "0")

	other.want(t, "+OK\r\n", "CLIENT", "SETNAME", "sentinel-0123abcd-cmd")
	wantRefusedFinish(t, larder, "SENTINEL REMOVE", "--pause-source")
	other.want(t, "+OK\r\n", "CLIENT", "SETNAME", "")

	code, out := 0, ""
	eventually(t, "the import finishes", func() bool {
		code, out = runImport(t, larder, "finish")
		return !strings.Contains(out, "did not catch up within")
	})
	if code != 0 || !strings.Contains(out, "was set explicitly") || strings.Contains(out, "settings copied") {
		t.Errorf("import finish exited with code %d, want 0 and the target's own policy: %s", code, out)
	}
}
