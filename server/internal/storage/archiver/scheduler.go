package archiver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/arch"
	"github.com/larder-db/larder/internal/backoff"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// The meta group's leader takes the cluster's backups. Once a second it checks for these conditions:
//
//	due        the newest complete backup, by any leader, started at least backup-interval ago; one that is dated in the
//	           future does not count
//	gap        the archived log has a gap after that backup (scheduler_gaps.go)
//	returned   that backup omits a database which has BACKUP yes again
//	postponed  slots are migrating between shards, which a backup cannot capture
//	unfinished a backup has failed, or a change of leader has interrupted it; it is retried with exponential backoff
//	late       it is overdue by a quarter of the interval; a warning is logged hourly
//
// A round lists the backup location, takes a backup if one is due, and prunes obsolete data. It runs on its own
// goroutine, so that a slow or unreachable location does not delay the warnings, and is cancelled when the node loses
// leadership.

const (
	backupPollInterval     = time.Second
	minBackupBackoff       = 5 * time.Second // after the first failure; doubles with each further one
	maxBackupBackoff       = 5 * time.Minute
	backupPostponeDelay    = 30 * time.Second // retry delay while slots are migrating
	pruneInterval          = 24 * time.Hour   // between prunings if no backup is taken
	pruneIntervalOnFailure = time.Hour        // between prunings while backups fail, perhaps because the location is full
	backupWarnInterval     = time.Hour        // between warnings that the backup is late
	backupStartTimeout     = 10 * time.Second // how long a request waits for its backup to get a name
	maxBackwardJump        = time.Minute      // of the clock, beyond which the scheduler starts over
	maxBackupPartBytes     = 8 << 20          // two parts are held in memory
	minBackupPartBytes     = 1 << 20
	backupPartSeconds      = 4 // seconds of backup-bandwidth that one part may use
)

// schedulerDeps holds the dependencies of the backup scheduler, so that tests can replace them.
type schedulerDeps struct {
	config       func() *config.Backup
	leads        func() bool // reports whether this node leads the meta group
	clusterID    func() string
	openLocation func(ctx context.Context) (*backup.Location, backup.Bucket, error)
	source       func() backup.Source
	collectLogs  func(ctx context.Context) map[uint32]status.ArchivedLog // asks the shard leaders
	omitted      func() metadata.DatabaseSet                             // returns the databases that a backup would omit now
	clock        func() time.Time
	random       func() uint64
	release      string // the server's version
	log          *slog.Logger
}

// scheduler schedules and takes the cluster's backups while this node leads the meta group.
type scheduler struct {
	schedulerDeps
	wake        chan struct{}
	rounds      sync.WaitGroup
	storedBytes atomic.Int64 // bytes uploaded for the backup in progress

	mu struct {
		lock.Leaf
		schedulerState
		handover status.BackupStatus // To and Unfinished of the previous leader, which may have been this node
	}
}

// schedulerState is the scheduler's state. It is reset whenever leadership or the backup location changes.
type schedulerState struct {
	// backup-to; "" if this node is not in charge of backups
	location    string
	since       time.Time // when the state was reset, or the newest backup was deleted
	hasListed   bool      // the backups at the location have been listed
	gaps        logGaps
	lastName    string               // name of the newest known complete backup
	lastStart   time.Time            // start time of that backup; zero if there is none
	lastOmitted metadata.DatabaseSet // the databases that it omits
	omitted     metadata.DatabaseSet // those that a backup would omit, as of the last poll
	request     *backupRequest       // pending request for an immediate backup, or nil
	queued      string               // name of the backup that was requested during the running one, or ""
	unfinished  string               // name of the newest started or queued backup, until one completes that covers it
	lastBefore  string               // lastName when that one was started; a clock that was set back makes it look newer
	retryAt     time.Time            // no scheduled round starts before this time
	postponed   bool                 // the last round has met a migration
	pruning     bool                 // the running round takes no further backup, and may last for long
	failures    int                  // consecutive failed rounds
	err         string               // error of the last round
	canceled    string               // name of the last backup that was canceled on request, until another one starts
	lastPrune   time.Time
	lastWarning time.Time
	lastPoll    time.Time
	misdated    string                  // name of the newest backup that is dated in the future, once it has been logged
	cancelRound context.CancelCauseFunc // cancels the running round; nil if there is none
	progress    *status.BackupProgress  // the backup in progress, or nil
}

// backupRequest is a request for an immediate backup. done is closed when the backup has a name or the attempt has
// failed.
type backupRequest struct {
	done chan struct{}
	name string
	err  error
}

// answerRequest completes the pending backup request, if any. The caller holds scheduler.mu.
func (s *schedulerState) answerRequest(name string, err error) {
	if s.request != nil {
		s.request.name, s.request.err = name, err
		close(s.request.done)
		s.request = nil
	}
}

func newScheduler(deps schedulerDeps) *scheduler {
	return &scheduler{schedulerDeps: deps, wake: make(chan struct{}, 1)}
}

// run runs the scheduler until ctx ends.
func (b *scheduler) run(ctx context.Context) {
	for range background.Every(ctx, backupPollInterval, b.wake) {
		b.poll(ctx)
	}
	b.mu.Lock()
	b.resetLocked(context.Canceled)
	b.mu.Unlock()
	if !background.WaitRemote(&b.rounds) {
		b.log.Warn("backup-to is unresponsive: the node stops without waiting for it", "to", redact.Location(b.config().To))
	}
}

var (
	errLostLeadership = errors.New("another node now leads the meta group and takes over backups")
	errClockJumped    = errors.New("the clock has been set back")
)

// resetLocked cancels the running round with the given cause, fails the pending request, and clears the state.
func (b *scheduler) resetLocked(cause error) {
	if b.mu.cancelRound != nil {
		b.mu.cancelRound(cause)
	}
	b.mu.answerRequest("", raftfsm.ErrNotLeader)
	b.mu.schedulerState = schedulerState{}
}

// poll starts a round if there is work to do, and warns if the backup is late.
func (b *scheduler) poll(ctx context.Context) {
	v, now, leads := b.config(), b.clock(), b.leads()
	if late := b.schedule(ctx, v, now, leads && v.To != ""); late != nil {
		b.log.Warn("the cluster's backup is late", "to", redact.Location(late.location), "last", late.lastName, "begun", late.lastStart, "error", late.err)
	}
}

// schedule starts a round and a query for log gaps, if they are due. inCharge reports whether this node is in charge of
// backups. If a warning about a late backup is due, schedule returns a copy of the state, and otherwise nil.
func (b *scheduler) schedule(ctx context.Context, v *config.Backup, now time.Time, inCharge bool) (late *schedulerState) {
	omitted := b.omitted()
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.mu.schedulerState
	if jumped := s.lastPoll.Sub(now) > maxBackwardJump; s.location != "" && (!inCharge || s.location != v.To || jumped) {
		b.mu.handover = status.BackupStatus{To: redact.Location(s.location), Unfinished: s.unfinished}
		cause := errLostLeadership
		if jumped { // all times in the state are in the future
			cause = errClockJumped
		}
		b.resetLocked(cause)
	}
	if !inCharge {
		return nil
	}
	s.lastPoll, s.omitted = now, omitted
	if s.location == "" {
		s.location, s.since, s.lastPrune = v.To, now, now
		if b.mu.handover.To == redact.Location(v.To) {
			s.unfinished = b.mu.handover.Unfinished
		}
		b.mu.handover = status.BackupStatus{}
	}
	if s.isLate(v, now) && now.Sub(s.lastWarning) >= backupWarnInterval {
		s.lastWarning = now
		copied := *s
		late = &copied
	}
	if s.gaps.startQuery(v, now) {
		since, backups := s.since, s.gaps.backups
		b.rounds.Go(func() { b.queryGaps(ctx, since, backups) })
	}
	if s.cancelRound != nil || s.request == nil && s.queued == "" && (now.Before(s.retryAt) || s.hasListed && !s.gaps.needScan() && !s.isDue(v, now) && !s.isPruneDue(v, now)) {
		return late
	}
	round, end := context.WithCancelCause(ctx)
	s.cancelRound = end
	b.rounds.Go(func() {
		defer end(nil)
		b.runRound(round, *v)
	})
	return late
}

// noteLeaderStatus records the backup that this node must repeat if it becomes the leader next. status may be nil.
func (b *scheduler) noteLeaderStatus(current *status.BackupStatus) {
	var handover status.BackupStatus
	if current != nil {
		handover.To, handover.Unfinished = current.To, current.Unfinished
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.handover = handover
}

// isDue reports whether a backup should start, because of an unfinished one, backup-interval, a gap in the archived log, or
// a database that has returned to the backups.
func (s *schedulerState) isDue(v *config.Backup, now time.Time) bool {
	isOutdated := s.lastStart.IsZero() || now.Sub(s.lastStart) >= v.Interval
	lacksDatabases := !s.lastOmitted.Minus(s.omitted).IsZero()
	return s.unfinished != "" || v.Interval > 0 && (isOutdated || lacksDatabases || s.gaps.needBackup(now))
}

// isPruneDue reports whether backup-retention is set and pruneInterval has passed since the last pruning.
func (s *schedulerState) isPruneDue(v *config.Backup, now time.Time) bool {
	return v.Retention > 0 && now.Sub(s.lastPrune) >= pruneInterval
}

// isLate reports whether a backup is overdue by a quarter of the interval.
func (s *schedulerState) isLate(v *config.Backup, now time.Time) bool {
	from := s.lastStart
	if from.IsZero() {
		from = s.since.Add(-v.Interval) // the first backup was due immediately
	}
	return v.Interval > 0 && now.Sub(from) >= v.Interval+v.Interval/4
}

// update calls change under the lock and returns true, unless the round's context has been cancelled. The state may
// then belong to a later leadership or location.
func (b *scheduler) update(ctx context.Context, change func(s *schedulerState)) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	change(&b.mu.schedulerState)
	return true
}

// runRound runs one round, records its result, and schedules a retry if it failed.
func (b *scheduler) runRound(ctx context.Context, v config.Backup) {
	queued := b.queuedName()
	err := b.backUpAndPrune(backup.WithRetries(ctx, &backup.Retries{
		Random: rand.Float64,
		Report: func(r backup.Retry) {
			b.log.Warn("the backup location is unavailable; retrying", "to", redact.Location(v.To), "error", r.Err, "pause", r.Pause, "patience", r.Patience)
			b.update(ctx, func(s *schedulerState) { s.err = background.OneLine(r.Err.Error()) })
		},
	}), &v)
	now := b.clock()
	previousErr := ""
	if !b.update(ctx, func(s *schedulerState) {
		previousErr = s.err
		s.cancelRound, s.progress, s.postponed, s.pruning = nil, nil, errors.Is(err, backup.ErrMoving), false
		if err != nil { // on success, the next round serves requests that arrived during this one
			s.answerRequest("", err)
		}
		if err != nil && queued != "" && s.queued == queued { // it could not start
			s.queued, s.err = "", background.OneLine(err.Error())
		}
		if s.request != nil || s.queued != "" { // its wake-up has met this round
			b.wakeUp()
		}
		switch {
		case err == nil:
			s.failures, s.err = 0, ""
		case errors.Is(err, backup.ErrMoving):
			s.retryAt = now.Add(backupPostponeDelay)
		default:
			s.failures, s.err = s.failures+1, background.OneLine(err.Error())
			s.retryAt = now.Add(backoff.After(s.failures, minBackupBackoff, maxBackupBackoff))
		}
	}) {
		return // the code that cancelled the round knows the cause
	}
	switch {
	case err == nil:
	case errors.Is(err, backup.ErrMoving):
		b.log.Info("the backup is postponed: slots are moving between shards")
	case background.OneLine(err.Error()) != previousErr:
		b.log.Warn("the cluster's backup failed; retrying", "to", redact.Location(v.To), "error", err, "event", "backup")
	}
}

// backUpAndPrune does the work of a round: it lists the existing backups, takes one if it is due or requested, and
// prunes.
func (b *scheduler) backUpAndPrune(ctx context.Context, v *config.Backup) error {
	location, bucket, err := b.openLocation(ctx)
	if err != nil {
		return err
	}
	b.mu.Lock()
	scan, leaderChanges := !b.mu.hasListed || b.mu.gaps.needScan(), b.mu.gaps.leaderChanges
	b.mu.Unlock()
	list, needs, err := b.listBackups(ctx, location, scan && archivingEnabled(v))
	if err != nil {
		return err
	}
	take, prune, pruneOnFailure, now := false, false, false, b.clock()
	misdated, isNew := "", false
	if !b.update(ctx, func(s *schedulerState) {
		s.hasListed, s.lastName, s.lastStart = true, "", time.Time{}
		for _, found := range list {
			switch {
			case !found.Whole():
			case found.IsDatedAfter(now):
				misdated = found.Name
			default:
				s.lastName, s.lastStart = found.Name, found.Manifest.Time()
				s.lastOmitted = found.Manifest.Metadata.OmittedDatabases()
				s.gaps.setBackup(found.Manifest)
			}
		}
		if s.lastName == s.unfinished || s.lastName > s.unfinished && s.lastName != s.lastBefore { // names start with their time
			s.unfinished = s.queued
		}
		isNew, s.misdated = misdated != s.misdated, misdated
		s.gaps.add(needs)
		s.gaps.scannedChanges = leaderChanges
		if s.lastStart.After(now) { // clock skew between nodes
			s.lastStart = now
		}
		take, prune, pruneOnFailure = s.request != nil || s.queued != "" || s.isDue(v, now), s.isPruneDue(v, now), now.Sub(s.lastPrune) >= pruneIntervalOnFailure
	}) {
		return context.Cause(ctx)
	}
	if misdated != "" && isNew {
		b.log.Warn("a backup is dated in the future, so its date is ignored: a clock is or was wrong", "backup", misdated, "event", "backup")
	}
	if take {
		if err = b.takeBackup(ctx, v, bucket); ctx.Err() != nil {
			return err
		}
		prune = prune || err == nil || pruneOnFailure && !errors.Is(err, backup.ErrMoving)
	}
	if v.Retention <= 0 || !prune {
		return err
	}
	b.update(ctx, func(s *schedulerState) { s.pruning = true })
	return errors.Join(err, b.prune(ctx, v, location, err != nil))
}

// prune deletes the data that backup-retention no longer requires. A long time without backups hardly counts toward that, because
// the clock may have jumped. It does if the backup has just failed, because the location may be full.
func (b *scheduler) prune(ctx context.Context, v *config.Backup, location *backup.Location, failed bool) error {
	o := backup.PruneOptions{Cluster: b.clusterID(), Keep: v.Retention, Now: b.clock()}
	if v.Interval > 0 && !failed {
		o.MaxGap = max(2*v.Interval, time.Hour)
	}
	done, err := location.Prune(ctx, o)
	if done.Skipped > 0 {
		b.log.Info("keeping backups for longer than backup-retention, because of a time without backups: an outage, or a jump of the clock",
			"extra", done.Skipped.Round(time.Minute))
	}
	if len(done.Backups)+len(done.Parts) > 0 {
		b.log.Info("pruned old backups", "ended", len(done.Backups), "deleted", len(done.Parts), "bytes", done.Bytes)
	}
	if err == nil {
		b.update(ctx, func(s *schedulerState) { s.lastPrune = o.Now })
	}
	return err
}

// partSize returns the size of a backup's parts in bytes. Parts are smaller if backup-bandwidth is low.
func partSize(v *config.Backup) int {
	if v.Bandwidth == 0 {
		return maxBackupPartBytes
	}
	return int(min(max(min(v.Bandwidth, maxBackupPartBytes)*backupPartSeconds, minBackupPartBytes), maxBackupPartBytes))
}

// takeBackup takes a backup into the bucket, and publishes its progress in the state.
func (b *scheduler) takeBackup(ctx context.Context, v *config.Backup, to backup.Bucket) error {
	start := b.clock()
	b.storedBytes.Store(0)
	m, err := backup.Take(ctx, b.source(), countedBucket{to, &b.storedBytes}, backup.Options{
		Release: b.release, Clock: b.clock, Random: b.random, EncryptTo: v.EncryptTo, PartSize: partSize(v), Name: b.queuedName(), ReleaseLog: true,
		Architecture: arch.Native,
		Begins: func(name string, shards int) {
			previous := ""
			b.update(ctx, func(s *schedulerState) {
				s.progress = &status.BackupProgress{Name: name, Begun: start.UnixMilli(), Shards: shards}
				previous, s.unfinished, s.queued, s.lastBefore = s.unfinished, name, "", s.lastName
				s.canceled = ""
				s.answerRequest(name, nil)
			})
			if previous == "" || previous == name {
				b.log.Info("backup started", "backup", name, "event", "backup")
			} else {
				b.log.Info("backup started in place of an interrupted one", "backup", name, "interrupted", previous, "event", "backup")
			}
		},
		Progress: func(done float64) {
			estimate := status.NewEstimate(done, b.clock().Sub(start))
			b.update(ctx, func(s *schedulerState) { s.progress.Estimate = estimate })
		},
		Told: func(*backup.Shard) { b.update(ctx, func(s *schedulerState) { s.progress.Done++ }) },
	})
	if err != nil {
		return err
	}
	end := b.clock()
	b.log.Info("backup completed", "backup", m.Name, "keys", m.Keys(), "bytes", m.Size(), "took", end.Sub(start).Round(time.Millisecond), "event", "backup")
	b.update(ctx, func(s *schedulerState) {
		s.lastName, s.lastStart, s.progress, s.unfinished = m.Name, m.Time(), nil, s.queued
		s.lastOmitted = m.Metadata.OmittedDatabases()
		s.gaps.noteBackupTaken(m, end)
	})
	return nil
}

// queuedName returns the name of the queued backup, or "".
func (b *scheduler) queuedName() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.queued
}

// countedBucket is a bucket that counts the bytes successfully stored in it.
type countedBucket struct {
	backup.Bucket
	stored *atomic.Int64
}

// Put implements backup.Bucket.
func (c countedBucket) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	err := c.Bucket.Put(ctx, name, data, ifAbsent)
	if err == nil {
		c.stored.Add(int64(len(data)))
	}
	return err
}

// status returns the scheduler's status, or nil if this node does not lead the meta group or backup-to is not set.
func (b *scheduler) status() *status.BackupStatus {
	v, now := b.config(), b.clock()
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.mu.schedulerState
	if s.location == "" {
		return nil
	}
	out := &status.BackupStatus{To: redact.Location(s.location), Last: s.lastName, Late: s.isLate(v, now), Error: s.err, Queued: s.queued, Unfinished: s.unfinished}
	out.Canceled = s.canceled
	if !s.lastStart.IsZero() {
		out.LastOK = s.lastStart.UnixMilli()
	}
	if s.hasListed {
		out.Gaps = &status.ArchiveGaps{Needs: s.gaps.uncovered()}
	}
	if s.progress != nil {
		running := *s.progress
		running.Bytes = b.storedBytes.Load()
		out.Running = &running
	}
	return out
}

// requestBackup requests an immediate backup and returns its name once it has started. A backup that is already in
// progress may lack recent writes, so the new one is then queued behind it, and its name is returned at once. The same
// holds during a pruning.
func (b *scheduler) requestBackup(ctx context.Context) (string, error) {
	if err := b.checkInCharge(); err != nil {
		return "", err
	}
	now := b.clock()
	b.mu.Lock()
	s := &b.mu.schedulerState
	if s.location == "" { // the scheduler has not noticed the new leadership yet
		b.mu.Unlock()
		b.wakeUp()
		return "", raftfsm.ErrNotLeader
	}
	if s.progress != nil || s.pruning || s.queued != "" {
		defer b.mu.Unlock()
		if s.queued == "" {
			s.queued = backup.NewName(now, b.random())
			s.unfinished = s.queued
		}
		return s.queued, nil
	}
	if s.request == nil {
		s.request = &backupRequest{done: make(chan struct{})}
	}
	request := s.request
	b.mu.Unlock()
	b.wakeUp()
	select {
	case <-request.done:
		return request.name, request.err
	case <-time.After(backupStartTimeout):
		return "", errors.New("the backup will start once backup-to responds; see backup-status")
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

// pending reports whether a backup is running or has been postponed. A postponed one is retried at once.
func (b *scheduler) pending() bool {
	now := b.clock() // takes a lock
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.mu.schedulerState
	if s.postponed = s.postponed && (s.cancelRound != nil || s.isDue(b.config(), now)); s.postponed {
		s.retryAt = time.Time{}
		b.wakeUp()
	}
	return s.postponed || s.progress != nil
}

// wakeUp makes the scheduler poll at once. It does not block.
func (b *scheduler) wakeUp() {
	background.Signal(b.wake)
}

var errBackupAborted = errors.New("the backup was cancelled by request")

// checkInCharge returns an error unless this node takes the cluster's backups.
func (b *scheduler) checkInCharge() error {
	switch {
	case b.config().To == "":
		return control.ErrNoBackups
	case !b.leads():
		return raftfsm.ErrNotLeader
	}
	return nil
}

// cancel aborts the named backup, and fails unless it is queued or in progress.
func (b *scheduler) cancel(name string) error {
	if err := b.checkInCharge(); err != nil || b.abort(name) {
		return err
	}
	return metadata.Refuse("backup %.50q has already finished, or is unknown", name)
}

// remove aborts the named backup if it is in progress, and otherwise deletes it.
func (b *scheduler) remove(ctx context.Context, name string) error {
	if err := b.checkInCharge(); err != nil {
		return err
	}
	if b.abort(name) {
		return nil
	}
	location, _, err := b.openLocation(ctx)
	if err != nil {
		return err
	}
	list, err := location.List(ctx, b.clusterID())
	if err != nil {
		return err
	}
	for _, found := range list {
		if found.Name != name {
			continue
		}
		err := found.Remove(ctx)
		b.forgetBackup(name) // even a failed deletion may have invalidated the backup
		return err
	}
	return fmt.Errorf("%.50q: %w", name, backup.ErrNoBackup)
}

// forgetBackup makes the next round determine the newest backup again, if the named one was the newest.
func (b *scheduler) forgetBackup(name string) {
	now := b.clock()
	b.mu.Lock()
	defer b.mu.Unlock()
	if s := &b.mu.schedulerState; s.lastName == name {
		s.hasListed, s.lastName, s.lastStart, s.since = false, "", time.Time{}, now
	}
}

// abort cancels the named backup and reports whether it was queued or in progress. The next backup starts in an hour, or on
// request.
func (b *scheduler) abort(name string) bool {
	now := b.clock()
	b.mu.Lock()
	defer b.mu.Unlock()
	s := &b.mu.schedulerState
	if s.queued == name && name != "" {
		s.queued, s.unfinished, s.canceled = "", "", name
		if s.progress != nil {
			s.unfinished = s.progress.Name
		}
		return true
	}
	if s.progress == nil || s.progress.Name != name {
		return false
	}
	s.cancelRound(errBackupAborted)
	s.unfinished = s.queued
	s.cancelRound, s.progress, s.retryAt = nil, nil, now.Add(backupWarnInterval)
	s.canceled, s.err = name, ""
	return true
}

// pacedSource is a backup source whose snapshots are read at the pace of background work.
type pacedSource struct {
	*control.Source
	pace func()
}

// Snapshot implements backup.Source.
func (s pacedSource) Snapshot(ctx context.Context, shard uint32) (io.ReadCloser, error) {
	from, err := s.Source.Snapshot(ctx, shard)
	if err != nil {
		return nil, err
	}
	return pacedReader{from, s.pace}, nil
}

// pacedReader calls pace before each read.
type pacedReader struct {
	io.ReadCloser
	pace func()
}

// Read implements io.Reader.
func (r pacedReader) Read(b []byte) (int, error) {
	r.pace()
	return r.ReadCloser.Read(b)
}
