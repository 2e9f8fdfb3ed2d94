package archiver

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
)

// The archived log gets a gap if the backup location is unreachable for longer than the nodes retain their logs, or if
// a shard's leader changes during the outage. Entries after a gap are useless without a later backup, so one is taken
// at once.
//
// The meta group's leader polls the shard leaders for the gaps that they have caused. When it takes over, and after
// a shard's leader has changed, it detects gaps left by earlier leaders from the object names at the backup location.

const (
	gapQueryInterval  = 15 * time.Second
	gapBackupInterval = time.Hour // between backups caused by gaps; a slow location causes one gap after another
)

// logGaps tracks gaps in the archived logs, and whether the newest backup covers them.
type logGaps struct {
	minIndexes    map[uint32]uint64 // by shard: the lowest index from which the archived log has no gaps
	backupIndexes map[uint32]uint64 // by shard: the index of the newest complete backup
	backupTerms   map[uint32]uint64 // likewise, its term
	lastQuery     time.Time
	// when a backup was last taken while there was a gap
	lastRepair time.Time

	backups int // backups taken during this leadership

	terms          map[uint32]uint64 // by shard: the latest ArchivedLog.Term
	leaderChanges  int               // how often one of them has risen
	scannedChanges int               // leaderChanges when the last complete scan of the archived log began
}

// startQuery reports whether the shard leaders should be queried for gaps now, and if so records the time.
func (l *logGaps) startQuery(v *config.Backup, now time.Time) bool {
	if !archivingEnabled(v) || now.Sub(l.lastQuery) < gapQueryInterval {
		return false
	}
	l.lastQuery = now
	return true
}

// add merges reported gaps, keeping the highest index of each shard.
func (l *logGaps) add(needs map[uint32]uint64) {
	if l.minIndexes == nil {
		l.minIndexes = map[uint32]uint64{}
	}
	for shard, from := range needs {
		l.minIndexes[shard] = max(l.minIndexes[shard], from)
	}
}

// setBackup records the shard indexes of the newest complete backup.
func (l *logGaps) setBackup(m *backup.Manifest) {
	l.backupIndexes, l.backupTerms = map[uint32]uint64{}, map[uint32]uint64{}
	for _, s := range m.Shards {
		l.backupIndexes[s.ID], l.backupTerms[s.ID] = s.Index, s.Term
	}
}

// noteBackupTaken records a new backup and clears the known gaps. The next query reports those that the backup does not
// cover.
func (l *logGaps) noteBackupTaken(m *backup.Manifest, now time.Time) {
	if l.hasUncoveredGap() && !l.hasRecovery() {
		l.lastRepair = now
	}
	l.minIndexes = nil
	l.backups++
	l.setBackup(m)
}

// noteReports records the statuses of the shard leaders.
func (l *logGaps) noteReports(logs map[uint32]status.ArchivedLog) {
	if l.terms == nil {
		l.terms = map[uint32]uint64{}
	}
	needs := map[uint32]uint64{}
	for shard, log := range logs {
		if needs[shard] = log.Needs; log.Term > l.terms[shard] {
			l.terms[shard] = log.Term
			l.leaderChanges++
		}
	}
	l.add(needs)
}

// needScan reports whether a former leader of a shard may have left a gap that it has not reported.
func (l *logGaps) needScan() bool { return l.scannedChanges < l.leaderChanges }

// uncovered returns the part of minIndexes that lies after the newest backup.
func (l *logGaps) uncovered() map[uint32]uint64 {
	gaps := maps.Clone(l.minIndexes)
	maps.DeleteFunc(gaps, func(shard uint32, from uint64) bool { return from <= l.backupIndexes[shard] })
	return gaps
}

// hasUncoveredGap reports whether some shard's archived log has a gap after the newest backup.
func (l *logGaps) hasUncoveredGap() bool { return len(l.uncovered()) > 0 }

// hasRecovery reports whether a shard has been recovered since the newest backup, which may have entries that the shard has lost.
func (l *logGaps) hasRecovery() bool {
	for shard, term := range l.backupTerms {
		if metadata.WasRecoveredBetween(term, l.terms[shard]) {
			return true
		}
	}
	return false
}

// needBackup reports whether a backup should be taken now because of a gap or a recovery.
func (l *logGaps) needBackup(now time.Time) bool {
	return l.hasRecovery() || l.hasUncoveredGap() && (l.lastRepair.IsZero() || now.Sub(l.lastRepair) >= gapBackupInterval)
}

// queryGaps asks all shard leaders for gaps, and wakes the scheduler if it learns of an uncovered one. since and
// backups are the state's values when the query was started. The result is discarded if the state has been reset, or if
// another backup has been taken, which may cover the gaps.
func (b *scheduler) queryGaps(ctx context.Context, since time.Time, backups int) {
	ctx, cancel := context.WithTimeout(ctx, gapQueryInterval)
	defer cancel()
	logs := b.collectLogs(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.mu.schedulerState
	if s.location == "" || !s.since.Equal(since) || s.gaps.backups != backups {
		return
	}
	before := s.gaps.hasUncoveredGap()
	s.gaps.noteReports(logs)
	if s.hasListed && !before && s.gaps.hasUncoveredGap() {
		b.log.Info("the archived log at backup-to has a gap: later writes can be restored only after the next backup", "to", redact.Location(s.location))
		b.wakeUp()
	}
}

// listBackups lists the cluster's backups. If scan is set, it also scans the archived log, and returns its
// gaps in the form of logGaps.minIndexes.
func (b *scheduler) listBackups(ctx context.Context, location *backup.Location, scan bool) ([]*backup.Backup, map[uint32]uint64, error) {
	if !scan {
		list, err := location.List(ctx, b.clusterID())
		return list, nil, err
	}
	h, err := location.Catalog(ctx, b.clusterID(), "")
	if err == nil {
		err = h.ListSince(ctx, b.clock())
	}
	switch {
	case errors.Is(err, backup.ErrNoBackup):
		return nil, nil, nil
	case err != nil:
		return nil, nil, err
	}
	return h.Backups, h.Needs(), nil
}

// collectArchivedLogs asks all nodes for the archiving status of the shards that they lead. If two nodes claim the same
// shard, the higher values win.
func (s *Service) collectArchivedLogs(ctx context.Context) map[uint32]status.ArchivedLog {
	logs := map[uint32]status.ArchivedLog{}
	add := func(list []status.ArchivedLog) {
		for _, l := range list {
			before := logs[l.Shard]
			l.Needs, l.Index, l.Behind = max(l.Needs, before.Needs), max(l.Index, before.Index), max(l.Behind, before.Behind)
			l.Term = max(l.Term, before.Term)
			logs[l.Shard] = l
		}
	}
	add(s.Logs())
	v := s.node.View()
	if v == nil {
		return logs
	}
	for _, current := range s.node.Statuses(ctx, v) {
		add(current.Logs)
	}
	return logs
}
