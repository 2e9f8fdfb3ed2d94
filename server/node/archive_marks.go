package node

import (
	"context"
	"time"

	"github.com/larder-db/larder/backup"
)

// Standby clusters follow this one from one complete mark to the next (backup/standby.go). The node that leads the meta group makes these marks
// where logs go to backup-to: it marks the logs of all shards, waits until they are stored that far, and stores the mark. While the cluster is idle,
// the mark before is stored again with a new time, so that standby clusters know that they lack nothing.

const (
	markLook     = time.Second
	markStored   = 250 * time.Millisecond // between two looks at how far the logs are stored
	markPatience = 2 * time.Minute        // for that
	markRest     = time.Minute            // the longest pause after a failure
	markPrune    = time.Hour              // between deletions of old marks
)

// marking is the state of the node that makes complete marks. A round has a goroutine of its own, since a place may not answer.
type marking struct {
	last    backup.Mark   // the one before, if this leader has made it
	next    time.Time     // no round begins before
	rest    time.Duration // after the last round, if it failed; it doubles with each failure in a row
	pruned  time.Time
	thinned time.Time // when the last successful deletion of old marks began; zero: there was none
	warned  string    // the last warning
}

// completeMarks makes complete marks until ctx ends.
func (m *Member) completeMarks(ctx context.Context) {
	s, rounds := &marking{pruned: time.Now()}, make(chan struct{}, 1) // full while a round runs, which then owns s
	for range Every(ctx, markLook, nil) {
		select {
		case rounds <- struct{}{}:
		default:
			continue
		}
		v := &m.node.config.Load().Backup
		switch leads := m.backups.leads(); {
		case !keepsLogs(v) || !leads:
			s.last = backup.Mark{}
		case !time.Now().Before(s.next):
			go func() {
				m.markRound(ctx, s, v.LogInterval)
				<-rounds
			}()
			continue
		}
		<-rounds
	}
	select {
	case rounds <- struct{}{}:
	case <-time.After(archiveEnd): // a file system that is away cannot be called back
	}
}

// markRound makes a mark, and now and then deletes old ones.
func (m *Member) markRound(ctx context.Context, s *marking, interval time.Duration) {
	s.next = time.Now().Add(interval - markLook/2) // or the look at the end of the interval would come just too early
	made, err := m.completeMark(ctx, &s.last)
	if err != nil {
		s.rest = min(max(2*s.rest, markLook), markRest)
		s.next = time.Now().Add(s.rest)
		if text := oneLine(err.Error()); text != s.warned && ctx.Err() == nil {
			s.warned = text
			m.node.log.Warn("standby clusters have to wait: no complete mark is stored; it is tried again", "error", err)
		}
		return
	}
	s.last, s.rest, s.warned = *made, 0, ""
	if now := time.Now(); now.Sub(s.pruned) >= markPrune && m.pruneMarks(ctx, s.thinned) == nil {
		s.pruned, s.thinned = now, now
	}
}

// completeMark makes and stores a mark. last is the one before, if this node has made it.
func (m *Member) completeMark(ctx context.Context, last *backup.Mark) (*backup.Mark, error) {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), markPatience)
	defer cancel()
	place, err := m.node.BackupPlace(ctx)
	if err != nil {
		return nil, err
	}
	made := &backup.Mark{Time: time.Now().UnixMilli(), Shards: last.Shards}
	isStill := m.isStill(ctx, last)
	if !isStill {
		source := m.source()
		cut, err := source.Cut(ctx)
		if err != nil {
			return nil, err
		}
		made = &backup.Mark{Time: cut.Time, Shards: map[uint32]backup.Position{}}
		for shard, at := range cut.Shards {
			made.Shards[shard] = backup.Position(at)
		}
	}
	users, err := m.LatestUsers(ctx) // after the mark's time, so that no earlier change is missing
	if err == nil && !isStill {
		err = m.waitStored(ctx, made)
	}
	if err != nil {
		return nil, err
	}
	return made, place.PutCompleteWithUsers(ctx, *m.cluster.Load(), *made, users.Lines())
}

// pruneMarks deletes complete marks that are not needed any more, whether backups are deleted or not.
func (m *Member) pruneMarks(ctx context.Context, lastRun time.Time) error {
	ctx, cancel := context.WithTimeout(backup.WithRetries(ctx, &backup.Retries{Brief: true}), markPatience)
	defer cancel()
	place, err := m.node.BackupPlace(ctx)
	if err != nil {
		return err
	}
	now, before := time.Now(), time.Time{}
	if keep := m.node.config.Load().Backup.Retention; keep > 0 {
		before = now.Add(-keep)
	}
	return place.PruneCompleteSince(ctx, *m.cluster.Load(), lastRun, now, before)
}

// isStill says whether nothing was written since a mark.
func (m *Member) isStill(ctx context.Context, last *backup.Mark) bool {
	logs := m.archivedLogs(ctx)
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

// waitStored waits until the logs of all shards are stored up to a mark.
func (m *Member) waitStored(ctx context.Context, mark *backup.Mark) error {
	for range Every(ctx, markStored, nil) {
		logs, stored := m.archivedLogs(ctx), 0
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
