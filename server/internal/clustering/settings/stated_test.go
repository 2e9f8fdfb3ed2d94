package settings

import (
	"log/slog"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

func TestAllNodesKnowThatTheDefaultPolicyWasStated(t *testing.T) {
	for _, by := range []string{"nothing", "a file", "CONFIG SET"} {
		cluster := &storingMetadata{md: metadata.Cluster{Settings: map[string]string{}}}
		start := func(args ...string) *Manager {
			c, _, err := config.Load(config.Options{Args: args, Memory: 1 << 30})
			if err != nil {
				t.Fatal(err)
			}
			applied, err := datadir.OpenApplied(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			m := New(c, cluster, applied, slog.New(slog.DiscardHandler))
			if err := m.storeStatement(t.Context()); err != nil {
				t.Fatal(err)
			}
			return m
		}
		switch by {
		case "a file":
			start("--maxmemory-policy", "noeviction")
		case "CONFIG SET":
			if err := start().Set([]config.Pair{{Name: "maxmemory-policy", Value: "noeviction"}}, true); err != nil {
				t.Fatal(err)
			}
		}
		if got, want := start().IsPolicyStated(), by != "nothing"; got != want {
			t.Errorf("set by %s: got %t, want %t", by, got, want)
		}
	}
}
