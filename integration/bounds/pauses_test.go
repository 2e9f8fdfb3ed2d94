package bounds

import (
	"math"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/internal/test/long"
)

const (
	// maxLatchedWork is the work, in bytes, that a command may do without admitting readers.
	maxLatchedWork = 3 << 20
	// workPerChange is the work of changing a key or a node.
	workPerChange = 4 << 10
)

// unpausedCases lists the cases that may exceed maxLatchedWork, with the reasons.
var unpausedCases = map[string]string{
	"DUMP json": "it converts the whole document in memory",
}

// TestCommandsAdmitReaders runs each command on large, cold values, and bounds its work between two admissions of readers. Reads are
// included, because scripts and transactions run them in Apply. make check runs every fifth case.
func TestCommandsAdmitReaders(t *testing.T) {
	long.Costly(t, "runs commands on values of 8 MB")
	dir := t.TempDir()
	createData(t, dir)
	for i, c := range allCases(t) {
		if i%long.Or(1, 5) != 0 || unpausedCases[c.name] != "" {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			m := &workMeter{}
			e := openEngine(t, meteredFS{vfs.Default, m}, dir, smallBudget)
			defer e.Close()
			defer e.Keys().Observe(m)()
			e.Keys().SetPauseHook(keyspace.PauseHook{Latched: m.setLatched})
			apply(t, e, &summary{Writer: reply.Discard, meter: m, onBegin: func() { m.setLatched(true) }}, 1, c.args)
			m.setLatched(false)
			if m.longest > maxLatchedWork {
				t.Errorf("it did %d kB of work without admitting readers, want at most %d", m.longest>>10, maxLatchedWork>>10)
			}
		})
	}
}

// workMeter adds up the bytes that a command reads from files, changes, allocates and writes to its reply.
type workMeter struct {
	work      atomic.Int64
	allocated int64 // in total, at the start of the interval
	longest   int64
}

func (m *workMeter) event(size int) {
	if size < math.MaxInt {
		m.work.Add(int64(size))
	}
}

func (m *workMeter) Touched(int, []byte)              { m.event(workPerChange) }
func (m *workMeter) Reaped(int, []byte)               { m.event(workPerChange) }
func (m *workMeter) Flushing(int, keyspace.Look)      {}
func (m *workMeter) Swapping(int, int, keyspace.Look) {}

func (m *workMeter) setLatched(held bool) {
	work, allocated := m.work.Swap(0), readMetric("/gc/heap/allocs:bytes")
	if !held {
		m.longest = max(m.longest, work+allocated-m.allocated)
	}
	m.allocated = allocated
}
