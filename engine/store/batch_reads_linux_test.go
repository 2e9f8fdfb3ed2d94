package store

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/larder-db/larder/internal/sys/aio"
	"github.com/larder-db/larder/internal/sys/diskwatch"
	"github.com/larder-db/larder/internal/test/pagecache"
)

// newReadFixture returns a store with two checkpoints of inline, separated and very large values, and of deletions.
func newReadFixture(t *testing.T, o Options, mode ReadMode) *directFixture {
	f := newDirectFixture(t, o, 600)
	f.store.cache.SetReadModes(mode, mode)
	noise := rand.NewChaCha8([32]byte{})
	for round := range 2 {
		f.checkpoint(nil, func(i int) ([]byte, bool) {
			value := make([]byte, []int{20, 200, 1000, 5000, 40_000}[i%5])
			if i%200 == 1 {
				value = make([]byte, 2*aio.MaxReadSize)
			}
			_, _ = noise.Read(value[1:]) // it never fails
			if round == 1 && i%7 == 0 {
				return nil, true
			}
			return value, round == 0 || i%3 == 0
		})
	}
	return f
}

// directIODir returns a directory in which direct I/O works, or skips the test.
func directIODir(t *testing.T) string {
	dir := pagecache.DiskDir(t)
	file, err := os.Create(filepath.Join(dir, "probe"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := aio.NewFile(file.Fd()); err != nil {
		t.Skip(err)
	}
	q, err := aio.Acquire()
	if err != nil {
		t.Skip(err)
	}
	q.Release()
	return filepath.Join(dir, "store")
}

// eachDataFile calls fn with each table, or with each value file.
func (f *directFixture) eachDataFile(kind fileKind, fn func(*os.File) error) {
	paths, _ := filepath.Glob(filepath.Join(f.store.options.Dir, "*")) // the pattern is valid
	for _, path := range paths {
		if !IsDataFile(path) || strings.HasSuffix(path, ".sst") != (kind == tableKind) {
			continue
		}
		file, err := os.OpenFile(path, os.O_RDWR, 0)
		if err == nil {
			err = errors.Join(fn(file), file.Close())
		}
		if err != nil {
			f.tb.Fatal(err)
		}
	}
}

func (f *directFixture) dropPageCache() {
	for kind := range fileKinds {
		f.eachDataFile(kind, func(file *os.File) error { return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED) })
	}
}

// readAll reads all keys in one batch, calls during after the first value, and checks the values.
func (f *directFixture) readAll(during func()) error {
	got, first := make([][]byte, len(f.keys)), true
	err := f.store.GetBatch(f.keys, func(i int, value []byte) error {
		if got[i] = bytes.Clone(value); first && during != nil {
			first = false
			during()
		}
		return nil
	})
	for i, want := range f.values {
		if (err == nil || got[i] != nil) && !bytes.Equal(got[i], want) {
			f.tb.Fatalf("%s is %.20q, want %.20q", f.keys[i].Key, got[i], want)
		}
	}
	return err
}

func onBothReadPaths(t *testing.T, test func(t *testing.T, f *directFixture)) {
	for name, mode := range map[string]ReadMode{"buffered": ReadBuffered, "direct": ReadDirect} {
		t.Run(name, func(t *testing.T) {
			f := newReadFixture(t, Options{Dir: directIODir(t), HoldCompactions: true}, mode)
			f.verify() // loads the indexes
			f.dropPageCache()
			test(t, f)
			if m := f.store.cache.ReadMetrics(); m.DirectReads > 0 != (mode == ReadDirect) || m.Values.Direct != (mode == ReadDirect) {
				t.Errorf("the reads took the other path: %+v", m)
			}
		})
	}
}

func TestBothReadPathsReturnEveryValue(t *testing.T) {
	onBothReadPaths(t, func(t *testing.T, f *directFixture) {
		f.verify()
		f.store.SetLocationLimit(1 << 20)
		for range 2 { // the second batch uses the location cache
			f.dropPageCache()
			if err := f.readAll(nil); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestShortAndCorruptReadsAreDamage(t *testing.T) {
	for name, c := range map[string]struct {
		kind   fileKind
		damage func(*os.File) error
	}{
		"truncated value file": {valueKind, func(file *os.File) error { return file.Truncate(700) }},
		"corrupt value file":   {valueKind, func(file *os.File) error { _, err := file.WriteAt(make([]byte, 99_000), 0); return err }},
		"truncated table":      {tableKind, func(file *os.File) error { return file.Truncate(700) }},
		"corrupt table":        {tableKind, func(file *os.File) error { _, err := file.WriteAt([]byte("damage"), 100); return err }},
	} {
		t.Run(name, func(t *testing.T) {
			onBothReadPaths(t, func(t *testing.T, f *directFixture) {
				f.store.cache.SetSize(0)
				f.eachDataFile(c.kind, c.damage)
				if err := f.readAll(nil); !errors.Is(err, ErrCorrupt) {
					t.Errorf("got %v, want %v", err, ErrCorrupt)
				}
			})
		})
	}
}

func TestBatchSurvivesTheRemovalOfItsFiles(t *testing.T) {
	onBothReadPaths(t, func(t *testing.T, f *directFixture) {
		if err := f.readAll(func() {
			f.store.AllowCompactions()
			f.checkpoint(nil, func(i int) ([]byte, bool) { return f.values[i], true })
			if err := f.store.Reclaim(context.Background()); err != nil {
				t.Error(err)
			}
		}); err != nil {
			t.Error(err)
		}
		f.verify()
	})
}

func TestAbortedBatchesReleaseTheirQueues(t *testing.T) {
	f := newReadFixture(t, Options{Dir: directIODir(t), HoldCompactions: true}, ReadDirect)
	for i := range aio.MaxQueues + 1 {
		before := f.store.cache.ReadMetrics().DirectReads
		if err := f.store.GetBatch(f.keys, func(int, []byte) error { return errStop }); err != errStop {
			t.Fatalf("got %v, want %v", err, errStop)
		}
		if f.store.cache.ReadMetrics().DirectReads == before {
			t.Fatalf("batch %d made no direct read", i)
		}
	}
}

func TestReadModeFollowsThePageCache(t *testing.T) {
	f := newReadFixture(t, Options{Dir: directIODir(t), HoldCompactions: true}, ReadAuto)
	for _, step := range []struct {
		hitShare float64
		direct   bool
	}{{0.5, false}, {0.3, true}, {0.5, true}, {0.6, false}, {0, true}} {
		f.store.cache.modes.kinds[tableKind].observe(hitCount{hitWindow, int(step.hitShare * hitWindow)})
		if m := f.store.cache.ReadMetrics(); m.Tables.Direct != step.direct || m.Values.Direct {
			t.Fatalf("after a share of %v: %+v, want direct reads of tables: %t", step.hitShare, m, step.direct)
		}
	}
	// The files are in the page cache, and the probes detect that.
	for i := 0; i < 4*probeInterval && f.store.cache.ReadMetrics().Tables.Direct; i++ {
		if err := f.store.GetHeadBatch(f.keys, func(int, Head) error { return nil }); err != nil {
			t.Fatal(err)
		}
	}
	if m := f.store.cache.ReadMetrics(); m.Tables.Direct || m.DirectReads == 0 {
		t.Errorf("got %+v, want direct reads followed by buffered ones", m)
	}
}

func TestLookupsThroughPebbleDoNotCountAsDirectIO(t *testing.T) {
	f := newReadFixture(t, Options{Dir: directIODir(t), HoldCompactions: true}, ReadDirect)
	for _, limit := range []int64{1 << 30, 0} {
		f.store.SetIndexLimit(limit)
		if f.verify(); f.store.UsesDirectIO() != (limit > 0) {
			t.Errorf("UsesDirectIO is %t with %d bytes for indexes", f.store.UsesDirectIO(), limit)
		}
	}
}

func TestDirectReadsAreTimed(t *testing.T) {
	disk := diskwatch.New(func() time.Duration { return 0 })
	newReadFixture(t, Options{Dir: directIODir(t), Disk: disk}, ReadDirect).verify()
	if rounds, _ := disk.Totals(diskwatch.Read); rounds == 0 || disk.Waiting() {
		t.Errorf("%d rounds were timed, and one is in flight: %t", rounds, disk.Waiting())
	}
}

// verifyFallback checks that a store which is forced to use direct I/O reads all keys without it.
func verifyFallback(t *testing.T, o Options) {
	f := newReadFixture(t, o, ReadDirect)
	if f.verify(); f.store.cache.ReadMetrics().Tables.Direct {
		t.Error("the store still reports direct I/O")
	}
}

func TestReadsFallBackWithoutDirectIO(t *testing.T) {
	t.Run("simulated disk", func(t *testing.T) { verifyFallback(t, Options{FS: vfs.NewMem(), Dir: "db"}) })
	t.Run("few descriptors", func(t *testing.T) {
		cache := NewCache(DefaultCacheSize, 4)
		t.Cleanup(cache.Close)
		verifyFallback(t, Options{Dir: pagecache.DiskDir(t), Cache: cache})
	})
	t.Run("tmpfs", func(t *testing.T) {
		dir, err := os.MkdirTemp("/dev/shm", "larder-test-")
		if err != nil {
			t.Skip(err)
		}
		t.Cleanup(func() { os.RemoveAll(dir) })
		verifyFallback(t, Options{Dir: dir})
	})
}

// A seccomp filter cannot be removed, so each case runs in a child process.
func TestReadsFallBackIfAIOIsDenied(t *testing.T) {
	const childVariable = "LARDER_TEST_DENY_AIO"
	for name, call := range map[string]uint32{"io_setup": unix.SYS_IO_SETUP, "io_submit": unix.SYS_IO_SUBMIT, "io_getevents": unix.SYS_IO_GETEVENTS} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv(childVariable) != "" {
				denyOnThisThread(t, call)
				verifyFallback(t, Options{Dir: pagecache.DiskDir(t)})
				return
			}
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run", t.Name(), "-test.timeout", "5m")
			child.Env = append(os.Environ(), childVariable+"=1")
			if out, err := child.CombinedOutput(); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
}

// denyOnThisThread makes a system call fail with EPERM for the calling goroutine.
func denyOnThisThread(t *testing.T, call uint32) {
	runtime.LockOSThread()
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM)},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Skip(err)
	}
	filter := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&filter))); errno != 0 {
		t.Skip(errno)
	}
}

// The nodes of a collection share blocks and lie side by side in a value file, so a few reads serve them all.
func TestReadsOfNodesAreMerged(t *testing.T) {
	const nodes, maxReads = 64, 8
	for name, mode := range map[string]ReadMode{"buffered": ReadBuffered, "direct": ReadDirect} {
		t.Run(name, func(t *testing.T) {
			f := newDirectFixture(t, Options{Dir: directIODir(t), HoldCompactions: true}, nodes)
			f.store.cache.SetReadModes(mode, mode)
			for i := range f.keys {
				p := Position{Namespace: Nodes, Slot: 7, Hash: uint64(i)}
				f.keys[i] = Lookup{p, keyOf(appendPosition(nil, p))}
			}
			noise := rand.NewChaCha8([32]byte{})
			f.checkpoint(nil, func(i int) ([]byte, bool) {
				value := make([]byte, []int{4000, 4000, 4000, 4000, 4000, 4000, 4000, 600}[i%8])
				_, _ = noise.Read(value[1:]) // it never fails
				return value, true
			})
			before := f.store.cache.LookupCounts()
			if err := f.readAll(nil); err != nil {
				t.Fatal(err)
			}
			if after := f.store.cache.LookupCounts(); after.Direct-before.Direct != nodes || after.Reads-before.Reads > maxReads {
				t.Errorf("%d direct lookups took %d reads, want %d and at most %d", after.Direct-before.Direct, after.Reads-before.Reads, nodes, maxReads)
			}
			if err := f.store.GetHeadBatch(f.keys, func(i int, head Head) error {
				if isSmall := head.Size < 1000; head.Complete() != isSmall {
					t.Errorf("a node of %d bytes is in the table: %t, want %t", head.Size, head.Complete(), isSmall)
				}
				return nil
			}); err != nil {
				t.Fatal(err)
			}
		})
	}
}
