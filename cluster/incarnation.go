package cluster

import (
	"context"
	"errors"
	"time"
)

// ErrAlreadyRunning is wrapped by the refusal of a node whose identity another process has taken.
var ErrAlreadyRunning = errors.New("the node is already running")

// ErrOutdatedCopy is wrapped, together with ErrAlreadyRunning, by the refusal of a node whose Generation is too low.
var ErrOutdatedCopy = errors.New("the data directory is an outdated copy")

// AnyGeneration is the Node.Generation with which a member joins even if its data directory is outdated.
const AnyGeneration = -1

const cloneAdvice = "To clone the cluster, restore a backup, or run larder cluster recover --clone on the copy"

// checkGeneration refuses a member's new cluster address if the member has since been started from another data directory.
// Generations only grow, so d need not be current.
func (d *Document) checkGeneration(n Node) error {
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

// incarnationTimeout is how long a member that announces a new address waits for the pings of checkIncarnation. Its previous
// address may no longer exist.
const incarnationTimeout = 500 * time.Millisecond

// checkIncarnation refuses a member's new cluster address while another process of that member answers at the old one.
// The copy of a single node is a cluster of its own.
func (m *Meta) checkIncarnation(ctx context.Context, n Node) error {
	v := m.View()
	if v == nil || len(v.Metadata.Nodes) == 1 || v.Node(n.ID) == nil || v.Address(n.ID) == n.Peer {
		return nil
	}
	ping := func(address string) (Pong, bool) {
		ctx, cancel := context.WithTimeout(ctx, incarnationTimeout)
		defer cancel()
		p, err := m.opts.Client.Ping(ctx, address)
		return p, err == nil && p.Node == n.ID
	}
	old := v.Address(n.ID)
	first, running := ping(old)
	if !running {
		return ctx.Err() // a cancelled ping proves nothing
	}
	switch second, answers := ping(n.Peer); {
	case !answers: // it may be the same process, with a wrong address
		return refuse("node %s answers at %s, and not at its new address %s", n.ID, old, n.Peer)
	case second.Incarnation != first.Incarnation:
		return AlreadyRunning(n.ID, old)
	}
	return nil
}
