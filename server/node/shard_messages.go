package node

import (
	"context"
	"sync"
	"time"

	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/raftfsm/reads"
)

const (
	// messageCatchUpTimeout limits the time for which new messages wait for the missed ones. Those arrive late after that.
	messageCatchUpTimeout = 3 * time.Second
	// The delays between requests for a read index, which fail until the replica's own links have recovered too.
	minCatchUpDelay, maxCatchUpDelay = 10 * time.Millisecond, 100 * time.Millisecond
)

// DeliverMissedMessages takes the messages that another node has published so far from the local replicas of the shards that it
// leads, and delivers those that this node's subscribers lack.
func (n *Node) DeliverMissedMessages(ctx context.Context, source string) {
	ctx, cancel := context.WithTimeout(ctx, messageCatchUpTimeout)
	defer cancel()
	var shards sync.WaitGroup
	for _, sh := range n.Local() {
		shards.Go(func() {
			if sh.catchUpWith(ctx, source) {
				sh.ledgers.DeliverMissedMessages()
			}
		})
	}
	shards.Wait()
}

// catchUpWith waits until the replica has applied all committed entries, or ctx ends. It returns false as soon as the replica closes,
// or a quorum has confirmed that another node than source leads. Until then, a replica that was cut off may know only a former leader.
func (sh *Shard) catchUpWith(ctx context.Context, source string) bool {
	if !sh.CatchUp(ctx) {
		return sh.Ctx.Err() == nil
	}
	_, leader := sh.Group.Leader()
	return leader == "" || string(leader) == source
}

// CatchUp waits until the replica has applied all entries that are committed now, and reports whether it has done so before ctx ended
// or the replica closed. It also works on a replica that leaves reads to the leader, as that of a stopping node does.
func (sh *Shard) CatchUp(ctx context.Context) bool {
	for failures := 1; sh.Ctx.Err() == nil; failures++ {
		if sh.reachReadIndex(ctx) {
			return true
		}
		if backoff.Sleep(ctx, backoff.After(failures, minCatchUpDelay, maxCatchUpDelay)) != nil {
			break
		}
	}
	return false
}

// reachReadIndex asks the leader for a read index, and reports whether the replica has applied it in time.
func (sh *Shard) reachReadIndex(ctx context.Context) bool {
	reached := make(chan bool, 1)
	sh.Group.ProveReads(func(_ reads.Proof, ok bool) { reached <- ok })
	select {
	case ok := <-reached:
		return ok
	case <-ctx.Done():
		return false
	}
}
