package session

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// runOnWorker blocks the session, runs do on a worker, and then runs finish on the loop unless the client has
// disconnected. finish sends the reply, with s.conn.Write or s.sendReply.
func (s *session) runOnWorker(do, finish func()) {
	w := s.block(forWork, nil)
	s.host.Workers.Run(func() {
		do()
		s.loop.transport.Post(func() { w.answer(finish) })
	})
}

// runOnWorkerInto is runOnWorker for a job that writes its reply to out. It resets out afterwards, even if the client
// has disconnected.
func (s *session) runOnWorkerInto(out *resp.Writer, do, finish func()) {
	s.runInPoolInto(s.host.Workers.general, nil, out, do, finish)
}

// runInPoolInto is runOnWorkerInto for a worker of the given pool. The job does not start once cancel is closed.
func (s *session) runInPoolInto(pool chan struct{}, cancel <-chan struct{}, out *resp.Writer, do, finish func()) {
	w := s.block(forWork, nil)
	s.host.Workers.runInPool(pool, cancel, func() {
		do()
		s.loop.transport.Post(func() {
			w.answer(finish)
			out.Reset()
		})
	})
}

// replyAfterWait completes a command that has waited: it records the duration and sends the reply that answer writes.
func (s *session) replyAfterWait(e *Entry, answer func(w *resp.Writer)) {
	s.recordDuration(e, nil, node.Monotonic()-s.commandStart)
	w := s.writer()
	answer(w)
	s.finishCommand(e, w)
}

// Gather answers the running command with data from all event loops. collect runs on each loop. answer then runs on the
// client's loop and receives the results, indexed by loop ID. The client is suspended until then. Each loop writes its
// own element and the last one posts the answer, so no lock is needed.
func Gather[T any](c Client, collect func(l *Loop) T, answer func(parts []T, w *resp.Writer)) {
	s := c.s
	e := s.client.lastCommand
	loops := s.host.loops
	parts := make([]T, len(loops))
	var left atomic.Int64
	left.Store(int64(len(loops)))
	w := s.block(forWork, nil)
	for i, l := range loops {
		// A stopped loop drops the post. The server is then shutting down, and no reply is needed.
		l.transport.Post(func() {
			parts[i] = collect(l)
			if left.Add(-1) > 0 {
				return
			}
			s.loop.transport.Post(func() {
				w.answer(func() {
					s.replyAfterWait(e, func(w *resp.Writer) { answer(parts, w) })
				})
			})
		})
	}
}

// runOnWorkerThenReply runs do on a worker and then calls answer on the loop to write the running command's reply.
func (s *session) runOnWorkerThenReply(do func(), answer func(w *resp.Writer)) {
	e := s.client.lastCommand
	s.runOnWorker(do, func() { s.replyAfterWait(e, answer) })
}

// Ask runs collect on each event loop in turn, waits for it, and returns the results indexed by loop ID. A stopped loop
// yields the zero value. Ask must not be called on a loop; handlers use Gather.
func Ask[T any](h *Host, collect func(l *Loop) T) []T {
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

// replyFromWorker runs do on a worker, where it may block, sends the reply that it writes, and records the duration. do
// gets a copy of args and must not access the session or its loop.
func (s *session) replyFromWorker(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	s.replyFromWorkerThen(args, do, func() {})
}

// replyFromWorkerThen is like replyFromWorker, and also calls then on the loop before the reply is sent.
func (s *session) replyFromWorkerThen(args [][]byte, do func(args [][]byte, w *resp.Writer), then func()) {
	s.replyFromPool(s.host.Workers.general, nil, args, do, then)
}

// replyFromPool is replyFromWorkerThen for a worker of the given pool.
func (s *session) replyFromPool(pool chan struct{}, cancel <-chan struct{}, args [][]byte, do func(args [][]byte, w *resp.Writer), then func()) {
	e := s.client.lastCommand
	args = resp.CloneArgs(args)
	w := s.host.newWriter(s.resp3)
	var took time.Duration
	s.runInPoolInto(pool, cancel, w, func() {
		begun := node.Monotonic()
		do(args, w)
		took = node.Monotonic() - begun
	}, func() {
		s.recordDuration(e, args, took)
		then()
		s.finishCommand(e, w)
	})
}
