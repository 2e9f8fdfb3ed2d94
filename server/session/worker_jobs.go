package session

import (
	"sync/atomic"

	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/internal/platform/workers"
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

// replyFromPool runs do on a worker of the given pool, and finishes the session's request with the reply that it writes. do gets
// a copy of args, must not access the session or its loop, and adds the log positions of its writes to wrote. It does not
// start once cancel is closed.
func (s *session) replyFromPool(pool *workers.Pool, cancel <-chan struct{}, args [][]byte, do func(args [][]byte, w *resp.Writer), wrote *[]logPosition) {
	args = resp.CloneArgs(args)
	s.req.args = args
	w := s.host.newWriter(s.resp3)
	working := s.block(forWork, nil)
	pool.Go(cancel, func() {
		begun := process.Uptime()
		do(args, w)
		took := process.Uptime() - begun
		s.loop.transport.Post(func() {
			working.answer(func() { s.respond(&s.req, w, took, *wrote...) })
			w.Reset() // even if the client has disconnected
		})
	})
}
