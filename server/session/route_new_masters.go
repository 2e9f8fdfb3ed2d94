package session

import (
	"slices"
	"sync/atomic"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/internal/forwarding/gather"
	"github.com/larder-db/larder/server/internal/forwarding/route"
	"github.com/larder-db/larder/server/node"
)

// A client that scans or flushes all masters of an outdated list misses the slots of a new master, and gets no redirection that
// would correct the list. A node that has lost slots to a new master therefore refuses one such command of each older connection,
// if the client's library then lists the masters again and repeats the command. Other libraries would only report the error.

// mastersChanged is the error for that command.
const mastersChanged = "CLUSTERDOWN slots of this node have moved to a new master: get the list of masters again, and retry"

// handovers counts how often slots of this node have moved to a node that was not a master. It is safe for concurrent use.
type handovers struct {
	count atomic.Uint64
	mu    struct {
		lock.Leaf
		last *node.ClusterMap // nil before the first observation
	}
}

// observe compares the current map with the previous one, and returns the count.
func (x *handovers) observe(m *node.ClusterMap) uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if last := x.mu.last; last != nil && last != m && hasLostSlotsToNewMaster(last, m) {
		x.count.Add(1)
	}
	x.mu.last = m
	return x.count.Load()
}

func hasLostSlotsToNewMaster(before, after *node.ClusterMap) bool {
	wasMaster := map[string]bool{}
	var ownSlots []cluster.Range
	for _, sh := range before.Shards {
		if len(sh.Slots) > 0 {
			wasMaster[sh.Leader] = true
		}
		if sh.Leader == before.Self {
			ownSlots = append(ownSlots, sh.Slots...)
		}
	}
	wasOwn := func(a cluster.Range) bool {
		return slices.ContainsFunc(ownSlots, func(b cluster.Range) bool { return a.From <= b.To && b.From <= a.To })
	}
	return slices.ContainsFunc(after.Shards, func(sh node.ClusterShard) bool {
		return !wasMaster[sh.Leader] && slices.ContainsFunc(sh.Slots, wasOwn)
	})
}

// mustReloadMasters reports whether a command for all shards of this node gets mastersChanged. It does so once for each change.
func (s *session) mustReloadMasters(c route.Call) bool {
	if c.Scope == route.Shards || !s.client.library().reloadsMasters { // a change of functions cannot be repeated
		return false
	}
	if c.Scope == route.Cursor {
		if cursor, _, _ := gather.CursorOf(c); cursor != 0 { // the iteration covers the slots with which it began
			return false
		}
	}
	known := s.knownHandovers
	s.knownHandovers = s.host.handovers.observe(s.host.Node.Member.Map())
	return s.knownHandovers != known
}
