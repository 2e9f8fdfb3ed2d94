package session

import (
	"net/netip"

	"github.com/larder-db/larder/server/internal/clustering/membership"
	"github.com/larder-db/larder/server/node"
)

// addressChoice selects which of a node's addresses a client is given in cluster mode.
type addressChoice struct {
	secure   bool
	external bool // cluster-announce-client-ipv4 and its siblings apply
	ipv6     bool
}

// addressChoice returns the choice for the session's client. The console and other nodes need the addresses within the cluster.
// As in Valkey, a Unix socket counts as IPv6.
func (s *session) addressChoice() addressChoice {
	peer, err := netip.ParseAddrPort(s.clientAddr())
	isIPv4 := err == nil && peer.Addr().Unmap().Is4()
	return addressChoice{secure: s.conn.Secure(), external: s.duties.Translates && !s.identity.SharesLogin(), ipv6: !isIPv4}
}

// of returns the chosen address of a node, or "" for the zero value.
func (c addressChoice) of(a node.Reach) string {
	if !c.external {
		return a.By(c.secure)
	}
	return a.External(c.secure, c.ipv6)
}

// ClusterMap returns the topology with the addresses at which the client reaches the nodes in cluster mode.
func (c Client) ClusterMap() *membership.ClusterMap {
	m, choice := c.s.host.Topology.Map(), c.s.addressChoice()
	if !choice.external {
		return m
	}
	return m.WithExternalAddresses(choice.ipv6)
}
