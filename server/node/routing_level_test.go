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
		{"no document yet", nil, 1},
		{"one node is upgraded", []cluster.Node{node(engine.FeatureLevel, up), node(1, up), node(1, up)}, 1},
		{"one node is left", []cluster.Node{node(engine.FeatureLevel, up), node(engine.FeatureLevel, up), node(1, up)}, 1},
		{"all are upgraded", []cluster.Node{node(engine.FeatureLevel, up), node(engine.FeatureLevel, up)}, engine.FeatureLevel},
		{"the old one is gone", []cluster.Node{node(1, gone), node(engine.FeatureLevel, up)}, engine.FeatureLevel},
		{"others know more", []cluster.Node{node(engine.FeatureLevel+1, up)}, engine.FeatureLevel},
	} {
		n := new(Node)
		if c.nodes != nil {
			n.Routing.Store(&Routing{View: cluster.NewView(&cluster.Document{Nodes: c.nodes})})
		}
		if got := n.featureLevel(); got != c.want {
			t.Errorf("%s: entries have level %d, want %d", c.name, got, c.want)
		}
		for name, want := range map[string]bool{"SADD": true, "HSETEX": true, "BF.ADD": c.nodes == nil || c.want >= 3, "SADDEX": c.nodes == nil || c.want >= 3} {
			if got := n.allNodesSupport(command.Lookup([]byte(name))); got != want {
				t.Errorf("%s: all nodes know %s: %v", c.name, name, got)
			}
		}
	}
}
