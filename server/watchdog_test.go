package server

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// watchClosely replaces the server's watchdog with one that checks nine times as often, and calls end.
func watchClosely(t *testing.T, srv *Server, end func(what string)) {
	t.Helper()
	srv.stopWatchdog()
	w := newWatchdog(slog.New(slog.DiscardHandler), srv.watchdogSubjects, end)
	w.interval = 110 * time.Millisecond // long enough for an event loop to tick
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
}

// TestWatchdogDetectsDeadlock checks that the watchdog reports a stall when a goroutine blocks forever while it holds the keyspace lock,
// even without any client.
func TestWatchdogDetectsDeadlock(t *testing.T) {
	ts := start(t)
	ended := make(chan string, 1)
	watchClosely(t, ts.Server, func(what string) { ended <- what })
	keys := ts.host.Node.Sole().Engine.Keys()
	locked, release := make(chan struct{}), make(chan struct{})
	go func() {
		keys.Lock()
		close(locked)
		<-release
		keys.Unlock()
	}()
	<-locked
	defer close(release)
	select {
	case what := <-ended:
		if !strings.HasPrefix(what, "shard ") && !strings.HasPrefix(what, "event loop ") {
			t.Errorf("the watchdog reported %q", what)
		}
	case <-time.After(servertest.Timeout):
		t.Fatal("the watchdog did not detect the stall")
	}
}

// endsStuck is the environment variable that makes TestWatchdogEndsTheProcess run as the deadlocked child process.
const endsStuck = "LARDER_ENDS_STUCK"

// TestWatchdogEndsTheProcess checks that a deadlock makes the process exit with a dump of all goroutines.
func TestWatchdogEndsTheProcess(t *testing.T) {
	long.Costly(t, "keeps dumping the goroutines of all tests")
	if os.Getenv(endsStuck) != "" {
		ts := start(t)
		watchClosely(t, ts.Server, ts.exitDeadlocked)
		ts.host.Node.Sole().Engine.Keys().Lock()
		select {}
	}
	ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
	defer cancel()
	child := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestWatchdogEndsTheProcess$")
	child.Env = append(os.Environ(), endsStuck+"=1")
	out, err := child.CombinedOutput()
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || ctx.Err() != nil {
		t.Fatalf("the process exited with %v, and printed\n%s", err, out)
	}
	for _, want := range []string{"is deadlocked", "server.TestWatchdogEndsTheProcess", "transport.(*Loop).run"} {
		if !bytes.Contains(out, []byte(want)) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
}

// TestWatchdogWaitsForWork checks that the watchdog does not report a goroutine that holds the keyspace lock for long while it is
// running, like a slow command.
func TestWatchdogWaitsForWork(t *testing.T) {
	long.Costly(t, "dumps all stacks for seconds")
	ts := start(t)
	ended := make(chan string, 1)
	watchClosely(t, ts.Server, func(what string) { ended <- what })
	keys := ts.host.Node.Sole().Engine.Keys()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		keys.Lock()
		defer keys.Unlock()
		for {
			select {
			case <-stop:
				return
			default:
				runtime.Gosched()
			}
		}
	}()
	defer func() {
		close(stop)
		<-stopped
	}()
	select {
	case what := <-ended:
		t.Errorf("the watchdog reported %q", what)
	case <-time.After(30 * 110 * time.Millisecond): // three times as long as detecting a stall takes
	}
}

// TestWatchdogToleratesContendedLock checks that the watchdog does not report a lock that is repeatedly released and reacquired by
// blocked holders, like reads of a slow store.
func TestWatchdogToleratesContendedLock(t *testing.T) {
	long.Costly(t, "dumps all stacks for seconds")
	ts := start(t)
	ended := make(chan string, 1)
	watchClosely(t, ts.Server, func(what string) { ended <- what })
	keys := ts.host.Node.Sole().Engine.Keys()
	for over := time.After(30 * 110 * time.Millisecond); ; {
		keys.Lock()
		select { // a sleep would count as work
		case <-time.After(20 * time.Millisecond):
		case <-over:
			keys.Unlock()
			return
		case what := <-ended:
			keys.Unlock()
			t.Fatalf("the watchdog reported %q", what)
		}
		keys.Unlock()
	}
}

// TestWatchdogStallThreshold checks that the watchdog reports an event loop or shard as deadlocked only after enough consecutive checks
// without progress, and never while it is idle or some goroutine is working.
func TestWatchdogStallThreshold(t *testing.T) {
	var list []watchdogSubject
	working := false
	w := newWatchdog(slog.New(slog.DiscardHandler), func() []watchdogSubject { return list }, nil)
	w.anyActive = func() bool { return working }
	check := func(times int, s ...watchdogSubject) (stuck string) {
		t.Helper()
		list = s
		for range times {
			if stuck = w.check(); stuck != "" {
				return stuck
			}
		}
		return ""
	}
	moved := uint64(0)
	for range 50 {
		moved++
		if stuck := check(1, watchdogSubject{name: "a", counter: moved}, watchdogSubject{name: "idle", idle: true}); stuck != "" {
			t.Fatalf("%s was reported, although it progresses or is idle", stuck)
		}
	}
	if !w.progressing.Load() {
		t.Error("progressing is false although all subjects progress")
	}
	if stuck := check(2*maxStalledChecks-2, watchdogSubject{name: "a"}); stuck != "" {
		t.Fatalf("%s was reported too early", stuck)
	}
	if w.progressing.Load() {
		t.Error("progressing is true although a is stalled")
	}
	working = true
	if stuck := check(10*maxStalledChecks, watchdogSubject{name: "a"}); stuck != "" {
		t.Fatalf("%s was reported while a goroutine is working", stuck)
	}
	working = false
	if stuck := check(maxStalledChecks-1, watchdogSubject{name: "a"}); stuck != "" {
		t.Fatalf("%s was reported too early", stuck)
	}
	if stuck := check(1, watchdogSubject{name: "a"}); stuck != "a" {
		t.Fatalf("got the stalled subject %q, want a", stuck)
	}
}
