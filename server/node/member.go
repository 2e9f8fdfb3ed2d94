package node

import (
	"cmp"
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/internal/httpserver"
	"github.com/larder-db/larder/internal/link"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/adminport"
	eventlog "github.com/larder-db/larder/server/internal/clustering/events"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/internal/clustering/shardrecovery"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/platform/process"
)

// Member is this node's membership in its cluster. To the membership.Member, it adds the node's replica of the meta
// group, the HTTP servers, and the goroutines that open and close shards as the metadata demands (member_replicas.go).
type Member struct {
	*membership.Member

	node      *Node
	control   *httpserver.Server
	links     *link.Hub // nil without a cluster port
	admin     adminport.Server
	metaShard atomic.Pointer[Shard] // this node's replica of the meta group
	agent     *agent.Agent
	recovery  *shardrecovery.Service

	Founding sync.Map           // set of IDs of shards bootstrapped here that the metadata does not list as born yet
	Stop     context.CancelFunc // stops the background goroutines
	running  sync.WaitGroup

	stopCertReload context.CancelFunc // stops the reloading of certificates, and the clock's monitor

	Following sync.WaitGroup // the goroutines that open and close shards and update the routing

	lackedMetadata bool         // the node started without cluster metadata
	exports        atomic.Int32 // number of snapshots open for export

	wakeReplicas     chan struct{} // wakes reconcileReplicas
	elected          chan struct{} // see agent.Options.Elected
	cannotMoveStores atomic.Bool   // a received store could not be put in place, so replicas ask for records
}

func newMember(n *Node) *Member {
	m := &Member{node: n, wakeReplicas: make(chan struct{}, 1), elected: make(chan struct{}, 1)}
	m.Member = membership.New(memberHost{n}, n.config, n.log, n.options.Network, Version)
	m.recovery = shardrecovery.New(recoveryHost{serviceHost{n}}, n.log)
	m.FeatureLevel = cmp.Or(n.options.FeatureLevel, m.FeatureLevel)
	m.TuneMigrator = n.options.TuneMigrator
	m.HasNewSecret = n.options.Embedded != nil
	return m
}

// openMember bootstraps, joins or rejoins the cluster, and opens the meta group. When it returns, the shards that the
// local copy of the metadata assigns to this node are open.
func (n *Node) openMember(ctx context.Context) error {
	m, v := newMember(n), n.config.Load()
	n.Member = m
	alone := raftfsm.StoredMembership(n.data.stable.Group(metadata.MetaGroup)) <= raftfsm.Alone
	if err := m.Prepare(ctx, v, alone); err != nil {
		return err
	}
	if err := n.Certificates.Load(v); err != nil {
		return err
	}
	keeping, end := context.WithCancel(context.Background())
	m.stopCertReload = end
	m.running.Go(func() { n.Certificates.Keep(keeping, n.log) })
	if err := m.Listen(v, &n.Certificates); err != nil {
		return err
	}
	n.services.events.Connect(eventlog.Peers{Self: metadata.NodeID(m.ID.Node), View: m.View, Exchange: m.exchangeEvents})
	n.openOutbox(metadata.NodeID(m.ID.Node))
	m.serveControl()
	m.serveLinks(v)
	if !alone {
		if err := m.CheckNotCopy(ctx); err != nil {
			return err
		}
	}
	if err := m.BootstrapOrJoin(ctx, v); err != nil {
		return err
	}
	n.useTrail()
	n.services.health.Mismatched = m.IsMismatched
	if n.services.health.Start(m.Client, metadata.NodeID(m.ID.Node), m.Restarted()); !n.options.OpensPortsLater {
		n.services.health.MarkServing()
	}
	if err := background.LogIfSlow(n.log, "loading the cluster metadata", func() error { return m.loadMetadataAndFences(ctx, v) }); err != nil {
		return err
	}
	if err := m.AwaitMinLevel(ctx, n.reportWait); err != nil {
		return err
	}
	m.RecordOrigin()
	m.lackedMetadata = m.View() == nil
	if err := n.services.standby.GuardFollowFrom(); err != nil {
		return err
	}
	n.services.clock.CheckBriefly(ctx) // before a shard's only voter can stamp an entry
	m.running.Go(func() { n.services.clock.Run(keeping) })
	if err := background.LogIfSlow(n.log, "opening the shards and replaying their logs", func() error { return m.openInitialReplicas(ctx) }); err != nil {
		return err
	}
	return m.start()
}

// exchangeEvents sends events to the node at an address, and returns those that the node knows.
func (m *Member) exchangeEvents(ctx context.Context, address string, own []control.Event) ([]control.Event, error) {
	return control.EventsRoute.Call(ctx, m.Client, address, own)
}

// newControlServer returns the node's control API.
func (m *Member) newControlServer() *control.Server {
	n, o := m.node, m.ControlOptions()
	o.Replicas, o.Snapshots, o.Markable, o.OneShard = m.replicas, m.openSnapshot, m.markable, !n.Clustered
	o.Archive = n.archiveShard
	o.Backups, o.Standby, o.Scrubber, o.Usage = n.services.backups, n.services.standby, n.services.scrubber, n.evictor.ReportUsage
	o.Health, o.Probed, o.Sizes = n.services.health.Report, n.services.health.NoteProbe, m.reportSizes
	o.Reach = n.services.health.Reach
	o.Recoveries = m.recovery
	o.Deliveries = n.deliveries.outbox.Answer
	o.Clocks, o.Traffic = n.services.clock, n.reportTraffic
	o.Machine, o.MergeEvents = process.Machine(), n.services.events.Merge
	return control.NewServer(o)
}

// serveControl serves the control API on the cluster port, if there is one.
func (m *Member) serveControl() {
	if m.Endpoint == nil {
		return
	}
	m.control = httpserver.New(&http.Server{
		Handler: m.newControlServer().Handler(), ConnContext: membership.ControlContext,
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute,
	}, httpserver.Unlimited)
	m.control.Start(m.Endpoint.Serve(peer.Service{Kind: peer.Control}), func(err error) {
		m.node.log.Error("the control API has stopped", "error", err)
	})
}

// serveLinks serves the links on which the followers of all groups reach their leaders, if the node has a cluster port.
func (m *Member) serveLinks(v *config.Values) {
	if m.Endpoint == nil {
		return
	}
	service := peer.Service{Kind: peer.Streams}
	m.links = link.NewHub(link.HubOptions{
		CheckInterval: v.Cluster.ElectionTimeout,
		Dial: func(ctx context.Context, node, address string) (net.Conn, error) {
			at := cmp.Or(m.resolveAddress(raft.ServerID(node)), raft.ServerAddress(address))
			return m.Endpoint.DialNode(ctx, raftfsm.DialAddress(at), node, service)
		},
	})
	m.links.Serve(m.Endpoint.Serve(service))
}

// loadMetadataAndFences calls openMetaShard, and concurrently asks other nodes for the recoveries that this one has missed.
func (m *Member) loadMetadataAndFences(ctx context.Context, v *config.Values) error {
	if err := m.recovery.Load(); err != nil {
		return err
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	if m.Endpoint != nil && m.Restarted() {
		asking.Go(func() { m.recovery.AskForFences(ctx, m.VisitMembers) })
	}
	return m.openMetaShard(ctx, v)
}

// openMetaShard opens this node's replica of the meta group, and loads the cluster metadata from it.
func (m *Member) openMetaShard(ctx context.Context, v *config.Values) error {
	var first []raft.Server
	if m.ID.Founder {
		first = []raft.Server{{ID: raft.ServerID(m.ID.Node), Address: raft.ServerAddress(m.Self().Peer)}}
	}
	o := ShardOptions{ID: metadata.MetaGroup, dirName: datadir.MetaName, isMeta: true, Self: raft.ServerID(m.ID.Node), Bootstrap: first, Seed: m.Seed}
	m.attachTransport(&o)
	sh, err := m.node.OpenShard(o)
	if err != nil {
		o.closeTransport()
		return err
	}
	sh.Engine.Store().AllowCompactions()
	return m.LoadMetadata(ctx, v, sh.Group, sh.Engine)
}

// attachTransport sets the Raft transport and the snapshot connections in a shard's options.
func (m *Member) attachTransport(o *ShardOptions) {
	address := raft.ServerAddress(m.Self().Peer)
	if m.Endpoint == nil {
		o.Transport = raftfsm.NewLoopback(address)
		return
	}
	number := metadata.LinkNumber(o.ID, o.fence)
	o.Transport = raftfsm.NewNetwork(raftfsm.NetworkOptions{
		Endpoint: m.Endpoint, Group: o.ID, Link: number, Address: address, Resolve: m.resolveAddress, Logger: m.node.log,
	})
	o.snapshots = raftfsm.DialSnapshots(m.Endpoint, number, m.resolveAddress)
	o.incoming = m.Endpoint.Serve(peer.Service{Kind: peer.Snapshot, Group: number})
	o.links = m.links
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

// resolveAddress returns a node's current cluster address, or "" if it is unknown.
func (m *Member) resolveAddress(id raft.ServerID) raft.ServerAddress {
	return raft.ServerAddress(m.PeerAddress(metadata.NodeID(id)))
}

// replicas returns the Raft groups that are open here, including the meta group, by ID.
func (m *Member) replicas() map[uint32]control.Replica {
	list := map[uint32]control.Replica{}
	if system := m.metaShard.Load(); system != nil {
		list[metadata.MetaGroup] = system.Group
	}
	v := m.View()
	for _, sh := range m.node.Local() {
		if !sh.isFenced(v) { // it is about to close, and must not act on the plans for its successor
			list[sh.ID] = sh.backupLog
		}
	}
	return list
}

// start starts the cluster agent, the admin API and the member's background goroutines.
func (m *Member) start() (err error) {
	meta := m.Meta.Load()
	m.agent, err = agent.Start(agent.Options{
		Self: metadata.NodeID(m.ID.Node), Meta: meta, Client: m.Client, Replicas: m.replicas,
		ReplaceAfter: func() time.Duration { return m.node.config.Load().Cluster.ReplaceAfter },
		Balance:      m.balancesLeaders,
		BalanceAfter: func() time.Duration { return m.node.config.Load().Cluster.AutoBalanceAfter },
		Successor:    m.node.services.health.Successor,
		Traffic:      m.node.reportTraffic,
		Sizes:        m.reportSizes, EvictForReplicas: m.evictsForReplicas, BackupPending: m.node.services.backups.Pending,
		Elected: m.elected, Clock: time.Now, Logger: m.node.log,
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
	m.running.Go(func() { m.Run(ctx) })
	m.running.Go(func() { m.recovery.CopyDefinitions(ctx) })
	m.running.Go(func() { m.node.services.events.Spread(ctx) })
	m.running.Go(func() { m.node.afterImport(m.node.services.backups.ScheduleBackups)(ctx) })
	m.running.Go(func() { m.node.afterImport(m.node.services.backups.CreateRestorePoints)(ctx) })
	m.running.Go(func() { m.node.services.standby.Coordinate(ctx) })
	m.running.Go(func() { m.node.services.standby.WatchMetadata(ctx) })
	if m.lackedMetadata {
		m.running.Go(func() {
			if err := m.node.services.standby.CheckFollowFromLater(ctx); err != nil {
				m.node.Fatal(err)
			}
		})
	}
	return nil
}

// reportSizes implements control.SizesFunc.
func (m *Member) reportSizes(ctx context.Context, q plan.SizesRequest) (plan.NodeSizes, error) {
	s, err := m.node.evictor.ReportSizes(ctx, q)
	if err != nil {
		return s, err
	}
	h := m.node.services.health.Report(plan.AllGroups)
	s.Node, s.Unfit = metadata.NodeID(m.ID.Node), h.Disk != "healthy" || h.Fitness == plan.UnfitStopping
	s.PlainClients, s.Refuses = !m.node.Clustered, m.node.exhaustedLimit()
	s.Combined = m.node.Combined.Groups()
	if q.DatabaseStats {
		s.Policy, s.DatabaseCounts = m.node.config.Load().MaxMemoryPolicy.String(), m.node.databaseCounts()
	}
	s.Archives = m.node.services.backups.ArchivesLogs()
	for _, id := range m.node.archiveReleasedShards(ctx, q.Archive) {
		r := s.Replicas[id]
		r.Archived = true
		s.Replicas[id] = r
	}
	return s, nil
}

func (m *Member) evictsForReplicas() bool { return m.node.config.Load().Cluster.EvictForReplicas }

func (m *Member) balancesLeaders() bool { return m.node.config.Load().Cluster.LeaderBalancing }

// NeedsNode calls agent.Agent.NeedsNode.
func (n *Node) NeedsNode() bool {
	return n.Member != nil && n.Member.agent != nil && n.Member.agent.NeedsNode()
}

// UnplacedReplicas calls agent.Agent.UnplacedReplicas.
func (n *Node) UnplacedReplicas() int {
	if n.Member == nil || n.Member.agent == nil {
		return 0
	}
	return n.Member.agent.UnplacedReplicas()
}

// openAdmin serves the admin API and the console.
func (m *Member) openAdmin() error {
	n := m.node
	m.admin = adminport.Server{
		Hooks:   adminport.Hooks{Console: &n.Console, DefaultMayCall: &n.DefaultMayCall, AdminCalled: &n.AdminCalled},
		Network: n.network(), Log: n.log, MaxConns: WebFiles - WebFiles/4, Address: m.At.Admin,
	}
	err := m.admin.Open(n.config.Load(), admin.Options{
		Source:           m.backupSource(),
		Local:            m.newControlServer(),
		Release:          Version,
		Debug:            n.options.Debug,
		RestorePoints:    n.services.backups.RestorePoints(),
		Traffic:          n.reportTraffic,
		Sizes:            m.reportSizes,
		Balance:          m.balancesLeaders,
		EvictForReplicas: m.evictsForReplicas,
		Events:           n.services.events.Collect,
	})
	if m.admin.Address != m.At.Admin {
		m.At.Admin = m.admin.Address
	}
	return err
}

// ServeTLSAdmin serves the admin API and the console on a listener for tls-admin-port, which is closed with the node.
func (n *Node) ServeTLSAdmin(on net.Listener) {
	n.Member.admin.ServeTLS(on, n.Certificates.Listening())
}

// backupSource returns the access to the cluster's shards and metadata that backups read from.
func (m *Member) backupSource() control.Source {
	return control.Source{Self: metadata.NodeID(m.ID.Node), Meta: m.Meta.Load(), Client: m.Client, Replicas: m.replicas, Snapshots: m.openSnapshot, Markable: m.markable, Clock: m.node.services.clock.Now}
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
	m.control.Close()
	m.admin.Close()
	m.Following.Wait()
	m.recovery.Wait()
	m.running.Wait()
	m.CloseClient()
}

// closeEndpoint closes the cluster port, and waits for the handlers of the HTTP servers. It is called last, after all Raft groups
// are closed, because handlers may wait for those.
func (m *Member) closeEndpoint() error {
	defer m.admin.Wait()
	defer m.control.Wait()
	if m.Endpoint == nil {
		return nil
	}
	if m.links != nil {
		m.links.Close()
	}
	return m.Endpoint.Close()
}

// FolderOf returns the path of a shard's store directory.
func (m *Member) FolderOf(id uint32) string {
	return filepath.Join(m.node.config.Load().Dir, datadir.ShardName(id))
}
