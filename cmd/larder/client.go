package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/larder-db/larder/cmd/internal/transfer"
	"github.com/larder-db/larder/internal/textfile"
)

// clientFlags holds the flags for connecting to a server as a client. They are named as in redis-cli.
type clientFlags struct {
	User string `help:"ACL user name." placeholder:"NAME"`
	Pass string `help:"Password. Prefer the environment variable, which other users cannot see." env:"REDISCLI_AUTH" placeholder:"PASSWORD"`
	tlsFlags
}

// tlsFlags holds the flags for connecting with TLS.
type tlsFlags struct {
	TLS      bool   `name:"tls" help:"Connect with TLS."`
	CACert   string `name:"cacert" help:"CA certificates to trust instead of the system's." placeholder:"FILE"`
	Cert     string `help:"Client certificate." and:"cert" placeholder:"FILE"`
	Key      string `help:"Private key of the client certificate." and:"cert" placeholder:"FILE"`
	SNI      string `name:"sni" help:"Name expected in the server's certificate, if it differs from the host name." placeholder:"NAME"`
	Insecure bool   `help:"Do not verify the server's certificate. An attacker on the network can then read and modify the traffic."`
}

func (l *clientFlags) dialer() (d transfer.Dialer, err error) {
	d = transfer.Dialer{User: l.User, Password: l.Pass}
	d.TLS, err = l.tlsConfig()
	d.RenewTLS = l.renewing(d.TLS)
	return d, err
}

// renewing returns a function that reads the certificate files again, since they may be renewed while a command runs.
// While the files are unusable, that function returns the last valid configuration, starting with loaded.
func (l tlsFlags) renewing(loaded *tls.Config) func() *tls.Config {
	var valid atomic.Pointer[tls.Config]
	valid.Store(loaded)
	return func() *tls.Config {
		if c, err := l.loadTLSConfig(); err == nil {
			valid.Store(c)
		}
		return valid.Load()
	}
}

// tlsConfig returns the TLS configuration, or nil without --tls.
func (l tlsFlags) tlsConfig() (*tls.Config, error) {
	if l.TLS {
		return l.loadTLSConfig()
	}
	if l.CACert != "" || l.Cert != "" || l.SNI != "" || l.Insecure {
		return nil, errors.New("--cacert, --cert, --sni and --insecure require --tls")
	}
	return nil, nil
}

// loadTLSConfig builds a TLS configuration from the certificate flags, regardless of --tls.
func (l tlsFlags) loadTLSConfig() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: l.SNI, InsecureSkipVerify: l.Insecure}
	if l.CACert != "" {
		pem, err := textfile.ReadKeys(l.CACert)
		if err != nil {
			return nil, err
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no certificate", l.CACert)
		}
	}
	if l.Cert != "" {
		own, err := textfile.ReadKeyPair(l.Cert, l.Key)
		if err != nil {
			return nil, fmt.Errorf("client certificate: %w", err)
		}
		// Certificates would withhold one whose issuer the server does not list.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
	}
	return c, nil
}
