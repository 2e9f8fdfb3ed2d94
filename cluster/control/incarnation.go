package control

import (
	"context"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// incarnationTimeout is how long a member that announces a new address waits for the pings of checkIncarnation. Its previous
// address may no longer exist.
const incarnationTimeout = 500 * time.Millisecond

// checkIncarnation refuses a member's new cluster address while another process of that member answers at the old one.
// The copy of a single node is a cluster of its own.
func (m *Meta) checkIncarnation(ctx context.Context, n metadata.Node) error {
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
		return metadata.Refuse("node %s answers at %s, and not at its new address %s", n.ID, old, n.Peer)
	case second.Incarnation != first.Incarnation:
		return metadata.AlreadyRunning(n.ID, old)
	}
	return nil
}
