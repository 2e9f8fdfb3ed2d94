package lardertest

import (
	"errors"
	"slices"
)

// These directives open ports whose numbers the package chooses. Pass each as an argument of its own.
const (
	// TLS makes the nodes' addresses accept only TLS, with a generated certificate; see [Cluster.TLSConfig]. Clients need no
	// certificate unless "tls-auth-clients yes" is given too.
	TLS = "tls-port auto"
	// Sentinel gives each node a Sentinel port that needs no login, as is usual for Redis; see [Cluster.SentinelAddrs].
	Sentinel = "sentinel-port auto"
)

// features records which of the package's own directives were given.
type features struct{ tls, sentinel bool }

// extractFeatures separates the package's own directives from those of the server.
func extractFeatures(directives []string) (f features, others []string) {
	f = features{tls: slices.Contains(directives, TLS), sentinel: slices.Contains(directives, Sentinel)}
	return f, slices.DeleteFunc(slices.Clone(directives), func(d string) bool { return d == TLS || d == Sentinel })
}

// SentinelAddrs returns the Sentinel addresses of all nodes, which requires the directive [Sentinel]. The master's name is
// "mymaster", unless sentinel-master-name is given. Each Sentinel stops and restarts with its node.
func (c *Cluster) SentinelAddrs() []string {
	c.t.Helper()
	if !c.features.sentinel {
		c.check(errors.New("there is no Sentinel port: start the server with the directive lardertest.Sentinel"))
	}
	addrs := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		addrs[i] = n.sentinelPort.addr
	}
	return addrs
}

// sentinelPorts returns the value of embedded.Process.SentinelPorts.
func (c *Cluster) sentinelPorts() map[int]int {
	if !c.features.sentinel {
		return nil
	}
	ports := map[int]int{}
	for _, n := range c.nodes {
		ports[n.plainPort.number], ports[n.clientPort.number] = n.sentinelPort.number, n.sentinelPort.number
	}
	return ports
}
