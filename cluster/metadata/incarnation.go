package metadata

import "errors"

// ErrAlreadyRunning is wrapped by the refusal of a node whose identity another process has taken.
var ErrAlreadyRunning = errors.New("the node is already running")

// ErrOutdatedCopy is wrapped, together with ErrAlreadyRunning, by the refusal of a node whose Generation is too low.
var ErrOutdatedCopy = errors.New("the data directory is an outdated copy")

// AnyGeneration is the Node.Generation with which a member joins even if its data directory is outdated.
const AnyGeneration = -1

const cloneAdvice = "To clone the cluster, restore a backup, or run larder cluster recover --clone on the copy"

// CheckGeneration refuses a member's new cluster address if the member has since been started from another data directory.
// Generations only grow, so d need not be current.
func (d *Cluster) CheckGeneration(n Node) error {
	known := d.Node(n.ID)
	if known == nil || len(d.Nodes) == 1 || n.Peer == known.Peer || n.Generation >= known.Generation || n.Generation == AnyGeneration {
		return nil
	}
	return RefuseAs(ErrOutdatedCopy, "node %s has since been started at %s, so this data directory is an outdated copy, which must not join the same cluster. %s",
		n.ID, known.Peer, cloneAdvice)
}

// AlreadyRunning returns the refusal of a second process with the identity of a node that answers at a cluster address.
func AlreadyRunning(id NodeID, address string) error {
	return RefuseAs(ErrAlreadyRunning, "node %s is already running at %s, so this data directory is a copy, which must not join the same cluster. %s",
		id, address, cloneAdvice)
}
