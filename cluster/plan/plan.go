package plan

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// Planner computes the metadata changes that need no operator. It runs on the meta group's leader, after every change
// and periodically. It decides which nodes are gone, which vote in the meta group, where replicas are placed, and which
// of them should lead.
//
// All nodes should have about the same load (see balancer), and none gets a replica for which it has no room (see room). In pinned shards, only replicas on draining
// or gone nodes move. A replica is never given up before there is a node to replace it, so in a cluster of three, a
// gone node stays in its shards until a fourth node joins.
type Planner struct {
	// ReplaceAfter is how long a node may be unresponsive before it is marked as gone. 0 means never.
	ReplaceAfter time.Duration
	// Seen is how recently a node must have answered to be given a replica.
	Seen time.Duration
	// MaxMoves limits the moving shards in which one node takes part at a time, as the sending leader or as the
	// receiver. It also limits the moving shards in the whole cluster, unless there are more nodes than that; then the
	// limit is one per node.
	MaxMoves int

	EvictForReplicas bool // a replica that a shard lacks may go to a node that must evict keys for it
}

// EnsureDefaults sets default values for unset fields.
func (p *Planner) EnsureDefaults() {
	if p.Seen == 0 {
		p.Seen = 5 * time.Second
	}
	if p.ReplaceAfter > 0 {
		p.Seen = min(p.Seen, p.ReplaceAfter) // otherwise a node could be gone and back at the same time
	}
	if p.MaxMoves == 0 {
		p.MaxMoves = 8
	}
}

// Silence is the time since each node last answered. Nodes that are not listed are assumed to be responsive, unless
// they are gone.
type Silence map[metadata.NodeID]time.Duration

// Plan returns the desired metadata. now is in Unix milliseconds. It is a pure function, and planning its result again
// changes nothing, unless moves were held back by MaxMoves. It assumes that all nodes have room for any shard.
func (p *Planner) Plan(d metadata.Cluster, silence Silence, now int64) (metadata.Cluster, error) {
	return p.PlanWithSizes(d, silence, nil, now), nil
}

// PlanWithSizes is Plan with the sizes of nodes and shards, which may be nil.
func (p *Planner) PlanWithSizes(d metadata.Cluster, silence Silence, sizes *SizeTable, now int64) metadata.Cluster {
	states := planning{Planner: p, d: d.Clone(), silence: silence}
	states.updateNodeStates()
	w := newPlanning(p, states.d, silence, sizes)
	w.now = now
	if len(w.upNodes) == 0 {
		return w.d // with no node up, all replicas stay in place
	}
	w.planMetaVoters()
	w.reuseSurplusReplicas()
	w.redirectMoves()
	w.promoteReaders()
	if sizes == nil || !sizes.Pending {
		w.planReplicas()
	}
	w.planLeaders()
	return w.d
}

// planning is the state of one run of the planner.
type planning struct {
	*Planner
	d       metadata.Cluster
	silence Silence
	now     int64
	byID    map[metadata.NodeID]*metadata.Node
	upNodes map[metadata.NodeID]bool
	ring    func() *metadata.Ring // ring of the up nodes; built lazily, since most runs need none

	mismatches map[metadata.NodeID]string // see Cluster.mismatches

	room        *room            // nil without sizes
	weights     map[uint32]int64 // see shardWeights; nil if all replicas count the same
	onlyRepairs bool             // no replica moves for the sake of balance or zones
}

// newPlanning starts a run that modifies d. sizes may be nil.
func newPlanning(p *Planner, d metadata.Cluster, silence Silence, sizes *SizeTable) *planning {
	w := &planning{Planner: p, d: d, silence: silence, upNodes: map[metadata.NodeID]bool{}, byID: make(map[metadata.NodeID]*metadata.Node, len(d.Nodes))}
	for i := range d.Nodes {
		n := &d.Nodes[i]
		if w.byID[n.ID] = n; n.State == metadata.NodeUp {
			w.upNodes[n.ID] = true
		}
	}
	w.ring = sync.OnceValue(func() *metadata.Ring { return metadata.NewRing(w.d.UpNodes()) })
	w.room = NewRoom(&w.d, sizes, p.EvictForReplicas)
	w.mismatches = d.Mismatches()
	w.onlyRepairs = d.Reshard != nil
	if sizes != nil && d.BalanceBytes {
		w.weights = shardWeights(&w.d, func(shard uint32) int64 { return sizes.Shards[shard].Disk })
		// Migrating slots count twice.
		w.onlyRepairs = w.onlyRepairs || slices.ContainsFunc(d.Migrations, func(m metadata.Migration) bool { return !m.Paused }) ||
			slices.ContainsFunc(d.Shards, func(s metadata.Shard) bool { _, known := sizes.Shards[s.ID]; return !known })
	}
	return w
}

// updateNodeStates marks nodes as gone or up again, and removes superseded nodes that no longer hold anything.
func (w *planning) updateNodeStates() {
	for i := range w.d.Nodes {
		n := &w.d.Nodes[i]
		silent, known := w.silence[n.ID]
		switch {
		case n.State == metadata.NodeUp && w.ReplaceAfter > 0 && silent > w.ReplaceAfter:
			n.State = metadata.NodeGone
		case n.State == metadata.NodeGone && known && silent <= w.Seen && !w.d.IsSuperseded(n) && !isOutdated(&w.d, n):
			n.State = metadata.NodeUp // a superseded node never comes back, however recently it answered
			w.d = w.d.Rebalanced()
		}
	}
	members := slices.Clone(w.d.Nodes)
	for _, n := range members {
		if n.State == metadata.NodeGone && w.d.IsSuperseded(&n) {
			if next, err := (metadata.Remove{Node: n.ID}).Apply(w.d); err == nil {
				w.d = next
			}
		}
	}
}

// isUp reports whether a node is in state NodeUp, and so may hold replicas.
func (w *planning) isUp(id metadata.NodeID) bool { return w.upNodes[id] }

// isAlive reports whether a node has answered within Seen.
func (w *planning) isAlive(id metadata.NodeID) bool { return w.silence[id] <= w.Seen }

// planMetaVoters chooses the voters of the meta group. Current voters stay, unless one zone has their majority. A
// draining node gives up its vote even if it has no successor.
func (w *planning) planMetaVoters() {
	var stay, gone []metadata.NodeID
	for _, id := range w.d.Voters {
		switch n := w.d.Node(id); n.State {
		case metadata.NodeUp:
			stay = append(stay, id)
		case metadata.NodeGone:
			if !w.d.IsSuperseded(n) {
				gone = append(gone, id)
			}
		}
	}
	goal, want := min(len(w.upNodes)+len(gone), metadata.MaxMetaVoters), stay
	if len(stay) < goal {
		want = w.padWithCurrent(w.ring().Fill(metadata.MetaGroup, goal, stay), gone, goal)
	}
	want = w.spreadVoters(w.shrinkForZones(want[:metadata.VotersOf(len(want))]))
	for _, id := range want {
		if !slices.Contains(w.d.Voters, id) && !w.isAlive(id) {
			return
		}
	}
	w.d.Voters = inPlaceOf(w.d.Voters, want)
}

// padWithCurrent appends nodes from have to want until it has n, so that replicas without a replacement are kept. It
// skips superseded nodes, whose data is lost.
func (w *planning) padWithCurrent(want, have []metadata.NodeID, n int) []metadata.NodeID {
	for _, id := range have {
		if node := w.d.Node(id); len(want) < n && !slices.Contains(want, id) && node != nil && !(node.State == metadata.NodeGone && w.d.IsSuperseded(node)) {
			want = append(want, id)
		}
	}
	return want
}

// inPlaceOf returns the nodes of want, ordered so that those in have keep their relative positions and new nodes take
// the positions of those that leave.
func inPlaceOf(have, want []metadata.NodeID) []metadata.NodeID {
	var fresh, out []metadata.NodeID
	for _, id := range want {
		if !slices.Contains(have, id) {
			fresh = append(fresh, id)
		}
	}
	for _, id := range have {
		switch {
		case slices.Contains(want, id):
			out = append(out, id)
		case len(fresh) > 0:
			out = append(out, fresh[0])
			fresh = fresh[1:]
		}
	}
	return append(out, fresh...)
}

// reuseSurplusReplicas turns the pending removal of a healthy replica into a move that replaces a replica on a draining
// or gone node. The group could not complete the removal, and nothing else is planned for a shard while it has a move.
func (w *planning) reuseSurplusReplicas() {
	for i := range w.d.Moves {
		m := &w.d.Moves[i]
		if m.To != "" || m.Paused || !w.isUp(m.From) {
			continue
		}
		s := w.d.Shard(m.Shard)
		at := slices.IndexFunc(s.Replicas, func(id metadata.NodeID) bool {
			return !w.isUp(id) && !slices.ContainsFunc(w.d.Moves, func(o metadata.Move) bool { return o.Shard == s.ID && o.To == id })
		})
		if at >= 0 {
			m.From, m.To, m.Canceled = s.Replicas[at], m.From, false
			s.Replicas[at] = m.To
		}
	}
}

// redirectMoves reverses or retargets the moves whose destination is draining or gone. The old destination may already
// have the replica and a vote, so a separate move tracks its removal from the group.
func (w *planning) redirectMoves() {
	for i := range w.d.Moves { // moves appended in the loop have no destination
		m := &w.d.Moves[i]
		if m.To == "" || m.Paused || w.isUp(m.To) || len(w.d.Moves) >= metadata.MaxMoves {
			continue
		}
		s := w.d.Shard(m.Shard)
		at := slices.Index(s.Replicas, m.To)
		stay := slices.Delete(slices.Clone(s.Replicas), at, at+1)
		if m.From != "" && w.isUp(m.From) && !slices.Contains(stay, m.From) {
			w.d.ReverseMove(m)
			continue
		}
		leaving := func(id metadata.NodeID) bool {
			return slices.ContainsFunc(w.d.Moves, func(o metadata.Move) bool { return o.Shard == s.ID && o.From == id })
		}
		for _, id := range w.ring().Fill(s.ID, len(w.upNodes)+len(stay), stay)[len(stay):] {
			if w.isAlive(id) && !leaving(id) && (w.room.Fits(id, s.ID, ForRepair) || w.room.MayEvictFor(id, s.ID)) {
				w.room.book(id, s.ID)
				left := metadata.Move{Shard: s.ID, From: m.To, Begun: w.now}
				m.To, s.Replicas[at] = id, id
				w.d.AddMove(left)
				break
			}
		}
	}
}

// planReplicas starts moves for shards that have none in progress, in the order of urgency and within the limits of
// MaxMoves.
func (w *planning) planReplicas() {
	moving, traffic := map[uint32]bool{}, moveCounts{nodes: map[metadata.NodeID]int{}}
	for _, m := range w.d.Moves {
		if !w.d.ShardPaused(m.Shard) {
			if !moving[m.Shard] {
				traffic.addShard(w.d.Shard(m.Shard))
			}
			traffic.nodes[m.To]++
		}
		moving[m.Shard] = true
	}
	for i := range w.d.Shards {
		if s := &w.d.Shards[i]; w.awaitsRetirement(s) {
			moving[s.ID] = true
		}
	}
	most := max(w.MaxMoves, len(w.upNodes))
	if traffic.shards >= most {
		return
	}
	held := false // a move waits for a busy node; less urgent moves must not take up its other nodes
	hasRoom := func(id metadata.NodeID) bool {
		full := traffic.nodes[id] >= w.MaxMoves
		held = held || full
		return !full
	}
	wanted := w.wantedReplicas(func(s *metadata.Shard) bool { return s.Born && !moving[s.ID] })
	for urgency := 0; urgency < 3 && !held; urgency++ {
		for i := range w.d.Shards {
			s := &w.d.Shards[i]
			if traffic.shards >= most {
				return
			}
			if !s.Born || moving[s.ID] || w.urgency(s) != urgency || !hasRoom(SnapshotSender(s)) {
				continue
			}
			if chosen := chosenReplicas(&w.d, s); chosen != nil {
				wanted[s.ID] = chosen
			}
			before := *s
			if fresh, moves := w.placeShard(s, wanted[s.ID], hasRoom); moves {
				moving[s.ID] = true
				traffic.addShard(&before)
				for _, id := range fresh {
					traffic.nodes[id]++
				}
			}
		}
	}
}

// moveCounts counts the shards that are moving, and for each node the shards that it sends or receives.
type moveCounts struct {
	shards int
	nodes  map[metadata.NodeID]int
}

// addShard counts a moving shard, both in the total and for the node that sends it.
func (t *moveCounts) addShard(s *metadata.Shard) {
	t.shards++
	t.nodes[SnapshotSender(s)]++
}

// SnapshotSender returns the node that would send the shard to a new replica: its leader, or else its preferred leader.
func SnapshotSender(s *metadata.Shard) metadata.NodeID { return cmp.Or(s.Leader, s.Replicas[0]) }

// urgency ranks a shard for planReplicas: 0 if it has a replica on a node that is not up, 1 if it has too few replicas,
// and otherwise 2.
func (w *planning) urgency(s *metadata.Shard) int {
	switch {
	case slices.ContainsFunc(s.Replicas, func(id metadata.NodeID) bool { return !w.isUp(id) }):
		return 0
	case len(s.Replicas) < w.d.TotalReplicas():
		return 1
	}
	return 2
}

// placeShard sets a shard's replicas to want and adds the necessary moves, provided that all receiving nodes are alive
// and have room. It returns those nodes, and whether it added moves.
func (w *planning) placeShard(s *metadata.Shard, want []metadata.NodeID, hasRoom func(metadata.NodeID) bool) (fresh []metadata.NodeID, moves bool) {
	want = w.padWithCurrent(want, s.Replicas, min(w.d.TotalReplicas(), len(s.Replicas)))
	// While a spare node is silent or lacks room, even a superseded node keeps its seat, or two of three replicas would have one vote.
	if len(want) < len(s.Replicas) && slices.ContainsFunc(w.d.Nodes, func(n metadata.Node) bool { return w.isUp(n.ID) && !slices.Contains(want, n.ID) }) {
		rest := MissingFrom(s.Replicas, want)
		want = append(want, rest[:min(len(rest), max(min(w.d.TotalReplicas(), len(s.Replicas))-len(want), 0))]...)
	}
	want = inPlaceOf(s.Replicas, want)
	gone := MissingFrom(s.Replicas, want)
	fresh = MissingFrom(want, s.Replicas)
	if len(gone)+len(fresh) == 0 || !w.all(fresh, w.isAlive) || !w.all(fresh, hasRoom) || len(w.d.Moves)+len(gone)+len(fresh) > metadata.MaxMoves {
		return nil, false
	}
	if !s.Pinned {
		w.readersLast(want)
	}
	s.Replicas = want
	for i := range max(len(gone), len(fresh)) {
		m := metadata.Move{Shard: s.ID, Begun: w.now}
		if i < len(gone) {
			m.From = gone[i]
		}
		if i < len(fresh) {
			m.To = fresh[i]
		}
		w.d.AddMove(m)
	}
	return fresh, true
}

// all reports whether every node in list satisfies is.
func (w *planning) all(list []metadata.NodeID, is func(metadata.NodeID) bool) bool {
	return !slices.ContainsFunc(list, func(id metadata.NodeID) bool { return !is(id) })
}

// MissingFrom returns the nodes of list that are not in other.
func MissingFrom(list, other []metadata.NodeID) (out []metadata.NodeID) {
	for _, id := range list {
		if !slices.Contains(other, id) {
			out = append(out, id)
		}
	}
	return out
}

// planLeaders spreads the preferred leaders over the nodes. While one node leads at least two shards more than another,
// it looks for a chain of shards between them in which each shard can be handed to the next node. This terminates
// because every chain lowers the sum of the squared loads, and the result is as even as the placement of the replicas
// allows.
func (w *planning) planLeaders() {
	load := map[metadata.NodeID]int{}
	for _, n := range w.d.Nodes {
		load[n.ID] = 0
	}
	movable := map[metadata.NodeID][]*metadata.Shard{} // shards whose preferred leader may change, by voter
	for i := range w.d.Shards {
		s := &w.d.Shards[i]
		load[s.Replicas[0]]++
		if s.Born && w.d.ActiveMove(s.ID) == nil && !(s.Pinned && w.isUp(s.Replicas[0])) {
			for _, id := range s.Replicas[:w.d.VotersIn(s)] {
				movable[id] = append(movable[id], s)
			}
		}
	}
	for {
		improved, least := false, len(w.d.Shards)
		for id := range w.upNodes {
			if w.mayLead(id) {
				least = min(least, load[id])
			}
		}
		for _, n := range w.d.Nodes {
			if w.mayLead(n.ID) && load[n.ID] < least+2 {
				continue // no node leads two shards fewer
			}
			if chain := w.findChain(n.ID, load, movable); chain != nil {
				improved = true
				for _, link := range chain {
					at := slices.Index(link.shard.Replicas, link.to)
					r := link.shard.Replicas
					r[0], r[at] = r[at], r[0]
				}
				load[n.ID]--
				load[chain[0].to]++
			}
		}
		if !improved {
			return
		}
	}
}

// handoff is one link of a chain: the leadership of a shard passes to a node.
type handoff struct {
	shard *metadata.Shard
	to    metadata.NodeID
}

// findChain returns the shortest chain of handoffs from a node to one that leads at least two shards fewer, last
// handoff first, or nil. If from may not lead at all, any eligible node qualifies.
func (w *planning) findChain(from metadata.NodeID, load map[metadata.NodeID]int, movable map[metadata.NodeID][]*metadata.Shard) []handoff {
	reached := map[metadata.NodeID]handoff{from: {}}
	for queue := []metadata.NodeID{from}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		for _, s := range movable[at] {
			if s.Replicas[0] != at {
				continue
			}
			for _, to := range s.Replicas[1:max(w.d.VotersIn(s), 1)] {
				if _, seen := reached[to]; seen || !w.mayLead(to) {
					continue
				}
				reached[to] = handoff{s, to}
				if load[to]+2 <= load[from] || !w.mayLead(from) && load[from] > 0 {
					var out []handoff
					for node := to; node != from; node = reached[node].shard.Replicas[0] {
						out = append(out, reached[node])
					}
					return out
				}
				queue = append(queue, to)
			}
		}
	}
	return nil
}

// WithoutNewlyGone returns s without the nodes that have become gone after the metadata for which s was computed.
func (s Silence) WithoutNewlyGone(before, now *metadata.Cluster) Silence {
	s = maps.Clone(s)
	for _, n := range now.Nodes {
		if n.State != metadata.NodeGone {
			continue
		}
		if earlier := before.Node(n.ID); earlier != nil && earlier.State != metadata.NodeGone {
			delete(s, n.ID)
		}
	}
	return s
}

// isOutdated reports whether the cluster's feature level has risen above that of a node while the node was gone.
func isOutdated(d *metadata.Cluster, n *metadata.Node) bool {
	oldest := d.OldestNode()
	return oldest != nil && n.FeatureLevel < oldest.FeatureLevel
}
