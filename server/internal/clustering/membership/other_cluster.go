package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/startup"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// A node that is empty or on its own has two ways to learn that it belongs to another cluster. It asks the nodes in cluster-join.
// And the members of that cluster keep dialing its address, which is the only sign for a first node that has lost its disk.

const (
	// maxCallerWait limits how long an empty node listens before it creates a cluster. A later call stops it.
	maxCallerWait = time.Second
	// repeatedCallerWait is how long it listens if a call has stopped it before.
	repeatedCallerWait = 10 * time.Second
	// peersTimeout limits one round of askPeers.
	peersTimeout = 2 * time.Second
	// peersPollInterval is how often a node that serves on its own repeats that.
	peersPollInterval = 5 * time.Second
)

// callers records the calls from members of other clusters.
type callers struct {
	latest atomic.Pointer[string] // the cluster address of the latest caller
	heard  chan struct{}          // signaled after each call
}

// noteCaller implements peer.Options.Foreign. Once this node has a cluster, only a call for a Raft group shows that the other
// one counts it as a member.
func (m *Member) noteCaller(s peer.Service, presence string) {
	p, ok := decodePresence(presence)
	if !ok || m.ClusterID() != "" && s.Kind != peer.Raft {
		return
	}
	m.callers.latest.Store(&p.Address)
	background.Signal(m.callers.heard)
}

// listenForCaller waits briefly for a call from another cluster.
func (m *Member) listenForCaller(ctx context.Context, v *config.Values) (startup.Answer, error) {
	wait := min(2*v.Cluster.ElectionTimeout, maxCallerWait)
	switch {
	case m.start.facts.Called == startup.No:
		m.bootstrap.warnOnce(m.log, "the data directory is empty, and cluster-join names this node, so it waits for its cluster to call. "+
			"If all nodes are lost, restore a backup. To create an empty cluster, stop the node, and run larder cluster init")
		wait = repeatedCallerWait
	case m.start.facts.WasCalled:
		wait = max(4*v.Cluster.ElectionTimeout, repeatedCallerWait)
	case m.HasNewSecret:
		wait = 0
	}
	select {
	case <-m.callers.heard:
		m.start.detail = "the call came from " + *m.callers.latest.Load()
		return startup.Yes, nil
	case <-time.After(wait):
	case <-ctx.Done():
		return startup.Unknown, context.Cause(ctx)
	}
	if m.state.Load().WasCalled {
		m.updateState(func(s *datadir.MemberState) { s.WasCalled = false })
	}
	return startup.No, nil
}

// rememberCaller persists the address through which a node without cluster-join joins.
func (m *Member) rememberCaller(v *config.Values) error {
	caller := m.callers.latest.Load()
	if caller == nil {
		return nil // an earlier start has saved one
	}
	m.log.Warn("a cluster has a member at this address, so this empty node joins it. "+
		"To create a new cluster instead, use another cluster-secret and an empty data directory", "member", *caller)
	m.ID.Members = []string{*caller}
	return m.ID.Save(v.Dir)
}

// callerAddress returns the cluster address of the latest caller, which may be from an earlier start.
func (m *Member) callerAddress() string {
	if caller := m.callers.latest.Load(); caller != nil {
		return *caller
	}
	return m.ID.Members[0]
}

// askPeersAtStart establishes startup.Facts.Peers, after a delay if that is known already.
func (m *Member) askPeersAtStart(ctx context.Context, v *config.Values) error {
	if m.start.facts.Peers != startup.PeersUnknown {
		m.bootstrap.warnOnce(m.log, "this node has a database of its own, and waits for the nodes in cluster-join, which may have another. "+
			"To serve without them, remove cluster-join and cluster-expect")
		select {
		case <-time.After(joinRetryDelay):
		case <-ctx.Done():
			return fmt.Errorf("the nodes in cluster-join do not answer: %w", context.Cause(ctx))
		}
	}
	m.askPeers(ctx, v)
	return nil
}

// askPeers asks the nodes in cluster-join whether they have a cluster, and updates the facts.
func (m *Member) askPeers(ctx context.Context, v *config.Values) {
	ctx, cancel := context.WithTimeout(ctx, peersTimeout)
	defer cancel()
	var addresses []string
	if v.Cluster.Expect > 0 { // the client ports may not be open yet
		m.bootstrap.unanswered = nil
		addresses = m.resolveJoinAddresses(ctx, v)
	} else {
		addresses = concurrently(m.seedAddresses(ctx), func(seed string) string { return m.clusterAddressOf(ctx, seed) })
		addresses = slices.DeleteFunc(addresses, func(address string) bool { return address == "" })
	}
	type answer struct {
		newNode    string // its ID, if it has no cluster
		hasCluster bool
	}
	answers := concurrently(addresses, func(address string) answer {
		other, err := control.MeetRoute.Call(ctx, m.Client, address, m.bootstrap.greeting(m))
		if err != nil || other.Cluster != "" { // only this node itself answers with a cluster
			return answer{hasCluster: errors.Is(err, peer.ErrOtherCluster)}
		}
		return answer{newNode: string(other.Node)}
	})
	newNodes := map[string]bool{}
	for i, a := range answers {
		if a.hasCluster {
			m.start.facts.Peers, m.start.detail = startup.OtherCluster, "the other cluster answers at "+addresses[i]
			return
		}
		if a.newNode != "" {
			newNodes[a.newNode] = true
		}
	}
	switch {
	case len(newNodes) == 0:
		m.start.facts.Peers = startup.Silent
	case len(newNodes)+1 < v.Cluster.Expect:
		m.start.facts.Peers = startup.SomeNew
	default:
		m.start.facts.Peers = startup.AllNew
	}
}

// watchForOtherCluster stops a node on its own if it learns what would have kept it from starting. It returns when another node
// has joined, or ctx ends.
func (m *Member) watchForOtherCluster(ctx context.Context) {
	f := &m.start.facts
	if f.Directory != startup.Alone && f.Directory != startup.Provisional {
		return
	}
	f.Directory, f.Contents, f.Files = startup.Alone, startup.HasData, startup.NoFiles // clients may write at any time
	for {
		var poll <-chan time.Time
		if f.Joins {
			poll = time.After(peersPollInterval)
		}
		select {
		case <-m.callers.heard:
			f.Called, m.start.detail = startup.Yes, "the call came from "+*m.callers.latest.Load()
		case <-poll:
			m.askPeers(ctx, m.config.Load())
		case <-ctx.Done():
			return
		}
		if v := m.View(); m.state.Load().PeersVersion > 0 || v != nil && len(v.Metadata.Nodes) > 1 {
			return
		}
		if _, err := m.decide(); err != nil {
			m.updateState(func(s *datadir.MemberState) { s.WasCalled = f.Called == startup.Yes })
			m.node.Fatal(err)
			return
		}
	}
}
