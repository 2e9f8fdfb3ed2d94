package standby

import (
	"context"
	"errors"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Shards implements control.Standby. It reports the positions of the shards that this node leads.
func (s *Service) Shards() (list []metadata.StandbyShard) {
	source := s.sourceClusterID()
	if source == "" {
		return nil
	}
	hold := s.activeHold(s.node.Uptime())
	for _, sh := range s.node.Shards() {
		if _, leads := sh.Leadership(); !leads {
			continue
		}
		keys := sh.Keys()
		at := keys.Following()
		report := metadata.StandbyShard{Shard: sh.ID(), Source: source, Ended: at == nil,
			Imports: unfinishedImports(keys), LastID: keys.LastMigration(), OmitsKeys: keys.OmitsKeys()}
		report.Slots, report.OtherSlots = metadata.OwnedSlots(keys.Ownership())
		s.describeSearch(&report, hold) // before reading the position, which is stable once the search is complete
		if at = keys.Following(); at != nil {
			report.Moment, report.Beyond = s.caughtUpTo(sh, at), at.Beyond || s.applying.Load()
		}
		list = append(list, report)
	}
	return list
}

// describeSearch adds the results of the last round to a shard's report.
func (s *Service) describeSearch(shard *metadata.StandbyShard, hold uint64) {
	shard.Error = s.lastError()
	current := s.node.View().Metadata.RestorePoint.Moment()
	s.mu.Lock()
	defer s.mu.Unlock()
	shard.Next, shard.Unreachable, shard.UsersError = s.mu.nextRestorePoints[shard.Shard], s.mu.unreachable, s.mu.usersProblem
	shard.NextIsEarlier = shard.Next != 0 && s.mu.earlierThan != 0 && s.mu.earlierThan == current
	shard.Looking = hold != 0 && s.mu.checked[shard.Shard] != hold
	shard.Failing = hold != 0 && shard.Error != "" && (s.mu.holdFailed || s.overdueRequests.Load() > 0)
}

// Hold implements control.Standby. It starts or extends a promotion hold.
func (s *Service) Hold() {
	now := s.node.Uptime()
	s.mu.Lock()
	defer s.mu.Unlock()
	if now >= s.mu.heldUntil {
		s.mu.holds++
		s.mu.holdFailed = false
		background.Signal(s.wake)
	}
	s.mu.heldUntil = now + admin.StandbyHoldsTime
}

// StopSource implements control.Standby.
func (s *Service) StopSource(ctx context.Context, source string) error {
	if api, err := s.directSource(); api != nil || err != nil {
		return errors.New("follow-from is not a backup location")
	}
	ctx = backup.WithRetries(ctx, &backup.Retries{Brief: true})
	follower, err := s.openSourceLocation(ctx, source)
	if err == nil { // an unmounted directory would accept the record
		err = checkHasSource(ctx, follower.Location, source)
	}
	if err != nil {
		return err
	}
	return follower.Location.PutReplacement(ctx, source, s.node.View().Metadata.ClusterID)
}

// promotion returns the promotion recorded in the cluster metadata, or nil if the cluster has not been promoted.
func (s *Service) promotion() *metadata.Promotion {
	if v := s.node.View(); v != nil {
		return v.Metadata.Promoted
	}
	return nil
}

// endFollowing makes the shards that this node leads stop following, after a promotion. The next poll retries those
// that fail.
func (s *Service) endFollowing(ctx context.Context) {
	for _, sh := range s.node.Shards() {
		if sh.Use() {
			s.endShardFollowing(ctx, sh)
			sh.Unuse()
		}
	}
}

// endShardFollowing makes a shard stop following, if this node leads it.
func (s *Service) endShardFollowing(ctx context.Context, sh Shard) {
	at := sh.Keys().Following()
	if _, leads := sh.Leadership(); at == nil || !leads {
		return
	}
	if sh.ProposeAndWait(ctx, engine.Follow(at.Index, nil, nil)) == nil && sh.Keys().Following() == nil {
		s.log.Info("the shard now accepts writes", "shard", sh.ID(), "followed", at.Cluster)
		background.Signal(s.progress)
	}
}
