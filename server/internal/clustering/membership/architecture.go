package membership

import (
	"cmp"
	"fmt"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/arch"
	"github.com/larder-db/larder/server/datadir"
)

// loadUpgradeState reads the state of the upgrade from the data directory. It returns an error if this build cannot use the
// directory. Below arch.PortableLevel, that includes another architecture.
func (m *Member) loadUpgradeState() error {
	s := datadir.LoadUpgradeState(m.config.Load().Dir)
	switch {
	case s.Level > engine.FeatureLevel:
		return fmt.Errorf("the upgrade to a newer release has been finalized: the data has feature level %d, and this release supports %d; install that release again", s.Level, engine.FeatureLevel)
	case s.Origin != "" && s.Origin != arch.Native && s.Level < arch.PortableLevel:
		return fmt.Errorf("the data directory was written on %s, and this build is for %s: before a node changes its CPU architecture, upgrade its cluster on %[1]s",
			s.Origin, arch.Native)
	}
	m.upgrade.saved = s
	if s.Target != engine.FeatureLevel { // the count of another release's upgrade
		s.Upgraded = 0
	}
	m.upgrade.reset(s)
	m.config.AllowRollback(s.Level < engine.FeatureLevel)
	return nil
}

// RecordOrigin determines Origin, and stores it in the data directory. It must be called after AwaitMinLevel, and before a
// shard is opened.
func (m *Member) RecordOrigin() {
	v := cmp.Or(m.joinView.Load(), m.View())
	if m.Origin() == "" {
		m.upgrade.reset(datadir.UpgradeState{Origin: arch.Native})
	}
	if v != nil {
		m.observeUpgrade(v)
	}
}

// Origin returns the cluster's origin in the sense of package arch, or "" if it is unknown.
func (m *Member) Origin() string { return m.upgrade.state().Origin }
