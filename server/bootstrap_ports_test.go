package server

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// cancelOnText is a log destination that cancels a context at the first line with a text.
type cancelOnText struct {
	text   string
	cancel context.CancelFunc
}

func (w cancelOnText) Write(line []byte) (int, error) {
	if strings.Contains(string(line), w.text) {
		w.cancel()
	}
	return len(line), nil
}

// sharedHostConfig configures a node that has a cluster-port, and expects a second node on its own host.
func sharedHostConfig(t *testing.T, host string) *config.Config {
	own, other := servertest.FreePort(t), servertest.FreePort(t)
	args := fmt.Sprintf("--bind 127.0.0.1 --admin-port -1 --port %d --cluster-port %d --cluster-secret s --cluster-expect 2 --cluster-join %[4]s:%[1]d,%[4]s:%[3]d",
		own, servertest.FreePort(t), other, host)
	c, _, err := config.Load(config.Options{Version: node.Version, Args: append(strings.Fields(args), "--dir", t.TempDir())})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestBootstrapWarnsIfClusterPortHidesTheOtherNodes checks that a node that waits for its peers to bootstrap a cluster logs a warning if
// a custom cluster-port prevents it from finding them.
func TestBootstrapWarnsIfClusterPortHidesTheOtherNodes(t *testing.T) {
	t.Parallel()
	c := sharedHostConfig(t, "localhost")
	ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
	defer cancel()
	log := slog.New(slog.NewTextHandler(cancelOnText{"must not set cluster-port", cancel}, nil))
	if _, err := StartWith(ctx, c, log, Options{}); err == nil || ctx.Err() != context.Canceled {
		t.Errorf("the start ended with %v, before any warning", err)
	}
}

func TestBootstrapFailsIfItCanOnlyFindItself(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
	defer cancel()
	const want = "Leave cluster-port unset"
	if _, err := StartWith(ctx, sharedHostConfig(t, "127.0.0.1"), slog.New(slog.DiscardHandler), Options{}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("the start ended with %v, want an error with %q", err, want)
	}
}
