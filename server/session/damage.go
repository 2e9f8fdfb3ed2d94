package session

import (
	"errors"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/node"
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
	b.dropReply(i)
	if b.owner.shard.Group.IsSoleVoter() || !errors.Is(err, store.ErrCorrupt) {
		b.out.Error(b.loop.host.readFailure(p.entry.Name, err))
	} else {
		b.out.Error(unreadableHere)
	}
	return true
}
