package integration

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/datadir"
)

// TestRecoverRecreatesShardThatHasMovedAway recovers a node that has deleted its replica of the only shard, but has kept
// that replica's term and vote. The shard must start empty and accept writes.
func TestRecoverRecreatesShardThatHasMovedAway(t *testing.T) {
	t.Parallel()
	survivor := newMember(t, nil, "--replicas", "1")
	survivor.Start()
	mustSet(t, survivor, "k", "old")
	store := filepath.Join(survivor.Dir, datadir.ShardName(1))
	if _, err := os.Stat(store); err != nil {
		t.Fatal(err)
	}
	lost := newMember(t, survivor, "--replicas", "1")
	lost.Start()
	awaitSettled(t, survivor, 1)
	mustClusterCLI(t, survivor, "move-shard", "--shard", "1", "--from", survivor.Addr(), "--to", lost.Addr())
	eventually(t, "the replica is deleted", func() bool {
		_, err := os.Stat(store)
		return errors.Is(err, fs.ErrNotExist)
	})
	lost.Kill()
	survivor.Kill()

	args := []string{"cluster", "recover", "--clone", "--dir", survivor.Dir, "--accept-data-loss"}
	if out, err := runTool(larderProgram, args...); err == nil || !strings.Contains(out, "pass --drop-missing-shards") {
		t.Fatalf("recover: got %v and %q, want an error that asks for --drop-missing-shards", err, out)
	}
	mustRunLarder(t, append(args, "--drop-missing-shards")...)
	survivor.Start()
	awaitSettled(t, survivor, 1)
	if n, err := newClient(t, survivor).DBSize(t.Context()).Result(); n != 0 || err != nil {
		t.Fatalf("DBSIZE = %d, %v; want 0", n, err)
	}
	mustSet(t, survivor, "k", "new")
	survivor.Kill()
	survivor.Start()
	wantValue(t, survivor, "k", "new")
}
