package engine

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/engine/command"
)

// TestEntriesKeepTheirLevel checks that commands run at the feature level of their entry, also if their replay is deferred, and that a
// new entry gets the current level.
func TestEntriesKeepTheirLevel(t *testing.T) {
	e := openTest(t, vfs.NewMem())
	defer e.close()
	set := command.Lookup([]byte("SET"))
	for i, level := range []uint8{1, 0, 1, FeatureLevel} {
		var b Batch
		b.AddWrite(set, 0, byteArgs("SET", "a", "1"))
		e.index++
		if err := e.Apply(e.index, 1, b.Seal(Header{Level: level, Clock: 1}), nil); err != nil {
			t.Fatal(err)
		}
		want := level
		if level == 0 {
			want = FeatureLevel
		}
		if got := e.tx.Level(); got != want {
			t.Errorf("entry %d of level %d: its commands see level %d", i, level, got)
		}
	}
	var b Batch
	b.AddWrite(set, 0, byteArgs("SET", "a", "1"))
	e.PutOff(e.index+1, 99)
	e.index++
	if err := e.Apply(e.index, 1, b.Seal(Header{Level: 1, Clock: 1}), nil); err != nil {
		t.Fatal(err)
	}
	if !e.Behind() {
		t.Fatal("the entry was not deferred")
	}
	if err := e.Settle(); err != nil {
		t.Fatal(err)
	}
	if got := e.backlog.tx.Level(); got != 1 {
		t.Errorf("deferred commands see level %d, want 1", got)
	}
}

// TestLongBitOpKeepsProtectionAtEveryLevel checks that BITOP with a long result keeps the destination's protection from eviction
// (BLESS), at an old and at the current feature level.
func TestLongBitOpKeepsProtectionAtEveryLevel(t *testing.T) {
	for _, level := range []uint8{3, FeatureLevel} {
		s := newShard(t, "shard")
		s.atLevel(level, 1, 0, "SET", "d", "x")
		s.atLevel(level, 1, 0, "BLESS", "SET", "d", "NO-EVICT")
		want := s.atLevel(level, 1, 0, "BLESS", "GET", "d")
		s.atLevel(level, 1, 0, "SETRANGE", "s", "2000000", "x")
		s.atLevel(level, 1, 0, "BITOP", "OR", "d", "s")
		if got := s.atLevel(level, 1, 0, "BLESS", "GET", "d"); got != want {
			t.Errorf("level %d: BLESS GET = %q after BITOP, want %q", level, got, want)
		}
		s.close()
	}
}
