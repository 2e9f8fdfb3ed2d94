package recovery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// These tests do for the other users of a location what TestRestoreGivesTheLatestStateOrAnError does for the reads of a restore.

// locationUse is one user of a location. It returns errOlderState if it has succeeded with less data.
type locationUse func(ctx context.Context, p *backup.Location) error

// failEachRead runs use on a copy of the location, with each kind of fault in each of its reads. judge gets each result.
func (l *replacedLocation) failEachRead(t *testing.T, use locationUse, judge func(b *unreliableBucket, err error)) {
	long.SkipSequentialUnderRace(t)
	objects := l.bucket.(*buckettest.Memory).Objects()
	synctest.Test(t, func(t *testing.T) {
		run := func(b *unreliableBucket) error {
			b.Bucket = buckettest.Of(objects)
			location, err := backup.Open(t.Context(), b)
			if err != nil {
				return err
			}
			return use(t.Context(), location)
		}
		healthy := &unreliableBucket{}
		must(t, run(healthy))
		for i := range healthy.requests {
			for _, fault := range []error{errDenied, backup.ErrUnavailable, backup.ErrNotFound, errTruncate, errFlip} {
				for _, attempts := range []int{-1, 3}[:long.Shrink(2, 1)] { // for ever, or until the request is abandoned
					b := &unreliableBucket{fault: fault, victim: i + 1, attempts: attempts}
					err := run(b)
					if errors.Is(err, errOlderState) {
						t.Errorf("%q meets %q %d times: %v", b.requests[i], fault, attempts, err)
					}
					if judge != nil {
						judge(b, err)
					}
				}
			}
		}
	})
}

func (b *unreliableBucket) corrupts() bool {
	return errors.Is(b.fault, errTruncate) || errors.Is(b.fault, errFlip)
}

// replayTo reads a shard's plan, and returns errOlderState unless it ends at an index.
func replayTo(ctx context.Context, p *backup.Plan, want uint64) error {
	s := &p.Shards[0]
	got := s.State.Index
	for e, err := range p.Entries(ctx, s, got) {
		if err != nil {
			return err
		}
		got = e.Index
	}
	if got != want {
		return fmt.Errorf("%w: it ends at entry %d instead of %d", errOlderState, got, want)
	}
	return nil
}

// The second cluster has no backup of its own, and has left its predecessor before that one's last backup.
func TestShardRecoveryWithFailingReads(t *testing.T) {
	for _, archivedRounds := range []int{2, 4} {
		l := newReplacedLocation(t, 1, archivedRounds)
		successor, s := strings.Repeat("d", 40), l.shards[1]
		left := metadata.Position{Index: l.backups[0].Shards[0].Index + 1, Term: s.term}
		location, err := backup.Open(t.Context(), l.bucket)
		must(t, err)
		must(t, location.PutOrigin(t.Context(), successor, metadata.Origin{Cluster: l.md.ClusterID, Shards: map[uint32]metadata.Position{1: left}}))
		for id, want := range map[string]uint64{l.md.ClusterID: uint64(len(s.log)), successor: left.Index} {
			l.failEachRead(t, func(ctx context.Context, location *backup.Location) error {
				p, err := location.PlanShard(ctx, backup.ShardTarget{Cluster: id, Shard: 1, Seed: l.md.Seed})
				switch {
				case errors.Is(err, backup.ErrNoBackup):
					return fmt.Errorf("%w: the shard would be emptied: %w", errOlderState, err)
				case err != nil:
					return err
				case p.Shortfall() != nil:
					return p.Shortfall()
				}
				return replayTo(ctx, p, want)
			}, nil)
		}
	}
}

// A standby reaches the newest restore point, or knows that it is behind.
func TestStandbyWithFailingReads(t *testing.T) {
	l := newReplacedLocation(t, 2, 4)
	start := map[uint32]backup.Position{}
	for _, s := range l.backups[0].Shards {
		start[s.ID] = backup.Position{Index: s.Index, Term: s.Term}
	}
	l.failEachRead(t, func(ctx context.Context, location *backup.Location) error {
		f := backup.Follower{Location: location, Cluster: l.md.ClusterID}
		found, err := f.Search(ctx, backup.Search{After: l.backups[0].Begun, Until: l.now, Positions: start, Reached: start, LastShard: 2})
		if err = errors.Join(err, found.Missing); err != nil {
			return err
		}
		if found.Reachable != l.now {
			return fmt.Errorf("%w: the search has found %+v", errOlderState, found)
		}
		m, err := f.RestorePoint(ctx, found.Reachable)
		if err != nil {
			return err
		}
		for _, s := range l.backups[0].Shards {
			entries, err := f.Entries(ctx, s.ID, start[s.ID], s.Clock, m.Shards[s.ID])
			if err != nil {
				return err
			}
			count := s.Index
			for _, err := range entries {
				if count++; err != nil {
					return err
				}
			}
			if count != uint64(len(l.shards[s.ID].log)) {
				return fmt.Errorf("%w: shard %d has %d entries", errOlderState, s.ID, count)
			}
		}
		return nil
	}, nil)
}

// Whether it fails or not, pruning deletes nothing that it keeps without a fault.
func TestPruningWithFailingReads(t *testing.T) {
	l := newReplacedLocation(t, 2, 4)
	l.now += 72 * time.Hour.Milliseconds()
	l.back()
	for _, o := range []backup.PruneOptions{{Keep: time.Hour}, {Keep: time.Hour, RestorePoints: true}, {Keep: 74 * time.Hour, RestorePoints: true}} {
		o.Cluster, o.Now = l.md.ClusterID, time.UnixMilli(l.now)
		prune := func(ctx context.Context, location *backup.Location) error {
			_, err := location.Prune(ctx, o)
			return err
		}
		healthy := buckettest.Of(l.bucket.(*buckettest.Memory).Objects())
		location, err := backup.Open(t.Context(), healthy)
		must(t, err)
		must(t, prune(t.Context(), location))
		before, kept := l.bucket.(*buckettest.Memory).Objects(), healthy.Objects()
		l.failEachRead(t, prune, func(b *unreliableBucket, _ error) {
			left := b.Bucket.(*buckettest.Memory).Objects()
			for name := range kept {
				_, existed := before[name]
				if _, exists := left[name]; existed && !exists {
					t.Errorf("keeping %v, %q meets %q: %s is deleted", o.Keep, b.requests[b.victim-1], b.fault, name)
				}
			}
		})
	}
}

// The calls of larder backup check --read fail if they cannot make one of their reads.
func TestCheckWithFailingReads(t *testing.T) {
	l := newReplacedLocation(t, 1, 4)
	objects := l.bucket.(*buckettest.Memory).Objects()
	l.failEachRead(t, func(ctx context.Context, location *backup.Location) error {
		histories, err := location.Histories(ctx, l.md.ClusterID)
		for _, h := range histories {
			for _, b := range h.Backups {
				err = errors.Join(err, b.Verify(ctx))
			}
			_, planErr := h.Plan(ctx, backup.Target{})
			err = errors.Join(err, planErr, h.CheckOverlaps(ctx), h.CheckEnd(ctx), h.CheckHoles(ctx), h.Verify(ctx))
		}
		return err
	}, func(b *unreliableBucket, err error) {
		request := b.requests[b.victim-1]
		_, exists := objects[strings.TrimPrefix(request, "get ")]
		switch {
		case err != nil, b.attempts >= 0:
		case !exists && !errors.Is(b.fault, errDenied): // an absent object stays absent, and an interrupted listing is resumed
		case b.corrupts() && slices.Index(b.requests, request) < b.victim-1: // an earlier read has verified the object
		default:
			t.Errorf("the check passes although %q meets %q", request, b.fault)
		}
	})
}

// A whole restore, into a data directory, has all data or fails.
func TestRestoreWithFailingReads(t *testing.T) {
	long.Costly(t, "repeats a restore for each of its reads")
	b := &buckettest.Memory{}
	want := digestOf(t, logged(t, b).shards[1].Engine)
	healthy := &unreliableBucket{Bucket: b}
	must(t, restoreFrom(t, healthy, filepath.Join(t.TempDir(), "data"), backup.Target{}))
	for i := range healthy.requests {
		dir, faulty := filepath.Join(t.TempDir(), "data"), &unreliableBucket{Bucket: b, fault: errDenied, victim: i + 1, attempts: math.MaxInt}
		var err error
		synctest.Test(t, func(t *testing.T) { err = restoreFrom(t, faulty, dir, backup.Target{}) })
		if err == nil && digestOf(t, restoredShard(t, dir, 1)) != want {
			t.Errorf("the restore has lost data without %q", faulty.requests[i])
		}
	}
}
