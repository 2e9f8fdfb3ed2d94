package server

import (
	"bufio"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// seenScripts call commands that succeed, fail or are rejected.
var seenScripts = [][]string{
	{"EVAL", "redis.call('SET','a',1) redis.pcall('GET') redis.pcall('nosuch') redis.pcall('LPUSH','a',1) redis.call('PUBLISH','x','y') return redis.call('get','a')", "0"},
	{"EVAL", "return redis.call('LPUSH','a',1)", "0"},
	{"EVAL", "return redis.pcall('LPUSH','a',1)", "0"},
	{"EVAL", "return redis.call('LPUSH','a')", "0"},
	{"EVAL", "redis.pcall('SUBSCRIBE','a') error('MY own')", "0"},
	{"EVAL", "return redis.error_reply('MY own')", "0"},
	{"EVAL_RO", "return redis.call('GET','a')", "0"},
	{"EVAL_RO", "return redis.call('SET','a',1)", "0"},
	{"EVAL", "redis.call('SELECT',3) redis.call('SET','a','x y') return redis.call('DEL','a')", "0"},
	{"EVAL", "for i=1,3 do redis.call('INCR','n') end", "0"},
}

var statLine = regexp.MustCompile(`(?m)^(cmdstat_\S+?:calls=\d+),\S*(,rejected_calls=\d+,failed_calls=\d+)|^errorstat_\S+`)

// TestScriptCallsAreSeen checks that the commands that scripts call appear in INFO's command and error statistics, the slow log and
// MONITOR as they do in redis-server.
func TestScriptCallsAreSeen(t *testing.T) {
	t.Parallel()
	observe := func(dial func() *servertest.Client) (stats, slow, lines []string) {
		monitor, c, admin := dial(), dial(), dial()
		admin.Must("FLUSHALL", "+OK\r\n")
		admin.Must("CONFIG SET slowlog-log-slower-than 0", "+OK\r\n")
		admin.Must("SLOWLOG RESET", "+OK\r\n")
		admin.Must("CONFIG RESETSTAT", "+OK\r\n")
		monitor.Must("MONITOR", "+OK\r\n")
		for _, s := range seenScripts {
			c.Do(s...)
		}
		c.Do("ECHO", "end")
		lines = seen(t, monitor)
		for _, section := range []string{"commandstats", "errorstats"} {
			for _, l := range statLine.FindAllString(admin.Do("INFO", section), -1) {
				if !regexp.MustCompile(`^cmdstat_(config|slowlog|info|monitor|echo)`).MatchString(l) {
					stats = append(stats, regexp.MustCompile(`usec.*?,(rejected)`).ReplaceAllString(l, "$1"))
				}
			}
		}
		slices.Sort(stats)
		in := bufio.NewScanner(strings.NewReader(admin.Do("SLOWLOG", "GET", "100")))
		for in.Scan() {
			if l := in.Text(); strings.HasPrefix(strings.ToUpper(l), "SET") || l == "INCR" || l == "LPUSH" || l == "DEL" || l == "?:0" {
				slow = append(slow, l)
			}
		}
		return stats, slow, lines
	}
	stats, slow, lines := observe(startRedis(t).dial)
	ours, ourSlow, ourLines := observe(start(t).dial)
	if !slices.Equal(ours, stats) {
		t.Errorf("INFO:\n ours   %q\n theirs %q", ours, stats)
	}
	if !slices.Equal(ourSlow, slow) {
		t.Errorf("SLOWLOG:\n ours   %q\n theirs %q", ourSlow, slow)
	}
	if !slices.Equal(ourLines, lines) {
		t.Errorf("MONITOR:\n ours   %q\n theirs %q", ourLines, lines)
	}
}

// TestRenamedCommandsInScripts checks that rename-command also applies to calls from scripts and functions, and to their ACL checks, as
// in redis-server.
func TestRenamedCommandsInScripts(t *testing.T) {
	t.Parallel()
	theirs := startRedis(t, "--rename-command", "FLUSHALL", "", "--rename-command", "SET", "PUT").dial()
	ours := start(t, `rename-command FLUSHALL ""`, "rename-command SET PUT").dial()
	for _, line := range [][]string{
		{"EVAL", "return redis.call('FLUSHALL')", "0"},
		{"EVAL", "return redis.call('SET','a',1)", "0"},
		{"EVAL", "return redis.call('put','a',1)", "0"},
		{"EVAL_RO", "return redis.call('GET','a')", "0"},
		{"EVAL", "return redis.acl_check_cmd('PUT','a',1)", "0"},
		{"EVAL", "return redis.acl_check_cmd('SET','a',1)", "0"},
		{"EVAL", "return redis.call('')", "0"},
		{"FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f',function(k,a) return redis.call(unpack(a)) end)"},
		{"FCALL", "f", "0", "FLUSHALL"}, {"FCALL", "f", "0", "PUT", "b", "2"},
		{"ACL", "SETUSER", "bob", "on", "nopass", "~*", "+@all", "-set"},
		{"AUTH", "bob", "x"},
		{"EVAL", "return redis.pcall('PUT','a',1)", "0"}, {"EVAL", "return redis.pcall('SET','a',1)", "0"}, {"EVAL", "return redis.call('GET','a')", "0"},
	} {
		if want, got := newSentences(theirs.Do(line...)), ours.Do(line...); sorted(got) != sorted(want) {
			t.Errorf("%q:\n ours   %q\n theirs %q", line, got, want)
		}
	}
}

// TestDebuggedScriptsDoNotRun checks that after SCRIPT DEBUG YES, a script fails and the connection closes without any effect. redis-cli
// --ldb ignores the reply to SCRIPT DEBUG, and its user expects changes to be discarded.
func TestDebuggedScriptsDoNotRun(t *testing.T) {
	t.Parallel()
	ours, theirs := start(t), startRedis(t)
	run := func(c *servertest.Client, source string) string {
		c.Do("SCRIPT", "DEBUG", "YES")
		c.Send(servertest.Encode("EVAL", source, "0"))
		ended, failure := c.Reply(), c.Reply()
		if _, err := c.In.ReadByte(); err == nil {
			t.Error("the connection stays open")
		}
		return ended + failure[:5]
	}
	// redis-server ends the session in the same way if the script does not compile.
	if got, want := run(ours.dial(), "return redis.call('SET','a',1)"), run(theirs.dial(), "return ("); got != want {
		t.Errorf("ours %q, theirs %q", got, want)
	}
	c := ours.dial()
	c.Must("EXISTS a", ":0\r\n")
	c.Do("SCRIPT", "DEBUG", "SYNC")
	c.Must("SCRIPT DEBUG NO", "+OK\r\n")
	c.Must("EVAL return(1) 0", ":1\r\n")
}

// TestScriptsMayCallBlockingCommands checks that a blocking command in a script returns immediately, as if it had timed
// out, as in Redis 7.2.
func TestScriptsMayCallBlockingCommands(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("RPUSH l a b", ":2\r\n")
	for _, x := range []struct{ call, want string }{
		{"'BLPOP','no',0", "$-1\r\n"}, {"'BRPOP','l',0", "*2\r\n$1\r\nl\r\n$1\r\nb\r\n"}, {"'BLMOVE','no','l','LEFT','LEFT',0", "$-1\r\n"},
		{"'BRPOPLPUSH','no','l',0", "$-1\r\n"}, {"'BZPOPMIN','no',0", "$-1\r\n"}, {"'BZPOPMAX','no',0", "$-1\r\n"}, {"'BLMPOP',0,1,'no','LEFT'", "$-1\r\n"},
		{"'XREAD','BLOCK',0,'STREAMS','no','$'", "$-1\r\n"},
	} {
		if got := c.Do("EVAL", "return redis.call("+x.call+")", "0"); got != x.want {
			t.Errorf("%s: %q", x.call, got)
		}
	}
}
