package session

import (
	"bytes"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
	"github.com/larder-db/larder/server/internal/forwarding/ledger"
	"github.com/larder-db/larder/server/session/internal/readplan"
	"github.com/larder-db/larder/server/session/internal/witness"
)

// maxTrailingBytes limits the replies that ReadLocally builds. The leader streams larger ones.
const maxTrailingBytes = 256 << 10

// ReadLocally answers the reads at the end of a pipeline from the witness, which has just applied the write before them. The leader
// runs them too, and so counts them and records their keys' use.
func (h streamHost) ReadLocally(calls []*dispatch.Call) (replies [][]byte) {
	s, stream := h.u.session, witness.StreamOf(h.u.Ledger())
	replica, isLocal := stream.Replica().(witnessReplica)
	if !isLocal || !replica.CanFollow() || !s.host.Config.Load().Cluster.FollowerReads {
		return nil
	}
	ls, keys := s.loop.shardState(replica.shard), replica.shard.Engine.Keys()
	s.loop.beginRead(ls)
	defer s.loop.endRead()
	if keys.InLongEntry() || stream.WasReset() { // a repair may have undone the write
		return nil
	}
	w, size := s.host.newWriter(false), 0
	defer w.Reset()
	for _, call := range calls {
		c := callOf(call)
		desc, args := (&ledger.Read{DB: c.db, Request: c.Request}).Parse()
		if desc == nil || !desc.NamesAll(args) || desc != command.Exec() && !desc.RunsOnFollower(args) {
			return nil
		}
		w.Reset()
		w.RESP3 = c.resp3
		answered := ls.readAtOnce(readplan.Read{Role: readplan.Witness}, &engine.Call{Descriptor: desc, DB: c.db, Args: args, NoTouch: true}, w)
		size += w.Len()
		if !answered || w.EndReply() != nil || size > maxTrailingBytes {
			return nil
		}
		replies = append(replies, bytes.Clone(w.Output().Prefix(w.Len())))
	}
	return replies
}
