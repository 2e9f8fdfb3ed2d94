package metadata

import (
	"net"
	"strings"
)

// vacate marks those addresses of n as unknown that successor has taken. As in Redis Cluster, their port becomes 0.
func (n *Node) vacate(successor *Node) {
	withoutPort := func(address string) string {
		host, _, _ := net.SplitHostPort(address) // the metadata is valid
		return net.JoinHostPort(host, "0")
	}
	if n.Peer == successor.Peer {
		n.Peer = withoutPort(n.Peer)
	}
	if n.Client == successor.Client {
		n.Client, n.Secure = withoutPort(n.Client), ""
	}
}

// IsVacated reports whether an address has port 0, at which no node can be reached.
func IsVacated(address string) bool { return strings.HasSuffix(address, ":0") }

// HasVacatedAddress reports whether another member may have taken one of the node's addresses, so that it must announce itself again.
func (n *Node) HasVacatedAddress() bool { return IsVacated(n.Peer) || IsVacated(n.Client) }
