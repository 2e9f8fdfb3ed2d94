// Package datadir manages the files of a node's data directory: their names, the node's identity, and the order in which
// they are created, set aside, repaired and deleted, so that a crash at any point leaves a directory that can be opened.
// It needs nothing of a running node.
//
//	dir/LOCK         locked while the process runs
//	dir/log/         the log of all shards
//	dir/raft.db      terms and votes of all shards
//	dir/node.json    the identity of this node; node.json-copy has it too
//	dir/node.json-…  its last address, its generation, its records of its peers, and a birth time (address.go, member.go, original.go)
//	dir/node.json-tickets  which replies to pops it has sent, unless that is in memory (server/internal/forwarding/redelivery/trail_file.go)
//	dir/applied.json the configuration that the node has applied to its cluster; applied.json-copy has it too
//	dir/admin.token  gives the server's OS user access to the admin API
//	dir/reserve/     space that is released when the disk is full (server/internal/limits/diskspace/reserve_compactions.go)
//	dir/meta/        the store of the meta group
//	dir/shard-<n>/   the store of shard n, and the hints for its replay (server/node/shard_replay_hints.go)
//	dir/gone-…/      the remains of a store that is being deleted
//	dir/damaged-…/   a store or log that could not be opened, until it is repaired (damage.go)
//	dir/fenced-…/    a replica from before the recovery of its shard, until an operator deletes it (fenced.go)
package datadir

import (
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/cluster/metadata"
)

// Dir is a data directory.
type Dir struct {
	Path string
	// FS holds the log and the stores. The other files are always on the OS file system.
	FS  vfs.FS
	Log *slog.Logger
	// RetryWithReserve runs a write to raft.db, and repeats it after freeing space if the disk is full.
	RetryWithReserve func(write func() error) error
	// Offline is set if no other node can repair damage, so that nothing is set aside automatically.
	Offline bool
}

// Names in the data directory.
const (
	MetaName    = "meta"                    // the meta group's store
	ReserveName = "reserve"                 // the disk reserve
	TrailName   = IdentityFile + "-tickets" // see redelivery.Trail
	stableName  = "raft.db"
)

// Lock locks a data directory against other processes. Closing the result releases the lock.
func Lock(dir string) (io.Closer, error) {
	lock, err := vfs.Default.Lock(filepath.Join(dir, lockFile))
	if err != nil {
		return nil, fmt.Errorf("the data directory %s is in use by another server, or cannot be written: %w", dir, err)
	}
	return lock, nil
}

// lockFile is the name of the lock file in the data directory.
const lockFile = "LOCK"

const shardPrefix = "shard-"

// ShardName returns the name of a shard's store directory.
func ShardName(id uint32) string { return shardPrefix + strconv.FormatUint(uint64(id), 10) }

// GroupName returns the name of the store directory of a shard or the meta group.
func GroupName(id uint32) string {
	if id == metadata.MetaGroup {
		return MetaName
	}
	return ShardName(id)
}

// ShardIDs returns the sorted IDs of the shards that have a store directory here.
func (d Dir) ShardIDs() (ids []uint32, err error) {
	dirs, err := d.listSubdirs()
	if err != nil {
		return nil, fmt.Errorf("the data directory cannot be read: %w", err)
	}
	for _, name := range dirs {
		if number, ok := strings.CutPrefix(name, shardPrefix); ok {
			if id, err := strconv.ParseUint(number, 10, 32); err == nil && id > 0 {
				ids = append(ids, uint32(id))
			}
		}
	}
	slices.Sort(ids)
	return ids, nil
}
