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
	"slices"
	"strconv"
	"strings"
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
)

// Member is this node as part of its cluster: its identity, its connections to the others, and its replica of the meta group. That
// group's document says which shards are to be open here (replicas.go).
type Member struct {
	node        *Node
	ID          Identity
	cluster     atomic.Pointer[string] // id.Cluster, for other goroutines
	At          addresses
	Endpoint    *peer.Endpoint // nil: the node can have no others
	control     *http.Server
	admin       *http.Server
	tokenFile   *cluster.TokenFile // nil: there is none
	client      *cluster.Client
	system      atomic.Pointer[Shard] // the replica of the meta group
	Meta        atomic.Pointer[cluster.Meta]
	agent       *cluster.Agent
	silentNodes atomic.Pointer[[]cluster.NodeID] // silent nodes (hearing.go)
	lastMap     atomic.Pointer[madeMap]
	askedNodes  int                                  // how far askSome has come; only watchSilent uses it
	joined      *cluster.View                        // as the cluster said when it took this node in
	seeUsers    atomic.Pointer[func(*cluster.Users)] // of FollowUsers

	documentFigures atomic.Pointer[DocumentFigures] // of the last INFO

	Founding sync.Map // shards that this node has founded and the document does not say so yet, by number
	Stop     context.CancelFunc
	running  sync.WaitGroup

	endCertificates context.CancelFunc // their renewal

	Following sync.WaitGroup // follow, which opens and closes shards

	lackedMetadata bool // when the node started
	gathering      gathering
	migrations     migrations
	sharedSettings sharedSettings
	exports        atomic.Int32 // snapshots that are open for others
	backups        *backups
	backupStatus   atomic.Pointer[cluster.BackupStatus] // by the leader of the meta group; nil: there are no backups
}

// loops of this node that are none of the server's event loops, in the origin of entries.
const (
	metaLoop      = 1<<32 - 2
	MigrationLoop = 1<<32 - 3
)

// joinPause is how long a node waits before it asks again to be taken in.
const joinPause = 500 * time.Millisecond

// documentPatience is how long a starting member waits for the document before it takes clients, since it could not redirect them
// without. It is longer than an election takes.
const documentPatience = 3 * time.Second

// maxStrangers is after how many vain proofs of the secret it gives up.
const maxStrangers = 5

// openMember has the node join its cluster, or found one, and opens the meta group. When it returns, the shards are open that the
// document as known here assigns to this node.
func (n *Node) openMember(ctx context.Context) error {
	m := &Member{node: n}
	m.migrations.member = m
	m.backups = m.newBackups()
	n.Member = m
	v := n.config.Load()
	if err := MayHavePeers(v); err != nil {
		return err
	}
	known, err := m.identify(v)
	if err != nil {
		return err
	}
	clusterID, isNew := m.ID.Cluster, m.ID.Cluster == "" || m.ID.Restoring != ""
	if isNew {
		clusterID = "" // a cluster that is being restored is not founded yet
	}
	m.cluster.Store(&clusterID)
	m.At = AddressesOf(v, "")
	if isNew {
		m.At = AddressesOf(v, n.localAddress(append(joinAddresses(v), "")[0]))
		m.gathering.expect, m.gathering.mu.backs = v.Cluster.Expect, cluster.NodeID(m.ID.Backs)
	}
	m.watchSettings()
	if err := n.Certificates.Load(v); err != nil {
		return err
	}
	keeping, end := context.WithCancel(context.Background())
	m.endCertificates = end
	m.running.Go(func() { n.Certificates.Keep(keeping, n.log) })
	if err := m.listen(v); err != nil {
		return err
	}
	if isNew {
		if err := m.enter(ctx, v); err != nil {
			return err
		}
	}
	if err := m.openMeta(ctx, v); err != nil {
		return err
	}
	m.lackedMetadata = m.View() == nil
	if err := m.guardFollowFrom(); err != nil {
		return err
	}
	if err := m.settleFirst(ctx); err != nil {
		return err
	}
	if known && !isNew {
		m.warnIfAlone()
	}
	return m.start(known)
}

// enter has a node that is new found a cluster together with others, or join one.
func (m *Member) enter(ctx context.Context, v *config.Values) (err error) {
	founds := m.ID.Restoring != ""
	if v.Cluster.Expect > 0 && !founds {
		if founds, err = m.gather(ctx, v); err != nil {
			return err
		}
	}
	if founds && v.Backup.Founding() != "" {
		if founds, err = m.restoreForAll(ctx, v); err != nil || founds {
			return err
		}
	}
	if founds {
		return m.found(v)
	}
	return m.join(ctx, v)
}

// identify reads or draws this node's identity. known says that it was decided at an earlier start.
func (m *Member) identify(v *config.Values) (known bool, err error) {
	if m.ID, known, err = LoadIdentity(v.Dir); err != nil {
		return known, err
	}
	joins := v.Cluster.Join != ""
	switch {
	case m.ID.Recovering:
		return known, errors.New("a recovery of this node was begun and has not ended: run larder cluster recover again")
	case m.ID.Restoring != "" && RestoresForAll(v):
		return known, nil
	case m.ID.Restoring != "":
		return known, fmt.Errorf("a restore of backup %s was begun here and has not ended: run larder restore again, or remove the folder", m.ID.Restoring)
	case known && m.ID.Cluster == "" && !joins:
		return known, errors.New("this folder was about to join a cluster: give cluster-join again, or remove it")
	case known:
		if joins && m.ID.Cluster != "" {
			m.node.log.Info("cluster-join has no effect: this node is a member of its cluster", "cluster", m.ID.Cluster)
		}
		return known, nil
	}
	if !joins && v.Cluster.Expect > 0 {
		return known, errors.New("cluster-expect needs cluster-join: the addresses of the nodes that found the cluster together")
	}
	if (!joins || v.Cluster.Expect > 0) && v.Cluster.Shards > 1 && !v.Cluster.Enabled {
		return known, errors.New("more than one shard needs cluster-enabled yes: clients have to know the map")
	}
	m.ID = Identity{Node: RandomHex()}
	if !joins {
		return known, m.found(v)
	}
	return known, m.ID.Save(v.Dir)
}

// found makes this node the first one of a new cluster.
func (m *Member) found(v *config.Values) error {
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs = RandomHex(), rand.Uint64(), true, ""
	if err := m.ID.Save(v.Dir); err != nil {
		return err
	}
	id := m.ID.Cluster
	m.cluster.Store(&id)
	return nil
}

// localAddress is the address from which this machine reaches another, or "" if it does not.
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

// listen opens the port for other nodes and serves the control API on it.
func (m *Member) listen(v *config.Values) error {
	if len(m.At.PeerBind) > 0 {
		hosts, port := splitBinds(m.At.PeerBind)
		var secure func() *tls.Config
		if v.Cluster.TLS {
			secure = m.node.Certificates.Peers
		}
		var err error
		m.Endpoint, err = peer.Listen(peer.Options{
			Bind: hosts, Port: port, Secret: v.Cluster.Secret, TLS: secure,
			NodeID:    func() string { return m.ID.Node },
			ClusterID: func() string { return *m.cluster.Load() },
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
		Self: cluster.NodeID(m.ID.Node), Meta: m.Meta.Load, Replicas: m.replicas, Log: m.localLog, Drives: m.drives, OneShard: !m.node.Clustered, Silent: m.silentFollowers, Hear: m.mergeSettings,
		Snapshots: m.openSnapshot, Markable: m.markable, Backups: keptBackups{m}, Standby: standbyShards{m.node}, Meet: m.meet, TakeUsers: m.takeLatestUsers,
	}), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute}
	on := m.Endpoint.Serve(peer.Service{Kind: peer.Control})
	m.running.Go(func() {
		if err := m.control.Serve(on); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			m.node.log.Error("the control API has ended", "error", err)
		}
	})
	return nil
}

func splitBinds(list []string) (hosts []string, port int) {
	for _, a := range list {
		host, p, _ := net.SplitHostPort(a) // made by JoinHostPort
		hosts = append(hosts, host)
		port, _ = strconv.Atoi(p)
	}
	return hosts, port
}

// self is this node as the document has it.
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

// join asks until the cluster has taken this node in, or refuses.
func (m *Member) join(ctx context.Context, v *config.Values) error {
	if m.Endpoint == nil {
		return errors.New("a node without a cluster port cannot join a cluster")
	}
	told := ""
	members := joinAddresses(v)
	for strangers, tries := 0, 0; ; tries++ {
		member := members[tries%len(members)]
		d, err := m.joinOnce(ctx, v, member)
		if err == nil {
			m.ID.Cluster, m.ID.Seed, m.ID.Backs = d.ClusterID, d.Seed, "" // what the endpoint says of this node stays as it is
			m.cluster.Store(&d.ClusterID)
			m.joined = cluster.NewView(&d)
			m.ID.Members = m.known(m.joined)
			m.node.log.Info("joined the cluster", "cluster", d.ClusterID, "node", m.ID.Node, "nodes", len(d.Nodes))
			return m.ID.Save(v.Dir)
		}
		if errors.Is(err, peer.ErrSecret) {
			strangers++ // a member that is about to end looks the same, for a moment
		}
		if errors.Is(err, cluster.ErrRefused) || errors.Is(err, peer.ErrVersion) || errors.Is(err, peer.ErrOtherCluster) || strangers == maxStrangers {
			return fmt.Errorf("cannot join the cluster of %s: %w", member, err)
		}
		if err.Error() != told {
			told = err.Error()
			m.node.log.Warn("waiting to join the cluster", "member", member, "error", err)
		}
		select {
		case <-time.After(joinPause):
		case <-ctx.Done():
			return fmt.Errorf("cannot join the cluster of %s: %w", v.Cluster.Join, err)
		}
	}
}

func (m *Member) joinOnce(ctx context.Context, v *config.Values, member string) (cluster.Document, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if v.Cluster.Expect > 0 { // the members' ports for clients may not be open yet
		if _, address := m.askAddresses(ctx, v, false); address != "" {
			return m.client.Join(ctx, address, "", m.self())
		}
	}
	var own []tls.Certificate
	if v.TLS.CertFile != "" && v.TLS.KeyFile != "" {
		cert, err := certs.Own(v.TLS)
		if err != nil {
			return cluster.Document{}, err
		}
		own = append(own, cert)
	}
	address, _, err := whereOn(ctx, m.node.network(), member, own...)
	if err == nil && address == "" {
		err = errors.New("it has no cluster port: it needs cluster-secret, the same as here")
	}
	if err != nil {
		return cluster.Document{}, err
	}
	return m.client.Join(ctx, address, "", m.self())
}

// openMeta opens this node's replica of the meta group and follows the document. A founder writes the first one.
func (m *Member) openMeta(ctx context.Context, v *config.Values) error {
	var first []raft.Server
	if m.ID.Founder {
		first = []raft.Server{{ID: raft.ServerID(m.ID.Node), Address: raft.ServerAddress(m.self().Peer)}}
	}
	o := ShardOptions{ID: cluster.MetaGroup, folder: metaFolder, system: true, Self: raft.ServerID(m.ID.Node), Bootstrap: first, Seed: m.Seed}
	m.connect(&o)
	sh, err := m.node.OpenShard(o)
	if err != nil {
		o.disconnect()
		return err
	}
	m.system.Store(sh)
	sh.Engine.Store().AllowCompactions()
	meta, err := cluster.OpenMeta(cluster.MetaOptions{
		Self: cluster.NodeID(m.ID.Node), Group: sh.Group, Engine: sh.Engine, Client: m.client, Loop: metaLoop, Logger: m.node.log,
	})
	if err != nil {
		return err
	}
	m.Meta.Store(meta)
	sh.Engine.Keys().Observe(documentChanges{meta})
	if m.Endpoint == nil && len(sh.Group.Stats().Servers) > 1 {
		return errNoPeers
	}
	if !sh.Group.IsSoleVoter() { // the others say what this node has missed
		if m.joined == nil {
			_, _ = meta.Wait(Shortly(ctx, documentPatience), func(*cluster.View) bool { return true }) // it serves without, too
		}
		return nil
	}
	if err := sh.Group.WaitReady(ctx); err != nil {
		return err
	}
	if _, err := meta.Wait(Shortly(ctx, 20*time.Millisecond), func(*cluster.View) bool { return true }); err == nil {
		return nil // it was in the log
	}
	if !m.ID.Founder {
		return nil // it is about to arrive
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
		return fmt.Errorf("the cluster cannot be founded: %w", err)
	}
	_, err = meta.Wait(ctx, func(*cluster.View) bool { return true })
	return err
}

// documentChanges tells the document's follower of what is applied to it. It implements keyspace.Observer.
type documentChanges struct{ meta *cluster.Meta }

func (c documentChanges) Touched(int, []byte)              { c.meta.Poke() }
func (c documentChanges) Reaped(int, []byte)               {}
func (c documentChanges) Flushing(int, keyspace.Look)      {}
func (c documentChanges) Swapping(int, int, keyspace.Look) {}

// Shortly is ctx for a moment; it needs no cancel, since it ends by itself at once.
func Shortly(ctx context.Context, d time.Duration) context.Context {
	short, cancel := context.WithTimeout(ctx, d)
	context.AfterFunc(short, cancel)
	return short
}

func (m *Member) Seed() uint64 { return m.ID.Seed }

// Traffic is what passed between this node and others.
func (m *Member) Traffic() peer.Traffic {
	if m.Endpoint == nil {
		return peer.Traffic{}
	}
	return m.Endpoint.Traffic()
}

func (m *Member) ResetTraffic() {
	if m.Endpoint != nil {
		m.Endpoint.ResetTraffic()
	}
}

// connect gives a shard its ways to the other nodes.
func (m *Member) connect(o *ShardOptions) {
	address := raft.ServerAddress(m.self().Peer)
	if m.Endpoint == nil {
		o.Transport = raftfsm.NewLoopback(address)
		return
	}
	o.Transport = raftfsm.NewNetwork(raftfsm.NetworkOptions{
		Endpoint: m.Endpoint, Group: o.ID, Address: address, Resolve: m.resolve, Logger: m.node.log,
	})
	o.snapshots = raftfsm.DialSnapshots(m.Endpoint, o.ID, m.resolve)
	o.incoming = m.Endpoint.Serve(peer.Service{Kind: peer.Snapshot, Group: o.ID})
}

// disconnect undoes connect, for a shard that was not opened. The transport may have been closed already.
func (o *ShardOptions) disconnect() {
	if c, ok := o.Transport.(io.Closer); ok {
		_ = c.Close()
	}
	if o.incoming != nil {
		_ = o.incoming.Close()
	}
}

// resolve is where a node is, by the document.
func (m *Member) resolve(id raft.ServerID) raft.ServerAddress {
	if v := m.View(); v != nil {
		return raft.ServerAddress(v.Address(cluster.NodeID(id)))
	}
	return ""
}

// View is the document as this node knows it; nil: not at all.
func (m *Member) View() *cluster.View {
	if meta := m.Meta.Load(); meta != nil {
		if v := meta.View(); v != nil {
			return v
		}
	}
	return m.joined
}

// replicas lists what is open here, for the others and for the agent.
func (m *Member) replicas() map[uint32]cluster.Replica {
	list := map[uint32]cluster.Replica{}
	if system := m.system.Load(); system != nil {
		list[cluster.MetaGroup] = system.Group
	}
	for _, sh := range m.node.Local() {
		list[sh.ID] = sh.Group
	}
	return list
}

// start begins what goes on in the background.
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
	m.Following.Go(func() { m.follow(ctx) })
	m.Following.Go(func() { m.route(ctx) })
	if m.Endpoint != nil {
		m.running.Go(func() { m.askStanding(ctx) })
		m.running.Go(func() { m.watchSilent(ctx) })
	}
	m.running.Go(func() { m.migrate(ctx) })
	m.running.Go(func() { m.backups.keep(ctx) })
	m.running.Go(func() { m.completeMarks(ctx) })
	m.running.Go(func() { m.followShards(ctx) })
	m.running.Go(func() { m.watchMark(ctx) })
	if m.lackedMetadata {
		m.running.Go(func() { m.checkFollowFromLater(ctx) })
	}
	if known {
		m.running.Go(func() { m.announce(ctx) })
	}
	return nil
}

// warnIfAlone warns if the configuration names other nodes, but the data folder belongs to a cluster without any. A server that was started
// once before it was configured, as packages do, founds such a cluster.
func (m *Member) warnIfAlone() {
	v, view := m.node.config.Load(), m.View()
	if v.Cluster.Join != "" && v.Cluster.Expect != 1 && view != nil && len(view.Document.Nodes) == 1 {
		m.node.log.Warn("this node is alone, and does not join the nodes that cluster-join names: its data folder belongs to a cluster of its own. "+
			"To have it join them, stop it, empty the folder, which deletes the data there, and start it again", "dir", v.Dir)
	}
}

// openAdmin serves the administrators' API and the console. Where nobody asked for its port, a node does without if it is taken.
func (m *Member) openAdmin() error {
	v := m.node.config.Load()
	if m.At.Admin == "" {
		return nil
	}
	if host, _, _ := net.SplitHostPort(m.At.Admin); v.Cluster.AdminToken == "" && !isLoopback(host) {
		return errors.New("admin-bind other than loopback needs an admin-token")
	}
	on, err := m.node.network().Listen(context.Background(), "tcp", m.At.Admin)
	if err != nil {
		if v.Cluster.AdminPort > 0 {
			return fmt.Errorf("the admin API cannot listen: %w", err)
		}
		m.node.log.Warn("there is no admin API: its port cannot be opened; set admin-port, or -1 for none", "error", err)
		m.At.Admin = ""
		return nil
	}
	if m.tokenFile, err = cluster.WriteTokenFile(v.Dir, m.At.Admin, newToken()); err != nil { // a full disk is no reason not to serve
		m.node.log.Warn("the file for calls of the admin API without a password cannot be written: they need a user or the admin-token", "error", err)
	}
	handler, err := cluster.Admin(cluster.AdminOptions{
		Source: m.source(), Drives: m.drives, OneShard: !m.node.Clustered, Marks: keptMarks{m}, Backups: keptBackups{m}, Standby: standbyShards{m.node}, Release: Version,
		Access: cluster.Access{Token: v.Cluster.AdminToken, File: m.tokenFile, Users: m.node.mayCall, Default: m.node.defaultMayCall},
	})
	if err != nil {
		return errors.Join(err, on.Close())
	}
	m.admin = &http.Server{Handler: m.node.withConsole(m.node.auditCalls(handler)), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 64 << 10}
	LimitVisitors(m.admin, WebFiles-WebFiles/4)
	m.node.log.Info("the console is open", "url", "http://"+m.At.Admin+"/")
	m.running.Go(func() {
		if err := m.admin.Serve(on); !errors.Is(err, http.ErrServerClosed) {
			m.node.log.Error("the admin API has ended", "error", err)
		}
	})
	return nil
}

// source is the cluster as backups take it from here.
func (m *Member) source() cluster.Source {
	return cluster.Source{Self: cluster.NodeID(m.ID.Node), Meta: m.Meta.Load(), Client: m.client, Replicas: m.replicas, Snapshots: m.openSnapshot, Markable: m.markable, Clock: time.Now}
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// announce tells the cluster where this node is now, if the document says something else. A refusal need not last: the
// member that has the address may have moved and not told yet, or be gone soon.
func (m *Member) announce(ctx context.Context) {
	meta := m.Meta.Load()
	told := ""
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
				m.node.Fatal(err)
				return
			}
			if errors.Is(err, cluster.ErrRefused) && err.Error() != told {
				told = err.Error()
				m.node.log.Error("the cluster does not take this node's addresses or release; it is asked again", "error", err)
			}
		}
		select {
		case <-time.After(joinPause):
		case <-ctx.Done():
		}
	}
}

// close ends everything that is the member's own; the shards are the node's.
func (m *Member) close() {
	if m.Stop != nil {
		m.Stop()
	}
	if m.endCertificates != nil {
		m.endCertificates()
	}
	if m.agent != nil {
		m.agent.Close()
	}
	if meta := m.Meta.Load(); meta != nil {
		meta.Close()
	}
	for _, api := range []*http.Server{m.control, m.admin} {
		if api != nil {
			_ = api.Close() // it only ends connections
		}
	}
	if m.tokenFile != nil {
		_ = m.tokenFile.Remove() // its token admits nobody any more
	}
	m.Following.Wait()
	m.running.Wait()
	if m.client != nil {
		m.client.Close()
	}
}

// closeEndpoint is the last step, once all groups are closed.
func (m *Member) closeEndpoint() error {
	if m.Endpoint == nil {
		return nil
	}
	return m.Endpoint.Close()
}

// FolderOf is where a shard's store is.
func (m *Member) FolderOf(id uint32) string {
	return filepath.Join(m.node.config.Load().Dir, ShardFolder(id))
}

const shardPrefix = "shard-"

// ShardFolder is the name of the folder that has a shard's store.
func ShardFolder(id uint32) string { return shardPrefix + strconv.FormatUint(uint64(id), 10) }

// metaFolder has the store of the meta group.
const metaFolder = "meta"

// groupFolder is the name of the folder that has a group's store.
func groupFolder(id uint32) string {
	if id == cluster.MetaGroup {
		return metaFolder
	}
	return ShardFolder(id)
}

// shardFolders lists the shards that have a folder here.
func (n *Node) shardFolders() (ids []uint32, err error) {
	folders, err := n.folders(n.config.Load().Dir)
	if err != nil {
		return nil, fmt.Errorf("the data folder cannot be read: %w", err)
	}
	for _, name := range folders {
		if number, ok := strings.CutPrefix(name, shardPrefix); ok {
			if id, err := strconv.ParseUint(number, 10, 32); err == nil && id > 0 {
				ids = append(ids, uint32(id))
			}
		}
	}
	slices.Sort(ids)
	return ids, nil
}
