package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

const (
	// remainsTimeout limits a RemainsRequest, which includes pings.
	remainsTimeout = 5 * time.Second
	// A plan waits this long for the backup location if it may need a backup, and otherwise only for a hint.
	backupSearchTimeout = 2 * time.Minute
	backupHintTimeout   = 3 * time.Second
)

func (a server) registerRecovery() {
	register(a, http.MethodPost, "/v1/shards/recover", "recover-shards", "Plan or begin the recovery of shards that have lost their quorum",
		func(ctx context.Context, in *body[status.RecoverRequest]) (*body[status.RecoveryPlan], error) {
			plan, err := a.recoverShards(ctx, &in.Body)
			if err != nil {
				return nil, apiError(err)
			}
			return &body[status.RecoveryPlan]{plan}, nil
		})
}

// RecoverShards plans a recovery, and begins it if the request accepts the loss.
func (a server) recoverShards(ctx context.Context, q *status.RecoverRequest) (plan status.RecoveryPlan, err error) {
	latest, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	v, err := a.Meta.Latest(latest)
	if err != nil {
		return plan, fmt.Errorf("recover-shard needs a quorum of the meta group; if that is lost for good too, run larder cluster recover first: %w", err)
	}
	if err := q.Check(v.Metadata); err != nil {
		return plan, err
	}
	p := &status.RecoveryPlanner{Request: q, Metadata: v.Metadata}
	if err := a.examine(ctx, p); err != nil {
		return plan, err
	}
	begun := a.Clock()
	a.findBackups(ctx, p)
	if a.Clock().Sub(begun) > backupHintTimeout { // nodes may have returned
		if err := a.examine(ctx, p); err != nil {
			return plan, err
		}
	}
	plan, op, err := p.Plan(a.Clock().UnixMilli())
	if err != nil || !q.AcceptDataLoss || len(plan.Shards) == 0 {
		return plan, err
	}
	if err := plan.CheckSources(); err != nil {
		return plan, err
	}
	ctx, cancel = context.WithTimeout(ctx, control.ChangeTimeout)
	defer cancel()
	if v, err = a.Meta.Do(ctx, op); err != nil {
		return plan, err
	}
	plan.Version = v.Metadata.Version
	return plan, nil
}

// examine gives the planner the status of the cluster, and the remains of the nodes that answer.
func (a server) examine(ctx context.Context, p *status.RecoveryPlanner) (err error) {
	if p.Report, err = a.survey(ctx); err != nil {
		return err
	}
	nodes := p.Report.Nodes
	for _, n := range nodes {
		if p.Metadata.Node(n.ID) == nil {
			return metadata.Refuse("node %s has just joined: try again", n.Client)
		}
	}
	candidates := p.Candidates()
	q := control.RemainsRequest{Ping: p.Report.MissingNodes(candidates)}
	for _, g := range candidates {
		if p.Metadata.Shard(g.Group) == nil {
			return metadata.Refuse("shard %d has just been added: try again", g.Group)
		}
		q.Shards = append(q.Shards, g.Group)
	}
	ctx, cancel := context.WithTimeout(ctx, remainsTimeout)
	defer cancel()
	answers, failures := make([]status.NodeRemains, len(nodes)), make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		if !n.Answers {
			continue
		}
		calls.Go(func() {
			var err error
			answers[i], err = control.RemainsRoute.Ask(ctx, a.Local, a.Client, &n.Node, q)
			if err != nil { // it may have the best replica
				failures[i] = fmt.Errorf("node %s does not describe its replicas; try again, or stop it: %w", n.Client, err)
			}
		})
	}
	calls.Wait()
	p.Remains = map[metadata.NodeID]status.NodeRemains{}
	for _, remains := range answers {
		p.Remains[remains.Node] = remains
	}
	return errors.Join(failures...)
}

// errNotSearched stands for the archive of a shard that has lost its quorum during the search.
var errNotSearched = errors.New("backup-to has not been searched for this shard: try again")

// findBackups gives the planner the archived states of the dead shards.
func (a server) findBackups(ctx context.Context, p *status.RecoveryPlanner) {
	timeout := backupHintTimeout
	if p.Request.FromBackup || p.Request.Empty && p.Request.All {
		timeout = backupSearchTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p.Archives = map[uint32]status.ArchiveResult{}
	for _, s := range p.Metadata.Shards {
		p.Archives[s.ID] = status.ArchiveResult{Err: errNotSearched}
	}
	for _, g := range p.Candidates() {
		if p.CheckDead(&g) == nil && p.Metadata.Source == "" {
			state, err := a.Local.Recoveries.FindBackup(ctx, g.Group)
			p.Archives[g.Group] = status.ArchiveResult{State: state, Err: err}
		}
	}
}
