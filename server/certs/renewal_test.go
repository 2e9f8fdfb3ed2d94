package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/config"
)

// shown is the certificate that a handshake shows; other nodes and clients get the same one.
func shown(t *testing.T, s *Settings) []byte {
	t.Helper()
	c, err := s.Listening().GetConfigForClient(&tls.ClientHelloInfo{})
	if err != nil {
		t.Fatal(err)
	}
	der := c.Certificates[0].Certificate[0]
	if !bytes.Equal(der, s.Peers().Certificates[0].Certificate[0]) {
		t.Error("clients and nodes are shown different certificates")
	}
	return der
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestFilesAreReadAgain has a certificate renewed in place, its key a moment later, and then the authority's.
func TestFilesAreReadAgain(t *testing.T) {
	before, after := testcert.NewIdentity(t, "before"), testcert.NewIdentity(t, "after")
	ca := filepath.Join(t.TempDir(), "ca.pem")
	copyFile(t, before.CertFile, ca)
	v := &config.Values{TLS: config.TLS{Port: 1, CertFile: before.CertFile, KeyFile: before.KeyFile, CACertFile: ca}}
	v.Cluster.TLS = true
	var s Settings
	if err := s.Load(v); err != nil {
		t.Fatal(err)
	}
	renew := func(want, fails bool) {
		t.Helper()
		if renewed, err := s.Renew(); renewed != want || (err != nil) != fails {
			t.Errorf("renewed %v: %v", renewed, err)
		}
	}
	old := shown(t, &s)
	renew(false, false)
	copyFile(t, after.CertFile, before.CertFile)
	renew(false, true) // it does not fit the key
	renew(false, false)
	if !bytes.Equal(shown(t, &s), old) {
		t.Error("the certificate is in use without its key")
	}
	copyFile(t, after.KeyFile, before.KeyFile)
	renew(false, true) // its CA is not trusted
	copyFile(t, after.CertFile, ca)
	renew(true, false)
	if !bytes.Equal(shown(t, &s), after.Pair.Certificate[0]) {
		t.Error("the renewed certificate is not in use")
	}
	if _, err := after.Pair.Leaf.Verify(x509.VerifyOptions{Roots: s.Peers().RootCAs}); err != nil {
		t.Errorf("the new CA is not trusted: %v", err)
	}
}

// TestLoadRefusesWhole: settings that cannot be used change nothing.
func TestLoadRefusesWhole(t *testing.T) {
	id := testcert.NewIdentity(t, "node")
	v := config.Values{TLS: config.TLS{Port: 1, CertFile: id.CertFile, KeyFile: id.KeyFile, CACertFile: id.CertFile}}
	v.Cluster.TLS = true
	var s Settings
	if err := s.Load(&v); err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(t *config.TLS){
		"no such file": func(t *config.TLS) { t.CertFile += ".missing" },
		"no authority": func(t *config.TLS) { t.CACertFile, t.AuthClients = "", config.TLSAuthNo }, // clients need none
	} {
		changed := v
		change(&changed.TLS)
		if err := s.Load(&changed); err == nil {
			t.Errorf("%s: no error", name)
		}
		shown(t, &s)
	}
}

// TestEndOfACertificate is that of its authority if that comes first.
func TestEndOfACertificate(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	day := 24 * time.Hour
	short, long := testcert.Authority(t, "ca", now.Add(day)), testcert.Authority(t, "ca", now.Add(9*day))
	own := short.Sign(t, now.Add(5*day))
	list := func(of ...testcert.Signer) (certs []*x509.Certificate) {
		for _, a := range of {
			certs = append(certs, a.Certificate)
		}
		return certs
	}
	for _, c := range []struct {
		authorities []*x509.Certificate
		want        time.Time
	}{
		{nil, now.Add(5 * day)},
		{list(long), now.Add(5 * day)}, // of the same name, but with another key
		{list(short, long), now.Add(day)},
		{list(short.Renewed(t, now.Add(9*day)), short), now.Add(5 * day)},
	} {
		if v := validityOf(&own, c.authorities); !v.notAfter.Equal(c.want) {
			t.Errorf("with %d authorities it ends at %v, not at %v", len(c.authorities), v.notAfter, c.want)
		}
	}
}

// TestReminder warns when half of the rest has passed, at the end, and then each hour.
func TestReminder(t *testing.T) {
	begins := time.Unix(1e9, 0)
	for _, c := range []struct {
		life time.Duration
		want []time.Duration // before the end
	}{
		{90 * 24 * time.Hour, []time.Duration{336 * time.Hour, 168 * time.Hour, 84 * time.Hour, 42 * time.Hour, 21 * time.Hour,
			630 * time.Minute, 315 * time.Minute, 158 * time.Minute, 79 * time.Minute, 19 * time.Minute, 0, -time.Hour}},
		{8 * time.Minute, []time.Duration{2 * time.Minute, 0, -time.Hour}},
	} {
		var r reminder
		v := validity{begins, begins.Add(c.life)}
		var got []time.Duration
		for now := begins; !now.After(v.notAfter.Add(time.Hour)); now = now.Add(time.Minute) {
			if r.due(v, now) {
				got = append(got, v.notAfter.Sub(now))
			}
		}
		for i := range max(len(got), len(c.want)) {
			if i >= len(got) || i >= len(c.want) || (got[i]-c.want[i]).Abs() > 2*time.Minute {
				t.Errorf("warned %v before the end, not %v", got, c.want)
				break
			}
		}
		renewed := validity{begins, v.notAfter.Add(c.life)}
		if r.due(renewed, v.notAfter) {
			t.Error("warned of a renewed certificate")
		}
	}
}
