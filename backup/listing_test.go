package backup_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// countingBucket counts the names that callers take from listings, and the objects that they read.
type countingBucket struct {
	backup.Bucket
	names, reads atomic.Int64
}

func (b *countingBucket) Get(ctx context.Context, name string) ([]byte, error) {
	b.reads.Add(1)
	return b.Bucket.Get(ctx, name)
}

func (b *countingBucket) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	return func(yield func(backup.Object, error) bool) {
		b.Bucket.List(ctx, prefix, after)(func(o backup.Object, err error) bool {
			b.names.Add(1)
			return yield(o, err)
		})
	}
}

// completeRestorePoint stores a complete restore point at the end of the logs, with the given users.
func (p *archiveFixture) completeRestorePoint(users ...string) backup.RestorePoint {
	p.t.Helper()
	m := backup.RestorePoint{Time: p.now.UnixMilli(), Shards: map[uint32]backup.Position{}}
	for shard, log := range p.logs {
		m.Shards[shard] = backup.Position{Index: uint64(len(log)), Term: log[len(log)-1].term}
	}
	var lines [][]byte
	for _, user := range users {
		lines = append(lines, []byte(user))
	}
	p.must(p.location.PutCompleteWithUsers(p.t.Context(), p.cluster(), m, lines))
	return m
}

// step writes entries, archives them as one chunk per shard, and stores a restore point.
func (p *archiveFixture) step(entries int, users ...string) backup.RestorePoint {
	p.t.Helper()
	p.write(entries, 1)
	for shard := range p.logs {
		p.archive(shard, true)
	}
	return p.completeRestorePoint(users...)
}

// TestListingsDoNotGrowWithTheHistory checks that operations that need only a few log chunks list only a small part of the bucket.
func TestListingsDoNotGrowWithTheHistory(t *testing.T) {
	const steps = 100
	ctx, p := t.Context(), newArchiveFixture(t)
	p.featureLevel = engine.FeatureLevel
	var points []backup.RestorePoint
	for i := range steps {
		points = append(points, p.step(100))
		if i == 1 || i == steps/2 || i == steps-3 {
			p.takeBackup(uint64(i))
		}
	}
	bucket := &countingBucket{Bucket: p.bucket}
	location, err := backup.OpenWithoutBackoff(ctx, bucket)
	p.must(err)
	fullHistory, err := location.History(ctx, "", "")
	p.must(err)
	middle := points[steps/2+1]
	at := time.UnixMilli(middle.Time)
	restore := func(target backup.Target) error {
		h, err := location.Catalog(ctx, "", "")
		p.must(err)
		got, err := h.Plan(ctx, target)
		p.must(err)
		want, err := fullHistory.Plan(ctx, target)
		for i := range want.Shards {
			if g, w := got.Shards[i], want.Shards[i]; !reflect.DeepEqual(g.Log, w.Log) || g.Cut != w.Cut || g.Newest != w.Newest || g.Clock != w.Clock {
				t.Errorf("%s: planned %+v, and with the whole log %+v", target, g, w)
			}
		}
		return err
	}
	for name, operation := range map[string]func() error{
		"status":             func() error { _, err := location.List(ctx, ""); return err },
		"restore the newest": func() error { return restore(backup.Target{}) },
		"restore to a time":  func() error { return restore(backup.Target{At: at}) },
		"a new leader":       func() error { _, err := location.LogSince(ctx, p.cluster(), 1, (steps-2)*100); return err },
		"diff": func() error {
			h, err := location.Catalog(ctx, "", "")
			p.must(err)
			d, err := h.Diff(ctx, time.UnixMilli(points[steps-2].Time), nil)
			if want := (backup.LogEnd{Shard: 1, Index: steps * 100, Clock: p.now.UnixMilli()}); err == nil && (len(d.Gaps) > 0 || d.Ends[0] != want) {
				t.Errorf("the diff is %+v, want the end %+v", d, want)
			}
			return err
		},
		"a delayed standby": func() error {
			before := points[steps/2]
			follower := backup.Follower{Location: location, Cluster: p.cluster()}
			found, err := follower.Search(ctx, backup.Search{After: before.Time, Until: middle.Time, Positions: before.Shards})
			if found.Reachable != middle.Time {
				t.Errorf("found %+v, want the restore point at %d", found, middle.Time)
			}
			return err
		},
		"prune": func() error {
			_, err := location.Prune(ctx, backup.PruneOptions{Cluster: p.cluster(), Now: p.now, Keep: p.now.Sub(time.UnixMilli(points[3].Time)), DryRun: true})
			return err
		},
		"hourly pruning of restore points": func() error {
			return location.PruneCompleteSince(ctx, p.cluster(), p.now.Add(-time.Hour), p.now, time.Time{})
		},
	} {
		bucket.names.Store(0)
		p.must(operation())
		if got := bucket.names.Load(); got > steps/2 {
			t.Errorf("%s lists %d of %d objects", name, got, len(p.bucket.Objects()))
		}
	}

	h, err := location.Catalog(ctx, "", "")
	p.must(err)
	plan, err := h.Plan(ctx, backup.Target{At: at})
	p.must(err)
	for e, err := range plan.Beyond(ctx, &plan.Shards[0], steps*100-1) {
		if p.must(err); e.Index == steps*100 {
			return
		}
	}
	t.Error("Beyond did not list the entries after the target")
}

// TestStandbyFindsNewestReachableRestorePoint removes each object in turn, as if it had not been replicated yet. The search must find
// the newest restore point that does not need it.
func TestStandbyFindsNewestReachableRestorePoint(t *testing.T) {
	p := newArchiveFixture(t)
	var points []backup.RestorePoint
	for range 7 {
		points = append(points, p.step(2))
	}
	for name := range p.bucket.Objects() {
		want, objects := len(points)-1, p.bucket.Objects()
		delete(objects, name)
		var first int
		if _, err := fmt.Sscanf(name[strings.LastIndex(name, "/")+1:], "%d-", &first); err == nil && strings.Contains(name, "/log/") && first > 1 {
			want = first/2 - 1
		} else if strings.Contains(name, time.UnixMilli(points[want].Time).UTC().Format("standby/20060102T150405")) {
			want--
		}
		location, err := backup.OpenWithoutBackoff(t.Context(), buckettest.Of(objects))
		p.must(err)
		// The node leads shard 1. Shard 2 is unknown to the standby, so its log is needed from the beginning.
		search := backup.Search{After: points[0].Time - 1, Until: p.now.UnixMilli(), Positions: map[uint32]backup.Position{1: points[0].Shards[1]}, LastShard: 1}
		wantTime := points[want].Time
		if strings.Contains(name, "shard-2/") && first == 1 {
			wantTime = 0
		}
		found, err := (&backup.Follower{Location: location, Cluster: p.cluster()}).Search(t.Context(), search)
		if err != nil || found.Reachable != wantTime || errors.Is(found.Missing, backup.ErrLogBranch) || (found.Missing == nil) != (found.Newest == wantTime) {
			t.Errorf("without %s: %+v, %v; want the restore point at %d", name, found, err, wantTime)
		}
	}
}

// TestRestoreUsesUsersOfLastRestorePoint checks that a restore gets the users of the last restore point before its target.
func TestRestoreUsesUsersOfLastRestorePoint(t *testing.T) {
	p := newArchiveFixture(t)
	p.step(1)
	name := p.takeBackup(1)
	first := p.step(1, "a on", "b \xff")
	p.step(1, "a off")
	h, err := p.location.Catalog(t.Context(), "", "")
	p.must(err)
	for target, want := range map[backup.Target]string{
		{}: `["a off"] true`, {At: time.UnixMilli(first.Time + 1)}: `["a on" "b \xff"] true`, {Backup: name}: "[] false",
	} {
		plan, err := h.Plan(t.Context(), target)
		p.must(err)
		users, found, err := plan.Users(t.Context())
		if got := fmt.Sprintf("%q %t", users, found); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", target, got, err, want)
		}
	}
}
