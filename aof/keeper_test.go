package aof

import (
	"bytes"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// TestPreallocationIsThrottled checks that the keeper pauses between the steps of preallocating the next segment, and
// that it pauses less as the current segment fills up.
func TestPreallocationIsThrottled(t *testing.T) {
	const steps = 4
	pauses := 0
	o, _ := testOptions(vfs.NewMem())
	o.SegmentSize = steps * fillStep
	o.Rest = func() { pauses++ }
	l := mustOpen(t, o)
	l.mu.Lock()
	for l.mu.next == nil {
		l.changed.Wait()
	}
	size := l.mu.next.size
	l.mu.Unlock()
	if pauses != maxPauses*(steps-1) || size != steps*fillStep {
		t.Errorf("%d pauses, %d bytes preallocated", pauses, size)
	}
	l.mu.Lock()
	for _, c := range []struct {
		end, want int64
	}{{1000, maxPauses}, {fillStep / 3, 3}, {fillStep, 1}, {fillStep + 1, 0}} {
		end := l.currentLocked().end
		l.currentLocked().end = c.end
		got := l.pauseCountLocked(2 * fillStep)
		l.currentLocked().end = end
		if got != c.want {
			t.Errorf("%+v: got %d pauses", c, got)
		}
	}
	l.mu.Unlock()
	must(t, l.Close())
}

// TestRetirementProceedsDuringThrottledPreallocation checks that a request to retire segments neither waits for
// preallocation to finish nor shortens its pauses. Each rotation requests both.
func TestRetirementProceedsDuringThrottledPreallocation(t *testing.T) {
	const steps = 4
	var l *Log
	opened := make(chan struct{})
	pauses, waiting := 0, 0
	o, _ := testOptions(vfs.NewMem())
	o.SegmentSize = steps * fillStep
	o.Rest = func() {
		<-opened
		l.mu.Lock()
		defer l.mu.Unlock()
		pauses++
		if pauses%maxPauses == 1 {
			if l.mu.retire {
				waiting++
			}
			l.mu.retire = true
		}
	}
	l = mustOpen(t, o)
	close(opened)
	l.waitForKeeper()
	if pauses != maxPauses*(steps-1) || waiting > 0 {
		t.Errorf("%d pauses, %d of them with a retirement still pending", pauses, waiting)
	}
	must(t, l.Close())
}

// TestRotationRecyclesRetiredSegment checks that a segment without live entries is retired at rotation and reused as
// the next segment, so that no new file has to be preallocated.
func TestRotationRecyclesRetiredSegment(t *testing.T) {
	o, _ := testOptions(vfs.NewMem())
	l := mustOpen(t, o)
	s := l.Shard(1)
	l.waitForKeeper()
	must(t, s.StoreLogs(batch(1, 1, 1)))
	must(t, s.DeleteRange(1, 1))
	l.mu.Lock()
	first := l.currentLocked().seq
	if err := l.rotateLocked(); err != nil {
		t.Error(err)
	}
	l.mu.Unlock()
	l.waitForKeeper()
	l.mu.Lock()
	seq, spares, retired := l.mu.segments[0].seq, len(l.mu.spares), l.mu.segmentsRetired
	l.mu.Unlock()
	if seq != first+1 || retired != 1 || spares != 0 {
		t.Errorf("first segment %d (was %d), %d retired, %d spare; want the next segment, 1 retired, 0 spare", seq, first, retired, spares)
	}
	must(t, l.Close())
}

// writeStall controls a blocked write: reached is closed when the write blocks, and closing release unblocks it.
type writeStall struct{ reached, release chan struct{} }

// stallingFS blocks the write of the entry that contains "second" while stall is set.
type stallingFS struct {
	vfs.FS
	stall *atomic.Pointer[writeStall]
}

type stallingFile struct {
	vfs.File
	stall *atomic.Pointer[writeStall]
}

func (fs stallingFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, category, opts...)
	return stallingFile{f, fs.stall}, err
}

func (f stallingFile) WriteAt(b []byte, at int64) (int, error) {
	if s := f.stall.Load(); s != nil && bytes.Contains(b, []byte("second")) {
		close(s.reached)
		<-s.release
	}
	return f.File.WriteAt(b, at)
}

// TestStatsAndPinnedDoNotBlockOnStalledWrite checks that Stats and Pinned return while an append is blocked in the
// disk.
func TestStatsAndPinnedDoNotBlockOnStalledWrite(t *testing.T) {
	var stall atomic.Pointer[writeStall]
	o, _ := testOptions(stallingFS{vfs.NewMem(), &stall})
	l := mustOpen(t, o)
	defer l.Close()
	s := l.Shard(1)
	if err := s.StoreLog(&raft.Log{Index: 1, Term: 1, Data: []byte("first")}); err != nil {
		t.Fatal(err)
	}
	l.waitForKeeper() // Stats returns cached values if the keeper holds the lock for long
	before := l.Stats()
	release, reached := make(chan struct{}), make(chan struct{})
	stall.Store(&writeStall{reached, release})
	stored := make(chan error, 1)
	go func() { stored <- s.StoreLog(&raft.Log{Index: 2, Term: 1, Data: []byte("second")}) }()
	<-reached
	if got := l.Stats(); got.Written != before.Written || got.Segments != before.Segments {
		t.Errorf("Stats = %+v, want %+v", got, before)
	}
	if pinned := l.Pinned(0); pinned != nil {
		t.Errorf("Pinned = %v, want nil", pinned)
	}
	stall.Store(nil)
	close(release)
	if err := <-stored; err != nil {
		t.Error(err)
	}
	if got := l.Stats(); got.Written <= before.Written {
		t.Errorf("the second entry is not counted: %+v", got)
	}
}
