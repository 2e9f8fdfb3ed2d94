package testcert

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"testing"
	"time"
)

// Signer is a certificate authority (CA) that issues node certificates.
type Signer struct {
	Certificate *x509.Certificate
	key         crypto.Signer
}

// Authority creates a self-signed CA that expires at notAfter.
func Authority(t testing.TB, name string, notAfter time.Time) Signer {
	t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: notAfter.Add(-1000 * time.Hour), NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	c := MustIssue(t, template, nil, nil)
	return Signer{c.Leaf, c.PrivateKey.(crypto.Signer)}
}

// Renewed returns a CA with the same name and key, whose certificate expires at notAfter.
func (s Signer) Renewed(t testing.TB, notAfter time.Time) Signer {
	t.Helper()
	template := *s.Certificate
	template.SerialNumber, template.NotAfter = big.NewInt(2), notAfter
	return Signer{MustIssue(t, &template, nil, s.key).Leaf, s.key}
}

// Sign issues a server and client certificate for 127.0.0.1.
func (s Signer) Sign(t testing.TB, notAfter time.Time) tls.Certificate {
	t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(notAfter.UnixNano()), Subject: pkix.Name{CommonName: "node"}, NotBefore: notAfter.Add(-1000 * time.Hour), NotAfter: notAfter,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}
	return MustIssue(t, template, &tls.Certificate{Leaf: s.Certificate, PrivateKey: s.key}, nil)
}

// WriteSelfSigned writes a certificate and its key to two files, replacing each atomically.
func WriteSelfSigned(t testing.TB, c tls.Certificate, certFile, keyFile string) {
	t.Helper()
	if err := Write(c, certFile, keyFile); err != nil {
		t.Fatal(err)
	}
}
