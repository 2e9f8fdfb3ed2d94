package config

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func loadArgs(t *testing.T, environ []string, args ...string) *Config {
	t.Helper()
	c, _, err := Load(Options{Args: args, Environ: environ, Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestProtectionAdmits(t *testing.T) {
	for address, strictest := range map[string]Protection{
		"127.0.0.1": AdmitLoopback, "::1": AdmitLoopback,
		"172.17.0.1": AdmitPrivate, "::ffff:10.1.2.3": AdmitPrivate, "100.64.0.9": AdmitPrivate, "fd00::1": AdmitPrivate,
		"192.0.2.1": AdmitAll, "2001:db8::1": AdmitAll,
	} {
		for _, value := range []string{"yes", "private", "no"} {
			p := loadArgs(t, nil, "--protected-mode", value).Load().ProtectedMode
			if got := p.Admits(&net.TCPAddr{IP: net.ParseIP(address)}); got != (p >= strictest) {
				t.Errorf("protected-mode %s admits %s: %v, want %v", value, address, got, !got)
			}
		}
	}
}

func TestAdmitsLocalUsers(t *testing.T) {
	for args, want := range map[string]bool{
		"--port|6379": true, "--bind|127.0.0.1": true, "--bind|10.0.0.1|--protected-mode|no": true,
		"--bind|": false, "--port|0": false, "--bind|10.0.0.1": false,
		"--port|0|--tls-port|6379": false, "--port|0|--tls-port|6379|--tls-auth-clients|no": true,
	} {
		if got := loadArgs(t, nil, strings.Split(args, "|")...).Load().AdmitsLocalUsers(); got != want {
			t.Errorf("%s: got %v, want %v", args, got, want)
		}
	}
}

func TestRewriteKeepsSecretsOfTheEnvironmentOut(t *testing.T) {
	file := filepath.Join(t.TempDir(), "larder.conf")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	environ := []string{"LARDER_CONF_REQUIREPASS=inherited 1", "LARDER_CONF_CLUSTER_SECRET=inherited 2", "LARDER_CONF_ADMIN_TOKEN=inherited 3"}
	c := loadArgs(t, environ, file)
	for _, password := range []string{"inherited 1", "other", "inherited 1", ""} {
		if err := c.Set([]Pair{{"requirepass", password}}, true); err != nil {
			t.Fatal(err)
		}
		if err := c.Rewrite(); err != nil {
			t.Fatal(err)
		}
		if text, err := ReadText(file); err != nil || strings.Contains(text, "inherited") {
			t.Errorf("with the password %q, the file is %q, %v; want no secret of the environment", password, text, err)
		}
		if got := loadArgs(t, environ, file).Load().RequirePass; got != password {
			t.Errorf("the next start has the password %q, want %q", got, password)
		}
	}
}

func TestExampleSecretsAreOnlyForThisMachine(t *testing.T) {
	for args, refused := range map[string]bool{
		"--requirepass a-long-password":                                   true,
		"--cluster-secret change-me --bind 127.0.0.1 10.0.0.1":            true,
		"--admin-token a-long-token --bind ::1 --admin-bind 10.0.0.1":     true,
		"--cluster-secret change-me --bind 127.0.0.1 -::1":                false,
		"--cluster-secret 4f1c9be07a --cluster-secret-previous change-me": false,
	} {
		_, _, err := Load(Options{Args: strings.Fields(args), Memory: 1 << 30})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "openssl rand") {
			t.Errorf("%s: got %v, want a refusal: %t", args, err, refused)
		}
	}
	if err := loadArgs(t, nil).Set([]Pair{{"requirepass", "change-me"}}, true); err == nil {
		t.Error("CONFIG SET accepts an example secret")
	}
}
