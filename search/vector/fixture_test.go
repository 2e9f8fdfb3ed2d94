package vector

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/kv"
	"github.com/larder-db/larder/search/budget"
)

const testPrefix = "v\xff"

// A view is a version of an index, with the vectors that it should contain.
type view struct {
	t       testing.TB
	index   *Index
	reader  kv.Reader
	vectors map[uint32][]float32
}

// A fixture is an index in a DB in memory.
type fixture struct {
	view
	db     kv.DB
	cache  *Cache
	writer *Writer // nil outside of write
}

type silentLogger struct{ pebble.Logger }

func (silentLogger) Infof(string, ...any) {}

func must(t testing.TB, err error) {
	if err != nil {
		t.Helper()
		t.Fatal(err)
	}
}

func newFixture(t testing.TB, spec Spec) *fixture {
	db, err := kv.Open("", &pebble.Options{FormatMajorVersion: pebble.FormatValueSeparation, FS: vfs.NewMem(), DisableWAL: true, Merger: Merger, Logger: silentLogger{pebble.DefaultLogger}})
	must(t, err)
	t.Cleanup(func() { must(t, db.Close()) })
	f := &fixture{view: view{t: t, reader: db, vectors: map[uint32][]float32{}}, db: db, cache: NewCache()}
	f.index, err = Open(db, []byte(testPrefix), spec, f.cache)
	must(t, err)
	return f
}

// write commits the calls of put and remove that changes makes, as one batch.
func (f *fixture) write(changes func()) {
	b := f.db.NewIndexedBatch()
	defer b.Close()
	f.writer = f.index.Writer(b)
	changes()
	next, err := f.writer.Finish()
	must(f.t, err)
	must(f.t, b.Commit(pebble.NoSync))
	f.index, f.writer = next, nil
}

func (f *fixture) put(id uint32, v []float32) {
	if f.vectors[id] == nil && id%4 != 0 {
		must(f.t, f.writer.Add(id, v))
	} else {
		must(f.t, f.writer.Put(id, v))
	}
	f.vectors[id] = v
}

func (f *fixture) remove(id uint32) {
	must(f.t, f.writer.Delete(id))
	delete(f.vectors, id)
}

// fill puts the vectors 0 to n-1.
func (f *fixture) fill(n int, vector func(i int) []float32) {
	for start := 0; start < n; start += 200 {
		f.write(func() {
			for i := start; i < min(start+200, n); i++ {
				f.put(uint32(i), vector(i))
			}
		})
	}
}

func (f *fixture) reopen() {
	f.index.Forget()
	if got := f.cache.Bytes(); got != 0 {
		f.t.Fatalf("the cache has %d bytes after Forget, want 0", got)
	}
	must(f.t, f.db.Flush())
	var err error
	f.index, err = Open(f.db, []byte(testPrefix), f.index.spec, f.cache)
	must(f.t, err)
}

// snapshot returns a view that later writes do not affect.
func (f *fixture) snapshot() view {
	snapshot := f.db.NewSnapshot()
	f.t.Cleanup(func() { must(f.t, snapshot.Close()) })
	return view{f.t, f.index, snapshot, maps.Clone(f.vectors)}
}

// search runs req, with a Distance that rejects the IDs for which hidden, if not nil, is true. It also returns the number
// of calls of Distance.
func (v view) search(req Request, hidden func(id uint32) bool) ([]Neighbor, int) {
	asked := map[uint32]bool{}
	req.Distance = func(id uint32) (float64, bool, error) {
		if asked[id] || v.vectors[id] == nil {
			v.t.Errorf("Distance of %d: asked before: %v, vector: %v", id, asked[id], v.vectors[id])
			return 0, false, nil
		}
		asked[id] = true
		return v.index.spec.Distance(req.Vector, v.vectors[id]), hidden == nil || !hidden(id), nil
	}
	var b budget.Budget
	found, err := v.index.Search(v.reader, req, &b)
	if err != nil || b.Used() != cap(found)*neighborBytes {
		v.t.Errorf("Search: error %v; %d bytes are accounted for, want %d", err, b.Used(), cap(found)*neighborBytes)
	}
	return found, len(asked)
}

// bruteForce returns the exact result of search.
func (v view) bruteForce(req Request, hidden func(id uint32) bool) []Neighbor {
	var found []Neighbor
	limit := req.Radius
	if req.K > 0 {
		limit = math.Inf(1)
	}
	for id, vector := range v.vectors {
		if req.Allow != nil && !req.Allow.Contains(id) || req.Deny != nil && req.Deny.Contains(id) || hidden != nil && hidden(id) {
			continue
		}
		if d := v.index.spec.Distance(req.Vector, vector); d <= limit {
			found = append(found, Neighbor{id, d})
		}
		if req.K > 0 && len(found) > 2*req.K {
			slices.SortFunc(found, CompareNeighbors)
			found, limit = found[:req.K], found[req.K-1].Distance
		}
	}
	slices.SortFunc(found, CompareNeighbors)
	if req.K > 0 {
		found = found[:min(req.K, len(found))]
	}
	return found
}

// checkInvariants checks the invariants of the package comment, and that the DB has no other keys.
func (v view) checkInvariants() {
	t, x := v.t, v.index
	var l loader
	defer l.release()
	var exact point
	live, keys := 0, len(x.groups)+2*x.partitions+len(v.vectors)+min(len(x.origin), 1)
	for _, g := range x.groups {
		if n := len(g.partitions); n == 0 || n > maxGroupSize || n != g.centers.len() {
			t.Fatalf("a group has %d partitions and %d centers", n, g.centers.len())
		}
		for i, p := range g.partitions {
			rows, ids, err := l.load(v.reader, &p)
			must(t, err)
			for slot, id := range ids {
				if p.dead.has(slot) {
					continue
				}
				live++
				if location, ok, err := readLocation(v.reader, x.key(nil, locationKey, id)); !ok || location != p.id {
					t.Fatalf("vector %d is in partition %d, but its location is %d, %v, %v", id, p.id, location, ok, err)
				}
				exact.set(v.vectors[id], x.spec.Metric, x.origin)
				if d, bound := distanceToRow(&exact, rows.row(slot), 0), rows.trailer(slot).maxError(); d > bound {
					t.Fatalf("vector %d has the error %g, above its bound %g", id, d, bound)
				}
				if d := distanceToRow(&exact, g.centers.row(i), exact.extraSquare()); d > p.radius {
					t.Fatalf("vector %d is %g from its center, beyond the radius %g", id, d, p.radius)
				}
			}
		}
	}
	it, err := v.reader.NewIter(nil)
	must(t, err)
	defer it.Close()
	for it.First(); it.Valid(); it.Next() {
		keys--
	}
	if live != len(v.vectors) || x.Len() != live || keys != 0 {
		t.Fatalf("%d live rows and Len %d, want %d; %d keys are missing", live, x.Len(), len(v.vectors), keys)
	}
}

func distanceToRow(p *point, r row, squares float64) float64 {
	for i, x := range p.coords {
		diff := x - r.trailer().scale()*float64(int8(r[i]))
		squares += diff * diff
	}
	return math.Sqrt(squares)
}
