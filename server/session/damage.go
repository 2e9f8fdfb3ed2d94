package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/resp"
)

// unreadableHere is the error for a read that has met damage and can be repeated on another replica.
const unreadableHere = "TRYAGAIN the data cannot be read from this node's disk; another replica is taking over"

// unreadableOn returns the error for a command that has failed to read from a shard, and has had no effect.
func unreadableOn(sh *node.Shard, err error) string {
	if errors.Is(err, store.ErrCorrupt) && !sh.Group.IsSoleVoter() {
		return unreadableHere
	}
	return Unreadable
}

var _ engine.ReadFailures = (*batch)(nil)

// ReadFailed implements engine.ReadFailures.
func (b *batch) ReadFailed(i int, err error) bool {
	p := &b.pending[i]
	if p.ride != nil || p.exec != nil {
		return false
	}
	start := 0
	if i > 0 {
		start = b.pending[i-1].end
	}
	b.out.Truncate(start)
	b.out.ResetErrors()
	if b.owner.shard.Group.IsSoleVoter() {
		b.out.Error(b.loop.host.readFailure(p.entry.Name, err))
	} else {
		b.out.Error(unreadableHere)
	}
	return true
}

// mustCheckWrite reports whether a write to a damaged replica may need records that have not been read yet. A logged
// write that meets damage halts the replica, and fails the writes of other clients with it.
func (s *session) mustCheckWrite(ls *loopShard, e *Entry, args [][]byte) bool {
	if !ls.shard.Group.IsDamaged() || s.writeChecked {
		return false
	}
	s.loop.endRead()
	return ls.shard.Engine.NeedsStore(e.Row, s.db, args)
}

// checkWrite reads a write's cold records on a worker, and then retries or rejects the write. It returns false if it
// must be called again later, because earlier commands of the session may still replace the records.
func (s *session) checkWrite(ls *loopShard, e *Entry, args [][]byte) bool {
	if s.unfinished() > 0 {
		return false
	}
	args, sh, db := resp.CloneArgs(args), ls.shard, s.db
	var err error
	s.runOnWorker(func() {
		if !sh.Use() {
			return
		}
		defer sh.Unuse()
		if err = sh.Engine.CheckReadable(e.Row, db, args); sh.FailsOver(err) {
			err = errClosing
		}
	}, func() {
		if err != nil && err != errClosing {
			s.reject(e, s.host.readFailure(e.Name, err))
			return
		}
		s.writeChecked = err == nil
		s.requeue(args)
	})
	return true
}
