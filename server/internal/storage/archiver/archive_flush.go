package archiver

import (
	"context"
	"time"

	"github.com/larder-db/larder/backup"
)

// FlushArchives uploads the rest of the logs of a stopping node, and warns of those that are incomplete when ctx ends. It
// covers the shards that the node has led since the given time, because their next leaders may be stopping too, and those
// for which noOtherLeader is true. A node that still leads the meta group adds a complete restore point, so that a restore accepts
// the times up to the stop.
func (s *Service) FlushArchives(ctx context.Context, since time.Time, noOtherLeader func(shard uint32) bool) {
	if !archivingEnabled(&s.config.Load().Backup) {
		return
	}
	point, archived := s.cutForStop(ctx), map[uint32]uint64{}
	var rest []*Archive
	s.node.EachArchive(func(a *Archive) {
		archived[a.shard] = a.state().last.index
		if noOtherLeader(a.shard) || a.state().lastLed.After(since.Add(-2*archivePollInterval)) {
			if final := a.final(); final != nil {
				rest = append(rest, final)
			}
		}
	})
	results := make([]chan error, len(rest))
	slots := make(chan struct{}, maxConcurrentUploads)
	for i, a := range rest {
		results[i] = make(chan error, 1)
		s.archives.uploads.Go(func() { // I/O on an unreachable file system cannot be cancelled
			slots <- struct{}{}
			defer func() { <-slots }()
			results[i] <- s.uploadRest(ctx, a)
		})
	}
	for i, a := range rest {
		var err error
		select {
		case err = <-results[i]:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		if err != nil && a.state().last.index < a.log.Settled() {
			s.log.Warn("stopping before the log is archived: a restore lacks the last writes until a leader of the shard uploads them",
				"shard", a.shard, "last_entry", a.log.Settled(), "error", err)
		}
		archived[a.shard] = max(archived[a.shard], a.state().last.index)
	}
	s.storeLastRestorePoint(ctx, point, archived)
}

// lastCutTimeout limits the time that a stop spends on a restore point before it uploads the logs.
const lastCutTimeout = 500 * time.Millisecond

// cutForStop returns a restore point for the present, or nil if this node cannot create one.
func (s *Service) cutForStop(ctx context.Context) *backup.RestorePoint {
	if !s.node.LeadsMeta() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lastCutTimeout)
	defer cancel()
	source := s.node.Source()
	cut, err := source.Cut(ctx)
	if err != nil {
		return nil // the history then ends at the previous restore point, as after a crash
	}
	return restorePointOf(cut)
}

// storeLastRestorePoint stores a restore point, unless it is nil, or the logs are not archived up to it.
func (s *Service) storeLastRestorePoint(ctx context.Context, point *backup.RestorePoint, archived map[uint32]uint64) {
	if point == nil {
		return
	}
	for shard, at := range point.Shards {
		if archived[shard] < at.Index {
			return
		}
	}
	done := make(chan struct{})
	s.archives.uploads.Go(func() { // I/O on an unreachable file system cannot be cancelled
		defer close(done)
		location, err := s.Location(ctx)
		if err == nil {
			err = s.addMetadata(ctx, location, point)
		}
		if err == nil {
			err = location.PutComplete(ctx, s.node.ClusterID(), *point)
		}
		if err != nil {
			s.log.Warn("cannot store a last restore point, so a restore accepts only earlier times", "error", err)
		}
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// uploadRest uploads log chunks until none is left.
func (s *Service) uploadRest(ctx context.Context, a *Archive) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	location, err := s.Location(ctx)
	for more := true; more && err == nil; {
		if more, err = a.upload(ctx, location); more && err == nil {
			err = context.Cause(ctx)
		}
	}
	return err
}

// final returns an unthrottled Archive that uploads the entries which are applied now, whether or not this replica leads.
// It returns nil if they are known to be archived, or if the log lacks them because a snapshot is replacing it.
func (a *Archive) final() *Archive {
	known, log := a.state(), finalLog{Log: a.log, settled: a.log.Settled()}
	if _, err := log.TermAt(log.settled); err != nil || log.settled <= known.last.index {
		return nil
	}
	final := &Archive{ctx: a.ctx, log: log, cluster: a.cluster, shard: a.shard, logger: a.logger, pace: func() {}, use: a.use, timeout: a.timeout}
	if term, leads := a.log.Leadership(); leads && term == known.term { // otherwise another node may have uploaded more
		final.mu.term, final.mu.last, final.mu.stored = finalTerm, known.last, known.stored
	}
	return final
}

// finalLog is the log of a stopping replica. Applied entries are committed, so any replica may upload them.
type finalLog struct {
	Log
	settled uint64
}

// finalTerm is the leadership term that a finalLog reports. Archive only compares it with earlier reports.
const finalTerm = 1

func (finalLog) Leadership() (term uint64, ok bool) { return finalTerm, true }

func (l finalLog) Settled() uint64 { return l.settled }
