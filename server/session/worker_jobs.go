package session

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/platform/workers"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// runOnWorker blocks the session, runs do on a worker, and then runs finish on the loop unless the client has
// disconnected. finish finishes or requeues the request.
func (s *session) runOnWorker(do, finish func()) {
	w := s.block(forWork, nil)
	s.host.Workers.Run(func() {
		do()
		s.loop.transport.Post(func() { w.answer(finish) })
	})
}

// respondAfterWait finishes the session's request, which has waited, with the reply that answer writes.
func (s *session) respondAfterWait(answer func(w *resp.Writer)) {
	w := s.writer()
	answer(w)
	s.respond(&s.req, w, process.Uptime()-s.req.begun)
}

// Gather answers the running command with data from all event loops. collect runs on each loop. answer then runs on the
// client's loop and receives the results, indexed by loop ID. The client is suspended until then. Each loop writes its
// own element and the last one posts the answer, so no lock is needed.
func Gather[T any](c Client, collect func(l *Loop) T, answer func(parts []T, w *resp.Writer)) {
	s := c.s
	loops := s.host.loops
	parts := make([]T, len(loops))
	var left atomic.Int64
	left.Store(int64(len(loops)))
	w := s.block(forWork, nil)
	releaseMoves := s.host.Net.HoldMoves()
	for i, l := range loops {
		// A stopped loop drops the post. The server is then shutting down, and no reply is needed.
		l.transport.Post(func() {
			parts[i] = collect(l)
			if left.Add(-1) > 0 {
				return
			}
			releaseMoves()
			s.loop.transport.Post(func() {
				w.reply(func(_ *session, _ any, w *resp.Writer) { answer(parts, w) })
			})
		})
	}
}

// Ask runs collect on each event loop in turn, waits for it, and returns the results indexed by loop ID. A stopped loop
// yields the zero value. Ask must not be called on a loop; handlers use Gather.
func Ask[T any](h *Host, collect func(l *Loop) T) []T {
	if len(h.loops) > 1 {
		defer h.Net.HoldMoves()()
	}
	parts := make([]T, len(h.loops))
	for i, l := range h.loops {
		done := make(chan struct{})
		if l.transport.Post(func() {
			parts[i] = collect(l)
			close(done)
		}) {
			<-done
		}
	}
	return parts
}

// maxVisitedSessions limits the sessions of other loops that a loop visits itself.
const maxVisitedSessions = 4096

// visitAll calls read for each loop without waking any, and reports whether all the others were asleep. read has the limits of
// transport.Loop.Visit, and may have run for some loops after a failure.
func (l *Loop) visitAll(read func(l *Loop)) bool {
	h := l.host
	if !h.isIdleBeside(l) {
		return false
	}
	if len(h.loops) > 1 {
		defer h.Net.HoldMoves()()
	}
	if h.Net.HasMovingConns() {
		return false
	}
	room := maxVisitedSessions
	for _, other := range h.loops {
		if other == l {
			continue
		}
		isAsleep := other.transport.Visit(func() {
			if room -= len(other.sessions); room >= 0 {
				read(other)
			}
		})
		if !isAsleep || room < 0 {
			return false
		}
	}
	read(l)
	return true
}

// isIdleBeside reports whether all loops but one sleep.
func (h *Host) isIdleBeside(own *Loop) bool {
	return !slices.ContainsFunc(h.loops, func(l *Loop) bool { return l != own && !l.transport.Asleep() })
}

// Inspect is Gather for a collect that may be repeated, and leaves no work for its loop. If the other loops are idle, it answers to w
// at once.
func Inspect[T any](c Client, w *resp.Writer, collect func(l *Loop) T, answer func(parts []T, w *resp.Writer)) {
	parts := make([]T, len(c.s.host.loops))
	if c.s.loop.visitAll(func(l *Loop) { parts[l.id] = collect(l) }) {
		answer(parts, w)
		return
	}
	Gather(c, collect, answer)
}

// MayConcernAnyLoop returns false if it can tell without waking a loop that concerns holds for none. concerns must change nothing.
func (c Client) MayConcernAnyLoop(concerns func(l *Loop) bool) bool {
	found := false
	return !c.s.loop.visitAll(func(l *Loop) { found = found || concerns(l) }) || found
}

// replyFromPool runs do on a worker of the given pool, and finishes the session's request with the reply that it writes. do gets
// a copy of args, must not access the session or its loop, and adds the log positions of its writes to wrote. It does not
// start once cancel is closed.
func (s *session) replyFromPool(pool *workers.Pool, cancel <-chan struct{}, args [][]byte, do func(args [][]byte, w *resp.Writer), wrote *[]logPosition) {
	pool.Go(cancel, s.awaitJob(args, do, wrote))
}

// maxBriefShards is the number of local shards up to which their statistics are quick to collect.
const maxBriefShards = 8

// replyBriefly is Client.Observe for a report that usually takes microseconds, but may block. While the rest of the node is idle, it runs
// as a brief job of the loop. do must not wait for a loop. There is only one such job, so a blocked one sends its successors to the pool.
func (s *session) replyBriefly(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	h, shards, pool := s.host, s.host.Node.Local(), s.host.Workers.Observers
	isApplying := func(sh *node.Shard) bool {
		_, active := sh.Group.Applying()
		return active
	}
	isIdle := len(shards) <= maxBriefShards && !slices.ContainsFunc(shards, isApplying) && h.isIdleBeside(s.loop)
	if !isIdle || pool.Busy() > 0 || !h.hasBriefJob.CompareAndSwap(false, true) {
		s.replyFromPool(pool, nil, args, do, new([]logPosition))
		return
	}
	s.loop.transport.RunInTurn(s.awaitJob(args, func(args [][]byte, w *resp.Writer) {
		defer h.hasBriefJob.Store(false)
		do(args, w)
	}, new([]logPosition)))
}

// maxSpareJobBuffer has room for the reply of INFO.
const maxSpareJobBuffer = 64 << 10

// awaitJob blocks the session, and returns the job that calls do and finishes the request.
func (s *session) awaitJob(args [][]byte, do func(args [][]byte, w *resp.Writer), wrote *[]logPosition) (job func()) {
	args = resp.CloneArgs(args)
	s.req.args = args
	w, l := s.host.newWriter(s.resp3), s.loop
	w.Buf, l.spareJobBuffer = l.spareJobBuffer, nil
	working := s.block(forWork, nil)
	return func() {
		begun := process.Uptime()
		do(args, w)
		took := process.Uptime() - begun
		l.transport.Post(func() {
			working.answer(func() {
				s.respond(&s.req, w, took, *wrote...)
				if cap(w.Buf) <= maxSpareJobBuffer {
					l.spareJobBuffer, w.Buf = w.Buf, nil
				}
			})
			w.Reset() // even if the client has disconnected
		})
	}
}
