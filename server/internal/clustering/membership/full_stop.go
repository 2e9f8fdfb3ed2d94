package membership

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/arch"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Nodes mix only with the previous release, and only from metadata.MinLevel on. An older cluster is upgraded with a full stop:
//
//  1. A node that finds its cluster below that level talks only to its own release, and opens only the meta group.
//  2. Once such nodes are a quorum of that group, its leader raises all nodes to the level.
//  3. Each node that learns of this opens its shards. Their old entries replay at their own levels.
//
// Until step 2, no shard has changed, so the nodes can still return to the previous release.

// levelPollInterval is how often a node below the minimum level checks the metadata.
const levelPollInterval = 20 * time.Millisecond

// mayRunPrevious implements peer.Options.MayRunPrevious.
func (m *Member) mayRunPrevious() bool {
	isJoining := m.ClusterID() == "" // the response to its join tells the level
	return isJoining || m.ClusterLevel() == metadata.MinLevel
}

// AwaitMinLevel returns once the cluster has metadata.MinLevel, and raises it to that if this node leads the meta group. It must be called
// after LoadMetadata. If it has to wait for other nodes, it calls onWait once, with the reason.
func (m *Member) AwaitMinLevel(ctx context.Context, onWait func(reason string) error) error {
	if m.ClusterLevel() >= min(metadata.MinLevel, m.FeatureLevel) { // simulations lower the latter
		return nil
	}
	var locating sync.WaitGroup
	defer locating.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if m.Endpoint != nil {
		locating.Go(func() { m.locatePeers(ctx) })
	}
	var warnedAt time.Time
	for range background.Every(ctx, levelPollInterval, nil) {
		m.tryRaise(ctx)
		if m.ClusterLevel() >= metadata.MinLevel {
			m.node.CheckpointMeta() // a restart must not act on the old metadata
			return nil
		}
		if warnedAt.IsZero() {
			if err := onWait(m.whyBelowMinLevel()); err != nil {
				return err
			}
		}
		if time.Since(warnedAt) >= background.SlowInterval {
			warnedAt = time.Now()
			m.log.Warn("not serving: " + m.whyBelowMinLevel())
		}
	}
	return fmt.Errorf("%s: %w", m.whyBelowMinLevel(), context.Cause(ctx))
}

// tryRaise raises the cluster to the minimum level if this node leads the meta group.
func (m *Member) tryRaise(ctx context.Context) {
	meta := m.Meta.Load()
	if !meta.Leads() || meta.Refresh() != nil {
		return
	}
	from := m.ClusterLevel()
	if from >= metadata.MinLevel {
		return
	}
	if err := meta.RaiseToMinLevel(background.Shortly(ctx, 10*time.Second), cmp.Or(m.Origin(), arch.Native)); err != nil {
		m.log.Debug("cannot raise the cluster's feature level; retrying", "error", err)
		return
	}
	m.log.Info("raised the cluster's feature level; only release "+metadata.PreviousRelease+" and later ones can run it now",
		"event", "upgrade", "from", from, "level", metadata.MinLevel)
}

// whyBelowMinLevel explains the wait of AwaitMinLevel to an operator.
func (m *Member) whyBelowMinLevel() string {
	return fmt.Sprintf("the cluster is not known to have feature level %d, so this node works only with release %s. "+
		"Either start the other nodes with that release too, or return to %s and run larder cluster finalize once all nodes have it",
		metadata.MinLevel, m.release, metadata.PreviousRelease)
}
