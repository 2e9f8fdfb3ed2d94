package aof

import (
	"bytes"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// The next segment is filled in steps with rests between them, as long as the current one has much room; it is filled
// all the same.
func TestFillingRests(t *testing.T) {
	const steps = 4
	rests := 0
	o, _ := testOptions(vfs.NewMem())
	o.SegmentSize = steps * fillStep
	o.Rest = func() { rests++ }
	l := mustOpen(t, o)
	l.mu.Lock()
	for l.mu.next == nil {
		l.changed.Wait()
	}
	size := l.mu.next.size
	l.mu.Unlock()
	if rests != maxPauses*(steps-1) || size != steps*fillStep {
		t.Errorf("%d rests, %d bytes are filled", rests, size)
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
			t.Errorf("%+v: %d rests", c, got)
		}
	}
	l.mu.Unlock()
	must(t, l.Close())
}

// Segments that may be retired neither wait for the end of filling nor make it hurry: each turn asks for both.
func TestFillingRestsWhileSegmentsRetire(t *testing.T) {
	const steps = 4
	var l *Log
	opened := make(chan struct{})
	rests, waiting := 0, 0
	o, _ := testOptions(vfs.NewMem())
	o.SegmentSize = steps * fillStep
	o.Rest = func() {
		<-opened
		l.mu.Lock()
		defer l.mu.Unlock()
		rests++
		if rests%maxPauses == 1 {
			if l.mu.retire {
				waiting++
			}
			l.mu.retire = true
		}
	}
	l = mustOpen(t, o)
	close(opened)
	l.settle()
	if rests != maxPauses*(steps-1) || waiting > 0 {
		t.Errorf("%d rests, at %d of which segments still wait to be retired", rests, waiting)
	}
	must(t, l.Close())
}

// A segment that nobody needs any more when the log turns is used again at once, instead of one that would have to be filled.
func TestTurningUsesWhatItRetires(t *testing.T) {
	o, _ := testOptions(vfs.NewMem())
	l := mustOpen(t, o)
	s := l.Shard(1)
	l.settle()
	must(t, s.StoreLogs(batch(1, 1, 1)))
	must(t, s.DeleteRange(1, 1))
	l.mu.Lock()
	first := l.currentLocked().seq
	if err := l.rotateLocked(); err != nil {
		t.Error(err)
	}
	l.mu.Unlock()
	l.settle()
	l.mu.Lock()
	seq, spares, retired := l.mu.segments[0].seq, len(l.mu.spares), l.mu.segmentsRetired
	l.mu.Unlock()
	if seq != first+1 || retired != 1 || spares != 0 {
		t.Errorf("the log begins at segment %d, was at %d; %d retired, %d are spare", seq, first, retired, spares)
	}
	must(t, l.Close())
}

// silent is a time in which the disk answers no write: reached tells of a write, answer ends it.
type silent struct{ reached, answer chan struct{} }

// silentFS is a disk that does not answer the write of the second entry while silence is not nil.
type silentFS struct {
	vfs.FS
	silence *atomic.Pointer[silent]
}

type silentFile struct {
	vfs.File
	silence *atomic.Pointer[silent]
}

func (fs silentFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.OpenReadWrite(name, category, opts...)
	return silentFile{f, fs.silence}, err
}

func (f silentFile) WriteAt(b []byte, at int64) (int, error) {
	if s := f.silence.Load(); s != nil && bytes.Contains(b, []byte("second")) {
		close(s.reached)
		<-s.answer
	}
	return f.File.WriteAt(b, at)
}

// TestFiguresOfASilentDisk: figures are there, and so is the list of shards that keep much, while a write waits for the disk.
func TestFiguresOfASilentDisk(t *testing.T) {
	var silence atomic.Pointer[silent]
	o, _ := testOptions(silentFS{vfs.NewMem(), &silence})
	l := mustOpen(t, o)
	defer l.Close()
	s := l.Shard(1)
	if err := s.StoreLog(&raft.Log{Index: 1, Term: 1, Data: []byte("first")}); err != nil {
		t.Fatal(err)
	}
	l.settle() // Stats gives old figures if the keeper holds the lock for long
	before := l.Stats()
	answer, reached := make(chan struct{}), make(chan struct{})
	silence.Store(&silent{reached, answer})
	stored := make(chan error, 1)
	go func() { stored <- s.StoreLog(&raft.Log{Index: 2, Term: 1, Data: []byte("second")}) }()
	<-reached
	if got := l.Stats(); got.Written != before.Written || got.Segments != before.Segments {
		t.Errorf("the figures are %+v, not %+v", got, before)
	}
	if pinned := l.Pinned(0); pinned != nil {
		t.Errorf("%v are to take checkpoints", pinned)
	}
	silence.Store(nil)
	close(answer)
	if err := <-stored; err != nil {
		t.Error(err)
	}
	if got := l.Stats(); got.Written <= before.Written {
		t.Errorf("the second entry is not counted: %+v", got)
	}
}
