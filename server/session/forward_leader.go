package session

import (
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/node"
)

// A node without a usable replica learns of a new leader from the metadata, which may take an election of the meta group too. The
// witness that refuses a ledger for the former leader knows sooner, and names the new one.

// leaderReport is a witness's report of a later leader than this node knows.
type leaderReport struct {
	leader, former string
	term           uint64
	knownTerm      uint64 // of this node at the time; the report expires when that changes
}

// leaderReports holds the latest report for each shard. It is safe for concurrent use.
type leaderReports struct {
	mu struct {
		lock.Leaf
		byShard map[uint32]leaderReport
	}
}

// find returns the report for a shard, or the zero value.
func (x *leaderReports) find(rt *node.Routing, shard uint32) leaderReport {
	x.mu.Lock()
	r, ok := x.mu.byShard[shard]
	x.mu.Unlock()
	if !ok || r.knownTerm != knownTerm(rt, shard) {
		return leaderReport{}
	}
	return r
}

// store replaces the report for a shard, and drops those for shards that are gone.
func (x *leaderReports) store(rt *node.Routing, shard uint32, r leaderReport) {
	x.mu.Lock()
	defer x.mu.Unlock()
	kept := map[uint32]leaderReport{shard: r}
	for id, other := range x.mu.byShard {
		if id != shard && rt.OwnerByID(id) != nil {
			kept[id] = other
		}
	}
	x.mu.byShard = kept
}

// knownTerm returns the latest term of a shard that the metadata or the local replica has.
func knownTerm(rt *node.Routing, shard uint32) (term uint64) {
	if v := rt.View; v != nil && v.Shard(shard) != nil {
		term = v.Shard(shard).Term
	}
	if o := rt.OwnerByID(shard); o != nil && o.Local != nil {
		term = max(term, o.Local.Group.Term())
	}
	return term
}

// leaderOf returns the node that leads a shard, or "" if none is known or the shard is gone.
func (h *Host) leaderOf(rt *node.Routing, shard uint32) string {
	o := rt.OwnerByID(shard)
	switch reported := h.Forwarding.reports.find(rt, shard).leader; {
	case o == nil:
		return ""
	case reported != "":
		return reported
	case rt.Sharded():
		return o.LeaderID()
	}
	return h.Forwarding.Leader()
}

// noteOtherLeader handles a witness's report that it follows leader, which may be "", instead of former. It reports whether the
// witness knows at least as much as this node.
func (h *Host) noteOtherLeader(shard uint32, former, leader string, term uint64) (credible bool) {
	rt, reports := h.Node.Routing.Load(), &h.Forwarding.reports
	known := knownTerm(rt, shard)
	latest := max(known, reports.find(rt, shard).term)
	if leader != "" && term > latest {
		reports.store(rt, shard, leaderReport{leader: leader, former: former, term: term, knownTerm: known})
		h.LeadershipMoved()
	}
	return term >= latest
}
