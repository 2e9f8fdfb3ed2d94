package backup_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestPacerLimitsUploadRateAcrossBuckets checks that an upload waits for earlier ones to any bucket of the pacer, and that removing
// the limit clears the backlog.
func TestPacerLimitsUploadRateAcrossBuckets(t *testing.T) {
	rate, now := int64(1000), time.Unix(1_800_000_000, 0)
	p := &backup.Pacer{Rate: func() int64 { return rate }, Clock: func() time.Time { return now }}
	a, b := p.Pace(&buckettest.Memory{}), p.Pace(&buckettest.Memory{})
	hour := make([]byte, 3600*rate)
	if err := a.Put(t.Context(), "first", hour, true); err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := b.Put(short, "second", []byte("x"), true); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the second upload was not throttled: %v", err)
	}
	now = now.Add(2 * time.Hour)
	if err := b.Put(t.Context(), "third", hour, true); err != nil {
		t.Fatal(err)
	}
	rate = 0
	if err := a.Put(t.Context(), "fourth", hour, true); err != nil {
		t.Fatal(err)
	}
	rate = 1000
	if err := a.Put(t.Context(), "fifth", hour, true); err != nil {
		t.Fatal(err)
	}
}
