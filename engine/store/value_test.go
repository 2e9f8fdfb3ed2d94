package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/test/long"
)

// smallOptions make tables and value files of a few KiB, and separate values from 48 bytes on.
func smallOptions(fs vfs.FS) Options {
	return Options{FS: fs, Dir: "shard", Logger: quiet(), TableSize: 4 << 10, MinValueSize: 48, ValueFileSize: 128 << 10}
}

func openWith(t testing.TB, o Options) *Store {
	t.Helper()
	s, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// awaitCollector waits until the collector has no work left.
func awaitCollector(s *Store) {
	for s.collector.isActive() {
		runtime.Gosched()
	}
}

func collectAll(t testing.TB, s *Store) {
	t.Helper()
	if err := s.CollectGarbage(context.Background(), 0); err != nil {
		t.Fatal(err)
	}
}

func valueFileNames(t testing.TB, fs vfs.FS) []string {
	t.Helper()
	names, err := fs.List("shard")
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, valueFileExtension) })
}

func numberedKey(i int) Lookup {
	return Lookup{Position{1, 1, uint64(i)}, fmt.Appendf(nil, "key:%07d", i)}
}

// noise is the incompressible value of key i in a checkpoint.
func noise(i int, index uint64, size int) []byte {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16), byte(index), byte(index >> 8)}).Read(value)
	value[0] = 0
	return value
}

// setNoise commits a checkpoint that sets those of the first n keys for which chosen is true; all if it is nil.
func setNoise(t testing.TB, s *Store, index uint64, n, size int, chosen func(i int) bool) {
	t.Helper()
	checkpoint(t, s, index, func(c *Checkpoint) {
		for i := range n {
			if l := numberedKey(i); chosen == nil || chosen(i) {
				set(t, c, l.Position, string(l.Key), string(noise(i, index, size)), 0)
			}
		}
	})
}

func everySecond(i int) bool { return i%2 == 0 }

// Every way to read returns the values that were set, whether they are inline, compressed, larger than a file or look like pointers.
func TestValuesOfAllShapes(t *testing.T) {
	values := [][]byte{
		{}, {pointerTag}, {pointerTag, 1, 0, 9, 1}, noise(1, 1, 47), noise(2, 1, 48), bytes.Repeat([]byte{LongHead, 2, 3}, 1000),
		noise(3, 1, valueBufferSize), noise(4, 1, 300<<10), make([]byte, 300<<10), make([]byte, maxCompressedValue+1), noise(5, 1, 100),
	}
	for name, o := range map[string]Options{"memory": smallOptions(vfs.NewMem()), "disk": {Dir: t.TempDir(), Logger: quiet(), MinValueSize: 48}} {
		s := openWith(t, o)
		var lookups []Lookup
		checkpoint(t, s, 1, func(c *Checkpoint) {
			for i, value := range values {
				lookups = append(lookups, numberedKey(i))
				set(t, c, lookups[i].Position, string(lookups[i].Key), string(value), 0)
			}
		})
		if _, err := s.runPassLocked(s.values.current.Load().files); err != nil {
			t.Fatal(err)
		}
		closeStore(t, s)
		s = openWith(t, o)
		seen := 0
		compare := func(i int, value []byte) error {
			seen++
			if !bytes.Equal(value, values[i]) {
				return fmt.Errorf("value %d: got %d bytes, want %d", i, len(value), len(values[i]))
			}
			return nil
		}
		errs := []error{s.GetBatch(lookups, compare)}
		for i, l := range lookups {
			value, _, err := s.Get(l.Position, l.Key, nil)
			errs = append(errs, err, compare(i, value), s.KeyAt(l.Position, func(_, value []byte) error { return compare(i, value) }))
		}
		_, err := s.LoadSlot(1, 1, 100, func(hash uint64, _, value []byte) error { return compare(int(hash), value) })
		errs = append(errs, err, s.GetHeads(lookups, func(i int, head Head) error {
			seen++
			if head.Size != len(values[i]) || !bytes.HasPrefix(values[i], head.Bytes) || len(head.Bytes) < len(headOf(values[i])) {
				return fmt.Errorf("head %d: %x of %d bytes", i, head.Bytes, head.Size)
			}
			return nil
		}))
		if err := errors.Join(errs...); err != nil || seen != 5*len(values) {
			t.Errorf("%s: %d reads, want %d: %v", name, seen, 5*len(values), err)
		}
		if m := s.Metrics(); m.ValueBytes > maxCompressedValue+400<<10 || m.ValueBytes < maxCompressedValue {
			t.Errorf("%s: %d bytes of value files", name, m.ValueBytes)
		}
		closeStore(t, s)
	}
}

func (s *Store) runPassLocked(victims []*valueFile) (freed int64, err error) {
	if err := s.lockCommits(context.Background(), true); err != nil {
		return 0, err
	}
	defer s.unlockCommits()
	return s.collect(context.Background(), victims)
}

// Releases up to 0.8.0 refuse the prefix of every store. The record after it lists value files only if there are any.
func TestMetaVersionFollowsValueFiles(t *testing.T) {
	s := openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, s)
	for index, c := range []struct {
		size    int
		version byte
	}{{20, 1}, {200, 2}, {20, 1}} {
		setNoise(t, s, uint64(index+1), 10, c.size, nil)
		awaitCollector(s)
		if record := metaRecord(t, s); record[0] != metaVersionFinalized || record[1] != c.version {
			t.Fatalf("values of %d bytes: meta record %x, want the versions %d and %d", c.size, record, metaVersionFinalized, c.version)
		}
	}
}

// Overwriting the data three times stays within the bounds on bytes written and on disk use.
func TestAmplification(t *testing.T) {
	long.Costly(t, "rewrites the store three times")
	const keys, size, rounds = 4000, 1000, 30
	o := Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), ValueFileSize: 128 << 10}
	s := openWith(t, o)
	defer closeStore(t, s)
	setNoise(t, s, 1, keys, size, nil)
	before, random := s.Metrics(), rand.New(rand.NewPCG(1, 2))
	for index := range uint64(rounds) {
		setNoise(t, s, index+2, keys, size, func(int) bool { return random.IntN(rounds) < 3 })
		awaitCollector(s)
		if m := s.Metrics(); float64(m.ValueBytes) > 1.5*keys*size {
			t.Fatalf("checkpoint %d: %d bytes of value files for %d bytes of values", index, m.ValueBytes, keys*size)
		}
	}
	m := s.Metrics()
	set := m.CheckpointedBytes - before.CheckpointedBytes
	if m.CollectedBytes == 0 || m.CollectedBytes > set || m.BytesWritten-before.BytesWritten < set+m.CollectedBytes {
		t.Errorf("checkpoints set %d bytes: %+v", set, m)
	}
	if live := m.ValueBytes - m.ValueGarbageBytes; live < keys*size*95/100 || live > keys*size*115/100 {
		t.Errorf("%d live bytes are estimated, %d are there", live, keys*size)
	}
}

// Space returns without further calls after all kinds of deletions, and after a restart that came first.
func TestSpaceReturnsOnAnIdleStore(t *testing.T) {
	const keys = 2000
	for name, remove := range map[string]func(c *Checkpoint){
		"namespace": func(c *Checkpoint) { c.DropNamespace(1) },
		"run":       func(c *Checkpoint) { c.DropRun(1, 1, 0, keys-20) },
		"keys": func(c *Checkpoint) {
			for i := range keys {
				if l := numberedKey(i); i%100 != 0 {
					_ = c.Delete(l.Position, l.Key) // Commit reports it
				}
			}
		},
	} {
		for _, restart := range []bool{false, true} {
			o := smallOptions(vfs.NewMem())
			o.HoldCompactions = restart
			s := openWith(t, o)
			setNoise(t, s, 1, keys, 300, nil)
			awaitCollector(s)
			if m := s.Metrics(); m.ValueFiles <= minSurveyFiles || m.DiskBytes < keys*300 {
				t.Fatalf("%+v", m)
			}
			checkpoint(t, s, 2, remove)
			want := contents(t, s)
			if restart {
				closeStore(t, s)
				s = openWith(t, o)
				s.AllowCompactions()
			}
			awaitCollector(s)
			m := s.Metrics()
			if m.ValueBytes > 20*500 || m.ObsoleteBytes != 0 || m.PendingBytes != 0 || len(valueFileNames(t, o.FS)) != m.ValueFiles {
				t.Errorf("%s, restart %t: %+v", name, restart, m)
			}
			if !slices.Equal(contents(t, s), want) {
				t.Errorf("%s, restart %t: the contents have changed", name, restart)
			}
			closeStore(t, s)
		}
	}
}

// Reclaim also frees garbage that is too little for the background.
func TestReclaimCollectsValueFiles(t *testing.T) {
	s := openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, s)
	setNoise(t, s, 1, 1000, 500, nil)
	full := s.Metrics().ValueBytes
	setNoise(t, s, 2, 1000, 500, func(i int) bool { return i%8 == 0 })
	awaitCollector(s)
	if m := s.Metrics(); m.Collections != 0 || m.ValueGarbageBytes < full/16 {
		t.Fatalf("%+v", m)
	}
	if err := s.Reclaim(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m := s.Metrics(); m.ValueBytes > full*103/100 {
		t.Errorf("%d bytes of value files, want about %d", m.ValueBytes, full)
	}
}

// A view keeps the files that it can read, and no later ones.
func TestViewPinsItsValueFiles(t *testing.T) {
	o := smallOptions(vfs.NewMem())
	s := openWith(t, o)
	defer closeStore(t, s)
	setNoise(t, s, 1, 100, 200, nil)
	pinned := s.Metrics().ValueBytes
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	want := list(t, v, All())
	for index := uint64(2); index < 6; index++ {
		setNoise(t, s, index, 100, 200, nil)
		awaitCollector(s)
	}
	if m := s.Metrics(); m.ObsoleteBytes != pinned || !slices.Equal(list(t, v, All()), want) {
		t.Errorf("the view needs %d bytes: %+v", pinned, m)
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	awaitCollector(s)
	if m := s.Metrics(); m.ObsoleteBytes != 0 || len(valueFileNames(t, o.FS)) != m.ValueFiles {
		t.Errorf("%v are left: %+v", valueFileNames(t, o.FS), m)
	}
}

// Readers never meet a removed file, and garbage collection never brings an old value back.
func TestReadsDuringCollection(t *testing.T) {
	const keys, checkpoints = 60, 40
	o := smallOptions(vfs.NewMem())
	o.Cache = NewCache(1<<20, 4)
	defer o.Cache.Close()
	s := openWith(t, o)
	defer closeStore(t, s)
	setNoise(t, s, 0, keys, 200, nil)
	var workers sync.WaitGroup
	var done atomic.Bool
	isSet := func(i int, index uint64) bool { return index%uint64(1+i%5) == 0 }
	for range 2 {
		workers.Go(func() {
			for i := 0; !done.Load(); i = (i + 7) % keys {
				before, _ := s.Meta()
				value, _, err := s.Get(numberedKey(i).Position, numberedKey(i).Key, nil)
				index := before.Index - before.Index%uint64(1+i%5)
				for index <= checkpoints && !bytes.Equal(value, noise(i, index, 200)) {
					index++
				}
				if err != nil || index > checkpoints {
					t.Errorf("key %d is older than checkpoint %d (%v)", i, before.Index, err)
					return
				}
				runtime.Gosched()
			}
		})
	}
	workers.Go(func() {
		for !done.Load() {
			if err := s.CollectGarbage(context.Background(), 0); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for index := uint64(1); index <= checkpoints; index++ {
		setNoise(t, s, index, keys, 200, func(i int) bool { return isSet(i, index) })
	}
	done.Store(true)
	workers.Wait()
}

// countingFS counts the value files that are open for reading.
type countingFS struct {
	vfs.FS
	open *atomic.Int64
}

func (fs countingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, valueFileExtension) {
		return f, err
	}
	fs.open.Add(1)
	return countedFile{f, fs.open}, nil
}

type countedFile struct {
	vfs.File
	open *atomic.Int64
}

func (f countedFile) Close() error {
	f.open.Add(-1)
	return f.File.Close()
}

// Many small checkpoints leave a bounded number of files, of which a bounded number is open.
func TestValueFilesAreBounded(t *testing.T) {
	fs := countingFS{vfs.NewMem(), new(atomic.Int64)}
	o := Options{FS: fs, Dir: "shard", Logger: quiet(), Cache: NewCache(1<<20, 16)}
	defer o.Cache.Close()
	s := openWith(t, o)
	const checkpoints = 100
	for index := range checkpoints {
		setNoise(t, s, uint64(index), checkpoints, 300, func(i int) bool { return i == index })
	}
	awaitCollector(s)
	if got := len(contents(t, s)); got != checkpoints {
		t.Errorf("%d records, want %d", got, checkpoints)
	}
	if files, open := s.Metrics().ValueFiles, fs.open.Load(); files > maxVictims || open > 8 || open == 0 {
		t.Errorf("%d value files, of which %d are open", files, open)
	}
	closeStore(t, s)
	if open := fs.open.Load(); open != 0 {
		t.Errorf("%d value files are open after Close", open)
	}
}

// Writing and collecting a large value needs no copy of it in memory, and reading it needs one.
func TestLargeValuesNeedLittleMemory(t *testing.T) {
	const size = 16 << 20
	s := openWith(t, Options{Dir: t.TempDir(), Logger: quiet(), HoldCompactions: true})
	defer closeStore(t, s)
	allocated := func(fn func()) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		fn()
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	l, value := numberedKey(1), noise(1, 1, size)
	if n := allocated(func() {
		checkpoint(t, s, 1, func(c *Checkpoint) { _ = c.Set(l.Position, l.Key, value, 0) }) // Commit reports an error
		if _, err := s.runPassLocked(s.values.current.Load().files); err != nil {
			t.Fatal(err)
		}
	}); n > size/4 || s.Metrics().CollectedBytes < size {
		t.Errorf("a checkpoint and a collection allocated %d bytes: %+v", n, s.Metrics())
	}
	if n := allocated(func() {
		if got, _, err := s.Get(l.Position, l.Key, nil); err != nil || !bytes.Equal(got, value) {
			t.Fatal(len(got), err)
		}
	}); n > size*5/4 && !long.RaceEnabled { // with the race detector, slices.Grow allocates twice
		t.Errorf("a read allocated %d bytes", n)
	}
}

// Damage anywhere in a value file is reported with the file's name, and garbage collection neither hides it nor loses a value to it.
func TestCollectionOfDamagedValueFiles(t *testing.T) {
	o := smallOptions(vfs.NewMem())
	o.HoldCompactions = true
	s := openWith(t, o)
	setNoise(t, s, 1, 6, 50, nil)
	setNoise(t, s, 2, 6, 50, everySecond)
	want, victim := state(t, s), s.values.current.Load().files[0]
	closeStore(t, s)
	files, name := fileBytes(t, o.FS), valueFileName(victim.number)
	for at := 0; at < len(files[name]); at += 3 {
		flipped := mapWith(files, name, slices.Clone(files[name]))
		flipped[name][at] ^= 1
		var log bytes.Buffer
		o.FS, o.Logger = memFSWith(t, flipped), slog.New(slog.NewTextHandler(&log, nil))
		s := openWith(t, o)
		_, before := readAll(s)
		collectAll(t, s)
		got, after := readAll(s)
		closeStore(t, s)
		verdict(t, fmt.Sprint("byte ", at), name, got, want, after)
		inRecords, kept := at < int(victim.dataSize), slices.Contains(valueFileNames(t, o.FS), name)
		if (before == nil) != (after == nil) || kept != inRecords || !strings.Contains(log.String(), name) {
			t.Fatalf("byte %d: reads fail with %v before and %v after; the file is kept: %t; log: %s", at, before, after, kept, &log)
		}
	}
}

// On a full disk, checkpoints and garbage collection fail, leave no file behind, and succeed once there is room.
func TestFullDiskLosesNoValue(t *testing.T) {
	var full atomic.Bool
	o := smallOptions(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind == errorfs.OpFileWrite && IsDataFile(op.Path) {
			return syscall.ENOSPC
		}
		return nil
	})))
	o.HoldCompactions = true
	s := openWith(t, o)
	defer closeStore(t, s)
	setNoise(t, s, 1, 100, 200, nil)
	setNoise(t, s, 2, 100, 200, everySecond)
	want, names := state(t, s), valueFileNames(t, o.FS)
	full.Store(true)
	c, err := s.NewCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	set(t, c, Position{1, 1, 1}, "key", string(noise(1, 3, 200)), 0)
	for _, err := range []error{c.Commit(Meta{Index: 3}), s.CollectGarbage(t.Context(), 0)} {
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("got %v, want ENOSPC", err)
		}
	}
	if got := valueFileNames(t, o.FS); !slices.Equal(got, names) || !slices.Equal(state(t, s), want) || s.Metrics().PendingBytes != 0 {
		t.Errorf("files %v, want %v: %+v", got, names, s.Metrics())
	}
	full.Store(false)
	collectAll(t, s)
	if m := s.Metrics(); m.Collections == 0 || !slices.Equal(state(t, s), want) {
		t.Errorf("%+v", m)
	}
}

// The estimate of garbage is one of bytes, also where values differ much in size.
func TestGarbageEstimateWeighsBytes(t *testing.T) {
	s := openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), HoldCompactions: true})
	defer closeStore(t, s)
	isLarge := func(i int) bool { return i%100 == 0 }
	checkpoint(t, s, 1, func(c *Checkpoint) {
		for i := range 1000 {
			size := 300
			if isLarge(i) {
				size = 100_000
			}
			set(t, c, numberedKey(i).Position, string(numberedKey(i).Key), string(noise(i, 1, size)), 0)
		}
	})
	setNoise(t, s, 2, 1000, 10, isLarge)
	if err := s.CollectGarbage(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if got := s.Metrics().ValueGarbageBytes; got < 900_000 || got > 1_100_000 {
		t.Errorf("%d bytes of garbage are estimated, want about 1000000", got)
	}
}

// FuzzValueFormats: no bytes make a decoder of value files panic.
func FuzzValueFormats(f *testing.F) {
	f.Add(append(appendRecordStart(nil, codecNone, []byte("key"), []byte("value")), "value"...))
	f.Add(appendFooter(nil, 1, []sample{{1, 0, []byte("key")}}))
	f.Add(appendMeta(nil, Meta{Index: 1}, &valueFile{number: 1, dataSize: 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = decodePointer(append([]byte{pointerTag}, b...))
		_, _ = decodeFooter(b, 1)
		_, _ = decodeValueFiles(b)
		fuzzDictionary(b)
		if h, err := decodeRecordHeader(b, uint64(len(b))); err == nil && h.recordSize() > uint64(len(b)) {
			t.Fatalf("a record of %d bytes in %d", h.recordSize(), len(b))
		}
	})
}
