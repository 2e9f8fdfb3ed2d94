package archiver

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/work"
)

// archives is the node-wide state of log archiving, which uploads the logs of the shards that this node leads to
// backup-to (archive_shard.go). Only a few dedicated goroutines wait for the backup location, each with one object, and
// they do not keep a shard open while they wait.
type archives struct {
	wake     chan struct{}
	inFlight *atomic.Int32 // number of uploads in flight; replaced when the backup location changes
	uploads  sync.WaitGroup
	// as of the last poll
	settings    config.Backup
	alarm       archiveAlarm
	lastWarning atomic.Pointer[string] // the last error that reportUnusableLocation logged
}

const (
	archivePollInterval  = 250 * time.Millisecond
	maxConcurrentUploads = 2               // shards that upload concurrently
	baseUploadTimeout    = 2 * time.Minute // base timeout of a request to the backup location
	minUploadRate        = 64 << 10        // bytes per second; an upload's timeout grows with its size at this rate
)

// ArchiveLogs uploads new log entries to backup-to until ctx ends.
func (s *Service) ArchiveLogs(ctx context.Context) {
	a := &s.archives
	stream := s.node.NewTask(work.Archiving)
	for range background.Every(ctx, archivePollInterval, a.wake) {
		v := &s.config.Load().Backup
		if v.To != a.settings.To || !slices.Equal(v.EncryptTo, a.settings.EncryptTo) {
			a.lastWarning.Store(nil)
			a.inFlight = new(atomic.Int32) // uploads that hang at the old location must not count
			s.node.EachArchive((*Archive).reset)
		}
		a.settings = *v
		stream.SetBacklog(s.startDueUploads(v, time.Now()))
	}
	if !background.WaitRemote(&a.uploads) {
		s.log.Warn("backup-to is unresponsive: the node stops without waiting for it", "to", redact.Location(a.settings.To))
	}
}

// OpenArchive sets up log archiving for a shard that is being opened. If archiving is enabled, the log is retained
// until it is known how much of it is already archived.
//
// ctx ends when the shard begins to close. use keeps the shard open until unuse is called, and fails if it is closing.
func (s *Service) OpenArchive(ctx context.Context, clusterID string, shard uint32, log Log, use func() (unuse func(), ok bool)) *Archive {
	if archivingEnabled(&s.config.Load().Backup) {
		log.KeepForArchive(0, s.node.UnarchivedLogLimit())
	}
	return &Archive{ctx: ctx, log: log, cluster: clusterID, shard: shard, logger: s.log, pace: s.node.NewTask(work.Archiving).Step, timeout: s.uploadTimeout, use: use}
}

// NoteRestorePoint starts the upload of a shard's log up to the entry of a restore point, without waiting for
// backup-log-interval.
func (s *Service) NoteRestorePoint(a *Archive, index uint64) {
	a.noteRestorePoint(index)
	background.Signal(s.archives.wake)
}

// ArchivesLogs reports whether the node uploads the logs of the shards that it leads.
func (s *Service) ArchivesLogs() bool { return archivingEnabled(&s.config.Load().Backup) }

// ArchiveNow starts the upload of the entries that a shard has applied. The returned function waits for it, and reports whether
// they are archived. It gives up when ctx ends.
func (s *Service) ArchiveNow(a *Archive) (wait func(ctx context.Context) bool) {
	index := a.log.Settled()
	s.NoteRestorePoint(a, index)
	return func(ctx context.Context) bool { return a.awaitArchived(ctx, index) }
}

// Progress is ArchiveNow for a caller that asks repeatedly. It returns when the log is archived, or ctx ends.
func (s *Service) Progress(ctx context.Context, a *Archive) control.ArchiveProgress {
	if !s.ArchivesLogs() {
		return control.ArchiveProgress{}
	}
	applied := a.log.Settled()
	s.NoteRestorePoint(a, applied)
	a.awaitArchived(ctx, applied)
	return control.ArchiveProgress{Applied: applied, Archived: a.state().last.index}
}

// archivingEnabled reports whether logs are uploaded to backup-to.
func archivingEnabled(v *config.Backup) bool { return v.To != "" && v.LogInterval > 0 }

// startDueUploads starts the uploads that are due, most overdue first, up to maxConcurrentUploads. It also updates how
// much unarchived log each shard retains (none if archiving is disabled), and warns if uploads keep failing. It reports
// whether entries are waiting for other uploads to end.
func (s *Service) startDueUploads(v *config.Backup, now time.Time) (hasBacklog bool) {
	a := &s.archives
	if !archivingEnabled(v) {
		s.node.EachArchive(func(archive *Archive) { archive.log.KeepNoneForArchive() })
		a.alarm = archiveAlarm{}
		return false
	}
	type job struct {
		archive *Archive
		due     time.Time
	}
	var jobs []job
	keep := s.node.UnarchivedLogLimit()
	inFlight := a.inFlight
	s.node.EachArchive(func(archive *Archive) {
		if due, ok := archive.poll(now, keep); ok {
			jobs = append(jobs, job{archive, due})
		}
		hasBacklog = hasBacklog || archive.state().hasBacklog
	})
	slices.SortFunc(jobs, func(a, b job) int { return cmp.Or(a.due.Compare(b.due), cmp.Compare(a.archive.shard, b.archive.shard)) })
	for _, j := range jobs {
		if inFlight.Load() >= maxConcurrentUploads {
			hasBacklog = true
			break
		}
		inFlight.Add(1)
		j.archive.beginUpload(now)
		a.uploads.Go(func() {
			s.uploadLogChunk(j.archive, v)
			inFlight.Add(-1)
			background.Signal(a.wake)
		})
	}
	a.alarm.check(s.log, now, s.ArchivedLogs())
	return hasBacklog
}

// uploadLogChunk uploads the next chunk of a shard's log and records the result.
func (s *Service) uploadLogChunk(a *Archive, v *config.Backup) {
	generation := a.state().generation
	ctx := backup.WithRetries(a.ctx, &backup.Retries{Brief: true}) // the next upload is the retry
	opening, cancel := context.WithTimeout(ctx, a.timeout(0))
	location, err := s.Location(opening)
	cancel()
	more := false
	switch {
	case err == nil && s.location.Load().matches(v): // backup-to is unchanged since the poll
		s.archives.lastWarning.Store(nil)
		more, err = a.upload(ctx, location)
	case isUnusableLocation(err):
		s.reportUnusableLocation(err)
	}
	if a.ctx.Err() != nil {
		err = nil // the shard is closing
	}
	a.endUpload(generation, time.Now(), v.LogInterval, more, err, rand.Float64())
}

// reportUnusableLocation logs an error that satisfies isUnusableLocation, unless it repeats the previous one.
func (s *Service) reportUnusableLocation(err error) {
	text := err.Error()
	if previous := s.archives.lastWarning.Swap(&text); previous == nil || *previous != text {
		s.log.Error("backup-to cannot be used: backups and the log are not being stored", "error", err)
	}
}

// uploadTimeout returns the timeout of a request that sends the given number of bytes to backup-to.
func (s *Service) uploadTimeout(bytes int) time.Duration {
	rate := int64(minUploadRate)
	if bound := s.config.Load().Backup.Bandwidth; bound > 0 {
		rate = min(rate, max(bound/4, 1)) // the bandwidth is shared with other uploads
	}
	return baseUploadTimeout + time.Duration(int64(bytes)/rate)*time.Second
}
