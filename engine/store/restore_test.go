package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// layeredOptions are those of the store that writeLayers fills.
func layeredOptions(fs vfs.FS) Options {
	return Options{FS: fs, Dir: "shard", Logger: quiet(), HoldCompactions: true, Damaged: func(error) {}}
}

const layeredKeys = 6000

func layeredPosition(i int) Position { return Position{Slot: uint16(i / 500), Hash: uint64(i) << 20} }

// writeLayers takes three checkpoints: of all keys, of a tenth with some deletions, and of a few. Only the last table is
// copied whole. A value file with a dictionary has every twentieth value. It returns the values by key.
func writeLayers(t *testing.T, s *Store) map[string]string {
	t.Helper()
	values, rng := map[string]string{}, rand.New(rand.NewPCG(1, 2))
	for layer, step := range []int{1, 10, 1500} {
		checkpoint(t, s, uint64(layer+1), func(c *Checkpoint) {
			if layer == 1 {
				c.DropSlot(0, 3)
				for i := 1500; i < 2000; i++ {
					delete(values, fmt.Sprint("k", i))
				}
			}
			for i := 0; i < layeredKeys; i += step {
				key, value := fmt.Sprint("k", i), fmt.Sprintf("%x", rng.Uint64())
				switch {
				case layer == 1 && i%70 == 0:
					delete(values, key)
					if err := c.Delete(layeredPosition(i), []byte(key)); err != nil {
						t.Fatal(err)
					}
					continue
				case layer == 1:
					for range 5 {
						value += fmt.Sprintf("%x", rng.Uint64())
					}
				case i%20 == 1:
					value += similarText
				}
				values[key] = value
				set(t, c, layeredPosition(i), key, value, 0)
			}
		})
	}
	if files := s.values.current.Load().files; len(files) != 1 || files[0].dictionarySize == 0 {
		t.Fatalf("want one value file with a dictionary, got %d files", len(files))
	}
	return values
}

const similarText = `{"description": "a product of the catalogue, available in several colours and sizes", "category": "household/kitchen/utensils",
"price": {"amount": 17, "currency": "EUR"}, "warehouse": {"city": "Rotterdam", "shelf": 12}, "tags": ["new", "sale", "recommended", "popular"]}`

// salvaged returns the keys that a scrub and a salvage recover, and fails if another key is not reported as lost.
func salvaged(t *testing.T, s *Store, want map[string]string) map[string]string {
	t.Helper()
	if err := s.Scrub(unpaced, func(error) {}); err != nil && !errors.Is(err, ErrCorrupt) {
		t.Fatal(err)
	}
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	sieve, err := v.NewSieve()
	if err != nil {
		t.Fatal(err)
	}
	got, named := map[string]string{}, map[string]bool{}
	var runs []Loss
	record := func(stored, value []byte) error { got[string(keyOf(stored))] = string(value); return nil }
	single := func(l Loss) error { named[string(keyOf(l.From))] = true; return nil }
	if err := v.Salvage(record, func(l Loss) error {
		if l.Single {
			return single(l)
		}
		runs = append(runs, l)
		return sieve.Walk(l, record, single)
	}); err != nil {
		t.Fatal(err)
	}
	for i := range layeredKeys {
		key, p := fmt.Sprint("k", i), layeredPosition(i)
		inRun := slices.ContainsFunc(runs, func(l Loss) bool { return l.Contains(p, []byte(key)) }) && sieve.MayHaveLost(p, []byte(key))
		value, exists := got[key]
		if exists && (value != want[key] || inRun) || !exists && want[key] != "" && !named[key] && !inRun {
			t.Fatalf("%s is %.20q, want %.20q; it counts as lost: %t", key, value, want[key], inRun)
		}
	}
	return got
}

// A flipped bit costs at most the keys of a block, and a file at most those that it holds, although the tables overlap.
func TestLossIsProportionalToTheDamage(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	fs := vfs.NewMem()
	s := openWith(t, layeredOptions(fs))
	want := writeLayers(t, s)
	closeStore(t, s)
	files := fileBytes(t, fs)
	tables := damage.Files(fs, "shard", "*.sst")
	held := map[string]int{tables[0]: layeredKeys, tables[1]: layeredKeys/10 + layeredKeys/40, "shard/000001.val": layeredKeys / 20}
	cases := 0
	check := func(what string, files map[string][]byte, maxLost int) {
		cases++
		if cases%long.Shrink(1, 7) != 0 {
			return
		}
		t.Run(what, func(t *testing.T) {
			s := openWith(t, layeredOptions(memFSWith(t, files)))
			defer closeStore(t, s)
			if lost := len(want) - len(salvaged(t, s, want)); lost > maxLost {
				t.Errorf("%d keys are lost, want at most %d", lost, maxLost)
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		data, limit := files[name], held["shard/"+name]
		without := maps.Clone(files)
		delete(without, name)
		check(name+" missing", without, limit)
		if name == fs.PathBase(tables[1]) {
			check(name+" missing without a copy", withoutCopies(without), len(want)-3)
		}
		if len(data) == 0 {
			continue
		}
		check(name+" truncated", mapWith(files, name, data[:len(data)/2]), limit)
		offsets := []int{len(data) / 3, max(len(data)-20, 0)}
		for at := 0; at < len(data) && long.All() && !long.RaceEnabled; at += 1 + len(data)/20 {
			offsets = append(offsets, at)
		}
		for _, at := range offsets {
			flipped := bytes.Clone(data)
			flipped[at] ^= 4
			check(fmt.Sprint(name, " flipped at ", at), mapWith(files, name, flipped), min(limit, 150))
		}
	}
}

func TestManifestIsMergedFromTwoDamagedCopies(t *testing.T) {
	fs := vfs.NewMem()
	s := openWith(t, layeredOptions(fs))
	for i := range uint64(4) {
		checkpoint(t, s, i+1, func(c *Checkpoint) { setMany(t, c, uint32(i), 0, 20, "v") })
	}
	want := state(t, s)
	closeStore(t, s)
	files, path := fileBytes(t, fs), slices.Max(damage.Files(fs, "shard", "MANIFEST-*"))
	manifest, mirror := files[fs.PathBase(path)], files[fs.PathBase(mirrorPath(fs, path))]
	manifest[10] ^= 1
	manifest[len(manifest)-5] ^= 1
	mirror[len(mirror)/2] ^= 1
	if got, _, err := reopened(t, files); err != nil || !slices.Equal(got, want) {
		t.Errorf("%d of %d records: %v", len(got), len(want), err)
	}
}

// After a scrub that reports no remaining damage, a store that is opened on the same files has every key.
func TestScrubRestoresFilesFromMemoryAndDescriptors(t *testing.T) {
	flipLastBytes := func(fs vfs.FS, path string) error {
		data, err := readFile(fs, path)
		if err != nil {
			return err
		}
		return damage.Text(fs, []string{path}, string(data[len(data)-40:]))
	}
	harms := map[string]func(fs vfs.FS, path string) error{
		"deleted": func(fs vfs.FS, path string) error { return fs.Remove(path) },
		"replaced by a part": func(fs vfs.FS, path string) error {
			return damage.File(fs, path, damage.Truncate, rand.New(rand.NewPCG(1, 1)))
		},
		"flipped at the end": flipLastBytes,
		"flipped at the end, without a copy": func(fs vfs.FS, path string) error {
			return errors.Join(flipLastBytes(fs, path), fs.Remove(path+copyExtension))
		},
	}
	for _, pattern := range []string{"*.sst", "*.val"} {
		for what, harm := range harms {
			t.Run(pattern+" "+what, func(t *testing.T) {
				fs := vfs.NewCrashableMem()
				s := openWith(t, layeredOptions(fs))
				defer closeStore(t, s)
				writeLayers(t, s)
				want, path := contents(t, s), damage.Files(fs, "shard", pattern)[0]
				if err := harm(fs, path); err != nil {
					t.Fatal(err)
				}
				found := scrubAll(t, s)
				lost := pattern == "*.sst" && strings.Contains(what, "without a copy")
				if found == nil || !strings.Contains(found.Error(), path) || errors.Is(found, ErrCorrupt) != lost {
					t.Fatalf("the scrub has found: %v", found)
				}
				if lost {
					return
				}
				restarted := openWith(t, layeredOptions(fs.CrashClone(vfs.CrashCloneCfg{})))
				defer closeStore(t, restarted)
				if got := contents(t, restarted); !slices.Equal(got, want) {
					t.Errorf("%d of %d records after a restart", len(got), len(want))
				}
				if found := scrubAll(t, s); found != nil || s.fs.readCopy(path, unpaced) == nil {
					t.Errorf("a second scrub has found %v, or the file has no copy", found)
				}
			})
		}
	}
}

// Copies must not keep deleted data on the disk, or take space that is not counted.
func TestCopiesAreRemovedWithTheirFiles(t *testing.T) {
	fs := vfs.NewMem()
	s := openWith(t, layeredOptions(fs))
	writeLayers(t, s)
	checkpoint(t, s, 4, func(c *Checkpoint) { c.DropNamespace(0) })
	s.AllowCompactions()
	collectAll(t, s)
	if err := s.db.Compact(t.Context(), []byte{0}, []byte{kindAbove}, false); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	files, size := fileBytes(t, fs), 0
	for name, data := range files {
		if _, exists := files[strings.TrimSuffix(name, copyExtension)]; IsDataCopy(name) {
			if size += len(data); !exists || strings.Contains(name, valueFileExtension) {
				t.Errorf("%s is left", name)
			}
		}
	}
	if counted := s.fs.copyBytes.Load(); size == 0 || counted != int64(size) {
		t.Errorf("the copies have %d bytes, of which %d are counted", size, counted)
	}
}

// Release 0.5.0 leaves the copy of a value file behind, and may give the file's number to a new one.
func TestScrubReplacesTheCopyOfAnotherFile(t *testing.T) {
	fs := vfs.NewMem()
	s := openWith(t, layeredOptions(fs))
	want := writeLayers(t, s)
	closeStore(t, s)
	const name = "000001.val"
	files := fileBytes(t, fs)
	size := int64(len(files[name]))
	for _, staleSize := range []int64{size + 1, size} {
		stale := &fileCopy{size: staleSize, extents: []extent{{size - 5, []byte("stale")}}}
		on := memFSWith(t, mapWith(files, name+copyExtension, stale.encode()))
		s = openWith(t, layeredOptions(on))
		if found := scrubAll(t, s); found != nil {
			t.Error(found)
		}
		closeStore(t, s)
		scrubbed := fileBytes(t, on)
		scrubbed[name][size-10] ^= 1 // in the dictionary
		s = openWith(t, layeredOptions(memFSWith(t, scrubbed)))
		if got := salvaged(t, s, want); len(got) != len(want) {
			t.Errorf("a copy for %d of %d bytes: %d of %d keys are left", staleSize, size, len(got), len(want))
		}
		closeStore(t, s)
	}
}

// badPageFile has a page that cannot be read, and so cannot be written in part, until it is cut off.
type badPageFile struct {
	vfs.File
	bad int64
}

func (f badPageFile) WriteAt(p []byte, offset int64) (int, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	if end := offset + int64(len(p)); info.Size() > f.bad && end > f.bad && end < f.bad+extentAlignment {
		return 0, syscall.EIO
	}
	return f.File.WriteAt(p, offset)
}

func TestBadSectorInTheLastPageIsRestored(t *testing.T) {
	const lastPage, size = 2 * extentAlignment, 2*extentAlignment + 100
	content := bytes.Repeat([]byte("x"), size)
	for from, restorable := range map[int64]bool{0: true, lastPage: true, lastPage + 1: false} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		file, err := vfs.Default.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(writeExtent(badPageFile{file, lastPage}, extent{from, content[from:]}, size), file.Close())
		if (err == nil) != restorable {
			t.Errorf("extent from %d: got %v, want success: %v", from, err, restorable)
		}
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, content) {
			t.Errorf("extent from %d: the file has changed, and has %d of %d bytes: %v", from, len(got), size, err)
		}
	}
}
