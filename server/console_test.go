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

	"github.com/larder-db/larder/cluster"
	"github.com/larder-db/larder/server/certs/selfsigned"
	"github.com/larder-db/larder/server/node"
	"github.com/larder-db/larder/server/servertest"
)

// browser is a page of the console, as far as its calls go.
type browser struct {
	t    testing.TB
	port int
	http *http.Client
	key  string // of the login
}

// startWithConsole starts a server with a console, and a browser in front of it.
func startWithConsole(t testing.TB, directives ...string) (*testServer, *browser) {
	t.Helper()
	port := servertest.FreePort(t)
	ts := start(t, append([]string{fmt.Sprint("admin-port ", port)}, directives...)...)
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

// call calls what is under a path, and returns the status and the body. more are further headers; an empty value leaves one out.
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

// wants calls, and wants that status and a body with that text.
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

// must runs a command, and wants that reply.
func (b *browser) must(fields, command, want string) {
	b.t.Helper()
	if got := b.run(fields, command); len(got) != 1 || got[0] != want {
		b.t.Errorf("%s %.200s: got %.300s, want %.300s", fields, command, got, want)
	}
}

const withChanges = `"changes":true,`

// TestConsoleRunsCommands as those of any client, and tells each reply from all others.
func TestConsoleRunsCommands(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t)
	b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	b.logIn("default", "")
	b.wants(http.StatusOK, `"every":10`, "GET", "/console/api/history", "")
	b.wants(http.StatusOK, `"databases":16,"node":"`+ts.host.Node.Member.ID.Node+`"`, "GET", "/console/api/me", "")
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
	b.run(withChanges, `["MULTI"]`)
	b.must("", `["GET","t"]`, `"1"`) // nothing stays behind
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

// TestConsoleChangesNothingUnlessAsked: what is no read is refused, whoever asks.
func TestConsoleChangesNothingUnlessAsked(t *testing.T) {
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
	} {
		b.must("", command, off)
	}
	for _, command := range []string{
		`["GET","k"]`, `["SCAN","0"]`, `["EVAL_RO","return redis.call('get', KEYS[1])","1","k"]`, `["CONFIG","GET","timeout"]`, `["ACL","LIST"]`, `["ACL","LOG"]`, `["SLOWLOG","GET"]`,
		`["CLIENT","LIST"]`, `["INFO"]`, `["MEMORY","USAGE","k"]`, `["OBJECT","ENCODING","k"]`, `["OBJECT","HELP"]`, `["COMMAND","DOCS"]`, `["LATENCY","HISTOGRAM"]`, `["CACHE.LIST","LOCKS"]`, `["HOTKEYS","GET"]`,
		`["PING"]`, `["TYPE","k"]`, `["TTL","k"]`, `["PUBSUB","CHANNELS"]`, `["FUNCTION","LIST"]`, `["DBSIZE"]`, `["ACL","WHOAMI"]`, `["ROLE"]`, `["XINFO","HELP"]`,
	} {
		if got := b.run("", command); strings.HasPrefix(got[0], `{"error"`) {
			t.Errorf("%s: %.300s", command, got)
		}
	}
	c.Must("GET k", "$1\r\nv\r\n")
}

// TestConsoleLogins: who is logged in has the rights of the user, as long as the user may log in so.
func TestConsoleLogins(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "requirepass secret")
	c := ts.dial()
	c.Must("AUTH secret", "+OK\r\n")
	c.Must("ACL SETUSER ada on >pw ~app:* +@read", "+OK\r\n")
	c.Must("SET app:1 v", "+OK\r\n")
	b.wants(http.StatusUnauthorized, `{"error":"NOAUTH `, "POST", "/console/api/login", `{"user":"default","password":""}`)
	c.Must("ACL LOG", "*0\r\n") // that was no guess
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
	other.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "") // that is another one
}

// TestConsoleLoginsAreATabs: a cookie reaches whatever is at the same address, and is good for nothing without the key.
func TestConsoleLoginsAreATabs(t *testing.T) {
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

// TestConsoleKeepsStrangersOut: pages of others can have a browser send requests, but not these.
func TestConsoleKeepsStrangersOut(t *testing.T) {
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

// TestConsoleBehindAToken: who gets in has a password, since a proxy may call from here for anybody. Nobody gets in while anybody may make users.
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

// TestConsoleLimits: what is too much is refused, and harms nobody.
func TestConsoleLimits(t *testing.T) {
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
	for range 30 { // the longest idle ones make room
		newBrowser(t, b.port).logIn("default", "")
	}
	b.wants(http.StatusUnauthorized, "not logged in", "GET", "/console/api/me", "")
	servertest.Eventually(t, "there are only so many sessions", func() bool {
		return strings.Count(c.Do("CLIENT", "LIST"), " name=console ") == 24
	})
}

// TestConsoleRequestsEnd with who has sent them, and with the server.
func TestConsoleRequestsEnd(t *testing.T) {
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
				_ = a.Body.Close() // it was only read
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
		t.Error("a WAIT for a follower that is not there was answered")
	}
	servertest.Eventually(t, "the session has ended", func() bool { return !waits() })
	b.must("", `["GET","k"]`, `"v"`) // who has left is still logged in
	done = ask(context.Background())
	ts.end(false)
	<-done // with whatever answer
}

// TestConsoleOfAFollower: where clients are not redirected, the node passes on what the console asks, too.
func TestConsoleOfAFollower(t *testing.T) {
	t.Parallel()
	port := servertest.FreePort(t)
	secret := "cluster-secret only-for-tests"
	file := filepath.Join(t.TempDir(), "audit.log")
	first := start(t, secret, fmt.Sprint("port ", port), fmt.Sprint("cluster-port ", servertest.FreePort(t)), "admin-port -1")
	_, b := startWithConsole(t, secret, fmt.Sprint("port ", servertest.FreePort(t)), fmt.Sprint("cluster-port ", servertest.FreePort(t)), fmt.Sprint("cluster-join 127.0.0.1:", port), "audit-log "+file)
	b.logIn("default", "any") // a password is as good as none
	// While the second node joins, there may be no leader for a moment.
	servertest.Eventually(t, "a write is taken", func() bool { return b.run(withChanges, `["SET","k","v"]`)[0] == `{"status":"OK"}` })
	servertest.Eventually(t, "it is read", func() bool { return b.run("", `["GET","k"]`)[0] == `"v"` })
	c := first.dial()
	servertest.Eventually(t, "it is read at the other node", func() bool { return c.Do("GET", "k") == "$1\r\nv\r\n" })
	own := b.run("", `["CLIENT","LIST"]`)[0]
	other := b.run(`"node":"`+first.host.Node.Member.ID.Node+`",`, `["CLIENT","LIST"]`)[0]
	if own == other || !strings.Contains(own, "laddr=127.0.0.1:"+fmt.Sprint(b.port)) {
		t.Errorf("the clients here are %s, and there %s", own, other)
	}
	servertest.Eventually(t, "the cluster's document has arrived", func() bool {
		status, _ := b.call("GET", "/v1/status", "")
		return status == http.StatusOK
	})
	servertest.Eventually(t, "the audit log has the login and the call", func() bool {
		text, err := os.ReadFile(file)
		return err == nil && strings.Contains(string(text), `"event":"login","user":"default"`) && strings.Contains(string(text), `"event":"admin","user":"default"`)
	})
}

// TestConsoleWhereClientsNeedTLS: the console has no certificate, and needs none.
func TestConsoleWhereClientsNeedTLS(t *testing.T) {
	t.Parallel()
	id := selfsigned.New(t, "server")
	_, b := startWithConsole(t, fmt.Sprint("tls-port ", servertest.FreePort(t)), "tls-cert-file "+id.CertFile, "tls-key-file "+id.KeyFile, "tls-ca-cert-file "+id.CertFile, "unixsocket \"\"")
	b.logIn("default", "")
	b.must(withChanges, `["SET","k","v"]`, `{"status":"OK"}`)
	b.must("", `["GET","k"]`, `"v"`)
}

// TestConsoleReachesAllKeys: whichever node leads a key's shard, and with the rights that the user has here.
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

// TestAdminCallsOfUsers: the administrators' API goes by the same users, in the console and for programs.
func TestAdminCallsOfUsers(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "admin-token t")
	c := ts.dial()
	c.Must("ACL SETUSER default -config", "+OK\r\n")
	c.Must("ACL SETUSER looks on >pw +cluster", "+OK\r\n")
	c.Must("ACL SETUSER runs on >pw +@admin +@dangerous +cluster", "+OK\r\n")
	c.Must("ACL SETUSER reads on >pw ~* +get", "+OK\r\n")
	c.Must("ACL SETUSER default -acl", "+OK\r\n")
	program := newBrowser(t, b.port)
	for _, x := range []struct {
		user                  string
		status, whole, change int
	}{
		{"looks", http.StatusOK, http.StatusForbidden, http.StatusForbidden},
		{"reads", http.StatusForbidden, http.StatusForbidden, http.StatusForbidden},
		{"runs", http.StatusOK, http.StatusOK, http.StatusOK},
	} {
		b.logIn(x.user, "pw")
		b.wants(x.status, "", "GET", "/v1/status", "")
		b.wants(x.status, "", "GET", "/v1/status", "", "Authorization", "Basic cHJveHk6cHc=") // a proxy's
		b.wants(x.whole, "", "GET", "/v1/document", "")
		b.wants(x.change, "", "POST", "/v1/rebalance", "")
		r, err := http.NewRequest("GET", fmt.Sprintf("http://127.0.0.1:%d/v1/status", b.port), http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth(x.user, "pw")
		basic := []string{"Authorization", r.Header.Get("Authorization"), "Larder-Console", "", "Sec-Fetch-Site", ""}
		program.wants(x.status, "", "GET", "/v1/status", "", basic...)
		program.wants(x.change, "", "POST", "/v1/rebalance", "", basic...)
		program.wants(http.StatusForbidden, "browsers", "GET", "/v1/status", "", basic[:4]...)
	}
	tool := &cluster.AdminClient{Address: fmt.Sprint("127.0.0.1:", b.port), User: "looks", Password: "pw", HTTP: program.http}
	if r, err := tool.Status(t.Context()); err != nil || len(r.Nodes) != 1 {
		t.Errorf("as a user: %+v %v", r, err)
	}
	if _, err := tool.Document(t.Context()); err == nil || !strings.Contains(err.Error(), "@dangerous") {
		t.Errorf("what tells all: %v", err)
	}
	program.wants(http.StatusUnauthorized, "admin-token", "GET", "/v1/status", "", "Larder-Console", "")
	program.wants(http.StatusOK, "", "GET", "/v1/status", "", "Larder-Console", "", "Authorization", "Bearer t")
	program.wants(http.StatusUnauthorized, "WRONGPASS", "GET", "/v1/status", "", "Authorization", "Basic bG9va3M6bm8=", "Larder-Console", "", "Sec-Fetch-Site", "")
}

// TestAdminCallsWithoutCredentials: they have the rights of the user default, as client connections have. Commands of the server's own user need no
// password.
func TestAdminCallsWithoutCredentials(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "requirepass secret")
	anonymous := []string{"Larder-Console", "", "Sec-Fetch-Site", ""}
	for _, path := range []string{"/v1/status", "/v1/document", "/v1/shards/1/snapshot", "/openapi.json"} {
		b.wants(http.StatusUnauthorized, "the default user has a password", "GET", path, "", anonymous...)
	}
	b.wants(http.StatusUnauthorized, "the default user has a password", "POST", "/v1/rebalance", "", anonymous...)
	b.wants(http.StatusUnauthorized, "the default user has a password", "GET", "/v1/status", "", append(anonymous, "Authorization", "Bearer x")...)

	file := filepath.Join(ts.host.Config.Load().Dir, cluster.TokenFileName)
	if about, err := os.Stat(file); err != nil || about.Mode() != 0o600 {
		t.Fatalf("the token's file: %v %v", about, err)
	}
	address := fmt.Sprint("127.0.0.1:", b.port)
	own := &cluster.AdminClient{Address: address, HTTP: b.http}
	for range 2 {
		if d, err := own.Document(t.Context()); err != nil || len(d.Nodes) != 1 {
			t.Errorf("with the token's file: %+v %v", d, err)
		}
	}
	if err := own.Call(t.Context(), http.MethodPost, "/v1/shards", cluster.AddShards{Count: -1}, nil); err == nil || strings.Contains(err.Error(), "password") {
		t.Errorf("a call with a body: %v", err)
	}
	withPassword := &cluster.AdminClient{Address: address, HTTP: b.http, Password: "secret"}
	if _, err := withPassword.Status(t.Context()); err != nil {
		t.Errorf("with the password of default: %v", err)
	}
	withPassword.Password = "other"
	if _, err := withPassword.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
		t.Errorf("with a wrong password: %v", err)
	}

	c := ts.dial()
	c.Must("AUTH secret", "+OK\r\n")
	if got := c.Do("CONFIG", "SET", "requirepass", ""); got != "+OK\r\n" {
		t.Fatal(got)
	}
	b.wants(http.StatusOK, "", "GET", "/v1/document", "", anonymous...)
	c.Must("ACL SETUSER default -@dangerous +cluster|nodes", "+OK\r\n")
	b.wants(http.StatusOK, "", "GET", "/v1/status", "", anonymous...)
	b.wants(http.StatusForbidden, "@dangerous", "GET", "/v1/document", "", anonymous...)
	b.wants(http.StatusForbidden, "@dangerous", "POST", "/v1/rebalance", "", anonymous...)
	if _, err := own.Document(t.Context()); err != nil {
		t.Errorf("with the token's file, where default may do little: %v", err)
	}
}

// TestDataIsClosedToOtherUsers, even in a folder that they can read.
func TestDataIsClosedToOtherUsers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	start(t, "dir "+dir)
	for _, name := range []string{"log", "meta", "shard-1", "raft.db"} {
		if about, err := os.Stat(filepath.Join(dir, name)); err != nil || about.Mode().Perm()&0o007 != 0 {
			t.Errorf("%s: %v %v", name, about, err)
		}
	}
}

func TestConsoleScansStayOutOfTheSlowLog(t *testing.T) {
	t.Parallel()
	ts, b := startWithConsole(t, "slowlog-log-slower-than 0")
	b.logIn("default", "")
	b.wants(http.StatusOK, "replies", "POST", "/console/api/run", `{"commands":[["SCAN","0"],["RANDOMKEY"],["MEMORY","USAGE","k"],["KEYS","typed"]]}`)
	c := ts.dial()
	c.Do("SCAN", "0", "MATCH", "application")
	log := c.Do("SLOWLOG", "GET", "-1")
	if strings.Count(log, "SCAN") != 1 || strings.Contains(log, "RANDOMKEY") || strings.Contains(log, "USAGE") || !strings.Contains(log, "typed") {
		t.Errorf("the slow log is %q; want the application's SCAN, and of the console's commands only KEYS", log)
	}
}
