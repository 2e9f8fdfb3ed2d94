package server

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// TestStopAbortsASlowCheckpoint checks that a server whose disk is too slow for the final checkpoint stops without it and without an
// error, and recovers all writes from the log.
func TestStopAbortsASlowCheckpoint(t *testing.T) {
	long.Test(t, "waits until a stop gives up its checkpoint")
	const keys = 4000
	dir := t.TempDir()
	var slow atomic.Bool
	files := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && op.Kind == errorfs.OpFileWrite && strings.HasSuffix(op.Path, ".val") {
			time.Sleep(100 * time.Millisecond) // the whole checkpoint would take 12 s
		}
		return nil
	}))
	run := func() *testServer {
		c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--port", "0", "--unixsocket", filepath.Join(dir, "s"),
			"--appendfsync", "no"}})
		if err != nil {
			t.Fatal(err)
		}
		srv, err := StartWith(context.Background(), c, slog.New(slog.DiscardHandler), Options{OneOfMany: true, Files: files})
		if err != nil {
			t.Fatal(err)
		}
		return &testServer{Server: srv, t: t, path: c.Load().UnixSocket}
	}
	ts := run()
	client := ts.dial()
	for i := range keys {
		value := make([]byte, 1000)
		_, _ = rand.Read(value) // it never fails
		client.Must(fmt.Sprintf("SET k%d %x", i, value), "+OK\r\n")
	}
	slow.Store(true)
	ts.end(true)
	slow.Store(false)
	ts = run()
	defer ts.end(false)
	client = ts.dial()
	client.Must("DBSIZE", fmt.Sprintf(":%d\r\n", keys))
	if index := infoOf(client, "larder_checkpoint_index"); index >= keys {
		t.Errorf("the stop waited for a checkpoint at index %d", index)
	}
}
