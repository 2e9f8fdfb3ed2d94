package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// stableUnderTest is a stable store that can be closed and opened again.
type stableUnderTest struct {
	group  func(id uint32) raft.StableStore
	reopen func()
}

func eachStable(t *testing.T, test func(t *testing.T, s *stableUnderTest)) {
	t.Run("memory", func(t *testing.T) {
		m := NewMemoryStable()
		test(t, &stableUnderTest{group: m.Group, reopen: func() {}})
	})
	t.Run("file", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "stable")
		open := func() *StableFile {
			f, err := OpenStable(path)
			if err != nil {
				t.Fatal(err)
			}
			return f
		}
		f := open()
		s := &stableUnderTest{group: f.Group}
		s.reopen = func() {
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			f = open()
			s.group = f.Group
		}
		defer func() { _ = f.Close() }()
		test(t, s)
	})
}

// TestStableStoreKeepsValuesPerGroup checks missing keys, overwrites, isolation between groups, and persistence across
// a reopen.
func TestStableStoreKeepsValuesPerGroup(t *testing.T) {
	eachStable(t, func(t *testing.T, s *stableUnderTest) {
		one, two := s.group(1), s.group(2)
		for _, key := range [][]byte{keyCurrentTerm, keyVoteTerm} {
			if _, err := one.GetUint64(key); err == nil || err.Error() != "not found" {
				t.Fatalf("%s: %v", key, err)
			}
		}
		for _, key := range [][]byte{keyCandidate, []byte("other")} {
			if _, err := one.Get(key); err == nil || err.Error() != "not found" {
				t.Fatalf("%s: %v", key, err)
			}
		}
		must(t, one.SetUint64(keyCurrentTerm, 3))
		must(t, one.SetUint64(keyCurrentTerm, 4))
		must(t, two.SetUint64(keyCurrentTerm, 8))
		must(t, one.SetUint64(keyVoteTerm, 4))
		must(t, one.Set(keyCandidate, []byte("x")))
		must(t, one.Set([]byte("other"), []byte("value")))
		must(t, one.Set([]byte("empty"), nil))
		for range 2 {
			if v, err := one.GetUint64(keyCurrentTerm); v != 4 || err != nil {
				t.Fatal(v, err)
			}
			if v, err := two.GetUint64(keyCurrentTerm); v != 8 || err != nil {
				t.Fatal(v, err)
			}
			if v, err := one.GetUint64(keyVoteTerm); v != 4 || err != nil {
				t.Fatal(v, err)
			}
			if v, err := one.Get(keyCandidate); string(v) != "x" || err != nil {
				t.Fatal(v, err)
			}
			if v, err := one.Get([]byte("other")); string(v) != "value" || err != nil {
				t.Fatal(v, err)
			}
			if v, err := one.Get([]byte("empty")); len(v) != 0 || err != nil {
				t.Fatal(v, err)
			}
			if _, err := two.Get(keyCandidate); err == nil {
				t.Fatal("one group's vote is visible in another group")
			}
			s.reopen()
			one, two = s.group(1), s.group(2)
		}
	})
}

// TestVoteTermAndCandidateAreWrittenAtomically checks that a crash between the two calls leaves the previous vote
// intact. Otherwise the candidate of term 4 would be granted the vote of term 5.
func TestVoteTermAndCandidateAreWrittenAtomically(t *testing.T) {
	eachStable(t, func(t *testing.T, s *stableUnderTest) {
		g := s.group(1)
		must(t, g.SetUint64(keyVoteTerm, 4))
		must(t, g.Set(keyCandidate, []byte("early")))
		must(t, g.SetUint64(keyVoteTerm, 5))
		for range 2 {
			term, err := g.GetUint64(keyVoteTerm)
			candidate, err2 := g.Get(keyCandidate)
			if term != 4 || string(candidate) != "early" || err != nil || err2 != nil {
				t.Fatalf("vote of term %d for %s: %v, %v", term, candidate, err, err2)
			}
			s.reopen()
			g = s.group(1)
		}
		if err := g.Set(keyCandidate, []byte("late")); err == nil {
			t.Fatal("a candidate was accepted without a vote term")
		}
	})
}

func TestStableFileRefusesASecondProcess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "stable")
	f, err := OpenStable(path)
	must(t, err)
	defer func() { must(t, f.Close()) }()
	if _, err := OpenStable(path); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Fatal(err)
	}
}

// TestStableFileReportsDamage flips bytes of the file and truncates it. Reads must return the written values or an
// error, and never panic.
func TestStableFileReportsDamage(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "stable")
	f, err := OpenStable(path)
	must(t, err)
	for i := range uint32(3) {
		g := f.Group(i)
		must(t, g.SetUint64(keyCurrentTerm, 0x1122334455667700+uint64(i)))
		must(t, g.SetUint64(keyVoteTerm, 9))
		must(t, g.Set(keyCandidate, []byte("candidate")))
	}
	must(t, f.Close())
	good, err := os.ReadFile(path)
	must(t, err)

	check := func(what string, at int, contents []byte) (intact bool) {
		bad := filepath.Join(dir, fmt.Sprintf("%s-%d", what, at))
		must(t, os.WriteFile(bad, contents, 0o600))
		f, err := OpenStable(bad)
		if err != nil {
			return false
		}
		defer func() {
			_ = catchCorruption(f.Close)
			must(t, os.Remove(bad))
		}()
		g := f.Group(1)
		term, err := g.GetUint64(keyCurrentTerm)
		candidate, err2 := g.Get(keyCandidate)
		if err == nil && term != 0x1122334455667701 || err2 == nil && string(candidate) != "candidate" {
			t.Fatalf("%s at %d: term %x, candidate %q", what, at, term, candidate)
		}
		return err == nil && err2 == nil
	}
	if !check("nothing", 0, good) {
		t.Fatal("the undamaged file cannot be read")
	}
	step := len(good)/300 + 1
	for at := 0; at < len(good); at += step {
		flipped := bytes.Clone(good)
		flipped[at] ^= 0x40
		check("flipped", at, flipped)
		check("cut", at, good[:at])
	}
	at := bytes.Index(good, []byte("candidate"))
	for ; at >= 0; at = nextIndex(good, at, "candidate") {
		flipped := bytes.Clone(good)
		flipped[at] ^= 1
		check("flipped value", at, flipped)
	}
	g := &groupStable{records: NewMemoryStable(), group: 1}
	must(t, g.records.put(g.recordKey(keyCurrentTerm), []byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}))
	if _, err := g.GetUint64(keyCurrentTerm); !errors.Is(err, ErrStable) {
		t.Fatal(err)
	}
}

func nextIndex(b []byte, after int, s string) int {
	i := bytes.Index(b[after+1:], []byte(s))
	if i < 0 {
		return -1
	}
	return after + 1 + i
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Earlier releases use the file through raft-boltdb. With many groups, its records take several levels of pages.
func TestStableFileIsCompatibleWithEarlierReleases(t *testing.T) {
	path := filepath.Join(t.TempDir(), "stable")
	openEarlier := func() *raftboltdb.BoltStore {
		bolt, err := raftboltdb.New(raftboltdb.Options{Path: path, NoSync: true})
		must(t, err)
		return bolt
	}
	const groups = 500
	written, bolt := NewMemoryStable(), openEarlier()
	for i := range uint32(groups) {
		must(t, written.Group(i).SetUint64(keyCurrentTerm, uint64(i)))
	}
	for key, value := range written.all() {
		must(t, bolt.Set([]byte(key), value))
	}
	must(t, bolt.Close())
	f, err := OpenStable(path)
	must(t, err)
	if damage, err := f.Scrub(); damage != nil || err != nil || len(*f.records.Load()) != groups {
		t.Errorf("%d of %d records: %v, %v", len(*f.records.Load()), groups, damage, err)
	}
	must(t, f.Close())
	bolt = openEarlier()
	defer bolt.Close()
	for key, want := range written.all() {
		if got, err := bolt.Get([]byte(key)); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("%q is %q, want %q: %v", key, got, want, err)
		}
	}
}

func TestFlippedBitInTheStableFileChangesNoRecord(t *testing.T) {
	path := filepath.Join(t.TempDir(), "stable")
	f, err := OpenStable(path)
	must(t, err)
	for i := range uint32(3) {
		must(t, f.Group(i).SetUint64(keyCurrentTerm, 7))
	}
	must(t, f.Close())
	content, err := os.ReadFile(path)
	must(t, err)
	for at := range content {
		for bit := 0; bit < 8 && at%os.Getpagesize() < 256; bit++ {
			content[at] ^= 1 << bit
			if got, err := decodeStableFile(content); err == nil && !maps.EqualFunc(got, *f.records.Load(), bytes.Equal) {
				t.Errorf("bit %d of byte %d: got %q", bit, at, got)
			}
			content[at] ^= 1 << bit
		}
	}
}

func TestFailedWriteIsRepeatedInANewStableFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "stable")
	f, err := OpenStable(path, func(write func() error) error {
		if write() == nil {
			return nil
		}
		return write()
	})
	must(t, err)
	must(t, f.Group(1).SetUint64(keyCurrentTerm, 7))
	must(t, f.bolt.Close()) // all writes to this file fail
	must(t, f.Group(2).SetUint64(keyCurrentTerm, 8))
	if damage, err := f.Scrub(); damage != nil || err != nil {
		t.Errorf("the new file differs from the records: %v, %v", damage, err)
	}
	must(t, f.Close())
}
