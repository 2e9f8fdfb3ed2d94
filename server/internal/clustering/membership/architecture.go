package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/arch"
	"github.com/larder-db/larder/server/internal/storage/datadir"
)

// architectureTimeout is how long a node waits for its peers to check its architecture.
const architectureTimeout = time.Second

// LoadUpgradeState reads the state of the upgrade from the data directory. It returns an error if this build cannot use the
// directory. Until the finalization, that includes another architecture, because the previous release cannot imitate one.
func (m *Member) LoadUpgradeState() error {
	s := datadir.LoadUpgradeState(m.config.Load().Dir)
	switch {
	case s.Level > engine.FeatureLevel:
		return fmt.Errorf("the upgrade to a newer release has been finalized: the data has feature level %d, and this release supports %d; install that release again", s.Level, engine.FeatureLevel)
	case s.Origin != "" && s.Origin != arch.Native && s.Level < arch.PortableLevel:
		return fmt.Errorf("the data directory was written on %s, and this build is for %s: before a node changes its CPU architecture, start it on %[1]s and run larder cluster finalize",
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

// RecordOrigin determines Origin, and stores it in the data directory. It must be called after LoadMetadata, and before a
// shard is opened.
func (m *Member) RecordOrigin(ctx context.Context) error {
	v := cmp.Or(m.joinView.Load(), m.View())
	if m.Origin() == "" {
		if !m.isNew && m.ClusterLevel() < arch.PortableLevel {
			if err := m.askPeersAboutArchitecture(ctx); err != nil {
				return err
			}
		}
		m.upgrade.reset(datadir.UpgradeState{Origin: arch.Native})
	}
	if v != nil {
		m.observeUpgrade(v)
	}
	return nil
}

// Origin returns the cluster's origin in the sense of package arch, or "" if it is unknown.
func (m *Member) Origin() string { return m.upgrade.state().Origin }

// askPeersAboutArchitecture returns an error if all peers that answer reject this node's architecture. It covers the first
// start after a release up to 0.8.0, which has not recorded its architecture.
func (m *Member) askPeersAboutArchitecture(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, architectureTimeout)
	defer cancel()
	addresses := m.KnownAddresses()
	answers := make([]error, len(addresses))
	var calls sync.WaitGroup
	for i, address := range addresses {
		calls.Go(func() { answers[i] = m.Client.CheckArchitecture(ctx, address) })
	}
	calls.Wait()
	if i := slices.IndexFunc(answers, func(err error) bool { return errors.Is(err, cluster.ErrRefused) }); i >= 0 && !slices.Contains(answers, nil) {
		return answers[i]
	}
	return nil
}
