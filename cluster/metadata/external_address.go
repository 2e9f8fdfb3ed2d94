package metadata

import (
	"cmp"
	"net/netip"
)

// ExternalAddress holds the parts of a node's address that differ for cluster clients. An empty part is that of Node.Client or
// Node.Secure.
type ExternalAddress struct {
	IPv4       string `json:"ipv4,omitempty" doc:"Host for clients that connect over IPv4"`
	IPv6       string `json:"ipv6,omitempty" doc:"Host for clients that connect over IPv6"`
	Port       int    `json:"port,omitempty" doc:"Replaces the port of client"`
	SecurePort int    `json:"secure_port,omitempty" doc:"Replaces the port of secure"`
}

// Host returns the host for a client that connects over IPv6 or IPv4, given the node's host within the cluster.
func (a ExternalAddress) Host(internal string, ipv6 bool) string {
	if ipv6 {
		return cmp.Or(a.IPv6, internal)
	}
	return cmp.Or(a.IPv4, internal)
}

func (a ExternalAddress) validate(f *Problems, id NodeID) {
	v4, _ := netip.ParseAddr(a.IPv4) // the zero value has no family
	v6, _ := netip.ParseAddr(a.IPv6)
	f.Check(a.IPv4 == "" || v4.Is4(), "node %.50s: the external address %.300q is not an IPv4 address", id, a.IPv4)
	f.Check(a.IPv6 == "" || v6.Is6() && v6.Zone() == "", "node %.50s: the external address %.300q is not an IPv6 address", id, a.IPv6)
	for _, port := range []int{a.Port, a.SecurePort} {
		f.Check(port >= 0 && port <= 65535, "node %.50s: the external port %d is not between 0 and 65535", id, port)
	}
}
