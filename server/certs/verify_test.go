package certs

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/config"
)

// issued is a certificate and its key.
type issued struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// request describes a certificate. The zero value asks for a leaf for any usage that is valid for a day.
type request struct {
	name             string
	isCA             bool
	usage            []x509.ExtKeyUsage
	starts, lifetime time.Duration
	curve            elliptic.Curve
}

var (
	serverOnly = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	clientOnly = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
)

// issue signs a certificate. The zero issuer creates a self-signed one.
func (issuer issued) issue(t *testing.T, r request) issued {
	t.Helper()
	if r.curve == nil {
		r.curve = elliptic.P256()
	}
	if r.lifetime == 0 {
		r.lifetime = 24 * time.Hour
	}
	key, err := ecdsa.GenerateKey(r.curve, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now().Add(r.starts)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: r.name}, DNSNames: []string{"node"},
		NotBefore: start, NotAfter: start.Add(r.lifetime), IsCA: r.isCA, BasicConstraintsValid: true, ExtKeyUsage: r.usage}
	var parent *tls.Certificate
	if issuer.cert != nil {
		parent = &tls.Certificate{Leaf: issuer.cert, PrivateKey: issuer.key}
	}
	return issued{testcert.MustIssue(t, template, parent, key).Leaf, key}
}

func newRoot(t *testing.T, name string) issued {
	return issued{}.issue(t, request{name: name, isCA: true, lifetime: 1000 * time.Hour})
}

func pemOf(list ...issued) (text []byte) {
	for _, c := range list {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.cert.Raw})...)
	}
	return text
}

func writeFile(t *testing.T, path string, parts ...[]byte) {
	t.Helper()
	if err := os.WriteFile(path, slices.Concat(parts...), 0o600); err != nil {
		t.Fatal(err)
	}
}

// install writes the key and certificate to one file, followed by extra.
func (c issued) install(t *testing.T, path string, extra ...[]byte) {
	t.Helper()
	der, err := x509.MarshalECPrivateKey(c.key)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, path, pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), pemOf(c), slices.Concat(extra...))
}

// nodeFiles returns a configuration with tls-port and tls-cluster, whose files hold leaf and cas.
func nodeFiles(t *testing.T, leaf issued, cas ...issued) *config.Values {
	dir := t.TempDir()
	own := filepath.Join(dir, "node.pem")
	v := &config.Values{TLS: config.TLS{Port: 1, CertFile: own, KeyFile: own, CACertFile: filepath.Join(dir, "ca.pem"), AuthClients: config.TLSAuthNo}}
	v.Cluster.TLS = true
	leaf.install(t, own)
	writeFile(t, v.TLS.CACertFile, pemOf(cas...))
	return v
}

func mustLoad(t *testing.T, v *config.Values) *Settings {
	t.Helper()
	s := new(Settings)
	if err := s.Load(v); err != nil {
		t.Fatal(err)
	}
	return s
}

func wantInUse(t *testing.T, s *Settings, want issued) {
	t.Helper()
	if got := s.inUse().server.cert.Leaf; !got.Equal(want.cert) {
		t.Errorf("the certificate in use is %q, want %q", got.Subject, want.cert.Subject)
	}
}

func wantError(t *testing.T, source string, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", source, err, want)
	}
}

// connect completes a handshake in which both ends verify, and returns the server's view of it.
func connect(t *testing.T, server, client *tls.Config) tls.ConnectionState {
	t.Helper()
	server, client = server.Clone(), client.Clone()
	server.SessionTicketsDisabled, client.ServerName = true, "node"
	a, b := net.Pipe()
	defer func() { _, _ = a.Close(), b.Close() }()
	accepted, done := tls.Server(a, server), make(chan error, 1)
	go func() { done <- accepted.Handshake() }()
	if err := tls.Client(b, client).Handshake(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	return accepted.ConnectionState()
}

func TestDefectiveFilesDoNotReplaceWorkingOnes(t *testing.T) {
	root, other := newRoot(t, "root"), newRoot(t, "other")
	good := root.issue(t, request{name: "good"})
	serverCA := root.issue(t, request{name: "servers", isCA: true, usage: serverOnly})
	half := pemOf(other)[:200]
	leaf := func(issuer issued, r request, extra ...[]byte) func(config.TLS) {
		return func(c config.TLS) { issuer.issue(t, r).install(t, c.CertFile, extra...) }
	}
	ca := func(parts ...[]byte) func(config.TLS) {
		return func(c config.TLS) { writeFile(t, c.CACertFile, parts...) }
	}
	for _, c := range []struct {
		name        string
		change      func(config.TLS)
		want        string
		onlyCluster bool // the files are fine for clients
	}{
		{"only for servers", leaf(root, request{usage: serverOnly}), "tls-client-cert-file", true},
		{"CA only for servers", leaf(serverCA, request{}, pemOf(serverCA)), "incompatible key usage", true},
		{"untrusted CA", leaf(other, request{}), "unknown authority", true},
		{"missing intermediate", leaf(serverCA, request{}), "unknown authority", true},
		{"CA removed", ca(pemOf(other)), "unknown authority", true},
		{"only for clients", leaf(root, request{usage: clientOnly}), "serverAuth", false},
		{"expired", leaf(root, request{starts: -48 * time.Hour}), "expired at", false},
		{"not yet valid", leaf(root, request{starts: time.Hour}), "not valid before", false},
		{"unsupported curve", leaf(root, request{curve: elliptic.P224()}), "trial handshake", false},
		{"truncated chain", leaf(root, request{}, half), "1 of its 2 certificates", false},
		{"oversized certificate", leaf(root, request{}, make([]byte, 16<<20)), "more than 16777216 bytes", false},
		{"truncated CA file", ca(pemOf(root), half), "1 of its 2 certificates", false},
		{"empty CA file", ca(), "no certificate found", false},
	} {
		for _, cluster := range []bool{true, false} {
			v := nodeFiles(t, good, root)
			v.Cluster.TLS = cluster
			s := mustLoad(t, v)
			before := s.inUse()
			c.change(v.TLS)
			renewed, err := s.Renew()
			if c.onlyCluster && !cluster {
				if !renewed || err != nil || s.Problem() != nil {
					t.Errorf("%s, without tls-cluster: renewed %v, error %v, problem %v", c.name, renewed, err, s.Problem())
				}
				continue
			}
			wantError(t, c.name+": Renew", err, c.want)
			wantError(t, c.name+": Load", s.Load(v), c.want)
			wantError(t, c.name+": Check", Check(v), c.want)
			if renewed, err := s.Renew(); renewed || err != nil || s.inUse() != before {
				t.Errorf("%s: the second Renew returned %v, %v; replaced: %v", c.name, renewed, err, s.inUse() != before)
			}
			wantError(t, c.name+": Problem", s.Problem(), c.want)
			good.install(t, v.TLS.CertFile)
			writeFile(t, v.TLS.CACertFile, pemOf(root))
			if _, err := s.Renew(); err != nil || s.Problem() != nil {
				t.Errorf("%s: after the repair, Renew returns %v and the problem is %v", c.name, err, s.Problem())
			}
		}
	}
}

func TestRejectedCertificateIsUsedOnceItIsNoWorse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := newRoot(t, "root")
		first := root.issue(t, request{name: "first"})
		v := nodeFiles(t, first, root)
		s := mustLoad(t, v)
		renewAfter := func(d time.Duration, want issued) {
			t.Helper()
			time.Sleep(d)
			_, _ = s.Renew() // the certificate in use shows the result
			wantInUse(t, s, want)
		}
		early := root.issue(t, request{name: "early", starts: time.Minute})
		early.install(t, v.TLS.CertFile)
		renewAfter(0, first)
		renewAfter(2*time.Minute, early)
		if err := s.Problem(); err != nil {
			t.Error(err)
		}
		// Clients can still use this one when the previous one has expired.
		last := root.issue(t, request{name: "last", usage: serverOnly, lifetime: 100 * time.Hour})
		last.install(t, v.TLS.CertFile)
		renewAfter(0, early)
		renewAfter(25*time.Hour, last)
		wantError(t, "Problem", s.Problem(), "clientAuth")
	})
}

// Nodes may trust each other's certificates without trusting their own.
func TestNodeStartsAndRenewsWithCertificateThatItCannotVerify(t *testing.T) {
	own, peers := newRoot(t, "own"), newRoot(t, "peers")
	v := nodeFiles(t, own.issue(t, request{name: "first"}), peers)
	s := mustLoad(t, v)
	wantError(t, "Problem", s.Problem(), "unknown authority")
	second := own.issue(t, request{name: "second"})
	second.install(t, v.TLS.CertFile)
	if renewed, err := s.Renew(); !renewed || err != nil {
		t.Errorf("Renew returned %v, %v", renewed, err)
	}
	own.issue(t, request{usage: serverOnly}).install(t, v.TLS.CertFile)
	_, err := s.Renew()
	wantError(t, "Renew", err, "clientAuth")
	wantInUse(t, s, second)
}

func TestNodesPresentTheClientCertificate(t *testing.T) {
	public, private := newRoot(t, "public"), newRoot(t, "private")
	v := nodeFiles(t, public.issue(t, request{usage: serverOnly}), public, private)
	path := filepath.Join(t.TempDir(), "client.pem")
	v.TLS.ClientCertFile, v.TLS.ClientKeyFile = path, path
	wantError(t, "Check", Check(v), "tls-client-cert-file and tls-client-key-file cannot be used")
	private.issue(t, request{usage: clientOnly}).install(t, path)
	s := mustLoad(t, v)

	client := private.issue(t, request{name: "renewed", usage: clientOnly, lifetime: time.Hour})
	client.install(t, path)
	if renewed, err := s.Renew(); !renewed || err != nil || s.Problem() != nil {
		t.Fatalf("Renew returned %v, %v; the problem is %v", renewed, err, s.Problem())
	}
	if got := connect(t, s.Peers(), s.Peers()).PeerCertificates[0]; !got.Equal(client.cert) {
		t.Errorf("the dialing node presented %q", got.Subject)
	}
	if got, err := AsClient(v.TLS); err != nil || !got[0].Leaf.Equal(client.cert) {
		t.Errorf("AsClient returned another certificate, or the error %v", err)
	}
	if !s.Expires().Equal(client.cert.NotAfter) {
		t.Errorf("Expires is %v, want %v", s.Expires(), client.cert.NotAfter)
	}
	private.issue(t, request{usage: serverOnly}).install(t, path)
	_, err := s.Renew()
	wantError(t, "Renew", err, "the certificate in tls-client-cert-file")
}

func TestChainIsCompletedFromTheCAFiles(t *testing.T) {
	root := newRoot(t, "root")
	upper := root.issue(t, request{name: "upper", isCA: true})
	lower := upper.issue(t, request{name: "lower", isCA: true})
	namesake := upper.issue(t, request{name: "lower", isCA: true, lifetime: 100 * time.Hour})
	leaf := lower.issue(t, request{name: "leaf"})
	trustsRoot := &tls.Config{RootCAs: x509.NewCertPool()}
	trustsRoot.RootCAs.AddCert(root.cert)
	for _, inFile := range [][]issued{nil, {lower}, {lower, upper}} {
		v := nodeFiles(t, leaf, root, namesake, upper, lower)
		v.Cluster.TLS = false
		leaf.install(t, v.TLS.CertFile, pemOf(inFile...))
		s := mustLoad(t, v)
		connect(t, s.inUse().clients, trustsRoot)
		want := [][]byte{leaf.cert.Raw, lower.cert.Raw, upper.cert.Raw}
		if got := s.inUse().server.cert.Certificate; !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("with %d intermediates in the file, the chain has %d certificates, want the leaf and its two intermediates", len(inFile), len(got))
		}
	}
}
