package eviction

import (
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/engine/keyspace"
)

func TestLimitIsSharedByUse(t *testing.T) {
	const limit, slots = 1_000_000, keyspace.SlotCount / 4
	for _, c := range []struct {
		name   string
		evicts bool
		others [3]int64
		change func(*metadata.Cluster, map[uint32]plan.LimitedDatabases)
		want   int64
	}{
		{name: "one hash tag", want: limit},
		{name: "one hash tag in a cache", evicts: true, want: limit},
		{name: "the rest", others: [3]int64{100_000, 0, 600_000}, want: 300_000},
		{name: "full elsewhere", others: [3]int64{limit + 5}, want: 1},
		{name: "the rest in a cache", evicts: true, others: [3]int64{97_000, 0, 194_000}, want: 700_000},
		{name: "a larger shard gives way", evicts: true, others: [3]int64{limit, 0, 97_000}, want: 450_000},
		{name: "all are full", evicts: true, others: [3]int64{limit, limit, limit}, want: limit / 4},
		{name: "measured before a migration", others: [3]int64{600_000}, want: limit,
			change: func(_ *metadata.Cluster, sizes map[uint32]plan.LimitedDatabases) {
				sizes[2] = plan.LimitedDatabases{Slots: map[int]int{0: slots + 1}, Bytes: sizes[2].Bytes}
			}},
		{name: "during a handover", others: [3]int64{600_000}, want: limit,
			change: func(d *metadata.Cluster, _ map[uint32]plan.LimitedDatabases) {
				d.Migrations = []metadata.Migration{{From: 2, To: 1, State: metadata.MigrationOwned}}
			}},
		{name: "outdated metadata", others: [3]int64{600_000}, want: limit,
			change: func(d *metadata.Cluster, _ map[uint32]plan.LimitedDatabases) { d.Shards[0].Slots[0].To-- }},
	} {
		d, sizes := new(metadata.Cluster), map[uint32]plan.LimitedDatabases{}
		for i, bytes := range append([]int64{123_456}, c.others[:]...) {
			d.Shards = append(d.Shards, metadata.Shard{ID: uint32(i + 1), Slots: []metadata.Range{{From: uint16(i * slots), To: uint16((i+1)*slots - 1)}}})
			sizes[uint32(i+1)] = plan.LimitedDatabases{Slots: map[int]int{0: slots}, Bytes: map[int]int64{0: bytes}}
		}
		if c.change != nil {
			c.change(d, sizes)
		}
		for _, uses := range []*databaseUses{newDatabaseUses(d, sizes, nil), newDatabaseUses(d, nil, sizes)} {
			part := uses.partOf(1, 0, databasePolicy{maxBytes: limit, evicts: c.evicts}, slots)
			if got := part.limit(limit, keyspace.DatabaseSize{Slots: slots}); got < c.want-1 || got > c.want {
				t.Errorf("%s: the shard may use %d bytes, want %d", c.name, got, c.want)
			}
		}
	}
}
