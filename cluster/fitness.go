package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
)

// Fitness is a node's most serious obstacle to leading a group.
type Fitness string

// The values of Fitness, from best to worst.
const (
	Fit             Fitness = "fit"
	UnfitRecovering Fitness = "recovering"
	UnfitIndexing   Fitness = "indexing"
	UnfitSlow       Fitness = "slow-disk"
	UnfitFailed     Fitness = "failed" // as judged by another node
	UnfitStarting   Fitness = "starting"
	UnfitDamaged    Fitness = "damaged" // as a leader judges itself; a damaged follower rejects the transfer
	UnfitStalled    Fitness = "stalled-disk"
	UnfitStopping   Fitness = "stopping"
)

type fitnessLevel struct {
	fitness     Fitness
	description string
}

var fitnessLevels = []fitnessLevel{
	{Fit, "is fit to lead"},
	{UnfitRecovering, "has been fit to lead only briefly"},
	{UnfitIndexing, "is building search indexes"},
	{UnfitSlow, "has a slow disk"},
	{UnfitFailed, "is flagged as failed, or does not answer"},
	{UnfitStarting, "does not accept clients yet"},
	{UnfitDamaged, "is damaged"},
	{UnfitStalled, "has a stalled disk"},
	{UnfitStopping, "is stopping"},
}

// rank returns the index in fitnessLevels. A value from a later release counts as UnfitFailed.
func (f Fitness) rank() int {
	if i := slices.IndexFunc(fitnessLevels, func(l fitnessLevel) bool { return l.fitness == f }); i >= 0 {
		return i
	}
	return UnfitFailed.rank()
}

// Compare returns a negative number if f is better than other, and a positive one if it is worse.
func (f Fitness) Compare(other Fitness) int { return cmp.Compare(f.rank(), other.rank()) }

// Worse returns the worse of f and other.
func (f Fitness) Worse(other Fitness) Fitness {
	if f.Compare(other) < 0 {
		return other
	}
	return f
}

// Describe returns the predicate of a sentence about the node.
func (f Fitness) Describe() string { return fitnessLevels[f.rank()].description }

// MayReplace is the rule for every leadership transfer. It reports whether a node of fitness f may take over from a leader.
// optional is true for a transfer that only serves balance, which needs a node that has been fit for some time.
//
// Any other transfer may also go to an unfit node, if the leader is worse: a stopping leader does better to hand over to a slow
// disk than to leave an election. All replicas build a new index at the same time, so that prevents no such transfer.
func (f Fitness) MayReplace(leader Fitness, optional bool) bool {
	switch {
	case optional:
		return f == Fit
	case f.Compare(UnfitStalled) >= 0:
		return false
	}
	return f.Compare(UnfitRecovering) <= 0 || f.Compare(leader) < 0 || f == UnfitIndexing && leader == UnfitIndexing
}

// Health is a node's report on its disk and its fitness to lead. A node gives it without waiting for its disk.
type Health struct {
	Disk    string  `json:"disk" enum:"healthy,slow,stalled" doc:"Slow means much slower than the disks of the other voters"`
	Fitness Fitness `json:"fitness" doc:"fit, or why the node should not lead: recovering, indexing, slow-disk, starting, stalled-disk or stopping"`
	Latency int64   `json:"latency_usec" doc:"Recent latency of log appends or of reads, whichever is higher"`
	Peak    int64   `json:"peak_usec" doc:"Highest latency of the last two seconds, including operations in flight"`

	Resigned *Resignation `json:"resigned,omitempty" doc:"Present if the node has recently given up leadership because of its disk"`
}

// Resignation describes when and why a node gave up leadership because of its disk.
type Resignation struct {
	Age     int64 `json:"age_usec"`
	Latency int64 `json:"latency_usec"`
	Futile  int   `json:"futile" doc:"Number of earlier transfers in a row after which the new leader was slow too"`
}

const pathHealth = "/v1/health"

// AllGroups stands for all of a node's groups in a request for its Health.
const AllGroups = math.MaxUint32

// Health returns the report of the node id at address, with its fitness to lead a group. For a node of 0.6.0 or earlier, it
// returns nil and no error.
func (c *Client) Health(ctx context.Context, address string, id NodeID, group uint32) (*Health, error) {
	h := new(Health)
	err := c.call(ctx, http.MethodGet, address, fmt.Sprintf("%s?node=%s&group=%d", pathHealth, id, group), false, nil, h)
	if e, ok := errors.AsType[statusError](err); ok && e.status == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return h, nil
}

func (c control) handleHealth(r *http.Request) (any, error) {
	query := r.URL.Query()
	group, err := strconv.ParseUint(query.Get("group"), 10, 32)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", errInvalid, err)
	case query.Get("node") != string(c.Self):
		return nil, refuse("this is node %s", c.Self)
	case c.Health == nil:
		return nil, refuse("this node cannot report its health")
	}
	return c.Health(uint32(group)), nil
}

// diskWarning returns sentences about the nodes whose disks are not healthy, or "".
func (r *Report) diskWarning() (text string) {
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
