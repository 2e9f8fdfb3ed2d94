package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/backoff"
)

// With regard to damage, a replica is in one of three states:
//
//	intact    no damage is known
//	damaged   some records are unreadable. The state is right, so the replica keeps applying entries. It leads only if
//	          no intact voter can.
//	halted    damaged, and an entry could not be applied. The replica neither applies entries nor serves, and leads only
//	          long enough to replicate its log.
//
// In every state it stores entries and votes, so the quorum is unaffected. A damaged replica patches its store
// (repair_patch.go) with records that other replicas send (repair_source.go). A group's only member has no such source
// (repair_alone.go). Damage to the log is repaired separately (repair_log.go).

// RepairOptions enables the repair of damage. All fields are required.
type RepairOptions struct {
	// Engine is the engine behind Options.Engine, and Cluster the label of its snapshots (ForEngine).
	Engine  *engine.Engine
	Cluster string
	// FreeSpace returns the bytes that a new store may take on the disk.
	FreeSpace func() int64
	// SetAsideBytes returns the size of the replica's stores that could not be opened, and DeleteSetAside deletes
	// them.
	SetAsideBytes  func() int64
	DeleteSetAside func()
	// Replicas returns the shard's replicas according to the cluster metadata.
	Replicas func() []raft.Server
	// OnChange is called after the replica has become damaged, and after it has become intact. It must not
	// block.
	OnChange func(damaged bool)
}

// ErrDiverged, wrapped in the error for ReportDamage, means that the store is readable but has wrong contents. The
// repair then uses none of its records.
var ErrDiverged = errors.New("the replica differs from the others")

var errDamaged = errors.New("the replica is damaged")

var keyDamaged = []byte("Damaged")

// Values of keyDamaged.
const (
	storedIntact = iota
	storedDamaged
	storedDiverged
)

// damageState has no lock, because the store reports damage while its callers hold theirs.
type damageState struct {
	cause       atomic.Pointer[error] // the first report; nil if the replica is intact
	halted      atomic.Bool
	diverged    atomic.Bool
	minIndex    atomic.Uint64               // a new store must reach this index, because the log before it is unreadable
	failed      atomic.Pointer[failedEntry] // the entry at which a group's only member has halted
	lastFailure atomic.Pointer[error]       // of the latest attempt to repair
	fatal       atomic.Pointer[error]       // why the replica cannot continue at all
	discardedAt atomic.Int64                // uptime at which a failed entry was last removed from the log; 0 if none was
	found       atomic.Int64
	repairs     atomic.Int64

	entries logDamage

	wakeRepair, wakeHandover chan struct{}
}

func (d *damageState) isDamaged() bool { return d.cause.Load() != nil }

// isHalted reports whether the replica applies no entries, because of damage to the store or the log.
func (d *damageState) isHalted() bool { return d.awaitsEntry() || d.halted.Load() }

func (d *damageState) awaitsEntry() bool { return d.entries.waiting.Load() }

// DamageStatus describes the damage of a replica for operators.
type DamageStatus struct {
	Damaged bool   // the store or the log has damage that is not repaired yet
	Halted  bool   // the replica applies no entries until it is repaired
	Cause   string // the first error, which names the file
	Failure string // why the latest attempt to repair failed
	Found   int64  // how often the replica has become damaged since Open
	Repairs int64  // how often it has become intact again
}

// Damage returns the replica's condition.
func (g *Group) Damage() DamageStatus {
	d := &g.damage
	s := DamageStatus{Halted: d.isHalted(), Found: d.found.Load(), Repairs: d.repairs.Load()}
	cause, failure := d.cause.Load(), d.lastFailure.Load()
	if cause == nil {
		cause, failure = d.entries.cause.Load(), d.entries.lastFailure.Load()
	}
	if cause != nil {
		s.Damaged, s.Cause = true, (*cause).Error()
		if failure != nil {
			s.Failure = (*failure).Error()
		}
	} else if g.abstention.isDamage() {
		s.Damaged, s.Cause = true, reasonLogLost
	}
	return s
}

// IsDamaged reports whether the replica has damage that affects reads. It is cheap enough for every command.
func (g *Group) IsDamaged() bool { return g.damage.isDamaged() }

// ReportDamage marks the replica as damaged and starts its repair. It does not block, and takes no lock of the group.
// Without Options.Repair it does nothing.
func (g *Group) ReportDamage(err error) {
	d := &g.damage
	if g.opts.Repair == nil {
		return
	}
	if errors.Is(err, ErrDiverged) {
		d.diverged.Store(true)
	}
	if d.cause.CompareAndSwap(nil, &err) {
		d.found.Add(1)
		g.opts.Repair.OnChange(true)
		wakeUp(d.wakeRepair)
		wakeUp(d.wakeHandover)
	}
}

// halt marks the replica as halted. The caller keeps the FSM from applying entries.
func (g *Group) halt(err error) {
	g.damage.halted.Store(true)
	g.ReportDamage(err)
	wakeUp(g.damage.wakeRepair)
	g.notifyHalted()
}

// notifyHalted makes a leader that has halted stop serving and hand over.
func (g *Group) notifyHalted() {
	wakeUp(g.damage.wakeHandover)
	wakeUp(g.leaderChanges) // CanRead has changed
}

// isDamage reports whether err is about a file of the store that is damaged or unreadable.
func isDamage(err error) bool {
	return errors.Is(err, store.ErrCorrupt) || store.IsMediaError(err)
}

// onApplyFailure handles an entry that the FSM could not apply. pending reports that the entry's proposal was still in
// flight, so that no client has seen its effects.
func (g *Group) onApplyFailure(i *instance, index uint64, pending bool, err error) {
	if isAbandoned(err) {
		i.judge.onAbandoned()
		return
	}
	if g.damage.entries.covers(err) {
		g.waitForEntry()
		return
	}
	if g.opts.Repair == nil || !isDamage(err) {
		g.opts.Fatal(err)
		return
	}
	g.damage.failed.Store(&failedEntry{index: index, pending: pending && index > i.store.lastAtOpen, err: err})
	g.halt(err)
}

// markIntact ends the damaged condition, if any.
func (g *Group) markIntact() {
	d := &g.damage
	d.halted.Store(false)
	d.diverged.Store(false)
	d.failed.Store(nil)
	d.lastFailure.Store(nil)
	if d.cause.Swap(nil) != nil {
		d.repairs.Add(1)
		g.opts.Logger.Info("the replica is repaired", "shard", g.opts.Group, "event", "repair")
		g.opts.Repair.OnChange(false)
		wakeUp(d.wakeRepair)
	}
}

// loadDamage resumes a repair that a restart has interrupted.
func (g *Group) loadDamage() error {
	stored, err := stableUint64(g.opts.Stable, keyDamaged)
	if _, _, _, _, ok := g.opts.Engine.Durable(); err != nil || !ok {
		return err
	}
	switch stored {
	case storedDamaged:
		g.ReportDamage(errors.New("damage was found before the last restart; the server's log names the file"))
	case storedDiverged:
		g.ReportDamage(ErrDiverged)
	}
	return nil
}

// storeCondition records the replica's condition and membership for the next start. A failure is ignored: the records
// only save that start from finding out again, and the disk may be full.
func (g *Group) storeCondition() {
	condition := uint64(storedIntact)
	if g.damage.diverged.Load() {
		condition = storedDiverged
	} else if g.damage.isDamaged() {
		condition = storedDamaged
	}
	if stored, err := stableUint64(g.opts.Stable, keyDamaged); err == nil && stored != condition {
		_ = g.opts.Stable.SetUint64(keyDamaged, condition)
	}
	g.storeMembership()
}

// A failed repair is retried after a delay that doubles from minRepairDelay to maxRepairDelay. So that a repair which
// cannot succeed takes a bounded share of the disk and the network, the delay is at least repairIdleFactor times the
// time that the attempt spent reading records.
const (
	minRepairDelay   = 250 * time.Millisecond
	maxRepairDelay   = time.Minute
	repairIdleFactor = 4
)

// runRepairs repairs the replica whenever it is damaged, until the group closes.
func (g *Group) runRepairs() {
	d := &g.damage
	var retry <-chan time.Time
	var logged *error
	attempt, delay, wasHalted := 0, minRepairDelay, false
	for {
		g.storeCondition()
		g.endAbstention()
		g.resumeAlone()
		cause, halted := d.cause.Load(), d.halted.Load()
		if cause != nil && cause != logged {
			g.opts.Logger.Error("the replica is damaged", "shard", g.opts.Group, "error", *cause, "event", "damage")
		}
		if cause != logged || halted && !wasHalted {
			retry, attempt, delay = nil, 0, minRepairDelay
		}
		logged, wasHalted = cause, halted
		if cause != nil && retry == nil {
			r := repairAttempt{group: g, number: attempt}
			err := r.run(g.context)
			if err == nil {
				continue
			}
			g.noteRepairFailure(err)
			retry = time.After(max(delay, repairIdleFactor*r.readTime))
			attempt, delay = attempt+1, backoff.Next(delay, minRepairDelay, maxRepairDelay)
		}
		select {
		case <-d.wakeRepair:
		case <-retry:
			retry = nil
		case <-g.closing:
			g.storeCondition()
			return
		}
	}
}

// noteRepairFailure records why an attempt failed, and logs the reason unless it is the same as before.
func (g *Group) noteRepairFailure(err error) {
	if before := g.damage.lastFailure.Swap(&err); g.context.Err() == nil && (before == nil || (*before).Error() != err.Error()) {
		g.opts.Logger.Warn("the replica cannot be repaired yet", "shard", g.opts.Group, "error", err)
	}
}

// Durations in heartbeat timeouts.
const (
	haltedTenure  = 4 // how long a halted leader replicates its log before it steps down without a successor
	handoverPause = 4 // between a damaged leader's attempts to transfer leadership, after the first few
)

// runHandovers gives leadership away whenever this replica is damaged and leads, until the group closes. Damaged voters
// refuse to take it.
func (g *Group) runHandovers() {
	for failures := 0; ; {
		var pause <-chan time.Time
		if c := g.electionCondition(); c.MustHandOver() {
			delay := g.opts.Timeouts.Heartbeat / 2
			if _, leads := g.leadingTerm(); !leads || g.IsSoleVoter() || g.TransferToFurthest() == nil {
				failures = 0
			} else if failures++; failures >= 2*haltedTenure && !c.MayServe() {
				g.restartTimeout()
				g.replaceInstance(g.running.Load(), "no intact voter can take over from this halted replica; stepping down")
			} else if failures >= 2*haltedTenure {
				delay = handoverPause * g.opts.Timeouts.Heartbeat
			}
			pause = time.After(delay)
		}
		select {
		case <-pause:
		case <-g.damage.wakeHandover:
		case <-g.closing:
			return
		}
	}
}

// AwaitHandover is for a request that has met damage. It reports whether a retry would go to another replica, and waits
// briefly for that if this replica leads.
func (g *Group) AwaitHandover(ctx context.Context) bool {
	d := &g.damage
	if g.opts.Repair == nil || g.IsSoleVoter() && !d.isHalted() || d.fatal.Load() != nil {
		return false
	}
	timeout := time.NewTimer(2 * g.opts.Timeouts.Heartbeat)
	defer timeout.Stop()
	for {
		changed := g.servingChanged()
		if g.State() != raft.Leader {
			return true
		}
		select {
		case <-changed:
		case <-timeout.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// standInSnapshot lets Raft start on a log that does not continue the store, which was lost or replaced by an older one.
// It halts the replica, and returns a snapshot at the log's first entry, which is committed. The snapshot has no
// configuration, so the replica cannot campaign with an outdated one.
func (g *Group) standInSnapshot(cause error) (*raft.SnapshotMeta, error) {
	o := &g.opts
	if o.Repair == nil || StoredMembership(o.Stable) < HasLearners {
		return nil, fmt.Errorf("%w; %s", cause, ReplaceDataDirectory)
	}
	first, err := o.Log.FirstIndex()
	if err != nil {
		return nil, err
	}
	last, err := o.Log.LastIndex()
	if err != nil {
		return nil, err
	}
	term, err := g.TermAt(first)
	if err != nil {
		return nil, fmt.Errorf("first entry of the log: %w", err)
	}
	g.halt(cause)
	return &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, ID: checkpointID(term, first), Index: first, Term: term}, checkTerm(o, last, 0)
}
