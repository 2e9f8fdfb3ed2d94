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

	"github.com/larder-db/larder/server/node"
)

// watchdog exits the process when an event loop or a shard's apply loop is deadlocked. Otherwise clients would wait
// forever, and other nodes would keep following an unresponsive leader. The service manager restarts the process.
//
// Once a second, the watchdog checks each subject for progress. After mostLooks checks without progress, it also
// inspects the goroutines. During a slow command or a disk stall, some goroutine is running or in a system call, and
// the watchdog keeps waiting. After another mostLooks consecutive checks in which all goroutines are blocked, it
// declares a deadlock.
//
// A late check means that the whole process was suspended, so the counts are reset.
type watchdog struct {
	every    time.Duration
	log      *slog.Logger
	subjects func() []subject
	working  func() bool // reports whether any goroutine is active
	end      func(stuck string)

	scriptPolls func() uint64 // changes while a script runs inside Apply; may be nil
	lastPolls   uint64

	seen  map[string]sighting
	quiet int // consecutive checks with a stalled subject and no active goroutine
	moves atomic.Bool
	stuck atomic.Pointer[string] // name of the stalled subject while no goroutine is active, or nil
}

// subject is an event loop or a shard that must make progress.
type subject struct {
	name string
	at   uint64 // progress counter
	idle bool   // the subject has no work
}

type sighting struct {
	at   uint64
	late int // consecutive checks without progress
}

const (
	watchEvery = time.Second
	mostLooks  = 5
)

func newWatchdog(log *slog.Logger, subjects func() []subject, end func(stuck string)) *watchdog {
	w := &watchdog{every: watchEvery, log: log, subjects: subjects, working: anyAtWork, end: end}
	w.moves.Store(true)
	return w
}

// run checks periodically until ctx is done or a deadlock is found.
func (w *watchdog) run(ctx context.Context) {
	last := time.Now()
	for range node.Every(ctx, w.every, nil) {
		now := time.Now()
		if now.Sub(last) > 2*w.every {
			w.seen, w.quiet = nil, 0
		}
		last = now
		if stuck := w.look(); stuck != "" {
			w.end(stuck)
			return
		}
	}
}

// look performs one check, and returns the name of a deadlocked subject, or "".
func (w *watchdog) look() string {
	late := w.late()
	if w.scriptRuns() { // it blocks its shard and the event loops, but will end; a restart would only run it again
		late = ""
	}
	if moves := late == ""; w.moves.Swap(moves) && !moves {
		w.log.Warn("no progress for several seconds: a slow command, a stalled disk, or a deadlock", "what", late)
	}
	if late == "" || w.working() {
		w.quiet = 0
		w.stuck.Store(nil)
		return ""
	}
	w.stuck.Store(&late)
	if w.quiet++; w.quiet < mostLooks {
		return ""
	}
	return late
}

// scriptRuns reports whether a script in a log entry has made progress since the last call.
func (w *watchdog) scriptRuns() bool {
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

// late samples the subjects, and returns the name of one that has made no progress for mostLooks checks, or "".
func (w *watchdog) late() (name string) {
	seen := make(map[string]sighting, len(w.seen))
	for _, s := range w.subjects() {
		before, known := w.seen[s.name]
		now := sighting{at: s.at}
		if known && !s.idle && before.at == s.at {
			now.late = before.late + 1
		}
		if now.late >= mostLooks {
			name = s.name
		}
		seen[s.name] = now
	}
	w.seen = seen
	return name
}

// Moves reports whether all event loops and shards were making progress at the watchdog's last check.
func (srv *Server) Moves() bool { return srv.watchdog.moves.Load() }

// subjects returns the event loops and the open local shards.
func (srv *Server) subjects() (list []subject) {
	for _, l := range srv.host.Net.Loops() {
		ticks, ended := l.Ticks()
		list = append(list, subject{name: "event loop " + strconv.Itoa(l.ID()), at: ticks, idle: ended})
	}
	for _, sh := range srv.host.Node.All() {
		if !sh.Use() { // the shard is closing
			continue
		}
		calls, applying := sh.Group.Applying()
		if !applying {
			calls += sh.LockHad.Load()
		}
		list = append(list, subject{name: "shard " + strconv.Itoa(int(sh.ID)), at: calls, idle: sh.LockIsFree() && !applying})
		sh.Unuse()
	}
	return list
}

// handOverWithin bounds how long a deadlocked server tries to transfer leadership.
const handOverWithin = 2 * time.Second

// endStuck tries to transfer leadership, and then panics with a dump of all goroutines.
func (srv *Server) endStuck(stuck string) {
	srv.host.Log.Error("exiting after a deadlock; a goroutine dump follows; every acknowledged write is in the log", "stuck", stuck)
	handed := make(chan struct{})
	go func() {
		defer close(handed)
		srv.host.Node.HandOver()
	}()
	select {
	case <-handed:
	case <-time.After(handOverWithin):
	}
	debug.SetTraceback("all")
	panic(stuck + " is deadlocked")
}

// mostStacks is the maximum size of a goroutine dump in bytes.
const mostStacks = 64 << 20

// stackSamples is how many consecutive dumps must show an active goroutine. The periods of the server's tickers divide
// the watchdog's period, so a ticker may briefly wake its goroutine at every check.
const stackSamples = 3

// anyAtWork reports whether any goroutine other than the caller is running, in a system call or sleeping, as opposed to
// blocked on a channel, socket or lock.
func anyAtWork() bool {
	for range stackSamples {
		runtime.Gosched()
		if !atWork(allStacks()) {
			return false
		}
	}
	return true
}

func allStacks() []byte {
	for size := 1 << 20; ; size *= 4 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size || size >= mostStacks {
			return buf[:n]
		}
	}
}

// signals identifies the runtime's signal goroutine, which is always in a system call.
var signals = []byte("os/signal.signal_recv(")

// atWork reports whether the output of runtime.Stack shows an active goroutine other than the first, the caller's.
func atWork(stacks []byte) bool {
	for i, stack := range bytes.Split(stacks, []byte("\n\n")) {
		header, calls, _ := bytes.Cut(stack, []byte("\n"))
		_, state, ok := bytes.Cut(header, []byte(" ["))
		if i == 0 || !ok {
			continue
		}
		state, _, _ = bytes.Cut(bytes.TrimRight(state, "]:"), []byte(","))
		switch strings.TrimSuffix(string(state), " (durable)") {
		case "running", "runnable", "syscall", "sleep", "preempted", "GC assist wait":
			if !bytes.HasPrefix(calls, signals) {
				return true
			}
		}
	}
	return false
}
