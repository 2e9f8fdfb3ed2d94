package membership

import (
	"context"
	"errors"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// removalPollInterval is how often a node without a meta group leader asks whether it is still a member.
const removalPollInterval = 2 * time.Second

// watchForRemoval detects that this node has been removed from the cluster. A node that was down at the time is never
// notified, because the others send it nothing and ignore its vote requests. It therefore asks the known members
// whenever it sees no meta group leader or its metadata does not list it. Only their answer counts, since a new member
// also replays old metadata that does not list it. The request also announces the node's current address.
func (m *Member) watchForRemoval(ctx context.Context) {
	var logLimit peer.Quiet
	if m.View() == nil && m.checkRemoved(ctx, &logLimit) { // the node has already waited for the metadata in vain
		return
	}
	for range background.Every(ctx, removalPollInterval, nil) {
		if m.checkRemoved(ctx, &logLimit) {
			return
		}
	}
}

// checkRemoved asks the known members whether this node is still a member, if there is reason to doubt it. If the node
// was removed or is a copy, checkRemoved reports a fatal error and returns true. logLimit rate-limits the log messages per address.
func (m *Member) checkRemoved(ctx context.Context, logLimit *peer.Quiet) bool {
	v := m.Meta.Load().View()
	if _, leader := m.metaGroup.Load().Leader(); leader != "" && (v == nil || v.Node(metadata.NodeID(m.ID.Node)) != nil) {
		return false
	}
	for address := range m.memberAddresses(ctx) {
		if admitted, fatal := m.askMembership(ctx, address, logLimit); admitted || fatal {
			return fatal
		}
	}
	return false
}

// askMembership announces this node through the member at an address. fatal is true if it has reported a fatal error.
func (m *Member) askMembership(ctx context.Context, address string, logLimit *peer.Quiet) (admitted, fatal bool) {
	ctx, cancel := context.WithTimeout(ctx, removalPollInterval)
	defer cancel()
	_, err := m.Client.Join(ctx, address, m.ID.Cluster, m.Self())
	if errors.Is(err, metadata.ErrRemoved) {
		m.exitRemoved(errors.Unwrap(err)) // the member's own message
		return false, true
	}
	if err := m.checkRefusal(errors.Unwrap(err)); err != nil {
		m.node.Fatal(err)
		return false, true
	}
	if advice := rejectionAdvice(err); advice != "" && logLimit.May(address) {
		m.log.Error(advice, "addr", address, "error", err)
	}
	return err == nil, false
}

// rejectionAdvice explains why a member has rejected this node, or returns "" for other errors. Neither cause proves
// that the node's data is obsolete.
func rejectionAdvice(err error) string {
	switch {
	case errors.Is(err, peer.ErrOtherCluster):
		return "a node of another cluster answers at a member's address: the address was reused, or the cluster was recovered or restored without this node. " +
			"Keep this node's data until larder cluster status at that address shows which of these happened. " +
			"After larder cluster recover, stop this node and run the --join that it has printed"
	case errors.Is(err, metadata.ErrRefused):
		return "the cluster refuses this node's addresses or release; the node keeps its data and retries"
	}
	return ""
}

// exitRemoved records the node's removal for cluster-rejoin, and reports it as a fatal error.
func (m *Member) exitRemoved(cause error) {
	if err := datadir.MarkRemoved(m.config.Load().Dir, m.ID.Node); err != nil {
		m.log.Warn("cannot record the node's removal in the data directory", "error", err)
	}
	m.node.Fatal(cause)
}
