package raftfsm

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/raftfsm/peer"
)

// TestRaftLoggerSuppressesRepeatedAndExpectedErrors checks that a repeated error is logged once per peer and message,
// and that routine events are not logged.
func TestRaftLoggerSuppressesRepeatedAndExpectedErrors(t *testing.T) {
	var logged bytes.Buffer
	r := newRaftLogger(slog.New(slog.NewTextHandler(&logged, nil)))
	derived := r.With("term", 1)
	for i := range 100 {
		r.Error("failed to heartbeat to", "peer", "a", "error", fmt.Errorf("try %d: %w", i, os.ErrDeadlineExceeded))
		derived.Error("failed to heartbeat to", "peer", "b", "error", io.EOF)
		r.Error("failed to appendEntries to", "peer", raft.Server{ID: "a"}, "error", io.EOF)
		r.Error("failed to appendEntries to", "peer", "c", "error", fmt.Errorf("connect: %w", peer.ErrUnknownService))
		r.Error("failed to decode incoming command", "error", &net.OpError{Op: "read", Err: net.ErrClosed})
		r.Error("failed to flush response", "error", &net.OpError{Op: "write", Err: net.ErrClosed})
		r.Warn("failed to get previous log", "previous-index", 16, "last-index", 0, "error", raft.ErrLogNotFound)
		r.Error("failed to get log", "index", 1, "error", raft.ErrLogNotFound)
		r.Info("entering follower state")
	}
	if lines := strings.Count(logged.String(), "\n"); lines != 3 {
		t.Errorf("%d lines:\n%s", lines, logged.String())
	}
}
