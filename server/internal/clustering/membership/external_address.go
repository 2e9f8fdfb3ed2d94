package membership

import (
	"cmp"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
)

// externalDirectives set the address at which cluster clients reach the node. Nodes and the console never use that address.
var externalDirectives = []string{
	"cluster-announce-client-ipv4", "cluster-announce-client-ipv6", "cluster-announce-client-port", "cluster-announce-client-tls-port",
}

// externalAddress returns metadata.Node.External.
func externalAddress(v *config.Values) metadata.ExternalAddress {
	c := &v.Cluster
	a := metadata.ExternalAddress{IPv4: c.AnnounceClientIPv4, IPv6: c.AnnounceClientIPv6}
	switch {
	case v.Port == 0: // Node.Client has the TLS port
		a.Port = c.AnnounceClientTLSPort
	case v.TLS.Port == 0:
		a.Port = c.AnnounceClientPort
	default:
		a.Port, a.SecurePort = c.AnnounceClientPort, c.AnnounceClientTLSPort
	}
	return a
}

// WithExternalAddresses returns the map for a cluster client that connects over IPv6 or IPv4. It does not modify m.
func (m *ClusterMap) WithExternalAddresses(ipv6 bool) *ClusterMap {
	if !slices.ContainsFunc(m.Nodes, func(n ClusterNode) bool { return n.external != metadata.ExternalAddress{} }) {
		return m
	}
	external := *m
	external.Nodes = slices.Clone(m.Nodes)
	for i := range external.Nodes {
		n := &external.Nodes[i]
		n.Host = n.external.Host(n.Host, ipv6)
		n.Port = cmp.Or(n.external.Port, n.Port)
		n.TLSPort = cmp.Or(n.external.SecurePort, n.TLSPort)
	}
	return &external
}
