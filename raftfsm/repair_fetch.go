package raftfsm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/snapshot"
)

// A damaged replica that cannot patch its store (repair_patch.go) assembles a complete checkpoint next to it. In either
// case it installs the result atomically, and replays its own log from there. The log is kept, so the replica forgets
// nothing that it has acknowledged.
//
// The checkpoint comes from an intact replica if there is one. Otherwise all replicas, this one included, fork their
// stores and advance the forks to one index, at which their records are identical. Each sends records in order until
// it meets damage, and the next one continues after the last record received.

// repairAttempt is one attempt to repair the replica.
type repairAttempt struct {
	group    *Group
	number   int           // of earlier attempts that failed
	readTime time.Duration // spent reading records
	sources  []*repairSource
	lastRead atomic.Int64 // uptime of the latest read from a source

	refusals      []error // of the replicas that are no source of patches
	reachedSource bool    // a replica has forked its store for a patch
}

func (r *repairAttempt) countReadTime(since time.Duration) {
	r.readTime += r.group.opts.Uptime() - since
}

// run returns nil once the replica is intact.
func (r *repairAttempt) run(ctx context.Context) error {
	g := r.group
	if g.IsAlone() {
		return r.verifyAlone(ctx)
	}
	g.backupPins.set(r, 0)
	defer g.backupPins.remove(r)
	before := g.RepairBytes()
	err := r.patchStore(ctx)
	if errors.Is(err, store.ErrNotPatchable) {
		err = r.replaceWhole(ctx)
	} else if err != nil && r.reachedSource && r.number >= attemptsToPatch {
		if wholeErr := r.replaceWhole(ctx); wholeErr == nil {
			err = nil
		}
	}
	if err == nil {
		g.opts.Logger.Info("the repair has ended", "shard", g.opts.Group, "transferred_bytes", g.RepairBytes()-before)
	}
	return err
}

// attemptsToPatch is the number of attempts in which a patch may fail before the whole store is replaced instead.
const attemptsToPatch = 3

// replaceWhole replaces the whole store.
func (r *repairAttempt) replaceWhole(ctx context.Context) error {
	g := r.group
	minIndex, err := g.minRepairIndex()
	if err != nil {
		return err
	}
	if !g.hasRoomForStore() {
		err := r.replaceInPlace(ctx, minIndex)
		// A store that was set aside may be larger than the new one, which other sources may be able to send.
		if _, _, _, _, isOpen := g.opts.Engine.Durable(); err == nil || isOpen {
			return err
		}
	}
	peers := g.repairPeers()
	failures := []error{errors.New("no intact replica is available")}
	for _, peer := range peers {
		err := r.connect(ctx, peer, opPin, max(minIndex, g.opts.Engine.AppliedIndex()))
		if err == nil {
			err = r.replaceStore(ctx, r.sources[0], minIndex)
		}
		if r.closeSources(); err == nil || errors.Is(err, errNoRoom) {
			return err
		}
		failures = append(failures, err)
	}
	if errors.Is(errors.Join(failures...), errCheckpointTooOld) {
		err := r.replaceFromForks(ctx, peers, minIndex)
		if err == nil {
			return nil
		}
		failures = append(failures, err)
	}
	if err := errors.Join(failures...); !errors.Is(err, errSourceDamaged) {
		return err
	}
	return r.merge(ctx, append(peers, raft.Server{ID: g.opts.ID}), minIndex)
}

// attemptsWithoutCheckpoint is the number of attempts in which a merge asks for no new checkpoints, which halted replicas
// may be unable to reach. Later attempts do, since a key that is damaged everywhere may have been deleted.
const attemptsWithoutCheckpoint = 3

// merge repairs the store from the forks of several damaged replicas. It normally uses the newest of their checkpoints,
// which all can reach. Later attempts also try older ones, in case damage stops a replica's replay before the newest.
func (r *repairAttempt) merge(ctx context.Context, replicas []raft.Server, minIndex uint64) error {
	defer r.closeSources()
	wanted := minIndex
	if r.number >= attemptsWithoutCheckpoint && !r.group.damage.isHalted() {
		wanted = max(minIndex, r.group.opts.Engine.AppliedIndex())
	}
	var failures []error
	for _, replica := range replicas {
		failures = append(failures, r.connect(ctx, replica, opFork, wanted))
	}
	if len(r.sources) < 2 {
		return errors.Join(append(failures, errors.New("too few replicas are available to combine their records"))...)
	}
	slices.SortStableFunc(r.sources, func(a, b *repairSource) int { return cmp.Compare(b.index, a.index) })
	return r.replaceStore(ctx, r.sources[r.number%(len(r.sources)-1)], minIndex)
}

// minRepairIndex returns the lowest index of a checkpoint from which this replica's log continues.
func (g *Group) minRepairIndex() (uint64, error) {
	first, err := g.opts.Log.FirstIndex()
	return max(first, g.damage.minIndex.Load(), 1), err
}

// replaceStore assembles and installs the checkpoint that base has pinned.
func (r *repairAttempt) replaceStore(ctx context.Context, base *repairSource, minIndex uint64) error {
	g := r.group
	if base.index < minIndex {
		return fmt.Errorf("replica %s: %w", base.id, errCheckpointTooOld)
	}
	if err := g.awaitLogEntry(ctx, base.index, base.term); err != nil {
		return err
	}
	a, err := snapshot.NewAssembly(g.opts.Repair.Engine, g.opts.Repair.Cluster, g.opts.Group)
	if err != nil {
		return err
	}
	g.copyBegun.Store(int64(g.opts.Uptime()))
	if err = r.assemble(a, base); err == nil {
		err = a.Finish()
	}
	if r.closeSources(); err == nil {
		err = g.installRepair(ctx, a.Header().Meta(), a.Install, g.markIntact)
	}
	return errors.Join(err, a.Discard())
}

// logCatchUpWait is how many election timeouts a repair waits for the log to reach a source's checkpoint.
const logCatchUpWait = 5

var errLogBehind = errors.New("this replica's log has not reached the source's checkpoint yet")

// hasLogEntry reports whether the log has the entry with the given index and term.
func (g *Group) hasLogEntry(index, term uint64) bool {
	found, err := g.TermAt(index)
	return err == nil && found == term
}

// awaitLogEntry waits until replication has brought a committed entry. A checkpoint beyond the log would reset the log
// without the leader's knowledge, and the leader would search for a common entry only below it.
func (g *Group) awaitLogEntry(ctx context.Context, index, term uint64) error {
	return g.pollUntil(logCatchUpWait, errLogBehind, func() (bool, error) { return g.hasLogEntry(index, term), ctx.Err() })
}

// assemble reads parts from the sources in turn, beginning with base, until one reaches the end of the shard or none
// can add a record.
func (r *repairAttempt) assemble(a *snapshot.Assembly, base *repairSource) error {
	begun := r.group.opts.Uptime()
	var failures []error // since the last progress
	for at := slices.Index(r.sources, base); len(failures) < len(r.sources); at = (at + 1) % len(r.sources) {
		s, before := r.sources[at], bytes.Clone(a.Last())
		err := r.readPart(s, a, base)
		if err == nil {
			return nil
		}
		if errors.Is(err, errNoRoom) {
			r.countReadTime(begun)
			return err
		}
		if a.Err() != nil || errors.Is(err, errSourceDamaged) {
			r.countReadTime(begun)
		} else {
			s.close()
		}
		begun = r.group.opts.Uptime()
		if a.Err() != nil {
			return a.Err()
		}
		if !bytes.Equal(before, a.Last()) {
			failures = nil
		}
		if failures = append(failures, fmt.Errorf("replica %s: %w", s.id, err)); a.Header() == nil {
			break // only base has the configuration at its checkpoint
		}
	}
	return errors.Join(failures...)
}

// readPart adds a source's records after those that the assembly has. It returns nil if they reach the end.
func (r *repairAttempt) readPart(s *repairSource, a *snapshot.Assembly, base *repairSource) error {
	defer s.conn.watch.pause()
	return r.stream(s, repairRequest{op: opRead, index: base.index, term: base.term, argument: a.Last()}, func(from io.Reader) error {
		limited := &spaceLimitedReader{from: from, group: r.group}
		err := a.Add(limited)
		return cmp.Or(limited.err, err)
	})
}

// installRepair restarts Raft. While Raft is stopped, it calls install, which brings the store to the checkpoint m, and then
// installed. It calls neither if the replica could not continue from m.
func (g *Group) installRepair(ctx context.Context, m store.Meta, install func(context.Context) error, installed func()) error {
	return g.restartForInstall(ctx, func(ctx context.Context, old *instance) (*applyPacer, error) {
		if minIndex, err := g.minRepairIndex(); err != nil || m.Index < minIndex || !g.hasLogEntry(m.Index, m.Term) {
			return nil, errors.Join(errors.New("the log was truncated during the transfer"), err)
		}
		if len(m.Configuration) == 0 {
			return nil, errors.New("the source has sent no configuration")
		}
		if err := g.installStore(ctx, old, install); err != nil {
			return nil, err
		}
		installed()
		return g.newApplyPacer(), nil
	})
}
