package integration

import (
	"fmt"
	"os"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// A node that loses its disk during the upgrade from the last release returns with this release, although the meta group's
// leader is not upgraded yet. The upgrade then finishes.
func TestDiskLostDuringUpgrade(t *testing.T) {
	long.Test(t, "builds the last release and restarts every node of a cluster")
	for upgraded := range 2 {
		t.Run(fmt.Sprint(upgraded, " nodes upgraded"), func(t *testing.T) {
			members := startReleasedCluster(t, nodes.LastRelease)
			if err := newClient(t, members[0]).Set(t.Context(), "k", "v", 0).Err(); err != nil {
				t.Fatal(err)
			}
			for done, m := range []*nodes.Server{members[2], members[1], members[0]} {
				m.Terminate()
				if done == upgraded {
					if err := os.RemoveAll(m.Dir); err != nil {
						t.Fatal(err)
					}
				}
				m.Program = larderProgram
				m.Start()
				awaitSettled(t, m, 3)
				awaitUpgraded(t, m, done+1)
			}
			if got := replyText(t, members[2-upgraded], "GET", "k"); got != "v" {
				t.Errorf("GET k = %q, want v", got)
			}
		})
	}
}

// During the manual's rotation of the cluster secret, every node serves writes after each restart.
func TestClusterSecretRotation(t *testing.T) {
	long.Test(t, "restarts every node of a cluster twice")
	members := startMembers(t, 3)
	for _, previous := range []string{nodes.ClusterSecret, ""} {
		for _, m := range members {
			m.Terminate()
			m.Directives = append(m.Directives, "--cluster-secret", "renewed", "--cluster-secret-previous", previous)
			m.Start()
			awaitSettled(t, m, 3)
			for i, via := range members {
				if err := newClient(t, via).Incr(t.Context(), "n").Err(); err != nil {
					t.Errorf("a write through node %d: %v", i, err)
				}
			}
		}
	}
}
