package ledger

import (
	"context"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/resp"
)

// A long or cold read must not delay the log, so Apply captures a view of its position, as it does on the leader. A goroutine builds the
// reply at once, which keeps the view short-lived. It stops when the read is confirmed. The engine's limit on views bounds the goroutines.

// maxRunningReads limits the captured reads of a node that run at once, apart from scripts.
const maxRunningReads = 4

// readers owns the goroutines of a book's captured reads.
type readers struct {
	sync.WaitGroup
	ctx  context.Context
	stop context.CancelFunc
}

// runningRead is a captured read whose reply is not complete yet.
type runningRead struct {
	seq  uint64
	stop context.CancelFunc
}

// startReadLocked takes over a captured read, and later keeps its reply.
func (s *Stream) startReadLocked(r Read, captured *engine.CapturedRead) {
	l := s.ledger
	ctx, stop := context.WithCancel(l.book.readers.ctx)
	s.running = append(s.running, runningRead{r.Seq, stop})
	l.book.readers.Go(func() {
		defer stop()
		reply := l.node.runCaptured(ctx, captured, r.RESP3)
		_ = captured.Close() // the reply does not depend on it
		completesOutcomes := false
		s.update(func() {
			s.running = slices.DeleteFunc(s.running, func(x runningRead) bool { return x.seq == r.Seq })
			s.keepLocked(r.Seq, reply)
			completesOutcomes = len(s.running) == 0 && l.mu.state == Closed
		})
		if completesOutcomes {
			l.onEnd()
		}
	})
}

// runCaptured returns the retained reply to a read, which is empty after a failure.
func (n *Node) runCaptured(ctx context.Context, read *engine.CapturedRead, resp3 bool) resp.Reply {
	host, desc := n.host.Load(), command.Lookup(read.Args()[0])
	turns := n.readTurns
	if command.RunsScripts(desc, read.Args()) {
		turns = n.scriptTurns
	}
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
	case <-ctx.Done():
		return resp.Reply{}
	}
	out := &shadowWriter{resp.Writer{RESP3: resp3, Spool: host.Spool}}
	defer out.Reset()
	o := engine.CaptureOptions{Stop: ctx.Err}
	if host.NewReadStep != nil {
		o.Pace = host.NewReadStep(desc)
	}
	err := read.Run(out, o)
	if err != nil || ctx.Err() != nil || out.EndReply() != nil {
		return resp.Reply{}
	}
	k := keeper{node: n}
	defer k.close()
	return k.retain(out.Output())
}

func (s *Stream) stopReadsLocked(through uint64) {
	for len(s.running) > 0 && s.running[0].seq <= through {
		s.running[0].stop()
		s.running = s.running[1:]
	}
}

// IsReading reports whether the witness is still building the reply to an unconfirmed read.
func (s *Stream) IsReading() bool {
	s.ledger.mu.Lock()
	defer s.ledger.mu.Unlock()
	return len(s.running) > 0
}

// IsReading is Stream.IsReading for all streams.
func (l *Ledger) IsReading() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.mu.streams {
		if len(s.running) > 0 {
			return true
		}
	}
	return false
}
