package gather

import (
	"slices"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/search/index"
	"github.com/larder-db/larder/server/internal/forwarding/route"
)

// Next returns the parts of the next round, which may run concurrently. The earlier ones must have ended. After the last round,
// it returns none.
//
// A command with the scope route.Shards reaches those without slots last, along with any that appear in the meantime. They get
// the older libraries with their first slots, so they cannot tell whether it must fail.
func (x *Split) Next() (round []*Part) {
	switch succeeded, failed := x.Outcomes(); {
	case x.Outdated, failed && (x.Transaction || !succeeded):
		return nil
	case x.Shards == nil:
	case x.Calls[0].Scope == route.Cursor:
		x.addScanStep()
	case x.rounds == 0 || x.Calls[0].Scope == route.Shards:
		x.address(x.Shards(x.rounds > 0)...)
	}
	for _, p := range x.Parts {
		if p.round == x.rounds {
			round = append(round, p)
		}
	}
	x.rounds++
	return round
}

// Run starts a command without keys, or starts it over, and passes its rounds to run until that fails. It then removes the slots
// of the parts from Uncovered. A read is outdated if it has missed one, or has covered one twice: during a migration, two shards
// may have answered before and after a step.
func (x *Split) Run(run func(round []*Part) error) error {
	x.Release()
	x.rounds, x.Outdated = 0, false
	for round := x.Next(); len(round) > 0; round = x.Next() {
		if err := run(round); err != nil {
			return err
		}
	}
	var covered *index.Slots
	sum := 0
	for _, p := range x.Parts {
		covered, sum = covered.Union(p.Slots), sum+p.Slots.Len()
	}
	x.Uncovered = x.Uncovered.Without(covered)
	x.Outdated = x.Outdated || !x.Writes && (x.Uncovered != nil || sum > covered.Len())
	return nil
}

// address adds the parts of a command without keys for those of the shards that have none.
func (x *Split) address(shards ...uint32) {
	for _, shard := range shards {
		if slices.ContainsFunc(x.Parts, func(p *Part) bool { return p.Shard == shard }) {
			continue
		}
		if rules[x.Calls[0].Name].weighted {
			x.Parts = append(x.Parts, &Part{Shard: shard, Commands: [][][]byte{{[]byte("DBSIZE")}}, round: x.rounds})
		}
		x.Parts = append(x.Parts, &Part{Shard: shard, Commands: [][][]byte{x.Calls[0].Args}, round: x.rounds})
	}
}

// Lists reports whether a shard with the given table counts and lists the keys of a slot.
func Lists(table *keyspace.SlotTable, slot int) bool {
	state := table.State(uint16(slot))
	return state == keyspace.Owned || state == keyspace.Frozen
}

// Listed returns the slots for which Lists is true.
func Listed(table *keyspace.SlotTable) *index.Slots {
	return SlotsWhere(func(slot int) bool { return Lists(table, slot) })
}

// SlotsWhere returns the slots for which has is true. The result is not nil.
func SlotsWhere(has func(slot int) bool) *index.Slots {
	slots := new(index.Slots)
	for slot := range keyspace.SlotCount {
		slots.Set(slot, slot+1, has(slot))
	}
	return slots
}
