package certs

import (
	"crypto/tls"
	"crypto/x509"

	"github.com/larder-db/larder/server/config"
)

// Dialing returns the configuration for connections to a server outside the cluster. It presents the certificate of
// AsClient, and trusts the system's CAs besides the node's. A public CA therefore need not be added to the node's CA
// files, where it would also admit clients.
func Dialing(t config.TLS) (c *tls.Config, err error) {
	c = &tls.Config{MinVersion: tls.VersionTLS12}
	if c.Certificates, err = AsClient(t); err != nil {
		return nil, err
	}
	if !hasCAs(t) {
		return c, nil
	}
	cas, err := loadCAs(t)
	if err == nil {
		err = cas.damage // the caller then keeps its previous configuration
	}
	if err != nil {
		return nil, err
	}
	if c.RootCAs, err = x509.SystemCertPool(); err != nil {
		c.RootCAs = x509.NewCertPool()
	}
	for _, ca := range cas.list {
		c.RootCAs.AddCert(ca)
	}
	return c, nil
}
