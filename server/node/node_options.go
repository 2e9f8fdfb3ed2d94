package node

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/embedded"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Hooks adapts a node to a simulation or a test. They are all unset in production.
type Hooks struct {
	// Files is the file system of the log and the stores. If it is nil, the OS file system is used. raft.db, node.json
	// and the disk reserve are always on the OS file system.
	Files vfs.FS
	// Late, if set, is called at each Point. Tests sleep in it to inject delays.
	Late func(Point)
	// Paused, if set, makes logged commands pause at every safe point, and is called there. It may sleep. It is for simulations.
	Paused func()
	// ResolvesLookups, if set, makes overwrites defer every lookup that they can. One goroutine calls it for each poll of a shard that
	// has deferred lookups, and resolves them if it returns true. It is for simulations.
	ResolvesLookups func() bool
	// LeaseClock replaces the system's clock for lease reads. It is for simulations.
	LeaseClock func() time.Duration
	// OneOfMany indicates that the process hosts several nodes. The node then forces no garbage collections, keeps no
	// disk reserve, and reserves only 16 GB of address space per shard.
	OneOfMany bool
	// Embedded is set if the node runs inside a test of package lardertest. For a server, it implies OneOfMany.
	Embedded *embedded.Process
	// SmallFiles makes the stores use value files of a few KiB, for nearly all values. It is for simulations.
	SmallFiles bool
	// TuneMigrator, if set, changes the options of each migration's driver. It is for simulations.
	TuneMigrator func(*agent.MigratorOptions)
	// WrapBucket, if set, wraps the buckets of backup-to and follow-from. It is for simulations.
	WrapBucket func(backup.Bucket) backup.Bucket
	// FeatureLevel, if set, replaces the feature level that the node announces. It is for simulations of upgrades.
	FeatureLevel int
	// ClockError is added to the machine's clock from the start. It is for simulations.
	ClockError time.Duration
	// BootID, if set, replaces the ID of the machine's current boot. It is for simulations of power failures.
	BootID string
}

// Options holds the dependencies of a node that are not part of its configuration.
type Options struct {
	Hooks
	// Network is used to listen and to dial other nodes. If it is nil, the OS network is used.
	Network peer.Network
	// Restore restores the backup that restore-from names into the founder's data directory during a bootstrap with
	// cluster-expect. id is the node's current identity, and self its entry for the cluster metadata. Restore returns
	// the identity of the new cluster's first node, with Restoring still set. It is called with the directory locked
	// and the node's files closed. If it is nil, such a bootstrap fails.
	Restore func(ctx context.Context, c *config.Config, o Options, id datadir.Identity, self metadata.Node, log *slog.Logger) (datadir.Identity, error)
	// OpensPortsLater indicates that the node is unfit to lead until its server reports that it accepts clients.
	OpensPortsLater bool
	// OnWait, if set, is called once if the node cannot open before other nodes are upgraded. An error ends the start.
	OnWait func(reason string) error
	// Debug, if set, serves the admin API's paths under /debug/.
	Debug http.Handler
}

// lookupPolicy returns the policy of the shards while no limit is near.
func (o *Options) lookupPolicy() keyspace.LookupPolicy {
	if o.ResolvesLookups != nil {
		return keyspace.DeferAlways
	}
	return keyspace.DeferIfWorthwhile
}

// chooseLeaseClock sets Options.LeaseClock to the system's clock if lease reads are on and no other clock was given.
func (n *Node) chooseLeaseClock() (err error) {
	if !n.usesLeases() || n.options.LeaseClock != nil {
		return nil
	}
	if n.options.LeaseClock, err = process.LeaseClock(); err != nil {
		return fmt.Errorf("lease-reads or follower-leases: %w", err)
	}
	return nil
}

// Point identifies a place in the server's code at which Options.Late can inject a delay.
type Point string

const (
	PointTurn  Point = "turn"  // the end of an event loop iteration
	PointVote  Point = "vote"  // a term or a vote is about to be synced
	PointPeers Point = "peers" // a starting node, whose cluster port is open, is about to serve the clients of other nodes
)

type diskStall = process.DiskStall

// osNetwork is the real network.
var osNetwork peer.Network = new(peer.System)

// network returns the network for connections that do not go through the cluster port.
func (n *Node) network() peer.Network {
	if n.options.Network != nil {
		return n.options.Network
	}
	return osNetwork
}

// files returns the file system of the log and the stores.
func (n *Node) files() vfs.FS {
	if n.options.Files != nil {
		return n.options.Files
	}
	return vfs.Default
}

// storeFiles returns the file system of the stores and the search indexes.
func (n *Node) storeFiles() vfs.FS {
	return n.pacer.disk.Wrap(n.space.Reserve.Wrap(n.services.health.Disk.Wrap(n.files())))
}

// spillDir returns the directory for temporary files that hold data beyond maxmemory, or "" on a simulated file system.
func (n *Node) spillDir() string {
	if n.options.Files != nil {
		return ""
	}
	return n.config.Load().Dir
}
