package node

import (
	"fmt"

	"github.com/larder-db/larder/cluster"
)

// A node's directives can hide keys that were written under other directives, through another node, or before a
// restore. The keys are not lost.

// routingFault returns why a node without cluster mode can serve no key, or "". v may be nil.
func routingFault(v *cluster.View, localShards int) string {
	shards := localShards
	if v != nil {
		shards = len(v.Document.Shards)
	}
	if shards <= 1 {
		return ""
	}
	return fmt.Sprintf("the cluster has %d shards, but this node has cluster-enabled no: restart it with cluster-enabled yes, or run larder cluster reshard 1", shards)
}

// RoutingFault returns why the node's directives keep it from serving any key, or "".
func (n *Node) RoutingFault() string {
	if r := n.Routing.Load(); r != nil {
		return r.fault
	}
	return ""
}

// HiddenDatabases describes keys in databases that clients of this node cannot select, or returns "" if there are none.
// It reports the state at the last call of NoteDatabases.
func (n *Node) HiddenDatabases() string {
	switch used := n.data.usedDatabases.Load(); {
	case n.Clustered && used > 1 && n.hasSeveralShards():
		return fmt.Sprintf("database %d has keys, but several shards allow only database 0: run larder cluster reshard 1, and then restart with cluster-enabled no to reach them", used-1)
	case n.Clustered && used > 1:
		return fmt.Sprintf("database %d has keys, but cluster-enabled yes allows only database 0: restart with cluster-enabled no to reach them", used-1)
	case int(used) > n.config.Load().Databases:
		return fmt.Sprintf("database %d has keys that clients cannot select: set databases to at least %d to reach them", used-1, used)
	}
	return ""
}

func (n *Node) hasSeveralShards() bool {
	d := evictionHost{n}.Document()
	return d != nil && len(d.Shards) > 1
}

// NoteDatabases updates the result of HiddenDatabases, and logs a warning the first time that there is one.
func (n *Node) NoteDatabases() {
	used := 0
	for _, sh := range n.Local() {
		used = max(used, sh.Engine.Keys().UsedDatabases())
	}
	n.data.usedDatabases.Store(int32(used))
	if why := n.HiddenDatabases(); why != "" && !n.WarnedDatabases.Swap(true) {
		n.log.Warn("some keys are unreachable", "reason", why)
	}
}
