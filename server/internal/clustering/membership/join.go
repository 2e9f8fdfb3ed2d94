package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// joinRetryDelay is the delay between attempts to join a cluster.
const joinRetryDelay = 500 * time.Millisecond

// maxSecretFailures is the number of failed authentications with the cluster secret after which join gives up.
const maxSecretFailures = 5

// maxUnreachableTime is how long join tries while the members cannot reach this node. A new DNS record may take half of it.
const maxUnreachableTime = time.Minute

// joinerPingTimeout limits the check that a new node answers at its address.
const joinerPingTimeout = 5 * time.Second

// checkJoiner implements control.Options.CheckJoiner. A node with a wrong address would stay a member that is down.
func (m *Member) checkJoiner(ctx context.Context, n metadata.Node) error {
	v := m.View()
	isListed := func(other metadata.Node) bool {
		return other.State != metadata.NodeGone && (other.ID == n.ID || other.Peer == n.Peer)
	}
	if v != nil && slices.ContainsFunc(v.Metadata.Nodes, isListed) { // metadata.Join decides about such a node
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, joinerPingTimeout)
	defer cancel()
	pong, err := m.Client.Ping(ctx, n.Peer)
	if err == nil && pong.Node != n.ID {
		err = errors.New("another node answers there")
	}
	if err != nil {
		return fmt.Errorf("%w at %s (%v): correct --host of larder cluster join or cluster-announce-ip, or open that port",
			control.ErrJoinerUnreachable, n.Peer, err)
	}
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

// join tries the addresses in cluster-join in turn, or else that of a caller, until the cluster admits this node, refuses it, or
// ctx ends. On success it saves the cluster's ID, seed and addresses in node.json.
func (m *Member) join(ctx context.Context, v *config.Values) error {
	if m.Endpoint == nil {
		return errors.New("a node without a cluster port cannot join a cluster")
	}
	lastErr, warned := "", time.Time{}
	var members []string
	reachableAt := time.Now() // when an attempt last failed for another reason
	if m.start.facts.Joins {
		members = joinAddresses(v)
	} else if err := m.rememberCaller(v); err != nil {
		return err
	}
	for secretFailures, tries := 0, 0; ; tries++ {
		var member string
		if len(members) == 0 {
			member = m.callerAddress()
		} else {
			member = members[tries%len(members)]
		}
		d, err := m.joinOnce(ctx, v, member)
		if err == nil {
			m.ID.Cluster, m.ID.Seed, m.ID.Backs = d.ClusterID, d.Seed, "" // ID.Node is left alone: the endpoint reads it
			m.clusterID.Store(&d.ClusterID)
			view := metadata.NewView(&d)
			m.joinView.Store(view)
			m.ID.Members = slices.Sorted(maps.Values(m.peersIn(view)))
			m.log.Info("joined the cluster", "cluster", d.ClusterID, "node", m.ID.Node, "nodes", len(d.Nodes))
			return m.ID.Save(v.Dir)
		}
		if errors.Is(err, peer.ErrSecret) {
			secretFailures++ // a member that is shutting down can briefly cause this error too
		}
		if !errors.Is(err, control.ErrJoinerUnreachable) {
			reachableAt = time.Now()
		}
		isFinal := errors.Is(err, metadata.ErrRefused) || errors.Is(err, peer.ErrVersion) || errors.Is(err, peer.ErrOtherCluster)
		if isFinal || secretFailures == maxSecretFailures || time.Since(reachableAt) > maxUnreachableTime {
			return fmt.Errorf("cannot join the cluster of %s: %w", member, err)
		}
		if err.Error() != lastErr || time.Since(warned) > background.SlowInterval {
			lastErr, warned = err.Error(), time.Now()
			m.log.Warn("waiting to join the cluster", "member", member, "error", err)
		}
		select {
		case <-time.After(joinRetryDelay):
		case <-ctx.Done():
			return fmt.Errorf("cannot join the cluster of %s: %w", cmp.Or(strings.Join(members, ","), member), err)
		}
	}
}

// joinOnce makes one attempt to join through a member, and returns the cluster metadata. member is a client address from
// cluster-join, or the cluster address of a caller.
func (m *Member) joinOnce(ctx context.Context, v *config.Values, member string) (metadata.Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if !m.start.facts.Joins {
		return m.requestJoin(ctx, member)
	}
	if v.Cluster.Expect > 0 { // the members' client ports may not be open yet
		if _, address := m.meetPeers(ctx, v, false); address != "" {
			return m.requestJoin(ctx, address)
		}
	}
	own, err := certs.AsClient(v.TLS)
	if err != nil {
		return metadata.Cluster{}, err
	}
	address, _, err := Where(ctx, m.directNetwork(), member, own...)
	if err == nil && address == "" {
		err = errors.New("it has no cluster port: set the same cluster-secret on it as on this node")
	}
	if err != nil {
		return metadata.Cluster{}, err
	}
	return m.requestJoin(ctx, address)
}

// requestJoin asks the member at a cluster address to admit this node. The request has no field that an older cluster could not
// store, because the cluster's feature level is not known yet. announce completes the entry.
func (m *Member) requestJoin(ctx context.Context, address string) (metadata.Cluster, error) {
	self := m.Self()
	self.Directives, self.External = "", metadata.ExternalAddress{}
	return m.Client.Join(ctx, address, "", self)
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
			_, err := meta.Do(background.Shortly(ctx, 10*time.Second), metadata.Join{ClusterID: m.ID.Cluster, Node: self})
			if errors.Is(err, metadata.ErrRemoved) {
				m.exitRemoved(err)
				return false
			}
			if err := m.checkRefusal(err); err != nil {
				m.node.Fatal(err)
				return false
			}
			if errors.Is(err, metadata.ErrRefused) && err.Error() != lastErr {
				lastErr = err.Error()
				m.log.Error("the cluster refuses this node's addresses or release; retrying", "error", err)
			}
		}
		isCurrent := func(v *metadata.View) bool { return v.Node(self.ID) != nil && *v.Node(self.ID) == self }
		if _, err := meta.Wait(background.Shortly(ctx, joinRetryDelay), isCurrent); errors.Is(err, raftfsm.ErrClosed) {
			return false
		}
	}
	return false
}

// isIncomplete reports whether a node's entry lacks what it has announced, or could announce now. Another member may have taken
// one of its addresses while it was unreachable, and requestJoin omits some fields. CONFIG SET changes the
// external address.
func isIncomplete(entry *metadata.Node, self metadata.Node) bool {
	lostAddress := entry.HasVacatedAddress() && (entry.Client != self.Client || entry.Peer != self.Peer)
	return lostAddress || entry.External != self.External || self.Directives != "" && entry.Directives != self.Directives
}

// keepAnnounced announces this node again whenever its entry is incomplete, until ctx ends.
func (m *Member) keepAnnounced(ctx context.Context) {
	meta, reconfigured := m.Meta.Load(), make(chan struct{}, 1)
	m.config.OnSet(func(*config.Values) { background.Signal(reconfigured) }, externalDirectives...)
	needsAnnouncement := func(v *metadata.View) bool {
		entry := v.Node(metadata.NodeID(m.ID.Node))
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
