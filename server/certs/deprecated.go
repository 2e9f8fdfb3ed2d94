package certs

import (
	"crypto/tls"

	"github.com/larder-db/larder/server/config"
)

// ForPeers returns the TLS configuration for connections between nodes, or nil without tls-cluster.
//
// Deprecated: Use [Settings.Peers], which picks up renewed certificates.
func ForPeers(v *config.Values) (*tls.Config, error) {
	if !v.Cluster.TLS {
		return nil, nil
	}
	t := v.TLS
	t.Port, t.AdminPort = 0, 0 // the settings for clients do not matter
	l, err := load(t, true)
	if err != nil {
		return nil, err
	}
	return l.peers, nil
}
