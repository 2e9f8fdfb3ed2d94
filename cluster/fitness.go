package cluster

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"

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
	Links   *LinkReport `json:"links,omitempty" doc:"Absent if the node runs 0.7.0 or earlier"`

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

const pathHealth = "/v1/health"

// AllGroups stands for all of a node's groups in a request for its Health.
const AllGroups = math.MaxUint32

// Health returns the report of the node id at address, with its fitness to lead a group.
func (c *Client) Health(ctx context.Context, address string, id NodeID, group uint32) (*Health, error) {
	return c.requestHealth(ctx, address, fmt.Sprintf("node=%s&group=%d", id, group), "")
}

func (c *Client) requestHealth(ctx context.Context, address, query, padding string) (*Health, error) {
	h := new(Health)
	err := c.send(ctx, http.MethodGet, address, pathHealth+"?"+query, false, []byte(padding), h)
	if err != nil {
		return nil, err
	}
	return h, nil
}

func (s *Server) handleHealth(r *http.Request) (any, error) {
	query := r.URL.Query()
	group, err := strconv.ParseUint(query.Get("group"), 10, 32)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	case query.Get("node") != string(s.Self):
		return nil, refuse("this is node %s", s.Self)
	}
	if from := query.Get("from"); from != "" {
		s.Probed(NodeID(from))
	}
	if p := parseProgress(query.Get("progress")); p.Steps > 0 {
		s.Progressed(NodeID(query.Get("from")), p)
	}
	return padHealth(r, s.Health(uint32(group)))
}

// nodeWarning returns sentences about the nodes that lack CPU time, or whose disks are not healthy, or "".
func (r *Report) nodeWarning() (text string) {
	var starved []string
	for _, n := range r.Nodes {
		if n.Health != nil && n.Health.Starved {
			starved = append(starved, "node "+r.nameOf(n.ID))
		}
	}
	if len(starved) > 0 {
		text = sentenceFor(starved, "lacks CPU time: check its CPU limit and its machine's load. ", "lack CPU time: check their CPU limits and their machines' load. ")
	}
	for _, state := range []string{"stalled", "slow"} {
		var nodes []string
		for _, n := range r.Nodes {
			if n.Health != nil && n.Health.Disk == state {
				nodes = append(nodes, "node "+r.nameOf(n.ID))
			}
		}
		if len(nodes) > 0 {
			text += sentenceFor(nodes, "has a "+state+" disk: check its volume. ", "have "+state+" disks: check their volumes. ")
		}
	}
	return text
}
