package diskwatch

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func newMonitor() (*Monitor, *time.Duration) {
	now := new(time.Duration)
	return New(func() time.Duration { return *now }), now
}

func wantOldest(t *testing.T, m *Monitor, kind Kind, want time.Duration) {
	t.Helper()
	if got := m.Oldest(kind); got != want {
		t.Errorf("the oldest operation of kind %d is %v old, want %v", kind, got, want)
	}
}

func TestLaterOperationsDoNotHideTheOldest(t *testing.T) {
	m, now := newMonitor()
	first := m.Begin(Read, 0)
	*now = time.Second
	var later []Operation
	for range 2 * maxTracked {
		later = append(later, m.Begin(Read, 0))
	}
	*now = 3 * time.Second
	for _, op := range later {
		op.End()
	}
	wantOldest(t, m, Read, 3*time.Second)
	wantOldest(t, m, Sync, 0)
	first.End()
	wantOldest(t, m, Read, 0)
	if count, total := m.Totals(Read); count != 2*maxTracked+1 || total != (4*maxTracked+3)*time.Second {
		t.Errorf("%d reads took %v", count, total)
	}
}

func TestLargeAppendExcusesThoseBehindIt(t *testing.T) {
	m, now := newMonitor()
	large, queued := m.Begin(Append, 2*MinRate), m.Begin(Append, 0)
	*now = 2 * time.Second
	wantOldest(t, m, Append, 0)
	*now = 3 * time.Second
	wantOldest(t, m, Append, time.Second)
	large.End()
	queued.End()

	m.Begin(Append, 100*MinRate).End()
	m.Begin(Append, 0)
	*now += time.Second
	wantOldest(t, m, Append, time.Second)
}

func TestAppendAloneIsNoWaitForTheKernel(t *testing.T) {
	m, _ := newMonitor()
	if m.Begin(Append, 0); m.Waiting() {
		t.Error("an append that may be deadlocked counts as a wait for the disk")
	}
	if m.Begin(Bulk, 100*MinRate); !m.Waiting() {
		t.Error("a write within its allowance does not count")
	}
}

func TestWrapTimesEachKind(t *testing.T) {
	m, now := newMonitor()
	fs := m.Wrap(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
		if *now += 3 * time.Second; !m.Waiting() {
			t.Error("an operation is not in flight")
		}
		return nil
	})))
	f, err := fs.Create("f", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	lookups, err1 := fs.Open("f")
	scan, err2 := fs.Open("f", vfs.SequentialReadsOption)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	onlyError := func(_ int, err error) error { return err }
	for _, c := range []struct {
		name string
		do   func() error
		kind Kind
		want time.Duration
	}{
		{"a large write", func() error { return onlyError(f.Write(make([]byte, MinRate))) }, Bulk, 2 * time.Second},
		{"its sync", f.SyncData, Sync, 2 * time.Second},
		{"another sync", f.Sync, Sync, 3 * time.Second},
		{"a lookup", func() error { return onlyError(lookups.ReadAt(make([]byte, 10), 0)) }, Read, 3 * time.Second},
		{"a compaction's read", func() error { return onlyError(scan.ReadAt(make([]byte, 10), 0)) }, Bulk, 3 * time.Second},
		{"a rename", func() error { return fs.Rename("f", "g") }, Bulk, 3 * time.Second},
	} {
		_, before := m.Totals(c.kind)
		err := c.do()
		if _, after := m.Totals(c.kind); err != nil || after-before != c.want {
			t.Errorf("%s counts as %v, with error %v; want %v", c.name, after-before, err, c.want)
		}
	}
}

func BenchmarkOperation(b *testing.B) {
	start := time.Now()
	m := New(func() time.Duration { return time.Since(start) })
	for b.Loop() {
		m.Begin(Read, 0).End()
	}
}
