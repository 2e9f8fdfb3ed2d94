package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/backoff"
)

// The leader of the source shard drives a migration. The metadata records the decisions, and the states of the two
// shards record the work done. The driver keeps no state of its own across attempts, so the next leader of the source
// can continue with a new attempt, which fences off the previous one. Depending on the migration's state:
//
//	copying    the source owns the slots; if an earlier attempt left them frozen, it thaws them and copies again
//	owned      the target has all data and must take the slots, which stay frozen at the source; this is irreversible
//	flipped    the slot map names the target, and the source drops its copy once the target's log is archived; after a
//	           recovery, the target may first have to get the slots again
//	canceled   the source keeps the slots, and the target drops its copy
//
// The slots are frozen only from the time the last few changes are sent until the target owns them.

// MigrationMetadata is a migration's access to the cluster metadata. Meta implements it.
type MigrationMetadata interface {
	View() *metadata.View
	// Do applies a change and returns a view that reflects it.
	Do(ctx context.Context, o metadata.Op) (*metadata.View, error)
}

// MigratorOptions holds the dependencies and settings of a Migrator.
type MigratorOptions struct {
	Metadata MigrationMetadata
	// Source is the log of the source shard, which this node leads. Seed and ExportIn come from its engine.
	Source   control.ShardLog
	Seed     func() uint64
	ExportIn func(databases metadata.DatabaseSet, ranges []keyspace.SlotRange) *keyspace.SlotExport
	// Settings returns the settings of databases in the source's log. It may be nil if no shard has OmitsKeys.
	Settings func() keyspace.DatabaseSettings
	// Target returns the log of a target shard.
	Target func(shard uint32) control.ShardLog
	// Archive asks the leader of a target shard to archive its log. It is nil if the logs are not archived.
	Archive func(ctx context.Context, shard uint32) (control.ArchiveProgress, error)

	Part   int // bytes of records per command; default 64 KiB
	Entry  int // bytes of records per entry, a few ms of apply time; default 512 KiB
	Few    int // the slots are frozen once at most this many records remain; default 512
	Little int // and they have at most this many bytes; default 512 KiB
	// ReadAhead reads the next records while the previous ones are sent. Metadata and the target's log are then used concurrently.
	ReadAhead bool
	// ComparesDigests extends the verification of a copy from its counts to the contents of some slots. It prolongs the freeze.
	ComparesDigests bool
	// Pace is called between bounded steps of work while no slot is frozen, and may sleep. It may be nil.
	Pace   func()
	Logger *slog.Logger

	Clock func() time.Time
}

// EnsureDefaults sets default values for unset options.
func (o *MigratorOptions) EnsureDefaults() {
	if o.Part == 0 {
		o.Part = 64 << 10
	}
	if o.Entry == 0 {
		o.Entry = 512 << 10
	}
	if o.Few == 0 {
		o.Few = 512
	}
	if o.Little == 0 {
		o.Little = 512 << 10
	}
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Pace == nil {
		o.Pace = func() {}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// Migrator drives migrations out of one shard.
type Migrator struct {
	opts       MigratorOptions
	sent       atomic.Int64
	waitReason atomic.Pointer[string]
}

// NewMigrator returns a Migrator with the given options.
func NewMigrator(o MigratorOptions) *Migrator {
	o.EnsureDefaults()
	return &Migrator{opts: o}
}

// Sent returns the bytes of records sent so far.
func (g *Migrator) Sent() int64 { return g.sent.Load() }

// ErrPaused is returned by Migrator.Run when an operator has paused the migration.
var ErrPaused = errors.New("the migration is paused")

var errNoView = errors.New("this node does not have the cluster metadata yet")

// Run starts a new attempt of a migration, and drives it until it ends, is paused or fails. After a pause or a failure
// it may be called again. Only the source's leader may call it, with a ctx that ends when its leadership does.
func (g *Migrator) Run(ctx context.Context, id uint64) error {
	v := g.opts.Metadata.View()
	if v == nil {
		return errNoView
	}
	m := v.Metadata.Migration(id)
	if m == nil {
		return nil
	}
	attempt := m.Attempt + 1
	v, err := g.opts.Metadata.Do(ctx, metadata.AttemptMigration{Migration: id, Attempt: m.Attempt})
	if err != nil {
		return fmt.Errorf("begin an attempt of migration %d: %w", id, err)
	}
	if m = v.Metadata.Migration(id); m == nil {
		return nil
	}
	if m.Attempt != attempt {
		return fmt.Errorf("migration %d: %w", id, keyspace.ErrStale)
	}
	r := &migrationRun{migrator: g, m: *m, target: g.opts.Target(m.To), ranges: m.Slots}
	if err := r.run(ctx); err != nil {
		return fmt.Errorf("migration %d from shard %d to shard %d: %w", id, m.From, m.To, err)
	}
	return nil
}

// migrationRun is one attempt of a migration.
type migrationRun struct {
	migrator        *Migrator
	m               metadata.Migration // as of this attempt's last metadata change
	ranges          []keyspace.SlotRange
	target          control.ShardLog
	importSeq       uint64             // sequence number of the last import command
	pendingRemovals int64              // collections that the target has yet to remove
	inFlight        *importBatch       // or nil
	stepReplies     []control.LogReply // to the steps at the end of the last batch

	frozen       bool // clients are blocked, and failing the attempt would unblock them
	hasRecounted bool // see verification.compareCounts
}

// run drives the migration from its current state to its end.
func (r *migrationRun) run(ctx context.Context) error {
	if err := r.sourceStep(ctx, command.SlotsState); err != nil { // fences off the previous attempt
		return err
	}
	if r.m.State == metadata.MigrationCopying {
		if err := r.copyAndCommit(ctx); err != nil {
			return err
		}
	}
	if r.m.State == metadata.MigrationOwned || r.m.State == metadata.MigrationFlipped {
		if err := r.handOver(ctx); err != nil {
			return err
		}
	}
	if r.m.State == metadata.MigrationCanceled {
		return r.rollBack(ctx)
	}
	return r.cleanUpSource(ctx)
}

// copyAndCommit copies the slots while they are in use, freezes them to send the last changes, and commits the
// migration by setting its state to owned.
func (r *migrationRun) copyAndCommit(ctx context.Context) error {
	if err := r.sourceStep(ctx, command.SlotsThaw); err != nil {
		return err
	}
	if r.m.Paused {
		return ErrPaused
	}
	if err := r.checkStillWanted(); err != nil {
		return err
	}
	x, err := r.copyRecords(ctx)
	if err != nil {
		return err
	}
	defer x.Close()
	if err := r.awaitIndexes(ctx, x); err != nil {
		return err
	}
	if _, err := r.migrator.opts.Metadata.Do(ctx, metadata.Look{}); err != nil { // do not freeze if the decision could not be committed
		return fmt.Errorf("contact the meta group's leader: %w", err)
	}
	if err := r.catchUp(ctx, x); err != nil {
		return err
	}
	return r.freezeAndCommit(ctx, x)
}

// checkStillWanted returns an error if the migration was paused, canceled or taken over by a later attempt, or would take
// keys out of the backups against their setting.
func (r *migrationRun) checkStillWanted() error {
	v := r.migrator.opts.Metadata.View()
	m := v.Metadata.Migration(r.m.ID)
	switch {
	case m == nil || m.Attempt > r.m.Attempt:
		return keyspace.ErrStale
	case m.State == metadata.MigrationCanceled:
		return errors.New("the migration was canceled")
	case m.Paused && m.State == metadata.MigrationCopying:
		return ErrPaused
	case m.State == metadata.MigrationCopying && v.Shard(m.To).OmitsKeys:
		if needed := m.Databases.OrAll().Minus(r.migrator.opts.Settings().NoBackupDatabases()); !needed.IsZero() {
			return fmt.Errorf("backups omit the keys of the target, but the source has not logged BACKUP no for %s", metadata.NameDatabases(needed))
		}
	}
	return nil
}

// copyRecords starts an import at the target and sends every record once. The returned export tracks the records that
// have changed since they were sent; the caller closes it.
func (r *migrationRun) copyRecords(ctx context.Context) (x *keyspace.SlotExport, err error) {
	if err := r.dropSlots(ctx, r.target); err != nil {
		return nil, err
	}
	if err := r.runStep(ctx, r.target, command.SlotsBeginImport); err != nil {
		return nil, err
	}
	shift, err := r.measureTimeShift(ctx)
	if err != nil {
		return nil, err
	}
	r.importSeq, r.pendingRemovals = 0, 0
	x = r.migrator.opts.ExportIn(r.m.Databases.OrAll(), r.ranges)
	x.ShiftTimes(shift)
	defer func() {
		if err = cmp.Or(err, r.awaitBatch()); err != nil {
			x.Close()
		}
	}()
	var parts [][]byte
	for more := true; more; {
		if err := r.checkStillWanted(); err != nil {
			return x, err
		}
		if parts, more, err = r.readEntryParts(x); err != nil {
			return x, err
		}
		if err := r.startParts(ctx, parts); err != nil {
			return x, err
		}
		changed, err := x.Changed()
		if err != nil {
			return x, err
		}
		if changed > r.migrator.opts.Few {
			if parts, err = x.Changes(maxChangesPerRead, r.migrator.opts.Part); err == nil {
				err = r.startParts(ctx, parts)
			}
			if err != nil {
				return x, err
			}
		}
	}
	return x, nil
}

// throttledPause is the length from which a call of Pace has slept, and not only yielded.
const throttledPause = 10 * time.Millisecond

// readEntryParts reads about one entry's worth of records. more is false at the end of the export.
func (r *migrationRun) readEntryParts(x *keyspace.SlotExport) (parts [][]byte, more bool, err error) {
	more = true
	for size := 0; more && size < r.migrator.opts.Entry*3/4; {
		var some [][]byte
		if some, more, err = x.Next(r.migrator.opts.Part); err != nil {
			return nil, false, err
		}
		for _, p := range some {
			size += len(p)
		}
		parts = append(parts, some...)
		before := r.migrator.opts.Clock()
		if r.pace(); r.migrator.opts.Clock().Sub(before) >= throttledPause { // clients wait less for small entries
			break
		}
	}
	return parts, more, nil
}

// After every roundsPerRelaxation rounds, catchUp doubles the backlog at which it allows the freeze.
const roundsPerRelaxation = 32

// catchUp sends changed records until few enough remain to freeze the slots.
func (r *migrationRun) catchUp(ctx context.Context, x *keyspace.SlotExport) error {
	few, little := r.migrator.opts.Few, r.migrator.opts.Little
	for round := 1; ; round++ {
		if err := r.checkStillWanted(); err != nil {
			return err
		}
		if r.pendingRemovals > 0 {
			if err := r.sendParts(ctx, [][]byte{nil}); err != nil {
				return err
			}
		}
		if enough, err := x.Few(few, little); err != nil || enough && r.pendingRemovals == 0 {
			return err
		}
		if err := r.sendChanges(ctx, x); err != nil {
			return err
		}
		if round%roundsPerRelaxation == 0 && (few < 64*r.migrator.opts.Few || little < control.MaxLogRequest) {
			few, little = min(2*few, 64*r.migrator.opts.Few), min(2*little, control.MaxLogRequest)
			r.migrator.opts.Logger.Warn("slots change faster than they are sent; they will be frozen with a larger backlog", "migration", r.m.ID, "records", few, "bytes", little)
		}
	}
}

// maxFreezeTime is how long slots may stay frozen before the attempt gives up.
const maxFreezeTime = 2 * time.Second

// freezeAndCommit freezes the slots, sends the remaining changes and sets the migration's state to owned, all within
// maxFreezeTime, unless a slot must be recounted. On failure it thaws the slots, unless the state may have been committed.
func (r *migrationRun) freezeAndCommit(ctx context.Context, x *keyspace.SlotExport) error {
	short, cancel := context.WithTimeout(ctx, maxFreezeTime)
	defer cancel()
	r.frozen = true
	err := r.sourceStep(short, command.SlotsFreeze)
	if err == nil {
		err = r.sendRestAndSeal(short, ctx, x)
	}
	if r.hasRecounted {
		short, cancel = context.WithTimeout(ctx, maxFreezeTime)
		defer cancel()
	}
	if err == nil {
		err = r.applyOp(short, metadata.OwnMigration{Migration: r.m.ID, Attempt: r.m.Attempt})
		if err == nil || !errors.Is(err, metadata.ErrRefused) && !errors.Is(err, control.ErrNoLeader) {
			return err // if the outcome is unknown, the next attempt finds out
		}
	}
	return errors.Join(err, r.sourceStep(ctx, command.SlotsThaw))
}

// sendRestAndSeal sends the remaining changes of the frozen slots, verifies the copy, and seals the import. A recount obeys only
// attemptCtx: it is needed in every attempt, and its time depends on the slot.
func (r *migrationRun) sendRestAndSeal(ctx, attemptCtx context.Context, x *keyspace.SlotExport) error {
	for {
		parts, err := x.Changes(maxChangesPerRead, r.migrator.opts.Part)
		if err != nil {
			return err
		}
		changed, err := x.Changed()
		switch {
		case err != nil:
			return err
		case changed > 0 || r.pendingRemovals > 0:
			if len(parts) == 0 {
				parts = [][]byte{nil}
			}
			err = r.sendParts(ctx, parts)
		default:
			if err = r.sendLastParts(ctx, attemptCtx, x, parts); err == nil {
				return nil
			}
			if errors.Is(err, keyspace.ErrUnremoved) {
				r.pendingRemovals, err = 1, nil // the exact number is unknown
			}
		}
		if err != nil {
			return err
		}
	}
}

// sendLastParts sends the last changes, verifies the copy, and seals the import. All of that takes one entry, because clients are
// waiting. But once the migration is committed, any later attempt would own a sealed import, so the seal then follows the verification.
func (r *migrationRun) sendLastParts(ctx, attemptCtx context.Context, x *keyspace.SlotExport, parts [][]byte) error {
	v, err := r.beginVerification(x)
	if err != nil {
		return err
	}
	steps, isCommitted := v.steps(), r.m.State != metadata.MigrationCopying
	if !isCommitted {
		steps = append(steps, r.stepArgs(command.SlotsSeal))
	}
	if err := r.sendParts(ctx, parts, steps...); err != nil {
		return err
	}
	if err := v.check(attemptCtx, r.stepReplies); err != nil || !isCommitted {
		return err
	}
	return r.runStep(ctx, r.target, command.SlotsSeal)
}

// handOver makes the target own the frozen slots, and flips the slot map. If a flush has invalidated the target's copy,
// it copies the slots again first.
func (r *migrationRun) handOver(ctx context.Context) error {
	r.frozen = false
	err := r.runStep(ctx, r.target, command.SlotsOwn)
	if errors.Is(err, keyspace.ErrSpoiled) {
		var x *keyspace.SlotExport
		if x, err = r.copyRecords(ctx); err != nil {
			return err
		}
		defer x.Close()
		if err = r.sendRestAndSeal(ctx, ctx, x); err == nil {
			err = r.runStep(ctx, r.target, command.SlotsOwn)
		}
	}
	if err != nil {
		return err
	}
	return r.applyOp(ctx, metadata.FlipMigration{Migration: r.m.ID, Attempt: r.m.Attempt})
}

// cleanUpSource makes the source disown and drop the slots, and ends the migration.
func (r *migrationRun) cleanUpSource(ctx context.Context) error {
	if err := r.sourceStep(ctx, command.SlotsDisown); err != nil {
		return err
	}
	if err := r.awaitArchive(ctx); err != nil {
		return err
	}
	if err := r.dropSlots(ctx, r.migrator.opts.Source); err != nil {
		return err
	}
	_, err := r.migrator.opts.Metadata.Do(ctx, metadata.EndMigration{Migration: r.m.ID})
	return err
}

// rollBack makes the source serve the slots again and the target drop its copy, and ends the migration.
func (r *migrationRun) rollBack(ctx context.Context) error {
	if err := r.sourceStep(ctx, command.SlotsThaw); err != nil {
		return err
	}
	if err := r.dropSlots(ctx, r.target); err != nil {
		return err
	}
	if err := r.runStep(ctx, r.target, command.SlotsDisown); err != nil {
		return err
	}
	_, err := r.migrator.opts.Metadata.Do(ctx, metadata.EndMigration{Migration: r.m.ID})
	return err
}

// applyOp applies an Op and reloads the migration from the result. It fails if a later attempt has taken over.
func (r *migrationRun) applyOp(ctx context.Context, o metadata.Op) error {
	v, err := r.migrator.opts.Metadata.Do(ctx, o)
	if err != nil {
		return err
	}
	m := v.Metadata.Migration(r.m.ID)
	if m == nil || m.Attempt != r.m.Attempt {
		return keyspace.ErrStale
	}
	r.m = *m
	return nil
}

// stepArgs returns a LARDER.SLOTS command of this attempt.
func (r *migrationRun) stepArgs(step string) [][]byte {
	return command.SlotsArgsIn(r.m.Databases, step, r.m.ID, r.m.Attempt, r.ranges)
}

// sourceStep runs a LARDER.SLOTS step on the source.
func (r *migrationRun) sourceStep(ctx context.Context, step string) error {
	if err := r.runStep(ctx, r.migrator.opts.Source, step); err != nil {
		return fmt.Errorf("the source: %w", err)
	}
	return nil
}

// runStep runs a LARDER.SLOTS step on a shard.
func (r *migrationRun) runStep(ctx context.Context, log control.ShardLog, step string) error {
	_, err := r.propose(ctx, log, r.stepArgs(step))
	if err != nil {
		return fmt.Errorf("%s: %w", step, err)
	}
	return nil
}

// pace yields to clients, unless they are waiting for frozen slots.
func (r *migrationRun) pace() {
	if r.m.State != metadata.MigrationOwned {
		r.migrator.opts.Pace()
	}
}

// dropSlots makes a shard delete its data in the slots, in paced steps.
func (r *migrationRun) dropSlots(ctx context.Context, log control.ShardLog) error {
	for {
		replies, err := r.propose(ctx, log, r.stepArgs(command.SlotsDrop))
		if err != nil {
			return fmt.Errorf("%s: %w", command.SlotsDrop, err)
		}
		if replies[0].FirstNumber() == 0 {
			return nil
		}
		r.pace()
	}
}

// sendChanges sends one batch of changed records, at most a few thousand or a few megabytes.
func (r *migrationRun) sendChanges(ctx context.Context, x *keyspace.SlotExport) error {
	parts, err := x.Changes(maxChangesPerRead, r.migrator.opts.Part)
	if err != nil {
		return err
	}
	return r.sendParts(ctx, parts)
}

// maxChangesPerRead is how many changed records are read at a time.
const maxChangesPerRead = 4096

// sendParts is like startParts, but waits for the last entry, so that pendingRemovals is current.
func (r *migrationRun) sendParts(ctx context.Context, parts [][]byte, trailing ...[][]byte) error {
	if err := r.startParts(ctx, parts, trailing...); err != nil {
		return err
	}
	return r.awaitBatch()
}

// frozenEntryFactor enlarges entries while the slots are frozen, when finishing quickly matters more than interleaving
// with clients.
const frozenEntryFactor = 2

// startParts begins to import parts at the target in order, several per entry. A nil part imports nothing, but lets the
// target continue its removals. The commands in trailing are appended to the last entry. After
// an error, no entry is in flight.
func (r *migrationRun) startParts(ctx context.Context, parts [][]byte, trailing ...[][]byte) error {
	limit := r.migrator.opts.Entry
	if r.frozen {
		limit *= frozenEntryFactor
	}
	if len(parts) == 0 && len(trailing) == 0 {
		return nil
	}
	b := &importBatch{}
	for len(parts) > 0 || len(trailing) > 0 {
		var e importEntry
		// A short last part is not worth an entry, and a sync, of its own.
		for len(parts) > 0 && (e.bytes == 0 || e.bytes+len(parts[0]) <= limit || len(parts) == 1 && e.bytes+len(parts[0]) <= limit+limit/8) {
			r.importSeq++
			h := keyspace.ImportHead{Migration: r.m.ID, Attempt: r.m.Attempt, Entry: r.importSeq, Seed: r.migrator.opts.Seed()}
			e.commands = append(e.commands, command.ImportArgs(h, parts[0]))
			e.imports, e.bytes, parts = e.imports+1, e.bytes+len(parts[0]), parts[1:]
		}
		if len(parts) == 0 {
			e.commands, trailing = append(e.commands, trailing...), nil
		}
		b.entries, b.bytes = append(b.entries, e), b.bytes+e.bytes
	}
	return r.startBatch(ctx, b)
}

// maxProposals is how often commands are proposed before an error is final. Retries are safe: every step is idempotent,
// and each import command is applied at most once.
const maxProposals = 3

// propose proposes commands to a shard and returns their replies, or the first error reply as an error. It waits while
// the shard is busy.
func (r *migrationRun) propose(ctx context.Context, log control.ShardLog, commands ...[][]byte) (replies []control.LogReply, err error) {
	delay := time.Duration(0)
	for try := 0; ; try++ {
		replies, err = log.Propose(ctx, commands)
		if err == nil {
			r.migrator.waitReason.Store(nil)
			break
		}
		if errors.Is(err, control.ErrBusy) {
			delay = backoff.Next(delay, minBusyRetryDelay, busyRetryDelay)
			if err := r.waitWhileBusy(ctx, err, delay); err != nil {
				return nil, err
			}
			try = -1
			continue
		}
		if try == maxProposals-1 || ctx.Err() != nil {
			return nil, err
		}
	}
	if len(replies) != len(commands) {
		return nil, fmt.Errorf("%d replies to %d commands", len(replies), len(commands))
	}
	for i := range replies {
		if err := replies[i].Err(); err != nil && !isUnsupportedCheck(commands[i], &replies[i]) {
			return nil, err
		}
	}
	return replies, nil
}
