package server

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/internal/test/testcert"
	"github.com/larder-db/larder/server/node"
)

// browser makes the HTTP requests of a console page.
type browser struct {
	t    testing.TB
	port int
	http *http.Client
	key  string // the login's key
}

// startWithConsole starts a server with a console, and returns a browser for it.
func startWithConsole(t testing.TB, directives ...string) (*testServer, *browser) {
	t.Helper()
	port := servertest.FreePort(t)
	ports := []string{fmt.Sprint("admin-port ", port), fmt.Sprint("port ", servertest.FreePort(t)), "bind 127.0.0.1"}
	ts := start(t, append(ports, directives...)...)
	return ts, newBrowser(t, port)
}

func newBrowser(t testing.TB, port int) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	own := &http.Transport{}
	t.Cleanup(own.CloseIdleConnections)
	return &browser{t, port, &http.Client{Jar: jar, Transport: own, Timeout: servertest.Timeout}, "none"}
}

// call sends a request, and returns the status and the body. more has pairs of header names and values; an empty value
// removes the header.
func (b *browser) call(method, path, body string, more ...string) (status int, text string) {
	b.t.Helper()
	r, err := http.NewRequest(method, fmt.Sprintf("http://127.0.0.1:%d%s", b.port, path), strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header.Set("Larder-Console", b.key)
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	for i := 0; i < len(more); i += 2 {
		switch {
		case more[i] == "Host":
			r.Host = more[i+1]
		case more[i+1] == "":
			r.Header.Del(more[i])
		default:
			r.Header.Set(more[i], more[i+1])
		}
	}
	a, err := b.http.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer a.Body.Close()
	all, err := io.ReadAll(a.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return a.StatusCode, string(all)
}

// wants sends a request, and checks its status and that its body contains want.
func (b *browser) wants(status int, want, method, path, body string, more ...string) {
	b.t.Helper()
	if got, text := b.call(method, path, body, more...); got != status || !strings.Contains(text, want) {
		b.t.Errorf("%s %s %.200s: got %d %.300s, want %d %s", method, path, body, got, text, status, want)
	}
}

func (b *browser) logIn(user, password string) {
	b.t.Helper()
	status, text := b.call("POST", "/console/api/login", fmt.Sprintf(`{"user":%q,"password":%q}`, user, password))
	var a struct{ User, Key string }
	if err := json.Unmarshal([]byte(text), &a); err != nil || status != http.StatusOK || a.User != user || a.Key == "" {
		b.t.Fatalf("%s logs in: %d %.300s", user, status, text)
	}
	b.key = a.Key
}

// run runs commands, given as JSON, and returns their replies as JSON.
func (b *browser) run(fields, commands string) (replies []string) {
	b.t.Helper()
	status, text := b.call("POST", "/console/api/run", `{`+fields+`"commands":[`+commands+`]}`)
	if status != http.StatusOK {
		b.t.Fatalf("%.200s: %d %.300s", commands, status, text)
	}
	var a struct {
		Replies []json.RawMessage
		Took    []float64
	}
	if err := json.Unmarshal([]byte(text), &a); err != nil || len(a.Took) != len(a.Replies) {
		b.t.Fatalf("%v: %.300s", err, text)
	}
	for _, r := range a.Replies {
		replies = append(replies, string(r))
	}
	return replies
}

// must runs a command, and checks its reply.
func (b *browser) must(fields, command, want string) {
	b.t.Helper()
	if got := b.run(fields, command); len(got) != 1 || got[0] != want {
		b.t.Errorf("%s %.200s: got %.300s, want %.300s", fields, command, got, want)
	}
}

const withChanges = `"changes":true,`

// TestConsoleRunsCommands checks that the console API runs commands and transactions, encodes every reply type unambiguously as JSON,
// and rejects commands that block or subscribe.
func TestConsoleRunsCommands(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t)
	b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	b.logIn("default", "")
	b.wants(http.StatusOK, `"every":10`, "GET", "/console/api/history", "")
	b.wants(http.StatusOK, `"databases":16,"db":0,"idleTimeout":1800000,"node":"`+ts.host.Node.Member.ID.Node+`"`, "GET", "/console/api/me", "")
	b.wants(http.StatusOK, `"clustered":false`, "GET", "/console/api/me", "")
	for _, x := range [][2]string{
		{`["SET","k","v \"<script>\""]`, `{"status":"OK"}`},
		{`["GET","k"]`, `"v \"\u003cscript\u003e\""`},
		{`["GET","none"]`, `null`},
		{`["SET","b",{"b64":"/wAB"}]`, `{"status":"OK"}`},
		{`["GET","b"]`, `{"b64":"/wAB"}`},
		{`["SET","n",{"b64":""}]`, `{"status":"OK"}`},
		{`["GET","n"]`, `""`},
		{`["INCRBY","i",9007199254740992]`, ``},
		{`["INCRBY","i","9007199254740992"]`, `9007199254740992`},
		{`["INCR","i"]`, `{"int":"9007199254740993"}`},
		{`["LPUSH","k","x"]`, `{"error":"WRONGTYPE Operation against a key holding the wrong kind of value"}`},
		{`["NOSUCH"]`, `{"error":"ERR unknown command 'NOSUCH', with args beginning with: "}`},
		{`["HSET","h","f","1"]`, `1`},
		{`["HGETALL","h"]`, `{"map":[["f","1"]]}`},
		{`["SADD","s","m"]`, `1`},
		{`["SMEMBERS","s"]`, `{"set":["m"]}`},
		{`["ZADD","z","1.5","m"]`, `1`},
		{`["ZSCORE","z","m"]`, `{"double":"1.5"}`},
		{`["ZRANGE","z","0","-1","WITHSCORES"]`, `[["m",{"double":"1.5"}]]`},
		{`["MEMORY","DOCTOR"]`, ``},
		{`[]`, `{"error":"CONSOLE empty command"}`},
		{`["BLPOP","l","0"]`, `{"error":"CONSOLE blpop may block, and is not available in the console"}`},
		{`["XREAD","BLOCK","0","STREAMS","x","$"]`, `{"error":"CONSOLE xread may block, and is not available in the console"}`},
		{`["XREAD","STREAMS","x","0"]`, `null`},
		{`["SUBSCRIBE","c"]`, `{"error":"CONSOLE subscribe does not return exactly one reply, and is not available in the console"}`},
		{`["MONITOR"]`, `{"error":"CONSOLE monitor does not return exactly one reply, and is not available in the console"}`},
		{`["CLIENT","REPLY","OFF"]`, `{"error":"CONSOLE client|reply does not return exactly one reply, and is not available in the console"}`},
		{`["WATCH","k"]`, `{"error":"CONSOLE watch needs a lasting connection, and is not available in the console: use redis-cli"}`},
		{`["AUTH","x"]`, `{"error":"CONSOLE auth is not available in the console: log in or out on the page"}`},
	} {
		switch {
		case strings.Contains(x[0], `,9007`):
			b.wants(http.StatusBadRequest, "cannot unmarshal number", "POST", "/console/api/run", `{"changes":true,"commands":[`+x[0]+`]}`)
		case x[1] != "":
			b.must(withChanges, x[0], x[1])
		default:
			b.run(withChanges, x[0])
		}
	}
	got := b.run(withChanges, `["MULTI"],["SET","t","1"],["GET","t"],["EXEC"]`)
	if want := `{"status":"OK"} {"status":"QUEUED"} {"status":"QUEUED"} [{"status":"OK"},"1"]`; strings.Join(got, " ") != want {
		t.Errorf("a transaction: %s", got)
	}
	if got := b.run(withChanges, `["MULTI"],["SET","t","2"],["BLPOP","l","0"],["EXEC"]`); !strings.Contains(got[3], "EXECABORT") {
		t.Errorf("a transaction with a refused command: %s", got)
	}
	b.run(withChanges, `["MULTI"]`)
	b.must("", `["GET","t"]`, `"1"`) // the open MULTI does not outlive its request
	b.must(`"db":3,`, `["GET","t"]`, `null`)
	b.must(`"changes":true,"db":3,`, `["SET","t","3"]`, `{"status":"OK"}`)
	b.must(`"db":3,`, `["GET","t"]`, `"3"`)
	b.must("", `["GET","t"]`, `"1"`)
	b.must(`"db":99,`, `["GET","t"]`, `{"error":"ERR DB index is out of range"}`)
	b.must("", `["GET","t"]`, `"1"`)
	if list := ts.dial().Do("CLIENT", "LIST"); !strings.Contains(list, " name=console ") || !strings.Contains(list, "addr=127.0.0.1:") {
		t.Errorf("CLIENT LIST does not show the console: %s", list)
	}
	b.run(withChanges, `["CLIENT","KILL","TYPE","normal","SKIPME","no"]`)
	b.must("", `["GET","t"]`, `"1"`) // the next request gets another connection
}

// TestConsoleIsReadOnlyByDefault checks that the console rejects every command that could change data or settings unless the request
// enables changes, and still runs reads.
func TestConsoleIsReadOnlyByDefault(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t)
	c := ts.dial()
	c.Must("SET k v", "+OK\r\n")
	b.logIn("default", "")
	const off = `{"error":"CONSOLE changes are off"}`
	for _, command := range []string{
		`["SET","k","x"]`, `["del","k"]`, `["FLUSHALL"]`, `["EVAL","return redis.call('del', KEYS[1])","1","k"]`, `["GETEX","k","EX","1"]`, `["CONFIG","SET","timeout","7"]`,
		`["ACL","SETUSER","x"]`, `["ACL","LOG","RESET"]`, `["SLOWLOG","RESET"]`, `["CLIENT","KILL","TYPE","normal"]`, `["SHUTDOWN","NOSAVE"]`, `["MULTI"]`, `["PUBLISH","c","m"]`,
		`["DEBUG","JMAP"]`, `["FUNCTION","FLUSH"]`, `["SCRIPT","FLUSH"]`, `["SWAPDB","0","1"]`, `["CLUSTER","FAILOVER"]`, `["SORT","k","STORE","x"]`, `["MEMORY","PURGE"]`, `["SAVE"]`, `["HOTKEYS","RESET"]`,
		`["DB.CONFIG","0","MAXBYTES","1gb"]`, `["SENTINEL","FAILOVER","mymaster"]`,
	} {
		b.must("", command, off)
	}
	for _, command := range []string{
		`["GET","k"]`, `["SCAN","0"]`, `["EVAL_RO","return redis.call('get', KEYS[1])","1","k"]`, `["CONFIG","GET","timeout"]`, `["ACL","LIST"]`, `["ACL","LOG"]`, `["SLOWLOG","GET"]`,
		`["CLIENT","LIST"]`, `["INFO"]`, `["MEMORY","USAGE","k"]`, `["OBJECT","ENCODING","k"]`, `["OBJECT","HELP"]`, `["COMMAND","DOCS"]`, `["LATENCY","HISTOGRAM"]`, `["CACHE.LIST","LOCKS"]`, `["HOTKEYS","GET"]`,
		`["PING"]`, `["TYPE","k"]`, `["TTL","k"]`, `["PUBSUB","CHANNELS"]`, `["FUNCTION","LIST"]`, `["DBSIZE"]`, `["ACL","WHOAMI"]`, `["ROLE"]`, `["XINFO","HELP"]`,
		`["DB.CONFIG","0"]`, `["FT.CONFIG","GET","*"]`, `["SENTINEL","MYID"]`,
	} {
		if got := b.run("", command); strings.HasPrefix(got[0], `{"error"`) {
			t.Errorf("%s: %.300s", command, got)
		}
	}
	c.Must("GET k", "$1\r\nv\r\n")
}

// TestConsoleLogins checks that a console login needs a valid password and has that user's permissions. It ends on logout, or when its
// password or user is removed.
func TestConsoleLogins(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "requirepass secret")
	c := ts.dial()
	c.Must("AUTH secret", "+OK\r\n")
	c.Must("ACL SETUSER ada on >pw ~app:* +@read", "+OK\r\n")
	c.Must("SET app:1 v", "+OK\r\n")
	b.wants(http.StatusUnauthorized, `{"error":"this user needs a password"}`, "POST", "/console/api/login", `{"user":"default","password":""}`)
	c.Must("ACL LOG", "*0\r\n") // an empty password is not logged as a failed login
	b.wants(http.StatusUnauthorized, `{"error":"WRONGPASS `, "POST", "/console/api/login", `{"user":"ada","password":"no"}`)
	if log := c.Do("ACL", "LOG"); !strings.Contains(log, "auth") || !strings.Contains(log, "ada") || !strings.Contains(log, "127.0.0.1") {
		t.Errorf("ACL LOG has no failed login: %s", log)
	}
	b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	b.logIn("ada", "pw")
	b.wants(http.StatusOK, `"user":"ada"`, "GET", "/console/api/me", "")
	b.must("", `["GET","app:1"]`, `"v"`)
	b.must("", `["GET","other"]`, `{"error":"NOPERM No permissions to access a key"}`)
	b.must(withChanges, `["SET","app:1","x"]`, `{"error":"NOPERM User ada has no permissions to run the 'set' command"}`)
	b.must(`"db":1,`, `["GET","app:1"]`, `{"error":"NOPERM User ada has no permissions to run the 'select' command"}`)
	b.wants(http.StatusForbidden, "NOPERM", "GET", "/console/api/history", "")
	other := newBrowser(t, b.port)
	other.logIn("ada", "pw")
	b.wants(http.StatusOK, "{}", "POST", "/console/api/logout", "")
	b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	other.must("", `["GET","app:1"]`, `"v"`)
	c.Must("ACL SETUSER ada >new", "+OK\r\n")
	other.must("", `["GET","app:1"]`, `"v"`)
	c.Must("ACL SETUSER ada <pw", "+OK\r\n")
	other.wants(http.StatusUnauthorized, "not logged in", "POST", "/console/api/run", `{"commands":[["GET","app:1"]]}`)
	other.logIn("ada", "new")
	c.Must("ACL DELUSER ada", ":1\r\n")
	c.Must("ACL SETUSER ada on >new ~* +@all", "+OK\r\n")
	other.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "") // the recreated user is a different one
}

// TestConsoleLoginNeedsPerTabKey checks that a login's cookie is useless without its key, because other applications on the same host
// also get the cookie. Logging out in one tab does not affect another.
func TestConsoleLoginNeedsPerTabKey(t *testing.T) {
	t.Parallel()
	_, b := startWithConsole(t)
	b.logIn("default", "")
	tab := *b // with the same cookies
	for _, key := range []string{"1", "none", b.key + "x"} {
		b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "", "Larder-Console", key)
		b.wants(http.StatusUnauthorized, "not logged in", "GET", "/v1/status", "", "Larder-Console", key)
	}
	tab.logIn("default", "")
	b.must("", `["PING"]`, `{"status":"PONG"}`)
	tab.wants(http.StatusOK, "{}", "POST", "/console/api/logout", "")
	tab.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	b.must("", `["PING"]`, `{"status":"PONG"}`)
}

// TestConsoleRejectsCrossSiteRequests checks that the console and the admin API reject requests from other origins, with a foreign Host,
// or without the console's header.
func TestConsoleRejectsCrossSiteRequests(t *testing.T) {
	t.Parallel()
	_, b := startWithConsole(t)
	b.logIn("default", "")
	const run, body = "/console/api/run", `{"commands":[["PING"]]}`
	b.wants(http.StatusOK, "PONG", "POST", run, body, "Origin", fmt.Sprint("http://127.0.0.1:", b.port))
	b.wants(http.StatusForbidden, "Larder-Console", "POST", run, body, "Larder-Console", "")
	b.wants(http.StatusForbidden, "cross-origin", "POST", run, body, "Origin", "http://example.com")
	b.wants(http.StatusForbidden, "cross-origin", "POST", run, body, "Origin", "null")
	b.wants(http.StatusForbidden, "cross-origin", "POST", run, body, "Sec-Fetch-Site", "same-site")
	b.wants(http.StatusForbidden, "loopback", "POST", run, body, "Host", "example.com")
	b.wants(http.StatusForbidden, "cross-origin", "GET", "/v1/status", "", "Origin", "http://example.com")
	b.wants(http.StatusForbidden, "loopback", "GET", "/v1/status", "", "Host", "example.com")
	b.wants(http.StatusForbidden, "requests from browsers are refused", "GET", "/v1/status", "", "Larder-Console", "")
}

// TestConsoleBehindAToken checks that with admin-token set, only users with a password may log in, because a proxy may connect from the
// local host. No user may log in while the passwordless default user can change users.
func TestConsoleBehindAToken(t *testing.T) {
	t.Parallel()
	guarded, g := startWithConsole(t, "admin-token t")
	c := guarded.dial()
	c.Must("ACL SETUSER ada on >pw ~* +@all", "+OK\r\n")
	c.Must("AUTH ada pw", "+OK\r\n")
	basic := []string{"Authorization", "Basic YWRhOnB3", "Larder-Console", "", "Sec-Fetch-Site", ""} // ada:pw
	for _, rules := range []string{"+@all", "-acl", "+acl -config"} {
		c.Must("ACL SETUSER default "+rules, "+OK\r\n")
		g.wants(http.StatusUnauthorized, "may change users", "POST", "/console/api/login", `{"user":"ada","password":"pw"}`)
		g.wants(http.StatusForbidden, "may change users", "GET", "/v1/status", "", basic...)
	}
	c.Must("ACL SETUSER default -acl", "+OK\r\n")
	g.wants(http.StatusOK, "", "GET", "/v1/status", "", basic...)
	g.wants(http.StatusUnauthorized, "no password", "POST", "/console/api/login", `{"user":"default"}`)
	g.wants(http.StatusOK, `"user":"ada"`, "POST", "/console/api/login", `{"user":"ada","password":"pw"}`, "Host", "example.com")
}

func TestConsoleAcceptsTheToken(t *testing.T) {
	t.Parallel()
	_, b := startWithConsole(t, "admin-token operator")
	b.wants(http.StatusUnauthorized, "admin-token as the password", "POST", "/console/api/login", `{"user":"default","password":"other"}`)
	b.logIn("default", "operator")
	b.must("", `["PING"]`, `{"status":"PONG"}`)
	b.wants(http.StatusOK, "", "GET", "/v1/document", "")
}

func TestAdminPortDoesNotBypassAUnixSocket(t *testing.T) {
	t.Parallel()
	for _, closed := range []string{`bind ""`, "port 0"} {
		_, b := startWithConsole(t, closed)
		b.wants(http.StatusUnauthorized, "no client port", "GET", "/v1/status", "", "Larder-Console", "", "Sec-Fetch-Site", "")
		b.wants(http.StatusUnauthorized, "no client port", "POST", "/console/api/login", `{"user":"default"}`)
	}
}

// TestConsoleLimits checks that the console rejects oversized and malformed requests, limits the size of replies, and evicts the oldest
// logins when there are too many.
func TestConsoleLimits(t *testing.T) {
	long.Costly(t, "sends requests and replies at their limits of size")
	t.Parallel()
	ts, b := startWithConsole(t)
	b.logIn("default", "")
	b.wants(http.StatusRequestEntityTooLarge, "1000 commands", "POST", "/console/api/run", `{"commands":[["PING"]`+strings.Repeat(`,["PING"]`, 1000)+`]}`)
	b.wants(http.StatusRequestEntityTooLarge, "bytes", "POST", "/console/api/run", `{"commands":[["ECHO","`+strings.Repeat("x", 16<<20)+`"]]}`)
	b.wants(http.StatusBadRequest, "error", "POST", "/console/api/run", `{"commands":`)
	b.wants(http.StatusBadRequest, "b64", "POST", "/console/api/run", `{"commands":[["ECHO","\ud800"]]}`)
	b.wants(http.StatusBadRequest, "b64", "POST", "/console/api/run", `{"commands":[["ECHO",null]]}`)
	b.wants(http.StatusRequestEntityTooLarge, "100000 arguments", "POST", "/console/api/run", `{"commands":[["PING"],["GET"`+strings.Repeat(`,""`, 3_000_000)+`]]}`)
	b.wants(http.StatusBadRequest, "array", "POST", "/console/api/run", `{"commands":["PING"]}`)
	b.must("", `["ECHO","\ufffd"]`, "\"\uFFFD\"")
	c := ts.dial()
	c.Do("SET", "big", strings.Repeat("x", 10<<20))
	got := b.run("", `["GET","big"],["GET","big"],["PING"]`)
	if len(got[0]) != 10<<20+2 || !strings.HasPrefix(got[1], `{"error":"CONSOLE the reply is too long`) || got[2] != `{"status":"PONG"}` {
		t.Errorf("replies of 20 MB: %.100s", got)
	}
	if got := b.run(withChanges, strings.Repeat(`["INCR","n"],`, 999)+`["INCR","n"]`); got[999] != "1000" {
		t.Errorf("1000 commands: %s", got[999])
	}
	for range 30 { // the longest idle logins are evicted
		newBrowser(t, b.port).logIn("default", "")
	}
	b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	servertest.Eventually(t, "the number of sessions is limited", func() bool {
		return strings.Count(c.Do("CLIENT", "LIST"), " name=console ") == 24
	})
}

// TestConsoleRequestsEndOnDisconnectAndShutdown checks that a blocked console command ends when its HTTP request is
// cancelled or the server stops.
func TestConsoleRequestsEndOnDisconnectAndShutdown(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t)
	b.logIn("default", "")
	c := ts.dial()
	waits := func() bool { return strings.Contains(c.Do("CLIENT", "LIST"), " cmd=wait ") }
	ask := func(ctx context.Context) <-chan error {
		done := make(chan error, 1)
		r, err := http.NewRequestWithContext(ctx, "POST", fmt.Sprintf("http://127.0.0.1:%d/console/api/run", b.port), strings.NewReader(`{"changes":true,"commands":[["SET","k","v"],["WAIT","1","0"]]}`))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Larder-Console", b.key)
		go func() {
			a, err := b.http.Do(r)
			if err == nil {
				_, err = io.Copy(io.Discard, a.Body)
				_ = a.Body.Close() // the body was only read
			}
			done <- err
		}()
		servertest.Eventually(t, "the command waits", waits)
		return done
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := ask(ctx)
	cancel()
	if err := <-done; err == nil {
		t.Error("WAIT for a missing follower returned")
	}
	servertest.Eventually(t, "the session has ended", func() bool { return !waits() })
	b.must("", `["GET","k"]`, `"v"`) // the login survives the cancelled request
	done = ask(context.Background())
	ts.end(false)
	<-done // with any result
}

// TestConsoleOfAFollower checks that the console of a second node can write and read through the leader and query the other node, and
// that its login and admin calls are audited.
func TestConsoleOfAFollower(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	secret := "cluster-secret only-for-tests"
	file := filepath.Join(t.TempDir(), "audit.log")
	first := start(t, secret, fmt.Sprint("port ", port), fmt.Sprint("cluster-port ", servertest.FreePort(t)), "admin-port -1")
	_, b := startWithConsole(t, secret, fmt.Sprint("port ", servertest.FreePort(t)), fmt.Sprint("cluster-port ", servertest.FreePort(t)), fmt.Sprint("cluster-join 127.0.0.1:", port), "audit-log "+file)
	b.logIn("default", "any") // a user without a password accepts any
	// While the second node joins, there may be no leader for a moment.
	servertest.Eventually(t, "a write succeeds", func() bool { return b.run(withChanges, `["SET","k","v"]`)[0] == `{"status":"OK"}` })
	servertest.Eventually(t, "the value is readable in the console", func() bool { return b.run("", `["GET","k"]`)[0] == `"v"` })
	c := first.dial()
	servertest.Eventually(t, "the value is readable on the other node", func() bool { return c.Do("GET", "k") == "$1\r\nv\r\n" })
	own := b.run("", `["CLIENT","LIST"]`)[0]
	other := b.run(`"node":"`+first.host.Node.Member.ID.Node+`",`, `["CLIENT","LIST"]`)[0]
	if own == other || !strings.Contains(own, "laddr=127.0.0.1:"+fmt.Sprint(b.port)) {
		t.Errorf("the clients here are %s, and there %s", own, other)
	}
	servertest.Eventually(t, "the cluster metadata has arrived", func() bool {
		status, _ := b.call("GET", "/v1/status", "")
		return status == http.StatusOK
	})
	servertest.Eventually(t, "the audit log has the login and the call", func() bool {
		text, err := os.ReadFile(file)
		return err == nil && strings.Contains(string(text), `"event":"login","user":"default"`) && strings.Contains(string(text), `"event":"admin","user":"default"`)
	})
}

// TestConsoleWhereClientsNeedTLS checks that the console works without a certificate when clients must use TLS.
func TestConsoleWhereClientsNeedTLS(t *testing.T) {
	t.Parallel()
	id := testcert.NewIdentity(t, "server")
	_, b := startWithConsole(t, fmt.Sprint("tls-port ", servertest.FreePort(t)), "tls-cert-file "+id.CertFile, "tls-key-file "+id.KeyFile, "tls-ca-cert-file "+id.CertFile, "unixsocket \"\"")
	b.logIn("default", "")
	b.must(withChanges, `["SET","k","v"]`, `{"status":"OK"}`)
	b.must("", `["GET","k"]`, `"v"`)
}

// TestConsoleReachesAllKeys checks that in cluster mode the console reaches keys on every node, and enforces the user's
// permissions on all of them.
func TestConsoleReachesAllKeys(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	lines := func(port int, more ...string) []string {
		return append([]string{"cluster-enabled yes", "cluster-secret only-for-tests", fmt.Sprint("port ", port), fmt.Sprint("cluster-port ", servertest.FreePort(t))}, more...)
	}
	first, b := startWithConsole(t, lines(port, "shards 2", "replicas 1")...)
	second, _ := startWithConsole(t, lines(servertest.FreePort(t), fmt.Sprint("cluster-join 127.0.0.1:", port))...)
	// Commands wait only 2 s for a leader that is elected, but does not serve yet or is not known yet.
	servertest.Eventually(t, "each node leads a shard, and the first redirects to the second", func() bool {
		from, to := first.host.Node.Routing.Load(), second.host.Node.Routing.Load()
		led := to.Led()
		return len(from.Led()) == 1 && len(led) == 1 && led[0].Group.CanRead() &&
			slices.ContainsFunc(from.Owners, func(o node.Owner) bool { return o.Leader == to.Self && from.LeaderOf(&o) == to.Self })
	})
	b.logIn("default", "")
	b.wants(http.StatusOK, `"clustered":true`, "GET", "/console/api/me", "")
	var sets, gets []string
	for i := range 100 {
		sets = append(sets, fmt.Sprintf(`["SET","k%d","%d"]`, i, i))
		gets = append(gets, fmt.Sprintf(`["GET","k%d"]`, i))
	}
	for i, got := range b.run(withChanges, strings.Join(sets, ",")) {
		if got != `{"status":"OK"}` {
			t.Fatalf("%s: %s", sets[i], got)
		}
	}
	for i, got := range b.run("", strings.Join(gets, ",")) {
		if got != fmt.Sprintf("%q", fmt.Sprint(i)) {
			t.Fatalf("%s: %s", gets[i], got)
		}
	}
	here, there := b.run("", `["DBSIZE"]`)[0], b.run(`"node":"`+second.host.Node.Member.ID.Node+`",`, `["DBSIZE"]`)[0]
	var n, m int
	if _, err := fmt.Sscan(here+" "+there, &n, &m); err != nil || n == 0 || m == 0 || n+m != 100 {
		t.Errorf("DBSIZE: %s and %s", here, there)
	}
	first.dial().Must("ACL SETUSER ada on >pw ~k1* +get +@scripting", "+OK\r\n")
	b.logIn("ada", "pw")
	allowed := 0
	for i, got := range b.run("", strings.Join(gets, ",")) {
		if strings.HasPrefix(got, `{"error":"NOPERM`) != !strings.HasPrefix(fmt.Sprint(i), "1") {
			t.Errorf("%s: %s", gets[i], got)
		} else if got[0] == '"' {
			allowed++
		}
	}
	if allowed != 11 {
		t.Errorf("%d keys", allowed)
	}
	b.must(`"node":"`+second.host.Node.Member.ID.Node+`",`, `["DBSIZE"]`, `{"error":"NOPERM User ada has no permissions to run the 'dbsize' command"}`)
}

// TestConsoleScansStayOutOfTheSlowLog checks that the console's own key browsing commands are omitted from the slow log, while a typed
// KEYS and an application's SCAN are logged.
func TestConsoleScansStayOutOfTheSlowLog(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "slowlog-log-slower-than 0")
	b.logIn("default", "")
	b.wants(http.StatusOK, "replies", "POST", "/console/api/run", `{"commands":[["SCAN","0"],["DB.PREFIXES"],["MEMORY","USAGE","k"],["KEYS","typed"]]}`)
	c := ts.dial()
	c.Do("SCAN", "0", "MATCH", "application")
	log := c.Do("SLOWLOG", "GET", "-1")
	if strings.Count(log, "SCAN") != 1 || strings.Contains(log, "PREFIXES") || strings.Contains(log, "USAGE") || !strings.Contains(log, "typed") {
		t.Errorf("the slow log is %q; want the application's SCAN, and of the console's commands only KEYS", log)
	}
}
