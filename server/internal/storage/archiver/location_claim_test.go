package archiver

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
)

// claimingNode is the part of a Node that claims need.
type claimingNode struct {
	Node
	now *time.Time
}

func (claimingNode) ID() string              { return "node" }
func (claimingNode) ClusterID() string       { return testCluster }
func (claimingNode) Origin() metadata.Origin { return metadata.Origin{} }
func (claimingNode) View() *metadata.View    { return nil }
func (claimingNode) NewToken() string        { return rand.Text() }
func (n claimingNode) Now() time.Time        { return *n.now }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A snapshot of a volume looks like the volume after a power failure, until the original renews its claim.
func TestSnapshotLeavesTheClaimToARunningOriginal(t *testing.T) {
	for _, c := range []struct {
		original     string
		first, later error
	}{{"runs", errAwaitsOriginal, backup.ErrOtherWriter}, {"has crashed", errAwaitsOriginal, nil}, {"has stopped", nil, nil}} {
		to, now := t.TempDir(), time.Now()
		bucket, err := OpenBucket(to)
		must(t, err)
		location, err := backup.Create(t.Context(), bucket, nil)
		must(t, err)
		start := func(dir string) (claim func() error) {
			conf, _, err := config.Load(config.Options{Args: []string{"--dir", dir}, Memory: 1 << 30})
			must(t, err)
			s := New(claimingNode{now: &now}, conf, slog.New(slog.DiscardHandler), "")
			return func() error { return s.claim(t.Context(), location, to) }
		}
		dir, snapshotDir := t.TempDir(), filepath.Join(t.TempDir(), "snapshot")
		must(t, start(dir)())
		original := start(dir) // a restart after a crash does not wait
		must(t, original())
		if c.original == "has stopped" {
			new(claims).release(dir)
		}
		must(t, os.CopyFS(snapshotDir, os.DirFS(dir)))
		new(claims).release(snapshotDir) // only the holder can
		snapshot := start(snapshotDir)
		first := snapshot()
		now = now.Add(2 * claimInterval)
		if c.original == "runs" {
			must(t, original())
		}
		if later := snapshot(); !errors.Is(first, c.first) || !errors.Is(later, c.later) {
			t.Errorf("the original %s: got %v and later %v, want %v and %v", c.original, first, later, c.first, c.later)
		}
	}
}
