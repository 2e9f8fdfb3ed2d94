package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"
)

// CheckEnd returns an error if the stored log does not reach the newest complete restore point. That was stored after the log, so
// files are missing, which the names of the others cannot show. It needs a full History, and no private key.
func (h *History) CheckEnd(ctx context.Context) error {
	b := h.newestBackup(func(*Shard) bool { return true })
	if b == nil {
		return nil
	}
	m, err := h.location.Complete(ctx, h.Cluster, time.UnixMilli(b.Manifest.Begun), time.UnixMilli(maxRestorePointTime))
	if err != nil || m == nil || compareCuts(m.Shards, b.Manifest.snapshots().Shards) < 0 {
		return err
	}
	if err := h.checkReached(ctx, m); err != nil && !errors.Is(err, ErrBranch) {
		return fmt.Errorf("the log was stored up to %s, but a part of it is missing: %w", Moment(m.Time), err)
	}
	return nil
}

// checkReached is CheckRestorePoint for a restore point that may be newer than the listing of the log.
func (h *History) checkReached(ctx context.Context, m *RestorePoint) error {
	if h.CheckRestorePoint(ctx, m) == nil {
		return nil
	}
	if err := h.addWitness(ctx, m); err != nil {
		return err
	}
	return h.CheckRestorePoint(ctx, m)
}

// Verify reads what restores need besides the backups: the log after each intact backup, the restore points with their users, and the
// name of the cluster's predecessor. It needs a full History. The error lists the faults.
func (h *History) Verify(ctx context.Context) error {
	_, lineageErr := h.location.readPredecessor(ctx, h.Cluster)
	if lineageErr == nil {
		_, lineageErr = h.location.readOrigin(ctx, h.Cluster)
	}
	return errors.Join(h.verifyLog(ctx), h.verifyRestorePoints(ctx), h.verifyCompletePoints(ctx), lineageErr)
}

// verifyLog reads each shard's log from each intact backup to the next, as a restore would. It reports the first fault of each
// such range.
func (h *History) verifyLog(ctx context.Context) error {
	var faults []error
	verifiedFrom := map[*run]uint64{}
	for _, b := range slices.Backward(h.Backups) {
		if !b.Whole() {
			continue
		}
		for _, shard := range h.shardsFrom(b.Manifest) {
			if err := h.verifyShardLog(ctx, b, shard, verifiedFrom); err != nil {
				faults = append(faults, fmt.Errorf("the log of shard %d after backup %s: %w", shard, b.Name, err))
			}
			if len(faults) == maxFaults {
				return errors.Join(faults...)
			}
		}
	}
	return errors.Join(faults...)
}

// verifyShardLog reads the runs that begin at a backup, and at the empty starts after it. verifiedFrom has the index after which each
// run has been read already.
func (h *History) verifyShardLog(ctx context.Context, b *Backup, shard uint32, verifiedFrom map[*run]uint64) error {
	for upTo := uint64(math.MaxUint64); ; {
		s, r, err := h.newShardPlan(b.Manifest, shard, upTo)
		if err != nil {
			return nil // the shard has no log to read
		}
		if from, ok := verifiedFrom[r]; ok {
			s.Cut.Index = from
		}
		verifiedFrom[r] = min(s.State.Index, s.Cut.Index)
		if err := h.readToCut(ctx, &s); err != nil || !s.StartsEmpty() {
			return err
		}
		upTo = s.State.Index - 1
	}
}

func (h *History) readToCut(ctx context.Context, s *ShardPlan) error {
	if s.Cut.Index <= s.State.Index {
		return nil
	}
	s.trimLog()
	for _, err := range h.location.Entries(ctx, s.Log, s.State.Index, s.State.Clock) {
		if err != nil {
			return err
		}
	}
	return nil
}

// verifyRestorePoints reads the named restore points, and checks that the log reaches them.
func (h *History) verifyRestorePoints(ctx context.Context) error {
	points, err := h.location.RestorePoints(ctx, h.Cluster)
	if len(points) == 0 {
		return err
	}
	faults := []error{err, h.listLog(ctx, nil, nil)} // they may be newer than the last listing
	for i := range points {
		m := &points[i]
		err := h.location.verifyUsers(m)
		if err == nil {
			err = h.CheckRestorePoint(ctx, m)
		}
		if err != nil && len(faults) < maxFaults {
			faults = append(faults, fmt.Errorf("restore point %s: %w", m.ID(), err))
		}
	}
	return errors.Join(faults...)
}

func (h *History) verifyCompletePoints(ctx context.Context) error {
	times, err := h.location.completeTimes(ctx, h.Cluster, 0, maxRestorePointTime, math.MaxInt)
	if err != nil {
		return err
	}
	var faults []error
	for batch := range slices.Chunk(times, pointReadConcurrency) {
		results := make([]error, len(batch))
		var reading sync.WaitGroup
		for i, at := range batch {
			reading.Go(func() { results[i] = h.verifyCompletePoint(ctx, at) })
		}
		reading.Wait()
		faults = append(faults, slices.DeleteFunc(results, func(err error) bool { return err == nil })...)
		if len(faults) >= maxFaults {
			break
		}
	}
	return errors.Join(faults...)
}

func (h *History) verifyCompletePoint(ctx context.Context, at int64) error {
	m, err := h.location.readComplete(ctx, h.Cluster, at)
	switch {
	case resultOf(err) == objectAbsent: // it was pruned since the listing
		return nil
	case err != nil:
		return err
	}
	return h.location.verifyUsers(m)
}

// verifyUsers decodes the users of a restore point, which its checksum does not cover.
func (p *Location) verifyUsers(m *RestorePoint) (err error) {
	if m.HasUsers() {
		_, err = p.UsersOf(m)
	}
	return err
}
