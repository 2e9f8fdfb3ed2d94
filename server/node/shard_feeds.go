package node

import (
	"context"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// Whenever a shard may have lost writes that the consumers of its feeds have seen, each feed gets a reset record.

// feedReset returns a batch that appends the reset records, or nil if the shard has no feeds of its own. Those of a
// standby get the records when it is promoted.
func (sh *Shard) feedReset(cause string) *engine.Batch {
	name := []byte(command.ResetFeeds)
	desc := command.Lookup(name)
	if keys := sh.Engine.Keys(); keys.Feeds() == nil || keys.Following() != nil {
		return nil
	}
	b := &engine.Batch{Replies: discardedReplies{}}
	b.AddWrite(desc, 0, [][]byte{name, []byte(cause)})
	return b
}

// rollbackReporter returns raftfsm.Options.OnRollback. A takeover appends its own records.
func (sh *Shard) rollbackReporter(takeOver bool) func() *engine.Batch {
	if takeOver {
		return nil
	}
	return func() *engine.Batch { return sh.feedReset(keyspace.ResetByRecovery) }
}

// resetFeeds notifies the consumers of a shard's feeds that it has been restored or recovered.
func (o *Offline) resetFeeds(ctx context.Context, sh *Shard) error {
	cause := keyspace.ResetByRestore
	if o.node.Member.ID.Recovering {
		cause = keyspace.ResetByRecovery
	}
	if b := sh.feedReset(cause); b != nil {
		return sh.ProposeAndWait(ctx, b)
	}
	return nil
}

// discardedReplies implements engine.Replies for commands that cannot fail.
type discardedReplies struct{}

func (discardedReplies) Begin(int) reply.Writer { return reply.Discard }
func (discardedReplies) End(int)                {}
