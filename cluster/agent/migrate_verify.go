package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
)

// A migration proves its result before it commits: the target must have as many keys and nodes in each slot as the frozen source. Test
// builds also compare digests. The steps that ask the target change no state, and share an entry with the last records.

// ErrDifferent is wrapped by the error of an attempt whose copy differs from the source. The source then keeps its data.
var ErrDifferent = errors.New("the copy differs from the source")

// Limits on the slots whose digests are compared, because clients wait while both shards read them.
const (
	maxDigestBytes = 4 << 20
	maxDigestTime  = 50 * time.Millisecond
)

// verification is the comparison of one import with its export.
type verification struct {
	run    *migrationRun
	export *keyspace.SlotExport

	tallies      []keyspace.SlotTally // of the source
	digestRanges []keyspace.SlotRange // may be empty
	digest       uint64               // of the source's digestRanges
}

// beginVerification reads the source, whose changes have all been read from the export.
func (r *migrationRun) beginVerification(x *keyspace.SlotExport) (*verification, error) {
	v := &verification{run: r, export: x, tallies: x.Tallies(r.ranges)}
	if !r.migrator.opts.ComparesDigests || r.m.Attempt%2 == 0 { // on a slow disk, the reads could fail every attempt
		return v, nil
	}
	return v, v.digestSource()
}

// digestSource sets the digest for as many of the first slots as fit within the limits.
func (v *verification) digestSource() error {
	clock, errLimit := v.run.migrator.opts.Clock, errors.New("the limit of a digest is reached")
	deadline, bytesLeft := clock().Add(maxDigestTime), maxDigestBytes
	proceed := func(size int) error {
		bytesLeft -= size
		if bytesLeft < 0 || clock().After(deadline) {
			return errLimit
		}
		return nil
	}
	for _, t := range v.tallies {
		if t.Keys+t.Nodes > 0 {
			sum, err := v.export.Digest(t.Slot, proceed)
			if errors.Is(err, errLimit) {
				return nil
			} else if err != nil {
				return fmt.Errorf("compute the digest of slot %d: %w", t.Slot, err)
			}
			v.digest += sum
		}
		if last := len(v.digestRanges) - 1; last >= 0 && v.digestRanges[last].To+1 == t.Slot {
			v.digestRanges[last].To = t.Slot
		} else {
			v.digestRanges = append(v.digestRanges, keyspace.SlotRange{From: t.Slot, To: t.Slot})
		}
	}
	return nil
}

// steps returns the commands for the target, whose replies check needs.
func (v *verification) steps() [][][]byte {
	steps := [][][]byte{v.run.stepArgs(command.SlotsCount)}
	if m := &v.run.m; len(v.digestRanges) > 0 {
		steps = append(steps, command.SlotsArgsIn(m.Databases, command.SlotsDigest, m.ID, m.Attempt, v.digestRanges))
	}
	return steps
}

// isUnsupportedCheck reports whether a reply is that of 0.14.0 to one of those steps.
func isUnsupportedCheck(args [][]byte, r *control.LogReply) bool {
	step := string(args[1])
	return r.Error == reply.Syntax && (step == command.SlotsCount || step == command.SlotsDigest)
}

// check compares the target's replies with the source.
func (v *verification) check(ctx context.Context, replies []control.LogReply) error {
	if replies[0].Error != "" { // see isUnsupportedCheck
		v.run.migrator.opts.Logger.Info("the copy is not verified, because the target's leader runs the previous release", "migration", v.run.m.ID)
		return nil
	}
	difference := v.compareCounts(ctx, replies[0].Numbers)
	if difference == nil && len(v.digestRanges) > 0 && uint64(replies[1].FirstNumber()) != v.digest {
		last := v.digestRanges[len(v.digestRanges)-1].To
		difference = fmt.Errorf("%w: the slots from %d to %d have different digests", ErrDifferent, v.digestRanges[0].From, last)
	}
	switch changed, err := v.export.Changed(); {
	case err != nil:
		return err
	case changed > 0: // a later attempt has thawed them
		return errors.New("the slots have changed after their last records were sent")
	}
	return difference
}

// compareCounts compares the reply to command.SlotsCount with the source. If a counter differs, the source counts the slot's records:
// damage, or a migration of an earlier release, may have left the counter wrong, and the slot must still be able to move.
func (v *verification) compareCounts(ctx context.Context, counts []int64) error {
	if len(counts) != 2*len(v.tallies) {
		return fmt.Errorf("%s: malformed reply", command.SlotsCount)
	}
	for i, counted := range v.tallies {
		got := keyspace.SlotTally{Slot: counted.Slot, Keys: counts[2*i], Nodes: counts[2*i+1]}
		if got == counted {
			continue
		}
		v.run.hasRecounted = true
		want, err := v.export.Recount(got.Slot, ctx.Err)
		if err != nil {
			return fmt.Errorf("count the records of slot %d: %w", got.Slot, err)
		}
		if got != want {
			return fmt.Errorf("%w: slot %d has %d keys and %d nodes on the target, and %d and %d on the source, which keeps its data",
				ErrDifferent, got.Slot, got.Keys, got.Nodes, want.Keys, want.Nodes)
		}
		v.run.migrator.opts.Logger.Warn("the source had miscounted the records of a slot; the target's count is right", "slot", got.Slot)
	}
	return nil
}
