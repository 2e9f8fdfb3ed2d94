package session

import (
	"math"
	"slices"

	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/forwarding/dispatch"
)

// upstreams are the upstreams of a session, at most one for each shard.
type upstreams []*upstream

// to returns the upstream to a shard, or nil.
func (list upstreams) to(shard uint32) *upstream {
	for _, u := range list {
		if u.shard == shard {
			return u
		}
	}
	return nil
}

// upstreamTo returns the session's upstream to a shard, and creates it if necessary.
func (s *session) upstreamTo(shard uint32) *upstream {
	u := s.upstreams.to(shard)
	if u == nil {
		u = &upstream{session: s, shard: shard}
		u.Stream = dispatch.NewStream(streamHost{u})
		s.upstreams = append(s.upstreams, u)
		s.loop.forwarded[u] = struct{}{}
	}
	return u
}

// responsiveNodes returns the nodes that are responsive or lead a shard, beginning with this one.
func (h *Host) responsiveNodes() []string {
	nodes, m := []string{h.Forwarding.self}, h.Topology.Map()
	for _, n := range m.Nodes {
		if n.ID != nodes[0] && (!n.Down || slices.ContainsFunc(m.Shards, func(sh membership.ClusterShard) bool { return sh.Led && sh.Leader == n.ID })) {
			nodes = append(nodes, n.ID)
		}
	}
	return nodes
}

// pinnedID returns the ID for the i-th upstream that leads to a node. No shard has it, so pollUpstreams closes the upstream once
// it is idle.
func pinnedID(i int) uint32 { return math.MaxUint32 - uint32(i) }

// pin makes an upstream without calls lead to a node.
func (u *upstream) pin(node string) {
	if u.pinned != node {
		u.close()
		u.pinned = node
	}
}

// closeUpstream closes an upstream and removes it from the session. It may be called during an iteration over the upstreams.
func (s *session) closeUpstream(u *upstream) {
	if s.closed {
		u.waiveReceipts()
	}
	u.close()
	for _, c := range u.Take() { // they remain only if the client is gone
		for p := callOf(c).part; p != nil && p.split != nil; p = p.split.call.part {
			p.split.Release()
		}
	}
	delete(s.loop.forwarded, u)
	s.upstreams = slices.DeleteFunc(slices.Clone(s.upstreams), func(v *upstream) bool { return v == u })
}

// full reports whether the unanswered requests exceed maxForwardedBytes.
func (list upstreams) full() bool {
	bytes := 0
	for _, u := range list {
		bytes += u.Bytes()
	}
	return bytes > maxForwardedBytes
}

// watch reports whether a leader watches keys for the session, or has a WATCH pending.
func (list upstreams) watch() bool { return slices.ContainsFunc(list, (*upstream).watches) }

// blocked returns the upstream with a call that is blocked at the leader or waits for one, or nil.
func (list upstreams) blocked() *upstream {
	for _, u := range list {
		if u.Blocked() != nil || u.Unblockable() != nil {
			return u
		}
	}
	return nil
}
