package node

import "fmt"

// A node's directives can hide keys that were written under other directives, through another node, or before a
// restore. The keys are not lost.

// HiddenDatabases describes keys in databases that clients of this node cannot select, or returns "" if there are none.
// It reports the state at the last call of NoteDatabases.
func (n *Node) HiddenDatabases() string {
	switch used := n.data.usedDatabases.Load(); {
	case n.Clustered && used > 1:
		return fmt.Sprintf("database %d has keys, but cluster-enabled yes allows only database 0: restart with cluster-enabled no to reach them", used-1)
	case int(used) > n.config.Load().Databases:
		return fmt.Sprintf("database %d has keys that clients cannot select: set databases to at least %d to reach them", used-1, used)
	}
	return ""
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
