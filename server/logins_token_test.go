package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"

	"github.com/larder-db/larder/internal/test/issuer"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// dialWithToken connects as the user jwt:web.
func (s *loginServer) dialWithToken(lifetime time.Duration) *servertest.Client {
	s.t.Helper()
	c := s.dial()
	c.Must("AUTH "+s.token("web", lifetime), replyOK)
	return c
}

// TestTokenSelectsTheUser checks that a valid JWT in AUTH or HELLO logs in the user jwt:SUBJECT, and that invalid tokens and unknown or
// disabled users are rejected and audited with the reason.
func TestTokenSelectsTheUser(t *testing.T) {
	t.Parallel()
	onLeaderAndFollower(t, func(t *testing.T, s *loginServer) {
		s.admin.Must("ACL SETUSER jwt:web on ~shop:* +@all", replyOK)
		s.admin.Must("ACL SETUSER jwt:old off +@all", replyOK)
		token := s.token("web", time.Hour)
		large := strings.Repeat("v", 20_000) // allowed only after the login
		for _, login := range []string{"AUTH " + token, "AUTH default " + token, "HELLO 2 AUTH anyone " + token + " SETNAME shop"} {
			c := s.dial()
			c.Send(servertest.Pipeline(login + "\nACL WHOAMI\nSET shop:1 " + large + "\nGET other\nCLIENT GETNAME"))
			if got := c.Reply(); got[0] == '-' {
				t.Fatalf("%.20s: %s", login, got)
			}
			c.Want(servertest.Bulk("jwt:web"))
			c.Want(replyOK)
			c.Want("-NOPERM No permissions to access a key\r\n")
			if got := c.Reply(); (got == servertest.Bulk("shop")) != strings.HasPrefix(login, "HELLO") {
				t.Errorf("%.20s: the client's name is %q", login, got)
			}
		}
		s.awaitAudit(`"user":"jwt:web"`, `"method":"token","outcome":"done"`)

		c := s.dial()
		c.Send(servertest.Pipeline("AUTH secret\nMULTI\nAUTH " + token + "\nACL WHOAMI\nEXEC"))
		for _, want := range []string{replyOK, replyOK, "+QUEUED\r\n", "+QUEUED\r\n", "*2\r\n" + replyOK + servertest.Bulk("jwt:web")} {
			c.Want(want)
		}

		s.admin.Must("ACL SETUSER default nopass", replyOK) // which must not accept a rejected token as its password
		claims := issuer.Claims("web", s.now())
		for reason, rejected := range map[string]string{
			"signature is invalid": issuer.NewKey("ES256", "k").Sign(claims),
			"algorithm is not":     s.key.SignText(`{"alg":"none"}`, claims.String()),
			"iss differs":          s.key.Sign(claims.With("iss", "other")),
			"aud lacks":            s.key.Sign(claims.With("aud", "other")),
			"has no exp":           s.key.Sign(claims.With("exp", nil)),
			"has expired":          s.token("web", -time.Minute),
			"is malformed":         token[:strings.LastIndex(token, ".")],
			"more than 16384":      s.key.Sign(claims.With("padding", large)),
			"jwt:default":          s.token("default", time.Hour),
			"jwt:old":              s.token("old", time.Hour),
		} {
			for _, login := range []string{"AUTH ", "AUTH default ", "HELLO 3 AUTH default "} {
				c.Must(login+rejected, replyWrongPass)
			}
			s.awaitAudit(`"method":"token","outcome":"refused"`, reason)
		}
		c.Must("ACL WHOAMI", servertest.Bulk("jwt:web"))
		s.wantInReply("INFO stats", "acl_access_denied_auth:30\r\n")
		s.admin.Must("ACL DELUSER jwt:web", ":1\r\n")
		c.WantEnd()
	})
}

// TestTokenExpiryClosesConnections checks that connections are closed when their JWT expires, whether idle, blocked, subscribed or in
// MULTI, unless they have logged in again or been reset.
func TestTokenExpiryClosesConnections(t *testing.T) {
	t.Parallel()
	onLeaderAndFollower(t, func(t *testing.T, s *loginServer) {
		s.admin.Must("ACL SETUSER jwt:web on ~* &* +@all", replyOK)
		dial := func() *servertest.Client { return s.dialWithToken(time.Hour) }
		idle, blocked, reading, subscribed, queueing, failed := dial(), dial(), dial(), dial(), dial(), dial()
		renewed, withPassword, reset, first := dial(), dial(), dial(), s.dialWithToken(time.Hour-time.Second)
		blocked.Send(servertest.Pipeline("SET before 1\nBLPOP list 0"))
		blocked.Want(replyOK)
		reading.Send(servertest.Line("XREAD BLOCK 0 STREAMS stream $"))
		subscribed.Do("SUBSCRIBE", "news")
		queueing.Must("MULTI", replyOK)
		queueing.Must("SET queued 1", "+QUEUED\r\n")
		failed.Must("AUTH wrong", replyWrongPass)
		renewed.Must("AUTH "+s.token("web", 2*time.Hour), replyOK)
		withPassword.Must("AUTH secret", replyOK)
		reset.Must("RESET", "+RESET\r\n")

		s.advance(time.Hour + time.Minute - time.Second)
		first.WantEnd()
		idle.Must("PING", "+PONG\r\n")
		s.advance(time.Second)
		for _, c := range []*servertest.Client{idle, blocked, reading, subscribed, queueing, failed} {
			c.WantEnd()
		}
		reset.Must("PING", replyNoAuth)
		renewed.Must("RPUSH list a", ":1\r\n")
		renewed.Must("EXISTS list queued", ":1\r\n")

		s.advance(time.Hour)
		renewed.WantEnd()
		withPassword.Must("PING", "+PONG\r\n")
	})
}

// TestTokenExpirySendsPendingRepliesAndStartsNoCommands checks that a client whose JWT expires still receives its pending replies, but
// runs no further commands, and is closed after a grace period if it does not read.
func TestTokenExpirySendsPendingRepliesAndStartsNoCommands(t *testing.T) {
	t.Parallel()
	s := startLoginServer(t, "client-output-buffer-limit pubsub 0 0 0")
	s.admin.Must("ACL SETUSER jwt:web on ~* &* +@all", replyOK)
	large := strings.Repeat("v", 4<<20) // more than the socket's buffers
	s.admin.Must("SET large "+large, replyOK)
	slow, stalled, blocked := s.dialWithToken(0), s.dialWithToken(0), s.dialWithToken(0)
	slow.Send(servertest.Line("GET large"))
	if _, err := slow.In.Peek(1); err != nil {
		t.Fatal(err)
	}
	stalled.Do("SUBSCRIBE", "news")
	s.admin.Must("PUBLISH news "+large, ":1\r\n")
	if _, err := stalled.In.Peek(1); err != nil {
		t.Fatal(err)
	}
	blocked.Send(servertest.Pipeline("BLPOP list 0\nSET after 1"))

	s.advance(time.Minute)
	blocked.WantEnd()
	s.admin.Must("EXISTS after", ":0\r\n")
	s.admin.Must("PUBLISH news later", ":0\r\n")
	slow.Want(servertest.Bulk(large))
	slow.WantEnd()
	s.advance(10 * time.Second)
	servertest.Eventually(t, "the client that does not read is closed", func() bool { return !strings.Contains(s.admin.Do("CLIENT", "LIST"), "jwt:web") })
}

// TestTokensAreNeverLogged checks that JWTs never appear in MONITOR, the slow log, ACL LOG, INFO, the server's log or the audit log,
// even after malformed login commands.
func TestTokensAreNeverLogged(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	s := startLoginServer(t, fmt.Sprint("admin-port ", port), "slowlog-log-slower-than 0", "audit-commands @all")
	s.admin.Must("ACL SETUSER jwt:web on +@all", replyOK)
	monitor := s.dial()
	monitor.Must("AUTH secret", replyOK)
	monitor.Must("MONITOR", replyOK)
	valid, c, b := s.token("web", time.Hour), s.dial(), newBrowser(t, port)
	for _, token := range []string{valid, s.token("web", -time.Hour), valid[:len(valid)-3]} {
		for _, command := range []string{"AUTH %s", "AUTH web %s", "AUTH %s swapped", "HELLO 2 AUTH web %s", "HELLO 2 AUTH %s"} {
			c.Do(strings.Fields(fmt.Sprintf(command, token))...)
		}
	}
	b.wants(http.StatusUnauthorized, "WRONGPASS", "POST", "/console/api/login", fmt.Sprintf(`{"user":"jwt:web","password":%q}`, valid))
	b.wants(http.StatusUnauthorized, "", "GET", "/v1/status", "", "Larder-Console", "", "Sec-Fetch-Site", "", "Authorization", "Bearer "+valid)
	s.admin.Must("ECHO done", servertest.Bulk("done"))
	s.awaitAudit(`"command":"echo"`)
	var monitored string
	for !strings.Contains(monitored, `"done"`) {
		monitored += monitor.Reply()
	}
	for name, text := range map[string]string{
		"MONITOR": monitored, "SLOWLOG": s.admin.Do("SLOWLOG", "GET", "-1"), "ACL LOG": s.admin.Do("ACL", "LOG", "100"), "INFO": s.admin.Do("INFO", "everything"),
		"the log": s.read(s.logFile), "the audit log": s.read(s.auditFile),
	} {
		if at := strings.Index(text, valid[:12]); at >= 0 {
			t.Errorf("%s contains a token: %.200q", name, text[max(at-100, 0):])
		}
	}
}

// TestConfigSetReplacesKeysOnlyWithWorkingOnes checks that CONFIG SET jwt-keys takes effect only if the new key set can be loaded, and
// is a protected directive. Without JWT settings, a token is an ordinary password.
func TestConfigSetReplacesKeysOnlyWithWorkingOnes(t *testing.T) {
	t.Parallel()
	s := startLoginServer(t)
	s.admin.Must("ACL SETUSER jwt:web on +@all", replyOK)
	next := issuer.NewKey("EdDSA", "next")
	server := issuer.NewServer(t, "<html>")
	change := "CONFIG SET jwt-keys " + server.URL + " jwt-keys-ca-file " + server.CAFile
	s.wantInReply(change, "-ERR", "expected a JSON Web Key Set")
	s.wantInReply("CONFIG SET jwt-keys "+t.TempDir(), "-ERR", "not a regular file")
	if got := s.admin.Do("CONFIG", "SET", "jwt-audience", ""); !strings.Contains(got, "must be set together") {
		t.Errorf("an empty audience: %q", got)
	}
	s.dialWithToken(time.Hour)
	server.Serve(issuer.KeySet(next.JWK))
	s.admin.Must(change, replyOK)
	s.dial().Must("AUTH "+s.token("web", time.Hour), replyWrongPass)
	s.key = next
	s.dialWithToken(time.Hour)
	s.wantInReply("INFO larder", "jwt_keys:1\r\n", "jwt_keys_error:\r\n")
	s.wantInReply("CONFIG SET tls-auth-clients-user off jwt-user-claim email", replyOK)

	plain, token := start(t).dial(), s.token("web", time.Hour)
	plain.Must("CONFIG SET jwt-keys "+server.URL, "-ERR CONFIG SET failed (possibly related to argument 'jwt-keys') - can't set protected config\r\n")
	plain.Must("ACL SETUSER old on >"+token, replyOK)
	plain.Must("AUTH old "+token, replyOK) // without the directives, it is a password
}

// TestTokensWorkOnEveryNode checks that a JWT logs in on each node of a cluster, with the user's permissions. Users are replicated, but
// each node verifies tokens with its own keys.
func TestTokensWorkOnEveryNode(t *testing.T) {
	long.Test(t, "starts a cluster")
	t.Parallel()
	key := issuer.NewKey("RS256", "k")
	server := issuer.NewServer(t, issuer.KeySet(key.JWK))
	list := startThree(t, "cluster-enabled no", "jwt-issuer "+issuer.Name, "jwt-audience "+issuer.Audience, "jwt-keys "+server.URL, "jwt-keys-ca-file "+server.CAFile)
	changeUsersAt(t, list, 0, list[0].dial(), "ACL SETUSER jwt:web on ~shop:* +@all")
	for i, ts := range list {
		c := ts.dial()
		c.Must("AUTH "+key.Sign(issuer.Claims("web", time.Now().Add(time.Hour))), replyOK)
		c.Must("INCR shop:visits", fmt.Sprintf(":%d\r\n", i+1))
		if got := c.Do("EVAL", "return redis.call('GET', 'other')", "0"); !strings.Contains(got, "ACL failure") && !strings.Contains(got, "NOPERM") {
			t.Errorf("node %d: a script reads another key: %q", i, got)
		}
	}
}

// tokenStream is a streaming credentials provider for go-redis.
type tokenStream struct {
	sync.Mutex
	token     string
	listeners []auth.CredentialsListener
}

func (p *tokenStream) Subscribe(l auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	p.Lock()
	defer p.Unlock()
	p.listeners = append(p.listeners, l)
	return auth.NewBasicCredentials("", p.token), func() error { return nil }, nil
}

func (p *tokenStream) renew(token string) {
	p.Lock()
	defer p.Unlock()
	p.token = token
	for _, l := range p.listeners {
		l.OnNext(auth.NewBasicCredentials("", token))
	}
}

// TestGoRedisLogsInWithoutPasswords checks that go-redis logs in with a client certificate or a streamed JWT, and that its pooled, idle
// and subscriber connections survive the token's renewal.
func TestGoRedisLogsInWithoutPasswords(t *testing.T) {
	t.Parallel()
	onLeaderAndFollower(t, func(t *testing.T, s *loginServer) {
		s.admin.Must("ACL SETUSER jwt:web on ~* &* +@all", replyOK)
		s.admin.Must("ACL SETUSER alice on ~* +@all", replyOK)
		ctx, stream := t.Context(), &tokenStream{token: s.token("web", time.Hour)}
		connect := func(o goredis.Options, port int, user string) *goredis.Client {
			o.Addr, o.PoolSize, o.ReadTimeout, o.PoolTimeout = fmt.Sprint("127.0.0.1:", port), 1, servertest.Timeout, servertest.Timeout
			client := goredis.NewClient(&o)
			t.Cleanup(func() { _ = client.Close() })
			if got, err := client.Do(ctx, "ACL", "WHOAMI").Text(); got != user || client.Incr(ctx, "n").Err() != nil {
				t.Fatalf("logged in as %q, want %q: %v", got, user, err)
			}
			return client
		}
		connect(goredis.Options{TLSConfig: s.certificate([]string{"alice"})}, s.tlsPort, "alice")
		client := connect(goredis.Options{StreamingCredentialsProvider: stream}, s.port, "jwt:web")
		id, witness := client.ClientID(ctx).Val(), s.dialWithToken(time.Hour)
		subscriber := client.Subscribe(ctx, "news")
		defer subscriber.Close()
		if _, err := subscriber.Receive(ctx); err != nil {
			t.Fatal(err)
		}
		events := subscriber.ChannelWithSubscriptions()
		var subscriberID int64
		if _, err := fmt.Sscanf(fmt.Sprint(client.Do(ctx, "CLIENT", "LIST", "TYPE", "pubsub").Val()), "id=%d", &subscriberID); err != nil {
			t.Fatal(err)
		}
		isRenewed := func(id int64) bool {
			return strings.Count(s.read(s.auditFile), fmt.Sprintf(`"event":"login","user":"jwt:web","client":%d,`, id)) == 2
		}

		stream.renew(s.token("web", 2*time.Hour))
		servertest.Eventually(t, "both connections have logged in again", func() bool {
			return client.Ping(ctx).Err() == nil && isRenewed(id) && isRenewed(subscriberID)
		})
		s.advance(time.Hour + time.Minute)
		witness.WantEnd()
		if got, err := client.ClientID(ctx).Result(); got != id {
			t.Errorf("the renewed connection was replaced: ID %d instead of %d, %v", got, id, err)
		}
		client.Publish(ctx, "news", "later")
		select {
		case event := <-events:
			if _, ok := event.(*goredis.Message); !ok {
				t.Errorf("the subscriber got %v, want the message on its first connection", event)
			}
		case <-time.After(servertest.Timeout):
			t.Fatal("the subscriber got no message")
		}

		stream.renew(s.token("web", 2*time.Hour)) // an idle connection does not send it
		witness = s.dialWithToken(time.Hour - time.Minute)
		s.advance(time.Hour)
		witness.WantEnd()
		if got, err := client.Incr(ctx, "n").Result(); got != 3 {
			t.Errorf("after the expiry of an idle connection: got %d, %v", got, err)
		}
	})
}

// TestNodeRedisLogsInWithoutPasswords checks that node-redis logs in with a client certificate or a JWT, and keeps working after the
// first token expires.
func TestNodeRedisLogsInWithoutPasswords(t *testing.T) {
	long.Test(t, "runs Node.js")
	modules := filepath.Join(os.Getenv("LARDER_IOREDIS"), "node_modules")
	if _, err := os.Stat(filepath.Join(modules, "redis")); err != nil {
		t.Skip("LARDER_IOREDIS does not name a directory with node-redis")
	}
	t.Parallel()
	onLeaderAndFollower(t, func(t *testing.T, s *loginServer) {
		s.admin.Must("ACL SETUSER jwt:web on ~* &* +@all", replyOK)
		s.admin.Must("ACL SETUSER ca on ~* +@all", replyOK) // the name in the CA's own certificate
		ctx, cancel := context.WithTimeout(t.Context(), servertest.Timeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, "node", "testdata/node_redis_logins.js", fmt.Sprint(s.port), fmt.Sprint(s.tlsPort), s.ca.CertFile, s.ca.KeyFile,
			s.token("web", time.Hour), s.token("web", 2*time.Hour))
		cmd.Env, cmd.Stderr = append(os.Environ(), "NODE_PATH="+modules), t.Output()
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		if line, _ := bufio.NewReader(out).ReadString('\n'); line == "renewed\n" {
			witness := s.dialWithToken(time.Hour)
			s.advance(time.Hour + time.Minute)
			witness.WantEnd()
			_, _ = io.WriteString(in, "expired\n")
		}
		if err := cmd.Wait(); err != nil {
			t.Fatal(err)
		}
	})
}
