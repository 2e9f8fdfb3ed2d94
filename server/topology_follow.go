package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/pubsub"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/session"
)

// startForwarding sets up the forwarding of sessions to the leader, and starts serving other
// nodes. A single node needs forwarding too: it loses leadership while its disk is full, and its sessions wait until it
// leads again.
func (srv *Server) startForwarding() error {
	m := srv.host.Node.Member
	f := session.NewForwarding(m.ID.Node, srv.host.Log)
	f.Leads = func() bool {
		r := srv.host.Node.Routing.Load()
		if r.Sharded() || srv.host.Node.Clustered {
			return slices.ContainsFunc(r.Owners, func(o node.Owner) bool { return o.Local != nil && o.Local.Group.CanRead() })
		}
		return r.Sole != nil && r.Sole.Group.CanRead()
	}
	f.Leader = func() string {
		if r := srv.host.Node.Routing.Load(); r.Sharded() {
			return r.OwnerIn(0, 0).LeaderID()
		}
		v := m.View()
		if v == nil || len(v.Metadata.Shards) == 0 {
			return ""
		}
		leader, _ := m.LeaderOf(v, v.Metadata.Shards[0].ID)
		return string(leader)
	}
	if !srv.host.Node.Clustered { // few clients need links in cluster mode
		f.Candidates = srv.otherVoters
	}
	f.Dial, f.DialLink, f.DialFirstLink = srv.dialForward, srv.dialLink, srv.dialFirstLink
	srv.host.Forwarding = f
	return srv.servePeers()
}

// otherVoters returns the other nodes that vote in any shard.
func (srv *Server) otherVoters() (nodes []string) {
	m := srv.host.Node.Member
	v := m.View()
	if v == nil {
		return nil
	}
	for i := range v.Metadata.Shards {
		s := &v.Metadata.Shards[i]
		for _, id := range s.Replicas[:v.Metadata.VotersIn(s)] {
			if string(id) != m.ID.Node && !slices.Contains(nodes, string(id)) {
				nodes = append(nodes, string(id))
			}
		}
	}
	return nodes
}

// servePeers starts the pub/sub relay, and serves search requests and forwarded sessions from other nodes.
func (srv *Server) servePeers() error {
	m := srv.host.Node.Member
	if m.Endpoint == nil {
		return nil
	}
	if srv.delayHook != nil {
		srv.delayHook(node.PointPeers)
	}
	srv.startRelay()
	srv.coordinator.Serve(m.Endpoint.Serve(peer.Service{Kind: peer.Search}))
	for _, service := range []peer.Service{peer.FirstLink, {Kind: peer.Link}} {
		if err := srv.host.ServeLinks(m.Endpoint.Serve(service)); err != nil {
			return err
		}
	}
	return srv.host.ServeForwarded(m.Endpoint.Serve(peer.Service{Kind: peer.Forward}))
}

// startRelay relays messages published on other nodes to local subscribers. Outside cluster mode, clients publish at the
// leader, so a subscription waits only for that node, unless there are several shards. The others are sources too, because
// they may be in cluster mode during a rolling restart, or be about to lead.
func (srv *Server) startRelay() {
	m := srv.host.Node.Member
	o := pubsub.RelayOptions{Dial: srv.dialForward, Counts: !srv.host.Node.Clustered, Log: srv.host.Log}
	o.CatchUp = srv.host.Node.DeliverMissedMessages
	o.Sources = func() (list []string) {
		if v := m.View(); v != nil {
			for _, n := range v.Metadata.Nodes {
				if string(n.ID) != m.ID.Node {
					list = append(list, string(n.ID))
				}
			}
		}
		return list
	}
	if !srv.host.Node.Clustered {
		o.Main, o.AwaitsAll = srv.host.Forwarding.Leader, func() bool { return srv.host.Node.Routing.Load().Sharded() }
	}
	srv.host.StartRelay(o)
}

// dialForward connects to another node for a single session.
func (srv *Server) dialForward(ctx context.Context, node string) (net.Conn, error) {
	return srv.dialService(ctx, node, peer.Service{Kind: peer.Forward})
}

// dialLink opens a shared link to another node.
func (srv *Server) dialLink(ctx context.Context, node string) (net.Conn, error) {
	return srv.dialService(ctx, node, peer.Service{Kind: peer.Link})
}

// dialFirstLink is dialLink for the first event loop.
func (srv *Server) dialFirstLink(ctx context.Context, node string) (net.Conn, error) {
	conn, err := srv.dialService(ctx, node, peer.FirstLink)
	if errors.Is(err, peer.ErrUnknownService) { // the node runs 0.14.0
		return srv.dialLink(ctx, node)
	}
	return conn, err
}

func (srv *Server) dialService(ctx context.Context, node string, service peer.Service) (net.Conn, error) {
	m := srv.host.Node.Member
	v := m.View()
	if v == nil || v.Address(metadata.NodeID(node)) == "" || m.Endpoint == nil {
		return nil, fmt.Errorf("the address of node %.40s is unknown", node)
	}
	return m.Endpoint.DialNode(ctx, v.Address(metadata.NodeID(node)), node, service)
}

// leaderPollInterval is how often the server checks whether a shard has a new leader.
const leaderPollInterval = 50 * time.Millisecond

// pollTopology polls the cluster map and notifies clients of changes until ctx is done.
func (srv *Server) pollTopology(ctx context.Context, topology node.Topology) {
	before := topology.Map()
	for range background.Every(ctx, leaderPollInterval, nil) {
		after := topology.Map()
		srv.topologyChanged(before, after)
		before = after
	}
}

// topologyChanged notifies Sentinel's clients, and sessions that are forwarded or wait for a leader, that the map has changed. It may
// be called from any goroutine.
func (srv *Server) topologyChanged(before, after *membership.ClusterMap) {
	if len(before.Shards) == 0 || len(after.Shards) == 0 {
		return
	}
	if len(before.Shards) == 1 && len(after.Shards) > 1 {
		srv.process.DropRedisReplicas()
	}
	a, b := before.Main(), after.Main()
	if to := after.Node(b.Leader); b.Led && to != nil {
		from := srv.announcedLeader.Swap(to)
		if from == nil { // no leader has been announced yet
			from = before.Node(a.Leader)
		}
		srv.leaderChanged(from, to)
	}
	if !slices.EqualFunc(before.Shards, after.Shards, func(a, b membership.ClusterShard) bool { return a.Leader == b.Leader && a.Led == b.Led }) {
		srv.host.LeadershipMoved()
	}
}

// leaderChanged notifies Sentinel's clients that the shard has another leader. It may be called from any goroutine.
func (srv *Server) leaderChanged(from, to *membership.ClusterNode) {
	if srv.host.Node.Clustered || from == nil || to == nil || from.ID == to.ID {
		return
	}
	message := func(secure bool) string {
		return fmt.Sprintf("%s %s %d %s %d", srv.host.Config.Load().Cluster.SentinelMasterName, from.Host, from.ClientPort(secure), to.Host, to.ClientPort(secure))
	}
	srv.host.Messages.PublishHere([]byte("+switch-master"), []byte(message(false)), []byte(message(true)))
	// node-redis misses +switch-master. It asks for the master again after this event, which a Sentinel sends next.
	demoted := func(secure bool) []byte {
		port := from.ClientPort(secure)
		return fmt.Appendf(nil, "slave %s %s %d @ %s %s %d", membership.HostPort(from.Host, port), from.Host, port, srv.host.Config.Load().Cluster.SentinelMasterName, to.Host, to.ClientPort(secure))
	}
	srv.host.Messages.PublishHere([]byte("+slave"), demoted(false), demoted(true))
}
