package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/shardrecovery"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/node"
)

// A cluster whose meta group has permanently lost its majority cannot make any change, not even to its membership.
// Recover creates a new cluster from the data directory of one stopped survivor, which becomes the only voter of the
// meta group and, in a clone, of each shard that it holds.
//
// The lost nodes may return, and would still form a majority of the old cluster. The new cluster therefore has a new
// ID, which every peer handshake checks. No node of the old cluster can join it, or be mistaken for a member, until its
// data directory is emptied. The steps are:
//
//	node.json          record the new cluster ID and set "recovering", which keeps servers from starting
//	Raft groups        append a configuration entry to each, in a higher term
//	missing shards     reset the term and vote, so that they can be bootstrapped
//	cluster metadata   record the new ID, with this node as the only member
//	node.json          clear "recovering"
//
// After an interruption at any step, running the command again completes the recovery.

// RecoverOptions configures Recover.
type RecoverOptions struct {
	// AcceptLoss confirms the recovery. Without it, Recover only prints its plan and returns ErrNotAccepted.
	AcceptLoss bool
	// Clone makes the node the only member of the new cluster. Otherwise Recover replaces only the meta group, and prints a ticket
	// for the other survivors (recover_survivors.go).
	Clone bool
	// DropMissing allows the shards of which a clone has no replica to start empty.
	DropMissing bool
	Out         io.Writer
	// Join is the ticket, on one of the other survivors.
	Join string
	// Files is as in RestoreOptions.
	Files vfs.FS

	onlyAlone bool // fail with errNotAlone if the cluster has other nodes
}

// Reasons why Recover made no change.
var (
	ErrNotAccepted   = errors.New("nothing has been changed: pass --accept-data-loss to continue")
	ErrMissingShards = errors.New("this node has no replica of some shards: recover another node, or pass --drop-missing-shards to start them empty")
)

// Recover turns the stopped node in the configured data directory into the first node of a new cluster. It first prints
// its plan to o.Out.
func Recover(ctx context.Context, c *config.Config, o RecoverOptions, log *slog.Logger) (err error) {
	id, known, err := datadir.LoadIdentity(c.Load().Dir)
	if err != nil {
		return err
	}
	if !known || id.Cluster == "" || id.Restoring != "" {
		return fmt.Errorf("%s is not the data directory of a cluster member", c.Load().Dir)
	}
	defer datadir.KeepOwner(c.Load().Dir, o.Out)
	n, err := node.OpenOffline(c, log, false, o.Files)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(ctx)) }()
	r := &recoveryJob{config: c, node: n, id: id, out: o.Out, keepsSurvivors: !o.Clone}
	if o.Join != "" {
		return r.join(ctx, o)
	}
	if o.onlyAlone && raftfsm.StoredMembership(n.Stable(metadata.MetaGroup)) > raftfsm.Alone {
		return errNotAlone // inspect would fail at damage that the running node repairs
	}
	if err := r.inspect(); err != nil {
		return err
	}
	if o.onlyAlone && len(r.oldMetadata.Nodes) > 1 {
		return errNotAlone
	}
	if err := r.printPlan(); err != nil {
		return err
	}
	switch {
	case len(r.missingShards) > 0 && !o.DropMissing:
		return ErrMissingShards
	case !o.AcceptLoss:
		return ErrNotAccepted
	}
	return r.run(ctx)
}

// recoveryJob is the state of one call of Recover.
type recoveryJob struct {
	config        *config.Config
	node          *node.Offline
	id            datadir.Identity
	out           io.Writer
	oldMetadata   metadata.Cluster
	replicas      []replicaState // the meta group, followed by the shards that this node holds
	missingShards []uint32       // shards that this node does not hold

	keepsSurvivors bool // only the meta group is inspected and recovered
}

// replicaState is the persistent state of this node's replica of one group.
type replicaState struct {
	group uint32
	raftfsm.Remains
}

// inspectMeta reads the cluster metadata and the state of the meta group.
func (r *recoveryJob) inspectMeta() error {
	err := r.inspectGroup(metadata.MetaGroup, func(e *engine.Engine) (err error) {
		if err := r.node.CatchUp(e, metadata.MetaGroup); err != nil {
			return err
		}
		r.oldMetadata, err = control.Read(e)
		return err
	})
	if err != nil {
		return fmt.Errorf("the meta group: %w", err)
	}
	return nil
}

// inspect reads the cluster metadata and the state of each local replica that is to be recovered.
func (r *recoveryJob) inspect() error {
	if err := r.inspectMeta(); err != nil {
		return err
	}
	if r.oldMetadata.Node(metadata.NodeID(r.id.Node)) == nil {
		return errors.New("this node is not a member of the cluster according to its own copy of the cluster metadata: recover another node")
	}
	if r.keepsSurvivors {
		return nil
	}
	left, err := r.node.Shards()
	if err != nil {
		return err
	}
	for _, s := range r.oldMetadata.Shards {
		err := raftfsm.ErrNothingHeld
		if slices.Contains(left, s.ID) {
			err = r.inspectGroup(s.ID, nil)
		}
		if errors.Is(err, raftfsm.ErrNothingHeld) {
			r.missingShards = append(r.missingShards, s.ID)
			continue
		}
		if err != nil {
			return fmt.Errorf("shard %d: %w", s.ID, err)
		}
	}
	return nil
}

// inspectGroup appends the state of one group's replica to r.replicas. It then calls more, if set, while the engine is
// still open.
func (r *recoveryJob) inspectGroup(group uint32, more func(*engine.Engine) error) error {
	return r.node.WithEngine(group, governor.MinFront, node.RandomID, func(e *engine.Engine) error {
		found, err := raftfsm.Inspect(raftfsm.ForEngine(e, r.id.Cluster, group), r.node.Log(group), r.node.Stable(group))
		if err != nil {
			return err
		}
		r.replicas = append(r.replicas, replicaState{group, found})
		if more != nil {
			return more(e)
		}
		return nil
	})
}

// printPlan prints the old cluster's nodes, the log position of each local replica, and a warning about data loss.
func (r *recoveryJob) printPlan() error {
	if r.keepsSurvivors {
		return r.printMetaPlan()
	}
	t := tabwriter.NewWriter(r.out, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	self := r.oldMetadata.Node(metadata.NodeID(r.id.Node))
	p("node %.8s (%s) of cluster %s\n\nNODE\tCLIENTS\tSTATE\n", r.id.Node, self.Client, r.oldMetadata.ClusterID)
	for _, o := range r.oldMetadata.Nodes {
		state := string(o.State)
		if o.ID == self.ID {
			state = "this one, the only node of the new cluster"
		}
		p("%.8s\t%s\t%s\n", o.ID, o.Client, state)
	}
	p("\nSHARD\tTHIS NODE\tENDS AT ENTRY\tOF TERM\tVOTERS\n")
	for _, g := range r.replicas {
		name, role := fmt.Sprint(g.group), "not a member"
		if g.group == metadata.MetaGroup {
			name = "meta"
		}
		var voters []string
		for _, s := range g.Servers {
			votes := s.Suffrage == raft.Voter
			if votes {
				voters = append(voters, fmt.Sprintf("%.8s", s.ID))
			}
			if string(s.ID) == r.id.Node {
				if role = "learns"; votes {
					role = "votes"
				}
			}
		}
		p("%s\t%s\t%d\t%d\t%s\n", name, role, g.LastIndex, g.LastTerm, strings.Join(voters, " "))
	}
	for _, id := range r.missingShards {
		p("%d\tno replica\t-\t-\t-\n", id)
	}
	p("\nTHIS MAY LOSE ACKNOWLEDGED WRITES: any that the other voters of a shard acknowledged after this node's last entry.\n")
	p("If another node has survived, check it too, and recover the one whose shards end at the higher term, then at the higher entry.\n")
	p("To keep the data of all survivors instead, omit --clone.\n")
	p("Nodes of the old cluster can join the new one only with empty data directories. Keep their data until you have checked the new cluster's.\n")
	return t.Flush()
}

// run performs the steps listed at the top of this file.
func (r *recoveryJob) run(ctx context.Context) error {
	n, dir := r.node, r.config.Load().Dir
	if !r.id.Recovering {
		if err := r.beginIdentity(datadir.RandomHex(), r.keepsSurvivors); err != nil {
			return err
		}
	}
	if r.oldMetadata.ClusterID != r.id.Cluster { // otherwise an interrupted recovery has got further
		if err := datadir.SavePredecessor(dir, r.id.Cluster, r.oldMetadata.ClusterID); err != nil {
			return err
		}
	}
	n.SetIdentity(r.id, r.oldMetadata.Node(metadata.NodeID(r.id.Node)).Peer)
	ends, err := r.recordEnds(dir)
	if err != nil {
		return err
	}
	var held []uint32
	for _, g := range r.replicas {
		if g.group == metadata.MetaGroup {
			continue
		}
		if _, err := n.TakeOver(ctx, g.group, len(r.oldMetadata.Shards)); err != nil {
			return err
		}
		held = append(held, g.group)
	}
	for _, id := range r.missingShards { // this node may have had a replica earlier
		if err := raftfsm.ResetStable(n.Stable(id)); err != nil {
			return fmt.Errorf("shard %d: %w", id, err)
		}
	}
	if err := r.matchFences(); err != nil {
		return err
	}
	meta, err := n.OpenMeta(ctx, len(r.oldMetadata.Shards), nil)
	if err != nil {
		return err
	}
	self := metadata.NodeID(r.id.Node)
	if _, err := meta.Update(ctx, metadata.Recover{ClusterID: r.id.Cluster, Self: self, Held: held, KeepOthers: r.keepsSurvivors, Ends: ends}.Apply); err != nil {
		return fmt.Errorf("the cluster metadata: %w", err)
	}
	r.id.Recovering = false
	if err := r.id.Save(dir); err != nil {
		return err
	}
	if r.keepsSurvivors {
		return r.printTicket()
	}
	_, err = fmt.Fprintf(r.out, "\nThis node is now the only one of cluster %s, which replaces %s.\nStart it, and join nodes with empty data directories to it.\n", r.id.Cluster, r.oldMetadata.ClusterID)
	return err
}

// recordEnds returns the last entry that each shard of a clone takes over, or nil for other recoveries. It stores them before the
// logs change, so a repeated recovery has the same result.
func (r *recoveryJob) recordEnds(dir string) (map[uint32]metadata.Position, error) {
	if r.keepsSurvivors {
		return nil, nil
	}
	if ends := datadir.LoadOrigin(dir, r.id.Cluster).Shards; ends != nil {
		return ends, nil
	}
	ends := map[uint32]metadata.Position{}
	for _, g := range r.replicas {
		if g.group != metadata.MetaGroup {
			ends[g.group] = metadata.Position{Index: g.LastIndex, Term: g.LastTerm}
		}
	}
	return ends, datadir.SaveOriginPositions(dir, r.id.Cluster, ends)
}

// matchFences makes the node forget the recoveries of shards that its metadata lacks. If it becomes the only node, its
// replicas also get the fences of that metadata, whichever groups they have belonged to.
func (r *recoveryJob) matchFences() error {
	if err := shardrecovery.ForgetKnownFences(r.node.Stable(metadata.MetaGroup)); err != nil || r.keepsSurvivors {
		return err
	}
	for _, s := range r.oldMetadata.Shards {
		if err := shardrecovery.StoreFence(r.node.Stable(s.ID), s.Fence); err != nil {
			return fmt.Errorf("shard %d: %w", s.ID, err)
		}
	}
	return nil
}
