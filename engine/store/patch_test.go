package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// viewSource is a PatchSource that asks views in turn, and counts the bytes of queries and answers.
type viewSource struct {
	views []*View
	bytes int
}

func (x *viewSource) CheckSpace() error { return nil }

func (x *viewSource) Fetch(b *PatchBatch) (err error) {
	for _, v := range slices.Repeat(x.views, 4) {
		if summary := b.Summary(); summary != nil {
			x.bytes += len(summary)
			if same, _ := v.Matches(summary); same {
				return b.KeepAll()
			}
		}
		query := b.Query()
		x.bytes += len(query)
		if err = v.Differences(query, func(stored, value []byte) error {
			x.bytes += len(stored) + len(value)
			return b.Add(stored, value)
		}); !errors.Is(err, ErrCorrupt) {
			break
		}
	}
	return err
}

func newViewSource(t *testing.T, stores ...*Store) *viewSource {
	x := new(viewSource)
	for _, s := range stores {
		v, err := s.View()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = v.Close() })
		x.views = append(x.views, v)
	}
	return x
}

// installPatch builds and commits one patch.
func installPatch(t *testing.T, s *Store, plan *PatchPlan, source *viewSource) error {
	r, err := s.NewPatch(t.Context(), plan, source, 7)
	if err != nil {
		return err
	}
	defer r.Abort()
	m, _ := source.views[0].Meta()
	if err := r.Finish(m); err != nil {
		return err
	}
	if err := r.Shut(t.Context()); err != nil {
		return err
	}
	return r.Commit()
}

// patchAll finds the damage of a store, and patches until none is left.
func patchAll(t *testing.T, s *Store, source *viewSource) error {
	if err := s.FindDamage(t.Context()); err != nil {
		return err
	}
	for range 20 {
		plan, err := s.PlanPatch(t.Context())
		if err != nil || plan.Empty() {
			return err
		}
		if err := installPatch(t, s, plan, source); err != nil {
			return err
		}
	}
	return fmt.Errorf("the damage remains: %w", s.KnownDamage())
}

// patchShape describes the records of a store.
type patchShape struct {
	name  string
	keys  int
	value func(i int, index uint64) []byte
}

var patchShapes = []patchShape{
	{"inline", 6000, func(i int, index uint64) []byte { return noise(i, index, 40) }},
	{"large", 200, func(i int, index uint64) []byte { return noise(i, index, 9000) }},
	{"dictionary", 4000, similarValue},
}

func patchOptions(fs vfs.FS) Options {
	o := smallOptions(fs)
	o.TableSize, o.HoldCompactions, o.Damaged = 64<<10, true, func(error) {}
	return o
}

// write commits checkpoint index. The first sets all keys. Each later one changes and deletes a few, all over the store.
func (p patchShape) write(t *testing.T, s *Store, index uint64) {
	checkpoint(t, s, index, func(c *Checkpoint) {
		if index == 3 {
			c.DropRun(1, 1, 10, 20)
		}
		for i := range p.keys {
			switch l := numberedKey(i); {
			case index == 1 || i%50 == int(index):
				set(t, c, l.Position, string(l.Key), string(p.value(i, index)), int64(i%3)*1000*int64(index))
			case i%170 == int(index):
				if err := c.Delete(l.Position, l.Key); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// build returns a disk with a closed store that has the checkpoints up to last.
func (p patchShape) build(t *testing.T, last uint64) *vfs.MemFS {
	fs := vfs.NewCrashableMem()
	s := openWith(t, patchOptions(fs))
	for index := range last {
		p.write(t, s, index+1)
	}
	closeStore(t, s)
	return fs
}

func cloneDisk(fs *vfs.MemFS) *vfs.MemFS { return crashtest.Left(fs, 100, 1, 1) }

// openUntilEnd opens a store that the end of the test closes.
func openUntilEnd(t *testing.T, fs vfs.FS) *Store {
	s := openWith(t, patchOptions(fs))
	t.Cleanup(func() { closeStore(t, s) })
	return s
}

// expectIntact checks that a store equals want, and that the files which it keeps are intact.
func expectIntact(t *testing.T, s *Store, want []string) {
	t.Helper()
	if got := state(t, s); !slices.Equal(got, want) {
		t.Errorf("the store has %d records that differ from the source's %d", len(got), len(want))
	}
	if err := errors.Join(s.FindDamage(t.Context()), s.KnownDamage()); err != nil {
		t.Errorf("damage is left: %v", err)
	}
}

func TestPatchRepairsAnyFileWithLittleTransfer(t *testing.T) {
	for _, shape := range patchShapes {
		t.Run(shape.name, func(t *testing.T) {
			disk := shape.build(t, 3)
			intact := openUntilEnd(t, cloneDisk(disk))
			want, size := state(t, intact), int(intact.Metrics().LiveBytes)
			paths := damage.Files(disk, "shard", "*.sst", "*.val")
			rng := rand.New(rand.NewPCG(1, 2))
			for n := range long.Shrink(long.Or(20*len(paths)/long.RaceFactor, 6), 2) {
				path, kind := paths[rng.IntN(len(paths))], damage.Kinds[max(n%6-3, 0)]
				if tables := damage.Files(disk, "shard", "*.sst"); n%2 == 0 {
					path = tables[rng.IntN(len(tables))]
				}
				t.Run(fmt.Sprint(n, kind, path), func(t *testing.T) {
					fs := cloneDisk(disk)
					if err := damage.File(fs, path, kind, rng); err != nil {
						t.Fatal(err)
					}
					s, err := Open(patchOptions(fs))
					if errors.Is(err, ErrCorrupt) {
						return // the meta record is lost, so the store is replaced as a whole
					} else if err != nil {
						t.Fatal(err)
					}
					source := newViewSource(t, intact)
					err = patchAll(t, s, source)
					if closeStore(t, s); kind == damage.Remove && errors.Is(err, ErrNotPatchable) {
						return
					} else if err != nil {
						t.Fatal(err)
					}
					expectIntact(t, openUntilEnd(t, fs), want)
					// Up to a table of inline values, and the hashes of all records, for tables that span the store.
					if limit := size/10 + 64<<10 + shape.keys*12; source.bytes > limit {
						t.Errorf("%d bytes were transferred for a store of %d; want at most %d", source.bytes, size, limit)
					}
				})
			}
		})
	}
}

func flipValues(t *testing.T, fs vfs.FS, shape patchShape, keys ...int) {
	t.Helper()
	for _, i := range keys {
		if err := damage.Text(fs, damage.Files(fs, "shard", "*.sst", "*.val"), string(shape.value(i, 1)[8:32])); err != nil {
			t.Fatal(err)
		}
	}
}

func TestPatchFetchesOnlyTheDamagedValue(t *testing.T) {
	shape := patchShapes[1]
	disk := shape.build(t, 2)
	intact := openUntilEnd(t, cloneDisk(disk))
	flipValues(t, disk, shape, 100)
	s, source := openUntilEnd(t, disk), newViewSource(t, intact)
	if err := patchAll(t, s, source); err != nil {
		t.Fatal(err)
	}
	expectIntact(t, s, state(t, intact))
	if source.bytes > 9200 {
		t.Errorf("%d bytes were transferred for one value of 9000", source.bytes)
	}
}

func TestWideTableIsPatchedInPieces(t *testing.T) {
	shape := patchShape{keys: 12000, value: patchShapes[0].value}
	disk := shape.build(t, 2)
	intact := openUntilEnd(t, cloneDisk(disk))
	s, source := openUntilEnd(t, disk), newViewSource(t, intact)
	levels, err := s.tablesByLevel()
	if err != nil {
		t.Fatal(err)
	}
	s.NoteDamage(fmt.Errorf("%06d.sst", uint64(slices.Concat(levels...)[0].FileNum))) // of the second checkpoint, which spans all keys
	plan, err := s.PlanPatch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	size := s.Metrics().LiveBytes
	for more := true; more; more = plan.Unfinished() {
		before := s.fs.written.Load()
		if err := installPatch(t, s, plan, source); err != nil {
			t.Fatal(err)
		}
		if written := s.fs.written.Load() - before; written > size/3 {
			t.Fatalf("one patch has written %d bytes in a store of %d", written, size)
		}
	}
	expectIntact(t, s, state(t, intact))
}

func TestPatchTakesEachRecordFromASourceThatHasIt(t *testing.T) {
	shape := patchShapes[1]
	disk := shape.build(t, 2)
	want := state(t, openUntilEnd(t, cloneDisk(disk)))
	var stores []*Store
	for _, keys := range [][]int{{30, 31, 33, 90}, {30, 33}, {31, 90}} {
		fs := cloneDisk(disk)
		flipValues(t, fs, shape, keys...)
		stores = append(stores, openUntilEnd(t, fs))
	}
	if err := patchAll(t, stores[0], newViewSource(t, stores[1])); !errors.Is(err, ErrCorrupt) {
		t.Fatalf("a patch from a source that lacks a record: %v; want ErrCorrupt", err)
	}
	if err := patchAll(t, stores[0], newViewSource(t, stores[1:]...)); err != nil {
		t.Fatal(err)
	}
	expectIntact(t, stores[0], want)
}

func TestComparisonBringsADamagedStoreToALaterIndex(t *testing.T) {
	for _, shape := range patchShapes {
		t.Run(shape.name, func(t *testing.T) {
			disk, later := shape.build(t, 2), openUntilEnd(t, shape.build(t, 4))
			// The damaged table must be replaced. If it were restored, a background read could still report it later.
			if err := damage.RemoveCopies(disk, "shard"); err != nil {
				t.Fatal(err)
			}
			rng := rand.New(rand.NewPCG(3, 4))
			for _, pattern := range []string{"*.sst", "*.val"} {
				if paths := damage.Files(disk, "shard", pattern); len(paths) > 0 {
					if err := damage.File(disk, paths[0], damage.Flip, rng); err != nil {
						t.Fatal(err)
					}
				}
			}
			s, source := openUntilEnd(t, disk), newViewSource(t, later)
			if err := errors.Join(s.FindDamage(t.Context()), installPatch(t, s, nil, source), patchAll(t, s, source)); err != nil {
				t.Fatal(err)
			}
			expectIntact(t, s, state(t, later))
			if size := int(later.Metrics().LiveBytes); source.bytes > size/3 {
				t.Errorf("%d bytes were transferred for a store of %d", source.bytes, size)
			}
		})
	}
}

func TestPatchIsRefusedAfterACheckpoint(t *testing.T) {
	shape := patchShapes[1]
	disk := shape.build(t, 1)
	source, s := newViewSource(t, openUntilEnd(t, cloneDisk(disk))), openUntilEnd(t, disk)
	r, err := s.NewPatch(t.Context(), nil, source, 7)
	if err != nil {
		t.Fatal(err)
	}
	shape.write(t, s, 2)
	want := state(t, s)
	r.AllowOlder()
	if err := errors.Join(r.Finish(Meta{Index: 1}), r.Shut(t.Context())); err != nil {
		t.Fatal(err)
	}
	if r.Commit() == nil {
		t.Error("the outdated patch was committed")
	}
	expectIntact(t, s, want)
}

// damageTableAndValue returns a store with a damaged data block in a table, an unrelated damaged record in a value file,
// and an intact source. The other blocks of a table are also read in the background, so their damage would be reported
// at any time, even after the table has been restored.
func damageTableAndValue(t *testing.T, keepCopies bool) (disk *vfs.MemFS, source *viewSource, want []string) {
	shape := patchShape{keys: 600, value: func(i int, index uint64) []byte { return noise(i, index, 40+20*(i%2)) }}
	disk = shape.build(t, 2)
	intact := openUntilEnd(t, cloneDisk(disk))
	flipValues(t, disk, shape, 10, 301)
	if !keepCopies {
		if err := damage.RemoveCopies(disk, "shard"); err != nil {
			t.Fatal(err)
		}
	}
	return disk, newViewSource(t, intact), state(t, intact)
}

func TestDamagedTableDoesNotHideADamagedValueFile(t *testing.T) {
	disk, source, want := damageTableAndValue(t, false)
	s := openUntilEnd(t, disk)
	if err := patchAll(t, s, source); err != nil {
		t.Fatal(err)
	}
	expectIntact(t, s, want)
}

func TestRepairContinuesAfterACrashAtAnyWrite(t *testing.T) {
	for name, keepCopies := range map[string]bool{"table is restored": true, "table is patched": false} {
		t.Run(name, func(t *testing.T) {
			disk, source, want := damageTableAndValue(t, keepCopies)
			if err := fsutil.SyncDir(disk.OpenDir, "shard"); err != nil {
				t.Fatal(err)
			}
			fs, crashes := crashtest.Watch(cloneDisk(disk), func() bool { return true })
			s := openWith(t, patchOptions(fs))
			if err := patchAll(t, s, source); err != nil {
				t.Fatal(err)
			}
			closeStore(t, s)
			for i, crash := range crashes.All() {
				if i%long.Shrink(long.Or(long.RaceFactor, 23), 101) != 0 {
					continue
				}
				s := openWith(t, patchOptions(crash.FS))
				if err := patchAll(t, s, source); err != nil {
					t.Errorf("%s: %v", crash.What, err)
				}
				if expectIntact(t, s, want); t.Failed() {
					t.Fatal(crash.What)
				}
				closeStore(t, s)
			}
		})
	}
}

func TestMalformedPatchQueriesAreRejected(t *testing.T) {
	v := newViewSource(t, openUntilEnd(t, patchShapes[1].build(t, 1))).views[0]
	b := &PatchBatch{patch: new(patch), ranges: []Range{All()}, own: make([]ownRecord, 2)}
	query := b.Query()
	queries := [][]byte{(&PatchBatch{patch: b.patch, ranges: []Range{{[]byte{0}, []byte{kindAbove}}}}).Query()}
	for i := range query {
		flipped := slices.Clone(query)
		flipped[i] ^= 1
		queries = append(queries, query[:i], flipped)
	}
	for _, q := range queries {
		if err := v.Differences(q, func(_, _ []byte) error { return nil }); err != errQuery {
			t.Errorf("query %x: %v; want %v", q, err, errQuery)
		}
	}
}
