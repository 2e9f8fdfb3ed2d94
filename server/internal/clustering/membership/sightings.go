package membership

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
)

// A node describes its process to every node that it dials. If its address is not the committed one, it has either moved, or runs on
// a copy of a member's data directory. The other node applies the first two rules of incarnation.go, and then records a sighting.
// A refused process can only ask to join there.
//
// A node dials a sighted address only if it has been without a leader of the meta group since the sighting. Otherwise that leader
// decides, since it may reach an original that this node does not.

const (
	// presenceTimeout is how long a node waits for an answer at a member's previous address, which may no longer exist.
	presenceTimeout = 500 * time.Millisecond
	// copyQuarantine is how long a process stays refused after its original has answered. It covers a restart of the original.
	copyQuarantine = 10 * time.Minute
)

// sighting is an admitted process of a member, at an address that is not committed.
type sighting struct {
	control.Presence
	dial bool // the address replaces the committed one
}

// refusedCopy is a process that has run at the same time as its original.
type refusedCopy struct {
	incarnation string
	until       time.Time
}

// sightings has at most one sighting and one refused copy per member.
type sightings struct {
	byNode atomic.Pointer[map[metadata.NodeID]sighting] // never modified in place; every Raft message reads it
	mu     struct {
		lock.Leaf // also serializes the changes of byNode
		copies    map[metadata.NodeID]refusedCopy
	}
}

// load returns the sightings, which the caller must not modify.
func (s *sightings) load() map[metadata.NodeID]sighting {
	if all := s.byNode.Load(); all != nil {
		return *all
	}
	return nil
}

// replace sets the sighting of a node to next, or deletes it if next is zero. It does nothing unless that sighting is still previous.
func (s *sightings) replace(id metadata.NodeID, previous, next sighting) (replaced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.load()[id] != previous || next == previous {
		return false
	}
	all := map[metadata.NodeID]sighting{}
	maps.Copy(all, s.load())
	all[id] = next
	if next == (sighting{}) {
		delete(all, id)
	}
	s.byNode.Store(&all)
	return true
}

// addresses returns the sighted addresses in order.
func (s *sightings) addresses() (list []string) {
	for _, one := range s.load() {
		list = append(list, one.Address)
	}
	slices.Sort(list)
	return list
}

// quarantine refuses a process for copyQuarantine.
func (s *sightings) quarantine(p control.Presence) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(s.mu.copies, func(_ metadata.NodeID, c refusedCopy) bool { return now.After(c.until) })
	if s.mu.copies == nil {
		s.mu.copies = map[metadata.NodeID]refusedCopy{}
	}
	s.mu.copies[p.Node] = refusedCopy{p.Incarnation, now.Add(copyQuarantine)}
}

func (s *sightings) isQuarantined(p control.Presence) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.mu.copies[p.Node]
	return c.incarnation == p.Incarnation && time.Now().Before(c.until)
}

// presence describes this process.
func (m *Member) presence() control.Presence {
	p := control.Presence{Node: metadata.NodeID(m.ID.Node), Address: m.At.Peer, Generation: m.generation.Load(), Incarnation: m.incarnation}
	if m.mayBeOutdated.Load() {
		p.Generation = metadata.AnyGeneration
	}
	return p
}

// presenceFormat is the form of a control.Presence in a handshake. Further fields follow it (rollback.go).
const presenceFormat = "%s %s %d %s"

// decodePresence is the inverse of encodePresence.
func decodePresence(text string) (p control.Presence, ok bool) {
	_, err := fmt.Sscanf(text, presenceFormat, &p.Node, &p.Address, &p.Generation, &p.Incarnation)
	return p, err == nil
}

// admitDialer implements peer.Options.Admit.
func (m *Member) admitDialer(presence string) bool {
	p, ok := decodePresence(presence)
	return !ok || m.admit(context.Background(), p) && m.checkGenerations(p, presence)
}

// callerKey is the context key of the control.Presence of a caller of the control API.
type callerKey struct{}

// ControlContext is the ConnContext of the control API's server.
func ControlContext(ctx context.Context, c net.Conn) context.Context {
	if p, ok := decodePresence(c.(*peer.Conn).RemotePresence()); ok {
		return context.WithValue(ctx, callerKey{}, p)
	}
	return ctx
}

// admitCaller implements control.Options.AdmitCaller.
func (m *Member) admitCaller(ctx context.Context, verify bool) bool {
	p, ok := ctx.Value(callerKey{}).(control.Presence)
	switch {
	case !ok: // it has sent no presence
		return true
	case verify:
		return m.admit(ctx, p)
	}
	committed, _ := m.recordOf(p.Node)
	return p.Address == committed || !m.sightings.isQuarantined(p)
}

// admit reports whether a process may act as the member whose identity it has. It records a sighting if that member has moved.
func (m *Member) admit(ctx context.Context, p control.Presence) bool {
	if string(p.Node) == m.ID.Node {
		return p.Incarnation == m.incarnation
	}
	committed, generation := m.memberRecordOf(p.Node)
	previous := m.sightings.load()[p.Node]
	switch {
	case committed == "": // a new or a removed node, which is in none of the groups that this node knows
		return true
	case p.Address == committed:
		m.sightings.replace(p.Node, previous, sighting{})
		return true
	case p.Address == previous.Address && p.Incarnation == previous.Incarnation:
		return true
	case p.Generation < generation && p.Generation != metadata.AnyGeneration, m.sightings.isQuarantined(p):
		return false
	}
	for _, address := range []string{committed, previous.Address} {
		if address == "" || address == p.Address {
			continue
		}
		incarnation, answers := m.incarnationAt(ctx, address, p.Node)
		switch {
		case ctx.Err() != nil: // a cancelled ping proves nothing
			return false
		case !answers:
		case incarnation == p.Incarnation: // it has both addresses
			return true
		default:
			m.sightings.quarantine(p)
			return false
		}
	}
	if m.sightings.replace(p.Node, previous, sighting{p, previous.dial || !m.hasMetaLeader()}) {
		m.log.Info("a member has a new address", "node", p.Node, "addr", p.Address, "previous", committed)
	}
	return true
}

// memberRecordOf is like recordOf, but falls back to the meta group's configuration.
func (m *Member) memberRecordOf(id metadata.NodeID) (address string, generation int64) {
	address, generation = m.recordOf(id)
	if group := m.metaGroup.Load(); address == "" && group != nil {
		for _, s := range group.LoggedServers() {
			if metadata.NodeID(s.ID) == id {
				address = raftfsm.DialAddress(s.Address)
			}
		}
	}
	return address, generation
}

// incarnationAt pings an address. answers is false unless the node id responds in time.
func (m *Member) incarnationAt(ctx context.Context, address string, id metadata.NodeID) (incarnation string, answers bool) {
	ctx, cancel := context.WithTimeout(ctx, presenceTimeout)
	defer cancel()
	p, err := m.Client.Ping(ctx, address)
	return p.Incarnation, err == nil && p.Node == id
}

// hasMetaLeader reports whether this node knows a leader of the meta group.
func (m *Member) hasMetaLeader() bool {
	group := m.metaGroup.Load()
	if group == nil {
		return false
	}
	_, leader := group.Leader()
	return leader != ""
}

// reviewSighting forgets a sighting once its address is committed, or the member answers at the committed one. Otherwise it starts to
// dial the address if there is no leader.
func (m *Member) reviewSighting(ctx context.Context, s sighting) {
	committed, _ := m.memberRecordOf(s.Node)
	obsolete := committed == "" || committed == s.Address
	if !obsolete {
		_, obsolete = m.incarnationAt(ctx, committed, s.Node)
	}
	switch {
	case obsolete:
		m.sightings.replace(s.Node, s, sighting{})
	case !m.hasMetaLeader():
		m.sightings.replace(s.Node, s, sighting{s.Presence, true})
	}
}
