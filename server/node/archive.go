package node

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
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
	remoteStopTimeout    = 2 * time.Second // how long a stopping node waits for requests in flight
	maxUnarchivedBytes   = 4 << 30         // bytes of a shard's log that are retained while uploads fail
	lowDiskLogDivisor    = 64              // replaces pinnedLogDivisor when the disk is nearly full
)

// archiveLogs uploads new log entries to backup-to until ctx ends.
func (n *Node) archiveLogs(ctx context.Context) {
	a := &n.archives
	for range Every(ctx, archivePollInterval, a.wake) {
		v := &n.config.Load().Backup
		if v.To != a.settings.To || !slices.Equal(v.EncryptTo, a.settings.EncryptTo) {
			a.lastWarning.Store(nil)
			a.inFlight = new(atomic.Int32) // uploads that hang at the old location must not count
			n.Each(func(sh *Shard) { sh.archive.reset() })
		}
		a.settings = *v
		n.startDueUploads(v, time.Now())
	}
	ended := make(chan struct{})
	go func() {
		a.uploads.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(remoteStopTimeout): // I/O on an unreachable file system cannot be cancelled
		n.log.Warn("backup-to does not answer: the node stops without waiting for it", "to", redact.Location(a.settings.To))
	}
}

// openArchive sets up log archiving for a shard that is being opened. If archiving is enabled, the log is retained
// until it is known how much of it is already archived.
func (sh *Shard) openArchive() {
	n := sh.Node
	sh.archive = &logArchive{log: sh.Group, cluster: n.Member.ID.Cluster, shard: sh.ID, logger: n.log, pace: n.newPace(lowPriorityCost), timeout: n.uploadTimeout,
		use: func() (unuse func(), ok bool) { return sh.Unuse, sh.Use() }}
	if archivingEnabled(&n.config.Load().Backup) {
		sh.Group.KeepForArchive(0, n.unarchivedLogLimit())
	}
}

// archivingEnabled reports whether logs are uploaded to backup-to.
func archivingEnabled(v *config.Backup) bool { return v.To != "" && v.LogInterval > 0 }

// startDueUploads starts the uploads that are due, most overdue first, up to maxConcurrentUploads. It also updates how
// much unarchived log each shard retains (none if archiving is disabled), and warns if uploads keep failing.
func (n *Node) startDueUploads(v *config.Backup, now time.Time) {
	a := &n.archives
	if !archivingEnabled(v) {
		n.Each(func(sh *Shard) { sh.Group.KeepNoneForArchive() })
		a.alarm = archiveAlarm{}
		return
	}
	type job struct {
		shard *Shard
		due   time.Time
	}
	var jobs []job
	keep := n.unarchivedLogLimit()
	sending := a.inFlight
	n.Each(func(sh *Shard) {
		if due, ok := sh.archive.poll(now, keep); ok {
			jobs = append(jobs, job{sh, due})
		}
	})
	slices.SortFunc(jobs, func(a, b job) int { return cmp.Or(a.due.Compare(b.due), cmp.Compare(a.shard.ID, b.shard.ID)) })
	for _, j := range jobs {
		if sending.Load() >= maxConcurrentUploads {
			break
		}
		sending.Add(1)
		j.shard.archive.beginUpload(now)
		a.uploads.Go(func() {
			n.uploadLogChunk(j.shard, v)
			sending.Add(-1)
			select {
			case a.wake <- struct{}{}:
			default:
			}
		})
	}
	a.alarm.check(n.log, now, n.ArchivedLogs())
}

// uploadLogChunk uploads the next chunk of a shard's log and records the result.
func (n *Node) uploadLogChunk(sh *Shard, v *config.Backup) {
	a, generation := sh.archive, sh.archive.state().generation
	ctx := backup.WithRetries(sh.Ctx, &backup.Retries{Brief: true}) // the next upload is the retry
	opening, cancel := context.WithTimeout(ctx, a.timeout(0))
	place, err := n.BackupPlace(opening)
	cancel()
	more := false
	switch {
	case err == nil && n.backupLocation.Load().matches(v): // backup-to is unchanged since the poll
		n.archives.lastWarning.Store(nil)
		more, err = a.upload(ctx, place)
	case isUnusableLocation(err):
		n.reportUnusableLocation(err)
	}
	if sh.Ctx.Err() != nil {
		err = nil // the shard is closing
	}
	a.endUpload(generation, time.Now(), v.LogInterval, more, err, rand.Float64())
}

// reportUnusableLocation logs an error that satisfies isUnusableLocation, unless it repeats the previous one.
func (n *Node) reportUnusableLocation(err error) {
	text := err.Error()
	if previous := n.archives.lastWarning.Swap(&text); previous == nil || *previous != text {
		n.log.Error("backup-to cannot be used: nothing is stored there", "error", err)
	}
}

// uploadTimeout returns the timeout of a request that sends the given number of bytes to backup-to.
func (n *Node) uploadTimeout(bytes int) time.Duration {
	rate := int64(minUploadRate)
	if bound := n.config.Load().Backup.Bandwidth; bound > 0 {
		rate = min(rate, max(bound/4, 1)) // the bandwidth is shared with other uploads
	}
	return baseUploadTimeout + time.Duration(int64(bytes)/rate)*time.Second
}

// unarchivedLogLimit returns how many bytes of each shard's log may be retained for archiving. The limit keeps an
// unreachable backup location from filling the disk.
func (n *Node) unarchivedLogLimit() int64 {
	size, part := n.Disk.size, int64(pinnedLogDivisor)
	if size == 0 {
		return maxUnarchivedBytes
	}
	if free, err := n.Disk.free(); err == nil && free < size/16 {
		part = lowDiskLogDivisor
	}
	if bound := n.Disk.bound.Load(); bound > 0 && bound < size {
		if size = bound; n.diskUsage() > diskLow(bound) {
			part = lowDiskLogDivisor
		}
	}
	return min(maxUnarchivedBytes, max(size/part/int64(max(len(n.Local()), 1)), minLogBytes))
}
