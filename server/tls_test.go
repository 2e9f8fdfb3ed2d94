package server

import (
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
)

func dialTLS(t *testing.T, port int, c *tls.Config) (*servertest.Client, error) {
	t.Helper()
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: servertest.Timeout}, Config: c}
	conn, err := d.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return nil, err
	}
	return servertest.NewClient(t, conn), nil
}

// TestTLS checks that pipelines and large values work over TLS, and that CONFIG SET replaces the certificate only with a matching
// certificate and key.
func TestTLS(t *testing.T) {
	t.Parallel()
	first, second := testcert.NewIdentity(t, "first"), testcert.NewIdentity(t, "second")
	port := servertest.FreePort(t)
	ts := start(t, fmt.Sprintf("tls-port %d", port), "tls-auth-clients no", "tls-cert-file "+first.CertFile, "tls-key-file "+first.KeyFile)
	c, err := dialTLS(t, port, first.Trust(t))
	if err != nil {
		t.Fatal(err)
	}
	c.Send(strings.Repeat(servertest.Line("INCR n")+servertest.Line("GET n"), 500))
	for i := range 500 {
		c.Want(fmt.Sprintf(":%d\r\n", i+1))
		c.Want(servertest.Bulk(fmt.Sprint(i + 1)))
	}
	big := strings.Repeat("x", 5<<20)
	c.Send(servertest.Encode("SET", "big", big) + servertest.Line("GET big") + servertest.Line("QUIT"))
	c.Want("+OK\r\n")
	c.Want(servertest.Bulk(big))
	c.Want("+OK\r\n")
	c.WantEnd()

	// Replace the certificate at run time.
	plain := ts.dial()
	got := plain.Do("CONFIG", "SET", "tls-cert-file", second.CertFile, "tls-key-file", first.KeyFile)
	if !strings.Contains(got, "Unable to update TLS configuration") {
		t.Errorf("a mismatched key: %q", got)
	}
	if _, err := dialTLS(t, port, first.Trust(t)); err != nil {
		t.Errorf("the old certificate is not in use any more: %v", err)
	}
	plain.Must("CONFIG SET tls-cert-file "+second.CertFile+" tls-key-file "+second.KeyFile, "+OK\r\n")
	if _, err := dialTLS(t, port, first.Trust(t)); err == nil {
		t.Error("the old certificate is still in use")
	}
	if _, err := dialTLS(t, port, second.Trust(t)); err != nil {
		t.Errorf("the new certificate is not in use: %v", err)
	}
}

// TestTLSClientsMustShowCertificates checks that by default a TLS client is admitted only with a certificate from the configured CA.
func TestTLSClientsMustShowCertificates(t *testing.T) {
	t.Parallel()
	id, stranger := testcert.NewIdentity(t, "server"), testcert.NewIdentity(t, "stranger")
	port := servertest.FreePort(t)
	start(t, fmt.Sprintf("tls-port %d", port), "tls-cert-file "+id.CertFile, "tls-key-file "+id.KeyFile, "tls-ca-cert-file "+id.CertFile)
	known, err := dialTLS(t, port, id.Trust(t, id.Pair))
	if err != nil {
		t.Fatal(err)
	}
	known.Must("PING", "+PONG\r\n")
	for _, own := range [][]tls.Certificate{nil, {stranger.Pair}} {
		c, err := dialTLS(t, port, id.Trust(t, own...))
		if err != nil {
			continue
		}
		if _, err := c.In.ReadByte(); err == nil {
			t.Error("a client without a trusted certificate was admitted")
		}
	}
}
