package node

import (
	"context"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
)

// standbyShards reports on the shards of a standby cluster to other nodes. It implements cluster.Standby.
type standbyShards struct{ node *Node }

// Shards implements cluster.Standby.
func (s standbyShards) Shards() (list []cluster.StandbyShard) {
	source := s.node.source()
	if source == "" {
		return nil
	}
	hold := s.node.standby.hold(s.node.uptime())
	for _, sh := range s.node.Local() {
		if _, leads := sh.Group.Leadership(); !leads {
			continue
		}
		keys := sh.Engine.Keys()
		at := keys.Following()
		one := cluster.StandbyShard{Shard: sh.ID, Source: source, Ended: at == nil,
			Slots: slotsIn(keys.Slots(), keyspace.Owned, 0), Imports: importsOf(keys), LastID: keys.LastMigration()}
		s.node.standby.describeSearch(&one, hold) // first: once a search is complete, the position no longer changes by itself
		if at = keys.Following(); at != nil {
			one.Moment, one.Beyond = s.node.followedMoment(sh, at), at.Beyond || s.node.standby.applying.Load()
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
func (s standbyShards) Hold() {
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

// promoted is the moment at which the standby cluster is to become a normal one; nil: it is not.
func (n *Node) promoted() *cluster.Promotion {
	if v := n.Member.View(); v != nil {
		return v.Document.Promoted
	}
	return nil
}

// endFollowing ends the following on the shards of a promoted cluster that this node leads. The next look finds those on which it has failed.
func (n *Node) endFollowing(ctx context.Context) {
	n.Each(func(sh *Shard) {
		at := sh.Engine.Keys().Following()
		if _, leads := sh.Group.Leadership(); at == nil || !leads {
			return
		}
		if sh.ProposeAndWait(ctx, engine.Follow(at.Index, nil, nil)) == nil && sh.Engine.Keys().Following() == nil {
			n.log.Info("the shard takes writes now", "shard", sh.ID, "followed", at.Cluster)
			notify(n.standby.progress)
		}
	})
}
