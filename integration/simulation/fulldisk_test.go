package simulation

import (
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/node"
)

// TestReplicaLeavesAFullDisk: a node's disk fills up just as the node removes a replica. The node goes on, and the copies are gone once there is room.
func TestReplicaLeavesAFullDisk(t *testing.T) {
	simulated(t, func(t *testing.T) {
		r := newRegion(t, 4, 2)
		n := r.Members[1]
		fill := sync.OnceFunc(func() { n.disk.full.Store(true) })
		n.disk.FS = errorfs.Wrap(n.disk.FS, errorfs.InjectorFunc(func(errorfs.Op) error {
			if strings.Contains(n.said.String(), "its copy is removed") {
				fill()
			}
			return nil
		}))
		r.start()
		r.call(http.MethodPost, cluster.NodePath(n.addr(clientPort), "/drain"), nil, nil)
		r.await("the disk is full", n.disk.full.Load)
		time.Sleep(5 * time.Second)
		if _, err := n.Command("PING"); err != nil {
			t.Fatalf("the node has ended: %v", err)
		}
		n.disk.free()
		for _, shard := range []uint32{1, 2} {
			r.await("the folder is gone", func() bool {
				_, err := n.disk.files.Stat(filepath.Join(n.dir, "0", node.ShardFolder(shard)))
				return errors.Is(err, fs.ErrNotExist)
			})
		}
	})
}
