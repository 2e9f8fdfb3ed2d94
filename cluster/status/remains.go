package status

import "github.com/larder-db/larder/cluster/metadata"

// NodeRemains is what a node can contribute to a recovery.
type NodeRemains struct {
	Node     metadata.NodeID           `json:"node"`
	Replicas map[uint32]ReplicaRemains `json:"replicas,omitempty"`
	// KnownFence is the highest fence that the node knows.
	KnownFence uint64 `json:"known_fence,omitempty"`
	// TokenLead is the most milliseconds by which the fencing tokens of any of its replicas are ahead of the date.
	TokenLead int64 `json:"token_lead,omitempty"`
	// Reached lists the nodes that it was asked to ping, and that have answered.
	Reached []metadata.NodeID `json:"reached,omitempty"`
	// LeftBehind lists those at whose address a member of the cluster's predecessor answers.
	LeftBehind []metadata.NodeID `json:"left_behind,omitempty"`
}

// ShardState is the last entry of a copy of a shard.
type ShardState struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Time  int64  `json:"time,omitempty" doc:"The date of the last write, in Unix milliseconds; absent if unknown"`
}

// isAfter reports whether s is more recent than other.
func (s ShardState) isAfter(other ShardState) bool {
	return s.Term > other.Term || s.Term == other.Term && s.Index > other.Index
}

// ReplicaRemains describes a replica of a shard that has no leader. Its index is 0 if it is empty.
type ReplicaRemains struct {
	ShardState
	Damaged bool `json:"damaged,omitempty"`
	Fenced  bool `json:"fenced,omitempty"` // it is closed, and takes part in no election
}

// ArchivedState is the state of a shard that a backup and the archived log lead to.
type ArchivedState struct {
	ShardState
	Cluster string `json:"cluster" doc:"This cluster, or the one that it has replaced"`
	Backup  string `json:"backup"`
	// Shortfall keeps a request for all shards from using the state.
	Shortfall string `json:"shortfall,omitempty" doc:"Why the state lacks writes that have been archived"`
}
