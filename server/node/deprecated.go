package node

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/access/admin"
	"github.com/larder-db/larder/server/internal/limits/governor"
	"github.com/larder-db/larder/server/internal/storage/standby"
)

// BackupPlace returns the backup location that backup-to names, initializing it if the bucket is empty.
//
// Deprecated: Open the location with [OpenBucket] and [backup.Open].
func (n *Node) BackupPlace(ctx context.Context) (*backup.Place, error) {
	return n.services.backups.Location(ctx)
}

// PlaceOf splits a follow-from or restore-from value into the backup location and an optional cluster ID prefix.
//
// Deprecated: The server parses these directives itself.
func PlaceOf(text string) (place, clusterID string) { return standby.SplitLocation(text) }

// DirectSource returns a client for the admin API that a follow-from value names, or nil if it names a backup location.
//
// Deprecated: Create a [cluster.AdminClient].
func DirectSource(from string, network peer.Network) *cluster.AdminClient {
	api, _ := standby.DirectSource(from, config.TLS{}, network) // without TLS files, it cannot fail
	return api
}

// LeastHeap is the minimum size of the Go heap, in bytes.
//
// Deprecated: The server sizes its heap itself.
const LeastHeap = governor.MinHeap

// FloorPart sets the floor of Shares: a shard gets at least 1/FloorPart of an equal share.
//
// Deprecated: The node divides its memory itself.
const FloorPart = governor.ShareFloorDivisor

// Budgets returns the initial split of maxmemory between the fronts and the block cache, in bytes.
//
// Deprecated: Read [ShardFigures.Budget] and [Node.CacheSize].
func Budgets(maxmemory, machine int64) (front, cache int64) {
	return governor.Budgets(maxmemory, machine)
}

// HeapLimit returns the memory limit for the Go runtime in bytes, or 0 for no limit.
//
// Deprecated: Use HeapLimit of package server.
func HeapLimit(maxmemory, machine int64) int64 { return governor.HeapLimit(maxmemory, machine) }

// Shares divides a budget among shards, given the bytes that each one uses. used must not be empty.
//
// Deprecated: Read [ShardFigures.Budget].
func Shares(budget int64, used []int64) []int64 { return governor.Shares(budget, used) }

// LimitVisitors limits the connections of an HTTP server. It must be called before the server starts serving.
//
// Deprecated: The server limits its HTTP ports itself.
func LimitVisitors(api *http.Server, limit int) { admin.LimitConnections(api, limit) }

type disk struct {
	// Full is set while writes are refused because the bound is reached.
	//
	// Deprecated: Use [Node.DiskFull].
	Full atomic.Bool
}
