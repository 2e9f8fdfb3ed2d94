package server

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
)

// TestTLSKeyWithPassword checks that an encrypted private key is loaded with tls-key-file-pass, and that a wrong password
// prevents startup.
func TestTLSKeyWithPassword(t *testing.T) {
	t.Parallel()
	id := testcert.NewIdentity(t, "server")
	keyPEM, err := os.ReadFile(id.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(keyPEM)
	//lint:ignore SA1019 it is what is tested
	sealed, err := x509.EncryptPEMBlock(zeros{}, block.Type, block.Bytes, []byte("secret"), x509.PEMCipherAES256)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "sealed.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(sealed), 0o600); err != nil {
		t.Fatal(err)
	}
	port := servertest.FreePort(t)
	with := func(password string) (*testServer, error) {
		return tryStart(t, fmt.Sprintf("tls-port %d", port), "tls-auth-clients no", "tls-cert-file "+id.CertFile, "tls-key-file "+file, "tls-key-file-pass "+password)
	}
	if _, err := with("wrong"); err == nil {
		t.Error("a wrong password was accepted")
	}
	if _, err := with("secret"); err != nil {
		t.Fatal(err)
	}
	c, err := dialTLS(t, port, id.Trust(t))
	if err != nil {
		t.Fatal(err)
	}
	c.Must("PING", "+PONG\r\n")
}

// zeros is a reader of zeros, in place of a random source.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// TestTLSCiphers checks that tls-ciphers selects the cipher suite, can be changed at run time, and rejects unknown names.
func TestTLSCiphers(t *testing.T) {
	t.Parallel()
	id := testcert.NewIdentity(t, "server")
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprintf("tls-port %d", port), "tls-auth-clients no", "tls-cert-file "+id.CertFile, "tls-key-file "+id.KeyFile,
		"tls-protocols TLSv1.2", "tls-ciphers ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384")
	trust := id.Trust(t)
	used := func() uint16 {
		conn, err := tls.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port), trust)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		return conn.ConnectionState().CipherSuite
	}
	if got := used(); got != tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 {
		t.Errorf("%s is used", tls.CipherSuiteName(got))
	}
	plain := ts.dial()
	plain.Must("CONFIG SET tls-ciphers ECDHE-ECDSA-CHACHA20-POLY1305", "+OK\r\n")
	if got := used(); got != tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 {
		t.Errorf("%s is used", tls.CipherSuiteName(got))
	}
	if got := plain.Do("CONFIG", "SET", "tls-ciphers", "NOSUCH"); !strings.Contains(got, "Unable to update TLS") {
		t.Errorf("an unknown cipher: %q", got)
	}
}
