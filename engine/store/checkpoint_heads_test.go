package store

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

var shortHead, longHead = []byte{1}, []byte{1 | LongHead, 1, 2, 3, 4, 5, 6, 7, 8}

func setHead(t testing.TB, c *Checkpoint, l Lookup, head []byte) {
	t.Helper()
	values, err := c.FindValues([]Lookup{l})
	if err == nil {
		err = c.SetHead(l.Position, l.Key, values[0], head, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func metaVersionOf(t *testing.T, s *Store) byte {
	t.Helper()
	record, closer, err := s.db.Get(metaKey)
	if err != nil {
		t.Fatal(err)
	}
	defer closer.Close()
	return record[0]
}

func TestReplacedHeads(t *testing.T) {
	const keys = 900
	body := func(i int) []byte {
		return [][]byte{{7}, similarValue(i, 1), noise(i, 1, 9000), make([]byte, 9000)}[i%4]
	}
	o := smallOptions(vfs.NewMem())
	s := openWith(t, o)
	defer func() { closeStore(t, s) }()
	s.SetLocationLimit(1 << 20)
	s.SetIndexLimit(1 << 20)
	setValues(t, s, 1, keys, func(i int, _ uint64) []byte { return append(shortHead[:1:1], body(i)...) })
	var lookups []Lookup
	for i := range keys {
		lookups = append(lookups, numberedKey(i))
	}
	verify := func(head []byte) {
		t.Helper()
		check := func(i int, value []byte) error {
			if want := append(bytes.Clone(head), body(i)...); !bytes.Equal(value, want) {
				t.Fatalf("key %d: got %.20x, want %.20x", i, value, want)
			}
			return nil
		}
		for range 2 { // the first round fills the cache of locations
			if err := s.GetBatch(lookups, check); err != nil {
				t.Fatal(err)
			}
		}
		v, err := s.View()
		if err != nil {
			t.Fatal(err)
		}
		i := -1
		if err := errors.Join(v.Records(func(_, value []byte) error { i++; return check(i, value) }), v.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if verify(shortHead); metaVersionOf(t, s) == metaVersionReplacedHeads {
		t.Error("earlier releases would refuse a store without replaced heads")
	}
	for round, head := range [][]byte{longHead, shortHead, longHead} {
		checkpoint(t, s, uint64(2+round), func(c *Checkpoint) {
			for _, l := range lookups {
				setHead(t, c, l, head)
			}
		})
		verify(head)
		if _, err := s.runPassLocked(s.values.current.Load().files); err != nil {
			t.Fatal(err)
		}
		verify(head)
	}
	closeStore(t, s)
	s = openWith(t, o)
	checkpoint(t, s, 9, func(*Checkpoint) {})
	if verify(longHead); metaVersionOf(t, s) != metaVersionReplacedHeads {
		t.Error("earlier releases would open the store, and read the old heads")
	}
}

// Garbage collection must not remove a file to which an open checkpoint points.
func TestFoundValuesDoNotMove(t *testing.T) {
	s := openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, s)
	setValues(t, s, 1, 10, similarValue)
	c, err := s.NewCheckpoint()
	if err != nil {
		t.Fatal(err)
	}
	setHead(t, c, numberedKey(1), longHead)
	if len(s.commitLock) == 0 {
		t.Error("the checkpoint does not hold the commit lock")
	}
	if err := errors.Join(c.Abort(), s.CollectGarbage(context.Background(), 0)); err != nil {
		t.Fatal(err)
	}
}

// The pointer that a search of the value files finds is the key's current one, wherever its value has moved.
func TestFindValueInFile(t *testing.T) {
	const keys = 50
	s := openWith(t, smallOptions(vfs.NewMem()))
	defer closeStore(t, s)
	setValues(t, s, 1, keys, similarValue)
	setValues(t, s, 2, keys, similarValue)
	var lookups []Lookup
	for i := range keys {
		lookups = append(lookups, numberedKey(i))
	}
	files := make([]uint64, keys)
	if err := s.GetHeadBatch(lookups, func(i int, head Head) error { files[i] = head.File; return nil }); err != nil {
		t.Fatal(err)
	}
	for pass := range 3 {
		checkpoint(t, s, uint64(3+pass), func(c *Checkpoint) {
			want, err := c.FindValues(lookups)
			for i, l := range lookups {
				if got := c.FindValueInFile(l, files[i]); err != nil || !got.Found() || !bytes.Equal(got.raw, want[i].raw) {
					t.Fatalf("after %d passes, key %d has the pointer %x, want %x (%v)", pass, i, got.raw, want[i].raw, err)
				}
			}
		})
		if _, err := s.runPassLocked(s.values.current.Load().files); err != nil {
			t.Fatal(err)
		}
	}
}
