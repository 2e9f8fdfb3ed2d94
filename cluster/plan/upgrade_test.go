package plan

import (
	"errors"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
)

func TestFullStopRaisesAllNodes(t *testing.T) {
	before := threeNodeCluster(t, 1).Clone()
	for i := range before.Nodes {
		before.Nodes[i].Release, before.Nodes[i].FeatureLevel = "0.8.0", 8
	}
	before.Nodes[2].State = metadata.NodeGone
	d := before.RaisedToMinLevel("arm64")
	for _, n := range d.Nodes {
		if n.FeatureLevel != metadata.MinLevel || n.Release != "0.8.0" {
			t.Errorf("got the node %+v, want level %d and its release", n, metadata.MinLevel)
		}
	}
	if d.FinalizedOn != "arm64" || before.Level() != 8 {
		t.Errorf("the result is finalized on %q, and the original has level %d; want arm64 and 8", d.FinalizedOn, before.Level())
	}
	for name, op := range map[string]metadata.Op{
		"the return of an old node": metadata.Join{ClusterID: d.ClusterID, Node: before.Nodes[1]},
		"a finalization without it": metadata.Finalize{Level: engine.FeatureLevel, Architecture: "arm64"},
	} {
		if _, err := op.Apply(d); !errors.Is(err, metadata.ErrRefused) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	clustertest.MustApply(t, d, metadata.Join{ClusterID: d.ClusterID, Node: clustertest.NodeOfRelease(2, metadata.PreviousRelease)})
}
