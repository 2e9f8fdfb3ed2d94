package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/backup"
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
	last      backup.Mark   // the previous restore point, if it was created during this leadership
	nextRound time.Time     // no round starts before this time
	backoff   time.Duration // delay after a failed round; doubles with each consecutive failure
	// when old restore points were last pruned, or the loop started
	pruneTimerStart time.Time
	lastPrune       time.Time // start of the last successful pruning; zero if there was none
	lastWarning     string    // suppresses repeated warnings
}

// createRestorePoints creates complete restore points while this node leads the meta group, until ctx ends.
func (m *Member) createRestorePoints(ctx context.Context) {
	s, rounds := &restorePointState{pruneTimerStart: time.Now()}, make(chan struct{}, 1) // rounds is full while a round runs and owns s
	for range Every(ctx, restorePointPollInterval, nil) {
		select {
		case rounds <- struct{}{}:
		default:
			continue
		}
		v := &m.node.config.Load().Backup
		switch leads := m.backups.leads(); {
		case !archivingEnabled(v) || !leads:
			s.last = backup.Mark{}
		case !time.Now().Before(s.nextRound):
			go func() {
				m.runRestorePointRound(ctx, s, v.LogInterval)
				<-rounds
			}()
			continue
		}
		<-rounds
	}
	select {
	case rounds <- struct{}{}:
	case <-time.After(remoteStopTimeout): // I/O on an unreachable file system cannot be cancelled
	}
}

// runRestorePointRound creates one restore point, schedules the next round, and occasionally prunes old restore points.
func (m *Member) runRestorePointRound(ctx context.Context, s *restorePointState, interval time.Duration) {
	// Allow half a poll of slack, or the poll at the end of the interval would come just too early.
	s.nextRound = time.Now().Add(interval - restorePointPollInterval/2)
	made, err := m.createRestorePoint(ctx, &s.last)
	if err != nil {
		s.backoff = min(max(2*s.backoff, restorePointPollInterval), maxRestorePointBackoff)
		s.nextRound = time.Now().Add(s.backoff)
		if text := oneLine(err.Error()); text != s.lastWarning && ctx.Err() == nil {
			s.lastWarning = text
			m.node.log.Warn("cannot store a complete restore point, so standby clusters cannot advance; retrying", "error", err)
		}
		return
	}
	s.last, s.backoff, s.lastWarning = *made, 0, ""
	if now := time.Now(); now.Sub(s.pruneTimerStart) >= restorePointPruneInterval && m.pruneRestorePoints(ctx, s.lastPrune) == nil {
		s.pruneTimerStart, s.lastPrune = now, now
	}
}

// createRestorePoint creates and stores a complete restore point. last is the previous one that this node created, or
// the zero Mark.
func (m *Member) createRestorePoint(ctx context.Context, last *backup.Mark) (*backup.Mark, error) {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), restorePointTimeout)
	defer cancel()
	place, err := m.node.BackupPlace(ctx)
	if err != nil {
		return nil, err
	}
	made := &backup.Mark{Time: time.Now().UnixMilli(), Shards: last.Shards}
	idle := m.isIdleSince(ctx, last)
	if !idle {
		source := m.backupSource()
		cut, err := source.Cut(ctx)
		if err != nil {
			return nil, err
		}
		made = &backup.Mark{Time: cut.Time, Shards: map[uint32]backup.Position{}}
		for shard, at := range cut.Shards {
			made.Shards[shard] = backup.Position(at)
		}
	}
	users, err := m.LatestUsers(ctx) // read after the timestamp is taken, so that no earlier change is missing
	if err == nil && !idle {
		err = m.waitArchived(ctx, made)
	}
	if err != nil {
		return nil, err
	}
	mark := *made
	mark.SetDatabases(m.View().Document.Databases) // at least as recent as the users
	return made, place.PutCompleteWithUsers(ctx, *m.clusterID.Load(), mark, users.Lines())
}

// pruneRestorePoints deletes obsolete complete restore points, even if backups are kept forever. lastRun is the start
// of the previous successful call, or zero.
func (m *Member) pruneRestorePoints(ctx context.Context, lastRun time.Time) error {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), restorePointTimeout)
	defer cancel()
	place, err := m.node.BackupPlace(ctx)
	if err != nil {
		return err
	}
	now, before := time.Now(), time.Time{}
	if keep := m.node.config.Load().Backup.Retention; keep > 0 {
		before = now.Add(-keep)
	}
	return place.PruneCompleteSince(ctx, *m.clusterID.Load(), lastRun, now, before)
}

// isIdleSince reports whether no shard has been written to since the restore point.
func (m *Member) isIdleSince(ctx context.Context, last *backup.Mark) bool {
	logs := m.collectArchivedLogs(ctx)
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

// waitArchived waits until the logs of all shards are archived up to the restore point.
func (m *Member) waitArchived(ctx context.Context, mark *backup.Mark) error {
	for range Every(ctx, archivedPollInterval, nil) {
		logs, stored := m.collectArchivedLogs(ctx), 0
		for shard, at := range mark.Shards {
			if l, known := logs[shard]; known && l.Index >= at.Index {
				stored++
			}
		}
		if stored == len(mark.Shards) {
			return nil
		}
	}
	return context.Cause(ctx)
}
