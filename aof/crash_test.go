package aof

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/larder-db/larder/internal/test/long"
)

// tracker records, for each shard, the states that its log may have after a crash at the current point in time.
type tracker struct {
	mu      sync.Mutex
	allowed map[uint64][]state
}

func newTracker() *tracker { return &tracker{allowed: make(map[uint64][]state)} }

func (tr *tracker) current(shard uint64) state {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	if a := tr.allowed[shard]; len(a) > 0 {
		return a[0]
	}
	return state{}
}

// step runs an operation that takes the shard through the given states. If the log fails permanently, all of them
// remain possible. After any other error, the shard must be unchanged.
func (tr *tracker) step(shard uint64, op func() error, through ...state) error {
	before := tr.current(shard)
	tr.set(shard, append([]state{before}, through...))
	err := op()
	switch {
	case err == nil:
		tr.set(shard, through[len(through)-1:])
	case !errors.Is(err, ErrDead):
		tr.set(shard, []state{before})
	}
	return err
}

// cut runs CutBelow. state.matches tolerates a cut that was lost, so a partial failure needs no special handling.
func (tr *tracker) cut(s *ShardLog, below uint64) error {
	before := tr.current(s.id)
	tr.set(s.id, []state{before, before.cut(below)})
	err := s.CutBelow(below)
	if !errors.Is(err, ErrDead) {
		tr.set(s.id, []state{before.cut(below)})
	}
	return err
}

func (tr *tracker) set(shard uint64, states []state) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.allowed[shard] = states
}

// freeze calls fn while no operation can begin or be acknowledged.
func (tr *tracker) freeze(fn func(allowed map[uint64][]state)) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	fn(tr.allowed)
}

// workload runs operations of all kinds on three shards. It stops early if the log fails permanently.
func workload(l *Log, tr *tracker) error {
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range 90 {
		shard := uint64(1 + i%2)
		if i%30 == 5 {
			shard = 3 // a mostly idle shard, whose entries must be carried forward
		}
		s, now := l.Shard(shard), tr.current(shard)
		term := uint64(1 + i/10)
		var err error
		switch kind := rng.IntN(10); {
		case kind == 0 && now.last > now.first+2:
			err = tr.step(shard, func() error { return s.DeleteRange(now.last-1, now.last) }, now.truncated(now.last-1))
		case (kind == 1 || kind == 2 || kind == 3) && now.last > now.first:
			err = tr.cut(s, now.last-1)
		case i == 50:
			err = tr.step(shard, func() error { return s.Reset(now.last+10, term) }, now.reset(now.last+10, term))
		default:
			first, last := now.last+1, now.last+1+uint64(rng.IntN(6))
			var through []state
			for index := first; index <= last; index++ {
				through = append(through, now.stored(first, index, term))
			}
			err = tr.step(shard, func() error { return s.StoreLogs(batch(first, last, term)) }, through...)
		}
		if errors.Is(err, ErrDead) {
			return err
		}
		if i%7 == 0 {
			l.onTick()
			if quiet := tr.current(3); quiet.last > 0 {
				if err := tr.cut(l.Shard(3), quiet.last); errors.Is(err, ErrDead) {
					return err
				}
			}
		}
		l.waitForKeeper()
	}
	return nil
}

// verifyRecovery opens the log after a crash and checks that each shard is in an allowed state. It then appends
// entries, reopens the log and checks it again.
func verifyRecovery(t *testing.T, fs vfs.FS, allowed map[uint64][]state) {
	t.Helper()
	opts, _ := testOptions(fs)
	found := make(map[uint64]state)
	l := mustOpen(t, opts)
	for shard, states := range allowed {
		s := l.Shard(shard)
		st, err := matchingState(s, states)
		if err != nil {
			t.Fatalf("shard %d: %v", shard, err)
		}
		found[shard] = st.stored(st.last+1, st.last+2, 99)
		must(t, s.StoreLogs(batch(st.last+1, st.last+2, 99)))
	}
	for _, shard := range l.Shards() {
		if first, _ := l.Shard(shard).FirstIndex(); first > 0 && len(allowed[shard]) == 0 {
			t.Fatalf("shard %d has entries, but was never written", shard)
		}
	}
	must(t, l.Close())
	l = mustOpen(t, opts)
	for shard, st := range found {
		if err := st.matches(l.Shard(shard)); err != nil {
			t.Fatalf("shard %d after reopening: %v", shard, err)
		}
	}
	must(t, l.Close())
}

func matchingState(s *ShardLog, states []state) (state, error) {
	var errs []error
	for _, st := range states {
		err := st.matches(s)
		if err == nil {
			return st, nil
		}
		errs = append(errs, err)
	}
	return state{}, errors.Join(errs...)
}

// TestCrashAtEveryOperationKeepsAcknowledgedEntries simulates a power loss before each file operation, keeping none,
// some or all of the unsynced data. Recovery must find all acknowledged changes, and at most the operation in flight
// besides.
func TestCrashAtEveryOperationKeepsAcknowledgedEntries(t *testing.T) {
	type crash struct {
		fs      *vfs.MemFS
		allowed map[uint64][]state
		name    string
	}
	var crashes []crash
	mem, tr := vfs.NewCrashableMem(), newTracker()
	points := 0
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		tr.freeze(func(allowed map[uint64][]state) {
			points++
			copied := make(map[uint64][]state)
			maps.Copy(copied, allowed)
			for seed, percent := range []int{0, 100, 50, 50, 20, 80} {
				crashes = append(crashes, crash{
					fs:      mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(uint64(points), uint64(seed)))}),
					allowed: copied,
					name:    fmt.Sprintf("point %d, seed %d, %d%% of unsynced data kept", points, seed, percent),
				})
			}
		})
		return nil
	}))
	must(t, mem.MkdirAll(testDir, 0o755))
	root, err := mem.OpenDir("/")
	must(t, err)
	must(t, errors.Join(err, root.Sync(), root.Close()))
	opts, _ := testOptions(fs)
	l := mustOpen(t, opts)
	must(t, workload(l, tr))
	if l.Stats().SegmentsRetired == 0 {
		t.Fatal("the workload retires no segment")
	}
	must(t, l.Close())
	for i := 0; i < len(crashes); i += long.Shrink(long.Or(long.RaceFactor, 31), 127) {
		s := crashes[i]
		if !t.Run(s.name, func(t *testing.T) { verifyRecovery(t, s.fs, s.allowed) }) {
			return
		}
	}
	t.Logf("%d crash points", points)
}

// TestIOErrorAtEveryOperationKeepsAcknowledgedEntries fails each file operation in turn. The log must either continue,
// or fail permanently and call Fatal once. In both cases, acknowledged entries survive a restart and a power loss.
func TestIOErrorAtEveryOperationKeepsAcknowledgedEntries(t *testing.T) {
	const tooMany = 10_000
	for k := int32(0); k < tooMany; k += long.Or[int32](long.RaceFactor, 23) {
		mem, tr := vfs.NewCrashableMem(), newTracker()
		index := errorfs.OnIndex(k)
		opts, fatal := testOptions(errorfs.Wrap(mem, index))
		l, err := Open(opts)
		if err == nil {
			err = workload(l, tr)
			dead := errors.Is(err, ErrDead)
			// The error may have hit a background goroutine after the workload's last operation.
			if !dead && len(fatal.all()) > 0 && l.Sync() == nil {
				t.Fatalf("operation %d: Fatal was called, but Sync still succeeds", k)
			}
			closeErr := l.Close() // waits for the background goroutines, which may be about to call Fatal
			if dead && len(fatal.all()) == 0 {
				t.Fatalf("operation %d: the log is dead, but Fatal was not called", k)
			}
			if len(fatal.all()) > 1 {
				t.Fatalf("operation %d: Fatal was called %d times", k, len(fatal.all()))
			}
			if err == nil && closeErr == nil && index.Load() >= 0 {
				return // no error was injected, so all operations have been covered
			}
		} else if !errors.Is(err, errorfs.ErrInjected) {
			t.Fatalf("operation %d: %v", k, err)
		}
		allowed := tr.allowed
		crashed := mem.CrashClone(vfs.CrashCloneCfg{})
		if !t.Run(fmt.Sprintf("operation %d", k), func(t *testing.T) { verifyRecovery(t, mem, allowed) }) {
			return
		}
		if !t.Run(fmt.Sprintf("operation %d, power lost", k), func(t *testing.T) {
			if err := crashed.MkdirAll(testDir, 0o755); err != nil {
				t.Fatal(err)
			}
			verifyRecovery(t, crashed, allowed)
		}) {
			return
		}
	}
	t.Fatalf("more than %d operations", tooMany)
}
