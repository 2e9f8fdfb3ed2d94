package plan

import (
	"cmp"
	"math"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/condition"
)

// Fitness names a node's most serious obstacle to leading a group. Package condition has their order and the rules.
type Fitness string

// The values of Fitness, from best to worst.
const (
	Fit             Fitness = "fit"
	UnfitRecovering Fitness = "recovering"
	UnfitIndexing   Fitness = "indexing"
	UnfitMismatched Fitness = "mismatched"
	UnfitWrongClock Fitness = "wrong-clock"
	UnfitSlow       Fitness = "slow-disk"
	UnfitStarved    Fitness = "starved"
	UnfitBadLinks   Fitness = "bad-links"
	UnfitFailed     Fitness = "failed" // as judged by another node
	UnfitStarting   Fitness = "starting"
	UnfitDamaged    Fitness = "damaged" // as a leader judges itself; a damaged follower rejects the transfer
	UnfitStalled    Fitness = "stalled-disk"
	UnfitStopping   Fitness = "stopping"
)

// FitnessOf returns the Fitness of a node in the given condition.
func FitnessOf(c condition.Set) Fitness { return cmp.Or(Fitness(c.Fitness().String()), Fit) }

// Condition returns the flag that f names. A value from a later release counts as UnfitFailed.
func (f Fitness) Condition() condition.Set {
	return cmp.Or(condition.Parse(string(f)).Fitness(), condition.Failed.When(f != Fit))
}

// Compare returns a negative number if f is better than other, and a positive one if it is worse.
func (f Fitness) Compare(other Fitness) int { return f.Condition().CompareFitness(other.Condition()) }

// Worse returns the worse of f and other.
func (f Fitness) Worse(other Fitness) Fitness {
	if f.Compare(other) < 0 {
		return other
	}
	return f
}

// Describe returns the predicate of a sentence about the node.
func (f Fitness) Describe() string { return f.Condition().Describe() }

// MayReplace reports whether a node of fitness f may take over from a leader. optional is true for a transfer that only
// serves balance.
func (f Fitness) MayReplace(leader Fitness, optional bool) bool {
	return f.Condition().MayReplace(leader.Condition(), optional)
}

// Health is a node's report on its disk, its links and its fitness to lead. A node gives it without waiting for its disk.
type Health struct {
	Disk    string  `json:"disk" enum:"healthy,slow,stalled" doc:"Slow means much slower than the disks of the other voters"`
	Fitness Fitness `json:"fitness" doc:"fit, or why the node should not lead: recovering, indexing, mismatched, wrong-clock, slow-disk, starved, bad-links, starting, stalled-disk or stopping"`
	Latency int64   `json:"latency_usec" doc:"Recent latency of log appends or of reads, whichever is higher"`
	Peak    int64   `json:"peak_usec" doc:"Highest latency of the last two seconds, including operations in flight"`

	Resigned *Resignation `json:"resigned,omitempty" doc:"Present if the node has recently given up leadership because of its disk"`

	Starved bool        `json:"starved,omitempty" doc:"The process has recently been waiting for a CPU for a fifth of its time"`
	Paused  int64       `json:"paused_usec,omitempty" doc:"Time since its start in which the process did not run"`
	Links   *LinkReport `json:"links,omitempty" doc:"The links to the other nodes"`

	Applied *ApplyProgress `json:"applied,omitempty" doc:"Present if the report is for one shard of which the node has a replica"`
}

// ApplyProgress describes how far a replica has applied its log.
type ApplyProgress struct {
	Index  uint64 `json:"index" doc:"The last entry that has been applied"`
	Active bool   `json:"active" doc:"The replica is applying further entries"`
}

// Resignation describes when and why a node gave up leadership because of its disk or its links.
type Resignation struct {
	Age     int64 `json:"age_usec"`
	Latency int64 `json:"latency_usec"`
	Futile  int   `json:"futile" doc:"Number of earlier transfers in a row after which the new leader was slow too"`
}

// AllGroups stands for all of a node's groups in a request for its Health.
const AllGroups = math.MaxUint32

// LinkReport is a node's report on its links to the other voters of its shards, and to its leaders.
type LinkReport struct {
	Peers    []Link       `json:"peers"`
	Resigned *Resignation `json:"resigned,omitempty" doc:"Present if the node has recently given up leadership because of its links"`
}

// Link is the result of a node's probes of another node.
type Link struct {
	Node     metadata.NodeID `json:"node"`
	State    string          `json:"state" enum:"good,doubtful,slow,down" doc:"Slow means that the link loses packets, or is congested"`
	Troubles int             `json:"troubles,omitempty" doc:"Probes that were slow or have failed"`
	Running  bool            `json:"running" doc:"The other node has answered, or there is other evidence that it has been running while the link was down"`
}

// To returns the link to a node, or nil if it is not probed. r may be nil.
func (r *LinkReport) To(id metadata.NodeID) *Link {
	if r == nil {
		return nil
	}
	return metadata.Find(r.Peers, func(l *Link) bool { return l.Node == id })
}
