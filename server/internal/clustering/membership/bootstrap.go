package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// With cluster-expect, nodes that have empty data directories and the same configuration bootstrap a cluster together.
// They may start in any order.
//
//	discover   Each node contacts all addresses in cluster-join. If one belongs to a cluster, the node joins that cluster.
//	promise    Once the expected number of nodes have met, the one with the smallest ID asks the others to back it.
//	           A node backs at most one other, persists that promise first, and then does not bootstrap a cluster itself.
//	bootstrap  The node that all expected nodes back creates the cluster, from a backup if restore-from is set
//	           (bootstrap_restore.go). The others discover the cluster and join it.
//
// A promise is released as soon as its recipient backs another node. Two clusters can therefore form only if twice the
// expected number of nodes start at once and are partitioned. A node that has lost its disk learns of the existing
// cluster from any other node, and does not bootstrap while it reaches none.

// bootstrapState is the state of a node while it waits for others to bootstrap a cluster.
type bootstrapState struct {
	// cluster-expect; 0 if the node was already a member at startup
	expect     int
	discarded  string          // ID of the cluster that this start has discarded, or ""; set before the cluster port opens
	restoring  atomic.Bool     // this node is the founder and is restoring a backup
	warned     map[string]bool // warnings that meetPeers has logged; used only by the goroutine that opens the node
	unanswered []string        // why addresses yielded no node in the last meetPeers; used only by that goroutine

	mu struct {
		lock.Leaf
		// the node that has this node's promise, or ""
		backs   metadata.NodeID
		decided bool // the node is creating or joining a cluster, and makes no more promises
	}
}

// joinAddresses returns the addresses listed in cluster-join.
func joinAddresses(v *config.Values) (list []string) {
	for address := range strings.SplitSeq(v.Cluster.Join, ",") {
		if address != "" {
			list = append(list, address)
		}
	}
	return list
}

// electFounder runs the bootstrap protocol. It returns true when this node is to create the cluster, and false when it
// has discovered an existing one.
func (m *Member) electFounder(ctx context.Context, v *config.Values) (founds bool, err error) {
	if m.Endpoint == nil {
		return false, errors.New("cluster-expect needs a cluster port")
	}
	m.log.Info("waiting for the other nodes to bootstrap the cluster", "expected", v.Cluster.Expect)
	metCount, warned, restoreLogged := 0, time.Now(), time.Time{}
	for {
		met, member := m.meetPeers(ctx, v, false)
		if i := slices.IndexFunc(met, func(x control.Meeting) bool { return x.Restoring }); i >= 0 {
			if time.Since(restoreLogged) > background.SlowInterval {
				restoreLogged = time.Now()
				m.log.Info("waiting for another node to restore a backup and bootstrap the cluster", "node", met[i].Node)
			}
			warned = time.Now()
		}
		switch {
		case member != "":
			m.bootstrap.finish()
			return false, nil
		case len(met) == 0 && len(m.bootstrap.unanswered) == 0 && hidesPeers(v): // the only address is this node's
			return false, fmt.Errorf("cluster-expect cannot find the other nodes: it looks for all of them at cluster-port %d, which on their host is this node's. "+
				"Leave cluster-port unset, or start one node without cluster-join and join the others without cluster-expect", v.Cluster.Port)
		case len(met) != metCount:
			metCount = len(met)
			m.log.Info("discovered nodes for the bootstrap", "nodes", metCount+1, "expected", v.Cluster.Expect)
		}
		if self := metadata.NodeID(m.ID.Node); len(met)+1 >= v.Cluster.Expect && m.bootstrap.mayBootstrap() && !slices.ContainsFunc(met, func(x control.Meeting) bool { return x.Node < self }) {
			met, member = m.meetPeers(ctx, v, true)
			backed := 1
			for _, x := range met {
				if x.Backs == self {
					backed++
				}
			}
			if member == "" && backed >= v.Cluster.Expect && m.bootstrap.becomeFounder() {
				for _, x := range met {
					if x.Discarded != "" {
						m.start.discarded = append(m.start.discarded, x.Discarded)
					}
				}
				return true, nil
			}
		}
		if time.Since(warned) > background.SlowInterval {
			warned = time.Now()
			m.warnOfSlowBootstrap(v, metCount+1)
		}
		select {
		case <-time.After(joinRetryDelay):
		case <-ctx.Done():
			return false, fmt.Errorf("found only %d of %d expected nodes: %w", metCount+1, v.Cluster.Expect, ctx.Err())
		}
	}
}

// hidesPeers reports whether cluster-port maps all of several addresses in cluster-join to one, although other nodes are expected.
// Host names do not count, because they may resolve to more nodes later.
func hidesPeers(v *config.Values) bool {
	hosts, ports := map[netip.Addr]bool{}, map[uint16]bool{}
	for _, address := range joinAddresses(v) {
		a, err := netip.ParseAddrPort(address)
		if err != nil {
			return false
		}
		hosts[a.Addr()], ports[a.Port()] = true, true
	}
	return v.Cluster.Expect > 1 && v.Cluster.Port > 0 && len(hosts) == 1 && len(ports) > 1
}

// warnOfSlowBootstrap logs why the cluster does not exist yet. found is the number of nodes that have met, including
// this one.
func (m *Member) warnOfSlowBootstrap(v *config.Values, found int) {
	switch backs := m.bootstrap.greeting(m).Backs; {
	case backs != "":
		m.log.Warn("still waiting for the elected node to bootstrap the cluster: if that node is permanently gone, empty this node's data directory",
			"node", backs)
	case found >= v.Cluster.Expect:
		m.log.Warn("still waiting for the other nodes to elect one that bootstraps the cluster: each must reach all others, so check their logs",
			"nodes", found, "expected", v.Cluster.Expect)
	default:
		m.log.Warn("still waiting for the other nodes to bootstrap the cluster: cluster-join must lead to all of them, and cluster-port must be the same on all",
			"nodes", found, "expected", v.Cluster.Expect, "unanswered", strings.Join(m.bootstrap.unanswered, "; "))
	}
}

// meetPeers contacts all addresses in cluster-join, and with wantPromise also requests each node's promise. If it finds a
// member of an existing cluster, it returns that member's address. Otherwise it returns the nodes that are waiting with
// a matching configuration.
func (m *Member) meetPeers(ctx context.Context, v *config.Values, wantPromise bool) (met []control.Meeting, member string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	self := m.bootstrap.greeting(m)
	self.Asks = wantPromise
	seen := map[metadata.NodeID]bool{self.Node: true}
	m.bootstrap.unanswered = nil
	for _, address := range m.resolveJoinAddresses(ctx, v) {
		other, err := control.MeetRoute.Call(ctx, m.Client, address, self)
		switch {
		case err != nil:
			m.bootstrap.unanswered = append(m.bootstrap.unanswered, err.Error())
		case other.Cluster != "":
			return nil, address
		case seen[other.Node]: // this node, or one that has several addresses
		case other.Expect != v.Cluster.Expect:
			m.bootstrap.unanswered = append(m.bootstrap.unanswered, address+" has another cluster-expect")
			m.bootstrap.warnOnce(m.log, "a node expects a different number of nodes: cluster-expect must be the same on all nodes", "addr", address, "there", other.Expect, "here", v.Cluster.Expect)
		case other.Restores != restoreSpec(v):
			m.bootstrap.unanswered = append(m.bootstrap.unanswered, address+" would start with different data")
			m.bootstrap.warnOnce(m.log, "a node would start with different data: restore-from, restore-at and the release must be the same on all nodes", "addr", address,
				"there", redactRestoreSpec(other.Restores), "here", redactRestoreSpec(restoreSpec(v)))
		default:
			met = append(met, other)
		}
		seen[other.Node] = true
	}
	return met, ""
}

// resolveJoinAddresses returns the cluster port addresses of the nodes in cluster-join. A host name may resolve to
// several nodes. Their cluster ports are assumed to be derived like this node's: from cluster-port if it is set, and
// otherwise from the client port.
func (m *Member) resolveJoinAddresses(ctx context.Context, v *config.Values) (list []string) {
	ports := map[string]string{} // the client port from which each element of list was derived
	for _, address := range joinAddresses(v) {
		host, port, _ := net.SplitHostPort(address) // validated with the configuration
		base, _ := strconv.Atoi(port)
		peer := strconv.Itoa(derivedPort(v.Cluster.Port, base, clusterPortOffset))
		hosts, err := net.DefaultResolver.LookupHost(ctx, host)
		if err != nil {
			m.bootstrap.unanswered = append(m.bootstrap.unanswered, err.Error())
		}
		for _, h := range hosts {
			target := net.JoinHostPort(h, peer)
			if earlier, ok := ports[target]; !ok {
				list, ports[target] = append(list, target), port
			} else if earlier != port {
				m.bootstrap.warnOnce(m.log, "several addresses in cluster-join lead to the same cluster port: nodes that share a host must not set cluster-port",
					"addr", target)
			}
		}
	}
	return list
}

// handleMeet answers another node's meetPeers. It grants or releases a promise, and returns this node's greeting.
func (m *Member) handleMeet(other control.Meeting) (control.Meeting, error) {
	g := &m.bootstrap
	if other.Asks {
		if err := g.promise(m, other.Node); err != nil {
			return control.Meeting{}, err
		}
	} else if other.Backs != "" && other.Cluster == "" {
		g.releasePromise(other.Node)
	}
	answer := g.greeting(m)
	if answer.Cluster == "" && answer.Expect > 0 {
		answer.Restores, answer.Restoring = restoreSpec(m.config.Load()), g.restoring.Load()
		answer.Discarded = g.discarded
	}
	return answer, nil
}

// warnOnce logs a warning unless the same one has been logged before.
func (g *bootstrapState) warnOnce(log *slog.Logger, message string, args ...any) {
	text := fmt.Sprint(message, args)
	if g.warned[text] || len(g.warned) >= maxDistinctWarnings {
		return
	}
	if g.warned == nil {
		g.warned = map[string]bool{}
	}
	g.warned[text] = true
	log.Warn(message, args...)
}

// maxDistinctWarnings limits the warnings that warnOnce remembers, because peers control their text.
const maxDistinctWarnings = 100

// greeting returns the description of this node that it sends to other bootstrapping nodes.
func (g *bootstrapState) greeting(m *Member) control.Meeting {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := control.Meeting{Node: metadata.NodeID(m.ID.Node), Expect: g.expect, Backs: g.mu.backs}
	if id := m.clusterID.Load(); id != nil {
		c.Cluster = *id
	}
	return c
}

// promise backs another node as the founder, if that node has a smaller ID and this node is still free to do so. The
// promise is persisted before it takes effect.
func (g *bootstrapState) promise(m *Member, other metadata.NodeID) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.decided || g.expect == 0 || g.mu.backs != "" || other >= metadata.NodeID(m.ID.Node) {
		return nil
	}
	id := m.ID
	id.Backs = string(other)
	if err := id.Save(m.config.Load().Dir); err != nil {
		return err
	}
	g.mu.backs = other
	return nil
}

// releasePromise withdraws the promise to other, if there is one. That node backs a third one, so it will not create a
// cluster.
func (g *bootstrapState) releasePromise(other metadata.NodeID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.backs == other {
		g.mu.backs = ""
	}
}

// mayBootstrap reports whether this node backs no other node.
func (g *bootstrapState) mayBootstrap() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.backs == ""
}

// becomeFounder commits this node to creating the cluster, after which it makes no promises. It returns false if the
// node already backs another one.
func (g *bootstrapState) becomeFounder() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.decided = g.mu.backs == ""
	return g.mu.decided
}

// finish stops the node from making promises, because it is about to join or restore a cluster.
func (g *bootstrapState) finish() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.decided = true
}
