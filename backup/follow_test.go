package backup_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/logstream"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestMultiShardBackupEndsAtRestorePoint checks that a backup contains each shard's log from its snapshot to a common restore point,
// which the manifest records.
func TestMultiShardBackupEndsAtRestorePoint(t *testing.T) {
	b := &buckettest.Memory{}
	m, err := backup.Take(context.Background(), newSource(t), b, options())
	if err != nil {
		t.Fatal(err)
	}
	if m.Marked == 0 || len(m.Shards) != 2 {
		t.Fatalf("want two shards and a restore point: %+v", m)
	}
	for _, s := range m.Shards {
		var size int64
		for _, l := range s.Log {
			size += l.Size
		}
		if s.RestorePoint != (backup.Position{Index: restorePointIndex, Term: 3}) || size == 0 {
			t.Errorf("shard %d: restore point at %+v, %d bytes of log", s.ID, s.RestorePoint, size)
		}
	}
	logs := 0
	for name := range b.Objects() {
		if strings.HasSuffix(name, ".log") {
			logs++
			if !strings.Contains(name, "/backups/"+m.Name+"/shard-") {
				t.Errorf("%s is outside of the backup", name)
			}
		}
	}
	if logs < 4 {
		t.Errorf("got %d log chunks, want at least 4", logs)
	}
}

// wrongLogSource returns a different range of log entries than was requested.
type wrongLogSource struct {
	*fakeSource
	log func(from, to uint64) (uint64, uint64)
}

func (f wrongLogSource) Log(ctx context.Context, shard uint32, from, to uint64) (io.ReadCloser, error) {
	from, to = f.log(from, to)
	return f.fakeSource.Log(ctx, shard, from, to)
}

// TestBackupFailsIfLogMissesRestorePoint checks that a backup fails, and leaves no parts, if the log does not lead from the snapshot
// to the restore point.
func TestBackupFailsIfLogMissesRestorePoint(t *testing.T) {
	for what, log := range map[string]func(from, to uint64) (uint64, uint64){
		"other entries":  func(from, to uint64) (uint64, uint64) { return from + 2, to + 2 },
		"ends too early": func(from, to uint64) (uint64, uint64) { return from, min(to, 8) },
	} {
		b := &buckettest.Memory{}
		if _, err := backup.Take(context.Background(), wrongLogSource{newSource(t), log}, b, options()); err == nil || len(b.Objects()) > 1 {
			t.Errorf("%s: %v, %d objects", what, err, len(b.Objects()))
		}
	}
}

// noRestorePointSource is a cluster that cannot create restore points.
type noRestorePointSource struct{ *fakeSource }

func (noRestorePointSource) Cut(context.Context) (metadata.Cut, error) {
	return metadata.Cut{}, metadata.ErrNoRestorePoint
}

func TestBackupFailsWithoutRestorePoint(t *testing.T) {
	b := &buckettest.Memory{}
	if _, err := backup.Take(context.Background(), noRestorePointSource{newSource(t)}, b, options()); !errors.Is(err, metadata.ErrNoRestorePoint) || len(b.Objects()) > 1 {
		t.Errorf("%v, %d objects", err, len(b.Objects()))
	}
}

// TestRestoreToTimeWithinBackupLog restores to a time before the backup's restore point, when one log request returned entries of two
// terms. Exactly the entries up to that time must be restored.
func TestRestoreToTimeWithinBackupLog(t *testing.T) {
	ctx, b, from := context.Background(), &buckettest.Memory{}, newSource(t)
	from.batchSize, from.entryGap = 100, 60_000
	m, err := backup.Take(ctx, from, b, options())
	if err != nil {
		t.Fatal(err)
	}
	target := time.UnixMilli(1_700_000_000_000 + 8*60_000 + 30_000) // entry 6 is of term 2, and 8 and 9 are of term 3
	planRestore := func(what string, b backup.Bucket) *backup.Plan {
		t.Helper()
		location, err := backup.OpenWithoutBackoff(ctx, b)
		if err != nil {
			t.Fatal(err)
		}
		h, err := location.History(ctx, "", "")
		if err != nil {
			t.Fatal(err)
		}
		p, err := h.Plan(ctx, backup.Target{At: target})
		if err != nil {
			t.Fatal(err)
		}
		if l := p.Shards[0].Log; len(l) != 2 || l[1].Last != restorePointIndex {
			t.Errorf("%s: the log is read as %+v", what, l)
		}
		return p
	}
	p := planRestore("current chunk names", b)
	var got []uint64
	for e, err := range p.Entries(ctx, &p.Shards[0], 5) {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, e.Index)
	}
	if fmt.Sprint(got) != "[6 7 8]" {
		t.Errorf("restored entries %v, want [6 7 8]", got)
	}
	for i := range m.Shards { // early releases named all chunks of a request after the time of its last entry
		first := &m.Shards[i].Log[0].Name
		last := m.Shards[i].Log[len(m.Shards[i].Log)-1].Name
		*first = (*first)[:strings.LastIndex(*first, "-")] + last[strings.LastIndex(last, "-"):]
	}
	b = &buckettest.Memory{}
	if _, err := backup.CreateWithoutBackoff(ctx, b); err != nil {
		t.Fatal(err)
	}
	if err := backup.PutBackup(ctx, b, m); err != nil {
		t.Fatal(err)
	}
	planRestore("with the names of early releases", b)
}

// busySource is a cluster under constant writes, so that its logs always have another entry. The snapshot of its last shard takes ten
// minutes.
type busySource struct {
	*fakeSource
	last        atomic.Uint64
	logRequests [4]atomic.Int32 // by shard
	truncated   uint32          // the shard whose log was truncated
}

func (s *busySource) Snapshot(ctx context.Context, shard uint32) (io.ReadCloser, error) {
	if int(shard) == len(s.streams) {
		select {
		case <-time.After(10 * time.Minute):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return s.fakeSource.Snapshot(ctx, shard)
}

func (s *busySource) Cut(context.Context) (metadata.Cut, error) {
	at := s.last.Load()
	return s.cutAt(metadata.Position{Index: at, Term: 2}), nil
}

func (s *busySource) Log(_ context.Context, shard uint32, from, to uint64) (io.ReadCloser, error) {
	if s.logRequests[shard].Add(1) > 1000 {
		return nil, errors.New("too many log requests")
	}
	if s.truncated == shard {
		return nil, fmt.Errorf("%w: shard %d", logstream.ErrGone, shard)
	}
	if to == math.MaxUint64 {
		to = s.last.Add(1)
	}
	b := []byte{2}
	for at := from; at <= to; at++ {
		b = append(b, 2, 0) // no command
	}
	return io.NopCloser(strings.NewReader(string(append(b, 0)))), nil
}

// TestBackupPollsLogsOfAllShards checks that during a slow snapshot, a shard under constant writes does not starve the log copies of
// the others.
func TestBackupPollsLogsOfAllShards(t *testing.T) {
	from := &busySource{fakeSource: newSourceWithShards(t, 3)}
	from.last.Store(9)
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		if _, err := backup.Take(context.Background(), from, b, options()); err != nil {
			t.Fatal(err)
		}
		for shard := 1; shard <= 2; shard++ {
			if n := from.logRequests[shard].Load(); n < 20 || n > 40 { // every 20 seconds, and once at the end
				t.Errorf("the log of shard %d was requested %d times, want 20 to 40", shard, n)
			}
		}
	})
}

// TestBackupFailsFastOnTruncatedLog checks that a backup fails as soon as a shard's log is gone, without waiting for the other shards'
// snapshots.
func TestBackupFailsFastOnTruncatedLog(t *testing.T) {
	from := &busySource{fakeSource: newSource(t), truncated: 1}
	synctest.Test(t, func(t *testing.T) {
		b, begun := &buckettest.Memory{}, time.Now()
		_, err := backup.Take(context.Background(), from, b, options())
		if !errors.Is(err, logstream.ErrGone) || time.Since(begun) > time.Minute || len(b.Objects()) > 1 {
			t.Errorf("after %v: %v, %d objects", time.Since(begun), err, len(b.Objects()))
		}
	})
}

// flakyLogSource truncates every other log stream.
type flakyLogSource struct {
	*fakeSource
	requests int
}

func (u *flakyLogSource) Log(ctx context.Context, shard uint32, from, to uint64) (io.ReadCloser, error) {
	log, err := u.fakeSource.Log(ctx, shard, from, to)
	if u.requests++; u.requests%2 == 1 {
		return io.NopCloser(io.LimitReader(log, 20)), err
	}
	return log, err
}

// TestBackupRetriesBrokenLogStream checks that a broken connection does not fail the backup.
func TestBackupRetriesBrokenLogStream(t *testing.T) {
	b := &buckettest.Memory{}
	if _, err := backup.Take(context.Background(), &flakyLogSource{fakeSource: newSource(t)}, b, options()); err != nil || !hasCompleteBackup(t, b) {
		t.Error(err)
	}
}
