package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
)

func TestBucketsConform(t *testing.T) {
	t.Run("memory", func(t *testing.T) { buckettest.Conforms(t, &buckettest.Memory{}) })
	t.Run("folder", func(t *testing.T) { buckettest.Conforms(t, backup.OpenFolder(vfs.Default, t.TempDir()+"/not/there")) })
}

// hasCompleteBackup reports whether the bucket holds a complete backup. It fails the test if a backup is listed as complete but does
// not verify. It decrypts with ourKey.
func hasCompleteBackup(t *testing.T, b backup.Bucket) (complete bool) {
	t.Helper()
	location, err := backup.Open(context.Background(), b)
	if errors.Is(err, backup.ErrNoLocation) {
		return false
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := location.Unlock(ourKey); err != nil {
		t.Fatal(err)
	}
	list, err := location.List(context.Background(), "")
	if err != nil {
		t.Fatal(err)
	}
	for _, found := range list {
		if !found.Whole() {
			if !errors.Is(found.Fault, backup.ErrUnfinished) {
				t.Errorf("an interrupted backup has the fault %v, want ErrUnfinished", found.Fault)
			}
			continue
		}
		if err := found.Verify(context.Background()); err != nil {
			t.Errorf("a backup listed as complete does not verify: %v", err)
		}
		if n := found.Manifest.Keys(); n != 2*keysPerShard {
			t.Errorf("the backup has an unexpected number of keys: %d", n)
		}
		complete = true
	}
	return complete
}

// TestBackupIsAtomicUnderBucketFaults injects a transient or permanent fault at each bucket operation. A transient fault must not fail
// the backup, a successful backup must be complete, and a partial one must not appear complete.
func TestBackupIsAtomicUnderBucketFaults(t *testing.T) {
	t.Run("unencrypted", func(t *testing.T) { faultAtEveryOperation(t, nil) })
	t.Run("encrypted", func(t *testing.T) { faultAtEveryOperation(t, []string{ourPublicKey(t)}) })
}

func faultAtEveryOperation(t *testing.T, encryptTo []string) {
	from := newSource(t)
	for _, fault := range []buckettest.Fault{buckettest.Fails, buckettest.Late, buckettest.Half} {
		for _, faultCount := range []int{1, 1 << 30} {
			for n := long.Or(0, int(fault)); ; n += long.Shrink(long.Or(1, 3), 11) * long.RaceFactor {
				fired := false
				b := &buckettest.Memory{Fault: func(at int, _ string) buckettest.Fault {
					if at < n || at >= n+faultCount {
						return buckettest.None
					}
					fired = true
					return fault
				}}
				o := options()
				o.EncryptTo = encryptTo
				_, err := backup.Take(context.Background(), from, b, o)
				if err != nil && faultCount == 1 {
					t.Errorf("a single fault %d at operation %d failed the backup: %v", fault, n, err)
				}
				if complete := hasCompleteBackup(t, buckettest.Of(b.Objects())); err == nil && !complete {
					t.Errorf("fault %d from operation %d, %d times: Take succeeded, but there is no complete backup", fault, n, faultCount)
				}
				if !fired {
					break
				}
			}
		}
	}
}

// TestBackupToDirectorySurvivesCrash simulates a crash at each file operation, with and without the loss of unsynced data. A partial
// backup must not appear complete, and a finished one must survive.
func TestBackupToDirectorySurvivesCrash(t *testing.T) {
	disk := vfs.NewCrashableMem()
	taken := false
	fs, crashes := crashtest.Watch(disk, func() bool { return taken })
	if _, err := backup.Take(context.Background(), newSource(t), backup.OpenFolder(fs, "place"), options()); err != nil {
		t.Fatal(err)
	}
	taken = true
	if err := fs.MkdirAll("later", 0o750); err != nil { // a crash after the end
		t.Fatal(err)
	}
	ends := 0
	for _, c := range crashes.All() {
		if complete := hasCompleteBackup(t, backup.OpenFolder(c.FS, "place")); c.Before && !complete {
			t.Errorf("%s: the finished backup was lost", c.What)
		}
		if c.Before {
			ends++
		}
	}
	if ends == 0 {
		t.Fatal("no crash was simulated after the backup finished")
	}
}

// TestBackupIsAtomicUnderFileErrors fails each file operation, alone or with all later writes. A single error must not fail the
// backup, a successful backup must be complete, and a partial one must not appear complete.
func TestBackupIsAtomicUnderFileErrors(t *testing.T) {
	from := newSource(t)
	for _, permanent := range []bool{false, true} {
		for n := 0; ; n += long.Shrink(long.Or(1, 3), 13) * long.RaceFactor {
			disk := vfs.NewMem()
			fs, failed := crashtest.FailAt(disk, n)
			if permanent {
				fs = errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
					if failed() == "" || op.Kind.ReadOrWrite() == errorfs.OpIsRead {
						return nil
					}
					return syscall.ENOSPC
				}))
			}
			_, err := backup.Take(context.Background(), from, backup.OpenFolder(fs, "place"), options())
			if failed() == "" {
				if err != nil || n < 20 {
					t.Errorf("after %d operations: %v", n, err)
				}
				break
			}
			if complete := hasCompleteBackup(t, backup.OpenFolder(disk, "place")); err == nil && !complete {
				t.Errorf("%s (permanent: %t): Take succeeded, but there is no complete backup", failed(), permanent)
			}
			if err != nil && !permanent {
				t.Errorf("a single error at %s failed the backup: %v", failed(), err)
			}
		}
	}
}

// TestVerifyNamesDamagedObject truncates, corrupts and deletes each object of a backup in turn, and checks that the error names it.
func TestVerifyNamesDamagedObject(t *testing.T) {
	b := &buckettest.Memory{}
	if _, err := backup.Take(context.Background(), newSource(t), b, options()); err != nil {
		t.Fatal(err)
	}
	damages := map[string]func([]byte) []byte{
		"truncated": func(b []byte) []byte { return b[:len(b)-1] },
		"bit flip":  func(b []byte) []byte { b = bytes.Clone(b); b[len(b)/2] ^= 1; return b },
		"missing":   func([]byte) []byte { return nil },
	}
	for name, data := range b.Objects() {
		for what, damage := range damages {
			objects := b.Objects()
			if objects[name] = damage(data); objects[name] == nil {
				delete(objects, name)
			}
			err := verifyOnlyBackup(buckettest.Of(objects))
			if name == "larder.json" && what == "missing" { // a lifecycle rule deletes it first
				if err != nil {
					t.Errorf("without %s: %v", name, err)
				}
				continue
			}
			unfinished := strings.HasSuffix(name, "manifest.json") && what == "missing"
			if err == nil || !unfinished && !strings.Contains(err.Error(), name[strings.LastIndex(name, "/")+1:]) {
				t.Errorf("%s of %s: %v", what, name, err)
			}
		}
	}
}

// verifyOnlyBackup verifies the bucket's backup. It fails unless there is exactly one.
func verifyOnlyBackup(b backup.Bucket) error {
	location, err := backup.Open(context.Background(), b)
	if err != nil {
		return err
	}
	list, err := location.List(context.Background(), "")
	if err != nil || len(list) != 1 {
		return fmt.Errorf("%d backups: %w", len(list), err)
	}
	return list[0].Verify(context.Background())
}

// TestRestoreSelectsBackup checks the selection by name and by cluster, and that the default is the newest complete backup.
func TestRestoreSelectsBackup(t *testing.T) {
	ctx := context.Background()
	b := &buckettest.Memory{}
	from, o := newSource(t), options()
	var names []string
	for range 2 {
		m, err := backup.Take(ctx, from, b, o)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, m.Name)
	}
	choose := func(objects map[string][]byte, clusterID, name string) (string, error) {
		location, err := backup.Open(ctx, buckettest.Of(objects))
		if err != nil {
			return "", err
		}
		h, err := location.History(ctx, clusterID, name)
		if err != nil {
			return "", err
		}
		p, err := h.Plan(ctx, backup.Target{Backup: name})
		if err != nil {
			return "", err
		}
		return p.Backup.Name, nil
	}
	if got, err := choose(b.Objects(), "", ""); got != names[1] {
		t.Errorf("the newest: %s, %v", got, err)
	}
	if got, err := choose(b.Objects(), "cc", names[0]); got != names[0] {
		t.Errorf("by name: %s, %v", got, err)
	}
	if _, err := choose(b.Objects(), "ab", ""); !errors.Is(err, backup.ErrNoBackup) {
		t.Errorf("another cluster: %v", err)
	}
	objects := b.Objects()
	dir := from.md.ClusterID + "/backups/" + names[1]
	delete(objects, dir+"/shard-2/000000.part")
	if got, err := choose(objects, "", ""); got != names[0] {
		t.Errorf("the newest complete backup: %s, %v", got, err)
	}
	if _, err := choose(objects, "", names[1]); err == nil || !strings.Contains(err.Error(), names[0]+" is complete") {
		t.Errorf("a damaged backup by name: %v", err)
	}
	other := newSource(t)
	other.md.ClusterID = strings.Repeat("d", 40)
	for shard := range other.streams {
		other.streams[shard] = makeSnapshot(t, other.md.ClusterID, shard)
	}
	if _, err := backup.Take(ctx, other, b, o); err != nil {
		t.Fatal(err)
	}
	if _, err := choose(b.Objects(), "", ""); err == nil || !strings.Contains(err.Error(), "--cluster") {
		t.Errorf("two clusters: %v", err)
	}
}

// TestForeignOrNewerLocationIsRefused checks that nothing is written to a location that holds other files or has a newer format.
func TestForeignOrNewerLocationIsRefused(t *testing.T) {
	ctx := context.Background()
	for objects, want := range map[[2]string]error{
		{"thesis.txt", "words"}:             backup.ErrNoLocation,
		{"larder.json", "{"}:                backup.ErrNoLocation,
		{"larder.json", `{"format": 1000}`}: backup.ErrNewer,
	} {
		b := buckettest.Of(map[string][]byte{objects[0]: []byte(objects[1])})
		if _, err := backup.Open(ctx, b); !errors.Is(err, want) {
			t.Errorf("%v: %v", objects, err)
		}
		if _, err := backup.Take(ctx, newSource(t), b, options()); !errors.Is(err, want) || len(b.Objects()) != 1 {
			t.Errorf("%v: %v, %d objects", objects, err, len(b.Objects()))
		}
	}
}

// TestBackupFailsIfSlotsMigrate checks that a migration before or during a backup fails it, and that no objects are left.
func TestBackupFailsIfSlotsMigrate(t *testing.T) {
	for what, change := range map[string]func(int, *metadata.Cluster){
		"a migration is in progress": func(_ int, d *metadata.Cluster) {
			d.Migrations = []metadata.Migration{{ID: 1, From: 1, To: 2, Slots: []metadata.Range{{From: 1, To: 2}}, State: metadata.MigrationCopying}}
		},
		"slots moved during the backup": func(calls int, d *metadata.Cluster) {
			if calls > 0 {
				d.Shards[0].Slots[0].To--
				d.Shards[1].Slots[0].From--
			}
		},
	} {
		from, b := newSource(t), &buckettest.Memory{}
		from.change = change
		if _, err := backup.Take(context.Background(), from, b, options()); !errors.Is(err, backup.ErrMoving) || len(b.Objects()) > 1 {
			t.Errorf("%s: %v, %d objects are left", what, err, len(b.Objects()))
		}
	}
}

// A new shard owns all slots until it is born.
func TestBackupWaitsUntilANewShardIsBorn(t *testing.T) {
	const unbornCalls = 3
	from := newSource(t)
	from.change = func(calls int, d *metadata.Cluster) { d.Shards[1].Born = calls >= unbornCalls }
	if _, err := backup.Take(t.Context(), from, &buckettest.Memory{}, options()); err != nil {
		t.Fatal(err)
	}
	if from.callsAtSnapshot <= unbornCalls {
		t.Errorf("the snapshot was requested after %d reads of the metadata, want more than %d", from.callsAtSnapshot, unbornCalls)
	}
}

// The release that the nodes run must be able to restore a backup that a newer program has taken.
func TestBackupRecordsTheFeatureLevelOfTheNodes(t *testing.T) {
	for _, levels := range [][2]int{{3, 3}, {3, 4}} { // before and after the snapshots
		from := newSource(t)
		from.change = func(calls int, d *metadata.Cluster) {
			d.Nodes[0].FeatureLevel = levels[min(calls, 1)]
			d.Nodes = append(d.Nodes[:1:1], metadata.Node{
				ID: metadata.NodeID(strings.Repeat("b", 40)), Client: "127.0.0.1:3", Peer: "127.0.0.1:4", FeatureLevel: 5, State: metadata.NodeUp,
			})
		}
		m, err := backup.Take(context.Background(), from, &buckettest.Memory{}, options())
		if err != nil {
			t.Fatal(err)
		}
		if m.FeatureLevel != levels[1] {
			t.Errorf("the backup has level %d, want %d", m.FeatureLevel, levels[1])
		}
	}
}

// TestOversizedManifestIsNotStored checks that a manifest larger than MaxObject, which could not be read back, is refused.
func TestOversizedManifestIsNotStored(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	long.Test(t, "encodes a manifest of 64 MB")
	b := &buckettest.Memory{}
	m, err := backup.Take(context.Background(), newSource(t), b, options())
	if err != nil {
		t.Fatal(err)
	}
	m.Name, m.Release = strings.Replace(m.Name, "7f3a", "0000", 1), strings.Repeat("x", backup.MaxObject)
	if err := backup.PutBackup(context.Background(), &buckettest.Memory{}, m); err == nil || !strings.Contains(err.Error(), "manifest has") {
		t.Errorf("want an error about the manifest's size, got %.200v", err)
	}
}

// TestNodesUseDistinctTempFileNames checks that nodes that share a backup directory do not collide on temporary files.
func TestNodesUseDistinctTempFileNames(t *testing.T) {
	dir, next := t.TempDir(), uint64(0)
	seen := map[uint64]bool{}
	for range 3 {
		b, err := backup.At(dir, func() uint64 { next += 1 << 32; return next })
		if err != nil {
			t.Fatal(err)
		}
		seen[b.(*backup.Folder).NextTempNumber()] = true
	}
	if len(seen) != 3 {
		t.Errorf("the first temporary file numbers are %v, want three distinct ones", seen)
	}
}

// statCountingFS counts calls of Stat.
type statCountingFS struct {
	vfs.FS
	n int
}

func (l *statCountingFS) Stat(name string) (vfs.FileInfo, error) {
	l.n++
	return l.FS.Stat(name)
}

// TestDirectoryListingSkipsEarlierFiles checks that a listing does not stat the files before its start key. A log can have hundreds of
// thousands.
func TestDirectoryListingSkipsEarlierFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(dir+"/log/later", fs.ModePerm); err != nil {
		t.Fatal(err)
	}
	for i := range 100 {
		if err := os.WriteFile(fmt.Sprintf("%s/log/%03d", dir, i), nil, fs.ModePerm); err != nil {
			t.Fatal(err)
		}
	}
	l := &statCountingFS{FS: vfs.Default}
	found := 0
	for _, err := range backup.OpenFolder(l, dir).List(context.Background(), "log/", "log/095") {
		if err != nil {
			t.Fatal(err)
		}
		found++
	}
	if found != 4 || l.n > 10 {
		t.Errorf("listed %d objects with %d calls of Stat", found, l.n)
	}
}

func TestProgressCoversAllShards(t *testing.T) {
	var reported []float64
	o := options()
	o.Progress = func(done float64) { reported = append(reported, done) }
	if _, err := backup.Take(t.Context(), newSource(t), &buckettest.Memory{}, o); err != nil {
		t.Fatal(err)
	}
	// Each of the two shards is slightly larger than the interval between reports.
	if len(reported) != 2 || reported[0] < 0.4 || reported[0] > 0.5 || reported[1] < 0.9 || reported[1] > 1 {
		t.Errorf("got the fractions %v, want one a little below 0.5 and one a little below 1", reported)
	}
}
