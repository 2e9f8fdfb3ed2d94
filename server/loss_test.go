package server

import (
	"bytes"
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// TestPowerLossWarningOfSingleNode checks that after a power loss with appendfsync everysec, a single node warns once that the last
// second of writes may be missing, without mentioning votes.
func TestPowerLossWarningOfSingleNode(t *testing.T) {
	dir, copied := t.TempDir(), filepath.Join(t.TempDir(), "d")
	ts := start(t, "dir "+dir, "appendfsync everysec")
	ts.dial().Must("SET a 1", "+OK\r\n")
	if err := crashtest.CopyFolder(copied, dir); err != nil {
		t.Fatal(err)
	}
	log, err := aof.Open(aof.Options{Dir: filepath.Join(copied, "log"), Policy: aof.EverySec, SegmentSize: 4 << 20, BootID: "the next"})
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}

	c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", copied, "--appendfsync", "everysec", "--maxmemory", "256mb"}})
	if err != nil {
		t.Fatal(err)
	}
	var logged bytes.Buffer
	n, err := node.OpenWith(context.Background(), c, slog.New(slog.NewTextHandler(&logged, nil)), func(err error) { t.Error(err) }, node.Options{})
	if err != nil {
		t.Fatal(err)
	}
	err = n.Close(context.Background(), false)
	if s := logged.String(); err != nil || strings.Count(s, "last second") != 1 || strings.Contains(s, "votes") {
		t.Errorf("got the error %v and the log:\n%s", err, s)
	}
}
