package certs

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/config"
)

// testKeys are one private key in the forms that openssl writes, all with the password "secret". They are plain, PBES2
// with three ciphers, the old form, and then two that are refused, scrypt and PBES1.
func testKeys(t *testing.T) (forms [][]byte) {
	t.Helper()
	rest, err := os.ReadFile("testdata/keys.pem")
	if err != nil {
		t.Fatal(err)
	}
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		forms = append(forms, pem.EncodeToMemory(block))
	}
	if len(forms) != 7 {
		t.Fatalf("%d keys", len(forms))
	}
	return forms
}

func TestEncryptedKeys(t *testing.T) {
	forms := testKeys(t)
	plain, _ := pem.Decode(forms[0])
	parsed, err := x509.ParsePKCS8PrivateKey(plain.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	want := parsed.(*ecdsa.PrivateKey)
	for i, form := range forms[:5] {
		got, err := decryptKey(form, "secret", "tls-key-file-pass")
		if err != nil {
			t.Errorf("form %d: %v", i, err)
			continue
		}
		block, _ := pem.Decode(got)
		var key any
		if block.Type == "PRIVATE KEY" {
			key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
		} else {
			key, err = x509.ParseECPrivateKey(block.Bytes)
		}
		if err != nil || !want.Equal(key) {
			t.Errorf("form %d is another key: %v", i, err)
		}
	}
	for i, form := range forms[1:] {
		if _, err := decryptKey(form, "", "tls-key-file-pass"); err == nil || !strings.Contains(err.Error(), "set tls-key-file-pass") {
			t.Errorf("form %d without a password: %v", i+1, err)
		}
	}
	for i, form := range forms[5:] {
		if _, err := decryptKey(form, "secret", "tls-key-file-pass"); err == nil || !strings.Contains(err.Error(), "openssl pkcs8 -topk8") {
			t.Errorf("form %d: %v", i+5, err)
		}
	}
	if got, err := decryptKey(forms[0], "not used", "tls-key-file-pass"); err != nil || !bytes.Equal(got, forms[0]) {
		t.Errorf("a plain key: %v", err)
	}
}

// FuzzEncryptedKeys takes any file for a key.
func FuzzEncryptedKeys(f *testing.F) {
	text, err := os.ReadFile("testdata/keys.pem")
	if err != nil {
		f.Fatal(err)
	}
	for rest := text; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		f.Add(block.Bytes)
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		if len(der) > 4096 || bytes.Count(der, []byte{2, 4})+bytes.Count(der, []byte{2, 3}) > 0 {
			return // many iterations take long, as they are to
		}
		_, _ = decryptPKCS8(der, "secret") // it is not to panic
	})
}

func TestSettingsThatCannotBe(t *testing.T) {
	id := testcert.NewIdentity(t, "server")
	base := config.TLS{Port: 1, CertFile: id.CertFile, KeyFile: id.KeyFile, AuthClients: config.TLSAuthNo}
	for _, c := range []struct {
		change func(t *config.TLS)
		want   string // in the error; "": none
	}{
		{func(t *config.TLS) { t.Ciphers = "DEFAULT:!MEDIUM" }, ""},
		{func(t *config.TLS) { t.Ciphers = "HIGH:!aNULL:!MD5:!ECDHE-RSA-AES128-SHA" }, ""},
		{func(t *config.TLS) { t.Ciphers = "ECDHE-ECDSA-AES128-GCM-SHA256:DHE-RSA-AES128-GCM-SHA256" }, `"DHE-RSA-AES128-GCM-SHA256"`},
		{func(t *config.TLS) { t.Ciphers = "DEFAULT:!nosuch" }, `"!nosuch"`},
		{func(t *config.TLS) { t.Ciphers = "DEFAULT:@STRENGTH" }, `"@STRENGTH"`},
		{func(t *config.TLS) { t.Ciphers = "AES128-SHA:!AES128-SHA" }, "selects no cipher"},
		{func(t *config.TLS) { t.CipherSuites = "TLS_CHACHA20_POLY1305_SHA256" }, "TLS_AES_128_GCM_SHA256 is always offered"},
		{func(t *config.TLS) { t.CipherSuites = "TLS_AES_128_CCM_SHA256" }, `"TLS_AES_128_CCM_SHA256"`},
		{func(t *config.TLS) {
			t.CipherSuites = "TLS_CHACHA20_POLY1305_SHA256:TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384"
		}, ""},
		{func(t *config.TLS) { t.CipherSuites, t.Protocols = "TLS_CHACHA20_POLY1305_SHA256", "TLSv1.2" }, ""},
		{func(t *config.TLS) { t.Protocols = "TLSv1.1 TLSv1.3" }, "tls-protocols"},
		{func(t *config.TLS) { t.Protocols = "TLSv1.2 TLSv1.3" }, ""},
	} {
		changed := base
		c.change(&changed)
		_, err := load(changed, false)
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %v", changed, err)
		}
	}
	weak, err := ciphers("DEFAULT")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range tls.InsecureCipherSuites() {
		if slices.Contains(weak, s.ID) {
			t.Errorf("DEFAULT has %s", s.Name)
		}
	}
}

// TestAuthoritiesOfAFolder: a folder as Kubernetes mounts a Secret has links to a folder beside the links to its files.
func TestAuthoritiesOfAFolder(t *testing.T) {
	id := testcert.NewIdentity(t, "authority")
	text, err := os.ReadFile(id.CertFile)
	if err != nil {
		t.Fatal(err)
	}
	mount := filepath.Join(t.TempDir(), "[ca]") // no pattern
	authorities := func() (authorities, error) { return loadCAs(config.TLS{CACertDir: mount}) }
	if _, err := authorities(); err == nil || !strings.Contains(err.Error(), "no certificate found") {
		t.Errorf("a folder that does not exist: %v", err)
	}
	if err := os.MkdirAll(filepath.Join(mount, "..2026_01_01"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, to := range map[string]string{"..data": "..2026_01_01", "ca.crt": "..data/ca.crt", "gone.crt": "..data/gone.crt"} {
		if err := os.Symlink(to, filepath.Join(mount, name)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := authorities(); err == nil || !strings.Contains(err.Error(), "no certificate found") {
		t.Errorf("a folder without certificates: %v", err)
	}
	if err := os.WriteFile(filepath.Join(mount, "..data", "ca.crt"), text, 0o644); err != nil {
		t.Fatal(err)
	}
	cas, err := authorities()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := id.Pair.Leaf.Verify(x509.VerifyOptions{Roots: cas.pool}); err != nil {
		t.Errorf("the authority is not known: %v", err)
	}
}
