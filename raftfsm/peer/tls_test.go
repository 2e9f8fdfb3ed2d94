package peer

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
)

// authority signs certificates of nodes.
type authority struct{ tls.Certificate }

func newAuthority(t *testing.T) *authority {
	t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"},
		NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	return &authority{testcert.MustIssue(t, template, nil, nil)}
}

// config returns the TLS configuration of a node that trusts a and has a certificate from signer.
func (a *authority) config(t *testing.T, signer *authority) *tls.Config {
	t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(2), NotAfter: time.Now().Add(time.Hour),
		DNSNames:    []string{"node.invalid"},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}
	own := testcert.MustIssue(t, template, &signer.Certificate, nil)
	return &tls.Config{RootCAs: testcert.Pool(a.Certificate), Certificates: []tls.Certificate{own}}
}

func always(c *tls.Config) func() *tls.Config { return func() *tls.Config { return c } }

// TestHandshakeUsesCurrentTLSConfig checks that both ends pick up rotated certificates and authorities without a
// restart.
func TestHandshakeUsesCurrentTLSConfig(t *testing.T) {
	old, renewed := newAuthority(t), newAuthority(t)
	s := Service{Raft, 1}
	oa, ob := options("a"), options("b")
	var ca, cb atomic.Pointer[tls.Config]
	ca.Store(old.config(t, old))
	cb.Store(old.config(t, old))
	oa.TLS, ob.TLS = ca.Load, cb.Load
	a, b := listen(t, oa), listen(t, ob)
	l := b.Serve(s)
	checkHandshake := func(want bool) {
		t.Helper()
		dialed, err := dial(t, a, b, s)
		if (err == nil) != want {
			t.Fatal(err)
		}
		if err != nil {
			return
		}
		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		checkRoundTrip(t, dialed, accepted)
	}
	checkHandshake(true)
	cb.Store(renewed.config(t, renewed))
	checkHandshake(false)
	ca.Store(renewed.config(t, renewed))
	checkHandshake(true)
}

// TestMutualTLSVerifiesBothEnds checks that untrusted or missing certificates, a wrong server name, plaintext and a
// wrong secret are rejected.
func TestMutualTLSVerifiesBothEnds(t *testing.T) {
	ours, other := newAuthority(t), newAuthority(t)
	s := Service{Raft, 1}
	try := func(change func(a, b *Options)) error {
		oa, ob := options("a"), options("b")
		oa.TLS, ob.TLS = always(ours.config(t, ours)), always(ours.config(t, ours))
		change(&oa, &ob)
		a, b := listen(t, oa), listen(t, ob)
		l := b.Serve(s)
		dialed, err := dial(t, a, b, s)
		if err != nil {
			return err
		}
		accepted, err := l.Accept()
		if err != nil {
			return err
		}
		checkRoundTrip(t, dialed, accepted)
		return nil
	}
	if err := try(func(_, _ *Options) {}); err != nil {
		t.Fatal(err)
	}
	if err := try(func(a, b *Options) { a.Secret, b.Secret = "", ""; a.Bind = nil }); err != nil {
		t.Fatal(err)
	}
	if err := try(func(a, _ *Options) { a.TLS().ServerName = "node.invalid" }); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(a, b *Options){
		"untrusted dialer":             func(a, _ *Options) { a.TLS = always(ours.config(t, other)) },
		"untrusted acceptor":           func(_, b *Options) { b.TLS = always(ours.config(t, other)) },
		"dialer without a certificate": func(a, _ *Options) { a.TLS().Certificates = nil },
		"wrong server name":            func(a, _ *Options) { a.TLS().ServerName = "other.invalid" },
		"plain to TLS":                 func(a, _ *Options) { a.TLS = nil },
		"TLS to plain":                 func(_, b *Options) { b.TLS = nil },
	} {
		if err := try(change); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	if err := try(func(a, _ *Options) { a.Secret = "guess" }); !errors.Is(err, ErrSecret) {
		t.Error(err)
	}
}

// TestOptionalTLS connects every pair of modes. Neighboring modes must interoperate, and all connections are encrypted.
func TestOptionalTLS(t *testing.T) {
	ours, s := newAuthority(t), Service{Raft, 1}
	endpoint := func(mode string, signer *authority) *Endpoint {
		o := options(mode)
		if mode != "off" {
			o.TLS, o.TLSOptional = always(signer.config(t, signer)), mode == "optional"
		}
		return listen(t, o)
	}
	modes := []string{"off", "optional", "required"}
	for i, from := range modes {
		for j, to := range modes {
			b := endpoint(to, ours)
			l := b.Serve(s)
			dialed, err := dial(t, endpoint(from, ours), b, s)
			if want := max(i-j, j-i) < 2; (err == nil) != want {
				t.Fatalf("%s to %s: error %v, want success = %v", from, to, err, want)
			} else if !want {
				if !errors.Is(err, errAuthority) {
					t.Errorf("%s to %s: got %v, want %v", from, to, err, errAuthority)
				}
				continue
			}
			accepted, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			checkRoundTrip(t, dialed, accepted)
			if _, secure := dialed.(*Conn).reader.(countedConn).ReadWriter.(*tls.Conn); !secure {
				t.Errorf("%s to %s: the connection is not encrypted", from, to)
			}
		}
	}
	stranger := endpoint("optional", newAuthority(t))
	stranger.Serve(s)
	if _, err := dial(t, endpoint("optional", ours), stranger, s); err == nil {
		t.Error("an untrusted certificate led to a connection without TLS")
	}
	o := options("a")
	o.Secret, o.TLS, o.TLSOptional = "", always(ours.config(t, ours)), true
	if o.Validate() == nil {
		t.Error("optional TLS is accepted without a secret")
	}
}
