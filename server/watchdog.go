package server

import (
	"bytes"
	"context"
	"log/slog"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/internal/platform/background"
)

// watchdog exits the process when an event loop or a shard's apply loop is deadlocked. Otherwise clients would wait
// forever, and other nodes would keep following an unresponsive leader. The service manager restarts the process.
//
// Once a second, the watchdog checks each subject for progress. After maxStalledChecks checks without progress, it also
// looks for a cause. It keeps waiting while the disk has an operation in flight, or a goroutine is running, as during a slow
// command. After another maxStalledChecks consecutive checks without such a cause, it declares a deadlock.
//
// A late check means that the whole process was suspended, so the counts are reset.
type watchdog struct {
	interval   time.Duration
	log        *slog.Logger
	subjects   func() []watchdogSubject
	anyActive  func() bool // reports whether any goroutine is active
	awaitsDisk func() bool // reports whether the disk has an operation in flight; may be nil
	onDeadlock func(stuck string)

	scriptPolls func() uint64 // changes while a script runs inside Apply; may be nil
	lastPolls   uint64

	progress      map[string]progressSample
	blockedChecks int // consecutive checks with a stalled subject and no active goroutine
	progressing   atomic.Bool
	stalled       atomic.Pointer[string] // name of the stalled subject while no goroutine is active, or nil
}

// watchdogSubject is an event loop or a shard that must make progress.
type watchdogSubject struct {
	name    string
	counter uint64 // progress counter
	idle    bool   // the subject has no work
}

type progressSample struct {
	counter       uint64
	stalledChecks int // consecutive checks without progress
}

const (
	watchdogInterval = time.Second
	maxStalledChecks = 5
)

func newWatchdog(log *slog.Logger, subjects func() []watchdogSubject, onDeadlock func(stuck string)) *watchdog {
	w := &watchdog{interval: watchdogInterval, log: log, subjects: subjects, anyActive: anyGoroutineActive, onDeadlock: onDeadlock}
	w.progressing.Store(true)
	return w
}

// run checks periodically until ctx is done or a deadlock is found.
func (w *watchdog) run(ctx context.Context) {
	last := time.Now()
	for range background.Every(ctx, w.interval, nil) {
		now := time.Now()
		if now.Sub(last) > 2*w.interval {
			w.progress, w.blockedChecks = nil, 0
		}
		last = now
		if stuck := w.check(); stuck != "" {
			w.onDeadlock(stuck)
			return
		}
	}
}

// check performs one check, and returns the name of a deadlocked subject, or "".
func (w *watchdog) check() string {
	stalled := w.findStalled()
	if w.scriptProgressed() { // it blocks its shard and the event loops, but will end; a restart would only run it again
		stalled = ""
	}
	if progressing := stalled == ""; w.progressing.Swap(progressing) && !progressing {
		w.log.Warn("no progress for several seconds: a slow command, a stalled disk, or a deadlock", "component", stalled)
	}
	if stalled == "" || w.awaitsDisk != nil && w.awaitsDisk() || w.anyActive() {
		w.blockedChecks = 0
		w.stalled.Store(nil)
		return ""
	}
	w.stalled.Store(&stalled)
	if w.blockedChecks++; w.blockedChecks < maxStalledChecks {
		return ""
	}
	return stalled
}

// scriptProgressed reports whether a script in a log entry has made progress since the last call.
func (w *watchdog) scriptProgressed() bool {
	if w.scriptPolls == nil {
		return false
	}
	before := w.lastPolls
	w.lastPolls = w.scriptPolls()
	return w.lastPolls != before
}

// scriptPolls implements watchdog.scriptPolls.
func (srv *Server) scriptPolls() (sum uint64) {
	for _, sh := range srv.host.Node.Local() {
		sum += sh.Engine.Keys().LongScripts().Polls.Load()
	}
	return sum
}

// findStalled samples the subjects, and returns the name of one that has made no progress for maxStalledChecks checks,
// or "".
func (w *watchdog) findStalled() (name string) {
	samples := make(map[string]progressSample, len(w.progress))
	for _, s := range w.subjects() {
		before, known := w.progress[s.name]
		now := progressSample{counter: s.counter}
		if known && !s.idle && before.counter == s.counter {
			now.stalledChecks = before.stalledChecks + 1
		}
		if now.stalledChecks >= maxStalledChecks {
			name = s.name
		}
		samples[s.name] = now
	}
	w.progress = samples
	return name
}

// Moves reports whether all event loops and shards were making progress at the watchdog's last check.
func (srv *Server) Moves() bool { return srv.watchdog.progressing.Load() }

// watchdogSubjects returns the event loops and the open local shards.
func (srv *Server) watchdogSubjects() (list []watchdogSubject) {
	for _, l := range srv.host.Net.Loops() {
		ticks, ended := l.Ticks()
		list = append(list, watchdogSubject{name: "event loop " + strconv.Itoa(l.ID()), counter: ticks, idle: ended})
	}
	for _, sh := range srv.host.Node.All() {
		if !sh.Use() { // the shard is closing
			continue
		}
		calls, applying := sh.Group.Applying()
		if !applying {
			calls += sh.LockHad.Load()
		}
		list = append(list, watchdogSubject{name: "shard " + strconv.Itoa(int(sh.ID)), counter: calls, idle: sh.LockIsFree() && !applying})
		sh.Unuse()
	}
	return list
}

// handOverTimeout bounds how long a deadlocked server tries to transfer leadership.
const handOverTimeout = 2 * time.Second

// exitDeadlocked tries to transfer leadership, and then panics with a dump of all goroutines.
func (srv *Server) exitDeadlocked(stuck string) {
	srv.host.Log.Error("exiting after a deadlock; a goroutine dump follows; every acknowledged write is in the log", "stuck", stuck)
	done := make(chan struct{})
	go func() {
		defer close(done)
		srv.host.Node.HandOver()
	}()
	select {
	case <-done:
	case <-time.After(handOverTimeout):
	}
	debug.SetTraceback("all")
	panic(stuck + " is deadlocked")
}

// maxStackDumpSize is the maximum size of a goroutine dump in bytes.
const maxStackDumpSize = 64 << 20

// stackSamples is how many consecutive dumps must show an active goroutine. The periods of the server's tickers divide
// the watchdog's period, so a ticker may briefly wake its goroutine at every check.
const stackSamples = 3

// anyGoroutineActive reports whether any goroutine other than the caller is running, in a system call or sleeping, as
// opposed to blocked on a channel, socket or lock.
func anyGoroutineActive() bool {
	for range stackSamples {
		runtime.Gosched()
		if !hasActiveGoroutine(allStacks()) {
			return false
		}
	}
	return true
}

// allStacks returns the stack traces of all goroutines, truncated to maxStackDumpSize.
func allStacks() []byte {
	for size := 1 << 20; ; size *= 4 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size || size >= maxStackDumpSize {
			return buf[:n]
		}
	}
}

// signalReceiverFrame identifies the runtime's signal goroutine, which is always in a system call.
var signalReceiverFrame = []byte("os/signal.signal_recv(")

// hasActiveGoroutine reports whether the output of runtime.Stack shows an active goroutine other than the first, the
// caller's.
func hasActiveGoroutine(stacks []byte) bool {
	for i, stack := range bytes.Split(stacks, []byte("\n\n")) {
		header, calls, _ := bytes.Cut(stack, []byte("\n"))
		_, state, ok := bytes.Cut(header, []byte(" ["))
		if i == 0 || !ok {
			continue
		}
		state, _, _ = bytes.Cut(bytes.TrimRight(state, "]:"), []byte(","))
		switch strings.TrimSuffix(string(state), " (durable)") {
		case "running", "runnable", "syscall", "sleep", "preempted", "GC assist wait":
			if !bytes.HasPrefix(calls, signalReceiverFrame) {
				return true
			}
		}
	}
	return false
}
