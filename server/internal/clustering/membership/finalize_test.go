package membership

import (
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/arch"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

func TestUpgradeTrackerCountsOnlyTimeWithAllNodesUpgraded(t *testing.T) {
	u, now := new(upgradeTracker), time.Unix(1e9, 0)
	for _, step := range []struct {
		name, release string
		version       uint64
		restart       bool
		hours         time.Duration
	}{
		{"mixed", "0.14.0", 1, false, 0},
		{"upgraded", "0.15.0", 2, false, 0},
		{"an hour later", "0.15.0", 2, false, 1},
		{"replay of old metadata", "0.14.0", 1, true, 1},
		{"after the downtime", "0.15.0", 2, false, 1},
		{"running again", "0.15.0", 3, false, 2},
		{"rollback", "0.14.0", 4, false, 0},
		{"upgraded again", "0.15.0", 5, false, 0},
	} {
		if saved := u.state(); step.restart {
			u = new(upgradeTracker)
			u.reset(saved)
		}
		now = now.Add(time.Hour)
		d := metadata.Cluster{Version: step.version, Nodes: []metadata.Node{{Release: step.release, FeatureLevel: metadata.MinLevel}}}
		if got := u.observe(&d, now).Upgraded; got != step.hours*time.Hour {
			t.Errorf("%s: got %v, want %v", step.name, got, step.hours*time.Hour)
		}
	}
}

func TestDataDirectoryOfAnotherBuild(t *testing.T) {
	dir := t.TempDir()
	c, _, err := config.Load(config.Options{Args: []string{"--dir", dir}, Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	for state, refusal := range map[datadir.UpgradeState]string{
		{Origin: arch.Native, Level: 8}:                       "",
		{Origin: "z80", Level: 8}:                             "CPU architecture",
		{Origin: "z80", Level: 9}:                             "",
		{Origin: arch.Native, Level: engine.FeatureLevel + 1}: "newer release",
	} {
		if err := state.Save(dir); err != nil {
			t.Fatal(err)
		}
		m := &Member{config: c}
		err := m.loadUpgradeState()
		if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) || err == nil && m.Origin() != state.Origin {
			t.Errorf("%+v: got origin %q and error %v, want the refusal %q", state, m.Origin(), err, refusal)
		}
	}
}

func TestUpgradedNodeAnnouncesTheLevelOfItsCluster(t *testing.T) {
	for clusterLevel, want := range map[int]int{0: metadata.MinLevel, 7: metadata.MinLevel, metadata.MinLevel: metadata.MinLevel, engine.FeatureLevel: engine.FeatureLevel} {
		m := &Member{FeatureLevel: engine.FeatureLevel}
		if clusterLevel > 0 {
			m.joinView.Store(&metadata.View{Level: clusterLevel})
		}
		if _, got := m.announcedRelease(); got != want {
			t.Errorf("in a cluster of level %d: got level %d, want %d", clusterLevel, got, want)
		}
	}
}

func TestCountOfAnotherUpgradeIsDiscarded(t *testing.T) {
	dir := t.TempDir()
	c, _, err := config.Load(config.Options{Args: []string{"--dir", dir}, Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	for target, want := range map[int]time.Duration{0: 24 * time.Hour, engine.FeatureLevel: time.Hour} {
		if err := (datadir.UpgradeState{Level: 8, Upgraded: 23 * time.Hour, Target: target}).Save(dir); err != nil {
			t.Fatal(err)
		}
		m := &Member{config: c}
		if err := m.loadUpgradeState(); err != nil {
			t.Fatal(err)
		}
		if got := m.UpgradeWindow().Remaining; got != want {
			t.Errorf("with a count for level %d: %v remain, want %v", target, got, want)
		}
	}
}
