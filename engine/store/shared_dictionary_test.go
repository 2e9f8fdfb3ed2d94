package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/long"
)

// sharingOptions are smallOptions with shared dictionaries, which then have 2 KiB.
func sharingOptions(fs vfs.FS) Options {
	o := smallOptions(fs)
	o.HoldCompactions, o.ShareDictionaries = true, func() bool { return true }
	return o
}

// phrase is one of the incompressible parts that the values of a theme have in common.
func phrase(theme uint64, n int) []byte { return noise(n, 1000+theme, 120)[1:] }

const phrasesPerTheme = 8

// themed returns values that consist of a theme's phrases. Those fit into a shared dictionary, but not into a private one. A few
// values exceed maxDictionaryEntry or maxBufferedRecord, or do not shrink.
func themed(theme uint64) func(i int, index uint64) []byte {
	return func(i int, index uint64) []byte {
		random := rand.New(rand.NewPCG(uint64(i), index))
		value := fmt.Appendf([]byte{0}, "%d:%d", i, index)
		for _, n := range random.Perm(phrasesPerTheme)[:4] {
			value = append(value, phrase(theme, n)...)
		}
		switch i % 200 {
		case 17, 117:
			return hex.AppendEncode(value, noise(i, index, maxDictionaryEntry/2))
		case 50:
			return hex.AppendEncode(value, noise(i, index, 2*maxBufferedRecord))
		case 70:
			return noise(i, index, 300)
		}
		return value
	}
}

func checkVersion(t testing.TB, s *Store, n int, value func(i int, index uint64) []byte, index uint64) {
	t.Helper()
	checkValues(t, s, n, func(i int) []byte { return value(i, index) })
}

func sharedFiles(s *Store) []*valueFile {
	return slices.DeleteFunc(slices.Clone(s.values.current.Load().files), func(f *valueFile) bool { return !f.hasSharedDictionary() })
}

// newSharingStore returns a store whose first n keys have the values of theme 1 at index 1, all with one shared dictionary.
func newSharingStore(t *testing.T, o Options, n int) *Store {
	t.Helper()
	s := openWith(t, o)
	setValues(t, s, 1, n, themed(1))
	if err := s.Recompress(t.Context()); err != nil {
		t.Fatal(err)
	}
	if files := sharedFiles(s); len(files) < 2 || len(dictionaryIDs(files)) != 1 {
		t.Fatalf("%d files have %d shared dictionaries, want several with one", len(files), len(dictionaryIDs(files)))
	}
	return s
}

// A store writes what 0.14.0 reads until it may share dictionaries, and keeps sharing once it has begun.
func TestSharingWaitsForPermission(t *testing.T) {
	const keys = 1000
	var allowed atomic.Bool
	o := sharingOptions(vfs.NewMem())
	o.ShareDictionaries, o.HoldCompactions = allowed.Load, false
	s := openWith(t, o)
	setValues(t, s, 1, keys, themed(1))
	if err := errors.Join(s.Erase(t.Context(), time.Minute), s.Recompress(t.Context())); err != nil {
		t.Fatal(err)
	}
	before := s.Metrics().ValueBytes
	if version := metaRecord(t, s)[0]; version > metaVersionStamps || len(sharedFiles(s)) > 0 {
		t.Fatalf("the meta record has version %d, and %d files have a shared dictionary", version, len(sharedFiles(s)))
	}
	allowed.Store(true)
	if err := s.Erase(t.Context(), time.Minute); err != nil {
		t.Fatal(err)
	}
	if version, after := metaRecord(t, s)[0], s.Metrics().ValueBytes; version != metaVersionShared || after > before*3/4 {
		t.Errorf("the meta record has version %d, and the value files %d bytes after %d", version, after, before)
	}
	checkVersion(t, s, keys, themed(1), 1)
	ids := dictionaryIDs(sharedFiles(s))
	closeStore(t, s)

	allowed.Store(false)
	s = openWith(t, o)
	defer closeStore(t, s)
	setValues(t, s, 2, keys, themed(1))
	collectAll(t, s)
	awaitCollector(s)
	checkVersion(t, s, keys, themed(1), 2)
	if got := dictionaryIDs(sharedFiles(s)); !slices.Equal(got, ids) || s.dictionaries.bytes() != sharedDictionaryMemory() {
		t.Errorf("after a restart, the files have the dictionaries %x in %d bytes, want %x", got, s.dictionaries.bytes(), ids)
	}
}

func TestUselessDictionaryIsNotShared(t *testing.T) {
	for name, value := range map[string]func(i int, index uint64) []byte{
		"noise": func(i int, index uint64) []byte { return noise(i, index, 300) },
		"hex":   func(i int, index uint64) []byte { return hex.AppendEncode([]byte{0}, noise(i, index, 200)) },
	} {
		s := openWith(t, sharingOptions(vfs.NewMem()))
		setValues(t, s, 1, 1000, value)
		if _, untrained := s.dictionaries.state(); untrained || s.dictionaries.bytes() != 0 {
			t.Errorf("%s: untrained: %t, with %d bytes of dictionaries", name, untrained, s.dictionaries.bytes())
		}
		closeStore(t, s)
	}
}

// Records of all sizes survive the codec, also where zstd divides them into blocks, and beyond its window.
func TestSharedCodecRoundTrip(t *testing.T) {
	s := newSharingStore(t, sharingOptions(vfs.NewMem()), 600)
	defer closeStore(t, s)
	d := s.dictionaries.current.Load()
	e, err := newSharedEncoder(d)
	if err != nil {
		t.Fatal(err)
	}
	random, b := rand.New(rand.NewPCG(1, 2)), new(readBuffers)
	stored := appendRecordKey(nil, Position{1, 2, 3}, []byte("key"))
	edge := maxDictionaryEntry - len(stored)
	for _, size := range []int{200, 1023, 1025, edge, edge + 1, 64 << 10, 64<<10 + 1, 1<<zstdWindowLog + 1000, maxCompressedValue} {
		var value []byte
		for len(value) < size {
			value = fmt.Append(append(value, phrase(1, random.IntN(phrasesPerTheme))...), random.Uint32())
		}
		value = value[:size]
		codec, payload, ok := e.encode(stored, value)
		decode, want := d.decodeValue, value
		if codec == codecSharedEntry {
			decode, want = d.decodeEntry, slices.Concat(stored, value)
		}
		if got, err := decode(payload, b); !ok || err != nil || !bytes.Equal(got, want) || (codec == codecSharedEntry) != (size <= edge) {
			t.Errorf("%d bytes are encoded: %t, with codec %d, and decode to %d bytes and error %v", size, ok, codec, len(got), err)
		}
		for range 20 { // damage that passes a checksum causes no panic
			_, _ = decode(payload[:random.IntN(len(payload))], b)
			payload[random.IntN(len(payload))]++
			_, _ = decode(payload, b)
		}
	}
}

// A store replaces its dictionary when the values change. A view keeps reading with the old one.
func TestDictionaryFollowsTheValues(t *testing.T) {
	const keys = 1000
	s := newSharingStore(t, sharingOptions(vfs.NewMem()), keys)
	defer closeStore(t, s)
	old, want := s.dictionaries.current.Load(), contents(t, s)
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	for index := uint64(2); index <= 4; index++ {
		setValues(t, s, index, keys, themed(2))
	}
	collectAll(t, s)
	checkVersion(t, s, keys, themed(2), 4)
	if ids := dictionaryIDs(sharedFiles(s)); len(ids) != 1 || ids[0] == old.id {
		t.Errorf("the files have the dictionaries %x, want one other than %x", ids, old.id)
	}
	uncached, uncachedErr := listUncached(v.UncachedIter(All()))
	exported, exportErr := listExported(v)
	if !slices.Equal(list(t, v, All()), want) || !slices.Equal(uncached, want) || !slices.Equal(exported, want) {
		t.Errorf("the view has changed; errors: %v, %v", uncachedErr, exportErr)
	}
	if err := errors.Join(v.Close(), s.removeObsolete()); err != nil || s.dictionaries.bytes() != sharedDictionaryMemory() {
		t.Errorf("without the view, dictionaries take %d bytes; error: %v", s.dictionaries.bytes(), err)
	}
	checkpoint(t, s, 5, func(c *Checkpoint) { c.DropNamespace(1) })
	if collectAll(t, s); s.DictionaryBytes() != 0 || s.dictionaries.current.Load() != nil {
		t.Errorf("an empty store has %d bytes of dictionaries", s.DictionaryBytes())
	}
}

func TestDictionariesAreLimited(t *testing.T) {
	s := openWith(t, sharingOptions(vfs.NewMem()))
	defer closeStore(t, s)
	for theme := uint64(1); theme <= maxSharedDictionaries+4; theme++ {
		s.dictionaries.untilTraining.Store(0)
		setValues(t, s, theme, 50, themed(theme))
	}
	if ids := dictionaryIDs(sharedFiles(s)); len(ids) < maxSharedDictionaries || len(ids) > maxSharedDictionaries+1 {
		t.Errorf("the files have %d dictionaries, want about %d", len(ids), maxSharedDictionaries)
	}
}

// A throttled store uses the quicker codecs unless it is crowded, and Recompress catches up.
func TestThrottledStoreCompressesLater(t *testing.T) {
	const keys = 1000
	s := newSharingStore(t, sharingOptions(vfs.NewMem()), keys)
	defer closeStore(t, s)
	s.SetThrottled(true)
	setValues(t, s, 2, keys, themed(1))
	collectAll(t, s)
	hurried := s.Metrics()
	if len(sharedFiles(s)) > 0 || hurried.RecompressibleBytes > 0 {
		t.Errorf("a throttled store has written %d files with a shared dictionary, and would recompress %d bytes", len(sharedFiles(s)), hurried.RecompressibleBytes)
	}
	s.SetCrowded(1 << 20)
	setValues(t, s, 3, keys/2, themed(1))
	if len(sharedFiles(s)) == 0 {
		t.Error("a crowded store has written no file with a shared dictionary")
	}
	s.SetCrowded(0)
	s.SetThrottled(false)
	if err := s.Recompress(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m := s.Metrics(); m.RecompressibleBytes > s.minSharedBytes() || m.ValueBytes > hurried.ValueBytes*3/4 {
		t.Errorf("%d bytes of value files are left of %d, and %d are recompressible", m.ValueBytes, hurried.ValueBytes, m.RecompressibleBytes)
	}
	checkValues(t, s, keys, func(i int) []byte { return themed(1)(i, uint64(3-2*i/keys)) })
}

// The head in a pointer survives whether a pass copies the record or encodes it again.
func TestPassesKeepReplacedHeads(t *testing.T) {
	const keys = 600
	s := newSharingStore(t, sharingOptions(vfs.NewMem()), keys)
	defer closeStore(t, s)
	head := binary.BigEndian.AppendUint64([]byte{LongHead}, 7)
	checkpoint(t, s, 2, func(c *Checkpoint) {
		for i := range keys {
			l := numberedKey(i)
			found, err := c.FindValues([]Lookup{l})
			if err = errors.Join(err, c.SetHead(l.Position, l.Key, found[0], head, 0)); err != nil {
				t.Fatal(err)
			}
		}
	})
	for range 2 {
		if _, err := s.runPassLocked(s.values.current.Load().files); err != nil {
			t.Fatal(err)
		}
		checkValues(t, s, keys, func(i int) []byte { return withHead(nil, head, themed(1)(i, 1)) })
		s.dictionaries.dropIfStale(s.dictionaries.beginEpoch())
	}
}

// A store that is built from records trains on its first ones. One that is built from files keeps their dictionary.
func TestCopiesOfAStoreAreCompressedAlike(t *testing.T) {
	source := newSharingStore(t, sharingOptions(vfs.NewMem()), 3000)
	defer closeStore(t, source)
	completeTransfer(t, source, vfs.NewCrashableMem(), "label")
	target := openWith(t, sharingOptions(vfs.NewMem()))
	defer closeStore(t, target)
	r := stage(t, target, source)
	if err := errors.Join(r.Shut(t.Context()), r.Commit()); err != nil {
		t.Fatal(err)
	}
	got, want := target.Metrics().ValueBytes, source.Metrics().ValueBytes
	if !slices.Equal(contents(t, target), contents(t, source)) || got > want+want/8 {
		t.Errorf("the copy differs, or has %d bytes of value files instead of %d", got, want)
	}
}

// findInFiles reports whether any file of a store has the secret, in its bytes or in its dictionary.
func findInFiles(t *testing.T, s *Store, secret []byte) bool {
	t.Helper()
	for name, data := range fileBytes(t, s.options.FS) {
		if number, ok := parseValueFileName(name); ok {
			f := s.values.current.Load().find(number)
			if f == nil {
				t.Fatalf("%s is left behind", name)
			}
			if frame, ok := sharedFrame(data[f.dictionaryOffset():], number); ok {
				dictionary, err := unpackDictionary(frame)
				if err != nil {
					t.Fatal(err)
				}
				data = append(data, dictionary...)
			}
		}
		if bytes.Contains(data, secret) {
			return true
		}
	}
	return false
}

// newStoreWithSecret returns a store whose current dictionary has a secret that no live value has. All files with garbage are gone.
func newStoreWithSecret(t *testing.T, keys int) (s *Store, secret []byte) {
	t.Helper()
	s = newSharingStore(t, sharingOptions(vfs.NewMem()), keys)
	s.dictionaries.untilTraining.Store(1 << 40)
	setValues(t, s, 2, keys, themed(2))
	collectAll(t, s)
	for n := range phrasesPerTheme {
		if secret = phrase(1, n)[40:72]; findInFiles(t, s, secret) {
			return s, secret
		}
	}
	t.Fatal("no dictionary has a deleted value")
	return nil, nil
}

func TestEraseRemovesValuesFromDictionaries(t *testing.T) {
	const keys = 600
	for name, prepare := range map[string]func(*Store){
		"ordinary":  func(*Store) {},
		"throttled": func(s *Store) { s.SetThrottled(true) },
		"crowded":   func(s *Store) { s.SetCrowded(16 << 10) },
	} {
		s, secret := newStoreWithSecret(t, keys)
		prepare(s)
		s.AllowCompactions()
		if err := s.Erase(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}
		checkVersion(t, s, keys, themed(2), 2)
		setValues(t, s, 3, keys/4, themed(2))
		awaitCollector(s)
		if err := s.Erase(t.Context(), time.Minute); err != nil || findInFiles(t, s, secret) || len(sharedFiles(s)) == 0 {
			t.Errorf("%s: the secret is left, or no file of %d has a new dictionary; error: %v", name, s.Metrics().ValueFiles, err)
		}
		closeStore(t, s)
	}
}

// A checkpoint that is open during Erase may have written the old dictionary to its files.
func TestEraseWaitsForWritersOfOldDictionaries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 600
		s, secret := newStoreWithSecret(t, keys)
		defer closeStore(t, s)
		s.AllowCompactions()
		c, err := s.NewCheckpoint()
		if err != nil {
			t.Fatal(err)
		}
		for i := range keys {
			l := numberedKey(keys + i)
			set(t, c, l.Position, string(l.Key), string(themed(2)(i, 3)), 0)
		}
		if err := s.Erase(t.Context(), time.Second); !errors.Is(err, ErrViewKeepsData) {
			t.Errorf("Erase beside an open checkpoint returned %v, want ErrViewKeepsData", err)
		}
		erased := make(chan error)
		go func() { erased <- s.Erase(t.Context(), time.Minute) }()
		time.Sleep(time.Second)
		if err := errors.Join(c.Commit(Meta{Index: 3}), <-erased); err != nil || findInFiles(t, s, secret) {
			t.Errorf("the secret is left; error: %v", err)
		}
	})
}

// A sample from before Erase may have deleted values, so its dictionary is not used.
func TestSampleFromBeforeEraseIsDropped(t *testing.T) {
	s := openWith(t, sharingOptions(vfs.NewMem()))
	defer closeStore(t, s)
	checkpoint(t, s, 1, func(c *Checkpoint) {
		for i := range 600 {
			if i == 10 {
				s.dictionaries.beginEpoch()
			}
			l := numberedKey(i)
			set(t, c, l.Position, string(l.Key), string(themed(1)(i, 1)), 0)
		}
	})
	if d := s.dictionaries.current.Load(); d != nil {
		t.Errorf("the store has dictionary %x", d.id)
	}
}

// A damaged dictionary is read, and restored, from its copy or from another file. Without those, a replica supplies the values.
func TestDamagedSharedDictionary(t *testing.T) {
	const keys = 600
	disk := vfs.NewMem()
	source := newSharingStore(t, sharingOptions(disk), keys)
	defer closeStore(t, source)
	want, shared := state(t, source), sharedFiles(source)
	for _, c := range []struct {
		name     string
		damaged  []*valueFile
		noCopies bool
	}{
		{"copies", shared, false},
		{"another file", shared[1:], true},
		{"replica", shared, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			files := fileBytes(t, disk)
			for _, f := range c.damaged {
				files[valueFileName(f.number)][f.size()-100] ^= 1
			}
			if c.noCopies {
				files = withoutCopies(files)
			}
			o := sharingOptions(memFSWith(t, files))
			o.Damaged = func(error) {}
			s := openWith(t, o)
			defer closeStore(t, s)
			got, readErr := readAll(s)
			restored := 0
			scrubErr := s.Scrub(unpaced, func(error) { restored++ })
			if c.name != "replica" {
				if readErr != nil || !slices.Equal(got, want) || scrubErr != nil || restored < len(c.damaged) {
					t.Fatalf("read error %v, scrub error %v, %d of %d files restored", readErr, scrubErr, restored, len(c.damaged))
				}
				if err := scrubAll(t, s); err != nil {
					t.Errorf("a second scrub finds %v", err)
				}
				return
			}
			if !errors.Is(readErr, ErrCorrupt) || !strings.Contains(readErr.Error(), valueFileExtension) || !errors.Is(scrubErr, ErrCorrupt) {
				t.Fatalf("read error %v, scrub error %v, want damage in a value file", readErr, scrubErr)
			}
			checkSalvageNamesAllKeys(t, s, keys)
			if err := patchAll(t, s, newViewSource(t, source)); err != nil {
				t.Fatal(err)
			}
			expectIntact(t, s, want)
		})
	}
}

// checkSalvageNamesAllKeys checks that a salvage reads each of n keys, or reports it as lost by its name.
func checkSalvageNamesAllKeys(t *testing.T, s *Store, n int) {
	t.Helper()
	v, err := s.View()
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	var read, named int
	err = v.Salvage(func(_, _ []byte) error { read++; return nil }, func(l Loss) error {
		if l.Single {
			named++
		}
		return nil
	})
	if err != nil || named == 0 || read+named != n {
		t.Errorf("a salvage reads %d keys and names %d of %d; error: %v", read, named, n, err)
	}
}

// E4: crash before every file operation while a store trains, recompresses, collects and erases.
func TestCrashWhileSharingDictionaries(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	const keys = 200
	w := &workload{states: map[uint64][]string{}}
	fs, crashes := crashtest.Watch(vfs.NewCrashableMem(), w.progress)
	o := sharingOptions(fs)
	o.HoldCompactions = false
	s := openWith(t, o)
	for i, after := range []func(context.Context) error{
		s.Recompress,
		func(ctx context.Context) error { return s.CollectGarbage(ctx, 0) },
		func(ctx context.Context) error { return s.Erase(ctx, time.Minute) },
	} {
		index := uint64(i + 1)
		w.mu.Lock()
		w.now.begun = index
		w.mu.Unlock()
		setValues(t, s, index, keys, func(k int, index uint64) []byte {
			if k%int(index) != 0 {
				return nil
			}
			return themed(1)(k, index)
		})
		w.mu.Lock()
		w.now.committed = index
		w.mu.Unlock()
		w.states[index] = state(t, s)
		if err := after(t.Context()); err != nil || len(sharedFiles(s)) == 0 {
			t.Fatalf("after checkpoint %d, %d files have a shared dictionary; error: %v", index, len(sharedFiles(s)), err)
		}
	}
	closeStore(t, s)
	all := crashes.All()
	for i := 0; i < len(all); i += long.Shrink(long.Or(1, 7), 23) * long.RaceFactor {
		w.recover(t, all[i].FS, all[i].Before.committed, all[i].After.begun, all[i].What)
	}
}

// TestSharingMatchesModel mixes the operations that choose codecs and dictionaries at random.
func TestSharingMatchesModel(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	const keys = 400
	for seed := range uint64(long.Shrink(long.Or(30, 3), 1)) {
		random, o := rand.New(rand.NewPCG(seed, 0)), sharingOptions(vfs.NewMem())
		o.HoldCompactions = false // the collector runs concurrently
		s, model := openWith(t, o), make([][]byte, keys)
		for index := uint64(1); index <= 30; index++ {
			value, share := themed(1+index/8), random.Float64()
			setValues(t, s, index, keys, func(i int, index uint64) []byte {
				if index > 1 && random.Float64() > share {
					return nil
				}
				model[i] = value(i, index)
				return model[i]
			})
			var err error
			switch random.IntN(7) {
			case 0:
				err = s.Recompress(t.Context())
			case 1:
				err = s.Erase(t.Context(), time.Minute)
			case 2:
				s.SetThrottled(random.IntN(2) == 0)
			case 3:
				closeStore(t, s)
				s = openWith(t, o)
			case 4:
				err = scrubAll(t, s)
			}
			if err != nil {
				t.Fatalf("seed %d, checkpoint %d: %v", seed, index, err)
			}
			checkValues(t, s, keys, func(i int) []byte { return model[i] })
		}
		closeStore(t, s)
	}
}
