// Package testcert generates X.509 certificates for tests and benchmarks. Most tests can use the ready-made identities and
// authorities of internal/test/testcert/authority.go instead.
package testcert

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"testing"
)

// Issue creates a certificate from a template, and sets its Leaf. Without an issuer it is self-signed. Without a key it gets a
// new P-256 key.
func Issue(template *x509.Certificate, issuer *tls.Certificate, key crypto.Signer) (c tls.Certificate, err error) {
	if key == nil {
		if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			return c, err
		}
	}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return c, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

// MustIssue is like Issue, but fails the test on an error.
func MustIssue(t testing.TB, template *x509.Certificate, issuer *tls.Certificate, key crypto.Signer) tls.Certificate {
	t.Helper()
	c, err := Issue(template, issuer, key)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// Pool returns a pool that holds only c.
func Pool(c tls.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(c.Leaf)
	return pool
}

// Write writes a certificate and its key to two PEM files, replacing each atomically.
func Write(c tls.Certificate, certFile, keyFile string) error {
	key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		return err
	}
	return errors.Join(WritePEM(certFile, "CERTIFICATE", c.Certificate[0]), WritePEM(keyFile, "PRIVATE KEY", key))
}

// WritePEM atomically replaces a file with one PEM block.
func WritePEM(path, kind string, der []byte) error {
	if err := os.WriteFile(path+".new", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}
