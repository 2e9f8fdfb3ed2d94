package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/node"
)

// ErrWatchedChanged reports that writes were not proposed, because a watched key has changed or the leadership was lost.
var ErrWatchedChanged = errors.New("a watched key has changed")

// maxWatchedAttempts limits how often ProposeWatched waits for the entries in flight. Workers may keep adding some.
const maxWatchedAttempts = 8

// ProposeWatched is ProposeWrites for writes that, like a transaction after WATCH, must not follow a change of the watcher's keys.
func (h *Host) ProposeWatched(w *node.Watcher, db int, desc *command.Command, to engine.Replies, calls ...[][]byte) error {
	defer h.releaseOffLoop()
	propose := func(p *raftfsm.Proposal) error { return h.proposeIfUnchanged(w, p) }
	return proposeEntry(h.admitOffLoop(w.Shard, &caller{db: db}, desc, nil), w.Shard, db, desc, to, nil, propose, calls...)
}

// proposeIfUnchanged proposes p once no entry in flight can change a watched key. If one can, it holds other writes back.
func (h *Host) proposeIfUnchanged(w *node.Watcher, p *raftfsm.Proposal) error {
	sh, footprint := w.Shard, p.Batch.Footprint()
	p.Term = sh.ProposalTerm()
	hasChanged := false
	admit := func(a *raftfsm.Admission) bool {
		isFree := a.Free(w.Cells)
		hasChanged = w.Dirty.Load() || a.Term != w.Term // after Free, so that applied entries have marked the watcher
		a.Admit(footprint)
		return isFree && !hasChanged
	}
	if sh.Group.ProposeAdmitted(p, admit) {
		return nil
	}
	sh.Watches.Holding.Add(1)
	defer h.releaseWriters(sh)
	for attempt := 0; attempt < maxWatchedAttempts && !hasChanged; attempt++ {
		if err := sh.ProposeAndWait(sh.Ctx, &engine.Batch{}); err != nil { // a barrier
			return err
		}
		if sh.Group.ProposeAdmitted(p, admit) {
			return nil
		}
	}
	if hasChanged {
		return ErrWatchedChanged
	}
	return ErrMustWait
}

// releaseWriters ends a hold on the shard's writes. After the last one, it makes all loops propose again.
func (h *Host) releaseWriters(sh *node.Shard) {
	if sh.Watches.Holding.Add(-1) > 0 {
		return
	}
	for _, l := range h.loops {
		l.transport.Post(func() {
			if ls := l.findShardState(sh); ls != nil {
				ls.lane.wake()
				ls.seal()
			}
		})
	}
}
