package testcert

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net"
	"path/filepath"
	"testing"
	"time"
)

// Identity is a self-signed certificate for 127.0.0.1 and its key, in two PEM files.
type Identity struct {
	CertFile, KeyFile string
	Pair              tls.Certificate
}

// NewIdentity creates an identity. Its files are removed when the test ends.
func NewIdentity(t testing.TB, name string) Identity {
	t.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	dir := t.TempDir()
	id := Identity{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), MustIssue(t, template, nil, nil)}
	WriteSelfSigned(t, id.Pair, id.CertFile, id.KeyFile)
	return id
}

// Trust returns a client configuration that trusts only this identity, and presents clientCerts, if any.
func (id Identity) Trust(t testing.TB, clientCerts ...tls.Certificate) *tls.Config {
	t.Helper()
	cert, err := x509.ParseCertificate(id.Pair.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &tls.Config{RootCAs: pool, Certificates: clientCerts}
}
