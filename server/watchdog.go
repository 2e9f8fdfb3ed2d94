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

// watchdog ends the process when an event loop, or what applies a shard's entries, has stopped for good: clients would wait forever,
// and the other nodes would keep to a leader that does nothing. The service manager starts it again.
//
//  1. Once a second it looks whether each of them has moved.
//  2. After mostLooks looks in which one has not, it also looks at the goroutines. A command may take long, and a disk may stand
//     still: then some goroutine runs, or is in a system call, and the watchdog waits for it.
//  3. After as many looks in a row in which all goroutines wait for each other, nothing will move again.
//
// A look that comes late says that the process itself stood still, so the count begins anew.
type watchdog struct {
	every    time.Duration
	log      *slog.Logger
	subjects func() []subject
	working  func() bool // some goroutine is at work
	end      func(stuck string)

	scriptPolls func() uint64 // changes while a script runs inside Apply; may be nil
	lastPolls   uint64

	seen  map[string]sighting
	quiet int // looks in a row in which something was late and nobody at work
	moves atomic.Bool
	stuck atomic.Pointer[string] // what is late while nobody is at work; nil: nothing is
}

// subject is something that has to move.
type subject struct {
	name string
	at   uint64 // another number than at the look before: it has moved
	idle bool   // it has nothing to do
}

type sighting struct {
	at   uint64
	late int // looks in a row without a move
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

// run looks until ctx ends.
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

// look returns the name of what has stopped for good, or "".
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

// late returns the name of something that has not moved for long, or "".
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

// Moves says whether all event loops and shards move, as far as is known: the watchdog looks once a second.
func (srv *Server) Moves() bool { return srv.watchdog.moves.Load() }

// subjects are the event loops and the shards that are open here.
func (srv *Server) subjects() (list []subject) {
	for _, l := range srv.host.Net.Loops() {
		ticks, ended := l.Ticks()
		list = append(list, subject{name: "event loop " + strconv.Itoa(l.ID()), at: ticks, idle: ended})
	}
	for _, sh := range srv.host.Node.All() {
		if !sh.Use() { // it is about to close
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

// handOverWithin bounds how long a server that has stopped for good tries to hand its leadership on.
const handOverWithin = 2 * time.Second

// endStuck ends the process with the stacks of all goroutines, which say what they wait for.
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

// mostStacks bounds what is read of the goroutines' stacks, bytes.
const mostStacks = 64 << 20

// stackSamples is how often in a row a goroutine must be seen at work. The server's tickers have periods that divide the watchdog's, so one of them may
// wake its goroutine for a moment at every look.
const stackSamples = 3

// anyAtWork says whether any goroutine but the caller's runs, or waits for the system or for a time. All others wait for
// channels, sockets or locks.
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

// signals is where the runtime's own goroutine waits in a system call for the next signal, always.
var signals = []byte("os/signal.signal_recv(")

// atWork reads what runtime.Stack wrote: the caller's goroutine is the first.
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
