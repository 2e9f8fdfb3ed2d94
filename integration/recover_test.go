package integration

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/node"
)

// TestRecoverRecreatesShardThatHasMovedAway recovers a node that has deleted its replica of the only shard, but has kept
// that replica's term and vote. The shard must start empty and accept writes.
func TestRecoverRecreatesShardThatHasMovedAway(t *testing.T) {
	t.Parallel()
	survivor := newMember(t, nil, "--replicas", "1")
	survivor.start()
	tell(t, survivor, "k", "old")
	store := filepath.Join(survivor.dir, node.ShardFolder(1))
	if _, err := os.Stat(store); err != nil {
		t.Fatal(err)
	}
	lost := newMember(t, survivor, "--replicas", "1")
	lost.start()
	settle(t, survivor, 1)
	mustCluster(t, survivor, "move-shard", "--shard", "1", "--from", survivor.addr(), "--to", lost.addr())
	eventually(t, "the replica is deleted", func() bool {
		_, err := os.Stat(store)
		return errors.Is(err, fs.ErrNotExist)
	})
	lost.kill()
	survivor.kill()

	args := []string{"cluster", "recover", "--dir", survivor.dir, "--accept-data-loss"}
	if out, err := runTool(t, nil, larderProgram, args...); err == nil || !strings.Contains(out, "pass --drop-missing-shards") {
		t.Fatalf("recover without --drop-missing-shards: %v\n%s", err, out)
	}
	if out, err := runTool(t, nil, larderProgram, append(args, "--drop-missing-shards")...); err != nil {
		t.Fatalf("recover: %v\n%s", err, out)
	}
	survivor.restart()
	settle(t, survivor, 1)
	if n, err := clientOf(t, survivor).DBSize(t.Context()).Result(); n != 0 || err != nil {
		t.Fatalf("DBSIZE = %d, %v; want 0", n, err)
	}
	tell(t, survivor, "k", "new")
	survivor.kill()
	survivor.restart()
	knows(t, survivor, "k", "new")
}
