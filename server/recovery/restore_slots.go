package recovery

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// A slot may have been migrating between two shards at their cuts. The shards' slot states determine its owner
// (keyspace/slots.go). The plan rules out the last two cases, unless the leaders' clocks were seconds apart:
//
//	one shard owns it                     that shard keeps it; other shards drop their copies
//	none owns it, one has it frozen       that shard keeps it: the target had not taken over yet
//	neither, but one is importing it      that shard was cut too early; replay its log until it owns the slot
//	two shards own it                     one was cut too early, but it is unknown which; the restore fails
//
// The new cluster thus starts without migrations, and its metadata matches the shards' slot states.

var errSlotOwnership = errors.New("the shards' slots are inconsistent at this point in time")

// slotAssignmentEntries is the number of log indexes after the cut that are reserved for ending migrations.
const slotAssignmentEntries = 1

// slotOwners maps each shard to its slot state.
type slotOwners map[uint32]*shardSlots

// shardSlots is a shard's slot state as of a checkpoint.
type shardSlots struct {
	slots         *keyspace.Ownership
	lastMigration uint64 // the highest migration ID that the shard has seen
	index         uint64 // of the checkpoint
	hasLeftovers  bool   // the shard had not finished dropping the slots that it has released
	omitsKeys     bool   // see metadata.Shard.OmitsKeys
}

func readShardSlots(e *engine.Engine) *shardSlots {
	index, _, _, _, _ := e.Durable()
	keys := e.Keys()
	return &shardSlots{slots: keys.Ownership(), lastMigration: keys.LastMigration(), index: index, hasLeftovers: keys.HasForeignKeys(), omitsKeys: keys.OmitsKeys()}
}

// ownerOf returns the shard that owns a slot of a database or else has it frozen, and the shard that is importing it. Either is 0
// if there is none. It fails if two shards own the slot.
func (o slotOwners) ownerOf(db int, slot uint16) (owner, importing uint32, err error) {
	var frozen uint32
	for shard, has := range o {
		switch has.slots.Of(db).State(slot) {
		case keyspace.Owned:
			if owner != 0 {
				return 0, 0, fmt.Errorf("%w: slot %d belongs to shard %d and to shard %d; choose another time", errSlotOwnership, slot, owner, shard)
			}
			owner = shard
		case keyspace.Frozen:
			frozen = shard
		case keyspace.Importing:
			importing = shard
		}
	}
	if owner == 0 {
		owner = frozen
	}
	return owner, importing, nil
}

// slotMap has the owner of each slot of some databases.
type slotMap struct {
	databases keyspace.DatabaseSet
	owners    *[keyspace.SlotCount]uint32
}

// classes divides a set of databases into those that have the same slot table in every shard.
func (o slotOwners) classes(databases keyspace.DatabaseSet) []keyspace.DatabaseSet {
	sets := []keyspace.DatabaseSet{databases}
	for _, has := range o {
		for _, g := range has.slots.Groups(databases) {
			sets = append(sets, g.Databases)
		}
	}
	return slices.DeleteFunc(keyspace.Partition(sets), func(class keyspace.DatabaseSet) bool { return !class.Overlaps(databases) })
}

// findOwners gives each slot of each database exactly one owner. It replays the logs that were cut too early.
func (r *restoreJob) findOwners(ctx context.Context, o slotOwners) (list []slotMap, err error) {
	for _, class := range o.classes(keyspace.AllDatabases()) {
		db, has := class.First(), new([keyspace.SlotCount]uint32)
		for slot := range has {
			for has[slot] == 0 {
				owner, importing, err := o.ownerOf(db, uint16(slot))
				if err != nil {
					return nil, err
				}
				if has[slot] = owner; owner != 0 {
					continue
				}
				if err := r.replayUntilOwned(ctx, o, importing, db, uint16(slot)); err != nil {
					return nil, err
				}
			}
		}
		list = append(list, slotMap{class, has})
	}
	for _, m := range list { // further replay may have moved a slot that was already assigned
		for _, class := range o.classes(m.databases) {
			for slot, want := range m.owners {
				if owner, _, err := o.ownerOf(class.First(), uint16(slot)); err != nil || owner != want {
					return nil, errors.Join(fmt.Errorf("%w: slot %d migrates again, to another shard; choose another time", errSlotOwnership, slot), err)
				}
			}
		}
	}
	return list, nil
}

// assignSlots gives each slot exactly one owner, persists the final cuts and ends all migrations. It returns the
// backup's cluster metadata with the plan's shards and the resulting slot maps.
func (r *restoreJob) assignSlots(ctx context.Context, o slotOwners) (*metadata.Cluster, error) {
	slotMaps, err := r.findOwners(ctx, o)
	if err != nil {
		return nil, err
	}
	if err := r.saveCuts(o); err != nil {
		return nil, err
	}
	d, err := r.plan.Metadata()
	if err != nil {
		return nil, err
	}
	d.Migrations, d.Moves, d.Shards = nil, nil, nil // metadata.Restored places the shards
	for i := range r.plan.Shards {
		id := r.plan.Shards[i].State.ID
		d.Shards = append(d.Shards, metadata.Shard{ID: id, OmitsKeys: o[id].omitsKeys})
		d.LastShard, d.NextID = max(d.LastShard, id), max(d.NextID, o[id].lastMigration+1)
	}
	var placements []metadata.Placement
	for _, m := range slotMaps {
		p := metadata.Placement{Databases: m.databases, Slots: map[uint32][]metadata.Range{}}
		for _, s := range d.Shards {
			p.Slots[s.ID] = keyspace.SlotsWhere(func(slot uint16) bool { return m.owners[slot] == s.ID })
		}
		placements = append(placements, p)
	}
	d.SetPlacements(placements)
	for i := range r.plan.Shards {
		if err := r.endMigrations(&r.plan.Shards[i], o, slotMaps); err != nil {
			return nil, err
		}
	}
	return &d, nil
}

// replayUntilOwned replays a shard's log beyond its cut until the shard owns the slot, and updates o.
func (r *restoreJob) replayUntilOwned(ctx context.Context, o slotOwners, shard uint32, db int, slot uint16) error {
	i := slices.IndexFunc(r.plan.Shards, func(s backup.ShardPlan) bool { return s.State.ID == shard })
	if i < 0 {
		return fmt.Errorf("%w: no shard has slot %d; choose another time, or a later backup", errSlotOwnership, slot)
	}
	s := &r.plan.Shards[i]
	return r.withEngine(s, func(e *engine.Engine) error {
		isOwned := func() bool { return e.SlotStateIn(db, slot) == keyspace.Owned }
		beyond := func(index uint64) iter.Seq2[backup.Entry, error] {
			return r.plan.Beyond(ctx, s, max(index, o[shard].index))
		}
		if err := backup.ApplyEntries(e, beyond, isOwned); err != nil {
			return err
		}
		if !isOwned() {
			return fmt.Errorf("%w: slot %d was migrating to this shard, and the log ends before it arrived; choose an earlier time", errSlotOwnership, slot)
		}
		o[shard] = readShardSlots(e)
		return nil
	})
}

// saveCuts persists the index that each shard has reached, so that a resumed restore replays no further entries.
func (r *restoreJob) saveCuts(o slotOwners) error {
	g := r.id.Goal
	if g.Fixed {
		return nil
	}
	for shard := range g.Cuts {
		g.Cuts[shard] = backup.Cut{Index: o[shard].index}
	}
	g.Fixed = true
	return r.id.Save(r.config.Load().Dir)
}

// endMigrations resolves a shard's frozen and importing slots. Afterwards the shard owns the slots that slotMaps assigns to
// it, and holds no data of the others. The same checkpoint applies Goal.Offsets.
func (r *restoreJob) endMigrations(s *backup.ShardPlan, o slotOwners, slotMaps []slotMap) error {
	shard, cut := s.State.ID, r.id.Goal.Cuts[s.State.ID].Index
	tables := o[shard].slots
	offset, corrects := r.id.Goal.Offsets[shard]
	if o[shard].index > cut || !corrects && !tables.Any(keyspace.Frozen) && !tables.Any(keyspace.Importing) && !o[shard].hasLeftovers {
		return nil
	}
	return r.withEngine(s, func(e *engine.Engine) error {
		if _, err := r.clearSourcePosition(e); err != nil {
			return err
		}
		_, term, _, _, _ := e.Durable()
		at := backup.Position{Index: cut + slotAssignmentEntries, Term: term}
		for _, m := range slotMaps {
			for _, g := range tables.Groups(m.databases) {
				if err := endMigrationsIn(e, at, g, func(slot uint16) bool { return m.owners[slot] == shard }); err != nil {
					return err
				}
			}
		}
		if corrects {
			h := engine.Header{Clock: e.Clock() + offset, Offset: offset, Correction: offset - e.Keys().ClockOffset()}
			if err := e.Apply(at.Index, at.Term, new(engine.Batch).Seal(h), nil); err != nil {
				return err
			}
		}
		return backup.CheckpointAt(e, at)
	})
}

// endMigrationsIn implements endMigrations for one slot table. keeps reports whether the shard is to own a slot.
func endMigrationsIn(e *engine.Engine, at backup.Position, g keyspace.SlotGroup, keeps func(slot uint16) bool) error {
	t, named := g.Table, g.Databases
	if named == keyspace.AllDatabases() {
		named = keyspace.DatabaseSet{}
	}
	for _, id := range t.Migrations() {
		mine := func(state keyspace.SlotState, stays bool) []keyspace.SlotRange {
			return keyspace.SlotsWhere(func(slot uint16) bool {
				return t.Migration(slot) == id && t.State(slot) == state && keeps(slot) == stays
			})
		}
		steps := []struct {
			step  string
			slots []keyspace.SlotRange
		}{
			{command.SlotsThaw, mine(keyspace.Frozen, true)},
			{command.SlotsDisown, mine(keyspace.Frozen, false)},
			{command.SlotsDrop, mine(keyspace.Frozen, false)},
			{command.SlotsDrop, mine(keyspace.Importing, false)},
			{command.SlotsDisown, mine(keyspace.Importing, false)},
		}
		attempt := e.Keys().Attempt(id) + 1
		for _, s := range steps {
			if err := applyMigrationStep(e, at, command.SlotsArgsIn(named, s.step, id, attempt, s.slots), len(s.slots)); err != nil {
				return fmt.Errorf("migration %d: %s: %w", id, s.step, err)
			}
		}
	}
	foreign := t.Ranges(keyspace.Foreign, 0)
	if err := applyMigrationStep(e, at, command.SlotsArgsIn(named, command.SlotsDrop, 0, 0, foreign), len(foreign)); err != nil {
		return fmt.Errorf("drop migrated slots: %w", err)
	}
	return nil
}

// applyMigrationStep applies a migration command repeatedly until its reply shows that no work remains. It does nothing
// if slots is 0.
func applyMigrationStep(e *engine.Engine, at backup.Position, args [][]byte, slots int) error {
	for left := int64(slots); left > 0; {
		result := &stepReply{Writer: reply.Discard}
		b := &engine.Batch{Replies: result}
		b.AddWrite(command.Lookup(args[0]), 0, args)
		if err := e.Apply(at.Index, at.Term, b.Seal(engine.Header{Level: engine.FeatureLevel, Clock: e.Clock()}), b); err != nil {
			return err
		}
		if result.err != nil {
			return result.err
		}
		left = result.left
	}
	return nil
}

// stepReply captures the reply to a migration command: the remaining work, or an error.
type stepReply struct {
	reply.Writer
	left int64
	err  error
}

func (s *stepReply) Begin(int) reply.Writer { return s }
func (s *stepReply) End(int)                {}
func (s *stepReply) Int(n int64)            { s.left = n }
func (s *stepReply) Error(text string)      { s.err = command.SlotError(text) }
