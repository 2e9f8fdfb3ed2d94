package server

import (
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	lua "github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/node"
)

// scriptLines is a sequence of EVAL and SCRIPT commands.
var scriptLines = [][]string{
	{"SCRIPT", "LOAD", "return redis.call('INCRBY',KEYS[1],ARGV[1])"},
	{"EVALSHA", "3ad2a8f3ac9c1ff63ccea1f1ac5d1f6d1aa5d8a8", "0"},
	{"SCRIPT", "LOAD", "return ("},
	{"SCRIPT", "EXISTS", "nosuch", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"},
	{"EVAL", "return 1", "0"},
	{"EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"},
	{"EVALSHA", "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB", "0"},
	{"EVALSHA_RO", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"},
	{"SCRIPT", "EXISTS", "nosuch", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"},
	{"MULTI"},
	{"EVAL", "return {redis.call('GET','c'),ARGV[1]}", "0", "x"},
	{"INCR", "c"},
	{"EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"},
	{"EVALSHA", "nosuch", "0"},
	{"EVAL", "return redis.call('INCR','c')", "0"},
	{"EXEC"},
	{"WATCH", "w"},
	{"EVAL", "return redis.call('SET','w','1')", "0"},
	{"MULTI"},
	{"GET", "w"},
	{"EXEC"},
	{"SCRIPT", "FLUSH", "x"},
	{"SCRIPT", "FLUSH", "ASYNC"},
	{"EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"},
	{"SCRIPT", "KILL"},
	{"SCRIPT", "DEBUG", "NO"},
	{"SCRIPT", "DEBUG", "x"},
	{"SCRIPT", "NOSUCH"},
	{"SCRIPT"},
	{"SELECT", "3"},
	{"EVAL", "redis.call('SET','here','3') redis.call('SELECT',4) return redis.call('SET','there','4')", "0"},
	{"GET", "here"},
	{"SELECT", "4"},
	{"GET", "there"},
	{"COMMAND", "INFO", "eval", "evalsha", "eval_ro", "evalsha_ro"},
	{"COMMAND", "GETKEYS", "EVAL", "return 1", "2", "a", "b", "c"},
	{"COMMAND", "GETKEYS", "EVAL", "return 1", "0"},
	{"COMMAND", "GETKEYSANDFLAGS", "FCALL", "f", "0", "x"},
	{"COMMAND", "GETKEYS", "EVAL", "return 1", "2", "a"},
	{"COMMAND", "GETKEYS", "EVAL", "return 1", "x"},
	{"COMMAND", "GETKEYS", "EVAL", "return 1"},
	{"SADD", "set", "c", "a", "b", "10", "9"},
	{"EVAL", "return redis.call('SORT','set','BY','nosort')", "0"},
	{"EVAL", "return redis.call('SORT_RO','set','BY','nosort','DESC','LIMIT',1,3)", "0"},
	{"ACL", "SETUSER", "bob", "on", "nopass", "~*", "+@all", "resetchannels", "&news*", "&m*"},
	{"AUTH", "bob", "x"},
	{"EVAL", "local l = {} for i, c in ipairs(ARGV) do for _, n in ipairs{'SUBSCRIBE','PSUBSCRIBE','SSUBSCRIBE','UNSUBSCRIBE','PUBLISH'} do l[#l+1] = tostring(redis.acl_check_cmd(n,c,'m1')) end end return l",
		"0", "news", "news*", "other", "other*"},
	{"EVAL", "return redis.call('GET', KEYS[1])"},
}

// TestScriptsMatchRedis checks that EVAL, EVALSHA and SCRIPT commands give the same replies as in redis-server, also in transactions, in
// RESP2 and RESP3.
func TestScriptsMatchRedis(t *testing.T) {
	t.Parallel()
	for _, proto := range []string{"2", "3"} {
		theirs, ours := startRedis(t).dial(), start(t).dial()
		theirs.Do("HELLO", proto)
		ours.Do("HELLO", proto)
		for _, l := range scriptLines {
			if want, got := theirs.Do(l...), ours.Do(l...); got != want {
				t.Errorf("RESP%s, %s:\n ours   %.600q\n theirs %.600q", proto, strings.Join(l, " "), got, want)
			}
		}
	}
}

// TestForwardedScripts checks that SCRIPT LOAD and EVALSHA work through a follower, also in a transaction.
func TestForwardedScripts(t *testing.T) {
	t.Parallel()
	leader, follower := startPair(t)
	c, direct := follower.dial(), leader.dial()
	const release = "if redis.call('GET',KEYS[1]) == ARGV[1] then return redis.call('DEL',KEYS[1]) end return 0"
	c.Must("SET lock mine", "+OK\r\n")
	hash := strings.Trim(c.Do("SCRIPT", "LOAD", release), "$\r\n")
	hash = hash[len(hash)-40:]
	if got := c.Do("EVALSHA", hash, "1", "lock", "other"); got != ":0\r\n" {
		t.Error(got)
	}
	if got := c.Do("EVALSHA", hash, "1", "lock", "mine"); got != ":1\r\n" {
		t.Error(got)
	}
	direct.Must("EXISTS lock", ":0\r\n")
	c.Must("MULTI", "+OK\r\n")
	if got := c.Do("EVALSHA", hash, "1", "lock", "mine"); got != "+QUEUED\r\n" {
		t.Error(got)
	}
	c.Must("EXEC", "*1\r\n:0\r\n")
}

// TestScriptsOnEveryReplica checks that scripts that use random numbers and the time leave all three replicas identical, and that
// followers run only read-only scripts, and only after READONLY.
func TestScriptsOnEveryReplica(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t, "enable-debug-command yes")
	const work = `
		for i = 1, 50 do
			redis.call('SADD', KEYS[1], math.random(1000))
			redis.call('RPUSH', KEYS[1] .. ':times', redis.call('TIME')[1], redis.call('SRANDMEMBER', KEYS[1]))
		end
		redis.call('SPOP', KEYS[1], 5)
		return redis.call('LLEN', KEYS[1] .. ':times')`
	round := 0
	servertest.Eventually(t, "the leader is stable for a round", func() bool {
		round++
		leader, key := leaderOf(t, list, "a", "0"), fmt.Sprint("{a}set", round)
		c := leader.dial()
		for i := range 20 {
			if got := c.Do("EVAL", work, "1", key); !leads(got) {
				return false
			} else if got != fmt.Sprintf(":%d\r\n", 100*(i+1)) {
				t.Fatal(got)
			}
		}
		size := c.Do("SCARD", key)
		var wrong []string
		for _, ts := range list {
			if r := ts.dial(); ts != leader {
				const get = "return redis.call('SCARD', KEYS[1])"
				if got := r.Do("EVAL_RO", get, "1", key); !strings.HasPrefix(got, "-MOVED ") {
					wrong = append(wrong, "a replica runs a script: "+got)
				}
				r.Must("READONLY", "+OK\r\n")
				for _, call := range [][]string{{"EVAL_RO", get}, {"EVAL", "#!lua flags=no-writes\n" + get}} {
					servertest.Eventually(t, "the replica has caught up", func() bool { return r.Do(call[0], call[1], "1", key) == size })
				}
				if got := r.Do("EVAL", get, "1", key); !strings.HasPrefix(got, "-MOVED ") {
					wrong = append(wrong, "a replica runs a script that may write: "+got)
				}
			}
		}
		if c.Do("SCARD", key) != size {
			return false // the leader has changed
		}
		for _, w := range wrong {
			t.Error(w)
		}
		return true
	})
	leader := leaderOf(t, list, "a", "0")
	digests := func(ts *testServer) string { return ts.dial().Do("DEBUG", "LARDER-DIGESTS") }
	want := digests(leader)
	for _, ts := range list {
		servertest.Eventually(t, "the replica has the leader's digests", func() bool { return digests(ts) == want })
	}
}

// TestScriptKill checks that an endless read-only script does not block other clients, and ends on SCRIPT KILL or when its
// client disconnects.
func TestScriptKill(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, other := ts.dial(), ts.dial()
	other.Must("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.\r\n")
	c.Send(servertest.Encode("EVAL_RO", "while true do redis.call('GET', 'x') end", "0"))
	servertest.Eventually(t, "the script runs on a worker", func() bool { return other.Do("SCRIPT", "KILL") == "+OK\r\n" })
	if got := c.Reply(); !strings.HasPrefix(got, "-ERR Script killed by user with SCRIPT KILL... script: ") {
		t.Error(got)
	}
	c.Send(servertest.Encode("EVAL_RO", "while true do end", "0"))
	servertest.Eventually(t, "the script runs on a worker", func() bool { return ts.host.Running.Longest(false) != nil })
	if conn, ok := c.Conn.(*net.TCPConn); ok {
		_ = conn.SetLinger(0) // otherwise the client might seem to be waiting for the reply
	}
	c.Close() // a script ends with its client
	servertest.Eventually(t, "no script runs", func() bool { return ts.host.Running.Longest(false) == nil })
}

// TestScriptsAreTriedFirst checks that an unknown script, which first runs outside the log until its first write, has its effects
// exactly once, whether it is short or long.
func TestScriptsAreTriedFirst(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("SET count 5", "+OK\r\n")
	const busy = "for i = 1, 1e5 do end "
	for _, x := range []struct{ body, want string }{
		{"return redis.call('GET', 'count')", servertest.Bulk("5")},
		{"return redis.call('INCR', 'count')", ":6\r\n"},
		{busy + "return redis.call('GET', 'count')", servertest.Bulk("6")},
		{busy + "return redis.call('INCR', 'count')", ":7\r\n"},
		{busy + "return #redis.call('KEYS', '*')", ":1\r\n"},
		{"if redis.call('GET', 'count') == ARGV[1] then return redis.call('INCR', 'count') end return 'no'", servertest.Bulk("no")},
	} {
		if got := c.Do("EVAL", x.body, "0", "other"); got != x.want {
			t.Errorf("%s: %q, want %q", x.body, got, x.want)
		}
	}
	if got := c.Do("EVAL", "if redis.call('GET', 'count') == ARGV[1] then return redis.call('INCR', 'count') end return 'no'", "0", "7"); got != ":8\r\n" {
		t.Error(got)
	}
}

// An argument that names a write sends one call of a script that reads the clock to the log, but not the later calls.
func TestArgumentDoesNotMarkAScriptAsAWriter(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	const source = "redis.call('TIME') return redis.call('HEXISTS', 'words', ARGV[1])"
	c.Do("EVAL", source, "0", "set")
	before := infoNumber(t, c, "larder", "raft_applied_index")
	const calls = 50
	for range calls {
		if got := c.Do("EVAL", source, "0", "cat"); got != ":0\r\n" {
			t.Fatalf("got %q, want 0", got)
		}
	}
	if entries := infoNumber(t, c, "larder", "raft_applied_index") - before; entries >= calls/2 {
		t.Errorf("%d calls have taken %v log entries, want none", calls, entries)
	}
}

// TestFunctionKill checks that FUNCTION KILL, but not SCRIPT KILL, ends an endless read-only function.
func TestFunctionKill(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, other := ts.dial(), ts.dial()
	const code = "#!lua name=lib\n" +
		"redis.register_function{function_name='forever', callback=function() while true do end end, flags={'no-writes'}}\n" +
		"redis.register_function('set', function(keys) return redis.call('SET', keys[1], 'v') end)"
	if got := c.Do("FUNCTION", "LOAD", code); got != servertest.Bulk("lib") {
		t.Fatal(got)
	}
	c.Must("FCALL set 1 k", "+OK\r\n")
	for _, call := range []string{"FCALL", "FCALL_RO"} {
		c.Send(servertest.Encode(call, "forever", "0"))
		servertest.Eventually(t, "the function runs on a worker", func() bool { return strings.Contains(other.Do("FUNCTION", "STATS"), "forever") })
		other.Must("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.\r\n")
		other.Must("FUNCTION KILL", "+OK\r\n")
		if got := c.Reply(); !strings.HasPrefix(got, "-ERR Script killed by user with SCRIPT KILL... script: forever") {
			t.Error(got)
		}
	}
}

// TestScriptFlushWhileOneRuns checks that a running script completes although SCRIPT FLUSH removes it from the cache.
func TestScriptFlushWhileOneRuns(t *testing.T) {
	t.Parallel()
	ts := start(t)
	c, other := ts.dial(), ts.dial()
	const source = "for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])"
	hash := lua.Hash([]byte(source))
	replies := make(chan string, 1)
	runs := 0
	servertest.Eventually(t, "the script is seen while it runs", func() bool {
		if got := c.Do("SCRIPT", "LOAD", source); got != servertest.Bulk(hash) {
			t.Fatal(got)
		}
		runs++
		go func() { replies <- c.Do("EVALSHA", hash, "1", "n") }()
		for len(replies) == 0 {
			if ts.host.Running.Longest(false) != nil {
				return true
			}
			time.Sleep(time.Millisecond)
		}
		<-replies // it finished too early
		return false
	})
	other.Must("SCRIPT SHOW "+hash, servertest.Bulk(source))
	other.Must("SCRIPT FLUSH", "+OK\r\n")
	other.Must("SCRIPT SHOW "+hash, "-NOSCRIPT No matching script.\r\n")
	if got := <-replies; got != fmt.Sprintf(":%d\r\n", runs) {
		t.Error(got)
	}
	c.Must("GET n", servertest.Bulk(fmt.Sprint(runs)))
}

// TestScriptsLogWhereTheyRun checks that redis.log writes to the log of the server that runs the script, and not to that of another
// server in the same process.
func TestScriptsLogWhereTheyRun(t *testing.T) {
	var logs [2]strings.Builder
	var servers [2]*Server
	for i := range servers {
		dir := t.TempDir()
		c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", dir, "--port", "0", "--unixsocket", filepath.Join(dir, "s"), "--admin-port", "-1"}})
		if err != nil {
			t.Fatal(err)
		}
		if servers[i], err = StartWith(t.Context(), c, slog.New(slog.NewTextHandler(&logs[i], nil)), Options{}); err != nil {
			t.Fatal(err)
		}
	}
	for i, srv := range servers {
		conn, err := srv.Dial()
		if err != nil {
			t.Fatal(err)
		}
		client := servertest.NewClient(t, conn)
		client.Do("EVAL", fmt.Sprintf("redis.log(redis.LOG_WARNING, 'hello from %d')", i), "0")
		_ = conn.Close()
	}
	for i, srv := range servers {
		srv.Stop(false)
		if err := srv.Wait(); err != nil {
			t.Error(err)
		}
		if text := logs[i].String(); strings.Count(text, "hello from") != 1 || !strings.Contains(text, fmt.Sprint("hello from ", i)) {
			t.Errorf("the log of server %d:\n%s", i, text)
		}
	}
}
