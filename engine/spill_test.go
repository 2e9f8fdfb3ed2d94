package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
)

// TestSpilledEntriesHoldWritersUntilTheCheckpoint checks that a write larger than the memory budget spills to disk, and holds back
// further writers until the next checkpoint. The value must stay intact.
func TestSpilledEntriesHoldWritersUntilTheCheckpoint(t *testing.T) {
	s := newShard(t, "shard")
	defer s.close()
	s.Keys().SetBudget(8 << 20)
	upkeep := func() {
		for s.Keys().Upkeep() {
		}
	}
	s.atLevel(0, 1, 0, "SET", "large", strings.Repeat("x", 24<<20))
	upkeep()
	if got := s.Keys().Stats(); got.Spilled < 12<<20 || got.Resident > 11<<20 || s.Keys().Pressure() != keyspace.Hard {
		t.Errorf("%d bytes spilled, %d resident, pressure %v; want most spilled, and writers held", got.Spilled, got.Resident, s.Keys().Pressure())
	}
	s.commit()
	upkeep()
	if got := s.Keys().Stats(); got.Spilled != 0 || s.Keys().Pressure() == keyspace.Hard {
		t.Errorf("after the checkpoint: %d bytes spilled, pressure %v; want none spilled, and writers free", got.Spilled, s.Keys().Pressure())
	}
	if got, want := s.atLevel(0, 1, 0, "BITCOUNT", "large"), fmt.Sprint(":", 4*24<<20); got != want {
		t.Errorf("BITCOUNT = %s, want %s", got, want)
	}
}
