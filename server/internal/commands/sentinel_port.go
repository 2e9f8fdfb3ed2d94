package commands

import (
	"fmt"
	"slices"

	"github.com/larder-db/larder/server/internal/access/acl"
	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/resp"
	"github.com/larder-db/larder/server/session"
)

// sentinelPortOf returns the port at which the client reaches the Sentinel of node n. The cluster metadata has only
// client ports, so all nodes must have their Sentinel port at the same distance from those.
func sentinelPortOf(c session.Client, n *membership.ClusterNode) int {
	if test := c.Host().Embedded; test.HasOpenSentinel() {
		return test.SentinelPorts[n.ClientPort(c.IsSecure())]
	}
	v := c.Host().Config.Load()
	own, sentinel := v.Port, v.ExtraPorts.Sentinel
	if c.IsSecure() {
		own, sentinel = v.TLS.Port, v.ExtraPorts.TLSSentinel
	}
	if sentinel == 0 {
		return n.ClientPort(c.IsSecure())
	}
	return n.ClientPort(c.IsSecure()) + sentinel - own
}

// writeSentinelRole writes the reply of ROLE on the Sentinel port.
func writeSentinelRole(c session.Client, w *resp.Writer) {
	w.Array(2)
	w.BulkString("sentinel")
	w.Array(1)
	w.BulkString(c.Host().Config.Load().Cluster.SentinelMasterName)
}

// sentinelInfoSections are the sections of INFO on the Sentinel port.
var sentinelInfoSections = append(slices.DeleteFunc(slices.Clone(infoSections), func(s infoSection) bool {
	return !slices.Contains([]string{"Server", "Clients", "Stats", "CPU"}, s.name)
}), infoSection{name: "Sentinel", write: infoSentinel})

func infoSentinel(f *infoSnapshot, b *infoText) {
	b.int("sentinel_masters", 1)
	b.int("sentinel_tilt", 0)
	b.int("sentinel_tilt_since_seconds", -1)
	b.int("sentinel_running_scripts", 0)
	b.int("sentinel_scripts_queue_length", 0)
	b.int("sentinel_simulate_failure_flags", 0)
	m := f.host.Topology.Map()
	if len(m.Shards) == 0 {
		return
	}
	shard, status := m.Main(), "ok"
	if !shard.Led {
		status = "odown"
	}
	host, port := m.LeaderAddr(shard, f.viewer.secure)
	b.text("master0", fmt.Sprintf("name=%s,status=%s,address=%s:%d,slaves=%d,sentinels=%d",
		f.config.Cluster.SentinelMasterName, status, host, port, max(len(m.Members(shard))-1, 0), len(m.Nodes)))
}

// infoViewer describes the connection for which INFO is rendered. The zero value is a client of the main port.
type infoViewer struct {
	port   session.PortKind
	secure bool
	user   *acl.User // nil if the viewer may see everything
	policy string    // of the viewer's database; "" if it has none of its own
}

// hides reports whether the viewer is bound to other databases, and must not learn the name of a key.
func (v infoViewer) hides(db int, key string) bool {
	return v.user != nil && v.user.Rights.Bound() && !v.user.Rights.MayKnowIn(db, []byte(key))
}

// tcpPort returns the value of the field tcp_port.
func (f *infoSnapshot) tcpPort() int {
	switch f.viewer.port {
	case session.SentinelPort:
		return f.config.ExtraPorts.Sentinel
	case session.PrimaryPort:
		return f.config.ExtraPorts.Primary
	}
	return f.config.Port
}
