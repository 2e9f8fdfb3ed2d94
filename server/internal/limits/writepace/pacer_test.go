package writepace

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// simulate runs a test in simulated time that starts at the present, so that uptimes are positive.
func simulate(t *testing.T, test func(*testing.T)) {
	present := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(present))
		test(t)
	})
}

// writeFile writes a file of the given size in pieces of 64 KiB.
func writeFile(t *testing.T, fs vfs.FS, name string, size int) {
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	for piece := make([]byte, 64<<10); err == nil && size > 0; size -= len(piece) {
		_, err = f.Write(piece)
	}
	if err != nil || f.Close() != nil {
		t.Errorf("writing %s: %v", name, err)
	}
}

func TestDataFilesShareTheLimit(t *testing.T) {
	simulate(t, func(t *testing.T) {
		p := new(Pacer)
		fs, began := p.Wrap(vfs.NewMem()), time.Now()
		writeFile(t, fs, "1.sst", 1<<20)
		p.bytes.setLimit(2 << 20)
		writeFile(t, fs, "MANIFEST-1", 1<<20)
		if took := time.Since(began); took != 0 {
			t.Errorf("writes without a limit took %v", took)
		}
		var writers sync.WaitGroup
		for _, name := range []string{"2.sst", "3.val"} {
			writers.Go(func() { writeFile(t, fs, name, 1<<20) })
		}
		writers.Wait()
		if took := time.Since(began); took < 950*time.Millisecond || took > time.Second {
			t.Errorf("a second's worth of writes took %v", took)
		}
		p.BeforeWrite(1 << 40)
		began = time.Now()
		if p.BeforeWrite(1); time.Since(began) != maxDebt {
			t.Errorf("the write after a huge one waited for %v, want %v", time.Since(began), maxDebt)
		}
	})
}

type fakeNode struct{ unsynced atomic.Bool }

func (n *fakeNode) LogState() (int64, bool)     { return 0, !n.unsynced.Load() }
func (n *fakeNode) Backlog() (float64, float64) { return 0, 0 }

// The disk allows 150 syncs in each tenth of a second, and stalls for the rest of it.
func TestSyncsAreSpreadOverTheAllowance(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const slice, allowance = 100 * time.Millisecond, 150
		p, node := new(Pacer), new(fakeNode)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { p.Run(ctx, node) })
		syncFor := func(length time.Duration) (slowest time.Duration) {
			for end, sliceEnd, used := time.Now().Add(length), time.Now(), 0; time.Now().Before(end); used++ {
				p.BeforeSync()
				began := time.Now()
				if used == allowance {
					time.Sleep(time.Until(sliceEnd))
				}
				if !time.Now().Before(sliceEnd) {
					sliceEnd, used = time.Now().Add(slice), 0
				}
				time.Sleep(200 * time.Microsecond)
				p.NoteSync(time.Since(began))
				slowest = max(slowest, time.Since(began))
			}
			return slowest
		}
		if before, after := syncFor(time.Second), syncFor(time.Minute); before < slice/2 || after > slice/5 {
			t.Errorf("the slowest sync took %v at first and %v later, want the stalls to end", before, after)
		}
		wantNoLimits := func(when string) {
			if bytes, syncs := p.Limits(); bytes != 0 || syncs != 0 {
				t.Errorf("%s: got limits of %.0f bytes and %.0f syncs per second, want none", when, bytes, syncs)
			}
		}
		node.unsynced.Store(true)
		syncFor(time.Second)
		wantNoLimits("while no client waits for syncs")
		node.unsynced.Store(false)
		syncFor(time.Second)
		cancel()
		running.Wait()
		wantNoLimits("after Run")
	})
}
