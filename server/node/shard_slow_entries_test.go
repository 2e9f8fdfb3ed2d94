package node

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/engine"
)

func TestSlowEntriesAreLoggedWhileTheyRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		start := time.Now()
		logSlowEntries(ctx, slog.New(slog.NewTextHandler(&out, nil)), 3, func(uint64) (engine.RunningEntry, bool) {
			elapsed := time.Since(start)
			if elapsed < 10*time.Second { // entries of 0.9 s
				return engine.RunningEntry{Sequence: 1 + uint64(elapsed/(900*time.Millisecond)), Command: "SET"}, true
			}
			return engine.RunningEntry{Sequence: 100, Index: 7, Command: "JSON.DEL", Key: "doc"}, elapsed < 13*time.Second
		})
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		const want = "shard=3 index=7 command=JSON.DEL db=0 key=doc running="
		if len(lines) != 2 || !strings.HasSuffix(lines[0], want+"1s") || !strings.HasSuffix(lines[1], want+"2s") {
			t.Errorf("got %q, want two lines with %q", lines, want)
		}
	})
}
