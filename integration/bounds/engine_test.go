package bounds

import (
	"encoding/binary"
	"log/slog"
	"math"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	smallSize   = 8 << 20
	flatSize    = 12 << 20 // of strings and sketches, which DUMP joins up to 8 MiB
	smallBudget = 1 << 20
	maxHeap     = 6 << 20 // less than one copy of a value
	maxResident = 3 << 20 // the limit of the front, and the slabs that were open when it was reached
	maxSpilled  = 4 * smallSize
)

// TestCommandsStayWithinTheBudget runs each case on values of at least eight times the front's budget. The reply and the result must be those of an
// engine without a budget. make check runs every 15th case.
func TestCommandsStayWithinTheBudget(t *testing.T) {
	dir := t.TempDir()
	createData(t, dir)
	for i, c := range allCases(t) {
		if i%long.Or(1, 15) != 0 {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			got := runCase(t, dir, &c, smallBudget)
			c.checkError(t, got.err)
			maxHeap := int64(maxHeap + c.bufferMB<<20)
			if got.heap > maxHeap || got.resident > maxResident || got.spilled > maxSpilled {
				t.Errorf("it took %d kB of heap, %d kB of the front and %d kB of spilled data, want at most %d, %d and %d",
					got.heap>>10, got.resident>>10, got.spilled>>10, maxHeap>>10, maxResident>>10, maxSpilled>>10)
			}
			if want := runCase(t, dir, &c, 0); got.result != want.result {
				t.Errorf("the result is %+v, want %+v as without a budget", got.result, want.result)
			}
		})
	}
}

// checkError compares the first error of a reply, or "", with the expected one.
func (c *testCase) checkError(t *testing.T, got string) {
	t.Helper()
	switch {
	case c.refusal != "" && strings.HasPrefix(got, c.refusal):
		t.Logf("refused: %s", got)
	case !strings.HasPrefix(got, c.wantErr) || c.wantErr == "" && got != "":
		t.Errorf("the reply has the error %q, want %q; see testdata/cases.txt", got, c.wantErr)
	}
}

// openEngine opens the engine in dir at its last checkpoint, with all keys cold.
func openEngine(t *testing.T, fs vfs.FS, dir string, budget int64) *engine.Engine {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	cache := store.NewCache(256 << 10)
	defer cache.Close()
	e, err := engine.Open(engine.Options{
		Store:  store.Options{FS: fs, Dir: dir, Cache: cache, Logger: quiet, HoldCompactions: true},
		Random: func() uint64 { return 42 }, Budget: budget, Reserve: 8 << 30, SpillDir: dir, Logger: quiet,
	})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

const clock = 1_700_000_000_000

// apply applies a command several times in one entry.
func apply(t *testing.T, e *engine.Engine, w *summary, repeat int, words []string) {
	t.Helper()
	b, args := engine.Batch{Replies: w}, bytesOf(words)
	for desc := command.Lookup(args[0]); repeat > 0; repeat-- {
		b.AddWrite(desc, 0, desc.Logged(args))
	}
	if err := e.Apply(e.AppliedIndex()+1, 1, b.Seal(engine.Header{Clock: clock, Seed: 7}), &b); err != nil {
		t.Fatal(err)
	}
}

func createData(t *testing.T, dir string) {
	e := openEngine(t, vfs.Default, dir, 0)
	defer e.Close()
	w := &summary{Writer: reply.Discard, meter: &heapMeter{}}
	for _, key := range dataKeys {
		size := smallSize
		if slices.Contains([]string{"string", "bloom", "cuckoo", "cms", "topk"}, key) {
			size = flatSize
		}
		for words := range fill(key, size) {
			if apply(t, e, w, 1, words); w.err != "" {
				t.Fatalf("%s %s: %s", words[0], key, w.err)
			}
		}
	}
	c, err := e.BeginCheckpoint()
	if err == nil {
		err = c.Commit(e.AppliedIndex(), 1, nil, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

type outcome struct {
	result
	heap, resident, spilled int64
}

// result is the part of an outcome that may not depend on the budget.
type result struct {
	replyHash uint64
	replySize int
	err       string
	values    uint64 // a hash of the values that a large write has left
}

func runCase(t *testing.T, dir string, c *testCase, budget int64) (o outcome) {
	t.Helper()
	meter := &heapMeter{}
	e := openEngine(t, meteredFS{vfs.Default, meter}, dir, budget)
	defer e.Close()
	e.Keys().Measure()
	defer e.Keys().Observe(meter)()
	if budget > 0 {
		meter.start()
	}
	w := &summary{Writer: reply.Discard, meter: meter}
	if c.desc().Flags&command.Write != 0 {
		apply(t, e, w, c.repeat, c.args)
	} else if _, err := e.Detached(command.Lookup([]byte(c.args[0])), 0, bytesOf(c.args), clock, 7, w); err != nil {
		t.Fatal(err)
	}
	o.heap = meter.stop()
	stats := e.Keys().Stats()
	o.resident, o.spilled = stats.Resident, stats.Spilled
	o.result = result{replyHash: w.hash, replySize: w.size, err: w.err}
	if stats.DirtyBytes > 100<<10 {
		o.values = hashValues(t, e, "dst", c.args[1])
	}
	return o
}

func hashValues(t *testing.T, e *engine.Engine, keys ...string) uint64 {
	t.Helper()
	w := &summary{Writer: reply.Discard, meter: &heapMeter{}}
	for _, key := range keys {
		if _, err := e.Detached(command.Lookup([]byte("DUMP")), 0, bytesOf([]string{"DUMP", key}), clock, 7, w); err != nil {
			t.Fatal(err)
		}
	}
	return w.hash
}

// meter is told of the bytes that a command reads from files and writes to its reply.
type meter interface{ event(size int) }

// heapMeter measures the peak of the live heap. It collects garbage and samples the heap while the command waits for it: when the command
// reads a file, changes a key or writes its reply. So the result does not depend on when the collector happens to run.
type heapMeter struct {
	running   atomic.Bool
	mu        sync.Mutex // guards the other fields, and stops concurrent readers, whose garbage would count as live
	events    int
	allocated int64 // in total, at the last sample
	base      int64
	peak      int64
}

// sampleInterval is how many bytes are allocated between two samples.
const sampleInterval = 2 << 20

func readMetric(name string) int64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}

func (m *heapMeter) start() {
	runtime.GC() // pools and finalizers keep the garbage of earlier cases for one more cycle
	runtime.GC()
	m.base, m.allocated = readMetric("/gc/heap/live:bytes"), readMetric("/gc/heap/allocs:bytes")
	m.running.Store(true)
}

func (m *heapMeter) stop() (peak int64) {
	m.running.Store(false)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peak
}

// event notes that the command handles size bytes, and takes a sample if one is due.
func (m *heapMeter) event(size int) {
	if !m.running.Load() {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events++
	if m.events%32 != 1 && size < 16<<10 {
		return
	}
	if allocated := readMetric("/gc/heap/allocs:bytes"); allocated-m.allocated >= sampleInterval {
		runtime.GC()
		m.allocated, m.peak = allocated, max(m.peak, readMetric("/gc/heap/live:bytes")-m.base)
	}
}

func (m *heapMeter) Touched(int, []byte)              { m.event(0) }
func (m *heapMeter) Reaped(int, []byte)               {}
func (m *heapMeter) Flushing(int, keyspace.Look)      {}
func (m *heapMeter) Swapping(int, int, keyspace.Look) {}

type meteredFS struct {
	vfs.FS
	meter meter
}

func (fs meteredFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return meteredFile{f, fs.meter}, nil
}

type meteredFile struct {
	vfs.File
	meter meter
}

func (f meteredFile) ReadAt(p []byte, offset int64) (int, error) {
	f.meter.event(len(p))
	return f.File.ReadAt(p, offset)
}

// Fd hides the descriptor, so that all reads go through ReadAt.
func (f meteredFile) Fd() uintptr { return vfs.InvalidFd }

// summary is a reply.Writer that keeps only a hash of the reply, its size and its first error.
type summary struct {
	reply.Writer
	meter meter
	hash  uint64
	size  int
	err   string

	onBegin func() // if set, is called before each command of an entry
}

func (s *summary) Begin(int) reply.Writer {
	if s.onBegin != nil {
		s.onBegin()
	}
	return s
}

func (s *summary) End(int) {}

func (s *summary) Bulk(b []byte) {
	s.meter.event(len(b))
	s.hash, s.size = xxh3.HashSeed(b, s.hash), s.size+len(b)
}

func (s *summary) Int(n int64) {
	var b [8]byte
	s.Bulk(binary.LittleEndian.AppendUint64(b[:0], uint64(n)))
}

func (s *summary) Error(text string) {
	s.meter.event(math.MaxInt)
	if s.err == "" {
		s.err = text
	}
}

func (s *summary) BulkString(text string) { s.Bulk([]byte(text)) }
func (s *summary) Simple(text string)     { s.Bulk([]byte(text)) }
func (s *summary) Double(f float64)       { s.Int(int64(math.Float64bits(f))) }
func (s *summary) Null()                  { s.Int(-1) }
func (s *summary) Array(n int)            { s.Int(int64(n)) }
func (s *summary) Set(n int)              { s.Int(int64(n)) }
func (s *summary) Map(n int)              { s.Int(int64(n)) }
func (s *summary) Pairs(n int)            { s.Int(int64(n)) }

// The methods of reply.Spooler.
func (s *summary) BeginBulk(n int) { s.Int(int64(n)) }
func (s *summary) Raw(b []byte)    { s.Bulk(b) }
func (s *summary) EndBulk()        {}
func (s *summary) NewSection() reply.Section {
	return &section{summary{Writer: reply.Discard, meter: s.meter}, s}
}

type section struct {
	summary
	parent *summary
}

func (s *section) Flush() {
	s.parent.Int(int64(s.hash))
	s.parent.size += s.size
	s.Reset()
}

func (s *section) Reset() { s.hash, s.size = 0, 0 }
