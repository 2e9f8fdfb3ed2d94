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

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// A cluster whose meta group has lost its majority for good cannot decide anything, not even its members. Recover makes a new cluster
// from the data of one survivor: it becomes the only voter of the meta group and of each shard that it holds. It runs on the folder of
// a node that is stopped.
//
// The nodes that were lost may come back, and are still a majority of the old cluster then. So the new one has an ID of its
// own, which every connection between nodes begins with. No node of the old cluster can take part, or be taken for a
// member, before its folder was emptied.
//
//	node.json      the new cluster's ID, "recovering": no server starts on the folder
//	groups         a configuration entry each, in a higher term
//	document       the new ID, this node alone
//	node.json      "recovering" is gone
//
// Whatever the step at which the command was interrupted, running it again finishes the recovery.

// RecoverOptions say what to recover, and how.
type RecoverOptions struct {
	// AcceptLoss does it; without, it is only told what would be.
	AcceptLoss bool
	// DropMissing lets shards begin empty that this node has no replica of.
	DropMissing bool
	Out         io.Writer
}

// Why nothing was recovered.
var (
	ErrNotAccepted   = errors.New("nothing has been changed: say --accept-data-loss to go on")
	ErrMissingShards = errors.New("this node has no replica of some shards: recover another node, or say --drop-missing-shards to have them begin empty")
)

// Recover makes the node whose data folder the configuration names the only one of a new cluster.
func Recover(ctx context.Context, c *config.Config, o RecoverOptions, log *slog.Logger) (err error) {
	id, known, err := node.LoadIdentity(c.Load().Dir)
	if err != nil {
		return err
	}
	if !known || id.Cluster == "" || id.Restoring != "" {
		return fmt.Errorf("%s is not the data folder of a cluster's member", c.Load().Dir)
	}
	n, err := node.OpenOffline(c, log, false, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(ctx)) }()
	r := &recovery{config: c, node: n, id: id, out: o.Out}
	if err := r.inspect(); err != nil {
		return err
	}
	if err := r.printPlan(); err != nil {
		return err
	}
	switch {
	case len(r.missing) > 0 && !o.DropMissing:
		return ErrMissingShards
	case !o.AcceptLoss:
		return ErrNotAccepted
	}
	return r.run(ctx)
}

// recovery is one run of Recover.
type recovery struct {
	config  *config.Config
	node    *node.Offline
	id      node.Identity
	out     io.Writer
	before  cluster.Document
	remains []remains // of the meta group, then of the shards that are held
	missing []uint32  // shards that are not
}

// remains is what this node has of a group.
type remains struct {
	group uint32
	raftfsm.Remains
}

// inspect reads what the node has, and changes nothing.
func (r *recovery) inspect() error {
	err := r.inspectGroup(cluster.MetaGroup, func(e *engine.Engine) (err error) {
		if err := r.node.CatchUp(e, cluster.MetaGroup); err != nil {
			return err
		}
		r.before, err = cluster.Read(e)
		return err
	})
	if err != nil {
		return fmt.Errorf("the meta group: %w", err)
	}
	if r.before.Node(cluster.NodeID(r.id.Node)) == nil {
		return errors.New("this node is no member of the cluster as its own copy of the document has it: recover another node")
	}
	left, err := r.node.Shards()
	if err != nil {
		return err
	}
	for _, s := range r.before.Shards {
		err := raftfsm.ErrNothingHeld
		if slices.Contains(left, s.ID) {
			err = r.inspectGroup(s.ID, nil)
		}
		if errors.Is(err, raftfsm.ErrNothingHeld) {
			r.missing = append(r.missing, s.ID)
			continue
		}
		if err != nil {
			return fmt.Errorf("shard %d: %w", s.ID, err)
		}
	}
	return nil
}

// inspectGroup inspects one group.
func (r *recovery) inspectGroup(group uint32, more func(*engine.Engine) error) error {
	return r.node.WithEngine(group, node.LeastFront, node.RandomID, func(e *engine.Engine) error {
		found, err := raftfsm.Inspect(raftfsm.ForEngine(e, r.id.Cluster, group), r.node.Log(group), r.node.Stable(group))
		if err != nil {
			return err
		}
		r.remains = append(r.remains, remains{group, found})
		if more != nil {
			return more(e)
		}
		return nil
	})
}

// printPlan says what is about to be done, and what may be lost by it.
func (r *recovery) printPlan() error {
	t := tabwriter.NewWriter(r.out, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush tells
	self := r.before.Node(cluster.NodeID(r.id.Node))
	p("node %.8s (%s) of cluster %s\n\nNODE\tCLIENTS\tSTATE\n", r.id.Node, self.Client, r.before.ClusterID)
	for _, o := range r.before.Nodes {
		what := string(o.State)
		if o.ID == self.ID {
			what = "this one, the only node of the new cluster"
		}
		p("%.8s\t%s\t%s\n", o.ID, o.Client, what)
	}
	p("\nSHARD\tTHIS NODE\tENDS AT ENTRY\tOF TERM\tVOTERS\n")
	for _, g := range r.remains {
		name, role := fmt.Sprint(g.group), "is no member"
		if g.group == cluster.MetaGroup {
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
	for _, id := range r.missing {
		p("%d\thas nothing\t-\t-\t-\n", id)
	}
	p("\nTHIS MAY LOSE ACKNOWLEDGED WRITES: all that the other voters of a shard have acknowledged behind the entry at which it ends here.\n")
	p("If another node survives, look there as well, and recover the one whose shards end at the higher term, then at the higher entry.\n")
	p("The nodes of the old cluster cannot take part in the new one, and can join it only with empty folders. Keep their data until you have checked the new cluster's.\n")
	return t.Flush()
}

// run does it.
func (r *recovery) run(ctx context.Context) error {
	n, dir := r.node, r.config.Load().Dir
	if !r.id.Recovering {
		r.id = node.Identity{Node: r.id.Node, Cluster: node.RandomHex(), Seed: r.id.Seed, Recovering: true}
		if err := r.id.Save(dir); err != nil {
			return err
		}
	}
	n.SetIdentity(r.id, r.before.Node(cluster.NodeID(r.id.Node)).Peer)
	var held []uint32
	for _, g := range r.remains {
		if g.group == cluster.MetaGroup {
			continue
		}
		if _, err := n.TakeOver(ctx, g.group, len(r.before.Shards)); err != nil {
			return err
		}
		held = append(held, g.group)
	}
	meta, err := n.OpenMeta(ctx, len(r.before.Shards), nil)
	if err != nil {
		return err
	}
	self := cluster.NodeID(r.id.Node)
	if _, err := meta.Update(ctx, cluster.Recover{ClusterID: r.id.Cluster, Self: self, Held: held}.Apply); err != nil {
		return fmt.Errorf("the cluster's document: %w", err)
	}
	r.id.Recovering = false
	if err := r.id.Save(dir); err != nil {
		return err
	}
	_, err = fmt.Fprintf(r.out, "\nThis node is now the only one of cluster %s, which goes on in the place of %s.\nStart it, and join nodes with empty folders to it.\n", r.id.Cluster, r.before.ClusterID)
	return err
}
