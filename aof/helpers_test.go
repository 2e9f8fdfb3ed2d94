package aof

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"go.uber.org/goleak"

	"github.com/larder-db/larder/internal/test/storetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const testDir = "log"

// incarnationCount is shared by all test logs, so that a reused file never gets the same incarnation twice.
var incarnationCount atomic.Uint64

// testOptions returns options with small segments and no automatic ticks, and a recorder of calls to Options.Fatal.
func testOptions(fs vfs.FS) (Options, *fatalRecorder) {
	f := new(fatalRecorder)
	return Options{
		FS:          fs,
		Dir:         testDir,
		SegmentSize: minSegmentSize,
		Ticks:       make(chan time.Time),
		BootID:      "boot-1",
		Fatal:       f.record,
		Random:      func() uint64 { return incarnationCount.Add(1) * 0x9e3779b97f4a7c15 },
	}, f
}

type fatalRecorder struct {
	sync.Mutex
	errs []error
}

func (f *fatalRecorder) record(err error) {
	f.Lock()
	defer f.Unlock()
	f.errs = append(f.errs, err)
}

func (f *fatalRecorder) all() []error {
	f.Lock()
	defer f.Unlock()
	return slices.Clone(f.errs)
}

func mustOpen(t testing.TB, opts Options) *Log {
	t.Helper()
	l, err := Open(opts)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// waitForKeeper waits until the keeper goroutine has no segment left to preallocate or retire.
func (l *Log) waitForKeeper() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.mu.failed == nil && (l.shouldPrepareLocked() || l.mu.retire || l.mu.keeping) {
		l.work.Signal()
		l.changed.Wait()
	}
}

// entry returns an entry derived from index and term. Its data is incompressible and varies in size; some entries are
// larger than a segment.
func entry(index, term uint64) *raft.Log {
	log := storetest.Entry(index, term)
	rng := rand.New(rand.NewPCG(index, term))
	size := rng.IntN(600)
	switch index % 37 {
	case 11:
		size = 5000
	case 29:
		size = 20_000
	}
	log.Data = make([]byte, size)
	for i := range log.Data {
		log.Data[i] = byte(rng.Uint32())
	}
	return log
}

func batch(first, last, term uint64) []*raft.Log {
	var logs []*raft.Log
	for index := first; index <= last; index++ {
		logs = append(logs, entry(index, term))
	}
	return logs
}

// state is the model of a shard's log: it holds the entries from first to last, and entry i has term terms[i].
type state struct {
	first, last uint64
	terms       []uint64
}

func (s state) String() string { return fmt.Sprintf("[%d..%d]", s.first, s.last) }

func (s state) stored(first, last, term uint64) state {
	if s.last == 0 {
		s.first = first
	}
	s.terms = slices.Clone(s.terms)
	for index := first; index <= last; index++ {
		for uint64(len(s.terms)) <= index {
			s.terms = append(s.terms, 0)
		}
		s.terms[index] = term
	}
	s.last = last
	return s
}

func (s state) truncated(from uint64) state {
	if s.last = from - 1; s.last < s.first {
		return state{terms: s.terms}
	}
	return s
}

func (s state) cut(below uint64) state {
	s.first = max(s.first, below)
	return s
}

func (s state) reset(index, term uint64) state {
	s = state{terms: s.terms}.stored(index, index, placeholderTerm+term)
	return s
}

// placeholderTerm is added to a term in state.terms to mark the placeholder entry that Reset writes.
const placeholderTerm = 1 << 32

func (s state) want(index uint64) *raft.Log {
	term := s.terms[index]
	if term >= placeholderTerm {
		return &raft.Log{Index: index, Term: term - placeholderTerm, Type: raft.LogNoop}
	}
	return entry(index, term)
}

// matches returns an error if the shard's log differs from s. A prefix that was cut is allowed to reappear.
func (s state) matches(log *ShardLog) error {
	first, _ := log.FirstIndex()
	last, _ := log.LastIndex()
	if last != s.last || first > s.first || (s.last > 0) != (first > 0) {
		return fmt.Errorf("the log has [%d..%d], want %v", first, last, s)
	}
	for index := first; index > 0 && index <= last; index++ {
		var got raft.Log
		if err := log.GetLog(index, &got); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
		if err := storetest.Same(&got, s.want(index)); err != nil {
			return err
		}
	}
	return nil
}

// image holds the contents of a log directory, by file name.
type image map[string][]byte

func readImage(t testing.TB, fs vfs.FS) image {
	t.Helper()
	names, err := fs.List(testDir)
	must(t, err)
	im := make(image)
	for _, name := range names {
		f, err := fs.Open(fs.PathJoin(testDir, name))
		must(t, err)
		im[name], err = io.ReadAll(f)
		must(t, errors.Join(err, f.Close()))
	}
	return im
}

// mount returns a file system with the image's files. The named file gets the contents changed, or is omitted if
// changed is nil.
func (im image) mount(t testing.TB, name string, changed []byte) vfs.FS {
	t.Helper()
	fs := vfs.NewMem()
	must(t, fs.MkdirAll(testDir, 0o755))
	for n, data := range im {
		if n == name {
			data = changed
		}
		if data != nil {
			putFile(t, fs, n, data)
		}
	}
	return fs
}

func putFile(t testing.TB, fs vfs.FS, name string, data []byte) {
	t.Helper()
	f, err := fs.Create(fs.PathJoin(testDir, name), vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(slices.Clone(data))
	must(t, errors.Join(err, f.Close()))
}

// incarnationOf returns the incarnation in the header of a segment file.
func incarnationOf(data []byte) uint64 { return binary.LittleEndian.Uint64(data[16:]) }

// fixHeaderChecksum recomputes the checksum of a segment header.
func fixHeaderChecksum(header []byte) []byte {
	binary.LittleEndian.PutUint32(header[32:], crc32.Checksum(header[:32], castagnoli))
	return header
}

func timeAt(nanoseconds int64) time.Time { return time.Unix(0, nanoseconds) }
