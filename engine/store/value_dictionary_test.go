package store

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// similarValue is the value of key i in a checkpoint. It has little redundancy of its own, but resembles all others.
func similarValue(i int, index uint64) []byte {
	return fmt.Appendf([]byte{0}, `{"id":%d,"token":"%x","status":"active","plan":"team","address":{"street":"Main","city":"Oslo"},`+
		`"preferences":["dark","weekly"],"quota":%d}`, i, noise(i, index, 7)[1:], index)
}

func hasDictionary(f *valueFile) bool { return f.dictionarySize > 0 }

// setValues commits a checkpoint that sets those of the first n keys for which value does not return nil.
func setValues(t testing.TB, s *Store, index uint64, n int, value func(i int, index uint64) []byte) {
	t.Helper()
	checkpoint(t, s, index, func(c *Checkpoint) {
		for i := range n {
			if l, v := numberedKey(i), value(i, index); v != nil {
				set(t, c, l.Position, string(l.Key), string(v), 0)
			}
		}
	})
}

func checkValues(t testing.TB, s *Store, n int, want func(i int) []byte) {
	t.Helper()
	for i := range n {
		l := numberedKey(i)
		if got, _, err := s.Get(l.Position, l.Key, nil); err != nil || !bytes.Equal(got, want(i)) {
			t.Fatalf("key %d: got %.60q and error %v, want %.60q", i, got, err, want(i))
		}
	}
}

// A dictionary is written exactly if it saves space. Values survive a restart and garbage collection, and each costs one read.
func TestDictionaries(t *testing.T) {
	const keys = 2000
	for name, c := range map[string]struct {
		value    func(i int, index uint64) []byte
		maxShare float64 // of the size of keys and values; 0 if a dictionary is useless
	}{
		"similar": {similarValue, 0.4},
		"hex":     {func(i int, index uint64) []byte { return hex.AppendEncode([]byte{0}, noise(i, index, 200)) }, 0.7},
		"noise":   {func(i int, index uint64) []byte { return noise(i, index, 300) }, 0},
		"mixed": {func(i int, index uint64) []byte {
			random := rand.New(rand.NewPCG(uint64(i), index))
			if i > keys/2 && random.IntN(2) == 0 {
				return noise(i, index, 48+random.IntN(100))
			}
			return bytes.Repeat(similarValue(i, index), 1+random.IntN(16)) // on both sides of maxDictionaryEntry
		}, 0.15},
	} {
		t.Run(name, func(t *testing.T) {
			var reads atomic.Int64
			o := Options{Dir: "shard", Logger: quiet(), MinValueSize: 48, HoldCompactions: true,
				FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, valueFileExtension) {
						reads.Add(1)
					}
					return nil
				}))}
			s := openWith(t, o)
			setValues(t, s, 1, keys, c.value)
			m := s.Metrics()
			record, _ := splitVersionPrefix(metaRecord(t, s))
			if wanted := c.maxShare > 0; wanted != (record[0] == metaVersionDictionaries) || wanted && float64(m.ValueBytes) > c.maxShare*float64(m.CheckpointedBytes) {
				t.Errorf("meta version %d, and %d bytes of value files for %d; want a share of at most %v", record[0], m.ValueBytes, m.CheckpointedBytes, c.maxShare)
			}
			setValues(t, s, 2, keys/3, c.value)
			want := func(i int) []byte {
				if i < keys/3 {
					return c.value(i, 2)
				}
				return c.value(i, 1)
			}
			checkValues(t, s, keys, want)
			collectAll(t, s)
			closeStore(t, s)
			s = openWith(t, o)
			defer closeStore(t, s)
			reads.Store(0)
			checkValues(t, s, keys, want)
			if loaded := s.DictionaryBytes() / dictionaryMemory; reads.Load() != keys+loaded || loaded > int64(s.Metrics().ValueFiles) {
				t.Errorf("%d reads for %d values and %d dictionaries", reads.Load(), keys, loaded)
			}
			checkpoint(t, s, 3, func(c *Checkpoint) { c.DropNamespace(1) })
			if collectAll(t, s); s.DictionaryBytes() != 0 {
				t.Errorf("an empty store has %d bytes of dictionaries", s.DictionaryBytes())
			}
		})
	}
}

func metaRecord(t testing.TB, s *Store) []byte {
	t.Helper()
	record, closer, err := s.db.Get(metaKey)
	if err != nil {
		t.Fatal(err)
	}
	defer closer.Close()
	return bytes.Clone(record)
}

// Garbage collection trains a new dictionary, so dead values that were part of the old one are gone.
func TestDictionaryForgetsDeadValues(t *testing.T) {
	s := openWith(t, Options{FS: vfs.NewMem(), Dir: "shard", Logger: quiet(), MinValueSize: 48, HoldCompactions: true})
	defer closeStore(t, s)
	token := hex.AppendEncode(nil, noise(0, 1, 7)[1:])
	inDictionaries := func() (found bool) {
		for _, f := range s.values.current.Load().files {
			d, err := s.loadDictionary(f)
			if err != nil {
				t.Fatal(err)
			}
			found = found || bytes.Contains(d.dict.Bytes(), token)
		}
		return found
	}
	setValues(t, s, 1, 500, similarValue)
	before := inDictionaries()
	checkpoint(t, s, 2, func(c *Checkpoint) { c.DropRun(1, 1, 0, 1) })
	if _, err := s.runPassLocked(s.values.current.Load().files); err != nil {
		t.Fatal(err)
	}
	if after := inDictionaries(); !before || after {
		t.Errorf("a dictionary has the deleted value: %t before and %t after, want true and false", before, after)
	}
}

// Damage to a dictionary, or to a record that uses it, is reported with the file's name by reads and by garbage collection.
func TestDamagedDictionary(t *testing.T) {
	o := smallOptions(vfs.NewMem())
	o.HoldCompactions = true
	s := openWith(t, o)
	setValues(t, s, 1, 20, similarValue)
	f := s.values.current.Load().files[0]
	closeStore(t, s)
	if !hasDictionary(f) {
		t.Fatal("the file has no dictionary")
	}
	files, name := fileBytes(t, o.FS), valueFileName(f.number)
	for at := f.dataSize - 100; at < uint64(f.size()); at += 7 {
		if at >= f.dataSize && at < f.dataSize+f.footerSize {
			continue
		}
		flipped := mapWith(files, name, slices.Clone(files[name]))
		flipped[name][at] ^= 1
		o.FS = memFSWith(t, flipped)
		s := openWith(t, o)
		victims := s.values.current.Load().files
		_, readErr := readAll(s)
		_, passErr := s.runPassLocked(victims)
		closeStore(t, s)
		if !errors.Is(readErr, ErrCorrupt) || !strings.Contains(readErr.Error(), name) || passErr != nil || !victims[0].damaged.Load() {
			t.Fatalf("byte %d: read error %v, pass error %v, marked as damaged: %t", at, readErr, passErr, victims[0].damaged.Load())
		}
	}
}

// fuzzDictionary decodes b as a dictionary with a valid checksum, and as a payload for it.
func fuzzDictionary(b []byte) {
	sealed := append(binary.LittleEndian.AppendUint32(nil, crc32.Update(1, castagnoli, b)), b...)
	if d, err := decodeDictionary(sealed, 1); err == nil {
		_, _ = d.decode(codecDictionary, b[len(b)/2:], new(readBuffers))
		_, _ = d.decode(codecDictionaryHuffman, b[len(b)/2:], new(readBuffers))
	}
}

// Entries without matches get only the Huffman code, until entries with matches follow.
func TestDictionarySkipsUselessMatches(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	letters := func() []byte {
		b := make([]byte, 1000)
		for i := range b {
			b[i] = byte('a' + random.IntN(26))
		}
		return b
	}
	var e dictionaryEncoder
	e.reset(maxDictionarySize)
	stored := appendRecordKey(nil, Position{Hash: 1}, []byte("key"))
	for range 20 {
		e.train(stored, letters(), 1000)
	}
	if !e.active || !e.skipsMatches {
		t.Fatalf("after random letters, the encoder is active: %t, and skips matches: %t", e.active, e.skipsMatches)
	}
	d, err := decodeDictionary(marshalDictionary(1, e.table, e.content), 1)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 40 * matchProbeInterval {
		value := letters()
		if i >= 2*matchProbeInterval {
			value = bytes.Repeat(value[:100], 10)
		}
		codec, payload, ok := e.encode(stored, value)
		got, err := d.decode(codec, payload, new(readBuffers))
		if !ok || err != nil || !bytes.Equal(got, slices.Concat(stored, value)) {
			t.Fatalf("entry %d is encoded: %t, and decodes to %.40q, %v", i, ok, got, err)
		}
	}
	if e.skipsMatches {
		t.Error("the encoder ignores the matches of repetitive values")
	}
}
