package archiver

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/larder-db/larder/server/internal/platform/background"
)

// ArchivedLog is the archiving status of a shard that this node leads.
type ArchivedLog struct {
	Shard   uint32
	Index   uint64        // last archived entry; 0 if unknown
	Time    time.Time     // shard clock at that entry; zero if unknown
	Behind  time.Duration // age of the oldest unarchived write; 0 if all writes are archived
	Needs   uint64        // because of a gap, a restore needs a backup at or after this index; 0 if no gap is known
	Error   string        // error of the last upload, or ""
	Failing time.Time     // since when all uploads have failed; zero if the last one succeeded

	term uint64 // status.ArchivedLog.Term
}

// ArchivedLogs returns the archiving status of the shards that this node leads, or nil if archiving is disabled.
func (s *Service) ArchivedLogs() []ArchivedLog {
	if !archivingEnabled(&s.config.Load().Backup) {
		return nil
	}
	list := []ArchivedLog{}
	now := time.Now()
	s.node.EachArchive(func(a *Archive) {
		if l, ok := a.status(now); ok {
			list = append(list, l)
		}
	})
	return list
}

// status returns the shard's archiving status. ok is false if this node does not lead the shard.
func (a *Archive) status(now time.Time) (l ArchivedLog, ok bool) {
	if _, leads := a.log.Leadership(); !leads {
		return l, false
	}
	s := a.state()
	l = ArchivedLog{Shard: a.shard, Index: s.last.index, Needs: s.minBackupIndex, term: s.term}
	if s.last.clock > 0 {
		l.Time = time.UnixMilli(s.last.clock)
	}
	switch {
	case s.pendingSince > 0:
		l.Behind = max(time.Duration(a.log.Now()-s.pendingSince)*time.Millisecond, time.Millisecond)
	case a.log.Settled() > s.last.index: // written since the last poll
		l.Behind = time.Millisecond
	}
	switch {
	case s.err != nil:
		l.Error, l.Failing = background.OneLine(s.err.Error()), s.failingSince
	case !s.uploadStart.IsZero() && now.After(s.uploadDeadline):
		l.Error, l.Failing = fmt.Sprintf("no response since %s", s.uploadStart.UTC().Format(time.DateTime)), s.uploadStart
	}
	return l, true
}

// lagSeconds returns Behind in seconds, rounded up so that 0 means fully archived.
func (l *ArchivedLog) lagSeconds() int64 { return int64((l.Behind + time.Second - 1) / time.Second) }

// ArchiveSummary summarizes ArchivedLogs for INFO. It returns the age in seconds of the oldest unarchived write, or -1
// if archiving is disabled, and the error of a shard whose last upload failed.
func (s *Service) ArchiveSummary() (behind int64, failed string) {
	list := s.ArchivedLogs()
	if list == nil {
		return -1, ""
	}
	for _, l := range list {
		behind = max(behind, l.lagSeconds())
		if l.Error != "" {
			failed = l.Error
		}
	}
	return behind, failed
}

const (
	archiveWarnDelay    = time.Minute // how long uploads must fail before the first warning
	archiveWarnInterval = time.Hour   // between further warnings
)

// archiveAlarm logs a warning when uploads have been failing for a while.
type archiveAlarm struct{ lastWarning time.Time }

// check warns about the shard that has been failing longest, if a warning is due, and logs when uploads recover.
func (a *archiveAlarm) check(log *slog.Logger, now time.Time, list []ArchivedLog) {
	var worst ArchivedLog
	for _, l := range list {
		if !l.Failing.IsZero() && (worst.Failing.IsZero() || l.Failing.Before(worst.Failing)) {
			worst = l
		}
	}
	switch {
	case worst.Failing.IsZero():
		if !a.lastWarning.IsZero() && len(list) > 0 {
			a.lastWarning = time.Time{}
			log.Info("logs are stored at backup-to again")
		}
	case now.Sub(worst.Failing) >= archiveWarnDelay && (a.lastWarning.IsZero() || now.Sub(a.lastWarning) >= archiveWarnInterval):
		a.lastWarning = now
		log.Warn("writes are not stored at backup-to: they would be lost if all nodes failed now", "shard", worst.Shard,
			"since", worst.Failing.UTC().Format(time.DateTime), "error", worst.Error)
	}
}
