package integration

import (
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
)

// certAuthority signs certificates for tests.
type certAuthority struct{ testcert.Signer }

func newCertAuthority(t testing.TB) certAuthority {
	t.Helper()
	return certAuthority{testcert.Authority(t, "tests", time.Now().Add(time.Hour))}
}

func (a certAuthority) write(t testing.TB, dir, name string) {
	t.Helper()
	if err := testcert.WritePEM(filepath.Join(dir, name), "CERTIFICATE", a.Certificate.Raw); err != nil {
		t.Fatal(err)
	}
}

// issue writes a server and client certificate for 127.0.0.1 to path.pem, and its key to path.key.
func (a certAuthority) issue(t testing.TB, path string) {
	t.Helper()
	testcert.WriteSelfSigned(t, a.Sign(t, a.Certificate.NotAfter), path+".pem", path+".key")
}

// newTLSFiles creates a CA and a node certificate. It returns the directives that use them, and a matching client configuration.
func newTLSFiles(t *testing.T) (directives []string, client *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	ca := newCertAuthority(t)
	ca.write(t, dir, "ca.pem")
	ca.issue(t, filepath.Join(dir, "node"))
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "node.pem"), filepath.Join(dir, "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	return []string{"--tls-cert-file", filepath.Join(dir, "node.pem"), "--tls-key-file", filepath.Join(dir, "node.key"),
		"--tls-ca-cert-file", filepath.Join(dir, "ca.pem")}, &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}}
}
