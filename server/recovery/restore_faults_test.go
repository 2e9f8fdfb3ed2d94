package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
)

// logged is a cluster with two backups and a log of several stretches, and small steps between checkpoints.
func logged(t *testing.T, bucket backup.Bucket) *lived {
	t.Helper()
	before := backup.CheckpointLogBytes
	backup.CheckpointLogBytes = 3000
	t.Cleanup(func() { backup.CheckpointLogBytes = before })
	l := live(t, bucket, 1)
	s := l.shards[1]
	for part := range 4 {
		from := uint64(len(s.log)) + 1
		for i := range 20 {
			s.clock++
			l.do(s, words("RPUSH", fmt.Sprint("list", i%3), strings.Repeat("x", 50)), words("INCR", "n"))
		}
		l.archive(1, from, uint64(len(s.log)))
		if part%2 == 0 {
			l.back()
		}
	}
	return l
}

// TestRestoreGoesOnInItsLog interrupts a restore at every operation of the bucket, by a bucket that is away from then on and by a
// crash. Another run ends it.
func TestRestoreGoesOnInItsLog(t *testing.T) {
	long.Costly(t, "repeats a restore for each of many interruptions")
	b := &buckettest.Memory{}
	l := logged(t, b)
	objects, want := b.Objects(), digestOf(t, l.shards[1].Engine)
	target := backup.Target{At: time.UnixMilli(l.shards[1].clock)}
	begun := 0
	for n := 0; ; n += long.Or(1, 2) {
		whole, left := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "data")
		fired := false
		away := buckettest.Of(objects)
		away.Fault = func(at int, _ string) buckettest.Fault {
			if at < n {
				return buckettest.None
			}
			if _, err := os.Stat(whole); err == nil && !fired { // what a crash at this moment leaves
				if err := crashtest.CopyFolder(left, whole); err != nil {
					t.Error(err)
				}
			}
			fired = true
			return buckettest.Fails
		}
		err := restoreFrom(t, away, whole, target)
		if !fired {
			must(t, err)
			break
		}
		if !errors.Is(err, buckettest.ErrFault) {
			t.Fatalf("the bucket is away from operation %d on: %v", n, err)
		}
		for _, dir := range []string{whole, left} {
			if id, known, err := datadir.LoadIdentity(dir); err != nil || known && id.Restoring == "" {
				t.Fatalf("interrupted at operation %d, it passes for whole: %v", n, err)
			} else if known {
				begun++
			}
			must(t, restoreFrom(t, buckettest.Of(objects), dir, target))
			if got := digestOf(t, restoredShard(t, dir, 1)); got != want {
				t.Fatalf("interrupted at operation %d: the digest is %s instead of %s", n, got, want)
			}
		}
	}
	if begun < long.Or(4, 2) {
		t.Errorf("only %d restores had begun", begun)
	}
}

// told is called for each line that a restore writes, which it does when it is done with a shard.
type told func()

func (f told) Write(b []byte) (int, error) {
	f()
	return len(b), nil
}

// TestRestoreGoesOnInItsLastSteps interrupts a restore when it has adopted one shard, or all, and when all is done but node.json. Until another
// run has ended it, no server starts on the folder.
func TestRestoreGoesOnInItsLastSteps(t *testing.T) {
	b := &buckettest.Memory{}
	l := live(t, b, 2)
	want := map[uint32]string{}
	for shard, s := range l.shards {
		for i := range 50 { // each shard refuses what is the other's
			l.do(s, words("SET", fmt.Sprint("k", i), "v"))
		}
		want[shard] = digestOf(t, s.Engine)
	}
	l.back()
	for stop := long.Or(1, 2); stop <= 3; stop++ {
		crashed, ended := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "data")
		ctx, end := context.WithCancel(t.Context())
		done := 0
		err := restoreTold(ctx, t, b, ended, backup.Target{}, told(func() {
			if done++; done == min(stop, 2) {
				must(t, crashtest.CopyFolder(crashed, ended))
			}
			if done == stop {
				end()
			}
		}))
		end()
		if stop == 3 { // only the last content of node.json is missing
			must(t, err)
			begun, err := os.ReadFile(filepath.Join(crashed, "node.json"))
			must(t, err)
			must(t, os.WriteFile(filepath.Join(ended, "node.json"), begun, 0o600))
		} else if !errors.Is(err, context.Canceled) {
			t.Fatalf("ended after %d shards: %v", stop, err)
		}
		for _, dir := range []string{crashed, ended} {
			if err := opens(t, dir); err == nil || !strings.Contains(err.Error(), "run larder restore again") {
				t.Fatalf("interrupted after %d shards, a server would start: %v", stop, err)
			}
			must(t, restoreFrom(t, b, dir, backup.Target{}))
			if err := opens(t, dir); err != nil {
				t.Errorf("no server starts after the restore: %v", err)
			}
			for shard, want := range want {
				if got := digestOf(t, restoredShard(t, dir, shard)); got != want {
					t.Errorf("interrupted after %d shards: the digest of shard %d is %s instead of %s", stop, shard, got, want)
				}
			}
		}
	}
}

// opens returns nil if a server can open the folder.
func opens(t *testing.T, dir string) error {
	t.Helper()
	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--cluster-enabled", "yes", "--log-segment-size", "4mb"}})
	must(t, err)
	n, err := node.OpenWith(t.Context(), c, slog.New(slog.DiscardHandler), func(err error) { t.Error(err) }, node.Options{})
	if err != nil {
		return err
	}
	return n.Close(t.Context(), false)
}

// filling is a restore of a shard onto any disk.
type filling struct {
	plan *backup.Plan
	want string // the digest
}

// newFilling has a backup's state to install, and a log to apply.
func newFilling(t *testing.T) *filling {
	t.Helper()
	b := &buckettest.Memory{}
	l := logged(t, b)
	location, err := backup.Open(t.Context(), b)
	must(t, err)
	h, err := location.History(t.Context(), "", "")
	must(t, err)
	p, err := h.Plan(t.Context(), backup.Target{Backup: h.Backups[0].Name, At: time.UnixMilli(l.shards[1].clock)})
	must(t, err)
	return &filling{plan: p, want: digestOf(t, l.shards[1].Engine)}
}

// on fills the shard on a disk, and returns the digest of what is there then.
func (f *filling) on(t *testing.T, fs vfs.FS) (sum string, err error) {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	e, err := engine.Open(engine.Options{Store: store.Options{FS: fs, Dir: "db", Logger: quiet}, Random: node.RandomID, Reserve: 8 << 30, Logger: quiet})
	if err != nil {
		return "", err
	}
	r := &restoreJob{plan: f.plan, id: datadir.Identity{Goal: &f.plan.Goal}}
	if err = r.loadShard(t.Context(), e, &f.plan.Shards[0]); err == nil {
		sum, err = sumOf(e)
	}
	return sum, errors.Join(err, e.Close())
}

// TestErrorInALog has every file operation fail in turn while a backup's state is installed and the log applied. Another run ends it.
func TestErrorInALog(t *testing.T) {
	f := newFilling(t)
	ended := 0
	for n := 0; ; n += long.Or(long.RaceFactor, 9) {
		disk := vfs.NewCrashableMem()
		fs, failed := crashtest.FailAt(disk, n)
		got, err := f.on(t, fs)
		if err == nil && got != f.want {
			t.Fatalf("%s: the digest is %s instead of %s", failed(), got, f.want)
		}
		if failed() == "" {
			must(t, err)
			break
		}
		if err == nil {
			continue
		}
		ended++
		if got, err := f.on(t, crashtest.Left(disk, crashtest.Kept[n%len(crashtest.Kept)], 1, uint64(n))); err != nil || got != f.want {
			t.Fatalf("after %s another run ends with %v, the digest %s instead of %s", failed(), err, got, f.want)
		}
	}
	if ended < long.Or(20/long.RaceFactor, 4) {
		t.Errorf("only %d errors ended the restore", ended)
	}
}

// TestCrashInALog stops the machine at every file operation while a backup's state is installed and the log applied.
func TestCrashInALog(t *testing.T) {
	f := newFilling(t)
	fill := func(fs vfs.FS) string {
		t.Helper()
		sum, err := f.on(t, fs)
		must(t, err)
		return sum
	}
	done := false
	fs, crashes := crashtest.Watch(vfs.NewCrashableMem(), func() bool { return done })
	if got := fill(fs); got != f.want {
		t.Fatalf("the digest is %s instead of %s", got, f.want)
	}
	done = true
	all := crashes.All()
	if len(all) < 20 {
		t.Errorf("only %d crashes", len(all))
	}
	for i := 0; i < len(all); i += max(3, long.Shrink(long.Or(long.RaceFactor, 13), 41)) { // a sample of the operations, and of what was not synced
		c := all[i]
		if got := fill(c.FS); got != f.want {
			t.Fatalf("%s: the digest is %s instead of %s", c.What, got, f.want)
		}
	}
}

// TestProve compares a backup with the one before and the log, and tells any difference.
func TestProve(t *testing.T) {
	b := &buckettest.Memory{}
	logged(t, b)
	prove := func(objects map[string][]byte) (entries uint64, err error) {
		t.Helper()
		dir, ctx := t.TempDir(), context.Background()
		location, err := backup.Open(ctx, buckettest.Of(objects))
		must(t, err)
		h, err := location.History(ctx, "", "")
		must(t, err)
		err = Prove(ctx, dir, h, slog.New(slog.DiscardHandler), func(_ uint32, n uint64) { entries += n })
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("%v is left", left)
		}
		return entries, err
	}
	if n, err := prove(b.Objects()); err != nil || n != 40 {
		t.Fatalf("%d entries, %v", n, err)
	}
	objects := b.Objects()
	maps.DeleteFunc(objects, func(name string, _ []byte) bool {
		return strings.Contains(name, "/log/") && strings.Contains(name, "0021-")
	})
	if _, err := prove(objects); !errors.Is(err, backup.ErrUnproven) || !strings.Contains(err.Error(), "gap after entry") {
		t.Errorf("with a hole: %v", err)
	}
	// Another entry in the place of one that was applied: as if a replica had gone its own way.
	other := &buckettest.Memory{}
	l2 := logged(t, other)
	l2.shards[1].log[30].Data = l2.shards[1].log[29].Data
	changed := other.Objects()
	maps.DeleteFunc(changed, func(name string, _ []byte) bool { return strings.Contains(name, "/log/") })
	l2.bucket = buckettest.Of(changed)
	l2.archive(1, 1, uint64(len(l2.shards[1].log)))
	if _, err := prove(l2.bucket.(*buckettest.Memory).Objects()); !errors.Is(err, ErrDiffers) {
		t.Errorf("with another entry: %v", err)
	}
}
