package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// gapGrace is how long log chunks before a restore point may be missing until that is reported. A replicated
// bucket receives objects in any order.
const gapGrace = 30 * time.Second

// stepSearchDelay is how long a standby stays at a restore point before it checks whether the source's clock was set back, and between
// such checks. Each lists the logs of all shards.
const stepSearchDelay = 15 * time.Second

// errLogLate wraps the reason why restore points have been unreachable for gapGrace.
var errLogLate = errors.New("the standby waits for objects that follow-from does not have")

// searchRestorePoint finds and records the newest restore point after current up to which the logs of the locally led
// shards are archived. During a promotion hold it also verifies that the bucket has no later writes. It returns an
// error if the source has stalled or its log has a lasting gap.
func (s *Service) searchRestorePoint(ctx context.Context, follower *backup.Follower, current *metadata.StandbyRestorePoint, hold uint64) error {
	delay := s.config.Load().Backup.FollowDelay
	until := time.Now().Add(-delay)
	search := backup.Search{After: current.Time, Until: until.UnixMilli(), Positions: s.ledPositions(), LastShard: s.node.View().Metadata.LastShard}
	reached := backup.RestorePoint{Time: current.Time, Shards: maps.Clone(search.Positions)} // the first restore point lists no shards
	for shard, at := range current.Shards {
		reached.Shards[shard] = backup.Position(at)
	}
	search.Reached, search.ReachedAll = reached.Shards, len(current.Shards) > 0
	idleFor, hasAdvanced := s.timeAtRestorePoint(current.Time, s.node.Uptime())
	search.AcrossSteps = hold != 0 || idleFor >= stepSearchDelay && s.startStepSearch(current.Time, s.node.Uptime())
	if delay == 0 { // the source's clock may be ahead
		search.Until = math.MaxInt64
	}
	found, err := follower.Search(ctx, search)
	if err != nil {
		return err
	}
	if found.Reachable != 0 {
		point, err := follower.RestorePoint(ctx, found.Reachable)
		if err != nil {
			return err
		}
		reached = *point
		_, err = s.usersOpForRestorePoint(follower, point)
		s.setUsersProblem(err)
	}
	stalledFor := s.recordSearch(search, found, s.node.Uptime())
	if hold != 0 && !found.More {
		if err := checkNothingLater(ctx, follower, found, reached, search.Until); err != nil {
			return err
		}
		s.recordChecked(search.Positions, hold)
	}
	newest := max(found.Newest, current.Time)
	// The dates alone would mislead if the source's clock has stepped, and the uptime alone while follow-delay has not passed.
	age := until.Sub(time.UnixMilli(newest))
	isStalled := age > sourceTimeout && (!hasAdvanced || idleFor > sourceTimeout) || delay == 0 && idleFor > sourceTimeout
	switch {
	case found.Reachable == 0 && errors.Is(found.Missing, backup.ErrLogBranch):
		return fmt.Errorf("%w: %w: %w", errLogLate, found.Missing, errStandbyDiverged)
	case stalledFor >= gapGrace:
		return fmt.Errorf("%w: %w; if the bucket is a replica they may still arrive, and otherwise a new standby is needed", errLogLate, found.Missing)
	case found.Missing == nil && found.Reachable == 0 && isStalled:
		return fmt.Errorf("%w since %s: it is down, has no backup-log-interval, or was restored as a new cluster", errNoRestorePoints, backup.Moment(newest))
	}
	return nil
}

// timeAtRestorePoint returns for how long, at the uptime now, the metadata's restore point has been the one with the given time, and
// whether this node has seen an earlier one.
func (s *Service) timeAtRestorePoint(restorePointTime int64, now time.Duration) (_ time.Duration, hasAdvanced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.restorePointTime != restorePointTime {
		s.mu.hasAdvanced = s.mu.restorePointTime != 0
		s.mu.restorePointTime, s.mu.restorePointSince = restorePointTime, now
	}
	return now - s.mu.restorePointSince, s.mu.hasAdvanced
}

// startStepSearch reports whether a search from the restore point with the given time should be across steps, and if so records the
// uptime now. A successful one is repeated until the standby has advanced.
func (s *Service) startStepSearch(restorePointTime int64, now time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.earlierThan != restorePointTime && now-s.mu.lastStepSearch < stepSearchDelay {
		return false
	}
	s.mu.lastStepSearch = now
	return true
}

// checkNothingLater returns an error unless it is certain that the bucket has no restorable writes after the restore
// point reached.
func checkNothingLater(ctx context.Context, follower *backup.Follower, found backup.Found, reached backup.RestorePoint, until int64) error {
	if errors.Is(found.Missing, backup.ErrDamaged) {
		return found.Missing
	}
	if found.Newest == 0 { // an unmounted directory looks like an idle source
		if err := checkHasSource(ctx, follower.Location, follower.Cluster); err != nil {
			return err
		}
	}
	return follower.CheckBackups(ctx, reached, until, found.Missing != nil)
}

// checkHasSource returns an error if the backup location has no data of the source cluster.
func checkHasSource(ctx context.Context, location *backup.Location, source string) error {
	found, err := location.HasCluster(ctx, source)
	if err == nil && !found {
		err = fmt.Errorf("follow-from has no data of cluster %.8s: check the path, and that its file system is mounted", source)
	}
	return err
}

// ledPositions returns the position in the source's log of each following shard that this node leads.
func (s *Service) ledPositions() map[uint32]backup.Position {
	positions := map[uint32]backup.Position{}
	for _, sh := range s.node.Shards() {
		at := sh.Keys().Following()
		if _, leads := sh.Leadership(); leads && at != nil {
			positions[sh.ID()] = backup.Position{Index: at.Index, Term: at.Term}
		}
	}
	return positions
}

// recordSearch stores the result of a search, and wakes Coordinate if a restore point is reachable. It returns
// for how long restore points have existed without any being reachable.
func (s *Service) recordSearch(search backup.Search, found backup.Found, now time.Duration) (stalledFor time.Duration) {
	if found.Reachable != 0 {
		defer background.Signal(s.progress)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.nextRestorePoints, s.mu.earlierThan, s.mu.unreachable = map[uint32]int64{}, 0, ""
	if found.IsEarlier {
		s.mu.earlierThan = search.After
	}
	for shard := range search.Positions {
		s.mu.nextRestorePoints[shard] = found.Reachable
	}
	if found.Missing != nil {
		s.mu.unreachable = fmt.Sprintf("follow-from has a restore point at %s that cannot be reached: %v", backup.Moment(found.Newest), found.Missing)
	}
	if found.Missing == nil || found.Reachable != 0 {
		s.mu.stalledSince = 0
		return 0
	}
	if s.mu.stalledSince == 0 {
		s.mu.stalledSince = now
	}
	return now - s.mu.stalledSince
}
