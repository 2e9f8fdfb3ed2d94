package cluster

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// Planner makes the changes that need no operator, on the leader of the meta group, after every change of the document and from time
// to time. It decides which nodes are gone, which vote in the meta group, where replicas are to be, and which should lead.
//
// All nodes are to have about as many replicas (see balance); of pinned shards only those replicas move whose node is leaving or
// gone. A replica is never given up before there is a node for its successor. So of three nodes, one that is
// gone keeps its place in the shards until a fourth comes.
type Planner struct {
	// ReplaceAfter is how long a node may be silent before it is gone; 0: forever.
	ReplaceAfter time.Duration
	// Seen is within what time a node has been heard of that is given a replica.
	Seen time.Duration
	// MaxMoves is in how many shards' moves a node takes part at the same time, as the leader that sends or as the node that receives. As many
	// shards move in the whole cluster, or one for each node if that is more.
	MaxMoves int
}

// EnsureDefaults fills in what was left out.
func (p *Planner) EnsureDefaults() {
	if p.Seen == 0 {
		p.Seen = 5 * time.Second
	}
	if p.ReplaceAfter > 0 {
		p.Seen = min(p.Seen, p.ReplaceAfter) // or a node would be gone and back at the same time
	}
	if p.MaxMoves == 0 {
		p.MaxMoves = 8
	}
}

// Silence is how long each node has not been heard of. Nodes that it does not have are taken to be well.
type Silence map[NodeID]time.Duration

// Plan returns the document as it should be. now is in Unix milliseconds. It is a pure function, and what it returns it
// leaves as it is when asked again, unless moves were held back.
func (p *Planner) Plan(d Document, silence Silence, now int64) (Document, error) {
	w := planning{Planner: p, d: d.Clone(), silence: silence, now: now}
	w.nodes()
	w.upNodes, w.byID = map[NodeID]bool{}, make(map[NodeID]*Node, len(w.d.Nodes))
	for i := range w.d.Nodes {
		w.byID[w.d.Nodes[i].ID] = &w.d.Nodes[i]
	}
	for _, n := range w.d.upNodes() {
		w.upNodes[n.ID] = true
	}
	w.ring = sync.OnceValue(func() *Ring { return NewRing(w.d.upNodes()) })
	if len(w.upNodes) == 0 {
		return w.d, nil // nodes keep what they hold
	}
	w.voters()
	w.keep()
	w.redirect()
	w.promoteReaders()
	w.shards()
	w.leaders()
	return w.d, nil
}

// planning is one run of the planner.
type planning struct {
	*Planner
	d       Document
	silence Silence
	now     int64
	byID    map[NodeID]*Node
	upNodes map[NodeID]bool
	ring    func() *Ring // of those; most runs need none
}

// nodes notes the nodes that are gone or back, and forgets those whose address another one has and that hold nothing any more.
func (w *planning) nodes() {
	for i := range w.d.Nodes {
		n := &w.d.Nodes[i]
		silent, known := w.silence[n.ID]
		switch {
		case n.State == NodeUp && w.ReplaceAfter > 0 && silent > w.ReplaceAfter:
			n.State = NodeGone
		case n.State == NodeGone && known && silent <= w.Seen && !w.d.superseded(n):
			n.State = NodeUp // a superseded node does not come back, however recently it has answered
		}
	}
	members := slices.Clone(w.d.Nodes)
	for _, n := range members {
		if n.State == NodeGone && w.d.superseded(&n) {
			if next, err := (Remove{n.ID}).Apply(w.d); err == nil {
				w.d = next
			}
		}
	}
}

// up says whether a node may have replicas.
func (w *planning) up(id NodeID) bool { return w.upNodes[id] }

// isAlive returns whether a node has answered recently.
func (w *planning) isAlive(id NodeID) bool { return w.silence[id] <= w.Seen }

// voters chooses the voters of the meta group: present voters stay, unless most are in one zone. A drained node gives up its vote even if there
// is no successor.
func (w *planning) voters() {
	var stay, gone []NodeID
	for _, id := range w.d.Voters {
		switch n := w.d.Node(id); n.State {
		case NodeUp:
			stay = append(stay, id)
		case NodeGone:
			if !w.d.superseded(n) {
				gone = append(gone, id)
			}
		}
	}
	goal, want := min(len(w.upNodes)+len(gone), MaxMetaVoters), stay
	if len(stay) < goal {
		want = w.keepReplaceable(w.ring().Fill(MetaGroup, goal, stay), gone, goal)
	}
	want = w.spreadVoters(w.shrinkForZones(want[:VotersOf(len(want))]))
	for _, id := range want {
		if !slices.Contains(w.d.Voters, id) && !w.isAlive(id) {
			return
		}
	}
	w.d.Voters = inPlaceOf(w.d.Voters, want)
}

// keepReplaceable adds current replicas that should leave to the wanted ones, until there are n, because no other node can replace them. Of those
// that are superseded nothing is left to lend to.
func (w *planning) keepReplaceable(want, have []NodeID, n int) []NodeID {
	for _, id := range have {
		if node := w.d.Node(id); len(want) < n && !slices.Contains(want, id) && node != nil && !(node.State == NodeGone && w.d.superseded(node)) {
			want = append(want, id)
		}
	}
	return want
}

// inPlaceOf returns the wanted nodes. Each that stays keeps its place, and new ones take the places of those that go.
func inPlaceOf(have, want []NodeID) []NodeID {
	var fresh, out []NodeID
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

// keep has replicas that were to be given up stay, in the place of those whose node is leaving or gone. The shard's group
// could not let them go, and without that nothing else is planned for it.
func (w *planning) keep() {
	for i := range w.d.Moves {
		m := &w.d.Moves[i]
		if m.To != "" || m.Paused || !w.up(m.From) {
			continue
		}
		s := w.d.Shard(m.Shard)
		at := slices.IndexFunc(s.Replicas, func(id NodeID) bool {
			return !w.up(id) && !slices.ContainsFunc(w.d.Moves, func(o Move) bool { return o.Shard == s.ID && o.To == id })
		})
		if at >= 0 {
			m.From, m.To, m.Canceled = s.Replicas[at], m.From, false
			s.Replicas[at] = m.To
		}
	}
}

// redirect gives moves another aim whose node is leaving or gone. That node may have the replica by now, and the vote: a
// move of its own says so until the shard's group has let it go.
func (w *planning) redirect() {
	for i := range w.d.Moves { // what is added on the way has no aim
		m := &w.d.Moves[i]
		if m.To == "" || m.Paused || w.up(m.To) || len(w.d.Moves) >= MaxMoves {
			continue
		}
		s := w.d.Shard(m.Shard)
		at := slices.Index(s.Replicas, m.To)
		stay := slices.Delete(slices.Clone(s.Replicas), at, at+1)
		if m.From != "" && w.up(m.From) && !slices.Contains(stay, m.From) {
			w.d.reverseMove(m)
			continue
		}
		leaving := func(id NodeID) bool {
			return slices.ContainsFunc(w.d.Moves, func(o Move) bool { return o.Shard == s.ID && o.From == id })
		}
		for _, id := range w.ring().Fill(s.ID, len(w.upNodes)+len(stay), stay)[len(stay):] {
			if w.isAlive(id) && !leaving(id) {
				left := Move{Shard: s.ID, From: m.To, Begun: w.now}
				m.To, s.Replicas[at] = id, id
				w.d.addMove(left)
				break
			}
		}
	}
}

// shards plans the replicas of all shards none of whose replicas move. First come those that have a replica where
// none should be, then those that have too few, then the others.
func (w *planning) shards() {
	moving, traffic := map[uint32]bool{}, traffic{nodes: map[NodeID]int{}}
	for _, m := range w.d.Moves {
		if !w.d.ShardPaused(m.Shard) {
			if !moving[m.Shard] {
				traffic.addShard(w.d.Shard(m.Shard))
			}
			traffic.nodes[m.To]++
		}
		moving[m.Shard] = true
	}
	most := max(w.MaxMoves, len(w.upNodes))
	if traffic.shards >= most {
		return
	}
	held := false // a move waits for a node: less urgent ones would take the room that it needs on its other nodes
	hasRoom := func(id NodeID) bool {
		full := traffic.nodes[id] >= w.MaxMoves
		held = held || full
		return !full
	}
	wanted := w.wantedReplicas(func(s *Shard) bool { return s.Born && !moving[s.ID] })
	for urgency := 0; urgency < 3 && !held; urgency++ {
		for i := range w.d.Shards {
			s := &w.d.Shards[i]
			if traffic.shards >= most {
				return
			}
			if !s.Born || moving[s.ID] || w.urgency(s) != urgency || !hasRoom(sender(s)) {
				continue
			}
			before := *s
			if fresh, moves := w.place(s, wanted[s.ID], hasRoom); moves {
				moving[s.ID] = true
				traffic.addShard(&before)
				for _, id := range fresh {
					traffic.nodes[id]++
				}
			}
		}
	}
}

// traffic counts the shards that move, and for each node those that it sends or receives.
type traffic struct {
	shards int
	nodes  map[NodeID]int
}

func (t *traffic) addShard(s *Shard) {
	t.shards++
	t.nodes[sender(s)]++
}

// sender is the node that a new replica gets the shard from.
func sender(s *Shard) NodeID { return cmp.Or(s.Leader, s.Replicas[0]) }

func (w *planning) urgency(s *Shard) int {
	switch {
	case slices.ContainsFunc(s.Replicas, func(id NodeID) bool { return !w.up(id) }):
		return 0
	case len(s.Replicas) < w.d.copies():
		return 1
	}
	return 2
}

// place plans one shard. It returns whether replicas move, and the nodes that get one.
func (w *planning) place(s *Shard, want []NodeID, hasRoom func(NodeID) bool) (fresh []NodeID, moves bool) {
	want = w.keepReplaceable(want, s.Replicas, min(w.d.copies(), len(s.Replicas)))
	want = inPlaceOf(s.Replicas, want)
	gone := missingFrom(s.Replicas, want)
	fresh = missingFrom(want, s.Replicas)
	if len(gone)+len(fresh) == 0 || !w.all(fresh, w.isAlive) || !w.all(fresh, hasRoom) || len(w.d.Moves)+len(gone)+len(fresh) > MaxMoves {
		return nil, false
	}
	if !s.Pinned {
		w.readersLast(want)
	}
	s.Replicas = want
	for i := range max(len(gone), len(fresh)) {
		m := Move{Shard: s.ID, Begun: w.now}
		if i < len(gone) {
			m.From = gone[i]
		}
		if i < len(fresh) {
			m.To = fresh[i]
		}
		w.d.addMove(m)
	}
	return fresh, true
}

func (w *planning) all(list []NodeID, is func(NodeID) bool) bool {
	return !slices.ContainsFunc(list, func(id NodeID) bool { return !is(id) })
}

// missingFrom is what list has and other has not.
func missingFrom(list, other []NodeID) (out []NodeID) {
	for _, id := range list {
		if !slices.Contains(other, id) {
			out = append(out, id)
		}
	}
	return out
}

// leaders spreads the preferred leaders over the nodes. As long as some node has at least two shards more than another, it looks for a
// chain of shards from the one to the other. Each shard of a chain could be led by the chain's next node, and is handed on to it. That
// ends, since each time the sum of the squares falls, and with as even a spread as the places of the replicas allow.
func (w *planning) leaders() {
	load := map[NodeID]int{}
	for _, n := range w.d.Nodes {
		load[n.ID] = 0
	}
	free := map[NodeID][]*Shard{} // shards whose leader may change, by their voters
	for i := range w.d.Shards {
		s := &w.d.Shards[i]
		load[s.Replicas[0]]++
		if s.Born && w.d.moving(s.ID) == nil && !(s.Pinned && w.up(s.Replicas[0])) {
			for _, id := range s.Replicas[:w.d.VotersIn(s)] {
				free[id] = append(free[id], s)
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
				continue // no node leads two shards less
			}
			if chain := w.chain(n.ID, load, free); chain != nil {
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

// link hands a shard on to a node.
type link struct {
	shard *Shard
	to    NodeID
}

// chain finds the shortest way to a node that leads at least two shards less; its last hand-over comes first. Of a node
// that may not lead, any other is less.
func (w *planning) chain(from NodeID, load map[NodeID]int, free map[NodeID][]*Shard) []link {
	reached := map[NodeID]link{from: {}}
	for queue := []NodeID{from}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		for _, s := range free[at] {
			if s.Replicas[0] != at {
				continue
			}
			for _, to := range s.Replicas[1:max(w.d.VotersIn(s), 1)] {
				if _, seen := reached[to]; seen || !w.mayLead(to) {
					continue
				}
				reached[to] = link{s, to}
				if load[to]+2 <= load[from] || !w.mayLead(from) && load[from] > 0 {
					var out []link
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
