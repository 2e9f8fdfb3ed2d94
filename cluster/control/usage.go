package control

import (
	"context"

	"github.com/larder-db/larder/cluster/metadata"
)

// Usage is a node's report on its limits and the sizes of its replicas, in bytes.
type Usage struct {
	Node    metadata.NodeID `json:"node"`
	Version uint64          `json:"version"` // of the node's copy of the metadata

	MemoryLimit int64 `json:"memory_limit,omitempty"` // 0 unless all data must fit into memory
	DiskLimit   int64 `json:"disk_limit,omitempty"`   // 0 if there is none
	Log         int64 `json:"log,omitempty"`          // the part of DiskLimit that the log needs
	// MemoryHasRoom is set unless the data in memory has recently reached the watermark at which the node evicts keys.
	MemoryHasRoom bool `json:"memory_has_room,omitempty"`

	// Replicas has the replicas that are up to date, by shard.
	Replicas map[uint32]ReplicaUsage `json:"replicas"`
}

// ReplicaUsage is the size of a replica's live data, and the parts of it that are in feeds with a quota, and in jobs.
type ReplicaUsage struct {
	Memory     int64 `json:"memory,omitempty"`
	FeedMemory int64 `json:"feed_memory,omitempty"`
	Disk       int64 `json:"disk,omitempty"`
	FeedDisk   int64 `json:"feed_disk,omitempty"`
	JobMemory  int64 `json:"job_memory,omitempty"`
	JobDisk    int64 `json:"job_disk,omitempty"`
}

func (s *Server) handleUsage(context.Context, None) (Usage, error) {
	m := s.Meta()
	if m == nil || m.View() == nil {
		return Usage{}, metadata.Refuse("this node cannot report its usage")
	}
	u := s.Usage()
	u.Node, u.Version = s.Self, m.View().Metadata.Version
	return u, nil
}
