package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"
)

// severity ranks the defects of TLS files that could be loaded. Files never replace others that rank better.
type severity int

const (
	sound     severity = iota
	doubtful           // fails unless the other end has CA certificates that this node lacks
	malformed          // a file is only partly readable
	unusable           // every handshake fails
)

// defect is a reason for handshakes to fail. The zero value means none.
type defect struct {
	severity severity
	err      error
}

// note records err, unless it is nil or d is at least as severe.
func (d *defect) note(s severity, err error) {
	if err != nil && s > d.severity {
		*d = defect{s, err}
	}
}

// verify checks the certificates as clients and other nodes would at the given time, and returns the worst defect.
func (l *loaded) verify(now time.Time) defect {
	d := l.defect
	if l.clients == nil && l.peers == nil {
		return d
	}
	d.note(unusable, l.server.checkLeaf(x509.ExtKeyUsageServerAuth, now))
	if l.peers != nil {
		d.note(unusable, l.client.checkLeaf(x509.ExtKeyUsageClientAuth, now))
		d.note(doubtful, l.server.checkChain(l.cas.pool, x509.ExtKeyUsageServerAuth, now))
		d.note(doubtful, l.client.checkChain(l.cas.pool, x509.ExtKeyUsageClientAuth, now))
	}
	return d
}

// checkLeaf returns an error if the certificate is invalid for a usage, whichever CAs the other end trusts.
func (p *keyPair) checkLeaf(usage x509.ExtKeyUsage, now time.Time) error {
	leaf := p.cert.Leaf
	if now.Before(leaf.NotBefore) {
		return fmt.Errorf("%v is not valid before %s", p, leaf.NotBefore.UTC().Format(time.RFC3339))
	}
	if now.After(leaf.NotAfter) {
		return fmt.Errorf("%v expired at %s", p, leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	itself := x509.NewCertPool()
	itself.AddCert(leaf)
	_, err := leaf.Verify(x509.VerifyOptions{Roots: itself, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now})
	var invalid x509.CertificateInvalidError
	switch {
	case !errors.As(err, &invalid) || invalid.Reason != x509.IncompatibleUsage:
		return nil // other errors, such as unknown extensions, depend on the verifier
	case usage == x509.ExtKeyUsageServerAuth:
		return fmt.Errorf("%v is not valid for server authentication: issue it with the extended key usage serverAuth", p)
	}
	return fmt.Errorf("%v is not valid for client authentication, which tls-cluster needs: issue it with the extended key usage "+
		"clientAuth, or name one that has it in tls-client-cert-file and tls-client-key-file", p)
}

// checkChain returns an error if a node that trusts roots would reject the certificate for a usage.
func (p *keyPair) checkChain(roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time) error {
	o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: now}
	for _, c := range intermediatesOf(&p.cert) {
		o.Intermediates.AddCert(c)
	}
	if _, err := p.cert.Leaf.Verify(o); err != nil {
		return fmt.Errorf("%v does not verify against tls-ca-cert-file or tls-ca-cert-dir, so other nodes would reject it: %w", p, err)
	}
	return nil
}

// trialTimeout limits a trial handshake.
const trialTimeout = 10 * time.Second

// tryHandshake runs a handshake in memory, between a server with the given configuration and a client that supports
// the same versions and ciphers. It finds keys and chains that parse but that TLS cannot use. Trust is left to verify,
// because it changes with time.
func tryHandshake(config *tls.Config, minVersion uint16) error {
	server := config.Clone()
	server.MinVersion, server.SessionTicketsDisabled, server.ClientAuth = minVersion, true, tls.RequestClientCert
	server.ClientCAs = nil
	client := &tls.Config{InsecureSkipVerify: true, MinVersion: minVersion, CipherSuites: config.CipherSuites,
		GetClientCertificate: config.GetClientCertificate}
	shake := func(c *tls.Conn) error {
		defer func() { _ = c.NetConn().Close() }() // unblocks the other end
		return errors.Join(c.SetDeadline(time.Now().Add(trialTimeout)), c.Handshake())
	}
	a, b := net.Pipe()
	serverErr := make(chan error, 1)
	go func() { serverErr <- shake(tls.Server(a, server)) }()
	clientErr := shake(tls.Client(b, client))
	if err := <-serverErr; err != nil || clientErr != nil {
		return fmt.Errorf("a trial handshake with the certificate and key fails (server: %v; client: %v)", err, clientErr)
	}
	return nil
}
