package session

import (
	"cmp"
	"time"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/limits/fairness"
	"github.com/larder-db/larder/server/internal/waits"
	"github.com/larder-db/larder/server/node"
)

// A heavy client slows only itself. Package fairness has the policy, which sessions apply before a call enters a batch, and
// between the commands of a pipeline. A forwarded client has its own session on the leader, and is judged there.

// The state of these waits is the loopShard.
var (
	forShare   = &waitKind{name: "share", charged: waits.WriteAdmission} // for its fairness.Gate
	forPreload = &waitKind{name: "preload", charged: waits.DiskRead}     // see awaitPreload
)

const (
	// Work per argument, in addition to engine.ApplyCost. In a shard with cold keys, an argument may need a lookup in the store.
	argumentWork     = 100 * time.Nanosecond
	coldArgumentWork = time.Microsecond

	// fairShareCause is the cause of a wait for the window, as LATENCY DOCTOR shows it.
	fairShareCause = "the share of a heavy connection"

	// maxPreloadArgs limits the time for which a loop searches a write for cold keys.
	maxPreloadArgs = 16384

	// sharedLoopMemory is how long turns are limited after a second connection has had input.
	sharedLoopMemory = 20 * time.Millisecond
)

// estimateWork returns the time of Apply for a call that reads or writes the given number of bytes.
func (ls *loopShard) estimateWork(args [][]byte, bytes int) time.Duration {
	perArgument := argumentWork
	if !ls.shard.Engine.Keys().AllWarm() {
		perArgument = coldArgumentWork
	}
	return engine.ApplyCost(1, bytes) + time.Duration(len(args)-1)*perArgument
}

// takeShare admits a call to the shard's batches, or blocks the session until its turn. The caller must add held to a batch, or
// pass it to returnShare.
func (s *session) takeShare(ls *loopShard, cost fairness.Cost) (held time.Duration, st step) {
	held, ok := ls.gate.Admit(&s.flow, cost, s.loop.now())
	if !ok {
		s.awaitShare(ls, cost)
		return 0, retry
	}
	return held, proceed
}

func (s *session) awaitShare(ls *loopShard, cost fairness.Cost) {
	w, begun := s.block(forShare, ls), node.Monotonic()
	throttled := ls.shard.Internal().HasRateLimit()
	if r := s.timing.responses.Current(); r != nil {
		r.Cause = cmp.Or(ls.shard.Internal().HoldCause(), fairShareCause)
	}
	ls.gate.Wait(&s.flow, cost, begun, func(credit time.Duration) {
		resume := func() {
			if w.ended() {
				ls.returnShare(credit)
				return
			}
			if throttled {
				ls.noteThrottled(begun)
			}
			s.flow.Accept(credit, s.loop.readClock())
			w.end()
		}
		if !s.loop.transport.Post(resume) {
			ls.gate.Finish(credit, node.Monotonic())
		}
	})
}

// noteThrottled records a write that has waited since begun under a rate limit. The time of overlapping waits counts once.
func (ls *loopShard) noteThrottled(begun time.Duration) {
	now := node.Monotonic()
	ls.shard.Node.NoteDelayedWrites(1, now-max(begun, ls.throttledUntil))
	ls.throttledUntil = now
}

// returnShare ends the work that takeShare has admitted.
func (ls *loopShard) returnShare(held time.Duration) {
	if held > 0 {
		ls.gate.Finish(held, ls.loop.now())
	}
}

// endShareWaits resumes the sessions that wait for the gate of a closing shard.
func (ls *loopShard) endShareWaits() {
	for _, s := range ls.loop.sessions {
		if s.waits.kind == forShare && s.waits.state == ls {
			wait{s, s.waits.id}.end()
		}
	}
}

// noteRequester remembers a light session that uses the shard in this iteration. A session may turn heavy before its end.
func (ls *loopShard) noteRequester(s *session) {
	if last := ls.requester; last == nil || last != s && last.flow.IsHeavy(ls.loop.now()) {
		ls.requester = s
	}
}

// reportLightRequests notifies the gate if a light session has used the shard in this iteration.
func (ls *loopShard) reportLightRequests() {
	if s := ls.requester; s != nil && !s.flow.IsHeavy(ls.loop.now()) {
		ls.gate.NoteLight(ls.loop.now())
	}
	ls.requester = nil
}

// awaitPreload blocks the session while the cold keys of a large write are loaded, and reports whether it did. In a batch, the
// writes of light clients would wait for those keys too.
func (s *session) awaitPreload(r *request, ls *loopShard, w *write) bool {
	keys := ls.shard.Engine.Keys()
	isLarge := len(w.args) > keyspace.SmallFetch && len(w.args) <= maxPreloadArgs
	if !isLarge || r.coldRounds > 0 || keys.AllWarm() || ls.shard.Engine.Behind() || !ls.gate.IsShared(s.loop.now()) {
		return false
	}
	r.coldRounds++
	var cold keyspace.ColdSet
	s.loop.beginRead(ls)
	ls.reader.CollectCold(&cold, w.row, r.db, w.args)
	s.loop.endRead()
	if cold.Len() <= keyspace.SmallFetch {
		return false
	}
	cold.Truncate(min(cold.Len(), maxCommandWindows*keys.FetchWindow()))
	ls.startFetch(&cold, []wait{s.block(forPreload, ls)}, true)
	return true
}

// turnIsOver reports whether the session must leave the rest of the iteration to the loop's other clients. If so, it schedules
// the session for the next one.
func (s *session) turnIsOver() bool {
	l := s.loop
	if !s.flow.TurnIsOver(l.iteration) {
		return false
	}
	if isAlone := l.lastSender == s.id() && l.transport.Now().Sub(l.lastSenderSince) > sharedLoopMemory; isAlone {
		return false
	}
	s.deferToNextIteration()
	return true
}
