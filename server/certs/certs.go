// Package certs builds TLS configurations from the tls-* directives and the files that they name.
//
// Files are tried before they are used, and never replace files that work better. At startup there are no others, so a
// node then uses whatever it can load, and reports the defect.
//
//	certs.go    one configuration for clients, and one for other nodes
//	renewal.go  reloading of changed files, and expiry warnings
//	verify.go   checking certificates as the other end would
//	key.go      the node's certificates, and their private keys
//	chain.go    completing a chain, and its expiry
//	files.go    CA files, and detecting changes
//	names.go    the user names in a client's certificate
//	dial.go     the configuration for connections to another cluster
//	ciphers.go  tls-ciphers and tls-protocols
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"time"

	"github.com/larder-db/larder/server/config"
)

// Listening returns the configuration for a client listener. Each handshake uses the current settings.
func (s *Settings) Listening() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS12, // overridden by the current settings
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.inUse().clients, nil },
	}
}

// Peers returns the current configuration for connections to and from other nodes, or nil without tls-cluster.
func (s *Settings) Peers() *tls.Config { return s.inUse().peers }

// Check returns an error if the TLS files of v cannot be loaded, or if clients or other nodes would reject them.
func Check(v *config.Values) error {
	l, err := load(v.TLS, v.Cluster.TLS)
	if err != nil {
		return err
	}
	return l.verify(time.Now()).err
}

// loaded is the immutable result of reading the TLS files once.
type loaded struct {
	clients, peers *tls.Config // nil without a TLS port, and without tls-cluster
	server, client *keyPair    // presented to nodes that connect, and to nodes that are dialed; often the same
	cas            authorities
	validity       *validity // of the certificate that expires first
	defect         defect    // the worst one that does not depend on the time
}

// load reads the files that t names. cluster is the value of tls-cluster.
func load(t config.TLS, cluster bool) (l *loaded, err error) {
	l = new(loaded)
	listens, hasPair := t.Listens(), t.CertFile != "" && t.KeyFile != ""
	verifiesClients := listens && t.AuthClients != config.TLSAuthNo
	switch {
	case !listens && !cluster:
		return l, nil
	case listens && !hasPair:
		return nil, errors.New("tls-port needs tls-cert-file and tls-key-file")
	case cluster && !(hasPair && hasCAs(t)):
		return nil, errors.New("tls-cluster needs tls-cert-file, tls-key-file and tls-ca-cert-file or tls-ca-cert-dir")
	}
	var caErr error
	if hasCAs(t) {
		l.cas, caErr = loadCAs(t)
	} else if verifiesClients {
		caErr = errors.New("tls-auth-clients needs tls-ca-cert-file or tls-ca-cert-dir; or set tls-auth-clients no")
	}
	if l.server, err = serverFiles(t).load(l.cas.list); err != nil {
		return nil, err
	}
	if caErr != nil && (cluster || verifiesClients) {
		return nil, caErr
	}
	l.defect.note(doubtful, caErr) // the chain may be incomplete
	l.defect.note(malformed, errors.Join(l.cas.damage, l.server.damage))
	l.validity = validityOf(&l.server.cert, nil)
	if listens {
		if l.clients, err = forClients(t, l.server.cert, l.cas.pool); err != nil {
			return nil, err
		}
		l.defect.note(unusable, tryHandshake(l.clients, l.clients.MinVersion))
	}
	if cluster {
		if err := l.loadPeers(t); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// forClients builds the configuration for client connections from Redis's TLS directives.
func forClients(t config.TLS, cert tls.Certificate, cas *x509.CertPool) (c *tls.Config, err error) {
	c = &tls.Config{Certificates: []tls.Certificate{cert}, SessionTicketsDisabled: !t.SessionCaching}
	if c.MinVersion, c.MaxVersion, err = versions(t); err != nil {
		return nil, err
	}
	if c.CipherSuites, err = ciphers(t.Ciphers); err != nil {
		return nil, err
	}
	if err := checkCipherSuites(t, c.MaxVersion); err != nil {
		return nil, err
	}
	if t.AuthClients == config.TLSAuthNo {
		return c, nil
	}
	c.ClientCAs, c.ClientAuth = cas, tls.RequireAndVerifyClientCert
	if t.AuthClients == config.TLSAuthOptional {
		c.ClientAuth = tls.VerifyClientCertIfGiven
	}
	return c, nil
}

// loadPeers builds the mutual TLS configuration for tls-cluster. Both nodes must present a certificate signed by a CA
// in tls-ca-cert-file or tls-ca-cert-dir.
func (l *loaded) loadPeers(t config.TLS) (err error) {
	l.client = l.server
	if files := clientFiles(t); files != l.server.keyFiles {
		if l.client, err = files.load(l.cas.list); err != nil {
			return err
		}
	}
	l.peers = &tls.Config{
		Certificates:         []tls.Certificate{l.server.cert},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &l.client.cert, nil },
		RootCAs:              l.cas.pool, ClientCAs: l.cas.pool,
		ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12,
	}
	l.validity = validityOf(&l.server.cert, l.cas.list)
	if v := validityOf(&l.client.cert, l.cas.list); v.notAfter.Before(l.validity.notAfter) {
		l.validity = v
	}
	l.defect.note(malformed, l.client.damage)
	l.defect.note(unusable, tryHandshake(l.peers, tls.VersionTLS13)) // nodes use no older version
	return nil
}
