package raftfsm

import (
	"math"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft replicates entries, and passes a commit index to the FSM, only after StoreLogs has returned. A write would wait for two syncs in a
// row, and a follower's reads for the sync of entries that they do not need. In a group with another voter, StoreLogs therefore returns
// once commands are written, and their sync continues in the background. A leader's Raft counts its own copy at once, but cannot commit
// without a follower's acknowledgement. Invariants:
//
//   - S1 A follower acknowledges entries only when it has synced them (sentry.finishAppend).
//   - S2 Raft gets an acknowledgement only when the leader has synced its entries too (follower.acknowledged). A committed entry
//     is therefore synced on a quorum.
//   - S3 Released entries are synced on both replicas (rule W1 of package reads).
//   - S4 The next append waits for the sync, and so does a change of the term. The configuration thus stays the same until
//     then, and no entry is truncated while it is being synced.
//
// Entries are sent only after they are written, so a batch that fails with ErrNoRoom has reached no follower. A leader that crashes
// during the sync may lack entries that followers have. It never leads in that term again, so no other entries get the same index
// and term. A follower may apply an entry before its own sync, but only one that its leader has committed.

// logSync runs the syncs that continue after StoreLogs.
type logSync struct {
	latest atomic.Pointer[pendingSync]
	queue  chan *pendingSync
}

type pendingSync struct {
	firstIndex uint64 // earlier entries are synced
	sync       func() error
	done       chan struct{}
	err        error // set before done is closed; the log has then failed for good
}

func newLogSync() *logSync { return &logSync{queue: make(chan *pendingSync, 1)} }

// start runs the sync of the entries from firstIndex on in the background. The previous sync must have ended.
func (s *logSync) start(firstIndex uint64, sync func() error) {
	p := &pendingSync{firstIndex: firstIndex, sync: sync, done: make(chan struct{})}
	s.latest.Store(p)
	s.queue <- p
}

// run runs the syncs until close.
func (s *logSync) run() {
	for p := range s.queue {
		p.err, p.sync = p.sync(), nil
		close(p.done)
	}
}

// close waits for the last sync. Raft must have stopped.
func (s *logSync) close() {
	_ = s.awaitAll() // the log itself reports a failure
	close(s.queue)
}

// await returns once the entries up to index are as durable as appendfsync makes them, or errStopped if stop is closed first.
func (s *logSync) await(index uint64, stop <-chan struct{}) error {
	p := s.latest.Load()
	if p == nil || index < p.firstIndex {
		return nil
	}
	if !p.isDone() {
		select {
		case <-p.done:
		case <-stop:
			return errStopped
		}
	}
	return p.err
}

func (p *pendingSync) isDone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// limit lowers the last index of the log to the last one that is not being synced.
func (s *logSync) limit(index uint64) uint64 {
	if p := s.latest.Load(); p != nil && !p.isDone() {
		return min(index, p.firstIndex-1)
	}
	return index
}

// awaitAll is await for all entries. Like any write to the log, it lasts as long as the disk is stalled.
func (s *logSync) awaitAll() error { return s.await(math.MaxUint64, nil) }

// appendForRaft appends entries for Raft's main goroutine. If finishSync is not nil, it returns when they are synced.
func (g *Group) appendForRaft(i *instance, logs []*raft.Log) (finishSync func() error, err error) {
	g.followers.noteAppend(logs[len(logs)-1].Index)
	areCommands := !slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type != raft.LogCommand })
	if areCommands && g.running.Load() == i && g.hasOtherVoter() {
		return g.opts.Log.WriteLogs(logs)
	}
	return nil, g.opts.Log.StoreLogs(logs)
}

// noteDurable is called when entries that the instance has appended are as durable as appendfsync makes them.
func (g *Group) noteDurable(i *instance, logs []*raft.Log) {
	if g.readServer != nil && g.running.Load() == i { // S3
		g.readServer.release(logs)
		if i.summary.NoteSynced(logs[len(logs)-1].Index) {
			g.readClient.advance()
		}
	}
	if commands := countCommands(logs); commands > 0 {
		g.gate.noteStored(commands)
	}
}

func countCommands(logs []*raft.Log) (n int) {
	for _, l := range logs {
		if l.Type == raft.LogCommand {
			n++
		}
	}
	return n
}
