package config

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestEnvironmentSetsDefaults: variables set directives, and every other place wins over them.
func TestEnvironmentSetsDefaults(t *testing.T) {
	dir := t.TempDir()
	secret, file := filepath.Join(dir, "secret"), filepath.Join(dir, "a.conf")
	for path, text := range map[string]string{secret: "a \"b\n", file: "metrics-port 9122\nsave 60 1\n"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	environ := []string{
		"LARDER_CONF_PROTECTED_MODE=no", "LARDER_CONF_METRICS_PORT=9121", "LARDER_CONF_REQUIREPASS_FILE=" + secret, "LARDER_CONF_CLUSTER_SECRET=x 'y",
		"LARDER_CONF_BIND=127.0.0.1 -::1", "LARDER_CONF_SAVE=900 1 300 10", "LARDER_CONF_TLS_CERT_FILE=cert.pem", "LARDER_PORT=tcp://10.0.0.1:6379", "HOME=/",
	}
	load := func(args ...string) *Values {
		t.Helper()
		c, _, err := Load(Options{Args: args, Environ: environ, Memory: 1 << 30})
		if err != nil {
			t.Fatal(err)
		}
		return c.Load()
	}
	v := load()
	if v.ProtectedMode != AdmitAll || v.MetricsPort != 9121 || v.RequirePass != "a \"b" || v.Cluster.Secret != "x 'y" || len(v.Bind) != 2 || v.TLS.CertFile != "cert.pem" || v.Port != 6379 {
		t.Errorf("%+v", v)
	}
	if v = load(file, "--requirepass", "other"); v.MetricsPort != 9122 || v.RequirePass != "other" || v.ProtectedMode != AdmitAll || len(v.Save) != 1 {
		t.Errorf("%+v", v)
	}
	_, _, err := Load(Options{Environ: []string{"LARDER_CONF_NO_SUCH=1", "LARDER_CONF_PORT=x", "LARDER_CONF_REQUIREPASS_FILE=/no/such", "LARDER_CONF_ADMIN_TOKEN=hidden"}, Memory: 1 << 30})
	if err == nil {
		t.Fatal("faults are no error")
	}
	for _, want := range []string{"LARDER_CONF_NO_SUCH", "LARDER_CONF_PORT", "LARDER_CONF_REQUIREPASS_FILE", "'/no/such'"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("no %s in %v", want, err)
		}
	}
}

// TestDeployedVariablesAreDirectives: a name with a typing error would stop the container.
func TestDeployedVariablesAreDirectives(t *testing.T) {
	for _, file := range []string{"Dockerfile", "deploy/compose.yml", "deploy/chart/templates/nodes.yaml", "docs/configuration.md"} {
		text, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		found := regexp.MustCompile(EnvironmentPrefix+`([A-Z_]+)`).FindAllStringSubmatch(string(text), -1)
		if len(found) == 0 {
			t.Errorf("%s sets nothing", file)
		}
		for _, f := range found {
			name := strings.ToLower(strings.ReplaceAll(f[1], "_", "-"))
			if name != "include" && Lookup(name) == nil && Lookup(strings.TrimSuffix(name, "-file")) == nil {
				t.Errorf("%s: there is no directive %s", file, name)
			}
		}
	}
}

func TestSecretWithWhitespaceIsRefused(t *testing.T) {
	for text, isRefused := range map[string]bool{"xy zzy\r\n": false, "xyzzy \r\n": true, "\txyzzy": true, "xyzzy\nmore\n": true} {
		variable := "LARDER_CONF_REQUIREPASS_FILE=" + writeFile(t, t.TempDir(), "secret", text)
		_, _, err := Load(Options{Environ: []string{variable}, Memory: testMemory})
		if (err != nil) != isRefused || err != nil && (!strings.Contains(err.Error(), "whitespace") || strings.Contains(err.Error(), "xyzzy")) {
			t.Errorf("%q: got the error %v, want a refusal without the secret: %t", text, err, isRefused)
		}
	}
}

func TestClusterSecretKeepsItsWhitespace(t *testing.T) {
	const secret = "first line\nsecond line "
	file := writeFile(t, t.TempDir(), "secret", secret+"\n")
	environ := []string{"LARDER_CONF_CLUSTER_SECRET_FILE=" + file, "LARDER_CONF_CLUSTER_SECRET_PREVIOUS_FILE=" + file}
	c, _, err := Load(Options{Environ: environ, Memory: testMemory})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"cluster-secret", "cluster-secret-previous"} {
		if got := c.Load().Text(name); got != secret {
			t.Errorf("%s: got %q, want %q", name, got, secret)
		}
	}
}
