package aof

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
)

func directorySize(t *testing.T, fs vfs.FS) (size int64) {
	t.Helper()
	names, err := fs.List(testDir)
	must(t, err)
	for _, name := range names {
		info, err := fs.Stat(fs.PathJoin(testDir, name))
		must(t, err)
		size += info.Size()
	}
	return size
}

// wantEntries checks that the log of shard 1 has the entries from first to last.
func wantEntries(t *testing.T, l *Log, first, last uint64) {
	t.Helper()
	for index := first; index <= last; index++ {
		var got raft.Log
		must(t, l.Shard(1).GetLog(index, &got))
		if string(got.Data) != string(entry(index, 1).Data) {
			t.Fatalf("entry %d differs from the stored data", index)
		}
	}
}

// TestShrinkReducesFilesToSizeOfNewLog also checks that Stats reports the new size and that the live entry survives.
func TestShrinkReducesFilesToSizeOfNewLog(t *testing.T) {
	fs := vfs.NewMem()
	opts, _ := testOptions(fs)
	opts.SegmentSize, opts.Policy = 2*firstFill, No
	l := mustOpen(t, opts)
	const last = 8000
	for first := uint64(1); first < last; first += 100 {
		must(t, l.Shard(1).StoreLogs(batch(first, first+99, 1)))
		l.waitForKeeper()
	}
	must(t, l.Shard(1).CutBelow(last))
	l.waitForKeeper()
	if size := directorySize(t, fs); size < 3*opts.SegmentSize {
		t.Fatalf("the log has %d bytes before it shrinks, want at least three segments", size)
	}
	for _, step := range []struct{ segment, want int64 }{{opts.SegmentSize, opts.SegmentSize + firstFill}, {64 << 10, 128 << 10}} {
		l.SetSegmentSize(step.segment)
		l.Shrink()
		must(t, l.Shard(1).CutBelow(last))
		l.WaitRetired()
		l.waitForKeeper()
		if size := directorySize(t, fs); size != step.want || l.Stats().Bytes != size {
			t.Errorf("segments of %d bytes: the files have %d bytes and Stats reports %d, want %d", step.segment, size, l.Stats().Bytes, step.want)
		}
	}
	must(t, l.Close())
	l = mustOpen(t, opts)
	wantEntries(t, l, last, last)
	must(t, l.Close())
}

// TestCrashDuringShrinkKeepsAcknowledgedEntries crashes before each file operation of Shrink, while another goroutine
// appends.
func TestCrashDuringShrinkKeepsAcknowledgedEntries(t *testing.T) {
	type crash struct {
		fs           vfs.FS
		acknowledged uint64
	}
	var (
		mu           sync.Mutex
		crashes      []crash
		acknowledged atomic.Uint64
		recording    atomic.Bool
	)
	mem, random := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 2))
	opts, _ := testOptions(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if recording.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			mu.Lock()
			defer mu.Unlock()
			index := acknowledged.Load()
			crashes = append(crashes, crash{mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * random.IntN(3), RNG: random}), index})
		}
		return nil
	})))
	opts.SegmentSize = 4 * minSegmentSize
	l := mustOpen(t, opts)
	must(t, l.Shard(1).StoreLogs(batch(1, 10, 1)))
	acknowledged.Store(10)
	l.waitForKeeper()
	recording.Store(true)
	var appender sync.WaitGroup
	appender.Go(func() {
		for index := uint64(11); index <= 40; index++ {
			if err := l.Shard(1).StoreLog(entry(index, 1)); err != nil {
				t.Error(err)
				return
			}
			acknowledged.Store(index)
		}
	})
	for _, size := range []int64{2 * minSegmentSize, minSegmentSize} {
		l.SetSegmentSize(size)
		l.Shrink()
		l.waitForKeeper()
	}
	appender.Wait()
	must(t, l.Close())
	for _, c := range crashes {
		opts, _ := testOptions(c.fs)
		l := mustOpen(t, opts)
		wantEntries(t, l, 1, c.acknowledged)
		must(t, l.Close())
	}
}

// TestSegmentsGrowWithTheWrites checks that a new or shrunk log fills only about as much space as it has used.
func TestSegmentsGrowWithTheWrites(t *testing.T) {
	fs := vfs.NewMem()
	opts, _ := testOptions(fs)
	opts.SegmentSize, opts.Policy = 16*firstFill, No
	l := mustOpen(t, opts)
	const entrySize = 100 << 10
	index := uint64(0)
	write := func(bytes int64) {
		for range bytes / entrySize {
			index++
			must(t, l.Shard(1).StoreLog(longEntry(index, entrySize)))
			l.waitForKeeper()
		}
	}
	for range 2 {
		before := directorySize(t, fs)
		write(firstFill * 5 / 4)
		if grown := directorySize(t, fs) - before; grown > 3*firstFill {
			t.Errorf("a burst of %d bytes has made the files grow by %d", firstFill*5/4, grown)
		}
		write(opts.SegmentSize)
		if got := l.mu.next.size; got != opts.SegmentSize {
			t.Errorf("the next segment has %d bytes after many writes, want %d", got, opts.SegmentSize)
		}
		l.Shrink()
		must(t, l.Shard(1).CutBelow(index))
		l.WaitRetired()
		l.waitForKeeper()
	}
	must(t, l.Close())
}
