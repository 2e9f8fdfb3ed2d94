package status

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

func TestOutlookNamesUnhealthyDisks(t *testing.T) {
	r := Report{Nodes: []NodeReport{{Node: metadata.Node{ID: clustertest.ID(1), Client: "a:1"}, Answers: true, Health: &plan.Health{Disk: "slow"}}, {Answers: true}}}
	if got, want := r.Outlook(), "Node a:1 has a slow disk"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}
