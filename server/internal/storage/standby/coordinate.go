package standby

import (
	"context"
	"slices"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Coordinate updates the metadata of a standby cluster as its shards reach restore points, while this node leads
// the meta group. It runs until ctx ends.
func (s *Service) Coordinate(ctx context.Context) {
	warned := ""
	for range background.Every(ctx, pollInterval, s.progress) {
		v := s.node.View()
		if v == nil || v.Metadata.Source == "" || !s.node.LeadsMeta() {
			continue
		}
		err := s.advanceMetadata(ctx, v)
		if err != nil && err.Error() != warned && ctx.Err() == nil {
			warned = err.Error()
			s.log.Warn("a step of the standby cluster has failed", "error", err)
		}
	}
}

// advanceMetadata takes the coordinator's next step, if one is due: it assigns orphaned slots, mirrors changes of the
// source's shards, completes a promotion, or publishes the next restore point.
func (s *Service) advanceMetadata(loopCtx context.Context, v *metadata.View) error {
	ctx, cancel := context.WithTimeout(loopCtx, 10*time.Second)
	defer cancel()
	d, shards := v.Metadata, s.collectShards(ctx, v)
	if o := plan.ShardsToFollow(d, shards); o != nil && len(o.Orphans) > 0 {
		s.adoptOrphans(ctx, o.Orphans)
		return nil
	} else if o != nil {
		_, err := s.node.Meta().Do(ctx, o)
		if err == nil && o.End && s.config.Load().Backup.To != "" { // a standby of this cluster needs a backup from after the promotion
			err = s.node.RequestBackup(ctx)
		}
		return err
	}
	next := plan.NextRestorePoint(d, shards)
	if next == 0 {
		return nil
	}
	follower, point := s.cachedRestorePoint(next)
	if point == nil {
		s.fetchRestorePoint(loopCtx, d.Source, next)
		return nil
	}
	users, problem := s.usersOpForRestorePoint(follower, point)
	if err := s.applyUsers(ctx, users, problem); err != nil {
		return err
	}
	if err := s.followDatabases(ctx, metadata.FollowDatabases{Databases: point.Databases(), SplitTransactions: point.SplitTransactions(), SplitAllTransactions: point.SplitAllTransactions}); err != nil {
		return err
	}
	o := metadata.FollowRestorePoint{StandbyRestorePoint: metadata.StandbyRestorePoint{Cut: metadata.Cut{Time: next, Shards: map[uint32]metadata.Position{}}, Before: d.RestorePoint.Moment()}}
	for shard, at := range point.Shards {
		o.Shards[shard] = metadata.Position(at)
	}
	_, err := s.node.Meta().Do(ctx, o)
	return err
}

// cachedRestorePoint returns the source's complete restore point with the given timestamp, or a nil RestorePoint if this node
// has not read it yet.
func (s *Service) cachedRestorePoint(moment int64) (*backup.Follower, *backup.RestorePoint) {
	p := s.location.Load()
	if p == nil {
		return nil, nil
	}
	return p.Follower, p.CachedRestorePoint(moment)
}

// fetchRestorePoint reads a restore point into the cache in the background, because a forced promotion must not wait
// for an unreachable file system.
func (s *Service) fetchRestorePoint(ctx context.Context, source string, moment int64) {
	if !s.fetching.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer s.fetching.Store(false)
		ctx := backup.WithRetries(ctx, &backup.Retries{Brief: true})
		follower, err := s.openSourceLocation(ctx, source)
		if err == nil {
			_, err = follower.RestorePoint(ctx, moment)
		}
		if err == nil {
			background.Signal(s.progress)
		} else if ctx.Err() == nil {
			s.recordFollowResult(source, err)
		}
	}()
}

// WatchMetadata wakes Follow whenever the metadata gets a new restore point or a promotion, until ctx ends.
func (s *Service) WatchMetadata(ctx context.Context) {
	point, promoted := int64(0), false
	for v := range s.node.Meta().Views(ctx, time.Hour) {
		if d := v.Metadata; d.RestorePoint.Moment() != point || (d.Promoted != nil) != promoted {
			point, promoted = d.RestorePoint.Moment(), d.Promoted != nil
			background.Signal(s.wake)
		}
	}
}

// adoptOrphans assigns slots that have no owner after a forced promotion. It tries the candidates in order, starting
// with those that preserve the slots' data, and stops at the first success. The next poll handles the remaining slots.
func (s *Service) adoptOrphans(ctx context.Context, orphans []metadata.Orphan) {
	for _, o := range orphans {
		replies, err := s.node.LeaderLog(o.Shard).Propose(ctx, [][][]byte{command.SlotsArgsIn(o.Databases, command.SlotsOwn, o.Migration, o.Attempt, o.Slots)})
		if err == nil {
			err = replies[0].Err()
		}
		if err == nil {
			s.log.Warn("assigned an owner to slots whose migration was interrupted", "shard", o.Shard, "slots", o.Slots)
			return
		}
	}
}

// collectShards asks all nodes for the positions of the shards that they lead.
func (s *Service) collectShards(ctx context.Context, v *metadata.View) map[uint32]metadata.StandbyShard {
	shards := map[uint32]metadata.StandbyShard{}
	add := func(list []metadata.StandbyShard) {
		for _, report := range list {
			shards[report.Shard] = report
		}
	}
	add(s.Shards())
	for _, status := range s.node.Statuses(ctx, v) {
		add(status.Standby)
	}
	return shards
}

// unfinishedImports returns the slot imports that are in progress in a keyspace.
func unfinishedImports(keys *keyspace.Keyspace) (list []metadata.StandbyImport) {
	for _, g := range keys.Ownership().Groups(keyspace.AllDatabases()) {
		if g.Databases == keyspace.AllDatabases() {
			g.Databases = keyspace.DatabaseSet{}
		}
		for _, id := range g.Table.Migrations() {
			if slots := g.Table.Ranges(keyspace.Importing, id); len(slots) > 0 {
				list = append(list, metadata.StandbyImport{Migration: id, Attempt: keys.Attempt(id), Slots: slots, Databases: g.Databases})
			}
		}
	}
	return list
}

// followDatabases gives a standby the settings of its source's databases.
func (s *Service) followDatabases(ctx context.Context, o metadata.FollowDatabases) error {
	d := s.node.View().Metadata
	next, err := o.Apply(*d)
	if err != nil || slices.Equal(next.Databases, d.Databases) && next.SplitTransactions == d.SplitTransactions && next.SplitAllTransactions == d.SplitAllTransactions {
		return nil // during an upgrade, the data follows first
	}
	_, err = s.node.Meta().Do(ctx, o)
	return err
}
