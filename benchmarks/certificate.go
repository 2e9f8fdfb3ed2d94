package main

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"path/filepath"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
)

// createCertificate creates a certificate with a P-256 key that serves as the authority and for all servers. It returns the
// directives that use it, and a configuration for clients. It is valid on the loopback interface and in the given zones.
func (b *bench) createCertificate(zones ...*zone) (directives []string, trust *tls.Config, err error) {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: "server"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true}
	for _, z := range zones {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(z.ip()))
	}
	cert, err := testcert.Issue(template, nil, nil)
	if err != nil {
		return nil, nil, err
	}
	trust = &tls.Config{RootCAs: testcert.Pool(cert)}
	certFile, keyFile := b.certificateFile(), filepath.Join(b.dir, "server.key")
	err = testcert.Write(cert, certFile, keyFile)
	return []string{"--tls-cert-file", certFile, "--tls-key-file", keyFile, "--tls-ca-cert-file", certFile, "--tls-auth-clients", "no"}, trust, err
}

func (b *bench) certificateFile() string { return filepath.Join(b.dir, "server.crt") }
