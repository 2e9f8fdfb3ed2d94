package node

// A release freezes the exported methods of Node and Shard. Methods that only the server's other packages need belong to
// these two types instead.
type (
	internalNode  struct{ *Node }
	internalShard struct{ *Shard }
)

// Internal gives access to the methods for the server's own packages, which may change in any release.
func (n *Node) Internal() internalNode { return internalNode{n} }

// Internal gives access to the methods for the server's own packages, which may change in any release.
func (sh *Shard) Internal() internalShard { return internalShard{sh} }

// Joined reports whether the node has joined its cluster since it started.
func (n internalNode) Joined() bool { return n.Member.core.Joined() }

// HurryTransfers calls health.Tracker.HurryTransfers.
func (n internalNode) HurryTransfers() { n.services.health.HurryTransfers() }
