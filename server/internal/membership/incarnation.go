package membership

import (
	"context"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/internal/datadir"
)

// A copy of a data directory has the identity of the original. Each start therefore draws an incarnation, which pings
// return, and a second incarnation is refused while the first answers. The node checks that itself before it opens a replica,
// which could vote. The meta group's leader checks again when the node announces a new address (cluster/incarnation.go), in case
// the copy cannot reach the original.

// originalTimeout is how long a starting node waits for an answer at its previous address, which may no longer exist.
const originalTimeout = 250 * time.Millisecond

// CheckNotRunning returns an error if another process answers with this node's identity at its previous address. The control
// API must be served, because that address is usually the node's own. It is for a node that has peers: a copy of any other
// contacts no node, and does no harm.
func (m *Member) CheckNotRunning(ctx context.Context) error {
	address := datadir.LoadAddress(m.config.Load().Dir)
	if m.isNew || m.Endpoint == nil || address == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, originalTimeout)
	defer cancel()
	if p, err := m.Client.Ping(ctx, address); err == nil && string(p.Node) == m.ID.Node && p.Incarnation != m.incarnation {
		return cluster.AlreadyRunning(p.Node, address)
	}
	return nil
}

// saveAddress records the node's cluster address for CheckNotRunning. The cluster must have accepted it.
func (m *Member) saveAddress() {
	if err := datadir.SaveAddress(m.config.Load().Dir, m.At.Peer); err != nil {
		m.log.Warn("cannot record the node's address in the data directory", "error", err)
	}
}
