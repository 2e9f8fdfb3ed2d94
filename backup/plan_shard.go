package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// ShardTarget selects the newest stored state of one shard of an existing cluster, whatever the states of the others.
type ShardTarget struct {
	Cluster string
	Shard   uint32
	// Origin is the cluster's, as far as the caller knows it. The location may know more.
	Origin metadata.Origin
	// Seed is the cluster's hash seed, which it shares with its predecessors.
	Seed uint64
	// Limit, unless it is zero, is an entry of the wanted history, and the last one to include.
	Limit Position
}

// maxGenerations limits the predecessors that PlanShard searches. Damaged records may form a cycle.
const maxGenerations = 16

// PlanShard returns a plan for a ShardTarget. If the cluster has no suitable backup, it starts from one of a predecessor. The error
// wraps ErrNoBackup only if the shard certainly has no backup. Plan.Shortfall reports whether later writes are stored.
func (p *Location) PlanShard(ctx context.Context, t ShardTarget) (*Plan, error) {
	search := shardSearch{shard: t.Shard, History: p.catalogOf(t.Cluster, nil)}
	if t.Limit.Index > 0 {
		search.limitTo(t.Limit)
	}
	clusterID, origin := t.Cluster, t.Origin
	for range maxGenerations {
		if err := search.addCluster(ctx, clusterID); err != nil {
			return nil, err
		}
		if plan := search.findPlan(); plan != nil {
			return plan, search.check(ctx, plan)
		}
		if origin.Shards == nil {
			stored, err := p.readOrigin(ctx, clusterID)
			if err != nil {
				return nil, err
			}
			if stored.Cluster != "" {
				origin = stored
			}
		}
		if origin.Cluster == "" {
			break
		}
		if origin.Shards != nil {
			search.limitTo(Position(origin.Shards[t.Shard]))
		}
		clusterID, origin = origin.Cluster, metadata.Origin{}
	}
	return nil, search.explainAbsence(ctx, t)
}

// shardSearch collects the objects of one shard from a cluster and its predecessors.
type shardSearch struct {
	*History // has the backups of all of them, oldest first
	shard    uint32
	objects  shardObjects
	clusters []string
	limits   trunk // abandons what the clusters that are added from now on have logged after they were left
}

// limitTo excludes the entries after a position from the clusters that are added later.
func (s *shardSearch) limitTo(last Position) {
	s.limits = append(s.limits, Branch{Term: math.MaxUint64, Parent: last})
}

// addCluster lists the shard's objects in a cluster, and plans the chain.
func (s *shardSearch) addCluster(ctx context.Context, clusterID string) error {
	backups, err := s.location.List(ctx, clusterID)
	if err != nil {
		return err
	}
	branches, err := s.location.listBranches(ctx, clusterID)
	if err != nil {
		return err
	}
	log, err := s.location.logAround(ctx, clusterID, s.shard, 0, nil)
	if err != nil {
		return err
	}
	backups = slices.DeleteFunc(backups, func(b *Backup) bool {
		m := b.Manifest
		return m != nil && (m.hasRemoved(s.shard) || s.limits.abandons(m.startOf(s.shard).position()))
	})
	for _, b := range backups {
		if !b.isReadable() {
			continue
		}
		state := b.Manifest.startOf(s.shard)
		s.objects.snapshots = append(s.objects.snapshots, *state)
		if state.HasSnapshot() {
			own, _ := b.Manifest.logOf(state) // validated with the manifest
			log = append(log, own...)
		}
	}
	for _, chunk := range log {
		if !s.limits.abandons(Position{Index: chunk.First, Term: chunk.Term}) {
			s.objects.log = append(s.objects.log, chunk)
		}
	}
	for _, b := range branches[s.shard] {
		if !s.limits.abandons(Position{Index: b.Parent.Index + 1, Term: b.Term}) {
			s.objects.branches = append(s.objects.branches, b)
		}
	}
	for _, limit := range s.limits { // a chunk may extend beyond it
		s.objects.branches = append(s.objects.branches, Branch{Term: limit.Parent.Term + 1, Parent: limit.Parent})
	}
	s.Backups, s.clusters = append(backups, s.Backups...), append(s.clusters, clusterID)
	s.chains = map[uint32]*chain{s.shard: planChain(s.objects)}
	return nil
}

// findPlan returns the plan that leads furthest, from the newest backup that it can start from, or nil.
func (s *shardSearch) findPlan() (best *Plan) {
	for _, b := range slices.Backward(s.Backups) {
		if !b.Whole() {
			continue
		}
		part, r, err := s.newShardPlan(b.Manifest, s.shard, math.MaxUint64)
		if err != nil || r.last.Index == 0 || best != nil && comparePositions(r.last, best.Shards[0].End()) <= 0 {
			continue
		}
		part.trimLog()
		best = &Plan{Backup: b, Shards: []ShardPlan{part}, location: s.location}
	}
	return best
}

// check fails if the plan cannot be run, or if a backup that may be better cannot be read. It sets Plan.shortfall.
func (s *shardSearch) check(ctx context.Context, p *Plan) error {
	later, err := s.findLaterBackups(ctx, p, request{shard: s.shard})
	if err != nil {
		return err
	}
	for _, b := range later {
		if resultOf(b.Fault) == objectUnreadable {
			return p.skipError(b)
		}
		p.shortfall = p.skipError(b)
	}
	if part := &p.Shards[0]; !part.Newest {
		p.shortfall = fmt.Errorf("the archived log has a gap after entry %d, written at %s", part.End().Index, Moment(part.Clock))
	}
	if err := p.checkStorage(ctx); err != nil {
		return err
	}
	return p.checkKeys()
}

// Shortfall returns why a plan of PlanShard lacks writes that have been stored, or nil.
func (p *Plan) Shortfall() error { return p.shortfall }

// ErrNoUsableBackup means that a shard may have a backup, but none from which it can be restored.
var ErrNoUsableBackup = errors.New("the shard's backups are not usable")

// explainAbsence returns the error for a search that has found no plan.
func (s *shardSearch) explainAbsence(ctx context.Context, t ShardTarget) error {
	for _, b := range slices.Backward(s.Backups) {
		switch {
		case b.isFaulty():
			return fmt.Errorf("%w: backup %s: %w", ErrNoUsableBackup, b.Name, b.Fault)
		case b.Whole() && s.isAbandoned(b.Manifest):
			return fmt.Errorf("%w: backup %s: %w", ErrNoUsableBackup, b.Name, ErrBranch)
		}
	}
	if s.chainOf(s.shard).runOf(Position{}) != nil && len(s.objects.snapshots) > 0 && len(s.objects.log) > 0 {
		return fmt.Errorf("%w: it was added after the last backup, and its log lacks the first entries", ErrNoUsableBackup)
	}
	if len(s.clusters) == 1 && len(s.objects.snapshots) == 0 { // the predecessor may not be recorded yet
		all, err := s.location.List(ctx, "")
		if err != nil {
			return err
		}
		for _, b := range all {
			mayBeRelated := b.Manifest != nil && b.Manifest.Metadata.Seed == t.Seed || resultOf(b.Fault) == objectUnreadable
			if b.Cluster != t.Cluster && mayBeRelated {
				return fmt.Errorf("%w: cluster %.8s has backups, and may be this one's predecessor: start the node that was restored or recovered first, with backup-to",
					ErrNoUsableBackup, b.Cluster)
			}
		}
	}
	return fmt.Errorf("%s: %w of shard %d", s.location.bucket.Describe(), ErrNoBackup, s.shard)
}
