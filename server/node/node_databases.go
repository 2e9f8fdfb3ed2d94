package node

// NoteDatabases logs a warning, once, if there are keys in databases that clients of this node cannot select. Such keys
// were written under another configuration or through another node. They are not lost, and INFO shows them.
func (n *Node) NoteDatabases() {
	databases := n.config.Load().Databases
	for _, sh := range n.Local() {
		if used := sh.Engine.Keys().UsedDatabases(); used > databases && !n.WarnedDatabases.Swap(true) {
			n.log.Warn("there are keys in databases that clients of this node cannot select: raise databases to reach them",
				"databases", databases, "needed", used)
		}
	}
}
