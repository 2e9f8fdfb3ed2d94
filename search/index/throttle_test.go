package index

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The first memtables of a database are small, and Pebble flushes none of them until they add up to half of the full size.
func TestThrottleDoesNotWaitForSmallMemTables(t *testing.T) {
	const memTable, valueBytes = 8 << 20, 32 << 10
	s, err := Open(Options{FS: vfs.NewMem(), Dir: "search", MemTableSize: memTable, Logger: slog.New(slog.DiscardHandler), Yield: func() {}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range uint32(memTable / valueBytes) {
		b := s.Begin()
		if err := b.writes.Set(metaKey(kindCounters, i), make([]byte, valueBytes), nil); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(Progress{}); err != nil {
			t.Fatal(err)
		}
		if err := s.Throttle(ctx); err != nil {
			t.Fatalf("Throttle after %d bytes: %v", i*valueBytes, err)
		}
	}
}
