package integration

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/issuer"
)

// TestToolsAndStandbysUseHTTPS also checks that a debug bundle has no token.
func TestToolsAndStandbysUseHTTPS(t *testing.T) {
	t.Parallel()
	dir, ca := t.TempDir(), newCertAuthority(t)
	file := func(name string) string { return filepath.Join(dir, name) }
	ca.write(t, dir, "ca.pem")
	ca.issue(t, file("node"))
	newCertAuthority(t).write(t, dir, "other.pem")
	key := issuer.NewKey("EdDSA", "k")
	keys := issuer.NewServer(t, issuer.KeySet(key.JWK))
	token := key.Sign(issuer.Claims("web", time.Now().Add(time.Hour)))
	port := strconv.Itoa(nodes.LocalPort(t))
	nodeTLS := []string{"--tls-cert-file", file("node.pem"), "--tls-key-file", file("node.key")}
	source := startLarder(t, slices.Concat(nodeTLS, []string{
		"--tls-ca-cert-file", file("ca.pem"), "--tls-admin-port", port, "--admin-port", "-1", "--admin-token", "operator",
		"--jwt-issuer", issuer.Name, "--jwt-audience", issuer.Audience, "--jwt-keys", keys.URL, "--jwt-keys-ca-file", keys.CAFile,
		"--jwt-keys-token-file", issuer.WriteFile(t, file("token"), token),
	})...)
	c := connect(t, source)
	c.want(t, "+OK\r\n", "ACL", "SETUSER", "jwt:web", "on", "~*", "+@all")
	c.want(t, "+OK\r\n", "AUTH", token)
	c.want(t, "+OK\r\n", "SET", "before", "1")

	target := []string{"--admin", "https://127.0.0.1:" + port, "--token", "operator", "--cert", file("node.pem"), "--key", file("node.key"), "--cacert"}
	run := func(caFile string, command ...string) (string, error) {
		return runTool(larderProgram, slices.Concat(command, target, []string{file(caFile)})...)
	}
	if out, err := run("ca.pem", "cluster", "status"); err != nil || !strings.Contains(out, source.Addr()) {
		t.Errorf("larder cluster status: got %v and %q, want the address %s", err, out, source.Addr())
	}
	if out, err := run("other.pem", "cluster", "status"); err == nil || !strings.Contains(out, "unknown authority") {
		t.Errorf("got %v and %q, want an error with %q", err, out, "unknown authority")
	}
	if out, err := run("ca.pem", "debug", "bundle", "--seconds", "1", "--timeout", waitTimeout.String(), "-o", file("bundle.tar.gz")); err != nil {
		t.Fatalf("larder debug bundle: %v: %s", err, out)
	}
	for name, content := range readBundle(t, file("bundle.tar.gz")) {
		if strings.Contains(content, token[:20]) {
			t.Errorf("%s contains the token %.20s…, want it hidden", name, token)
		}
	}

	newStandby := func(caFile string) *nodes.Server {
		s := newLarder(t, t.TempDir(), slices.Concat(nodeTLS, []string{"--follow-from", "larders://127.0.0.1:" + port, "--tls-ca-cert-file", file(caFile), "--admin-port", "-1"})...)
		s.Env = append(s.Env, "LARDER_ADMIN_TOKEN=operator")
		return s
	}
	wantContains(t, newStandby("other.pem").WantRefusal(), "unknown authority")
	standby := newStandby("ca.pem")
	standby.Start()
	c.want(t, "+OK\r\n", "SET", "after", "1")
	client := newClient(t, standby)
	eventually(t, "the standby has both keys", func() bool { return client.Exists(t.Context(), "before", "after").Val() == 2 })
}
