package server

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/issuer"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/config"
)

const (
	replyOK        = "+OK\r\n"
	replyNoAuth    = "-NOAUTH Authentication required.\r\n"
	replyWrongPass = "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
)

// loginServer is a server that accepts passwords, certificates and tokens. The test controls the clock of its tokens.
type loginServer struct {
	*testServer
	port, tlsPort      int
	ca                 testcert.Identity // also the server's certificate
	key                issuer.Key
	logFile, auditFile string
	elapsed            atomic.Int64
	admin              *servertest.Client
}

// startLoginServer starts a loginServer whose default user has the password "secret", unless the directives change it.
func startLoginServer(t *testing.T, directives ...string) *loginServer {
	t.Helper()
	dir, err := os.MkdirTemp("", "larder") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &loginServer{port: servertest.FreePort(t), tlsPort: servertest.FreePort(t), ca: testcert.NewIdentity(t, "ca"), key: issuer.NewKey("ES256", "k"),
		logFile: filepath.Join(dir, "server.log"), auditFile: filepath.Join(dir, "audit.log")}
	lines := append([]string{
		"dir " + dir, "unixsocket " + filepath.Join(dir, "s"), "bind 127.0.0.1", fmt.Sprint("port ", s.port), "admin-port -1", "io-threads 1",
		"maxmemory 256mb", "log-segment-size 4mb", "requirepass secret", "audit-log " + s.auditFile, "enable-protected-configs local",
		fmt.Sprint("tls-port ", s.tlsPort), "tls-cert-file " + s.ca.CertFile, "tls-key-file " + s.ca.KeyFile, "tls-ca-cert-file " + s.ca.CertFile,
		"tls-auth-clients optional", "tls-auth-clients-user CN", "jwt-issuer " + issuer.Name, "jwt-audience " + issuer.Audience,
		"jwt-keys " + issuer.WriteFile(t, filepath.Join(dir, "keys.json"), issuer.KeySet(s.key.JWK)),
	}, directives...)
	c, _, err := config.Load(config.Options{Args: []string{"-"}, Stdin: strings.NewReader(strings.Join(lines, "\n"))})
	if err != nil {
		t.Fatal(err)
	}
	logs, err := os.Create(s.logFile)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = logs.Close() })
	log := slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelDebug}))
	srv, err := StartWith(t.Context(), c, log, Options{OneOfMany: true, TokenClock: s.now})
	if err != nil {
		t.Fatal(err)
	}
	s.testServer = &testServer{Server: srv, t: t, path: c.Load().UnixSocket}
	t.Cleanup(func() { s.end(false) })
	s.admin = s.dial()
	s.admin.Do("AUTH", "secret")
	return s
}

// onLeaderAndFollower runs a test on a single node, and on a node that forwards its commands to another.
func onLeaderAndFollower(t *testing.T, test func(t *testing.T, s *loginServer)) {
	t.Run("leader", func(t *testing.T) { test(t, startLoginServer(t)) })
	t.Run("follower", func(t *testing.T) {
		member := func(directive string) *loginServer {
			return startLoginServer(t, "cluster-secret only-for-tests", fmt.Sprint("cluster-port ", servertest.FreePort(t)), directive)
		}
		leader := member("replicas 1")
		follower := member(fmt.Sprint("cluster-join 127.0.0.1:", leader.port))
		servertest.Eventually(t, "the follower has the metadata and forwards commands", func() bool {
			return follower.admin.Do("ACL", "SETUSER", "ready") == replyOK && follower.admin.Do("DEL", "k") == ":0\r\n"
		})
		if follower.host.Forwarding.Leads() {
			t.Fatal("the second node leads the shard")
		}
		test(t, follower)
	})
}

func (s *loginServer) now() time.Time { return time.Unix(1_800_000_000, s.elapsed.Load()) }

func (s *loginServer) advance(d time.Duration) { s.elapsed.Add(int64(d)) }

// token returns a token whose exp is lifetime from now.
func (s *loginServer) token(subject string, lifetime time.Duration) string {
	return s.key.Sign(issuer.Claims(subject, s.now().Add(lifetime)))
}

// certificate returns a client's TLS configuration with a certificate that has the given common names and URIs.
func (s *loginServer) certificate(commonNames []string, uris ...string) *tls.Config {
	s.t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(2), NotBefore: s.ca.Pair.Leaf.NotBefore, NotAfter: s.ca.Pair.Leaf.NotAfter,
		Subject: pkix.Name{Organization: []string{"tests"}}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, name := range commonNames {
		template.Subject.ExtraNames = append(template.Subject.ExtraNames, pkix.AttributeTypeAndValue{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: name})
	}
	alternatives := []asn1.RawValue{{Class: asn1.ClassContextSpecific, Tag: 2, Bytes: []byte("alice")}} // a DNS name selects no user
	for _, uri := range uris {
		alternatives = append(alternatives, asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 6, Bytes: []byte(uri)})
	}
	encoded, _ := asn1.Marshal(alternatives)
	template.ExtraExtensions = []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Value: encoded}}
	_, key, _ := ed25519.GenerateKey(nil)
	return s.ca.Trust(s.t, testcert.MustIssue(s.t, template, &s.ca.Pair, key))
}

func (s *loginServer) dialWith(c *tls.Config) *servertest.Client {
	s.t.Helper()
	conn, err := tls.Dial("tcp", fmt.Sprint("127.0.0.1:", s.tlsPort), c)
	if err != nil {
		s.t.Fatal(err)
	}
	return servertest.NewClient(s.t, conn)
}

func (s *loginServer) dialAs(commonNames ...string) *servertest.Client {
	s.t.Helper()
	return s.dialWith(s.certificate(commonNames))
}

func (s *loginServer) read(file string) string {
	s.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text)
}

// awaitAudit waits for a record of the audit log that contains all parts.
func (s *loginServer) awaitAudit(parts ...string) {
	s.t.Helper()
	servertest.Eventually(s.t, fmt.Sprint("the audit log has a record with ", parts), func() bool {
		return slices.ContainsFunc(strings.Split(s.read(s.auditFile), "\n"), func(record string) bool { return containsEach(record, parts...) })
	})
}

// wantInReply sends a command as the administrator, and checks that its reply contains all parts.
func (s *loginServer) wantInReply(command string, parts ...string) {
	s.t.Helper()
	if got := s.admin.Do(strings.Fields(command)...); !containsEach(got, parts...) {
		s.t.Errorf("%s: got %q, want %q in it", command, got, parts)
	}
}

func containsEach(text string, parts ...string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}

// TestCertificateSelectsTheUser checks that a TLS client certificate logs in the user named by its common name or URI, on a leader and a
// follower. Unknown and disabled users stay unauthenticated, and are logged.
func TestCertificateSelectsTheUser(t *testing.T) {
	t.Parallel()
	onLeaderAndFollower(t, func(t *testing.T, s *loginServer) {
		for _, user := range []string{"alice on ~a:*", "bob on >pw", "carol off", "spiffe://shop/web on", "spiffe://shop/old off"} {
			s.admin.Must("ACL SETUSER "+user+" +@all", replyOK)
		}
		alice := s.dialAs("alice")
		alice.Must("SET a:1 v", replyOK)
		alice.Must("GET b:1", "-NOPERM No permissions to access a key\r\n")
		s.awaitAudit(`"user":"alice"`, `"method":"certificate","outcome":"done"`)
		s.dialAs("alice", "bob").Must("ACL WHOAMI", servertest.Bulk("alice"))
		s.dialAs("default").Must("ACL WHOAMI", servertest.Bulk("default"))
		s.dial().Must("AUTH alice anything", replyWrongPass)

		for _, names := range [][]string{{"Alice"}, {"alice\x00x"}, {"unknown", "alice"}, {"carol"}, nil} {
			c := s.dialAs(names...)
			c.Must("PING", replyNoAuth)
			c.Must("AUTH bob pw", replyOK)
		}
		s.dialWith(s.ca.Trust(t)).Must("PING", replyNoAuth)
		s.wantInReply("INFO stats", "acl_access_denied_tls_cert:4\r\n", "acl_access_denied_auth:1\r\n")
		s.wantInReply("ACL LOG 1", "tls-cert", "toplevel", "object\r\n$0\r\n", "carol")
		s.awaitAudit(`"user":"carol"`, `"method":"certificate","outcome":"refused"`)

		c := s.dialAs("alice")
		c.Must("AUTH bob wrong", replyWrongPass)
		c.Must("ACL WHOAMI", servertest.Bulk("alice"))
		c.Must("AUTH bob pw", replyOK)
		c.Must("ACL WHOAMI", servertest.Bulk("bob"))
		c = s.dialAs("alice")
		c.Must("RESET", "+RESET\r\n")
		c.Must("GET a:1", replyNoAuth)

		s.admin.Must("CONFIG SET tls-auth-clients-user URI", replyOK)
		s.admin.Must("CONFIG RESETSTAT", replyOK)
		s.dialWith(s.certificate([]string{"alice"}, "spiffe://shop/old", "spiffe://other", "spiffe://shop/web")).Must("ACL WHOAMI", servertest.Bulk("spiffe://shop/web"))
		s.dialWith(s.certificate([]string{"alice"}, "SPIFFE://shop/web")).Must("PING", replyNoAuth)
		s.dialAs("alice").Must("PING", replyNoAuth)
		s.wantInReply("INFO stats", "acl_access_denied_tls_cert:1\r\n")
		s.admin.Must("CONFIG SET tls-auth-clients-user off", replyOK)
		s.dialAs("alice").Must("PING", replyNoAuth)

		s.admin.Must("ACL SETUSER alice off", replyOK)
		alice.Must("GET a:1", servertest.Bulk("v"))
		s.admin.Must("ACL DELUSER alice", ":1\r\n")
		alice.WantEnd()
	})
}

// TestLoginsRespectMaxConnections checks that logins by certificate and by token obey the user's max-connections.
func TestLoginsRespectMaxConnections(t *testing.T) {
	t.Parallel()
	s := startLoginServer(t, `requirepass ""`)
	s.dialAs("unknown").Must("ACL WHOAMI", servertest.Bulk("default"))
	s.admin.Must("ACL SETUSER jwt:web on +@all max-connections=1", replyOK)
	s.dialAs("jwt:web").Must("ACL WHOAMI", servertest.Bulk("jwt:web"))
	const refused = "-ERR max number of clients reached for user 'jwt:web': close connections, or raise its max-connections=1\r\n"
	c := s.dialAs("jwt:web")
	c.Want(refused)
	c.WantEnd()
	s.dial().Must("AUTH "+s.token("web", time.Hour), refused)
}

// TestResumedTLSSessionsAreCheckedAgain checks that a resumed TLS session does not keep its login after the user is
// disabled or the CA is replaced.
func TestResumedTLSSessionsAreCheckedAgain(t *testing.T) {
	t.Parallel()
	s := startLoginServer(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		s.admin.Must("CONFIG SET tls-ca-cert-file "+s.ca.CertFile, replyOK)
		s.admin.Must("ACL SETUSER alice on +@all", replyOK)
		client, resumed := s.certificate([]string{"alice"}), false
		client.MaxVersion, client.ClientSessionCache = version, tls.NewLRUClientSessionCache(1)
		client.VerifyConnection = func(state tls.ConnectionState) error { resumed = state.DidResume; return nil }
		s.dialWith(client).Must("ACL WHOAMI", servertest.Bulk("alice"))
		if s.dialWith(client).Must("ACL WHOAMI", servertest.Bulk("alice")); !resumed {
			t.Errorf("version %x: the session was not resumed", version)
		}
		s.admin.Must("ACL SETUSER alice off", replyOK)
		s.dialWith(client).Must("PING", replyNoAuth)

		s.admin.Must("ACL SETUSER alice on", replyOK)
		s.admin.Must("CONFIG SET tls-ca-cert-file "+testcert.NewIdentity(t, "other").CertFile, replyOK)
		s.dialWith(client).Must("PING", replyNoAuth) // the client does not offer a certificate from another CA
	}
}
