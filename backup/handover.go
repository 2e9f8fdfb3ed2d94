package backup

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// A migration hands slots over in three steps: the source freezes them, the target takes them, and the source releases
// them. Cuts by the shards' clocks, or at the ends of their archived logs, can include a step without its predecessor in
// the other shard's log. The slots would then have two owners or none. A plan therefore reads the logs between its anchor
// and its cuts, usually a few seconds of them, and ends a shard's log before any such step.

// handover is one shard's part in a migration.
type handover struct {
	attempt  uint64   // the highest attempt so far; steps of earlier ones have failed
	frozen   bool     // the source no longer serves the slots
	sealed   bool     // the target has all records
	taken    logPoint // the entry before the one in which the target took the slots
	released logPoint // the entry before the one in which the source released them
}

// logPoint is the index of an entry with the shard's clock after it. The zero value means no entry.
type logPoint struct {
	index uint64
	clock int64
}

// slotStep is a logged LARDER.SLOTS command.
type slotStep struct {
	name               string
	migration, attempt uint64
	before             logPoint // the preceding entry
	clock              int64    // the date of its own entry
}

// readSlotSteps returns a shard's steps of migrations after an index, up to its cut.
func (p *Plan) readSlotSteps(ctx context.Context, s *ShardPlan, after uint64) (steps []slotStep, err error) {
	before := logPoint{index: after}
	var args [][]byte
	for e, err := range p.Entries(ctx, s, after) {
		if err != nil {
			return nil, err
		}
		if e.Data == nil {
			before.index = e.Index
			continue
		}
		h, rest, err := engine.DecodeHeader(e.Data)
		if before.clock == 0 {
			before.clock = h.Clock
		}
		for err == nil && len(rest) > 0 { // the replay reports a malformed entry
			if _, args, rest, err = engine.NextCommand(rest, args[:0]); err != nil || len(args) < 5 {
				continue
			}
			if migration, ok := command.SlotStepOf(args, string(args[1])); ok {
				attempt, _ := strconv.ParseUint(string(args[3]), 10, 64)
				steps = append(steps, slotStep{string(args[1]), migration, attempt, before, h.DateAfter(before.clock)})
			}
		}
		before = logPoint{e.Index, h.DateAfter(before.clock)}
	}
	return steps, nil
}

// handoversOf returns the state of each migration after the steps of one shard.
func handoversOf(steps []slotStep) map[uint64]handover {
	all := map[uint64]handover{}
	for _, s := range steps {
		h := all[s.migration]
		if s.attempt < h.attempt {
			continue
		}
		h.attempt = s.attempt
		switch {
		case s.name == command.SlotsFreeze, s.name == command.SlotsThaw:
			h.frozen = s.name == command.SlotsFreeze
		case s.name == command.SlotsDisown && h.frozen && h.released == logPoint{}:
			h.released = s.before
		case s.name == command.SlotsBeginImport: // a preceding attempt to take the slots has failed
			h.sealed, h.taken = false, logPoint{}
		case s.name == command.SlotsSeal:
			h.sealed = true
		case s.name == command.SlotsOwn && h.sealed && h.taken == logPoint{}:
			h.taken = s.before
		}
		all[s.migration] = h
	}
	return all
}

// endsRecovery reports whether the step is the last one with which a recovery prepares a shard.
func (s slotStep) endsRecovery() bool { return s.name == recoveryEndStep }

// recoveryEndStep is the name of that step.
var recoveryEndStep = string(command.RaiseTokensArgs(0)[1])

// lastRecovery returns the date at which the last recovery among the steps has ended, or -never. It has matched the shard's slots to the
// metadata, whichever steps the shard had lost, so earlier steps need no counterpart.
func lastRecovery(steps [][]slotStep) int64 {
	date := int64(-never)
	for _, s := range slices.Concat(steps...) {
		if s.endsRecovery() {
			date = max(date, s.clock)
		}
	}
	return date
}

// findUnmatchedStep returns a step of a handover whose predecessor no shard has: the shard's index in steps, the migration,
// and the entry before the step. ok is false if there is none.
func findUnmatchedStep(steps [][]slotStep) (shard int, migration uint64, before logPoint, ok bool) {
	shards := make([]map[uint64]handover, len(steps))
	frozen, taken := map[uint64]bool{}, map[uint64]bool{}
	for i := range steps {
		shards[i] = handoversOf(steps[i])
		for id, h := range shards[i] {
			frozen[id], taken[id] = frozen[id] || h.frozen, taken[id] || h.taken != logPoint{}
		}
	}
	recovered := lastRecovery(steps)
	for i := range shards {
		for id, h := range shards[i] {
			switch {
			case h.taken != logPoint{} && !frozen[id] && h.taken.clock > recovered:
				return i, id, h.taken, true
			case h.released != logPoint{} && !taken[id] && h.released.clock > recovered:
				return i, id, h.released, true
			}
		}
	}
	return 0, 0, logPoint{}, false
}

// alignHandovers moves cuts back until every slot has one owner, and drops the shards that did not exist yet at their cuts.
func (p *Plan) alignHandovers(ctx context.Context, a *anchor) (err error) {
	steps := make([][]slotStep, len(p.Shards))
	for i := range p.Shards {
		s := &p.Shards[i]
		if steps[i], err = p.readSlotSteps(ctx, s, max(a.Shards[s.State.ID].Index, s.State.Index)); err != nil {
			return fmt.Errorf("shard %d: %w", s.State.ID, err)
		}
	}
	for {
		i, migration, before, ok := findUnmatchedStep(steps)
		if !ok {
			break
		}
		steps[i] = slices.DeleteFunc(steps[i], func(s slotStep) bool { return s.before.index >= before.index })
		s := &p.Shards[i]
		s.Cut, s.intactIndex, s.Newest, s.EndsBefore = Cut{Index: before.index}, 0, false, migration
		s.trimLog()
		s.Clock, p.Exact = before.clock, false
	}
	var born []ShardPlan
	for i, s := range p.Shards {
		// A new shard's first step releases all slots.
		if _, anchored := a.Shards[s.State.ID]; anchored || len(steps[i]) > 0 {
			born = append(born, s)
		}
	}
	p.Shards = born
	return nil
}

// Fault returns the damage that planning has found in the log, at which a restore would fail, or nil.
func (p *Plan) Fault() error { return p.logFault }

// checkHandovers aligns the handovers of a plan for a target. It fails if that moves the plan away from a requested entry.
func (h *History) checkHandovers(ctx context.Context, p *Plan, t Target) error {
	if p.anchor.Shards == nil || t.Index > 0 && len(h.shardsFrom(p.Backup.Manifest)) == 1 {
		return nil
	}
	if err := p.alignHandovers(ctx, &p.anchor); resultOf(err) == objectDamaged {
		p.logFault = err // the logs of the other shards may still be of use, as to a repair
		return nil
	} else if err != nil {
		return err
	}
	if t.Index > 0 && p.Shards[0].EndsBefore != 0 {
		return fmt.Errorf("%s: %w: slots had migrated to another shard by then: specify a time or a restore point", t, ErrNoMoment)
	}
	return nil
}
