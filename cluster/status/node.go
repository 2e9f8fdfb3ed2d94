package status

import (
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/condition"
)

// ReplicaStatus is a node's report on one of its replicas.
type ReplicaStatus struct {
	Group     uint32            `json:"group"`
	State     string            `json:"state"`
	Term      uint64            `json:"term"`
	Leader    metadata.NodeID   `json:"leader,omitempty"` // as known to this replica
	Serves    bool              `json:"serves"`           // the replica leads, and has applied all entries of earlier terms
	LastIndex uint64            `json:"last_index"`
	Committed uint64            `json:"committed"`
	Applied   uint64            `json:"applied"`
	Durable   uint64            `json:"durable"`
	LogBytes  int64             `json:"log_bytes"`
	Behind    bool              `json:"behind,omitempty"`   // the replica has not yet applied recently committed entries
	Doubtful  bool              `json:"doubtful,omitempty"` // it may have lost entries, so its vote counts only if all agree
	Members   []MemberInfo      `json:"members"`
	Condition string            `json:"condition,omitempty"` // a condition.Set
	Stuck     []metadata.NodeID `json:"stuck,omitempty"`     // followers that acknowledge no entries, if the replica leads
	Lagging   []metadata.NodeID `json:"lagging,omitempty"`   // followers that lack too many entries or bytes, likewise
	OneDisk   bool              `json:"one_disk,omitempty"`  // see GroupReport.OneDisk

	Damage        string `json:"damage,omitempty"`         // the error by which damage was found, until it is repaired
	RepairFailure string `json:"repair_failure,omitempty"` // why the latest attempt to repair it failed
	Repairs       int64  `json:"repairs,omitempty"`

	Copy *Estimate `json:"copy,omitempty"` // of the snapshot or the repaired store that it is receiving
}

// Conditions returns the condition that the replica has reported.
func (s *ReplicaStatus) Conditions() condition.Set {
	isCopying := s.Copy != nil && s.Damage == "" // 0.14.0 raises no flag for that
	return condition.Parse(s.Condition) | condition.Behind.When(s.Behind) | condition.Suspect.When(s.Doubtful) |
		condition.Repairing.When(s.Damage != "") | condition.Copying.When(isCopying)
}

// MemberInfo is one member of a group's Raft configuration.
type MemberInfo struct {
	Node  metadata.NodeID `json:"node"`
	Votes bool            `json:"votes"`
}

// NodeStatus is a node's report on itself.
type NodeStatus struct {
	Node     metadata.NodeID         `json:"node"`
	Version  uint64                  `json:"version"` // of the node's copy of the metadata
	Replicas []ReplicaStatus         `json:"replicas"`
	Drives   map[uint64]Drive        `json:"drives,omitempty"`    // migrations out of the shards that it leads, by ID
	Logs     []ArchivedLog           `json:"logs,omitempty"`      // archiving status of the shards that it leads
	Standby  []metadata.StandbyShard `json:"standby,omitempty"`   // standby status of the shards that it leads
	OneShard bool                    `json:"one_shard,omitempty"` // the node has cluster-enabled no
	Machine  string                  `json:"machine,omitempty"`
	Scrub    *ScrubStatus            `json:"scrub,omitempty"`
	Clock    *ClockStatus            `json:"clock,omitempty"`

	Directives []metadata.Directive `json:"directives,omitempty"`
	Recoveries map[uint32]string    `json:"recoveries,omitempty"` // see Recoveries.Troubles
}

// Drive is the status of a migration on the node that leads its source.
type Drive struct {
	// a driver is running
	Driven  bool   `json:"driven,omitempty"`
	Sent    int64  `json:"sent,omitempty"`    // bytes of records sent in this attempt
	Trouble string `json:"trouble,omitempty"` // why the driver is waiting, or why the last attempt failed
}

// Each node verifies its own files, and each shard's leader compares the replicas' digests (server/node/scrub.go).

// ScrubStatus is the status of a node's scrubbing.
type ScrubStatus struct {
	Running      bool   `json:"running,omitempty" doc:"The node is verifying its files, or comparing the replicas of a shard that it leads"`
	Requested    bool   `json:"requested,omitempty" doc:"A requested scrub has not ended yet"`
	Verified     int64  `json:"verified,omitempty" doc:"End of the last complete verification of the node's files, in Unix milliseconds"`
	Compared     int64  `json:"compared,omitempty" doc:"End of the oldest of the last complete comparisons of the node's replicated shards, in Unix milliseconds"`
	Late         bool   `json:"late,omitempty" doc:"No verification has been completed for three times scrub-interval"`
	DamagedFiles int64  `json:"damaged_files,omitempty" doc:"Damaged files that the last or current verification has found"`
	Mismatches   int64  `json:"mismatches,omitempty" doc:"Ranges of keys in which the replicas of the node's shards differed, in the last or current comparison"`
	Problem      string `json:"problem,omitempty" doc:"The latest finding or failure"`

	UnverifiedFiles int64 `json:"unverified_files,omitempty" doc:"Files that the last or current verification has skipped, because of an error that does not indicate damage"`

	UncomparedShards int64 `json:"uncompared_shards,omitempty" doc:"Replicated shards that the node leads, and that have not been compared since a scrub was last requested"`
}
