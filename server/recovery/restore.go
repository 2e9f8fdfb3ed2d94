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
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/snapshot"
)

// Restore makes a new cluster from a backup, in a new folder. larder restore calls it, and so does the first start of a server with restore-from
// (first.go). It builds a data folder like that of the last surviving node of a cluster, and makes this node the only voter of each group, as a
// recovery does (recover.go). The new cluster has an ID of its own, so nodes of the old one cannot join it by mistake.
//
//  1. node.json gets the new identity, with the mark "restoring".
//  2. Each shard gets the backup's state, and the entries of the archived log after it (restore_log.go).
//  3. Slots that were moving between shards get one owner (restore_slots.go), and deadlines are moved if that is asked for
//     (restore_deadlines.go).
//  4. The log of each shard begins with a configuration in which this node is the only voter.
//  5. The meta group is created. Its document has the backup's shards and slots, and the users of the restored point in time.
//  6. The mark is removed.
//
// If the process ends before the last step, no server starts on the folder. The same command, or the next start with restore-from, finishes the
// restore. Shards that are complete are not read again.

// RestoreOptions say what to restore.
type RestoreOptions struct {
	Plan *backup.Plan
	Out  io.Writer
	// Starting says that a server restores at its first start. Then the folder may have files that are no data, such as a configuration.
	Starting bool
	// Files has the log and the stores, as node.Options.Files does; nil: the system's files.
	Files vfs.FS
}

// ErrNotEmpty says that a folder is not empty.
var ErrNotEmpty = errors.New("it is not empty: a backup is restored into a new folder")

// PlanRestore plans a restore into the folder that the configuration names. If one with the same target was interrupted there, it
// goes on.
func PlanRestore(ctx context.Context, c *config.Config, h *backup.History, t backup.Target) (*backup.Plan, error) {
	id, known, err := node.LoadIdentity(c.Load().Dir)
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
		return nil, begunOtherwise(c.Load().Dir, id.Restoring, goal.Target)
	}
	if err := h.ListFrom(ctx, id.Restoring); err != nil {
		return nil, err
	}
	return h.Resume(id.Restoring, goal)
}

func begunOtherwise(dir, name, target string) error {
	return fmt.Errorf("%s: a restore with backup %s was begun there, and its target was %s: finish it by running it again with the same options, or remove the folder", dir, name, target)
}

// CheckRestore says whether a plan may be carried out in the folder that the configuration names. It changes nothing.
func CheckRestore(c *config.Config, p *backup.Plan) error {
	_, err := restoredIdentity(c.Load().Dir, p, false)
	if err != nil {
		return err
	}
	return checkRoom(c.Load().Dir, p)
}

// volumeFolders are what a file system has in its topmost folder from the beginning.
var volumeFolders = []string{"lost+found", ".snapshot"}

// restoredIdentity is the identity of the new node. A restore that was interrupted keeps the one it had drawn.
func restoredIdentity(dir string, p *backup.Plan, starting bool) (id node.Identity, err error) {
	id, known, err := node.LoadIdentity(dir)
	switch {
	case err != nil:
		return id, err
	case known && id.Restoring != "":
		if id.Goal == nil {
			id.Goal = &backup.Alone(p.Backup).Goal
		}
		if id.Restoring != p.Backup.Name || id.Goal.Target != p.Goal.Target {
			err = begunOtherwise(dir, id.Restoring, id.Goal.Target)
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
		ofVolume := e.IsDir() && slices.Contains(volumeFolders, e.Name())
		if !node.IsStartFile(e.Name()) && !ofVolume && (!starting || node.IsData(e.Name())) {
			return id, fmt.Errorf("%s: %w; there is %s", dir, ErrNotEmpty, e.Name())
		}
	}
	return node.Identity{Node: node.RandomHex(), Cluster: node.RandomHex(), Seed: p.Backup.Manifest.Document.Seed, Founder: true, Restoring: p.Backup.Name, Goal: &p.Goal}, nil
}

// Restore carries a plan out in the folder that the configuration names.
func Restore(ctx context.Context, c *config.Config, o RestoreOptions, log *slog.Logger) (err error) {
	dir := c.Load().Dir
	if _, err := restoredIdentity(dir, o.Plan, o.Starting); err != nil {
		return err
	}
	if err := checkRoom(dir, o.Plan); err != nil {
		return err
	}
	if err := node.MakeFolder(dir); err != nil {
		return fmt.Errorf("the data folder cannot be made: %w", err)
	}
	folderLock, err := node.LockFolder(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, folderLock.Close()) }()
	id, err := restoredIdentity(dir, o.Plan, o.Starting) // another restore may have ended just now
	if err != nil {
		return err
	}
	self := cluster.Node{ID: cluster.NodeID(id.Node), Client: nowhere, Peer: nowhere, Release: node.Version, FeatureLevel: engine.FeatureLevel}
	if err := restoreAs(ctx, c, id, self, o, log); err != nil {
		if left, _ := os.ReadDir(dir); len(left) == 1 && node.IsStartFile(left[0].Name()) { // the folder is as it was
			err = errors.Join(err, os.Remove(filepath.Join(dir, left[0].Name())))
		}
		return err
	}
	id.Restoring, id.Goal = "", nil
	return id.Save(dir)
}

// restoreAs takes all steps but the last one: node.json says "restoring" when it returns. The caller holds the folder's lock.
func restoreAs(ctx context.Context, c *config.Config, id node.Identity, self cluster.Node, o RestoreOptions, log *slog.Logger) error {
	dir := c.Load().Dir
	if err := id.Save(dir); err != nil {
		return err
	}
	n, err := node.OpenOffline(c, log, true, o.Files)
	if err == nil {
		r := &restoring{config: c, node: n, id: id, self: self, plan: o.Plan, out: o.Out}
		err = errors.Join(r.run(ctx), n.Close(ctx))
	}
	if cannotContinue(err) && o.Plan.Backup.Reachable(ctx) == nil {
		err = errors.Join(err, node.EmptyFolder(dir)) // the backup can be read, and is damaged: another one may be restored here
	}
	return err
}

// cannotContinue says that a restore would end the same way if it went on.
func cannotContinue(err error) bool {
	return errors.Is(err, backup.ErrDamaged) || errors.Is(err, snapshot.ErrCorrupt) || errors.Is(err, errOwners)
}

// restoring is one run of Restore.
type restoring struct {
	config *config.Config
	node   *node.Offline
	id     node.Identity
	self   cluster.Node // as the document will have it
	plan   *backup.Plan
	out    io.Writer
}

func (r *restoring) run(ctx context.Context) error {
	r.node.SetIdentity(r.id, nowhere)
	owners, err := r.fillAll(ctx)
	if err != nil {
		return err
	}
	document, err := r.assignSlots(ctx, owners)
	if err != nil {
		return err
	}
	for i := range r.plan.Shards {
		s := &r.plan.Shards[i]
		if err := r.takeOver(ctx, s); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil { // the last step may finish before it notices an interrupt
		return err
	}
	return r.createMetaGroup(ctx, document)
}

// takeOver has the node go on with a shard as its only voter.
func (r *restoring) takeOver(ctx context.Context, s *backup.ShardPlan) error {
	id := s.State.ID
	err := r.withEngine(s, func(e *engine.Engine) error {
		forgotten, err := r.forgetFollowed(e)
		if err == nil {
			err = r.moveDeadlines(ctx, e, id)
		}
		if err != nil {
			return err
		}
		begun, err := r.beginFollowing(e)
		if index, term, _, _, _ := e.Durable(); err == nil && (forgotten || begun) {
			err = saveAt(e, backup.Position{Index: index + 1, Term: term})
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
	_, _ = fmt.Fprintf(r.out, "shard %d: %d keys\n", id, keys) // a line that cannot be written changes nothing
	return nil
}

// nowhere is the address of a node that does not listen. The node tells its own when it starts.
const nowhere = "127.0.0.1:0"

// withEngine opens a shard's engine for as long as it is worked on.
func (r *restoring) withEngine(s *backup.ShardPlan, work func(*engine.Engine) error) error {
	if err := r.node.WithEngine(s.State.ID, restoreFront, func() uint64 { return r.id.Seed }, work); err != nil {
		return fmt.Errorf("shard %d: %w", s.State.ID, err)
	}
	return nil
}

// Shards that are filled at a time.
const (
	mostFilled = 4
	fillMemory = 512 << 20 // bytes of memory for each
)

// filledAtOnce is how many shards may be filled at a time in so much memory; 0: it is not known.
func filledAtOnce(memory int64) int {
	if memory <= 0 {
		return mostFilled
	}
	return int(min(max(memory/fillMemory, 1), mostFilled))
}

// fillAll fills the stores of all shards, and returns the owners of the slots. The first error ends it.
func (r *restoring) fillAll(ctx context.Context) (owners, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	var mu lock.Leaf
	var filling sync.WaitGroup
	found, room := owners{}, make(chan struct{}, filledAtOnce(r.config.Memory()))
	for i := range r.plan.Shards {
		s := &r.plan.Shards[i]
		room <- struct{}{}
		filling.Go(func() {
			defer func() { <-room }()
			if ctx.Err() != nil {
				return
			}
			err := r.withEngine(s, func(e *engine.Engine) error {
				if err := r.fill(ctx, e, s); err != nil {
					return err
				}
				slots := ownedBy(e)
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

// fill puts a shard's state into its store, as far as it is not there.
func (r *restoring) fill(ctx context.Context, e *engine.Engine, s *backup.ShardPlan) error {
	index, _, _, _, ok := e.Durable()
	if !ok || index < s.State.Index {
		if err := install(ctx, e, r.plan.Backup, s.State); err != nil {
			return err
		}
	}
	return r.replay(ctx, e, s)
}

// install puts a backup's state of a shard in the place of what the engine has.
func install(ctx context.Context, e *engine.Engine, b *backup.Backup, s *backup.Shard) (err error) {
	stream := b.Open(ctx, s)
	defer func() { err = errors.Join(err, stream.Close()) }()
	staged, err := snapshot.Stage(e, b.Cluster, s.ID, stream)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, staged.Discard()) }()
	if h := staged.Header(); h.Index != s.Index || h.Term != s.Term || h.Seed != b.Manifest.Document.Seed {
		return fmt.Errorf("%w: the stream stands at %d of term %d, the manifest says %d of %d", backup.ErrDamaged, h.Index, h.Term, s.Index, s.Term)
	}
	return staged.Install(ctx)
}

// createMetaGroup founds the meta group, with a document that says what the backup's did of shards and slots.
func (r *restoring) createMetaGroup(ctx context.Context, before *cluster.Document) error {
	d, err := cluster.Restored(*before, r.id.Cluster, r.self)
	if err != nil {
		return fmt.Errorf("the cluster's document: %w", err)
	}
	if d, err = r.withRestoredUsers(ctx, d); err != nil {
		return err
	}
	if v := r.config.Load(); v.Backup.FollowFrom != "" {
		if d, err = asStandby(d, r.plan.Backup, &v.Cluster); err != nil {
			return err
		}
	}
	meta, err := r.node.OpenMeta(ctx, len(r.plan.Shards), []raft.Server{{ID: raft.ServerID(r.id.Node), Address: raft.ServerAddress(r.self.Peer)}})
	if err != nil {
		return err
	}
	if err := meta.Found(ctx, d); err != nil && !errors.Is(err, cluster.ErrRefused) { // refused: an interrupted run has done it
		return fmt.Errorf("the cluster's document: %w", err)
	}
	return nil
}

// withRestoredUsers gives the document the users of the restored point in time, which may differ from the backup's.
func (r *restoring) withRestoredUsers(ctx context.Context, d cluster.Document) (cluster.Document, error) {
	lines, found, err := r.plan.Users(ctx)
	if errors.Is(err, backup.ErrDamaged) { // the data matters more
		_, _ = fmt.Fprintf(r.out, "warning: the ACL users are those of the backup, without later changes: %v\n", err)
		return d, nil
	}
	if !found {
		return d, err
	}
	return d.WithUsers(lines)
}

// restoreFactor: restored data needs up to about twice the backup's size, because the store compresses less.
const restoreFactor = 2

// checkRoom refuses a plan that the disk has no room for.
func checkRoom(dir string, p *backup.Plan) error {
	var took int64 // by an earlier run of the restore
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			if i, err := e.Info(); err == nil {
				took += i.Size()
			}
		}
		return nil // what cannot be read counts as nothing
	})
	for { // the folder need not be there yet
		if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
			break
		}
		dir = filepath.Dir(dir)
	}
	free, need := node.FreeOnDisk(dir), p.Size()*restoreFactor
	if free >= 0 && free+took < need {
		return fmt.Errorf("the disk of %s has %d MB free, and the backup needs %d MB: make room, or choose a folder on another disk", dir, free>>20, need>>20)
	}
	return nil
}
