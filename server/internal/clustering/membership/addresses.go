package membership

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// Offsets of the default cluster and admin ports from the client port.
const (
	clusterPortOffset = 10000
	adminPortOffset   = 1000
)

// Addresses holds the addresses that a node listens on and those that it announces, all as host:port.
type Addresses struct {
	PeerBind []string // listen addresses of the cluster port; empty if the port stays closed
	Admin    string   // listen address of the admin API; "" if it is disabled
	Client   string   // announced client address
	secure   string   // announced TLS client address; set only if the node has both a plain and a TLS port
	Peer     string   // announced cluster address; "" if the node has no cluster port
}

// derivedPort resolves a port directive: a positive value is used as is, 0 means base+offset, and -1 disables the port.
// It returns 0 if the port is disabled or cannot be derived.
func derivedPort(given, base, offset int) int {
	switch {
	case given > 0:
		return given
	case given < 0 || base == 0 || base+offset > 65535:
		return 0
	}
	return base + offset
}

// AddressesOf derives a node's addresses from its configuration. toMember is the local address of a connection to a
// cluster member, or "". Its host is announced unless the configuration overrides it.
func AddressesOf(v *config.Values, toMember string) Addresses {
	c := &v.Cluster
	port := derivedPort(c.Port, v.Port, clusterPortOffset)
	a := Addresses{}
	if admin := derivedPort(c.AdminPort, v.Port, adminPortOffset); admin > 0 {
		a.Admin = net.JoinHostPort(c.AdminBind, strconv.Itoa(admin))
	}
	host := announcedHost(v, toMember)
	clientPort := v.Port
	if clientPort == 0 {
		clientPort = v.TLS.Port
	}
	if c.AnnouncePort > 0 {
		clientPort = c.AnnouncePort
	}
	a.Client = net.JoinHostPort(host, strconv.Itoa(clientPort))
	if v.Port != 0 && v.TLS.Port != 0 {
		a.secure = net.JoinHostPort(host, strconv.Itoa(v.TLS.Port))
	}
	if port == 0 {
		return a
	}
	for _, b := range peerHosts(v) {
		if !authenticatesPeers(c) {
			break
		}
		a.PeerBind = append(a.PeerBind, net.JoinHostPort(b, strconv.Itoa(port)))
	}
	announced := port
	if c.AnnounceBusPort > 0 {
		announced = c.AnnounceBusPort
	}
	a.Peer = net.JoinHostPort(host, strconv.Itoa(announced))
	return a
}

// authenticatesPeers reports whether peers must present the cluster secret or a certificate. Otherwise the cluster port
// stays closed, even on loopback, because a peer has full control without any password.
func authenticatesPeers(c *config.Cluster) bool { return c.Secret != "" || c.TLS }

// MayHavePeers returns an error if the configuration needs a cluster port but does not authenticate peers adequately.
func MayHavePeers(v *config.Values) error {
	c, asked := &v.Cluster, ""
	switch {
	case c.Secret != "":
		return nil
	case c.TLS && c.TLSOptional:
		return errors.New("tls-cluster-optional needs cluster-secret: otherwise anyone could join as a node without TLS")
	case c.TLS && v.TLS.Listens() && v.TLS.AuthClients != config.TLSAuthNo:
		return errors.New("tls-cluster needs cluster-secret too if clients have certificates from the same CA " +
			"(tls-auth-clients): otherwise any client could join as a node")
	case c.TLS:
		return nil
	case c.Join != "":
		asked = "cluster-join"
	case c.Port > 0:
		asked = "cluster-port"
	default:
		return nil
	}
	return fmt.Errorf("%s needs cluster-secret, the same on all nodes, or tls-cluster: otherwise anyone who can reach the port has "+
		"full control of the cluster", asked)
}

// errNoPeers is returned when a member of a multi-node cluster starts without a cluster port.
var errNoPeers = errors.New("this node belongs to a multi-node cluster but has no cluster port: it needs cluster-secret (or tls-cluster), " +
	"and cluster-port if port is 0")

// peerHosts returns the hosts to bind the cluster port to: the client bind addresses, or only loopback addresses if
// peers are not authenticated. The result is never empty.
func peerHosts(v *config.Values) (hosts []string) {
	for _, b := range v.Bind {
		switch b = strings.TrimPrefix(b, "-"); {
		case b == "*":
			hosts = append(hosts, "0.0.0.0")
		case b == "::*":
			continue // the cluster port uses IPv6 only for an explicit IPv6 address
		default:
			hosts = append(hosts, b)
		}
	}
	if authenticatesPeers(&v.Cluster) && len(hosts) > 0 {
		return hosts
	}
	var local []string
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil && ip.IsLoopback() {
			local = append(local, h)
		}
	}
	if len(local) == 0 {
		local = []string{"127.0.0.1"}
	}
	return local
}

// announcedHost returns the host that the node announces to clients and peers. See AddressesOf for toMember.
func announcedHost(v *config.Values, toMember string) string {
	if v.Cluster.AnnounceIP != "" {
		return v.Cluster.AnnounceIP
	}
	if !authenticatesPeers(&v.Cluster) {
		return peerHosts(v)[0]
	}
	if host, _, err := net.SplitHostPort(toMember); err == nil && listensOn(v, host) {
		return host
	}
	for _, b := range peerHosts(v) {
		if ip := net.ParseIP(b); ip != nil && !ip.IsUnspecified() {
			return b
		}
	}
	if ip := firstUnicastAddress(); ip != "" {
		return ip
	}
	return "127.0.0.1"
}

// listensOn reports whether the cluster port is bound to host, directly or through a wildcard address.
func listensOn(v *config.Values, host string) bool {
	for _, b := range peerHosts(v) {
		if ip := net.ParseIP(b); b == host || ip != nil && ip.IsUnspecified() {
			return true
		}
	}
	return false
}

// firstUnicastAddress returns this machine's first global unicast IPv4 address, or "" if it has none.
func firstUnicastAddress() string {
	list, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	for _, a := range list {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() && n.IP.To4() != nil {
			return n.IP.String()
		}
	}
	return ""
}
