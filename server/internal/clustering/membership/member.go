// Package membership makes a node a member of its cluster, and keeps what the node knows about the others:
//
//	start            the steps of a start, which package startup decides
//	other_cluster    finding out that an empty node, or one on its own, belongs to another cluster
//	join, bootstrap  creating or joining a cluster, alone or together with other new nodes
//	incarnation      refusing to run on a copy of a member's data directory
//	rollback         detecting a volume that was rolled back
//	peers            the recorded addresses of the other nodes
//	sightings        admitting and dialing members at addresses that are not committed yet
//	locate           finding the other nodes after addresses have changed
//	directives       the directives that must agree on all nodes
//	full_stop        upgrading a cluster that is older than the previous release
//	finalize         the window in which an upgrade can be undone
//	architecture     the CPU architecture on which old log entries were applied
//	metadata         the node's copy of the cluster metadata
//	liveness         which nodes are unresponsive
//	neighbors        the usage of the nodes that hold other shards beside this node's
//	removal          finding out that the node has been removed
//	settings, users  directives and ACL users that all nodes share
//	migrations       driving the migrations out of the shards that the node leads
//	sync             asking followers to sync their logs
//	topology         the cluster as clients see it, and leadership transfers
//
// The node opens and closes the replicas, and serves the HTTP APIs. It starts a Member with Prepare, Listen,
// BootstrapOrJoin, LoadMetadata, AwaitMinLevel, RecordOrigin and Run, in that order.
package membership

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/larder-db/larder/cluster/agent"
	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/clustering/startup"
	"github.com/larder-db/larder/server/internal/local"
	"github.com/larder-db/larder/server/internal/work"
)

// Node is what a Member needs of its node.
type Node interface {
	// Shard returns the open shard with the given ID, or nil.
	Shard(id uint32) *Shard
	// Shards returns the open shards, without the meta group.
	Shards() []*Shard
	// SyncLog syncs the log.
	SyncLog() error
	// CheckpointMeta takes a checkpoint of the meta group, and reports whether it has succeeded. It logs a failure.
	CheckpointMeta() bool
	// NewTask returns a task of the node's scheduler.
	NewTask(work.Kind) *work.Task
	// ArchiveShard is control.Options.Archive.
	ArchiveShard(ctx context.Context, id uint32) (control.ArchiveProgress, error)
	// SetBackupStatus receives the backup status of the meta group's leader.
	SetBackupStatus(*status.BackupStatus)
	// Restore closes the node's files, and restores the backup that restore-from names. It returns the identity of the
	// new cluster's first node.
	Restore(ctx context.Context, id datadir.Identity, self metadata.Node) (datadir.Identity, error)
	// CloseFiles and OpenFiles close and open the files of the data directory, while no shard is open.
	CloseFiles() error
	OpenFiles() error
	// Inspect reports what the shards contain, and Discard deletes them with the node's identity. No shard is open.
	Inspect() startup.Contents
	Discard() error
	// FindBackups looks at backup-to for the backups of any cluster except the given ones. detail describes what it has found.
	FindBackups(ctx context.Context, except []string) (_ startup.Backups, detail string)
	// SuspectReplicas makes all replicas suspect, including those that are opened later.
	SuspectReplicas()
	// IsCopy reports whether the files of the data directory were copied since the node last ran.
	IsCopy() bool
	// RenewOriginal makes IsCopy true for all earlier copies, even if they are put back into the existing files.
	RenewOriginal()
	// Fatal reports an error that must terminate the process.
	Fatal(error)
}

// Shard is the node's replica of a shard.
type Shard struct {
	*local.Shard
	// Brake returns an error if the shard cannot accept a migration's commands now.
	Brake func(commands [][][]byte) error

	syncs syncRequests
}

// Member is a node's membership in its cluster: its identity, its connections to other nodes, and its copy of the
// cluster metadata.
type Member struct {
	ID       datadir.Identity
	At       Addresses
	Meta     atomic.Pointer[control.Meta]
	Endpoint *peer.Endpoint  // the cluster port; nil if it is closed
	Client   *control.Client // calls the control API of other nodes
	// FeatureLevel is the highest level that the node supports. Simulations lower it before Prepare.
	FeatureLevel int
	// HasNewSecret means that no other cluster can know the node's secret, so that it need not listen for one.
	HasNewSecret bool
	// TuneMigrator, if set, changes the options of each migration's driver.
	TuneMigrator func(*agent.MigratorOptions)

	node    Node
	config  *config.Config
	log     *slog.Logger
	network peer.Network // nil for the OS network
	release string

	incarnation   string                              // see control.Pong
	generation    atomic.Int64                        // see metadata.Node
	mayBeOutdated atomic.Bool                         // the generation is unknown, or an operator has accepted this copy
	state         atomic.Pointer[datadir.MemberState] // as it is in the data directory
	savingState   lock.Leaf

	knowsGeneration atomic.Bool // the data directory had a state at startup
	rolledBack      atomic.Bool // the replicas have been made suspect (rollback.go)
	progress        progressTracker

	start     startState
	callers   callers
	importing atomic.Bool   // see PendingImport
	imported  chan struct{} // closed by FinishImport

	known     bool                   // the node had an identity before this start, so its addresses may have changed
	isNew     bool                   // the node has to create or join a cluster in this start
	clusterID atomic.Pointer[string] // copy of ID.Cluster for concurrent readers
	metaGroup atomic.Pointer[raftfsm.Group]
	joinView  atomic.Pointer[metadata.View] // metadata received when the node joined; nil if it did not join in this run

	lastUnresponsive atomic.Pointer[[]metadata.NodeID] // result of the last liveness poll (liveness.go)
	probeOffset      int                               // round-robin position of probeNodes; only watchLiveness uses it
	lastMap          atomic.Pointer[cachedMap]
	documentFigures  atomic.Pointer[DocumentFigures]          // cached result of DocumentFigures
	onSettings       atomic.Pointer[func(passwords [][]byte)] // the callback of FollowSettings
	syncing          sync.WaitGroup                           // the goroutines of RequestSync

	sightings      sightings
	mismatch       atomic.Pointer[cachedMismatch]
	bootstrap      bootstrapState
	migrations     migrations
	sharedSettings sharedSettings
	upgrade        upgradeTracker
}

// Pseudo event loop IDs in the origin of entries that are not proposed by an event loop.
const (
	metaLoop      = 1<<32 - 2
	MigrationLoop = 1<<32 - 3
)

// New returns a Member that has no identity yet. network may be nil. release is the node's version.
func New(node Node, c *config.Config, log *slog.Logger, network peer.Network, release string) *Member {
	m := &Member{FeatureLevel: engine.FeatureLevel, node: node, config: c, log: log, network: network, release: release, incarnation: datadir.RandomHex()}
	m.migrations.member = m
	m.callers.heard, m.imported = make(chan struct{}, 1), make(chan struct{})
	m.state.Store(&datadir.MemberState{})
	return m
}

// directNetwork returns the network for connections that do not go through the cluster port.
func (m *Member) directNetwork() peer.Network {
	if m.network != nil {
		return m.network
	}
	return new(peer.System)
}

var linkCompression = map[config.LinkCompression]peer.Compression{
	config.LinkCompressionAuto: peer.CompressAuto, config.LinkCompressionNo: peer.CompressNever, config.LinkCompressionYes: peer.CompressAlways,
}

// Listen opens the cluster port, if there is one, and creates the control client.
func (m *Member) Listen(v *config.Values, certificates *certs.Settings) error {
	if len(m.At.PeerBind) > 0 {
		hosts, port := splitBinds(m.At.PeerBind)
		var secure func() *tls.Config
		if v.Cluster.TLS {
			secure = certificates.Peers
		}
		var err error
		m.Endpoint, err = peer.Listen(peer.Options{
			Bind: hosts, Port: port, Secret: v.Cluster.Secret, PreviousSecret: v.Cluster.PreviousSecret, TLS: secure, TLSOptional: v.Cluster.TLSOptional,
			Compression: linkCompression[v.Cluster.LinkCompression], Zone: v.Cluster.Zone,
			NodeID:         func() string { return m.ID.Node },
			ClusterID:      func() string { return *m.clusterID.Load() },
			Presence:       m.encodePresence,
			Admit:          m.admitDialer,
			MayRunPrevious: m.mayRunPrevious,
			Logger:         m.log,
			Network:        m.network,
			Foreign:        m.noteCaller,
		})
		if err != nil {
			m.Endpoint = nil
			return err
		}
	}
	m.Client = control.NewClient(func(ctx context.Context, address string) (net.Conn, error) {
		if m.Endpoint == nil {
			return nil, errors.New("this node has no cluster port")
		}
		return m.Endpoint.Dial(ctx, address, peer.Service{Kind: peer.Control})
	})
	m.Client.Progress = m.reportedProgress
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

// ControlOptions returns the parts of the control API that the Member implements.
func (m *Member) ControlOptions() control.Options {
	return control.Options{
		Self: metadata.NodeID(m.ID.Node), Incarnation: m.incarnation, Meta: m.metaForPeers, Log: m.LocalLog, Drives: m.MigrationStatus, Silent: m.unresponsiveFollowers,
		Hear: m.mergeSettings, Meet: m.handleMeet, TakeSettings: m.loadLatestSettings, SyncLog: m.syncLog, UpgradeWindow: m.UpgradeWindow,
		ClientAddress: m.At.Client, Introduce: m.handleIntroduction, AdmitCaller: m.admitCaller, Directives: m.Directives,
		Progressed: m.notePeerProgress, CheckJoiner: m.checkJoiner,
	}
}

// Run does the Member's background work until ctx ends.
func (m *Member) Run(ctx context.Context) {
	var running sync.WaitGroup
	if m.Endpoint != nil {
		running.Go(func() { m.watchForRemoval(ctx) })
		running.Go(func() { m.watchForOtherCluster(ctx) })
		running.Go(func() { m.savePeers(ctx) })
		running.Go(func() { m.locatePeers(ctx) })
		running.Go(func() { m.watchLiveness(ctx) })
	}
	running.Go(func() {
		m.claimIdentity(ctx)
		if m.Endpoint != nil {
			running.Go(func() { m.recordProgress(ctx) })
		}
		m.watchUpgrade(ctx)
		m.keepAnnounced(ctx)
	})
	m.driveMigrations(ctx)
	running.Wait()
}

// CloseClient waits for the requests of RequestSync, and closes Client. Run must have returned.
func (m *Member) CloseClient() {
	m.syncing.Wait()
	if m.Client != nil {
		m.Client.Close()
	}
}

// Self returns the entry that this node should have in the cluster metadata.
func (m *Member) Self() metadata.Node {
	v := m.config.Load()
	peerAddress := m.At.Peer
	if peerAddress == "" {
		peerAddress = m.At.Client
	}
	admin := m.At.Admin
	release, level := m.announcedRelease()
	return metadata.Node{
		ID: metadata.NodeID(m.ID.Node), Client: m.At.Client, Secure: m.At.secure, Peer: peerAddress, Admin: admin, Zone: v.Cluster.Zone, ReadsOnly: v.Cluster.ReadReplicaNode,
		Release: release, FeatureLevel: level, State: metadata.NodeUp, Generation: m.generation.Load(),
		Directives: metadata.EncodeDirectives(m.Directives()), External: externalAddress(v),
	}
}

// Restarted reports whether the node had an identity before this start.
func (m *Member) Restarted() bool { return m.known }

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

// ClusterID returns the ID of the node's cluster, or "" if it has not joined one yet.
func (m *Member) ClusterID() string {
	if id := m.clusterID.Load(); id != nil {
		return *id
	}
	return ""
}
