package node

import (
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// TestEntriesHaveALevelThatAllNodesKnow goes through an upgrade, node by node.
func TestEntriesHaveALevelThatAllNodesKnow(t *testing.T) {
	node := func(level int, state metadata.NodeState) metadata.Node {
		return metadata.Node{FeatureLevel: level, State: state}
	}
	const up, gone = metadata.NodeUp, metadata.NodeGone
	for _, c := range []struct {
		name  string
		nodes []metadata.Node
		want  uint8
	}{
		{"no document yet", nil, metadata.MinLevel},
		{"an old document is replayed", []metadata.Node{node(1, up)}, metadata.MinLevel},
		{"one node is upgraded", []metadata.Node{node(engine.FeatureLevel, up), node(metadata.MinLevel, up), node(metadata.MinLevel, up)}, metadata.MinLevel},
		{"one node is left", []metadata.Node{node(engine.FeatureLevel, up), node(engine.FeatureLevel, up), node(metadata.MinLevel, up)}, metadata.MinLevel},
		{"all are upgraded", []metadata.Node{node(engine.FeatureLevel, up), node(engine.FeatureLevel, up)}, engine.FeatureLevel},
		{"the old one is gone", []metadata.Node{node(metadata.MinLevel, gone), node(engine.FeatureLevel, up)}, engine.FeatureLevel},
		{"others know more", []metadata.Node{node(engine.FeatureLevel+1, up)}, engine.FeatureLevel},
	} {
		n := new(Node)
		if c.nodes != nil {
			n.Routing.Store(&Routing{View: metadata.NewView(&metadata.Cluster{Nodes: c.nodes})})
		}
		if got := n.featureLevel(); got != c.want {
			t.Errorf("%s: entries have level %d, want %d", c.name, got, c.want)
		}
		if why := n.RefuseUnsupported(command.Lookup([]byte("BF.ADD")), "BF.ADD"); why != "" {
			t.Errorf("%s: a command of an earlier release is refused: %s", c.name, why)
		}
	}
}
