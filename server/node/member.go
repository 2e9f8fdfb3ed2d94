package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/background"
	"github.com/larder-db/larder/server/internal/datadir"
)

// Member is this node's membership in its cluster: its identity, its connections to other nodes, and its replica of the
// meta group. The cluster metadata in that group determines which shards are open here (member_replicas.go).
type Member struct {
	node             *Node
	ID               Identity
	clusterID        atomic.Pointer[string] // copy of ID.Cluster for concurrent readers
	At               addresses
	Endpoint         *peer.Endpoint // the cluster port; nil if it is closed
	control          *http.Server
	admin            *http.Server       // nil if admin-port is closed
	tlsAdmin         *http.Server       // nil without tls-admin-port
	tokenFile        *cluster.TokenFile // nil if there is none
	client           *cluster.Client
	metaShard        atomic.Pointer[Shard] // this node's replica of the meta group
	Meta             atomic.Pointer[cluster.Meta]
	agent            *cluster.Agent
	lastUnresponsive atomic.Pointer[[]cluster.NodeID] // result of the last liveness poll (member_liveness.go)
	lastMap          atomic.Pointer[cachedMap]
	probeOffset      int                                  // round-robin position of probeNodes; only watchLiveness uses it
	joinView         atomic.Pointer[cluster.View]         // metadata received when the node joined; nil if it did not join in this run
	onUsers          atomic.Pointer[func(*cluster.Users)] // the callback of FollowUsers

	documentFigures atomic.Pointer[DocumentFigures] // cached result of DocumentFigures

	Founding sync.Map           // set of IDs of shards bootstrapped here that the metadata does not list as born yet
	Stop     context.CancelFunc // stops the background goroutines
	running  sync.WaitGroup

	stopCertReload context.CancelFunc // stops the reloading of certificates

	Following sync.WaitGroup // the goroutines that open and close shards and update the routing

	lackedMetadata bool // the node started without cluster metadata
	bootstrap      bootstrapState
	migrations     migrations
	sharedSettings sharedSettings
	exports        atomic.Int32 // number of snapshots open for export
}

// Pseudo event loop IDs in the origin of entries that are not proposed by an event loop.
const (
	metaLoop      = 1<<32 - 2
	MigrationLoop = 1<<32 - 3
)

// joinRetryDelay is the delay between attempts to join a cluster.
const joinRetryDelay = 500 * time.Millisecond

// metadataTimeout is how long a starting member waits for the cluster metadata, which it needs to redirect clients,
// before it serves without. It is longer than an election takes.
const metadataTimeout = 3 * time.Second

// maxSecretFailures is the number of failed authentications with the cluster secret after which join gives up.
const maxSecretFailures = 5

// openMember bootstraps, joins or rejoins the cluster, and opens the meta group. When it returns, the shards that the
// local copy of the metadata assigns to this node are open.
func (n *Node) openMember(ctx context.Context) error {
	m := &Member{node: n}
	m.migrations.member = m
	n.Member = m
	v := n.config.Load()
	if err := MayHavePeers(v); err != nil {
		return err
	}
	known, err := m.initIdentity(v)
	if err != nil {
		return err
	}
	clusterID, isNew := m.ID.Cluster, m.ID.Cluster == "" || m.ID.Restoring != ""
	if isNew {
		clusterID = "" // a cluster that is being restored does not exist yet
	}
	m.clusterID.Store(&clusterID)
	m.At = AddressesOf(v, "")
	if isNew {
		m.At = AddressesOf(v, n.localAddress(append(joinAddresses(v), "")[0]))
		m.bootstrap.expect, m.bootstrap.mu.backs = v.Cluster.Expect, cluster.NodeID(m.ID.Backs)
	}
	m.watchSettings()
	if err := n.Certificates.Load(v); err != nil {
		return err
	}
	keeping, end := context.WithCancel(context.Background())
	m.stopCertReload = end
	m.running.Go(func() { n.Certificates.Keep(keeping, n.log) })
	if err := m.listen(v); err != nil {
		return err
	}
	if isNew {
		if err := m.bootstrapOrJoin(ctx, v); err != nil {
			return err
		}
	}
	if err := background.LogIfSlow(n.log, "loading the cluster metadata", func() error { return m.openMeta(ctx, v) }); err != nil {
		return err
	}
	m.lackedMetadata = m.View() == nil
	if err := n.standby.GuardFollowFrom(); err != nil {
		return err
	}
	if err := background.LogIfSlow(n.log, "opening the shards and replaying their logs", func() error { return m.openInitialReplicas(ctx) }); err != nil {
		return err
	}
	if known && !isNew {
		m.warnIfAlone()
	}
	return m.start(known)
}

// bootstrapOrJoin makes a new node a cluster member. The node either becomes the founder under cluster-expect,
// restoring a backup first if one is configured, or joins.
func (m *Member) bootstrapOrJoin(ctx context.Context, v *config.Values) (err error) {
	founds := m.ID.Restoring != ""
	if v.Cluster.Expect > 0 && !founds {
		if founds, err = m.electFounder(ctx, v); err != nil {
			return err
		}
	}
	if founds && v.Backup.Founding() != "" {
		if founds, err = m.bootstrapFromBackup(ctx, v); err != nil || founds {
			return err
		}
	}
	if founds {
		return m.createClusterIdentity(v)
	}
	return m.join(ctx, v)
}

// initIdentity loads this node's identity or generates a new one, and checks it against the configuration. A new node
// without cluster-join also gets a new cluster ID. known reports whether the identity existed before.
func (m *Member) initIdentity(v *config.Values) (known bool, err error) {
	if m.ID, known, err = LoadIdentity(v.Dir); err != nil {
		return known, err
	}
	joins := v.Cluster.Join != ""
	switch {
	case m.ID.Recovering:
		return known, errors.New("the recovery of this node was interrupted: run larder cluster recover again")
	case m.ID.Restoring != "" && RestoresForAll(v):
		return known, nil
	case m.ID.Restoring != "":
		return known, fmt.Errorf("a restore of backup %s was interrupted: run larder restore again, or remove the data directory", m.ID.Restoring)
	case known && m.ID.Cluster == "" && !joins:
		return known, errors.New("this node has not finished joining a cluster: set cluster-join again, or remove the data directory")
	case known:
		if damage, err := m.ID.Scrub(v.Dir); err != nil {
			m.node.log.Warn("the node's identity may exist only once", "error", err)
		} else if damage != nil {
			m.node.log.Info("renewed the files of the node's identity", "reason", damage)
		}
		if joins && m.ID.Cluster != "" {
			m.node.log.Info("cluster-join has no effect: this node is already a cluster member", "cluster", m.ID.Cluster)
		}
		return known, nil
	}
	if !joins && v.Cluster.Expect > 0 {
		return known, errors.New("cluster-expect needs cluster-join: the addresses of the nodes that bootstrap the cluster together")
	}
	if (!joins || v.Cluster.Expect > 0) && v.Cluster.Shards > 1 && !v.Cluster.Enabled {
		return known, errors.New("more than one shard needs cluster-enabled yes: clients must route commands by slot")
	}
	m.ID = Identity{Node: RandomHex()}
	if !joins {
		return known, m.createClusterIdentity(v)
	}
	return known, m.ID.Save(v.Dir)
}

// createClusterIdentity generates the ID and hash seed of a new cluster, and persists this node as its founder.
func (m *Member) createClusterIdentity(v *config.Values) error {
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs = RandomHex(), rand.Uint64(), true, ""
	if err := m.ID.Save(v.Dir); err != nil {
		return err
	}
	id := m.ID.Cluster
	m.clusterID.Store(&id)
	return nil
}

// localAddress returns the local address that this machine would use to reach to, or "" if there is no route.
func (n *Node) localAddress(to string) string {
	if to == "" {
		return ""
	}
	c, err := n.network().DialContext(context.Background(), "udp", to) // sends nothing
	if err != nil {
		return ""
	}
	defer func() { _ = c.Close() }()
	return c.LocalAddr().String()
}

// listen opens the cluster port, if there is one, and serves the control API on it. It also creates the control client.
func (m *Member) listen(v *config.Values) error {
	if len(m.At.PeerBind) > 0 {
		hosts, port := splitBinds(m.At.PeerBind)
		var secure func() *tls.Config
		if v.Cluster.TLS {
			secure = m.node.Certificates.Peers
		}
		var err error
		m.Endpoint, err = peer.Listen(peer.Options{
			Bind: hosts, Port: port, Secret: v.Cluster.Secret, TLS: secure, TLSOptional: v.Cluster.TLSOptional,
			NodeID:    func() string { return m.ID.Node },
			ClusterID: func() string { return *m.clusterID.Load() },
			Logger:    m.node.log,
			Network:   m.node.options.Network,
		})
		if err != nil {
			m.Endpoint = nil
			return err
		}
	}
	m.client = cluster.NewClient(func(ctx context.Context, address string) (net.Conn, error) {
		if m.Endpoint == nil {
			return nil, errors.New("this node has no cluster port")
		}
		return m.Endpoint.Dial(ctx, address, peer.Service{Kind: peer.Control})
	})
	if m.Endpoint == nil {
		return nil
	}
	m.control = &http.Server{Handler: cluster.Control(cluster.ControlOptions{
		Self: cluster.NodeID(m.ID.Node), Meta: m.Meta.Load, Replicas: m.replicas, Log: m.localLog, Drives: m.migrationStatus, OneShard: !m.node.Clustered, Silent: m.unresponsiveFollowers, Hear: m.mergeSettings,
		Snapshots: m.openSnapshot, Markable: m.markable, Backups: m.node.backups, Standby: m.node.standby, Meet: m.handleMeet, TakeUsers: m.loadLatestUsers,
		SyncLog:  m.syncLog,
		Scrubber: m.node.scrubber,
	}), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute}
	on := m.Endpoint.Serve(peer.Service{Kind: peer.Control})
	m.running.Go(func() {
		if err := m.control.Serve(on); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			m.node.log.Error("the control API has stopped", "error", err)
		}
	})
	return nil
}

// splitBinds splits host:port addresses that share one port into their hosts and that port.
func splitBinds(list []string) (hosts []string, port int) {
	for _, a := range list {
		host, p, _ := net.SplitHostPort(a) // produced by JoinHostPort
		hosts = append(hosts, host)
		port, _ = strconv.Atoi(p)
	}
	return hosts, port
}

// self returns the entry that this node should have in the cluster metadata.
func (m *Member) self() cluster.Node {
	v := m.node.config.Load()
	peerAddress := m.At.Peer
	if peerAddress == "" {
		peerAddress = m.At.Client
	}
	admin := m.At.Admin
	return cluster.Node{
		ID: cluster.NodeID(m.ID.Node), Client: m.At.Client, Secure: m.At.secure, Peer: peerAddress, Admin: admin, Zone: v.Cluster.Zone, ReadsOnly: v.Cluster.ReadReplicaNode,
		Release: Version, FeatureLevel: engine.FeatureLevel, State: cluster.NodeUp,
	}
}

// join tries the addresses in cluster-join in turn until the cluster admits this node, refuses it, or ctx ends. On
// success it saves the cluster's ID, seed and addresses in node.json.
func (m *Member) join(ctx context.Context, v *config.Values) error {
	if m.Endpoint == nil {
		return errors.New("a node without a cluster port cannot join a cluster")
	}
	lastErr, warned := "", time.Time{}
	members := joinAddresses(v)
	for secretFailures, tries := 0, 0; ; tries++ {
		member := members[tries%len(members)]
		d, err := m.joinOnce(ctx, v, member)
		if err == nil {
			m.ID.Cluster, m.ID.Seed, m.ID.Backs = d.ClusterID, d.Seed, "" // ID.Node is left alone: the endpoint reads it
			m.clusterID.Store(&d.ClusterID)
			view := cluster.NewView(&d)
			m.joinView.Store(view)
			m.ID.Members = m.peerAddresses(view)
			m.node.log.Info("joined the cluster", "cluster", d.ClusterID, "node", m.ID.Node, "nodes", len(d.Nodes))
			return m.ID.Save(v.Dir)
		}
		if errors.Is(err, peer.ErrSecret) {
			secretFailures++ // a member that is shutting down can briefly cause this error too
		}
		if errors.Is(err, cluster.ErrRefused) || errors.Is(err, peer.ErrVersion) || errors.Is(err, peer.ErrOtherCluster) || secretFailures == maxSecretFailures {
			return fmt.Errorf("cannot join the cluster of %s: %w", member, err)
		}
		if err.Error() != lastErr || time.Since(warned) > background.SlowInterval {
			lastErr, warned = err.Error(), time.Now()
			m.node.log.Warn("waiting to join the cluster", "member", member, "error", err)
		}
		select {
		case <-time.After(joinRetryDelay):
		case <-ctx.Done():
			return fmt.Errorf("cannot join the cluster of %s: %w", v.Cluster.Join, err)
		}
	}
}

// joinOnce makes one attempt to join through the member at a client address, and returns the cluster metadata.
func (m *Member) joinOnce(ctx context.Context, v *config.Values, member string) (cluster.Document, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if v.Cluster.Expect > 0 { // the members' client ports may not be open yet
		if _, address := m.meetPeers(ctx, v, false); address != "" {
			return m.client.Join(ctx, address, "", m.self())
		}
	}
	own, err := certs.AsClient(v.TLS)
	if err != nil {
		return cluster.Document{}, err
	}
	address, _, err := discoverAddresses(ctx, m.node.network(), member, own...)
	if err == nil && address == "" {
		err = errors.New("it has no cluster port: set the same cluster-secret on it as on this node")
	}
	if err != nil {
		return cluster.Document{}, err
	}
	return m.client.Join(ctx, address, "", m.self())
}

// openMeta opens this node's replica of the meta group and starts tracking the cluster metadata. On a founder's first
// start it also writes the initial metadata.
func (m *Member) openMeta(ctx context.Context, v *config.Values) error {
	var first []raft.Server
	if m.ID.Founder {
		first = []raft.Server{{ID: raft.ServerID(m.ID.Node), Address: raft.ServerAddress(m.self().Peer)}}
	}
	o := ShardOptions{ID: cluster.MetaGroup, dirName: datadir.MetaName, isMeta: true, Self: raft.ServerID(m.ID.Node), Bootstrap: first, Seed: m.Seed}
	m.attachTransport(&o)
	sh, err := m.node.OpenShard(o)
	if err != nil {
		o.closeTransport()
		return err
	}
	m.metaShard.Store(sh)
	sh.Engine.Store().AllowCompactions()
	meta, err := cluster.OpenMeta(cluster.MetaOptions{
		Self: cluster.NodeID(m.ID.Node), Group: sh.Group, Engine: sh.Engine, Client: m.client, Loop: metaLoop, Logger: m.node.log,
	})
	if err != nil {
		return err
	}
	m.Meta.Store(meta)
	sh.Engine.Keys().Observe(metadataObserver{meta})
	if m.Endpoint == nil && len(sh.Group.Stats().Servers) > 1 {
		return errNoPeers
	}
	if !sh.Group.IsSoleVoter() { // the other members supply the updates that this node has missed
		if m.joinView.Load() == nil {
			_, _ = meta.Wait(Shortly(ctx, metadataTimeout), func(*cluster.View) bool { return true }) // serve even after a timeout
		}
		return nil
	}
	if err := sh.Group.WaitReady(ctx); err != nil {
		return err
	}
	if err := meta.Refresh(); err != nil { // the view may date from the middle of the replay
		return err
	}
	if _, err := meta.Wait(Shortly(ctx, 20*time.Millisecond), func(*cluster.View) bool { return true }); err == nil {
		return nil // the metadata was in the log
	}
	if !m.ID.Founder {
		return nil // the metadata will arrive shortly
	}
	d, err := cluster.Found(m.ID.Cluster, m.ID.Seed, m.self(), v.Cluster.Shards, v.Cluster.Replicas)
	if err != nil {
		return err
	}
	if v.Cluster.ReadReplicas > 0 {
		if d, err = (cluster.SetReadReplicas{Replicas: v.Cluster.ReadReplicas}).Apply(d); err != nil {
			return fmt.Errorf("read-replicas: %w", err)
		}
	}
	if err := meta.Found(ctx, d); err != nil && !errors.Is(err, cluster.ErrRefused) {
		return fmt.Errorf("cannot bootstrap the cluster: %w", err)
	}
	_, err = meta.Wait(ctx, func(*cluster.View) bool { return true })
	return err
}

// metadataObserver implements keyspace.Observer. It notifies cluster.Meta when a key of the meta group changes.
type metadataObserver struct{ meta *cluster.Meta }

func (c metadataObserver) Touched(int, []byte)              { c.meta.Poke() }
func (c metadataObserver) Reaped(int, []byte)               {}
func (c metadataObserver) Flushing(int, keyspace.Look)      {}
func (c metadataObserver) Swapping(int, int, keyspace.Look) {}

// Seed returns the cluster's key hash seed.
func (m *Member) Seed() uint64 { return m.ID.Seed }

// Traffic returns the counters of the traffic on the cluster port.
func (m *Member) Traffic() peer.Traffic {
	if m.Endpoint == nil {
		return peer.Traffic{}
	}
	return m.Endpoint.Traffic()
}

// ResetTraffic resets the counters that Traffic returns.
func (m *Member) ResetTraffic() {
	if m.Endpoint != nil {
		m.Endpoint.ResetTraffic()
	}
}

// attachTransport sets the Raft transport and the snapshot connections in a shard's options.
func (m *Member) attachTransport(o *ShardOptions) {
	address := raft.ServerAddress(m.self().Peer)
	if m.Endpoint == nil {
		o.Transport = raftfsm.NewLoopback(address)
		return
	}
	o.Transport = raftfsm.NewNetwork(raftfsm.NetworkOptions{
		Endpoint: m.Endpoint, Group: o.ID, Address: address, Resolve: m.resolveAddress, Logger: m.node.log,
	})
	o.snapshots = raftfsm.DialSnapshots(m.Endpoint, o.ID, m.resolveAddress)
	o.incoming = m.Endpoint.Serve(peer.Service{Kind: peer.Snapshot, Group: o.ID})
}

// closeTransport undoes attachTransport for a shard that failed to open. The transport may already be closed.
func (o *ShardOptions) closeTransport() {
	if c, ok := o.Transport.(io.Closer); ok {
		_ = c.Close()
	}
	if o.incoming != nil {
		_ = o.incoming.Close()
	}
}

// resolveAddress returns a node's cluster address from the metadata, or "" if it is unknown.
func (m *Member) resolveAddress(id raft.ServerID) raft.ServerAddress {
	if v := m.View(); v != nil {
		return raft.ServerAddress(v.Address(cluster.NodeID(id)))
	}
	return ""
}

// View returns this node's copy of the cluster metadata, or nil if it has none yet.
func (m *Member) View() *cluster.View {
	if meta := m.Meta.Load(); meta != nil {
		if v := meta.View(); v != nil {
			return v
		}
	}
	return m.joinView.Load()
}

// replicas returns the Raft groups that are open here, including the meta group, by ID.
func (m *Member) replicas() map[uint32]cluster.Replica {
	list := map[uint32]cluster.Replica{}
	if system := m.metaShard.Load(); system != nil {
		list[cluster.MetaGroup] = system.Group
	}
	for _, sh := range m.node.Local() {
		list[sh.ID] = sh.Group
	}
	return list
}

// start starts the cluster agent, the admin API and the member's background goroutines. known reports whether the node
// had an identity before this start, in which case its addresses may have changed.
func (m *Member) start(known bool) (err error) {
	meta := m.Meta.Load()
	m.agent, err = cluster.StartAgent(cluster.AgentOptions{
		Self: cluster.NodeID(m.ID.Node), Meta: meta, Client: m.client, Replicas: m.replicas,
		ReplaceAfter: func() time.Duration { return m.node.config.Load().Cluster.ReplaceAfter },
		Clock:        time.Now, Logger: m.node.log,
	})
	if err != nil {
		return err
	}
	if err := m.openAdmin(); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	m.Stop = stop
	m.Following.Go(func() { m.reconcileReplicas(ctx) })
	m.Following.Go(func() { m.watchRouting(ctx) })
	if m.Endpoint != nil {
		m.running.Go(func() { m.watchForRemoval(ctx) })
		m.running.Go(func() { m.watchLiveness(ctx) })
	}
	m.running.Go(func() { m.driveMigrations(ctx) })
	m.running.Go(func() { m.node.backups.ScheduleBackups(ctx) })
	m.running.Go(func() { m.node.backups.CreateRestorePoints(ctx) })
	m.running.Go(func() { m.node.standby.Coordinate(ctx) })
	m.running.Go(func() { m.node.standby.WatchMetadata(ctx) })
	if m.lackedMetadata {
		m.running.Go(func() {
			if err := m.node.standby.CheckFollowFromLater(ctx); err != nil {
				m.node.Fatal(err)
			}
		})
	}
	if known {
		m.running.Go(func() { m.announce(ctx) })
	}
	return nil
}

// warnIfAlone warns if the configuration names other nodes but the data directory belongs to a single-node cluster.
// This happens when a server is started before it is configured, as package managers do.
func (m *Member) warnIfAlone() {
	v, view := m.node.config.Load(), m.View()
	if v.Cluster.Join != "" && v.Cluster.Expect != 1 && view != nil && len(view.Document.Nodes) == 1 {
		m.node.log.Warn("not joining the nodes in cluster-join: this node's data directory belongs to a separate single-node cluster. "+
			"To join them, stop the node, empty the directory (this deletes its data), and start it again", "dir", v.Dir)
	}
}

// backupSource returns the access to the cluster's shards and metadata that backups read from.
func (m *Member) backupSource() cluster.Source {
	return cluster.Source{Self: cluster.NodeID(m.ID.Node), Meta: m.Meta.Load(), Client: m.client, Replicas: m.replicas, Snapshots: m.openSnapshot, Markable: m.markable, Clock: time.Now}
}

// announce updates this node's entry in the cluster metadata if its addresses, release or other attributes have
// changed, and returns when the entry is current or ctx ends. It retries after a refusal, because the member that is
// listed with the same address may be about to announce a new one, or to be removed. It is fatal if this node has been
// removed.
func (m *Member) announce(ctx context.Context) {
	meta := m.Meta.Load()
	lastErr := ""
	for ctx.Err() == nil {
		v := meta.View()
		self := m.self()
		if v != nil {
			if there := v.Node(self.ID); there != nil {
				self.State = there.State
				if *there == self {
					return
				}
			}
			_, err := meta.Do(Shortly(ctx, 10*time.Second), cluster.Join{ClusterID: m.ID.Cluster, Node: self})
			if errors.Is(err, cluster.ErrRemoved) {
				m.exitRemoved(err)
				return
			}
			if errors.Is(err, cluster.ErrRefused) && err.Error() != lastErr {
				lastErr = err.Error()
				m.node.log.Error("the cluster refuses this node's addresses or release; retrying", "error", err)
			}
		}
		select {
		case <-time.After(joinRetryDelay):
		case <-ctx.Done():
		}
	}
}

// close stops the member's goroutines and HTTP servers. The Node closes the shards.
func (m *Member) close() {
	if m.Stop != nil {
		m.Stop()
	}
	if m.stopCertReload != nil {
		m.stopCertReload()
	}
	if m.agent != nil {
		m.agent.Close()
	}
	if meta := m.Meta.Load(); meta != nil {
		meta.Close()
	}
	for _, api := range []*http.Server{m.control, m.admin, m.tlsAdmin} {
		if api != nil {
			_ = api.Close() // only closes connections
		}
	}
	if m.tokenFile != nil {
		_ = m.tokenFile.Remove() // a leftover token is no longer valid
	}
	m.Following.Wait()
	m.running.Wait()
	if m.client != nil {
		m.client.Close()
	}
}

// closeEndpoint closes the cluster port. It is called last, after all Raft groups are closed.
func (m *Member) closeEndpoint() error {
	if m.Endpoint == nil {
		return nil
	}
	return m.Endpoint.Close()
}

// FolderOf returns the path of a shard's store directory.
func (m *Member) FolderOf(id uint32) string {
	return filepath.Join(m.node.config.Load().Dir, ShardFolder(id))
}
