package raftfsm

import (
	"math"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft replicates entries only after StoreLogs has returned, so a write would wait for two syncs in a row. On a leader that needs
// other voters, StoreLogs therefore returns once the commands are written, and their sync continues in the background. Raft counts
// the leader's copy at once, but cannot commit without a follower's acknowledgement. Invariants:
//
//   - S1 Raft gets an acknowledgement only when the leader has synced its entries too (follower.acknowledged). A committed entry
//     is therefore synced on a quorum.
//   - S2 Entries are released only after their sync (rule W1 of package reads).
//   - S3 The next append waits for the sync, and so does a change of the term. The configuration thus stays the same until
//     then, and a former leader neither acknowledges nor truncates an entry that is still being synced.
//
// Entries are sent only after they are written, so a batch that fails with ErrNoRoom has reached no follower. A leader that crashes
// during the sync may lack entries that followers have. It never leads in that term again, so no other entries get the same index
// and term.

// leaderSync tracks the latest sync that has continued after StoreLogs. The zero value has none.
type leaderSync struct{ latest atomic.Pointer[pendingSync] }

type pendingSync struct {
	firstIndex uint64 // earlier entries are synced
	done       chan struct{}
	err        error // set before done is closed; the log has then failed for good
}

// start runs the sync of the entries from firstIndex on in the background. The previous sync must have ended.
func (s *leaderSync) start(firstIndex uint64, sync func() error) {
	p := &pendingSync{firstIndex: firstIndex, done: make(chan struct{})}
	s.latest.Store(p)
	go func() { // Group.Close waits for it with awaitAll
		p.err = sync()
		close(p.done)
	}()
}

// await returns once the entries up to index are as durable as appendfsync makes them, or errStopped if stop is closed first.
func (s *leaderSync) await(index uint64, stop <-chan struct{}) error {
	p := s.latest.Load()
	if p == nil || index < p.firstIndex {
		return nil
	}
	select {
	case <-p.done:
		return p.err
	case <-stop:
		return errStopped
	}
}

// limit lowers the last index of the log to the last one that is not being synced.
func (s *leaderSync) limit(index uint64) uint64 {
	p := s.latest.Load()
	if p == nil {
		return index
	}
	select {
	case <-p.done:
		return index
	default:
		return min(index, p.firstIndex-1)
	}
}

// awaitAll is await for all entries. Like any write to the log, it lasts as long as the disk is stalled.
func (s *leaderSync) awaitAll() error { return s.await(math.MaxUint64, nil) }

// maySyncInBackground reports whether the instance appends commands as a leader that cannot commit them by itself.
func (g *Group) maySyncInBackground(i *instance, logs []*raft.Log) bool {
	areCommands := !slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type != raft.LogCommand })
	return areCommands && g.running.Load() == i && i.raft.State() == raft.Leader && g.hasOtherVoter()
}

// appendForRaft appends entries for Raft's main goroutine. If finishSync is not nil, it returns when they are synced.
func (g *Group) appendForRaft(i *instance, logs []*raft.Log) (finishSync func() error, err error) {
	g.followers.noteAppend(logs[len(logs)-1].Index)
	if g.maySyncInBackground(i, logs) {
		return g.opts.Log.WriteLogs(logs)
	}
	return nil, g.opts.Log.StoreLogs(logs)
}

// noteDurable is called when entries that the instance has appended are as durable as appendfsync makes them.
func (g *Group) noteDurable(i *instance, logs []*raft.Log) {
	if g.readServer != nil && g.running.Load() == i {
		g.readServer.release(logs)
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
