package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
	"github.com/larder-db/larder/server/internal/storage/datadir"
)

// joinRetryDelay is the delay between attempts to join a cluster.
const joinRetryDelay = 500 * time.Millisecond

// maxSecretFailures is the number of failed authentications with the cluster secret after which join gives up.
const maxSecretFailures = 5

// Prepare loads or creates the node's identity, and derives its addresses.
func (m *Member) Prepare(v *config.Values) (err error) {
	if err := MayHavePeers(v); err != nil {
		return err
	}
	if m.known, err = m.initIdentity(v); err != nil {
		return err
	}
	clusterID := m.ID.Cluster
	m.isNew = clusterID == "" || m.ID.Restoring != ""
	if m.isNew {
		clusterID = "" // a cluster that is being restored does not exist yet
	}
	m.clusterID.Store(&clusterID)
	*m.At = AddressesOf(v, "")
	if m.isNew {
		*m.At = AddressesOf(v, m.localAddress(append(joinAddresses(v), "")[0]))
		m.bootstrap.expect, m.bootstrap.mu.backs = v.Cluster.Expect, cluster.NodeID(m.ID.Backs)
	}
	m.watchSettings()
	return m.loadState()
}

// BootstrapOrJoin makes a new node a cluster member, and does nothing for a member. The node either becomes the founder
// under cluster-expect, restoring a backup first if one is configured, or joins.
func (m *Member) BootstrapOrJoin(ctx context.Context, v *config.Values) (err error) {
	if !m.isNew {
		return nil
	}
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
	if *m.ID, known, err = datadir.LoadIdentity(v.Dir); err != nil {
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
			m.log.Warn("the node's identity may exist only once", "error", err)
		} else if damage != nil {
			m.log.Info("renewed the files of the node's identity", "reason", damage)
		}
		if joins && m.ID.Cluster != "" {
			m.log.Info("this node is already a cluster member, and uses cluster-join only to find the other members", "cluster", m.ID.Cluster)
		}
		return known, nil
	}
	if !joins && v.Cluster.Expect > 0 {
		return known, errors.New("cluster-expect needs cluster-join: the addresses of the nodes that bootstrap the cluster together")
	}
	if (!joins || v.Cluster.Expect > 0) && v.Cluster.Shards > 1 && !v.Cluster.Enabled {
		return known, errors.New("more than one shard needs cluster-enabled yes at the first start: otherwise begin with one, and add more with larder cluster move-database or spread-database")
	}
	*m.ID = Identity{Node: datadir.RandomHex()}
	if !joins {
		return known, m.createClusterIdentity(v)
	}
	return known, m.ID.Save(v.Dir)
}

// createClusterIdentity generates the ID and hash seed of a new cluster, and persists this node as its founder.
func (m *Member) createClusterIdentity(v *config.Values) error {
	m.ID.Cluster, m.ID.Seed, m.ID.Founder, m.ID.Backs = datadir.RandomHex(), rand.Uint64(), true, ""
	if err := m.ID.Save(v.Dir); err != nil {
		return err
	}
	id := m.ID.Cluster
	m.clusterID.Store(&id)
	return nil
}

// localAddress returns the local address that this machine would use to reach to, or "" if there is no route.
func (m *Member) localAddress(to string) string {
	if to == "" {
		return ""
	}
	c, err := m.directNetwork().DialContext(context.Background(), "udp", to) // sends nothing
	if err != nil {
		return ""
	}
	defer func() { _ = c.Close() }()
	return c.LocalAddr().String()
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
			m.ID.Members = slices.Sorted(maps.Values(m.peersIn(view)))
			m.log.Info("joined the cluster", "cluster", d.ClusterID, "node", m.ID.Node, "nodes", len(d.Nodes))
			return m.ID.Save(v.Dir)
		}
		if errors.Is(err, peer.ErrSecret) {
			secretFailures++ // a member that is shutting down can briefly cause this error too
		}
		refused := errors.Is(err, cluster.ErrRefused) && !isRefusedByOldLeader(err) // an upgraded member will take over
		if refused || errors.Is(err, peer.ErrVersion) || errors.Is(err, peer.ErrOtherCluster) || secretFailures == maxSecretFailures {
			return fmt.Errorf("cannot join the cluster of %s: %w", member, err)
		}
		if err.Error() != lastErr || time.Since(warned) > background.SlowInterval {
			lastErr, warned = err.Error(), time.Now()
			m.log.Warn("waiting to join the cluster", "member", member, "error", err)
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
			return m.requestJoin(ctx, address)
		}
	}
	own, err := certs.AsClient(v.TLS)
	if err != nil {
		return cluster.Document{}, err
	}
	address, _, err := Where(ctx, m.directNetwork(), member, own...)
	if err == nil && address == "" {
		err = errors.New("it has no cluster port: set the same cluster-secret on it as on this node")
	}
	if err != nil {
		return cluster.Document{}, err
	}
	return m.requestJoin(ctx, address)
}

// WarnIfAlone warns if the configuration names other nodes but the data directory belongs to a single-node cluster.
// This happens when a server is started before it is configured, as package managers do, but also after a recovery.
// LoadMetadata must have returned.
func (m *Member) WarnIfAlone() {
	if !m.metaGroup.Load().IsSoleVoter() { // any other node may still be replaying old versions of the metadata
		return
	}
	v, view := m.config.Load(), m.View()
	if m.known && !m.isNew && v.Cluster.Join != "" && v.Cluster.Expect != 1 && view != nil && len(view.Document.Nodes) == 1 {
		m.log.Warn("not joining the nodes in cluster-join: this node is the only member of its own cluster, and has the only copy of that cluster's data. "+
			"If other nodes are to join it, as after a recovery, do nothing. "+
			"To join another cluster instead, stop the node, move its data directory aside, and start it again", "dir", v.Dir)
	}
}

// announce updates this node's entry in the cluster metadata if its addresses, release or other attributes have
// changed. It returns true when the entry is current, and false if ctx ends first. It retries after a refusal, because the
// member that is listed with the same address may be about to announce a new one, or to be removed. It is fatal if this node
// has been removed, or is a copy.
func (m *Member) announce(ctx context.Context) bool {
	meta := m.Meta.Load()
	lastErr := ""
	for ctx.Err() == nil {
		v := meta.View()
		self := m.Self()
		if v != nil {
			m.observeUpgrade(v) // the entry may show that the previous release has run here
			if there := v.Node(self.ID); there != nil {
				self.State = there.State
				if there.Peer == self.Peer && there.Generation > self.Generation { // the volume was rolled back; see raiseGeneration
					self.Generation = there.Generation
				}
				if *there == self {
					return true
				}
			}
			_, err := meta.Do(background.Shortly(ctx, 10*time.Second), cluster.Join{ClusterID: m.ID.Cluster, Node: self})
			if errors.Is(err, cluster.ErrRemoved) {
				m.exitRemoved(err)
				return false
			}
			if err := m.checkRefusal(err); err != nil {
				m.node.Fatal(err)
				return false
			}
			if errors.Is(err, cluster.ErrRefused) && err.Error() != lastErr {
				lastErr = err.Error()
				m.log.Error("the cluster refuses this node's addresses or release; retrying", "error", err)
			}
		}
		isCurrent := func(v *cluster.View) bool { return v.Node(self.ID) != nil && *v.Node(self.ID) == self }
		if _, err := meta.Wait(background.Shortly(ctx, joinRetryDelay), isCurrent); errors.Is(err, raftfsm.ErrClosed) {
			return false
		}
	}
	return false
}

// isIncomplete reports whether a node's entry lacks what it has announced, or could announce now. Another member may have taken
// one of its addresses while it was unreachable, and directives can be announced only after the finalization. CONFIG SET changes the
// external address.
func isIncomplete(entry *cluster.Node, self cluster.Node) bool {
	lostAddress := entry.HasVacatedAddress() && (entry.Client != self.Client || entry.Peer != self.Peer)
	return lostAddress || entry.External != self.External || self.Directives != "" && entry.Directives != self.Directives
}

// keepAnnounced announces this node again whenever its entry is incomplete, until ctx ends.
func (m *Member) keepAnnounced(ctx context.Context) {
	meta, reconfigured := m.Meta.Load(), make(chan struct{}, 1)
	m.config.OnSet(func(*config.Values) { background.Signal(reconfigured) }, externalDirectives...)
	needsAnnouncement := func(v *cluster.View) bool {
		entry := v.Node(cluster.NodeID(m.ID.Node))
		return entry != nil && isIncomplete(entry, m.Self())
	}
	for {
		changed := meta.Changed()
		if v := meta.View(); v != nil && needsAnnouncement(v) && !m.announce(ctx) {
			return
		}
		select {
		case <-changed:
		case <-reconfigured:
		case <-ctx.Done():
			return
		}
	}
}
