package archiver

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Standby clusters follow this cluster from one complete restore point to the next (backup/standby.go). If log
// archiving is enabled, the meta group's leader creates these restore points: it records a position in the log of every
// shard, waits until all logs are archived up to there, and stores the restore point. While the cluster is idle, the
// previous restore point is stored again with a new timestamp, so that standby clusters know they are up to date.

const (
	restorePointPollInterval  = time.Second
	archivedPollInterval      = 250 * time.Millisecond // between checks of how far the logs are archived
	restorePointTimeout       = 2 * time.Minute        // for creating a restore point, and for pruning
	maxRestorePointBackoff    = time.Minute            // longest delay after a failure
	restorePointPruneInterval = time.Hour              // between deletions of old restore points
)

// restorePointState is the state of the loop that creates complete restore points. Each round runs on its own
// goroutine, because the backup location may hang.
type restorePointState struct {
	last      backup.RestorePoint // the previous restore point, if it was created during this leadership
	nextRound time.Time           // no round starts before this time
	backoff   time.Duration       // delay after a failed round; doubles with each consecutive failure
	// when old restore points were last pruned, or the loop started
	pruneTimerStart time.Time
	lastPrune       time.Time // start of the last successful pruning; zero if there was none
	lastWarning     string    // suppresses repeated warnings
}

// CreateRestorePoints creates complete restore points while this node leads the meta group, until ctx ends.
func (s *Service) CreateRestorePoints(ctx context.Context) {
	state, rounds := &restorePointState{pruneTimerStart: time.Now()}, make(chan struct{}, 1) // rounds is full while a round runs and owns state
	for range background.Every(ctx, restorePointPollInterval, nil) {
		select {
		case rounds <- struct{}{}:
		default:
			continue
		}
		v := &s.config.Load().Backup
		switch leads := s.node.LeadsMeta(); {
		case !archivingEnabled(v) || !leads:
			state.last = backup.RestorePoint{}
		case !time.Now().Before(state.nextRound):
			go func() {
				s.runRestorePointRound(ctx, state, v.LogInterval)
				<-rounds
			}()
			continue
		}
		<-rounds
	}
	select {
	case rounds <- struct{}{}:
	case <-time.After(background.RemoteStopTimeout):
	}
}

// runRestorePointRound creates one restore point, schedules the next round, and occasionally prunes old restore points.
func (s *Service) runRestorePointRound(ctx context.Context, state *restorePointState, interval time.Duration) {
	// Allow half a poll of slack, or the poll at the end of the interval would come just too early.
	state.nextRound = time.Now().Add(interval - restorePointPollInterval/2)
	point, err := s.createRestorePoint(ctx, &state.last)
	if err != nil {
		state.backoff = backoff.Next(state.backoff, restorePointPollInterval, maxRestorePointBackoff)
		state.nextRound = time.Now().Add(state.backoff)
		if text := background.OneLine(err.Error()); text != state.lastWarning && ctx.Err() == nil {
			state.lastWarning = text
			s.log.Warn("cannot store a complete restore point, so standby clusters cannot advance; retrying", "error", err)
		}
		return
	}
	state.last, state.backoff, state.lastWarning = *point, 0, ""
	if now := time.Now(); now.Sub(state.pruneTimerStart) >= restorePointPruneInterval && s.pruneRestorePoints(ctx, state.lastPrune) == nil {
		state.pruneTimerStart, state.lastPrune = now, now
	}
}

// createRestorePoint creates and stores a complete restore point. last is the previous one that this node created, or
// the zero RestorePoint.
func (s *Service) createRestorePoint(ctx context.Context, last *backup.RestorePoint) (*backup.RestorePoint, error) {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), restorePointTimeout)
	defer cancel()
	location, err := s.Location(ctx)
	if err != nil {
		return nil, err
	}
	point := &backup.RestorePoint{Time: s.node.Now().UnixMilli(), Shards: last.Shards}
	// Only dates order restore points with equal positions, so a clock that was set back needs new ones.
	idle := point.Time > last.Time && s.isIdleSince(ctx, last)
	if !idle {
		source := s.node.Source()
		cut, err := source.Cut(ctx)
		if err != nil {
			return nil, err
		}
		point = restorePointOf(cut)
	}
	restorePoint := *point
	err = s.addMetadata(ctx, location, &restorePoint)
	if err == nil && !idle {
		err = s.waitArchived(ctx, point, nil)
	}
	if err != nil {
		return nil, err
	}
	return point, location.PutComplete(ctx, s.node.ClusterID(), restorePoint)
}

// restorePointOf returns the restore point of a cut, without a name.
func restorePointOf(cut metadata.Cut) *backup.RestorePoint {
	m := &backup.RestorePoint{Time: cut.Time, Shards: map[uint32]backup.Position{}}
	for shard, at := range cut.Shards {
		m.Shards[shard] = backup.Position(at)
	}
	return m
}

// addMetadata adds the users and the settings of databases to a restore point, including all changes from before the call.
func (s *Service) addMetadata(ctx context.Context, location *backup.Location, m *backup.RestorePoint) error {
	v, err := s.node.LatestView(ctx)
	if err != nil {
		return err
	}
	d := v.Metadata
	m.SetDatabases(d.Databases)
	m.SetSplitTransactions(d.SplitTransactions)
	m.SplitAllTransactions, m.Version = d.SplitAllTransactions, d.Version
	return location.SetUsers(m, d.Users.Lines())
}

// pruneRestorePoints thins out old complete restore points. They expire together with the backups. lastRun is the start
// of the previous successful call, or zero.
func (s *Service) pruneRestorePoints(ctx context.Context, lastRun time.Time) error {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), restorePointTimeout)
	defer cancel()
	location, err := s.Location(ctx)
	if err != nil {
		return err
	}
	return location.PruneCompleteSince(ctx, s.node.ClusterID(), lastRun, s.node.Now(), time.Time{})
}

// isIdleSince reports whether no shard has been written to since the restore point.
func (s *Service) isIdleSince(ctx context.Context, last *backup.RestorePoint) bool {
	logs := s.collectArchivedLogs(ctx)
	if len(last.Shards) == 0 || len(logs) != len(last.Shards) {
		return false
	}
	for shard, at := range last.Shards {
		if l, known := logs[shard]; !known || l.Index != at.Index || l.Behind != 0 {
			return false
		}
	}
	return true
}

// waitArchived waits until the logs of all shards are archived up to the restore point. If giveUp is not nil, each poll calls it
// with the status of each log that is behind, which is zero if the shard's leader has not answered, and an error ends the wait.
func (s *Service) waitArchived(ctx context.Context, point *backup.RestorePoint, giveUp func(shard uint32, l status.ArchivedLog) error) error {
	for range background.Every(ctx, archivedPollInterval, nil) {
		logs, stored := s.collectArchivedLogs(ctx), 0
		for shard, at := range point.Shards {
			v := s.node.View()
			switch {
			case metadata.WasRecoveredBetween(at.Term, logs[shard].Term):
				return fmt.Errorf("shard %d has been recovered", shard)
			case logs[shard].Index >= at.Index:
				stored++
			case v != nil && shard <= v.Metadata.LastShard && v.Shard(shard) == nil:
				return fmt.Errorf("shard %d has been removed", shard)
			case giveUp != nil:
				if err := giveUp(shard, logs[shard]); err != nil {
					return err
				}
			}
		}
		if stored == len(point.Shards) {
			return nil
		}
	}
	return context.Cause(ctx)
}
