package membership

import (
	"context"
	"fmt"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/internal/background"
	"github.com/larder-db/larder/server/internal/datadir"
)

// Each node measures for how long all nodes have had its release, and the meta group's leader finalizes the upgrade once
// finalize-after has passed on all of them. The nodes add up their running time, because a wrong wall clock or a long outage must
// not close the window for rollbacks.

const (
	upgradePollInterval = time.Second
	// upgradeSaveInterval is how much of the measured time a restart can lose.
	upgradeSaveInterval = time.Minute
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

// observe updates the state from the metadata, and returns it.
func (u *upgradeTracker) observe(d *cluster.Document, now time.Time) datadir.UpgradeState {
	u.mu.Lock()
	defer u.mu.Unlock()
	s := &u.mu.state
	if d.Version < s.Version { // the meta group is replaying its log
		return *s
	}
	s.Version, s.Level = d.Version, max(s.Level, d.Level())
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
func (m *Member) observeUpgrade(v *cluster.View) {
	u := &m.upgrade
	s := u.observe(v.Document, time.Now())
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
	if v := m.View(); v != nil {
		return max(level, v.Level)
	}
	return level
}

// UpgradeWindow returns this node's position on the finalization.
func (m *Member) UpgradeWindow() cluster.UpgradeWindow {
	w := cluster.UpgradeWindow{Level: m.FeatureLevel, Remaining: m.config.Load().Cluster.FinalizeAfter}
	if w.Remaining > 0 {
		w.Remaining = max(w.Remaining-m.upgrade.state().Upgraded, 0)
	}
	return w
}

// announcedRelease returns the release and the feature level for this node's entry in the metadata.
func (m *Member) announcedRelease() (release string, level int) {
	if m.FeatureLevel < engine.FeatureLevel { // a simulation of an earlier release
		return fmt.Sprintf("0.%d.0", m.FeatureLevel), m.FeatureLevel
	}
	if v := m.View(); v != nil {
		level = min(v.Level, m.FeatureLevel)
	}
	return m.release, max(level, cluster.LastAutomaticLevel)
}

// selfAsFounder is Self for a new cluster, which starts at the newest level.
func (m *Member) selfAsFounder() cluster.Node {
	self := m.Self()
	self.FeatureLevel = m.FeatureLevel
	return self
}

// watchUpgrade tracks the upgrade until it is finalized or ctx ends. On the meta group's leader, it finalizes when that is due.
func (m *Member) watchUpgrade(ctx context.Context) {
	meta, checkpointed := m.Meta.Load(), false
	for v := range meta.Views(ctx, upgradePollInterval) {
		m.observeUpgrade(v)
		self := m.Self()
		entry := v.Node(self.ID)
		switch {
		case entry == nil: // a new node is replaying the meta group's log
		case entry.Release != self.Release || entry.FeatureLevel != self.FeatureLevel: // after requestJoin, or if the view at startup was outdated
			if !m.announce(ctx) {
				return
			}
		case v.Level < engine.FeatureLevel:
			// After a rollback, the previous release announces itself only if its entry differs in the first metadata that it loads.
			checkpointed = checkpointed || m.node.CheckpointMeta()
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
