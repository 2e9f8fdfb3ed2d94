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
	"github.com/larder-db/larder/server/config"
)

// archives has the logs of the shards that this node leads go to backup-to (archive_shard.go). Nobody waits for the place but
// goroutines that do nothing else, and few of them, each with one object. They hold no shard open meanwhile.
type archives struct {
	wake        chan struct{}
	sending     *atomic.Int32 // steps at the place; another one for each
	steps       sync.WaitGroup
	settings    config.Backup
	alarm       archiveAlarm
	lastWarning atomic.Pointer[string] // the last warning about a backup-to that is no place for backups
}

const (
	archiveLook   = 250 * time.Millisecond
	mostArchiving = 2               // shards at a time
	archiveAnswer = 2 * time.Minute // for the place to answer,
	archiveRate   = 64 << 10        // and a second for so many bytes that are sent
	archiveEnd    = 2 * time.Second // for steps to end when the node stops
	mostKept      = 4 << 30         // bytes of a shard's log that are kept for a place that is away
	scarcePart    = 64              // like pinnedPart, where the disk is nearly full
)

// archiveLogs looks for logs to send, until ctx ends.
func (n *Node) archiveLogs(ctx context.Context) {
	a := &n.archives
	for range Every(ctx, archiveLook, a.wake) {
		v := &n.config.Load().Backup
		if v.To != a.settings.To || !slices.Equal(v.EncryptTo, a.settings.EncryptTo) {
			a.lastWarning.Store(nil)
			a.sending = new(atomic.Int32) // a folder that hangs keeps its steps
			n.Each(func(sh *Shard) { sh.archive.forget() })
		}
		a.settings = *v
		n.sendLogs(v, time.Now())
	}
	ended := make(chan struct{})
	go func() {
		a.steps.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(archiveEnd): // a file system that is away cannot be called back
		n.log.Warn("backup-to does not answer: the node stops without", "to", a.settings.To)
	}
}

// openArchive has the log of a shard that opens stay until it is known what of it is at backup-to.
func (sh *Shard) openArchive() {
	n := sh.Node
	sh.archive = &logArchive{log: sh.Group, cluster: n.Member.ID.Cluster, shard: sh.ID, logger: n.log, rest: n.newPace(spareCost), patient: n.patience,
		use: func() (unuse func(), ok bool) { return sh.Unuse, sh.Use() }}
	if keepsLogs(&n.config.Load().Backup) {
		sh.Group.KeepForArchive(0, n.unarchivedLog())
	}
}

// keepsLogs says whether logs go to backup-to.
func keepsLogs(v *config.Backup) bool { return v.To != "" && v.LogInterval > 0 }

// sendLogs begins the steps that are due, those first that have waited longest.
func (n *Node) sendLogs(v *config.Backup, now time.Time) {
	a := &n.archives
	if !keepsLogs(v) {
		n.Each(func(sh *Shard) { sh.Group.KeepNoneForArchive() })
		a.alarm = archiveAlarm{}
		return
	}
	type job struct {
		shard *Shard
		due   time.Time
	}
	var jobs []job
	keep := n.unarchivedLog()
	sending := a.sending
	n.Each(func(sh *Shard) {
		if due, ok := sh.archive.look(now, keep); ok {
			jobs = append(jobs, job{sh, due})
		}
	})
	slices.SortFunc(jobs, func(a, b job) int { return cmp.Or(a.due.Compare(b.due), cmp.Compare(a.shard.ID, b.shard.ID)) })
	for _, j := range jobs {
		if sending.Load() >= mostArchiving {
			break
		}
		sending.Add(1)
		j.shard.archive.begin(now)
		a.steps.Go(func() {
			n.sendLog(j.shard, v)
			sending.Add(-1)
			select {
			case a.wake <- struct{}{}:
			default:
			}
		})
	}
	a.alarm.look(n.log, now, n.ArchivedLogs())
}

// sendLog sends the next part of a shard's log.
func (n *Node) sendLog(sh *Shard, v *config.Backup) {
	a, round := sh.archive, sh.archive.state().round
	ctx := backup.WithRetries(sh.Ctx, &backup.Retries{Brief: true}) // the next step is the next attempt
	opening, cancel := context.WithTimeout(ctx, a.patient(0))
	place, err := n.BackupPlace(opening)
	cancel()
	more := false
	switch {
	case err == nil && n.backupPlace.Load().isOf(v): // it has not changed since the look
		n.archives.lastWarning.Store(nil)
		more, err = a.step(ctx, place)
	case isWrongPlace(err):
		n.warnOfWrongPlace(err)
	}
	if sh.Ctx.Err() != nil {
		err = nil // it closes
	}
	a.end(round, time.Now(), v.LogInterval, more, err, rand.Float64())
}

// warnOfWrongPlace logs an error for which isWrongPlace holds, once.
func (n *Node) warnOfWrongPlace(err error) {
	text := err.Error()
	if told := n.archives.lastWarning.Swap(&text); told == nil || *told != text {
		n.log.Error("backup-to cannot be used: nothing is stored there", "error", err)
	}
}

// patience is how long backup-to may take for so many bytes.
func (n *Node) patience(bytes int) time.Duration {
	rate := int64(archiveRate)
	if bound := n.config.Load().Backup.Bandwidth; bound > 0 {
		rate = min(rate, max(bound/4, 1)) // others send, too
	}
	return archiveAnswer + time.Duration(int64(bytes)/rate)*time.Second
}

// unarchivedLog is how many bytes of each shard's log may be kept until they are at backup-to. The disk must not fill up because
// a place is away.
func (n *Node) unarchivedLog() int64 {
	size, part := n.Disk.size, int64(pinnedPart)
	if size == 0 {
		return mostKept
	}
	if free, err := n.Disk.free(); err == nil && free < size/16 {
		part = scarcePart
	}
	if bound := n.Disk.bound.Load(); bound > 0 && bound < size {
		if size = bound; n.diskUsage() > diskLow(bound) {
			part = scarcePart
		}
	}
	return min(mostKept, max(size/part/int64(max(len(n.Local()), 1)), leastLog))
}
