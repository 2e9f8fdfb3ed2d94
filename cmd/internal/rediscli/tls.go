package rediscli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"

	"github.com/larder-db/larder/internal/textfile"
)

// tlsConfig returns the configuration for a connection to address.
func (o *options) tlsConfig(address string) (*tls.Config, error) {
	// VerifyConnection replaces the default verification.
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: cmp.Or(o.serverName, o.host), InsecureSkipVerify: true}
	var roots *x509.CertPool // nil selects the system's
	if o.caCert != "" {
		text, err := textfile.ReadKeys(o.caCert)
		if err != nil {
			return nil, err
		}
		if roots = x509.NewCertPool(); !roots.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s contains no certificate", o.caCert)
		}
	}
	if !o.insecure {
		c.VerifyConnection = func(s tls.ConnectionState) error { return o.verify(s.PeerCertificates, roots, address) }
	}
	if o.cert != "" || o.key != "" {
		own, err := textfile.ReadKeyPair(o.cert, o.key)
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{own}
	}
	return c, nil
}

// verify checks the certificates of the server at address. On loopback it skips the name, unless --sni asks for one:
// health checks connect to 127.0.0.1, which certificates rarely name.
func (o *options) verify(chain []*x509.Certificate, roots *x509.CertPool, address string) error {
	v := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), DNSName: cmp.Or(o.serverName, o.host)}
	for _, c := range chain[1:] {
		v.Intermediates.AddCert(c)
	}
	host, _, _ := net.SplitHostPort(address)
	isLocal := address == o.socket || host == "localhost" || net.ParseIP(host).IsLoopback()
	if o.serverName == "" && (isLocal || chain[0].VerifyHostname(host) == nil) { // after a redirection, host is not o.host
		v.DNSName = ""
	}
	_, err := chain[0].Verify(v)
	return err
}
