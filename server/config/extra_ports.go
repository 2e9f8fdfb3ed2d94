package config

import "slices"

// ExtraPorts are the optional client ports on which a node of a single shard presents itself differently than on port
// and tls-port. 0 disables a port.
type ExtraPorts struct {
	Sentinel, TLSSentinel int
	Primary, TLSPrimary   int
}

var extraPortsTable = []Directive{
	{Name: "sentinel-port", Default: "0", About: "TCP port on which the node answers as a Redis Sentinel; 0 disables it. Its distance from port must be the same on all nodes. Only with cluster-enabled no.",
		setting: bindField(number[int]{0, 65535, 1}, func(v *Values) *int { return &v.ExtraPorts.Sentinel })},
	{Name: "tls-sentinel-port", Default: "0", About: "Like sentinel-port, for TLS clients. It requires tls-port.",
		setting: bindField(number[int]{0, 65535, 1}, func(v *Values) *int { return &v.ExtraPorts.TLSSentinel })},
	{Name: "primary-port", Default: "0", About: "TCP port for clients on which every node reports itself as a master, for use behind a load balancer; 0 disables it. Only with cluster-enabled no.",
		setting: bindField(number[int]{0, 65535, 1}, func(v *Values) *int { return &v.ExtraPorts.Primary })},
	{Name: "tls-primary-port", Default: "0", About: "Like primary-port, for TLS clients. It requires tls-port.",
		setting: bindField(number[int]{0, 65535, 1}, func(v *Values) *int { return &v.ExtraPorts.TLSPrimary })},
}

// checkExtraPorts records a fault for each extra port that cannot work with the other directives.
func (l *loader) checkExtraPorts() {
	v := l.values
	used := map[int]string{v.Port: "port", v.TLS.Port: "tls-port", v.MetricsPort: "metrics-port"}
	for _, p := range []struct {
		name   string
		port   int
		secure bool
	}{
		{"sentinel-port", v.ExtraPorts.Sentinel, false}, {"tls-sentinel-port", v.ExtraPorts.TLSSentinel, true},
		{"primary-port", v.ExtraPorts.Primary, false}, {"tls-primary-port", v.ExtraPorts.TLSPrimary, true},
	} {
		at := l.setAt[p.name]
		switch {
		case p.port == 0:
			continue
		case v.Cluster.Enabled:
			at.Reason = p.name + " requires cluster-enabled no: in cluster mode, use a client for Redis Cluster"
		case p.secure && v.TLS.Port == 0:
			at.Reason = p.name + " requires tls-port"
		case !p.secure && v.Port == 0:
			at.Reason = p.name + " requires port"
		case used[p.port] != "":
			at.Reason = p.name + " must differ from " + used[p.port]
		}
		if used[p.port] = p.name; at.Reason != "" {
			l.addFault(at)
		}
	}
}

// checkTLSAdminPort records a fault if tls-admin-port cannot work with the other directives.
func (l *loader) checkTLSAdminPort() {
	v, at := l.values, l.setAt["tls-admin-port"]
	p := v.ExtraPorts
	switch port := v.TLS.AdminPort; {
	case port == 0:
		return
	case v.Cluster.AdminToken == "":
		at.Reason = "tls-admin-port requires admin-token"
	case v.TLS.CertFile == "" || v.TLS.KeyFile == "":
		at.Reason = "tls-admin-port requires tls-cert-file and tls-key-file"
	case len(v.Bind) == 0:
		at.Reason = "tls-admin-port requires a bind address"
	case port == v.Cluster.AdminPort:
		at.Reason = "tls-admin-port must differ from admin-port: set admin-port -1 to serve only HTTPS"
	case slices.Contains([]int{v.Port, v.TLS.Port, v.MetricsPort, v.Cluster.Port, p.Sentinel, p.TLSSentinel, p.Primary, p.TLSPrimary}, port):
		at.Reason = "tls-admin-port must differ from all other ports"
	default:
		return
	}
	l.addFault(at)
}
