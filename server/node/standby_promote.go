package node

import (
	"context"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
)

// standbyService implements cluster.Standby. It reports the positions of the shards that this node leads, and accepts
// promotion holds.
type standbyService struct{ node *Node }

// Shards implements cluster.Standby.
func (s standbyService) Shards() (list []cluster.StandbyShard) {
	source := s.node.sourceClusterID()
	if source == "" {
		return nil
	}
	hold := s.node.standby.activeHold(s.node.uptime())
	for _, sh := range s.node.Local() {
		if _, leads := sh.Group.Leadership(); !leads {
			continue
		}
		keys := sh.Engine.Keys()
		at := keys.Following()
		one := cluster.StandbyShard{Shard: sh.ID, Source: source, Ended: at == nil,
			Slots: slotsInState(keys.Slots(), keyspace.Owned, 0), Imports: unfinishedImports(keys), LastID: keys.LastMigration()}
		s.node.standby.describeSearch(&one, hold) // before reading the position, which is stable once the search is complete
		if at = keys.Following(); at != nil {
			one.Moment, one.Beyond = s.node.caughtUpTo(sh, at), at.Beyond || s.node.standby.applying.Load()
		}
		list = append(list, one)
	}
	return list
}

// describeSearch adds the results of the last round to a shard's report.
func (s *standby) describeSearch(shard *cluster.StandbyShard, hold uint64) {
	shard.Error = s.lastError()
	s.mu.Lock()
	defer s.mu.Unlock()
	shard.Next, shard.Unreachable, shard.UsersError = s.mu.nextMarks[shard.Shard], s.mu.unreachable, s.mu.usersProblem
	shard.Looking = hold != 0 && s.mu.checked[shard.Shard] != hold
	shard.Failing = hold != 0 && shard.Error != "" && (s.mu.holdFailed || s.overdueRequests.Load() > 0)
}

// Hold implements cluster.Standby.
func (s standbyService) Hold() {
	b, now := &s.node.standby, s.node.uptime()
	b.mu.Lock()
	defer b.mu.Unlock()
	if now >= b.mu.heldUntil {
		b.mu.holds++
		b.mu.holdFailed = false
		notify(b.wake)
	}
	b.mu.heldUntil = now + cluster.StandbyHoldsTime
}

// promotion returns the promotion recorded in the cluster metadata, or nil if the cluster has not been promoted.
func (n *Node) promotion() *cluster.Promotion {
	if v := n.Member.View(); v != nil {
		return v.Document.Promoted
	}
	return nil
}

// endFollowing makes the shards that this node leads stop following, after a promotion. The next poll retries those
// that fail.
func (n *Node) endFollowing(ctx context.Context) {
	n.Each(func(sh *Shard) {
		at := sh.Engine.Keys().Following()
		if _, leads := sh.Group.Leadership(); at == nil || !leads {
			return
		}
		if sh.ProposeAndWait(ctx, engine.Follow(at.Index, nil, nil)) == nil && sh.Engine.Keys().Following() == nil {
			n.log.Info("the shard now accepts writes", "shard", sh.ID, "followed", at.Cluster)
			notify(n.standby.progress)
		}
	})
}
