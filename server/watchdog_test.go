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

	"github.com/larder-db/larder/server/servertest"
)

// watchClosely has another watchdog look at the server in place of its own, nine times as often, which calls end.
func watchClosely(t *testing.T, srv *Server, end func(what string)) {
	t.Helper()
	srv.stopWatchdog()
	w := newWatchdog(slog.New(slog.DiscardHandler), srv.watchdogSubjects, end)
	w.interval = 110 * time.Millisecond // a loop ticks in between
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

// A goroutine that has the key space's lock waits for what does not come, as it would in a deadlock. Nothing is asked of the
// server: it is noticed all the same.
func TestWatchdogEndsWhatHasStopped(t *testing.T) {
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
			t.Errorf("it ends the server for %q", what)
		}
	case <-time.After(servertest.Timeout):
		t.Fatal("nobody notices")
	}
}

// endsStuck, in the environment, has TestWatchdogEndsTheProcess be the server that is ended.
const endsStuck = "LARDER_ENDS_STUCK"

// What has stopped for good ends the process, and its last words are what every goroutine waited for.
func TestWatchdogEndsTheProcess(t *testing.T) {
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
		t.Fatalf("the process ends with %v, and says\n%s", err, out)
	}
	for _, want := range []string{"is deadlocked", "server.TestWatchdogEndsTheProcess", "transport.(*Loop).run"} {
		if !bytes.Contains(out, []byte(want)) {
			t.Errorf("%q is not among the last words:\n%s", want, out)
		}
	}
}

// A command that takes long holds the same lock, and is at work.
func TestWatchdogWaitsForWork(t *testing.T) {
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
		t.Errorf("it ends the server for %q", what)
	case <-time.After(30 * 110 * time.Millisecond): // three times what it takes for what has stopped
	}
}

// Reads of a store that is slow hold the lock one after the other, and each waits for something else: it moves.
func TestWatchdogSeesALockGoRound(t *testing.T) {
	ts := start(t)
	ended := make(chan string, 1)
	watchClosely(t, ts.Server, func(what string) { ended <- what })
	keys := ts.host.Node.Sole().Engine.Keys()
	for over := time.After(30 * 110 * time.Millisecond); ; {
		keys.Lock()
		select { // no sleep: that would be work
		case <-time.After(20 * time.Millisecond):
		case <-over:
			keys.Unlock()
			return
		case what := <-ended:
			keys.Unlock()
			t.Fatalf("it ends the server for %q", what)
		}
		keys.Unlock()
	}
}

func TestWatchdogCounts(t *testing.T) {
	var list []watchdogSubject
	working := false
	w := newWatchdog(slog.New(slog.DiscardHandler), func() []watchdogSubject { return list }, nil)
	w.anyActive = func() bool { return working }
	look := func(times int, s ...watchdogSubject) (stuck string) {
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
		if stuck := look(1, watchdogSubject{name: "a", counter: moved}, watchdogSubject{name: "idle", idle: true}); stuck != "" {
			t.Fatalf("%s moves, or has nothing to do", stuck)
		}
	}
	if !w.progressing.Load() {
		t.Error("all of it moves")
	}
	if stuck := look(2*maxStalledChecks-2, watchdogSubject{name: "a"}); stuck != "" {
		t.Fatalf("%s is given up early", stuck)
	}
	if w.progressing.Load() {
		t.Error("a does not move")
	}
	working = true
	if stuck := look(10*maxStalledChecks, watchdogSubject{name: "a"}); stuck != "" {
		t.Fatalf("%s is given up while somebody works", stuck)
	}
	working = false
	if stuck := look(maxStalledChecks-1, watchdogSubject{name: "a"}); stuck != "" {
		t.Fatalf("%s is given up early", stuck)
	}
	if stuck := look(1, watchdogSubject{name: "a"}); stuck != "a" {
		t.Fatalf("%q is given up, not a", stuck)
	}
}
