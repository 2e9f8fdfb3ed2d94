package session

import (
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// work runs do on a worker and then finish on the loop; the session takes no command meanwhile. finish writes the
// reply by s.conn.Write, or by s.finish with a writer.
func (s *session) work(do, finish func()) {
	w := s.block(forWork, nil)
	s.host.Workers.Run(func() {
		do()
		s.loop.transport.Post(func() { w.answer(finish) })
	})
}

// workInto is work for a job that writes its reply to out. It empties out afterwards, also if the client has gone.
func (s *session) workInto(out *resp.Writer, do, finish func()) {
	w := s.block(forWork, nil)
	s.host.Workers.Run(func() {
		do()
		s.loop.transport.Post(func() {
			w.answer(finish)
			out.Reset()
		})
	})
}

// replyLate is what finish does for one of the server's own commands that had the session wait: answer writes the reply.
func (s *session) replyLate(e *Entry, answer func(w *resp.Writer)) {
	s.recordDuration(e, nil, node.Monotonic()-s.begun)
	w := s.writer()
	answer(w)
	s.served(e, w)
}

// Gather answers the command that s is running with what all loops know: collect runs on each loop, and answer, back on
// the session's, gets what they returned, by number of loop. The session takes no further command meanwhile. Each loop
// writes to its own place, and the last one to finish posts the answer, so that no lock is needed.
func Gather[T any](c Client, collect func(l *Loop) T, answer func(parts []T, w *resp.Writer)) {
	s := c.s
	e := s.client.lastCommand
	loops := s.host.loops
	parts := make([]T, len(loops))
	var left atomic.Int64
	left.Store(int64(len(loops)))
	w := s.block(forWork, nil)
	for i, l := range loops {
		// A loop that has stopped takes no post: then the server is closing, and nobody waits for the answer.
		l.transport.Post(func() {
			parts[i] = collect(l)
			if left.Add(-1) > 0 {
				return
			}
			s.loop.transport.Post(func() {
				w.answer(func() {
					s.replyLate(e, func(w *resp.Writer) { answer(parts, w) })
				})
			})
		})
	}
}

// workReply runs do on a worker and then has answer write the reply of the command that s is running.
func (s *session) workReply(do func(), answer func(w *resp.Writer)) {
	e := s.client.lastCommand
	s.work(do, func() { s.replyLate(e, answer) })
}

// Ask is gather for workers: it visits the loops one after the other and waits. It must not be called on a loop. A loop
// that has stopped leaves its place empty.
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

// slowly has do answer the command that s is running on a worker, where it may block, and notes how long it took. do
// gets a copy of the arguments and may touch neither s nor its loop.
func (s *session) slowly(args [][]byte, do func(args [][]byte, w *resp.Writer)) {
	s.slowlyThen(args, do, func() {})
}

// slowlyThen is slowly, and runs then on the loop before the reply is sent.
func (s *session) slowlyThen(args [][]byte, do func(args [][]byte, w *resp.Writer), then func()) {
	e := s.client.lastCommand
	args = resp.CloneArgs(args)
	w := s.host.newWriter(s.resp3)
	var took time.Duration
	s.workInto(w, func() {
		begun := node.Monotonic()
		do(args, w)
		took = node.Monotonic() - begun
	}, func() {
		s.recordDuration(e, args, took)
		then()
		s.served(e, w)
	})
}
