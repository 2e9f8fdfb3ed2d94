package server

import (
	"testing"

	"github.com/larder-db/larder/server/node"
)

// TestFileDescriptorBudget checks how the open file limit is divided: the descriptors available to clients exclude those reserved for
// stores and other nodes, and table files get what maxclients leaves.
func TestFileDescriptorBudget(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		what string
		use  fileUsage
		room int64
	}{
		{"alone", fileUsage{limit: 1024, tables: 48, stores: 2}, 868},
		{"all clients are connected", fileUsage{limit: 1024, tables: 48, stores: 2, sockets: 869}, -1},
		{"one of three nodes", fileUsage{limit: 1024, tables: 48, stores: 2, peers: 2}, 848},
		{"many event loops", fileUsage{limit: 1024, loops: 64, tables: 48, stores: 2}, 682},
		{"many shards", fileUsage{limit: 1024, tables: 48, stores: 33, peers: 2}, 104},
	} {
		if got := c.use.available(); got != c.room {
			t.Errorf("%s: room for %d, want %d", c.what, got, c.room)
		}
	}
	for maxclients, want := range map[int64]int64{100: 816, 900: 48, 10_000: 48, 1: 915} {
		if got := node.TableFiles(1024, maxclients); got != want {
			t.Errorf("%d tables beside %d clients, want %d", got, maxclients, want)
		}
	}
}
