package recovery

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/shardrecovery"
)

// Without RecoverOptions.Clone, a recovery replaces only the meta group. The shards keep their Raft groups, so those with a
// quorum among the survivors resume, and recover-shard handles the others. The cluster still gets a new ID, which keeps the lost
// nodes out. Each other survivor therefore has to take that ID offline (RecoverOptions.Join). It sets its replica of the meta
// group aside, and receives the new one like a new node.

// ticket lets a survivor join the cluster that a recovery has created.
type ticket struct {
	cluster string
	// predecessor is the beginning of the old cluster's ID, and version that of the metadata with which the new one has begun.
	predecessor string
	version     uint64
}

const predecessorDigits = 8

func (t ticket) String() string { return fmt.Sprintf("%s-%s-%d", t.cluster, t.predecessor, t.version) }

// parseTicket reverses String.
func parseTicket(text string) (t ticket, err error) {
	parts := strings.Split(text, "-")
	if len(parts) == 3 {
		t.cluster, t.predecessor = parts[0], parts[1]
		t.version, err = strconv.ParseUint(parts[2], 10, 64)
	}
	if err != nil || len(t.cluster) != 40 || len(t.predecessor) != predecessorDigits || strings.Trim(t.cluster+t.predecessor, "0123456789abcdef") != "" {
		return t, fmt.Errorf("--join %.100q is not what larder cluster recover has printed", text)
	}
	return t, nil
}

// printMetaPlan prints the plan of a recovery that keeps the survivors.
func (r *recoveryJob) printMetaPlan() error {
	self := r.oldMetadata.Node(metadata.NodeID(r.id.Node))
	_, err := fmt.Fprintf(r.out, "node %.8s (%s) of cluster %s has version %d of the cluster metadata\n\n"+
		"This node becomes the only voter of the meta group, in a cluster with a new ID. No shard is changed.\n"+
		"Recover the survivor with the highest version, and only that one. Later changes of nodes, slots, users and settings are lost.\n",
		r.id.Node, self.Client, r.oldMetadata.ClusterID, r.oldMetadata.Version)
	return err
}

// printTicket prints the next steps after a recovery that keeps the survivors.
func (r *recoveryJob) printTicket() error {
	// After an interruption, oldMetadata may already be the new cluster's.
	predecessor := datadir.LoadPredecessor(r.config.Load().Dir, r.id.Cluster)
	if predecessor == "" {
		return errors.New("the record of the cluster's predecessor is damaged: run larder cluster recover again")
	}
	t := ticket{r.id.Cluster, predecessor[:predecessorDigits], r.oldMetadata.Version}
	_, err := fmt.Fprintf(r.out, "\nThis node now belongs to cluster %s, which replaces %s.\nRun this for each other survivor, while it is stopped:\n\n"+
		"    larder cluster recover --join %s --accept-data-loss --dir DIR\n\nThen start all survivors, and run larder cluster recover-shard --all.\n", r.id.Cluster, predecessor, t)
	return err
}

// join moves the node into the cluster that another survivor has been recovered into.
func (r *recoveryJob) join(ctx context.Context, o RecoverOptions) error {
	t, err := parseTicket(o.Join)
	if err != nil {
		return err
	}
	switch resumes := r.id.Cluster == t.cluster; {
	case resumes && !r.id.Recovering:
		_, err := fmt.Fprintf(r.out, "This node already belongs to cluster %s.\n", t.cluster)
		return err
	case !resumes:
		if err := r.checkTicket(t); err != nil {
			return err
		}
	}
	_, _ = fmt.Fprintf(r.out, "node %.8s keeps its shards, sets its copy of the cluster metadata aside, and joins cluster %s\n", r.id.Node, t.cluster) // best effort
	if !o.AcceptLoss {
		return ErrNotAccepted
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if !r.id.Recovering {
		if err := r.beginIdentity(t.cluster, true); err != nil {
			return err
		}
	}
	if err := r.node.SetMetaAside(); err != nil {
		return fmt.Errorf("the meta group: %w", err)
	}
	meta := r.node.Stable(metadata.MetaGroup)
	if err := errors.Join(raftfsm.ResetStable(meta), shardrecovery.ForgetKnownFences(meta)); err != nil {
		return fmt.Errorf("the meta group: %w", err)
	}
	r.id.Recovering = false
	if err := r.id.Save(r.config.Load().Dir); err != nil {
		return err
	}
	_, err = fmt.Fprintln(r.out, "Start the node with its usual configuration.")
	return err
}

// checkTicket returns an error unless the node may join with the ticket.
func (r *recoveryJob) checkTicket(t ticket) error {
	switch {
	case r.id.Recovering:
		return errors.New("another recovery of this node was interrupted: run that command again")
	case !strings.HasPrefix(r.id.Cluster, t.predecessor):
		return fmt.Errorf("this node belongs to cluster %s, but the recovered node belonged to %s…", r.id.Cluster, t.predecessor)
	}
	if err := r.inspectMeta(); err != nil {
		return err
	}
	// The shards may have taken steps of which the earlier version does not know.
	if own := r.oldMetadata.Version; own > t.version {
		return fmt.Errorf("this node has version %d of the cluster metadata, and the recovered node had only version %d: "+
			"put the copies of the other survivors' data directories back, and recover this node instead", own, t.version)
	}
	return nil
}

// beginIdentity gives the node a new cluster ID, and keeps servers from starting. With keepsPeers, the node still knows the
// addresses of the others, and its generation.
func (r *recoveryJob) beginIdentity(clusterID string, keepsPeers bool) error {
	dir, old := r.config.Load().Dir, r.id
	if err := datadir.SavePredecessor(dir, clusterID, old.Cluster); err != nil {
		return err
	}
	if state, _ := datadir.LoadMemberState(dir, old); keepsPeers && state.Node != "" {
		state.Cluster = clusterID
		if err := state.Save(dir); err != nil {
			return err
		}
	}
	r.id = datadir.Identity{Node: old.Node, Cluster: clusterID, Seed: old.Seed, Recovering: true}
	if keepsPeers {
		r.id.Members = old.Members
	}
	return r.id.Save(dir)
}
