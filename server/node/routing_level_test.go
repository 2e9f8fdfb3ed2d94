package node

import (
	"testing"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

// TestEntriesHaveALevelThatAllNodesKnow goes through an upgrade, node by node.
func TestEntriesHaveALevelThatAllNodesKnow(t *testing.T) {
	node := func(level int, state cluster.NodeState) cluster.Node {
		return cluster.Node{FeatureLevel: level, State: state}
	}
	const up, gone = cluster.NodeUp, cluster.NodeGone
	for _, c := range []struct {
		name  string
		nodes []cluster.Node
		want  uint8
	}{
		{"no document yet", nil, cluster.MinLevel},
		{"an old document is replayed", []cluster.Node{node(1, up)}, cluster.MinLevel},
		{"one node is upgraded", []cluster.Node{node(engine.FeatureLevel, up), node(cluster.MinLevel, up), node(cluster.MinLevel, up)}, cluster.MinLevel},
		{"one node is left", []cluster.Node{node(engine.FeatureLevel, up), node(engine.FeatureLevel, up), node(cluster.MinLevel, up)}, cluster.MinLevel},
		{"all are upgraded", []cluster.Node{node(engine.FeatureLevel, up), node(engine.FeatureLevel, up)}, engine.FeatureLevel},
		{"the old one is gone", []cluster.Node{node(cluster.MinLevel, gone), node(engine.FeatureLevel, up)}, engine.FeatureLevel},
		{"others know more", []cluster.Node{node(engine.FeatureLevel+1, up)}, engine.FeatureLevel},
	} {
		n := new(Node)
		if c.nodes != nil {
			n.Routing.Store(&Routing{View: cluster.NewView(&cluster.Document{Nodes: c.nodes})})
		}
		if got := n.featureLevel(); got != c.want {
			t.Errorf("%s: entries have level %d, want %d", c.name, got, c.want)
		}
		if why := n.RefuseUnsupported(command.Lookup([]byte("BF.ADD")), "BF.ADD"); why != "" {
			t.Errorf("%s: a command of an earlier release is refused: %s", c.name, why)
		}
	}
}
