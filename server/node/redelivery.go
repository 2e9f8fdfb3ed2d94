package node

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/redelivery"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// This file connects the node to package redelivery.

// unconfirmedPollInterval is how often the node checks whether a shard needs a redelivery.Resolver.
const unconfirmedPollInterval = 100 * time.Millisecond

// deliveries is the node's state for redelivery.
type deliveries struct {
	outbox   *redelivery.Outbox
	returned atomic.Int64 // elements
}

// DatabaseSettings returns the settings of a database, which may be outdated by a second, or more if the node lags. It needs no lock.
func (n *Node) DatabaseSettings(db int) metadata.DatabaseConfig {
	return n.evictor.Policy().Settings(db)
}

// Outbox returns the record of the tickets that this process has issued.
func (n *Node) Outbox() *redelivery.Outbox { return n.deliveries.outbox }

// Redelivered is the number of elements that this node has returned to their keys.
func (n *Node) Redelivered() *atomic.Int64 { return &n.deliveries.returned }

// UnconfirmedPops returns the number of unconfirmed pops in the node's shards. A large pop counts once for each 64 KB.
func (n *Node) UnconfirmedPops() (count int64) {
	for _, sh := range n.Local() {
		count += sh.Engine.Keys().UnconfirmedCount()
	}
	return count
}

// unconfirmedBytes returns the memory of the tickets and of the shards' indexes. The elements are part of the data.
func (n *Node) unconfirmedBytes() (bytes int64) {
	for _, sh := range n.Local() {
		bytes += sh.Engine.Keys().UnconfirmedIndex().Bytes()
	}
	if outbox := n.deliveries.outbox; outbox != nil {
		bytes += outbox.Bytes()
	}
	return bytes
}

// resolveDeliveries runs a resolver for each shard that this node leads and that has unconfirmed pops, until ctx ends.
func (n *Node) resolveDeliveries(ctx context.Context) {
	for range background.Every(ctx, unconfirmedPollInterval, nil) {
		n.Each(func(sh *Shard) {
			host := resolverHost{sh}
			if sh.Engine.Keys().UnconfirmedCount() > 0 && host.MayResolve() {
				r := &redelivery.Resolver{Shard: host, Ask: n.askForDeliveries, Returned: host.noteReturned}
				sh.startJob(jobDeliveries, r.Run)
			}
		})
	}
}

var errUnknownIssuer = errors.New("the node of the tickets is not in the cluster")

// askForDeliveries implements redelivery.Resolver.Ask.
func (n *Node) askForDeliveries(ctx context.Context, q control.DeliveryQuery) (control.DeliveryReport, error) {
	if outbox := n.deliveries.outbox; outbox.Issued(q.Node) {
		return outbox.Answer(q)
	}
	m := n.Member
	if v := m.View(); v != nil && m.Endpoint != nil {
		for _, other := range v.Metadata.Nodes {
			if redelivery.NodeHash(other.ID) == q.Node {
				return control.DeliveriesRoute.Call(ctx, m.Client, m.PeerAddress(other.ID), q)
			}
		}
	}
	return control.DeliveryReport{}, errUnknownIssuer
}

// resolverHost implements redelivery.Shard, which documents its methods.
type resolverHost struct{ shard *Shard }

func (h resolverHost) MayResolve() bool {
	return h.shard.core.AdmitsBackgroundWrites() && !h.shard.Engine.Keys().Importing()
}

func (h resolverHost) Index() *keyspace.PopIndex { return h.shard.Engine.Keys().UnconfirmedIndex() }

func (h resolverHost) Previous(at *keyspace.PopCursor, limit int) []keyspace.PopNote {
	return h.shard.Engine.Keys().PreviousUnconfirmed(at, limit)
}

func (h resolverHost) Fetch(notes []keyspace.PopNote) {
	_ = h.shard.Engine.Keys().FetchUnconfirmed(notes) // Apply reports the errors
}

func (h resolverHost) Propose(ctx context.Context, b *engine.Batch) error {
	return h.shard.core.ProposeInBackground(ctx, b)
}

// noteReturned implements redelivery.Resolver.Returned.
func (h resolverHost) noteReturned(elements int64, silent bool) {
	n := h.shard.Node
	n.deliveries.returned.Add(elements)
	if silent {
		n.log.Info("returned popped elements to their keys, because the node of their clients does not answer", "shard", h.shard.ID, "elements", elements)
	}
}
