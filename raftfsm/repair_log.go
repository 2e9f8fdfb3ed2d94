package raftfsm

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/aof"
	"github.com/larder-db/larder/internal/backoff"
)

// The log records the entries that it cannot read, whichever reader has met them, and still knows their indexes and terms.
// The replica therefore votes as if it had them, and no candidate that lacks them gets its vote. It fetches them from any
// replica that has an entry with the same index and term (repair_log_fetch.go). If none has:
//
//	the entry is             the replica
//	in the checkpoint        removes it from the log, with the entries before it; the archive may get a gap
//	applied                  takes a checkpoint first
//	not applied              waits: it applies nothing and does not campaign. If a peer has the entry only in its
//	                         checkpoint, the replica replaces its store. A group's only member fails.
//
// A leader removes an entry that was never committed, like any other.

// logDamage is the state of the repair of the log.
type logDamage struct {
	log Log // nil if damage to the log is fatal

	cause       atomic.Pointer[error] // nil if no entry is damaged
	lastFailure atomic.Pointer[error] // of the latest attempt to repair; nil before the first has ended
	// waiting means that the replica needs a damaged entry. That may be a configuration, so the known one may be outdated.
	// Only a new Raft instance ends the wait.
	waiting atomic.Bool
	wake    chan struct{}
}

// covers reports whether err is about a damaged entry that will be repaired.
func (d *logDamage) covers(err error) bool { return d.log != nil && errors.Is(err, aof.ErrDamaged) }

// after returns the first damaged entry after index, and its error. The error is nil if there is none.
func (d *logDamage) after(index uint64) (uint64, error) {
	if d.log == nil {
		return 0, nil
	}
	first, _, cause := d.log.NextDamaged(index + 1)
	return first, cause
}

// termAt returns the term of an entry, which may be damaged, or raft.ErrLogNotFound.
func termAt(log Log, index uint64) (uint64, error) {
	var l raft.Log
	err := log.GetHead(index, &l)
	if errors.Is(err, aof.ErrDamaged) {
		return log.Term(index)
	}
	return l.Term, err
}

// watchLog enables the repair of the log, if the options allow it.
func (g *Group) watchLog() {
	d := &g.damage.entries
	if log := g.opts.Log; g.opts.Repair != nil {
		wake := make(chan struct{}, 1)
		d.log, d.wake = log, wake
		log.NotifyDamage(func() { wakeUp(wake) })
		g.updateLogDamage()
	}
}

// neededDamage returns the error of a damaged entry after the checkpoint, or nil if there is none.
func (g *Group) neededDamage() error {
	_, cause := g.damage.entries.after(g.durableIndex())
	return cause
}

// waitForEntry stops the replica from serving, from learning of commits and from campaigning.
func (g *Group) waitForEntry() {
	if !g.damage.entries.waiting.Swap(true) {
		wakeUp(g.damage.entries.wake)
		g.notifyHalted()
	}
}

// hasOnlyLog reports whether no other replica can have this one's entries. The configuration alone does not show that,
// because it may be outdated.
func (g *Group) hasOnlyLog() bool {
	m := StoredMembership(g.opts.Stable)
	return g.isOnlyMember() && (m == Alone || m == Unrecorded && len(g.latestConfiguration().Servers) == 1)
}

// updateLogDamage counts and logs a change between having damaged entries and having none, and reports whether there are any.
func (g *Group) updateLogDamage() bool {
	d := &g.damage.entries
	if _, cause := d.after(0); cause != nil {
		if d.cause.Swap(&cause) == nil {
			g.damage.found.Add(1)
			g.opts.Logger.Error("the replica's log is damaged", "shard", g.opts.Group, "error", cause, "event", "damage")
		}
		return true
	}
	d.lastFailure.Store(nil)
	if d.cause.Swap(nil) != nil {
		g.damage.repairs.Add(1)
		g.opts.Logger.Info("the replica's log is repaired", "shard", g.opts.Group, "event", "repair")
		g.opts.Repair.OnChange(g.damage.isDamaged())
	}
	return false
}

const (
	// maxLogRepairDelay limits the delay between attempts, which are cheap.
	maxLogRepairDelay = 2 * time.Second
	// logRepairTimeout is how long an entry that the checkpoint covers waits for unreachable replicas and for the archive.
	logRepairTimeout = 30 * time.Second
)

// runLogRepairs repairs the log whenever it has damaged entries, until the group closes.
func (g *Group) runLogRepairs() {
	d := &g.damage.entries
	var since time.Duration // uptime of the first of the attempts that have failed
	for failures := 0; ; {
		var err error
		if g.updateLogDamage() {
			if failures == 0 {
				since = g.opts.Uptime()
			}
			err = g.repairLog(g.opts.Uptime()-since > logRepairTimeout)
		}
		if d.waiting.Load() && g.neededDamage() == nil {
			g.replaceInstance(g.running.Load(), "the log has all needed entries again; restarting Raft")
			wakeUp(g.damage.wakeRepair)
		}
		var retry <-chan time.Time
		if !g.updateLogDamage() {
			failures = 0
		} else {
			g.noteLogRepairFailure(err)
			failures++
			retry = time.After(backoff.After(failures, minRepairDelay, maxLogRepairDelay))
		}
		select {
		case <-d.wake:
		case <-retry:
		case <-g.closing:
			return
		}
	}
}

// noteLogRepairFailure records and logs why an attempt has failed, if it has. A leader then hands over.
func (g *Group) noteLogRepairFailure(err error) {
	if err == nil || g.context.Err() != nil {
		return
	}
	if before := g.damage.entries.lastFailure.Swap(&err); before == nil || (*before).Error() != err.Error() {
		g.opts.Logger.Warn("the replica's log cannot be repaired yet", "shard", g.opts.Group, "error", err)
		wakeUp(g.damage.wakeHandover)
	}
}

// repairLog makes one attempt to repair the log. overdue reports that the attempts have taken logRepairTimeout.
func (g *Group) repairLog(overdue bool) error {
	d := &g.damage.entries
	f := g.fetchEntries(g.context)
	if _, cause := d.after(0); cause == nil || g.context.Err() != nil {
		return nil
	}
	err := errors.Join(append([]error{errors.New("no replica has sent an intact copy of the entry")}, f.failures...)...)
	// Only commands advance the engine's index. If the FSM cannot read an entry that Raft has passed on, it reports that itself.
	if _, cause := d.after(max(g.opts.Engine.AppliedIndex(), g.raft().AppliedIndex())); cause != nil {
		g.waitForEntry()
	} else if g.neededDamage() != nil && !d.waiting.Load() {
		err = errors.Join(err, g.Checkpoint())
	}
	if len(f.failures) == 0 && !g.archiveNeedsEntriesBeforeDamage() || overdue {
		err = errors.Join(err, g.removeCoveredDamage())
	}
	switch index, cause := d.after(g.durableIndex()); {
	case cause == nil || !d.waiting.Load():
	case g.hasOnlyLog():
		if g.damage.fatal.Load() == nil {
			g.failAlone(cause)
		}
	case index <= f.truncatedThrough:
		g.damage.minIndex.Store(index)
		g.ReportDamage(cause)
	}
	return err
}

// failAlone ends a group's only member, which needs damaged data.
func (g *Group) failAlone(cause error) {
	err := fmt.Errorf("%w; %w", cause, ErrNeedsRepair)
	g.opts.Fatal(err)
	g.damage.fatal.Store(&err)
	g.notifyServingChanged()
}

// archiveNeedsEntriesBeforeDamage reports whether the archive has yet to read intact entries before the first damaged one.
func (g *Group) archiveNeedsEntriesBeforeDamage() bool {
	index, _ := g.damage.entries.after(0)
	first, _ := g.opts.Log.FirstIndex()
	pin, ok := g.activeArchivePin()
	return ok && max(pin.fromIndex, first)+1 < index
}

// removeCoveredDamage removes the damaged entries up to the checkpoint from the log, and all entries before them. The entry
// at the checkpoint becomes a placeholder if it is damaged.
func (g *Group) removeCoveredDamage() error {
	g.restartMu.Lock() // a repair of the store may install an older checkpoint
	defer g.restartMu.Unlock()
	d := &g.damage.entries
	durable, term, _, _, _ := g.opts.Engine.Durable()
	through := uint64(0)
	for through < durable {
		first, last, cause := d.log.NextDamaged(through + 1)
		if cause == nil || first > durable {
			break
		}
		through = min(last, durable)
	}
	if through == 0 || g.context.Err() != nil {
		return nil
	}
	g.opts.Logger.Warn("no replica has sent a copy of a damaged log entry, which the store already contains; truncating the log there",
		"shard", g.opts.Group, "index", through)
	defer g.updateRetainedBytes()
	err := d.log.CutBelow(min(through+1, durable))
	if err == nil && through == durable {
		_, err = d.log.Repair([]*raft.Log{{Index: durable, Term: term, Type: raft.LogNoop}})
	}
	return err
}
