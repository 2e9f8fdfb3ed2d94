package front

import (
	"bytes"
	"math"
	"math/rand/v2"
	"path/filepath"
	"testing"
)

func newSpillingFront(t *testing.T, dir string, limit int64) *Front {
	t.Helper()
	f, err := New(Options{Reserve: 4 << 30, Hash: strongHash, Slot: modelSlot, SpillDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	f.SetLimit(limit)
	return f
}

// drain calls Drain until it has nothing more to do.
func drain(t *testing.T, f *Front, maxResident int64) {
	t.Helper()
	for {
		more, empty := f.Drain(16, maxResident)
		if empty != nil {
			if err := empty.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if !more {
			return
		}
	}
}

func TestSpillingFrontMatchesModel(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 1))
	m := newModel(t, r.IntN, 400, strongHash)
	m.close()
	m.f = newSpillingFront(t, t.TempDir(), 1)
	defer m.close()
	for i := range m.spaces {
		m.spaces[i] = m.newSpace()
	}
	spilled := 0
	for i := range 12000 / raceFactor {
		m.step()
		if i%100 == 0 {
			spilled += min(int(m.f.Spilled()), 1)
			limit := int64(1 + r.IntN(400<<10))
			m.f.SetLimit(limit)
			drain(t, m.f, limit)
			m.checkAll()
		}
	}
	if spilled < 5 {
		t.Fatalf("entries were spilled at only %d checks", spilled)
	}
	m.f.SetLimit(0)
	m.begin(&m.views) // ending a view requests a drain pass
	for m.checkpoint != nil {
		m.stepCheckpoint()
	}
	for len(m.views) > 0 {
		m.stepView(0)
	}
	drain(t, m.f, math.MaxInt64)
	m.finish()
}

func TestDirtyEntriesBeyondTheLimitLeaveMemory(t *testing.T) {
	const limit, total = 1 << 20, 48 << 20
	for _, size := range []int{3000, 200 << 10} {
		f := newSpillingFront(t, t.TempDir(), limit)
		sp := f.AddSpace(0, nil, 0)
		before, peak := mappedFileBytes(), int64(0)
		valueOf := func(i int) []byte { return bytes.Repeat(number(i), size/4) }
		check := func() {
			for i := range total / size {
				if l := locate(f, sp, number(i)); !l.Known() || !bytes.Equal(f.Item(&l).Value, valueOf(i)) {
					t.Fatalf("values of %d bytes: key %d is missing or has the wrong value", size, i)
				}
				peak = max(peak, mappedFileBytes()-before)
			}
		}
		for i := range total / size {
			put(t, f, sp, number(i), valueOf(i))
		}
		check()
		if f.Resident() > 2*limit || peak > 6*spillWindow {
			t.Errorf("values of %d bytes: %d bytes of memory and %d of the file were resident, want at most %d and %d", size, f.Resident(), peak, 2*limit, 6*spillWindow)
		}
		f.SetLimit(0)
		drain(t, f, math.MaxInt64)
		if check(); f.HasSpill() || f.Spilled() != 0 {
			t.Errorf("values of %d bytes: %d bytes are spilled after Drain, want a closed file", size, f.Spilled())
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEntriesStayInMemoryIfTheyCannotBeSpilled(t *testing.T) {
	f := newSpillingFront(t, filepath.Join(t.TempDir(), "missing"), 1)
	defer f.Close()
	sp := f.AddSpace(0, nil, 0)
	for i := range 100 {
		put(t, f, sp, number(i), make([]byte, 5000))
	}
	if s := f.Stats(); s.Entries != 100 || s.Spilled != 0 {
		t.Errorf("%d entries, %d bytes spilled; want 100 and 0", s.Entries, s.Spilled)
	}
}

func TestCheckpointOfDeletedSpilledNodesMapsLittle(t *testing.T) {
	const nodes = 12_000
	f := newSpillingFront(t, t.TempDir(), 1)
	defer f.Close()
	sp := f.AddSpace(0, nil, 0)
	f.AddNodes(sp, 1, nil)
	for id := range uint32(nodes) {
		put(t, f, sp.Nodes, AppendNodeKey(nil, 7, NodeHash(1, id)), make([]byte, 4000))
	}
	w := f.BeginCheckpoint()
	defer w.End()
	for f.FreeNodes(sp.Nodes, 7, 1, 1000) {
	}
	before, peak, visited, last := mappedFileBytes(), int64(0), 0, Position{}
	for more := true; more; {
		_, _, more = w.Step(256, func(r Record) {
			if visited > 0 && r.compare(last) <= 0 {
				t.Fatalf("record %d is repeated or out of order", visited)
			}
			visited, last, peak = visited+1, r.Position, max(peak, mappedFileBytes()-before)
		})
	}
	if visited != nodes || peak > 6*spillWindow {
		t.Errorf("the walk visited %d nodes with %d bytes mapped, want %d with at most %d", visited, peak, nodes, 6*spillWindow)
	}
}
