package simulation

import (
	"bytes"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/integration/history"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/datadir"
)

// A node's disk fills up just as the node removes a replica. The node keeps running, and deletes the replica's files once
// there is space.
func TestReplicaLeavesAFullDisk(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 4, 2)
		n := r.Members[1]
		fill := sync.OnceFunc(func() { n.disk.full.Store(true) })
		n.disk.FS = errorfs.Wrap(n.disk.FS, errorfs.InjectorFunc(func(errorfs.Op) error {
			if strings.Contains(n.output.String(), "deleting its copy") {
				fill()
			}
			return nil
		}))
		r.start()
		r.call(http.MethodPost, admin.NodePath(n.addr(clientPort), "/drain"), nil, nil)
		r.await("the disk is full", n.disk.full.Load)
		time.Sleep(5 * time.Second)
		if _, err := n.Command("PING"); err != nil {
			t.Fatalf("the node has exited: %v", err)
		}
		n.disk.free()
		for _, shard := range []uint32{1, 2} {
			r.await("the directory is removed", func() bool {
				_, err := n.disk.files.Stat(filepath.Join(n.dir, "0", datadir.ShardName(shard)))
				return errors.Is(err, fs.ErrNotExist)
			})
		}
	})
}

// Without a reserve, the node exits. It restarts with all its data once there is space.
func TestNoSpaceToRecordACheckpoint(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 1, 1)
		n, undo := r.Members[0], make(chan func(), 1)
		var armed atomic.Bool
		n.disk.FS = errorfs.Wrap(n.disk.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpCreate && strings.Contains(op.Path, "marker.checkpoint") && armed.CompareAndSwap(true, false) {
				_, free := fullDisk(r.Cluster, history.Step{Nodes: []int{0}}, nil)
				undo <- free
			}
			return nil
		}))
		r.start()
		r.expect("OK", "SET", "key", "value")
		armed.Store(true)
		_, _ = n.Command("SAVE") // the node may exit before it replies
		r.await("the node has exited", n.process.outOfSpace.Load)
		(<-undo)()
		r.start()
		r.expect("value", "GET", "key")
	})
}

// The disk of a deposed leader fills up just after it has truncated its log. Without a reserve, it exits. It catches up
// once there is space.
func TestNoSpaceToReplaceEntries(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		deposed, other, step, undo := r.Members[0], r.Members[1], history.Step{Nodes: []int{0, 1, 2}}, make(chan func(), 1)
		var armed, truncated atomic.Bool
		deposed.disk.FS = errorfs.Wrap(deposed.disk.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			switch {
			case op.Kind != errorfs.OpFileWriteAt || !armed.Load():
			case bytes.Contains(debug.Stack(), []byte("(*ShardLog).truncate")):
				truncated.Store(true)
			case truncated.Load() && armed.CompareAndSwap(true, false):
				_, free := fullDisk(r.Cluster, step, nil)
				undo <- free
			}
			return nil
		}))
		r.start()
		r.expect("OK", "SET", "key", "acknowledged")
		if !deposed.IsLeader() {
			t.Fatal("the first node does not lead")
		}
		_, heal := isolate(r.Cluster, step, nil)
		if _, err := deposed.Command("SET", "key", "not acknowledged"); err == nil {
			t.Fatal("an isolated leader has acknowledged a write")
		}
		r.await("the others accept writes", func() bool {
			_, err := other.Command("SET", "other", "value")
			return err == nil
		})
		armed.Store(true)
		heal()
		r.await("the node has exited", deposed.process.outOfSpace.Load)
		(<-undo)()
		r.start()
		check(t, awaitSameData(r.Members))
		r.expect("acknowledged", "GET", "key")
	})
}

// While a follower rejects entries for lack of space, the leader must not step back to entries that the follower has
// truncated.
func TestFollowerWithTruncatedLogCatchesUpAfterAFullDisk(t *testing.T) {
	long.Test(t, "waits for a compaction and for Raft's backoff")
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		for range 20 {
			r.mustDo("INCR", "n")
		}
		check(t, awaitSameData(r.Members))
		follower := r.Members[(r.leader().index+1)%3]
		r.on(follower, "COMPACT")
		r.await("the compaction ends", func() bool { return follower.info("larder_compact_in_progress") == "0" })
		follower.disk.full.Store(true)
		for range 40 {
			r.mustDo("APPEND", "text", string(make([]byte, 8<<10)))
			time.Sleep(100 * time.Millisecond)
		}
		follower.disk.free()
		check(t, awaitSameData(r.Members))
	})
}
