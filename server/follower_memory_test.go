package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// TestFollowersCheckpointUnderLoad checks that every node's dirty data stays bounded under continuous writes. A follower applies entries
// without a pause, so its checkpoints rarely get the engine's lock unless it yields to them.
func TestFollowersCheckpointUnderLoad(t *testing.T) {
	long.Test(t, "writes 400,000 keys to three nodes")
	const maxDirtyBytes = 32 << 20 // the fronts have about 10 MiB
	nodes := startThree(t, "maxmemory 16mb", "appendfsync everysec")
	var clients []*servertest.Client
	for _, ts := range nodes {
		clients = append(clients, ts.dial())
	}
	for batch := range long.Or(800, 200) {
		args := []string{"MSET"}
		for i := range 500 {
			args = append(args, fmt.Sprintf("{%d}%d", batch, i), strings.Repeat("v", 150))
		}
		servertest.Eventually(t, "a leader accepts the write", func() bool {
			return slices.ContainsFunc(clients, func(c *servertest.Client) bool { return c.Do(args...) == "+OK\r\n" })
		})
		for i, ts := range nodes {
			if dirty := ts.host.Node.Local()[0].Engine.Keys().Stats().DirtyBytes; dirty > maxDirtyBytes {
				t.Fatalf("node %d has %d bytes that await a checkpoint, want at most %d", i, dirty, maxDirtyBytes)
			}
		}
	}
}
