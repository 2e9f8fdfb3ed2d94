package node

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/forwarding/redelivery"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// This file connects the node to package redelivery.

// unconfirmedPollInterval is how often the node checks whether a shard needs a redelivery.Resolver.
const unconfirmedPollInterval = 100 * time.Millisecond

// deliveries is the node's state for redelivery.
type deliveries struct {
	outbox    *redelivery.Outbox
	returned  atomic.Int64 // elements
	doubtful  atomic.Int64 // notes
	trailFile redelivery.TrailFile
	hasTrail  bool // used only while the node starts or closes
}

// openOutbox creates the record of this process's tickets, with the outcomes that the previous one has left.
func (n *Node) openOutbox(id metadata.NodeID) {
	n.deliveries.outbox = redelivery.NewOutbox(id, n.Random())
	path, _ := filepath.Abs(filepath.Join(n.config.Load().Dir, datadir.TrailName)) // after an error, opening "" fails
	n.deliveries.trailFile = redelivery.TrailFile{Node: id, Path: path, MemoryDir: redelivery.LastingMemory(), Failed: n.warnOfNoTrail}
	if n.options.Files != nil || n.deliveries.trailFile.Exists() {
		n.useTrail()
	}
}

func (n *Node) warnOfNoTrail(err error) {
	n.log.Warn("cannot record which pops are answered, so a crash can lose those in flight; repair the disk, and restart", "error", err)
}

// useTrail opens or creates the outbox's trail, unless that is open. A node creates it only once it has joined its cluster, so that a
// failed first start leaves an empty directory.
func (n *Node) useTrail() {
	if n.deliveries.hasTrail {
		return
	}
	trail, err := n.openTrail()
	if err != nil {
		n.warnOfNoTrail(err)
		return
	}
	n.deliveries.outbox.UseTrail(trail)
	n.deliveries.hasTrail = true
}

// openTrail returns the node's trail. A simulated file system provides the memory for it, or else there is none.
func (n *Node) openTrail() (*redelivery.Trail, error) {
	if simulated, ok := n.options.Files.(interface{ MappedWords(int) []atomic.Uint64 }); ok {
		return redelivery.NewTrail(simulated.MappedWords(redelivery.TrailWords)), nil
	}
	if n.options.Files != nil {
		return nil, nil
	}
	file := n.deliveries.trailFile
	dir, err := os.Open(filepath.Dir(file.Path))
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }() // it is only read
	if boot := cmp.Or(n.options.BootID, fsutil.BootID()); boot != "" {
		file.CacheID = fmt.Sprint(boot, " ", fsutil.MountID(dir.Fd()))
	}
	if file.MemoryDir != "" {
		trail, err := file.OpenInMemory()
		if err == nil {
			return trail, nil
		}
		n.log.Warn("recording the answered pops in the data directory, so they can block other clients if its disk stalls; provide 1 MB in /dev/shm",
			"error", err)
	}
	return file.OpenOnDisk()
}

// closeTrail reverses useTrail. The node must have no clients.
func (d *deliveries) closeTrail() error {
	if !d.hasTrail {
		return nil
	}
	d.hasTrail = false
	return d.outbox.CloseTrail()
}

// DatabaseSettings returns the settings of a database, which may be outdated by a second, or more if the node lags. It needs no lock.
func (n *Node) DatabaseSettings(db int) metadata.DatabaseConfig {
	return n.evictor.Policy().Settings(db)
}

// Outbox returns the record of the tickets that this process has issued.
func (n *Node) Outbox() *redelivery.Outbox { return n.deliveries.outbox }

// Redelivered is the number of elements that this node has returned to their keys.
func (n *Node) Redelivered() *atomic.Int64 { return &n.deliveries.returned }

// DoubtfulPops is the number of pops that this node has left in effect although their client may lack the elements.
func (n *Node) DoubtfulPops() *atomic.Int64 { return &n.deliveries.doubtful }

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
				r := &redelivery.Resolver{Shard: host, Ask: n.askForDeliveries, Returned: host.noteReturned, Doubted: host.noteDoubted}
				sh.startJob(jobDeliveries, r.Run)
			}
		})
	}
}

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
	return control.DeliveryReport{}, redelivery.ErrUnknownNode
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

// noteDoubted implements redelivery.Resolver.Doubted.
func (h resolverHost) noteDoubted(db int, key string, notes int64) {
	n := h.shard.Node
	n.deliveries.doubtful.Add(notes)
	n.log.Warn("popped elements may not have reached their clients, because a node or a connection has failed; with REDELIVER yes they would return",
		"database", db, "key", key, "pops", notes)
}
