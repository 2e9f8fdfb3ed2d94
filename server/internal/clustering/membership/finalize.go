package membership

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Each node measures for how long all nodes have had its release, and the meta group's leader finalizes the upgrade once
// finalize-after has passed on all of them. The nodes add up their running time, because a wrong wall clock or a long outage must
// not close the window for rollbacks. A new node continues the count of the others, so that replacements do not keep it open.

const (
	upgradePollInterval = time.Second
	// upgradeSaveInterval is how much of the measured time a restart can lose.
	upgradeSaveInterval = time.Minute
	// inheritTimeout is how long a new node waits for the counts of the others.
	inheritTimeout = time.Second
)

// upgradeTracker keeps a node's datadir.UpgradeState current.
type upgradeTracker struct {
	saved      datadir.UpgradeState // the last one passed to Save; only observeUpgrade uses it
	failed     bool                 // that call has failed
	wasPending bool                 // observeUpgrade has seen the cluster before the finalization
	mu         struct {
		lock.Leaf
		state datadir.UpgradeState
		since time.Time // of the previous observation, if all nodes had this release then
	}
}

func (u *upgradeTracker) state() datadir.UpgradeState {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.mu.state
}

// reset replaces the state.
func (u *upgradeTracker) reset(s datadir.UpgradeState) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.mu.state = s
}

// inherit raises the count to that of another node.
func (u *upgradeTracker) inherit(elapsed time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.mu.state.Upgraded = max(u.mu.state.Upgraded, elapsed)
}

// observe updates the state from the metadata, and returns it.
func (u *upgradeTracker) observe(d *metadata.Cluster, now time.Time) datadir.UpgradeState {
	u.mu.Lock()
	defer u.mu.Unlock()
	s := &u.mu.state
	if d.Version < s.Version { // the meta group is replaying its log
		return *s
	}
	s.Version, s.Level, s.Target = d.Version, max(s.Level, d.Level()), engine.FeatureLevel
	if d.FinalizedOn != "" {
		s.Origin = d.FinalizedOn
	}
	if d.NodeToUpgrade() != nil || s.Level >= engine.FeatureLevel {
		s.Upgraded, now = 0, time.Time{}
	} else if !u.mu.since.IsZero() {
		s.Upgraded += now.Sub(u.mu.since)
	}
	u.mu.since = now
	return *s
}

// observeUpgrade updates the state from a view, and saves it if it has changed notably. Calls must not overlap.
func (m *Member) observeUpgrade(v *metadata.View) {
	u := &m.upgrade
	s := u.observe(v.Metadata, time.Now())
	u.wasPending = u.wasPending || s.Level < engine.FeatureLevel
	m.config.AllowRollback(s.Level < engine.FeatureLevel)
	if unsaved := s.Upgraded - u.saved.Upgraded; !u.failed && s.Origin == u.saved.Origin && s.Level == u.saved.Level && unsaved >= 0 && unsaved < upgradeSaveInterval {
		return
	}
	err := s.Save(m.config.Load().Dir)
	if err != nil && !u.failed {
		m.log.Warn("cannot record the state of the upgrade in the data directory; retrying", "error", err)
	}
	u.saved, u.failed = s, err != nil
}

// ClusterLevel returns the highest feature level that the cluster is known to have. Unlike that of View, it does not go back
// after a restart.
func (m *Member) ClusterLevel() int {
	level := m.upgrade.state().Level
	if v := m.joinView.Load(); v != nil {
		level = max(level, v.Level)
	}
	if v := m.View(); v != nil {
		return max(level, v.Level)
	}
	return level
}

// UpgradeWindow returns this node's position on the finalization.
func (m *Member) UpgradeWindow() status.UpgradeWindow {
	w := status.UpgradeWindow{Level: m.FeatureLevel, Remaining: m.config.Load().Cluster.FinalizeAfter, Elapsed: m.upgrade.state().Upgraded}
	if w.Remaining > 0 {
		w.Remaining = max(w.Remaining-w.Elapsed, 0)
	}
	return w
}

// inheritCount raises this node's count to the highest of the other nodes. It reports whether they have all answered.
func (m *Member) inheritCount(ctx context.Context, d *metadata.Cluster) bool {
	if d.NodeToUpgrade() != nil { // no count has begun
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, inheritTimeout)
	defer cancel()
	var calls sync.WaitGroup
	var incomplete atomic.Bool
	for _, n := range d.Nodes {
		if n.State == metadata.NodeGone || n.ID == metadata.NodeID(m.ID.Node) {
			continue
		}
		calls.Go(func() {
			if p, err := m.Client.Ping(ctx, n.Peer); err != nil || p.Node != n.ID {
				incomplete.Store(true)
			} else if p.Upgrade.Level == m.FeatureLevel {
				m.upgrade.inherit(p.Upgrade.Elapsed)
			}
		})
	}
	calls.Wait()
	return !incomplete.Load()
}

// announcedRelease returns the release and the feature level for this node's entry in the metadata.
func (m *Member) announcedRelease() (release string, level int) {
	if m.FeatureLevel < engine.FeatureLevel { // a simulation of the previous release
		return fmt.Sprintf("0.%d.0", m.FeatureLevel), m.FeatureLevel
	}
	if v := m.View(); v != nil {
		level = min(v.Level, m.FeatureLevel)
	}
	return m.release, max(level, metadata.MinLevel)
}

// selfAsFounder is Self for a new cluster, which starts at the newest level.
func (m *Member) selfAsFounder() metadata.Node {
	self := m.Self()
	self.FeatureLevel = m.FeatureLevel
	return self
}

// watchUpgrade tracks the upgrade until it is finalized or ctx ends. On the meta group's leader, it finalizes when that is due.
func (m *Member) watchUpgrade(ctx context.Context) {
	meta, checkpointed, hasCount := m.Meta.Load(), false, !m.isNew
	for v := range meta.Views(ctx, upgradePollInterval) {
		m.observeUpgrade(v)
		self := m.Self()
		entry := v.Node(self.ID)
		switch {
		case entry == nil: // a new node is replaying the meta group's log
		case entry.Release != self.Release || entry.FeatureLevel != self.FeatureLevel, // if the view at startup was outdated
			isIncomplete(entry, self):
			if !m.announce(ctx) {
				return
			}
		case v.Level < engine.FeatureLevel:
			// After a rollback, the previous release announces itself only if its entry differs in the first metadata that it loads.
			checkpointed = checkpointed || m.node.CheckpointMeta()
			hasCount = hasCount || m.inheritCount(ctx, v.Metadata)
			if meta.Leads() {
				if err := meta.FinalizeIfDue(background.Shortly(ctx, 10*time.Second), m.UpgradeWindow()); err != nil {
					m.log.Debug("cannot finalize the upgrade; retrying", "error", err)
				}
			}
		case !m.upgrade.failed:
			if m.upgrade.wasPending {
				m.node.CheckpointMeta() // from now on, the previous release exits at once
				m.log.Info("the upgrade is finalized", "event", "upgrade", "level", v.Level)
			}
			return
		}
	}
}
