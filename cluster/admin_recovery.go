package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"
)

const (
	// remainsTimeout limits a RemainsRequest, which includes pings.
	remainsTimeout = 5 * time.Second
	// A plan waits this long for the backup location if it may need a backup, and otherwise only for a hint.
	backupSearchTimeout = 2 * time.Minute
	backupHintTimeout   = 3 * time.Second
)

func (a admin) registerRecovery() {
	register(a, http.MethodPost, "/v1/shards/recover", "recover-shards", "Plan or begin the recovery of shards that have lost their quorum",
		func(ctx context.Context, in *body[RecoverRequest]) (*body[RecoveryPlan], error) {
			plan, err := a.recoverShards(ctx, &in.Body)
			if err != nil {
				return nil, adminError(err)
			}
			return &body[RecoveryPlan]{plan}, nil
		})
}

// recoverShards plans a recovery, and begins it if the request accepts the loss.
func (a admin) recoverShards(ctx context.Context, q *RecoverRequest) (plan RecoveryPlan, err error) {
	latest, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	v, err := a.Meta.Latest(latest)
	if err != nil {
		return plan, fmt.Errorf("recover-shard needs a quorum of the meta group; if that is lost for good too, run larder cluster recover first: %w", err)
	}
	if err := q.check(v.Metadata); err != nil {
		return plan, err
	}
	p := &recoveryPlanner{request: q, md: v.Metadata}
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
	plan, op, err := p.plan(a.Clock().UnixMilli())
	if err != nil || !q.AcceptDataLoss || len(plan.Shards) == 0 {
		return plan, err
	}
	if err := plan.checkSources(); err != nil {
		return plan, err
	}
	ctx, cancel = context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if v, err = a.Meta.Do(ctx, op); err != nil {
		return plan, err
	}
	plan.Version = v.Metadata.Version
	return plan, nil
}

// examine gives the planner the status of the cluster, and the remains of the nodes that answer.
func (a admin) examine(ctx context.Context, p *recoveryPlanner) (err error) {
	if p.report, err = a.survey(ctx); err != nil {
		return err
	}
	nodes := p.report.Nodes
	for _, n := range nodes {
		if p.md.Node(n.ID) == nil {
			return refuse("node %s has just joined: try again", n.Client)
		}
	}
	candidates := p.candidates()
	q := RemainsRequest{Ping: p.report.missingNodes(candidates)}
	for _, g := range candidates {
		if p.md.Shard(g.Group) == nil {
			return refuse("shard %d has just been added: try again", g.Group)
		}
		q.Shards = append(q.Shards, g.Group)
	}
	ctx, cancel := context.WithTimeout(ctx, remainsTimeout)
	defer cancel()
	answers, failures := make([]NodeRemains, len(nodes)), make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		if !n.Answers {
			continue
		}
		calls.Go(func() {
			var err error
			answers[i], err = RemainsRoute.Ask(ctx, a.Local, a.Client, &n.Node, q)
			if err != nil { // it may have the best replica
				failures[i] = fmt.Errorf("node %s does not describe its replicas; try again, or stop it: %w", n.Client, err)
			}
		})
	}
	calls.Wait()
	p.remains = map[NodeID]NodeRemains{}
	for _, remains := range answers {
		p.remains[remains.Node] = remains
	}
	return errors.Join(failures...)
}

// errNotSearched stands for the archive of a shard that has lost its quorum during the search.
var errNotSearched = errors.New("backup-to has not been searched for this shard: try again")

// findBackups gives the planner the archived states of the dead shards.
func (a admin) findBackups(ctx context.Context, p *recoveryPlanner) {
	timeout := backupHintTimeout
	if p.request.FromBackup || p.request.Empty && p.request.All {
		timeout = backupSearchTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p.archives = map[uint32]archiveResult{}
	for _, s := range p.md.Shards {
		p.archives[s.ID] = archiveResult{err: errNotSearched}
	}
	for _, g := range p.candidates() {
		if p.checkDead(&g) == nil && p.md.Source == "" {
			state, err := a.Local.Recoveries.FindBackup(ctx, g.Group)
			p.archives[g.Group] = archiveResult{state, err}
		}
	}
}
