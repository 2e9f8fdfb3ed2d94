package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// outageBucket fails all operations for a period that starts after a number of successful ones.
type outageBucket struct {
	*buckettest.Memory
	after    int // operations that succeed before the outage
	duration time.Duration

	mu struct {
		sync.Mutex
		begun time.Time
		count int
	}
}

func (o *outageBucket) outageError() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.count++; o.mu.count <= o.after {
		return nil
	}
	if o.mu.begun.IsZero() {
		o.mu.begun = time.Now()
	}
	if time.Since(o.mu.begun) < o.duration {
		return fmt.Errorf("slow down: %w", backup.ErrUnavailable)
	}
	return nil
}

func (o *outageBucket) Put(ctx context.Context, name string, data []byte, ifAbsent bool) error {
	if err := o.outageError(); err != nil {
		return err
	}
	return o.Memory.Put(ctx, name, data, ifAbsent)
}

func (o *outageBucket) Get(ctx context.Context, name string) ([]byte, error) {
	if err := o.outageError(); err != nil {
		return nil, err
	}
	return o.Memory.Get(ctx, name)
}

func (o *outageBucket) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	if err := o.outageError(); err != nil {
		return func(yield func(backup.Object, error) bool) { yield(backup.Object{}, err) }
	}
	return o.Memory.List(ctx, prefix, after)
}

func (o *outageBucket) Delete(ctx context.Context, names ...string) error {
	if err := o.outageError(); err != nil {
		return err
	}
	return o.Memory.Delete(ctx, names...)
}

// optionsWithBackoff returns options with the production delays between retries.
func optionsWithBackoff() backup.Options {
	o := options()
	o.Pause = 0
	return o
}

// TestOperationsSurviveNineMinuteOutage starts an outage at each bucket operation in turn. Taking, listing, verifying and pruning a
// backup must succeed, and the retries must be reported.
func TestOperationsSurviveNineMinuteOutage(t *testing.T) {
	from := newSource(t)
	for after := 0; ; after++ {
		fired := false
		synctest.Test(t, func(t *testing.T) {
			b := &outageBucket{Memory: &buckettest.Memory{}, after: after, duration: 9 * time.Minute}
			reports := 0
			ctx := backup.WithRetries(t.Context(), &backup.Retries{Random: func() float64 { return 0.3 }, Report: func(r backup.Retry) {
				if reports++; !errors.Is(r.Err, backup.ErrUnavailable) || r.Patience != 10*time.Minute || !strings.Contains(r.String(), "10m0s") {
					t.Errorf("reported: %+v", r)
				}
			}})
			m, err := backup.Take(ctx, from, b, optionsWithBackoff())
			if err != nil {
				t.Fatalf("an outage after %d operations: %v", after, err)
			}
			location, err := backup.Open(ctx, b)
			if err != nil {
				t.Fatal(err)
			}
			list, err := location.List(ctx, "")
			if err != nil || len(list) != 1 || !list[0].Whole() {
				t.Fatalf("an outage after %d operations: %v, %v", after, list, err)
			}
			if err := list[0].Verify(ctx); err != nil {
				t.Fatalf("an outage after %d operations: %v", after, err)
			}
			if _, err := location.Prune(ctx, backup.PruneOptions{Cluster: m.Cluster(), Keep: time.Hour, Now: m.Time()}); err != nil {
				t.Fatalf("an outage after %d operations: %v", after, err)
			}
			if fired = !b.mu.begun.IsZero(); fired && (reports < 10 || reports > 40) {
				t.Errorf("an outage of nine minutes was reported %d times", reports)
			}
		})
		if !fired {
			return
		}
	}
}

// TestBackupGivesUpAfterTenMinuteOutage checks that the backup then fails with the store's error. With Retries.Brief it fails within
// seconds.
func TestBackupGivesUpAfterTenMinuteOutage(t *testing.T) {
	from := newSource(t)
	for _, brief := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, begun := backup.WithRetries(t.Context(), &backup.Retries{Brief: brief}), time.Now()
			_, err := backup.Take(ctx, from, &outageBucket{Memory: &buckettest.Memory{}, after: 5, duration: time.Hour}, optionsWithBackoff())
			if !errors.Is(err, backup.ErrUnavailable) || !strings.Contains(err.Error(), "slow down") {
				t.Error(err)
			}
			if took := time.Since(begun); brief && took > 12*time.Second || !brief && (took < 10*time.Minute || took > 12*time.Minute) {
				t.Errorf("brief=%v: failed after %v", brief, took)
			}
		})
	}
}

// restartingSource is a cluster that restarts: a snapshot stream breaks, and no node responds for two minutes.
type restartingSource struct {
	*fakeSource
	stoppedAt, upAt time.Time
}

func (a *restartingSource) Snapshot(ctx context.Context, shard uint32) (io.ReadCloser, error) {
	if shard == 1 && a.stoppedAt.IsZero() {
		a.stoppedAt = time.Now()
		a.upAt = a.stoppedAt.Add(2 * time.Minute)
		half := a.streams[shard][:len(a.streams[shard])*2/3]
		return io.NopCloser(io.MultiReader(bytes.NewReader(half), brokenReader{})), nil
	}
	if err := a.connect(); err != nil {
		return nil, err
	}
	return a.fakeSource.Snapshot(ctx, shard)
}

func (a *restartingSource) connect() error {
	if time.Now().Before(a.upAt) {
		return errors.New("connection refused")
	}
	return nil
}

func (a *restartingSource) Cut(ctx context.Context) (metadata.Cut, error) {
	a.upAt = time.Now().Add(time.Minute) // a second restart
	return a.fakeSource.Cut(ctx)
}

func (a *restartingSource) Log(ctx context.Context, shard uint32, from, to uint64) (io.ReadCloser, error) {
	if err := a.connect(); err != nil {
		return nil, err
	}
	return a.fakeSource.Log(ctx, shard, from, to)
}

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }

// TestBackupSurvivesClusterRestart checks that a backup retries until the nodes are back.
func TestBackupSurvivesClusterRestart(t *testing.T) {
	from := &restartingSource{fakeSource: newSource(t)}
	synctest.Test(t, func(t *testing.T) {
		b := &buckettest.Memory{}
		if _, err := backup.Take(t.Context(), from, b, optionsWithBackoff()); err != nil || !hasCompleteBackup(t, b) {
			t.Error(err)
		}
		if from.stoppedAt.IsZero() {
			t.Error("no stream was broken")
		}
	})
}
