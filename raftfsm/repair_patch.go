package raftfsm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/snapshot"
)

// A damaged replica patches its store (engine/store/patch.go) with records from forks of other replicas. A record is valid
// only for its log index, and a fork cannot go back, so the replica finds a common index in the first of these ways that
// works:
//
//  1. The forks advance to its checkpoint. Unless it is halted, it takes a new one after they have been made.
//  2. It is halted, and advances its own checkpoint to that of a fork.
//  3. It compares all records with the forks at the newest of the checkpoints, and fetches those that differ. That is also
//     the repair of a replica that has diverged, or whose damage is in no known file.
//
// The first two read only the damaged files. The replica takes no other checkpoint until the patch is installed.

const (
	// maxPatches limits the patches of one attempt.
	maxPatches = 64
	// maxSweptStore is the size up to which a repair ends by verifying all files, because damage rarely comes alone. The
	// other files of a larger store are left to scrubbing.
	maxSweptStore = 256 << 20
)

var (
	errNoSource     = errors.New("no replica has sent the records")
	errStatesDiffer = errors.New("its state differs at the same index")
)

// patchStore repairs the replica by patches. If it returns nil, the replica is intact or has found new damage.
func (r *repairAttempt) patchStore(ctx context.Context) error {
	g := r.group
	files := g.opts.Repair.Engine.Store()
	if _, _, _, _, ok := g.opts.Engine.Durable(); !ok {
		return store.ErrNotPatchable
	}
	defer r.closeSources()
	swept := files.KnownDamage() == nil && !g.needsOtherState()
	if swept {
		if err := r.timed(func() error { return files.FindDamage(ctx) }); err != nil {
			return err
		}
	}
	located := files.KnownDamage() != nil
	for patches := 0; patches < maxPatches; {
		if g.damage.halted.Load() { // at once, before the others take checkpoints that this replica cannot reach
			r.connectForPatch(ctx)
		}
		plan, err := files.PlanPatch(ctx)
		switch {
		case err != nil:
		case patches == 0 || !plan.Empty() || g.needsOtherState():
			err = r.patchOnce(ctx, plan, located)
			patches, located = patches+1, true
		case !swept && files.Metrics().LiveBytes <= maxSweptStore && !g.damage.halted.Load():
			swept, err = true, files.FindDamage(ctx)
		default:
			g.endPatching()
			return nil
		}
		if r.closeSources(); err != nil {
			return err
		}
	}
	return errors.New("the store has more damaged files than one attempt repairs")
}

// timed counts the duration of read as time spent reading records.
func (r *repairAttempt) timed(read func() error) error {
	defer r.countReadTime(r.group.opts.Uptime())
	return read()
}

// needsOtherState reports whether the replica cannot continue from its checkpoint, even if all of that is readable.
func (g *Group) needsOtherState() bool {
	minIndex, err := g.minRepairIndex()
	return err != nil || g.durableIndex() < minIndex || g.damage.diverged.Load()
}

// endPatching marks the replica as intact, unless it has met damage again.
func (g *Group) endPatching() {
	f := g.running.Load().fsm
	f.mu.Lock()
	if !g.damage.halted.Load() {
		g.markIntact()
	}
	f.mu.Unlock()
	if err := g.opts.Repair.Engine.Store().KnownDamage(); err != nil {
		g.ReportDamage(err)
	}
}

// connectForPatch makes the other replicas fork their stores, unless the attempt has sources. If this replica applies
// entries, the first source takes a checkpoint before, so that its fork has few entries to apply.
func (r *repairAttempt) connectForPatch(ctx context.Context) {
	g := r.group
	if len(r.sources) > 0 {
		return
	}
	r.refusals = nil
	for _, peer := range g.repairPeers() {
		wanted, _ := g.minRepairIndex() // patchAtNewest reports an error
		if len(r.sources) == 0 && !g.damage.isHalted() {
			wanted = max(wanted, g.opts.Engine.AppliedIndex())
		}
		if err := r.connect(ctx, peer, opFork, wanted); err != nil {
			r.refusals = append(r.refusals, err)
			continue
		}
		r.reachedSource = true
	}
	slices.SortStableFunc(r.sources, func(a, b *repairSource) int { return cmp.Compare(b.index, a.index) })
}

// patchOnce installs one patch. located reports that the plan has the cause of the damage, or that it has been removed.
func (r *repairAttempt) patchOnce(ctx context.Context, plan *store.PatchPlan, located bool) error {
	g := r.group
	if !plan.Empty() || !located || g.needsOtherState() {
		r.connectForPatch(ctx)
	}
	if len(r.sources) > 0 {
		g.awaitApplied(ctx, r.sources[0].index)
	}
	release, err := g.holdCheckpoints(ctx)
	if err != nil {
		return err
	}
	defer release()
	if !located || g.needsOtherState() {
		return r.patchAtNewest(ctx)
	}
	err = r.patchAtOwnIndex(ctx, plan)
	if errors.Is(err, errNoSource) && r.advanceHalted(ctx) {
		err = r.patchAtOwnIndex(ctx, plan)
	}
	if errors.Is(err, errStatesDiffer) || errors.Is(err, errNoSource) && len(r.sources) > 0 && r.sources[0].index > g.durableIndex() {
		return r.patchAtNewest(ctx)
	}
	return err
}

// awaitApplied waits for a short time until a checkpoint would reach index.
func (g *Group) awaitApplied(ctx context.Context, index uint64) {
	_ = g.pollUntil(logCatchUpWait, errLogBehind, func() (bool, error) {
		return g.running.Load().fsm.lastDelivered.Load() >= index || g.damage.isHalted(), ctx.Err()
	})
}

// patchAtOwnIndex installs the patches of a plan, which leave the store at its index.
func (r *repairAttempt) patchAtOwnIndex(ctx context.Context, plan *store.PatchPlan) error {
	own, _ := r.group.opts.Repair.Engine.Store().Meta()
	f := r.newPatchFetcher(own)
	for range maxPatches {
		if err := f.install(ctx, plan); err != nil || !plan.Unfinished() {
			return err
		}
	}
	return nil
}

// patchAtNewest compares all records with the sources, at the newest checkpoint among theirs and this replica's.
func (r *repairAttempt) patchAtNewest(ctx context.Context) error {
	g := r.group
	if len(r.sources) == 0 {
		return errors.Join(append([]error{errNoSource}, r.refusals...)...)
	}
	var at store.Meta
	if at.Index, at.Term, _, _, _ = g.opts.Engine.Durable(); at.Index < r.sources[0].index {
		at.Index, at.Term = r.sources[0].index, r.sources[0].term
	}
	if minIndex, err := g.minRepairIndex(); err != nil || at.Index < minIndex {
		return errors.Join(store.ErrNotPatchable, errCheckpointTooOld, err)
	}
	if err := g.awaitLogEntry(ctx, at.Index, at.Term); err != nil {
		return err
	}
	_ = r.connect(ctx, raft.Server{ID: g.opts.ID}, opFork, 0) // it is needed only for records that no other replica can read
	f := r.newPatchFetcher(at)
	if err := f.eachSource(func(*repairSource) error { return nil }); err != nil { // for the meta record
		return err
	}
	g.opts.Logger.Info("comparing all records of the damaged replica with another replica", "shard", g.opts.Group, "index", at.Index)
	return f.install(ctx, nil)
}

// advanceHalted moves the checkpoint of a halted replica to that of a source, if one lies before the entry that has failed.
// It reports whether it has done so.
func (r *repairAttempt) advanceHalted(ctx context.Context) bool {
	g := r.group
	g.restartMu.Lock() // no snapshot is installed concurrently
	defer g.restartMu.Unlock()
	failed := g.damage.failed.Load()
	if failed == nil || !g.damage.halted.Load() || ctx.Err() != nil {
		return false
	}
	e := g.opts.Repair.Engine
	from, _ := e.Store().Meta()
	i := slices.IndexFunc(r.sources, func(s *repairSource) bool { return from.Index < s.index && s.index < failed.index })
	if i < 0 {
		return false
	}
	err := e.Rewind()
	if err == nil {
		err = g.replayAndCheckpoint(ctx, e, from, r.sources[i].index, r.sources[i].term, func() {})
	}
	if err != nil {
		g.opts.Logger.Info("the halted replica cannot reach the checkpoint of a source", "shard", g.opts.Group, "error", err)
		return false
	}
	return g.restart(g.context, nil) == nil // Raft must learn of the checkpoint
}

// patchFetcher implements store.PatchSource with the sources that can reach one index.
type patchFetcher struct {
	attempt  *repairAttempt
	meta     store.Meta      // its State is nil until a source has sent it
	sources  []*repairSource // the one that has answered last is the first
	verified map[*repairSource]bool
	failures []error // of the sources that have been dropped
}

func (r *repairAttempt) newPatchFetcher(at store.Meta) *patchFetcher {
	f := &patchFetcher{attempt: r, meta: at, verified: map[*repairSource]bool{}, failures: slices.Clone(r.refusals)}
	for _, s := range r.sources {
		if s.index <= at.Index {
			f.sources = append(f.sources, s)
		} else {
			f.failures = append(f.failures, fmt.Errorf("replica %s: its checkpoint is newer than this replica's", s.id))
		}
	}
	return f
}

// install builds a patch and installs it.
func (f *patchFetcher) install(ctx context.Context, plan *store.PatchPlan) error {
	r, g := f.attempt, f.attempt.group
	e := g.opts.Repair.Engine
	var patch *store.Replacement
	if err := r.timed(func() (err error) {
		patch, err = e.Store().NewPatch(ctx, plan, f, g.opts.Opening)
		return err
	}); err != nil {
		return err
	}
	install := e.Patch
	if plan == nil { // any record may change
		install = e.Repair
	}
	err := patch.Finish(f.meta)
	if err == nil {
		err = g.installRepair(ctx, f.meta, func(ctx context.Context) error { return install(ctx, patch) }, func() {
			if plan == nil {
				g.damage.diverged.Store(false)
			}
			g.damage.failed.Store(nil)
			g.damage.halted.Store(false)
		})
	}
	return errors.Join(err, patch.Abort())
}

// CheckSpace implements store.PatchSource.
func (f *patchFetcher) CheckSpace() error { return f.attempt.group.checkFreeSpace() }

// Fetch implements store.PatchSource.
func (f *patchFetcher) Fetch(b *store.PatchBatch) error {
	r := f.attempt
	for {
		before := b.Query()
		err := f.eachSource(func(s *repairSource) error {
			q := repairRequest{op: opMatch, index: f.meta.Index, term: f.meta.Term, argument: b.Summary()}
			if q.argument != nil {
				if v, err := r.request(s, q); err != nil {
					return err
				} else if v.kind == replyHave {
					_ = b.KeepAll() // b.Err has the result
					return nil
				}
			}
			q.op, q.argument = opDiffer, b.Query()
			if err := r.stream(s, q, func(from io.Reader) error { return snapshot.ReadDifferences(from, b) }); b.Err() == nil {
				return err
			}
			s.close() // the stream has not been read to its end
			return nil
		})
		if err == nil || bytes.Equal(before, b.Query()) {
			return err
		}
	}
}

// eachSource calls ask for each source in turn, until it returns nil. A source that fails for another reason than damage is
// not asked again.
func (f *patchFetcher) eachSource(ask func(*repairSource) error) error {
	var damage []error
	for range len(f.sources) {
		s := f.sources[0]
		err := f.verify(s)
		if err == nil {
			err = ask(s)
		}
		if s.conn.watch.pause(); err == nil {
			return nil
		}
		f.sources = f.sources[1:]
		if err = fmt.Errorf("replica %s: %w", s.id, err); errors.Is(err, errSourceDamaged) {
			f.sources, damage = append(f.sources, s), append(damage, err)
			continue
		}
		if f.failures = append(f.failures, err); !errors.Is(err, errStatesDiffer) {
			s.close()
		}
	}
	return errors.Join(slices.Concat([]error{errNoSource}, damage, f.failures)...)
}

// verify advances a source to the patch's index, and compares its state there.
func (f *patchFetcher) verify(s *repairSource) error {
	if f.verified[s] {
		return nil
	}
	var h snapshot.Header
	err := f.attempt.stream(s, repairRequest{op: opHeader, index: f.meta.Index, term: f.meta.Term}, func(from io.Reader) (err error) {
		h, _, err = snapshot.Verify(from)
		return err
	})
	switch o := &f.attempt.group.opts; {
	case err != nil:
		return err
	case h.Cluster != o.Repair.Cluster || h.Shard != o.Group || h.Index != f.meta.Index || h.Term != f.meta.Term:
		return fmt.Errorf("it has sent index %d of shard %d of cluster %q", h.Index, h.Shard, h.Cluster)
	case f.meta.State == nil:
		f.meta = h.Meta()
	}
	if s.index, s.term = h.Index, h.Term; !bytes.Equal(h.State, f.meta.State) {
		return errStatesDiffer
	}
	f.verified[s] = true
	return nil
}
