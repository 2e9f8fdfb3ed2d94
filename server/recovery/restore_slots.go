package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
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
	slots         *keyspace.SlotTable
	lastMigration uint64 // the highest migration ID that the shard has seen
	index         uint64 // of the checkpoint
	hasLeftovers  bool   // the shard had not finished dropping the slots that it has released
}

func readShardSlots(e *engine.Engine) *shardSlots {
	index, _, _, _, _ := e.Durable()
	return &shardSlots{slots: e.Keys().Slots(), lastMigration: e.Keys().LastMigration(), index: index, hasLeftovers: e.Keys().HasForeignKeys()}
}

// ownerOf returns the shard that owns the slot or else has it frozen, and the shard that is importing it. Either is 0
// if there is none. It fails if two shards own the slot.
func (o slotOwners) ownerOf(slot uint16) (owner, importing uint32, err error) {
	var frozen uint32
	for shard, has := range o {
		switch has.slots.State(slot) {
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

// assignSlots gives each slot exactly one owner, persists the final cuts and ends all migrations. It returns the
// backup's cluster metadata with the plan's shards and the resulting slot ranges.
func (r *restoreJob) assignSlots(ctx context.Context, o slotOwners) (*cluster.Document, error) {
	var has [keyspace.SlotCount]uint32
	for slot := range has {
		for has[slot] == 0 {
			owner, importing, err := o.ownerOf(uint16(slot))
			if err != nil {
				return nil, err
			}
			if has[slot] = owner; owner != 0 {
				continue
			}
			if err := r.replayUntilOwned(ctx, o, importing, uint16(slot)); err != nil {
				return nil, err
			}
		}
	}
	for slot := range has { // further replay may have moved a slot that was already assigned
		if owner, _, err := o.ownerOf(uint16(slot)); err != nil || owner != has[slot] {
			return nil, errors.Join(fmt.Errorf("%w: slot %d migrates again, to another shard; choose another time", errSlotOwnership, slot), err)
		}
	}
	if err := r.saveCuts(o); err != nil {
		return nil, err
	}
	d, err := r.plan.Document()
	if err != nil {
		return nil, err
	}
	d.Migrations, d.Moves, d.Shards = nil, nil, nil // cluster.Restored places the shards
	for i := range r.plan.Shards {
		id := r.plan.Shards[i].State.ID
		d.Shards = append(d.Shards, cluster.Shard{ID: id, Slots: slotRanges(func(slot uint16) bool { return has[slot] == id })})
		d.LastShard, d.NextID = max(d.LastShard, id), max(d.NextID, o[id].lastMigration+1)
	}
	for i := range r.plan.Shards {
		if err := r.endMigrations(&r.plan.Shards[i], o, &has); err != nil {
			return nil, err
		}
	}
	return &d, nil
}

// replayUntilOwned replays a shard's log beyond its cut until the shard owns the slot, and updates o.
func (r *restoreJob) replayUntilOwned(ctx context.Context, o slotOwners, shard uint32, slot uint16) error {
	i := slices.IndexFunc(r.plan.Shards, func(s backup.ShardPlan) bool { return s.State.ID == shard })
	if i < 0 {
		return fmt.Errorf("%w: no shard has slot %d; choose another time, or a later backup", errSlotOwnership, slot)
	}
	s := &r.plan.Shards[i]
	return r.withEngine(s, func(e *engine.Engine) error {
		isOwned := func() bool { return e.Keys().Slots().State(slot) == keyspace.Owned }
		if err := applyEntries(e, r.plan.Beyond(ctx, s, o[shard].index), isOwned); err != nil {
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

// endMigrations resolves a shard's frozen and importing slots. Afterwards the shard owns the slots that has assigns to
// it, and holds no data of the others.
func (r *restoreJob) endMigrations(s *backup.ShardPlan, o slotOwners, has *[keyspace.SlotCount]uint32) error {
	shard, cut := s.State.ID, r.id.Goal.Cuts[s.State.ID].Index
	t := o[shard].slots
	if o[shard].index > cut || !t.Any(keyspace.Frozen) && !t.Any(keyspace.Importing) && !o[shard].hasLeftovers {
		return nil
	}
	var migrations []uint64
	for slot := range has {
		if id := t.Migration(uint16(slot)); id != 0 && !slices.Contains(migrations, id) {
			migrations = append(migrations, id)
		}
	}
	return r.withEngine(s, func(e *engine.Engine) error {
		if _, err := r.clearSourcePosition(e); err != nil {
			return err
		}
		_, term, _, _, _ := e.Durable()
		at := backup.Position{Index: cut + slotAssignmentEntries, Term: term}
		for _, id := range migrations {
			mine := func(state keyspace.SlotState, stays bool) []keyspace.SlotRange {
				return slotRanges(func(slot uint16) bool {
					return t.Migration(slot) == id && t.State(slot) == state && (has[slot] == shard) == stays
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
				if err := applyMigrationStep(e, at, command.SlotsArgs(s.step, id, attempt, s.slots), len(s.slots)); err != nil {
					return fmt.Errorf("migration %d: %s: %w", id, s.step, err)
				}
			}
		}
		foreign := slotRanges(func(slot uint16) bool { return t.State(slot) == keyspace.Foreign })
		if err := applyMigrationStep(e, at, command.SlotsArgs(command.SlotsDrop, 0, 0, foreign), len(foreign)); err != nil {
			return fmt.Errorf("drop migrated slots: %w", err)
		}
		return checkpointAt(e, at)
	})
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

// slotRanges returns the slots for which match is true, as sorted ranges.
func slotRanges(match func(slot uint16) bool) []keyspace.SlotRange {
	list := []keyspace.SlotRange{}
	for slot := range uint16(keyspace.SlotCount) {
		switch n := len(list); {
		case !match(slot):
		case n > 0 && list[n-1].To+1 == slot:
			list[n-1].To = slot
		default:
			list = append(list, keyspace.SlotRange{From: slot, To: slot})
		}
	}
	return list
}
