package scratch

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// spaces returns spaces in which data stays in memory, needs one merge, needs several, and cannot be written.
func spaces(t *testing.T) map[string]Space {
	return map[string]Space{
		"memory":      {},
		"one pass":    {Dir: t.TempDir(), MaxMemory: 64 << 10, Owner: newOwner(t)},
		"many passes": {Dir: t.TempDir(), MaxMemory: 1 << 10, Owner: newOwner(t)},
		"no files":    {Dir: filepath.Join(t.TempDir(), "missing"), MaxMemory: 1 << 10, Owner: newOwner(t)},
	}
}

func newOwner(t *testing.T) *Owner {
	o := &Owner{Fail: func(err error) { t.Error(err) }}
	t.Cleanup(o.Close)
	return o
}

type pair struct {
	key  uint64
	data string
}

func read(l *List) (all []pair) {
	for key, b := range l.All() {
		all = append(all, pair{key, string(b)})
	}
	return all
}

func TestListOrderDoesNotDependOnMemory(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var added []pair
	for i := range 5000 {
		added = append(added, pair{rnd.Uint64N(20), fmt.Sprintf("%c%*d", 'a'+rnd.IntN(3), rnd.IntN(40), i)})
	}
	added[7].data += string(make([]byte, 100<<10))
	sorted := slices.Clone(added)
	slices.SortStableFunc(sorted, func(a, b pair) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.data[0], b.data[0])) })
	for name, space := range spaces(t) {
		plain, byFirst := space.List(), space.Sorted(func(a, b []byte) int { return bytes.Compare(a[:1], b[:1]) })
		for _, p := range added {
			plain.Add(p.key, []byte(p.data[:1]), []byte(p.data[1:]))
			byFirst.Add(p.key, []byte(p.data))
		}
		for range 2 {
			if got := read(plain); !slices.Equal(got, added) {
				t.Errorf("%s: %d records differ from the %d that were added", name, len(got), len(added))
			}
			if got := read(byFirst); !slices.Equal(got, sorted) {
				t.Errorf("%s: %d records differ from the %d of a stable sort", name, len(got), len(sorted))
			}
		}
		if names, _ := os.ReadDir(space.Dir); len(names) > 0 {
			t.Errorf("%s: the directory has %v, want no names", name, names)
		}
		plain.Close()
		byFirst.Close()
	}
}

func TestListSurvivesFailedWrite(t *testing.T) {
	space := Space{Dir: t.TempDir(), MaxMemory: 256, Owner: newOwner(t)}
	l := space.Sorted(Stable)
	defer l.Close()
	var want []pair
	for i := range uint64(200) {
		if i == 100 {
			l.tape.tail = append(l.tape.tail, 0) // the state after a short write
		}
		l.Add(200-i, []byte("record"))
		want = append(want, pair{i + 1, "record"})
	}
	if got := read(l); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestListReportsFailedRead(t *testing.T) {
	space := Space{Dir: t.TempDir(), MaxMemory: 16, Owner: newOwner(t)}
	var err error
	space.Owner.Fail = func(e error) { err = e }
	l := space.List()
	l.Add(1, []byte("record"))
	l.tape.close()
	if got := read(l); len(got) > 0 || err == nil {
		t.Errorf("got %v and error %v, want only an error", got, err)
	}
}

func TestSetIsItsModel(t *testing.T) {
	for name, space := range spaces(t) {
		rnd := rand.New(rand.NewPCG(3, 4))
		s, model := space.Set(3000), map[string]bool{}
		for i := range 9000 {
			m := fmt.Sprint(rnd.IntN(3000))
			if got := s.Has([]byte(m)); got != model[m] {
				t.Fatalf("%s: Has(%s) = %v, want %v", name, m, got, model[m])
			}
			if got := s.Add([]byte(m)); got == model[m] {
				t.Fatalf("%s: Add(%s) = %v, want %v", name, m, got, !model[m])
			}
			model[m] = true
			s.readOnly = s.readOnly || i == 6000 // as after a failed write
		}
	}
}

func TestArrayIsItsModel(t *testing.T) {
	for name, space := range spaces(t) {
		a, model := NewArray[[3]int](space), [][3]int(nil)
		for i := range 7000 {
			a.Add([3]int{i, -i, 1})
			model = append(model, [3]int{i, -i, 1})
			if got := a.At(i / 2); got != model[i/2] {
				t.Fatalf("%s: At(%d) = %v, want %v", name, i/2, got, model[i/2])
			}
		}
		if got := slices.Collect(a.All()); !slices.Equal(got, model) {
			t.Errorf("%s: %d values differ from the %d that were added", name, len(got), len(model))
		}
	}
}
