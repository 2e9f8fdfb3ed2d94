package node

import (
	"context"
	"log/slog"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
)

// Options are what a node may be opened with beside its configuration.
type Options struct {
	// Network is where the node listens, and dials other nodes; nil: the system's.
	Network peer.Network
	// Files has the log and the stores, below the data folder's path; nil: the system's files. Terms and votes, the node's name and
	// the reserve are always among those.
	Files vfs.FS
	// Restore restores the backup that restore-from names into the folder of a node that founds a cluster together with others. id is what
	// the node has; the result is what the new cluster's first node has, with Restoring still set. self is the node as the document is to have it.
	// The files are closed and the folder is locked. nil: no backup can be restored so.
	Restore func(ctx context.Context, c *config.Config, o Options, id Identity, self cluster.Node, log *slog.Logger) (Identity, error)
	// Late, if set, is called at each Point, and may sleep there.
	Late func(Point)
	// OneOfMany says that the process has other nodes, too. Then this one forces no garbage collections, keeps no reserve on the disk,
	// and takes 16 GB of address space for a shard.
	OneOfMany bool
	// SmallFiles makes the stores use value files of a few KiB, for nearly all values. It is for simulations.
	SmallFiles bool
}

// sizeFiles applies SmallFiles to the options of a store.
func (n *Node) sizeFiles(o store.Options) store.Options {
	if n.options.SmallFiles {
		o.MinValueSize, o.ValueFileSize = 2, 64<<10
	}
	return o
}

// Point is where a server may be held up.
type Point string

const (
	PointTurn Point = "turn" // the turn of an event loop ends
	PointVote Point = "vote" // a term or a vote is about to be synced
)

// system is the system's network.
var system peer.Network = new(peer.System)

// network is what connections go through that are none between cluster ports.
func (n *Node) network() peer.Network {
	if n.options.Network != nil {
		return n.options.Network
	}
	return system
}

// files has the log and the stores.
func (n *Node) files() vfs.FS {
	if n.options.Files != nil {
		return n.options.Files
	}
	return vfs.Default
}

// spillDir returns the directory of the temporary files for data beyond maxmemory. A simulated file system has none.
func (n *Node) spillDir() string {
	if n.options.Files != nil {
		return ""
	}
	return n.config.Load().Dir
}
