package local

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
)

func TestSetSkipsClosingShardsAndKeepsEarlierLists(t *testing.T) {
	var s Set[*Shard]
	meta, first, second, closing := &Shard{ID: metadata.MetaGroup}, &Shard{ID: 1}, &Shard{ID: 2}, &Shard{ID: 3}
	for _, sh := range []*Shard{closing, meta, second, first} {
		s.Add(sh)
	}
	before := s.Local()
	closing.EndUses()
	s.Remove(first)
	var visited []uint32
	s.EachGroup(func(sh *Shard) { visited = append(visited, sh.ID) })
	if want := []uint32{second.ID, meta.ID}; !slices.Equal(visited, want) {
		t.Errorf("visited %v, want %v", visited, want)
	}
	if want := []*Shard{first, second, closing}; !slices.Equal(before, want) {
		t.Errorf("the earlier list is %v, want %v", before, want)
	}
}
