package shardrecovery

import (
	"context"
	"errors"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// The state of a recovered shard may predate any number of migrations, so its slots are changed to what the metadata implies:
//
//	slots of                       become
//	no migration                   owned or foreign, as in the slot map
//	a copying or canceled one      likewise; the next attempt copies them again, or ends the migration
//	an owned one, in the source    frozen
//	an owned one, in the target    owned if the shard has already taken them; otherwise importing, with an import that is not sealed,
//	                               which makes the driver copy the frozen slots again
//	a flipped one, in the source   foreign
//	a flipped one, in the target   owned if the shard has taken them, or has a sealed import; otherwise importing, because the source
//	                               keeps its copy until the target's log is archived
//
// A shard that has to own other slots which it lacks keeps a sealed import of them, and otherwise gets them without keys.

// alignment changes the slots of a shard that serves no client and no migration. It can be repeated after any interruption.
type alignment struct {
	md    *metadata.Cluster
	shard *metadata.Shard
	keys  *keyspace.Keyspace
	log   control.ShardLog
}

func (a *alignment) run(ctx context.Context) error {
	var sets []keyspace.DatabaseSet
	for _, p := range a.md.AllPlacements() {
		sets = append(sets, p.Databases)
	}
	for _, m := range a.md.Migrations {
		if m.From == a.shard.ID || m.To == a.shard.ID {
			sets = append(sets, m.Databases.OrAll())
		}
	}
	for _, g := range a.keys.Ownership().Groups(keyspace.AllDatabases()) {
		sets = append(sets, g.Databases)
	}
	for _, databases := range keyspace.Partition(sets) {
		if err := a.forDatabases(databases).run(ctx); err != nil {
			return err
		}
	}
	return nil
}

// propose logs a command, and returns the first number of its reply, or 0.
func (a *alignment) propose(ctx context.Context, args [][]byte) (int64, error) {
	replies, err := a.log.Propose(ctx, [][][]byte{args})
	if err != nil {
		return 0, err
	}
	return append(replies[0].Numbers, 0)[0], replies[0].Err()
}

// tableAlignment is an alignment of databases that have the same slot table, slot map and migrations.
type tableAlignment struct {
	*alignment
	databases keyspace.DatabaseSet
	handovers []metadata.Migration // from or to the shard; the driver has yet to hand their slots over
	flipped   []metadata.Migration // to the shard
	keeps     [metadata.Slots]bool // the slots that the shard owns, before it freezes any
}

func (a *alignment) forDatabases(databases keyspace.DatabaseSet) *tableAlignment {
	t := &tableAlignment{alignment: a, databases: databases}
	t.keep(a.md.SlotsIn(databases.First(), a.shard), func(uint16) bool { return true })
	for _, m := range a.md.Migrations {
		if m.State == metadata.MigrationFlipped && m.To == a.shard.ID && m.Databases.OrAll().Overlaps(databases) {
			t.flipped = append(t.flipped, m)
		}
		if m.State != metadata.MigrationOwned || !m.Databases.OrAll().Overlaps(databases) || m.From != a.shard.ID && m.To != a.shard.ID {
			continue
		}
		t.handovers = append(t.handovers, m)
		// A shard that does not know the migration has the slots from before it gave them away.
		if table := t.table(); m.To == a.shard.ID && a.keys.Attempt(m.ID) > 0 {
			t.keep(m.Slots, func(slot uint16) bool { return table.State(slot) == keyspace.Owned })
		}
	}
	return t
}

// keep sets t.keeps for some slots.
func (t *tableAlignment) keep(ranges []metadata.Range, condition func(slot uint16) bool) {
	for _, r := range ranges {
		for slot := r.From; slot <= r.To; slot++ {
			t.keeps[slot] = condition(slot)
		}
	}
}

func (t *tableAlignment) table() *keyspace.SlotTable { return t.keys.SlotsOf(t.databases.First()) }

// slots returns the slots in a state that the shard keeps, or does not keep.
func (t *tableAlignment) slots(state keyspace.SlotState, kept bool) []metadata.Range {
	table := t.table()
	return keyspace.SlotsWhere(func(slot uint16) bool { return table.State(slot) == state && t.keeps[slot] == kept })
}

func (t *tableAlignment) run(ctx context.Context) error {
	for _, id := range t.table().Migrations() {
		if err := t.endMigration(ctx, id); err != nil {
			return err
		}
	}
	for _, m := range t.flipped {
		if t.keys.Attempt(m.ID) == 0 || t.table().State(m.Slots[0].From) != keyspace.Owned {
			t.keep(m.Slots, func(uint16) bool { return false })
			t.handovers = append(t.handovers, m)
		}
	}
	// The fence is an ID that no migration has.
	if err := t.steps(ctx, t.shard.Fence, t.slots(keyspace.Owned, false), command.SlotsFreeze, command.SlotsDisown); err != nil {
		return err
	}
	if t.keys.HasForeignKeys() {
		if err := t.steps(ctx, 0, t.table().Ranges(keyspace.Foreign, 0), command.SlotsDrop); err != nil {
			return err
		}
	}
	if err := t.steps(ctx, 0, t.slots(keyspace.Foreign, true), command.SlotsOwn); err != nil {
		return err
	}
	for _, m := range t.handovers {
		if err := t.resumeHandover(ctx, &m); err != nil {
			return err
		}
	}
	return nil
}

// endMigration makes the slots that a migration has frozen owned, and those that it imports owned or foreign.
func (t *tableAlignment) endMigration(ctx context.Context, id uint64) error {
	table := t.table()
	if err := t.steps(ctx, id, table.Ranges(keyspace.Frozen, id), command.SlotsThaw); err != nil {
		return err
	}
	arrived := keyspace.SlotsWhere(func(slot uint16) bool {
		return t.keeps[slot] && table.State(slot) == keyspace.Importing && table.Migration(slot) == id
	})
	if err := t.steps(ctx, id, arrived, command.SlotsOwn); err != nil && !errors.Is(err, keyspace.ErrSpoiled) {
		return err
	}
	return t.steps(ctx, id, t.table().Ranges(keyspace.Importing, id), command.SlotsDrop, command.SlotsDisown)
}

// resumeHandover brings the slots of a committed migration into the state from which its driver continues.
func (t *tableAlignment) resumeHandover(ctx context.Context, m *metadata.Migration) error {
	switch {
	case m.From == t.shard.ID:
		return t.steps(ctx, m.ID, m.Slots, command.SlotsFreeze)
	case t.keeps[m.Slots[0].From]:
		return nil
	}
	return t.steps(ctx, m.ID, m.Slots, command.SlotsBeginImport)
}

// steps applies steps of a migration to some slots, in a new attempt. It repeats each until no work remains.
func (t *tableAlignment) steps(ctx context.Context, id uint64, slots []metadata.Range, steps ...string) error {
	if len(slots) == 0 {
		return nil
	}
	named, attempt := t.databases, t.keys.Attempt(id)+1
	if named == keyspace.AllDatabases() {
		named = keyspace.DatabaseSet{}
	}
	if m := t.md.Migration(id); m != nil { // the drivers of earlier attempts have worked with the old group
		attempt = max(attempt, m.Attempt)
	}
	for _, step := range steps {
		for left := int64(1); left > 0; {
			var err error
			if left, err = t.propose(ctx, command.SlotsArgsIn(named, step, id, attempt, slots)); err != nil {
				return err
			}
		}
	}
	return nil
}
