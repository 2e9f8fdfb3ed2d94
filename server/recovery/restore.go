package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/plural"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/snapshot"
)

// A restore creates a new cluster from a backup in a new data directory. It is run by larder restore, and by a server's
// first start with restore-from (first.go). It builds the directory that a cluster's last surviving node would have,
// and then makes the node the only voter of each group, as a recovery does (recover.go). The new cluster has a new ID,
// so nodes of the old one cannot join it by mistake. The steps are:
//
//  1. Write the new identity to node.json, with "restoring" set.
//  2. Install each shard's snapshot, if it has one, and replay the archived log after it (restore_log.go).
//  3. Assign one owner to each migrating slot (restore_slots.go), and postpone expiry times if requested
//     (restore_deadlines.go).
//  4. Start each shard's log with a configuration in which this node is the only voter.
//  5. Create the meta group, with the shards, slots and users of the restored point in time.
//  6. Clear "restoring".
//
// If the process ends before the last step, no server starts on the directory. The same command, or the next start with
// restore-from, resumes the restore without reading finished shards again.

// RestoreOptions configures Restore.
type RestoreOptions struct {
	Plan *backup.Plan
	Out  io.Writer
	// Starting is set when a server restores at its first start. The directory may then contain files other than data,
	// such as a configuration file.
	Starting bool
	// Files is the file system for the log and the stores, as in node.Options. The default is the operating system's.
	Files vfs.FS

	extract *extractJob // if it is set, it replaces the steps that create a cluster
}

// ErrNotEmpty means that the target directory of a restore is not empty.
var ErrNotEmpty = errors.New("it is not empty: a backup is restored into a new directory")

// PlanRestore plans a restore into the configured data directory. If a restore was interrupted there, it returns the
// plan that resumes it, or an error if the targets differ.
func PlanRestore(ctx context.Context, c *config.Config, h *backup.History, t backup.Target) (*backup.Plan, error) {
	id, known, err := datadir.LoadIdentity(c.Load().Dir)
	switch {
	case err != nil:
		return nil, err
	case !known || id.Restoring == "":
		return h.Plan(ctx, t)
	}
	goal := backup.Goal{Target: backup.Target{Backup: id.Restoring}.String()}
	if id.Goal != nil {
		goal = *id.Goal
	}
	if goal.Target != t.String() {
		return nil, conflictingRestoreError(c.Load().Dir, id.Restoring, goal.Target)
	}
	if err := h.ListFrom(ctx, id.Restoring); err != nil {
		return nil, err
	}
	return h.Resume(id.Restoring, goal)
}

// conflictingRestoreError reports that dir holds an interrupted restore of a different backup or target.
func conflictingRestoreError(dir, name, target string) error {
	return fmt.Errorf("%s has an unfinished restore of backup %s, whose target was %s: run it again with the same options, or remove the directory", dir, name, target)
}

// CheckRestore returns an error if the plan cannot be run in the configured data directory, because it is in use or
// lacks space. It changes nothing.
func CheckRestore(c *config.Config, p *backup.Plan) error {
	_, err := identityForRestore(c.Load().Dir, p, false)
	if err != nil {
		return err
	}
	return checkDiskSpace(c.Load().Dir, p)
}

// volumeDirs are directories that a file system may have in its root from the start.
var volumeDirs = []string{"lost+found", ".snapshot"}

// identityForRestore returns a new random identity for the restored node, or the saved one of an interrupted restore.
// It fails if dir is not empty or holds a different restore. starting is RestoreOptions.Starting.
func identityForRestore(dir string, p *backup.Plan, starting bool) (id datadir.Identity, err error) {
	id, known, err := datadir.LoadIdentity(dir)
	switch {
	case err != nil:
		return id, err
	case known && id.Restoring != "":
		if id.Goal == nil {
			id.Goal = &backup.Alone(p.Backup).Goal
		}
		if id.Restoring != p.Backup.Name || id.Goal.Target != p.Goal.Target {
			err = conflictingRestoreError(dir, id.Restoring, id.Goal.Target)
		}
		return id, err
	case known:
		return id, fmt.Errorf("%s: %w", dir, ErrNotEmpty)
	}
	left, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return id, err
	}
	for _, e := range left {
		ofVolume := e.IsDir() && slices.Contains(volumeDirs, e.Name())
		if !datadir.IsStartFile(e.Name()) && !ofVolume && (!starting || datadir.IsData(e.Name())) {
			return id, fmt.Errorf("%s: %w; it contains %s", dir, ErrNotEmpty, e.Name())
		}
	}
	return datadir.Identity{Node: datadir.RandomHex(), Cluster: datadir.RandomHex(), Seed: p.Backup.Manifest.Metadata.Seed, Founder: true, Restoring: p.Backup.Name, Goal: &p.Goal}, nil
}

// Restore runs a plan in the configured data directory, which it creates and locks.
func Restore(ctx context.Context, c *config.Config, o RestoreOptions, log *slog.Logger) (err error) {
	dir := c.Load().Dir
	if _, err := identityForRestore(dir, o.Plan, o.Starting); err != nil {
		return err
	}
	if err := checkDiskSpace(dir, o.Plan); err != nil {
		return err
	}
	if err := datadir.Create(dir); err != nil {
		return fmt.Errorf("the data directory cannot be created: %w", err)
	}
	dirLock, err := datadir.Lock(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dirLock.Close()) }()
	defer datadir.KeepOwner(dir, o.Out)
	id, err := identityForRestore(dir, o.Plan, o.Starting) // check again under the lock: another restore may have just finished
	if err != nil {
		return err
	}
	self := metadata.Node{ID: metadata.NodeID(id.Node), Client: placeholderAddress, Peer: placeholderAddress, Release: node.Version, FeatureLevel: engine.FeatureLevel}
	if err := restoreAs(ctx, c, id, self, o, log); err != nil {
		// only the lock file is left; remove it too
		if left, _ := os.ReadDir(dir); len(left) == 1 && datadir.IsStartFile(left[0].Name()) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, left[0].Name())))
		}
		return err
	}
	id.Restoring, id.Goal = "", nil
	return id.Save(dir)
}

// restoreAs runs all steps except the last under the given identity, so "restoring" is still set when it succeeds. If
// the backup turns out to be unusable, it empties the directory. The caller holds the directory's lock.
func restoreAs(ctx context.Context, c *config.Config, id datadir.Identity, self metadata.Node, o RestoreOptions, log *slog.Logger) error {
	dir := c.Load().Dir
	if err := id.Save(dir); err != nil {
		return err
	}
	if c.Load().Backup.FollowFrom == "" { // a standby does not replace its source
		if err := datadir.SavePredecessor(dir, id.Cluster, o.Plan.Backup.Cluster); err != nil {
			return err
		}
	}
	if err := (datadir.UpgradeState{Origin: o.Plan.Backup.Manifest.Origin(), Level: self.FeatureLevel}).Save(dir); err != nil {
		return err
	}
	n, err := node.OpenOffline(c, log, true, o.Files)
	if err == nil {
		r := &restoreJob{config: c, node: n, id: id, self: self, plan: o.Plan, out: o.Out, extract: o.extract}
		err = errors.Join(r.run(ctx), n.Close(ctx))
	}
	if isPermanent(err) && o.Plan.Backup.Reachable(ctx) == nil {
		// the location is reachable, so the data is at fault; allow another restore here
		err = errors.Join(err, datadir.Empty(dir))
	}
	return err
}

// isPermanent reports whether resuming the restore would fail with the same error.
func isPermanent(err error) bool {
	return errors.Is(err, backup.ErrDamaged) || errors.Is(err, snapshot.ErrCorrupt) || errors.Is(err, errSlotOwnership)
}

// restoreJob is the state of one call of Restore.
type restoreJob struct {
	config  *config.Config
	node    *node.Offline
	id      datadir.Identity
	self    metadata.Node // this node's record for the cluster metadata
	plan    *backup.Plan
	out     io.Writer
	extract *extractJob // see RestoreOptions
}

// run performs steps 2 to 5 of a restore.
func (r *restoreJob) run(ctx context.Context) error {
	r.node.SetIdentity(r.id, placeholderAddress)
	owners, err := r.loadShards(ctx)
	if err != nil {
		return err
	}
	md, err := r.assignSlots(ctx, owners)
	if err != nil {
		return err
	}
	if r.extract != nil {
		return r.extract.run(ctx, r, md)
	}
	for i := range r.plan.Shards {
		s := &r.plan.Shards[i]
		if err := r.takeOverShard(ctx, s); err != nil {
			return err
		}
	}
	if omitted := md.OmittedDatabases(); !omitted.IsZero() {
		_, _ = fmt.Fprintln(r.out, backup.DescribeOmitted(omitted)) // progress output is best effort
	}
	if err := ctx.Err(); err != nil { // the last step may finish before it notices an interrupt
		return err
	}
	return r.createMetaGroup(ctx, md)
}

// takeOverShard postpones the shard's expiry times if requested, sets or clears its standby position, and starts its
// Raft log with this node as the only voter. It prints the number of keys.
func (r *restoreJob) takeOverShard(ctx context.Context, s *backup.ShardPlan) error {
	id := s.State.ID
	err := r.withEngine(s, func(e *engine.Engine) error {
		forgotten, err := r.clearSourcePosition(e)
		if err == nil {
			err = r.postponeExpiries(ctx, e, id)
		}
		if err != nil {
			return err
		}
		begun, err := r.setSourcePosition(e)
		if index, term, _, _, _ := e.Durable(); err == nil && (forgotten || begun) {
			err = backup.CheckpointAt(e, backup.Position{Index: index + 1, Term: term})
		}
		if err != nil {
			return err
		}
		return raftfsm.Adopt(raftfsm.ForEngine(e, r.id.Cluster, id), r.node.Log(id), r.node.Stable(id), r.node.SyncLog)
	})
	if err != nil {
		return err
	}
	keys, err := r.node.TakeOver(ctx, id, len(r.plan.Shards))
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintf(r.out, "shard %d: %s\n", id, plural.Of(keys, "key")) // progress output is best effort
	return nil
}

// placeholderAddress is the node's address while it is offline. The node publishes its real address when it starts.
const placeholderAddress = "127.0.0.1:0"

// withEngine opens a shard's engine, calls work, and closes the engine.
func (r *restoreJob) withEngine(s *backup.ShardPlan, work func(*engine.Engine) error) error {
	if err := r.node.WithEngine(s.State.ID, restoreFrontBytes, func() uint64 { return r.id.Seed }, work); err != nil {
		return fmt.Errorf("shard %d: %w", s.State.ID, err)
	}
	return nil
}

// Limits on the number of shards that are loaded concurrently.
const (
	maxConcurrentLoads = 4
	memoryPerLoad      = 512 << 20 // bytes
)

// loadConcurrency returns how many shards may be loaded concurrently with the given bytes of memory, where 0 means
// unknown.
func loadConcurrency(memory int64) int {
	if memory <= 0 {
		return maxConcurrentLoads
	}
	return int(min(max(memory/memoryPerLoad, 1), maxConcurrentLoads))
}

// loadShards loads all shards, several at a time, and returns their slot tables. It stops at the first error.
func (r *restoreJob) loadShards(ctx context.Context) (slotOwners, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var mu lock.Leaf
	var filling sync.WaitGroup
	found, room := slotOwners{}, make(chan struct{}, loadConcurrency(r.config.Memory()))
	for i := range r.plan.Shards {
		s := &r.plan.Shards[i]
		room <- struct{}{}
		filling.Go(func() {
			defer func() { <-room }()
			if ctx.Err() != nil {
				return
			}
			err := r.withEngine(s, func(e *engine.Engine) error {
				if err := r.loadShard(ctx, e, s); err != nil {
					return err
				}
				slots := readShardSlots(e)
				mu.Lock()
				defer mu.Unlock()
				found[s.State.ID] = slots
				return nil
			})
			if err != nil {
				end(err)
			}
		})
	}
	filling.Wait()
	return found, context.Cause(ctx)
}

// loadShard installs a shard's snapshot and replays the log up to the cut. It skips the work that an interrupted run
// has completed.
func (r *restoreJob) loadShard(ctx context.Context, e *engine.Engine, s *backup.ShardPlan) error {
	index, _, _, _, ok := e.Durable()
	if !ok || index < s.State.Index {
		if err := backup.InstallSnapshot(ctx, e, r.plan.Backup, s.State); err != nil {
			return err
		}
	}
	return r.replayLog(ctx, e, s)
}

// createMetaGroup bootstraps the meta group with cluster metadata that keeps the shards and slots of before.
func (r *restoreJob) createMetaGroup(ctx context.Context, before *metadata.Cluster) error {
	d, err := metadata.Restored(*before, r.id.Cluster, r.self)
	if err != nil {
		return fmt.Errorf("the cluster metadata: %w", err)
	}
	d.FinalizedOn = r.plan.Backup.Manifest.Origin()
	if r.config.Load().Backup.FollowFrom == "" { // the log of a standby has other positions
		d = d.WithOrigin(r.plan.Origin())
	}
	if d, err = r.withRestoredDatabases(ctx, d); err != nil {
		return fmt.Errorf("the limits and policies of databases: %w", err)
	}
	if d, err = r.withRestoredUsers(ctx, d); err != nil {
		return err
	}
	if v := r.config.Load(); v.Backup.FollowFrom != "" {
		if d, err = asStandby(d, r.plan.Backup, v); err != nil {
			return err
		}
	}
	if err := datadir.MarkNothingApplied(r.config.Load().Dir); err != nil {
		return err
	}
	meta, err := r.node.OpenMeta(ctx, len(r.plan.Shards), []raft.Server{{ID: raft.ServerID(r.id.Node), Address: raft.ServerAddress(r.self.Peer)}})
	if err != nil {
		return err
	}
	// refused if an interrupted run already did it
	if err := meta.Found(ctx, d); err != nil && !errors.Is(err, metadata.ErrRefused) {
		return fmt.Errorf("the cluster metadata: %w", err)
	}
	return nil
}

// withRestoredDatabases returns d with the limits and policies of databases at the restored point in time. If their
// record is damaged, it keeps the backup's, and withRestoredUsers prints the warning.
func (r *restoreJob) withRestoredDatabases(ctx context.Context, d metadata.Cluster) (metadata.Cluster, error) {
	list, found, err := r.plan.Databases(ctx)
	if found {
		d.SplitTransactions, found, err = r.plan.SplitTransactions(ctx)
	}
	if found {
		d.SplitAllTransactions, found, err = r.plan.SplitAllTransactions(ctx)
	}
	switch {
	case found:
		return d.WithDatabases(list)
	case errors.Is(err, backup.ErrDamaged):
		return d, nil
	}
	return d, err
}

// withRestoredUsers returns d with the ACL users of the restored point in time, which may differ from the backup's. If
// their record is damaged, it prints a warning and keeps the backup's users.
func (r *restoreJob) withRestoredUsers(ctx context.Context, d metadata.Cluster) (metadata.Cluster, error) {
	lines, found, err := r.plan.Users(ctx)
	if errors.Is(err, backup.ErrDamaged) { // do not fail the restore of the data for this
		_, _ = fmt.Fprintf(r.out, "warning: the ACL users are those of the backup, without later changes: %v\n", err)
		return d, nil
	}
	if !found {
		return d, err
	}
	return d.WithUsers(lines)
}

// checkDiskSpace returns an error if the disk of dir is too small for the plan. Files already in dir count as available
// space.
func checkDiskSpace(dir string, p *backup.Plan) error {
	var used int64 // space used by an interrupted run
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			if i, err := e.Info(); err == nil {
				used += i.Size()
			}
		}
		return nil // ignore unreadable entries
	})
	for { // find the nearest existing ancestor
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			break
		}
		dir = filepath.Dir(dir)
	}
	free, need := node.FreeOnDisk(dir), backup.SpaceForReplay(p)
	if free >= 0 && free+used < need {
		return fmt.Errorf("the disk of %s has %d MB free, but the backup needs %d MB: free up space, or choose a directory on another disk", dir, free>>20, need>>20)
	}
	return nil
}
