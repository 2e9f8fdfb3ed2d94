package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// functionLines is a sequence of FUNCTION and FCALL commands.
var functionLines = [][]string{
	{"FUNCTION", "STATS"},
	{"FUNCTION", "KILL"},
	{"FUNCTION", "NOSUCH"},
	{"FUNCTION"},
	{"FUNCTION", "LOAD"},
	{"FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('add', function(k, a) return redis.call('INCRBY', k[1], a[1]) end)"},
	{"FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('add', function(k, a) return redis.call('INCRBY', k[1], a[1]) end)"},
	{"FUNCTION", "STATS"},
	{"FCALL", "add", "1", "n", "2"},
	{"FCALL_RO", "add", "1", "n", "2"},
	{"SCRIPT", "EXISTS", "34d30ef4a4ae6f6ba4b7ae6ee5dd9e1a7e0da3ee"},
	{"MULTI"},
	{"FUNCTION", "LOAD", "REPLACE", "#!lua name=lib\nredis.register_function{function_name='get', callback=function(k) return redis.call('GET', k[1]) end, flags={'no-writes'}}"},
	{"FCALL", "get", "1", "n"},
	{"FCALL", "add", "1", "n", "2"},
	{"FUNCTION", "LIST", "WITHCODE"},
	{"FUNCTION", "STATS"},
	{"EXEC"},
	{"WATCH", "n"},
	{"FCALL", "get", "1", "n"},
	{"MULTI"},
	{"FCALL_RO", "get", "1", "n"},
	{"EXEC"},
	{"FLUSHALL"},
	{"FUNCTION", "LIST"},
	{"FUNCTION", "DUMP"},
	{"FUNCTION", "DELETE", "lib"},
	{"FUNCTION", "DELETE", "lib"},
	{"FUNCTION", "FLUSH"},
	{"COMMAND", "INFO", "fcall", "fcall_ro", "function|load", "function|stats", "function|kill", "function|help", "function|list"},
	{"COMMAND", "GETKEYS", "FCALL", "f", "2", "a", "b", "c"},
	{"COMMAND", "GETKEYSANDFLAGS", "FCALL_RO", "f", "1", "a", "b", "c"},
}

// TestFunctionsMatchRedis checks that FUNCTION and FCALL commands give the same replies as in redis-server, in RESP2 and RESP3.
func TestFunctionsMatchRedis(t *testing.T) {
	t.Parallel()
	for _, proto := range []string{"2", "3"} {
		theirs, ours := startRedis(t).dial(), start(t).dial()
		theirs.Do("HELLO", proto)
		ours.Do("HELLO", proto)
		for _, l := range functionLines {
			if want, got := theirs.Do(l...), ours.Do(l...); got != want {
				t.Errorf("RESP%s, %s:\n ours   %.600q\n theirs %.600q", proto, strings.Join(l, " "), got, want)
			}
		}
	}
}

// TestFunctionsOnEveryReplica checks that a function library that is loaded on the leader can be called, respects its no-cluster flag,
// and reaches all three nodes.
func TestFunctionsOnEveryReplica(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	list := startThree(t)
	const code = "#!lua name=lib\nredis.register_function('add', function(k, a) return redis.call('INCRBY', k[1], a[1]) end)\n" +
		"redis.register_function{function_name='alone', callback=function() end, flags={'no-cluster'}}"
	try := 0
	servertest.Eventually(t, "the leader is stable for three commands", func() bool {
		c := leaderOf(t, list, "a", "0").dial()
		try++
		for _, step := range []struct {
			want string
			args []string
		}{
			{servertest.Bulk("lib"), []string{"FUNCTION", "LOAD", "REPLACE", code}},
			{":7\r\n", []string{"FCALL", "add", "1", fmt.Sprint("{a}", try), "7"}},
			{"-ERR Can not run script on cluster, 'no-cluster' flag is set.\r\n", []string{"FCALL", "alone", "0"}},
		} {
			if got := c.Do(step.args...); !leads(got) {
				return false
			} else if got != step.want {
				t.Error(got)
			}
		}
		return true
	})
	for _, ts := range list {
		servertest.Eventually(t, "every replica has the library", func() bool {
			libraries, functions, _ := ts.host.Functions()
			return libraries == 1 && functions == 2
		})
	}
}

// TestFunctionDumpIsCompatibleWithRedis checks that FUNCTION DUMP and FUNCTION RESTORE carry libraries from redis-server
// to Larder and back.
func TestFunctionDumpIsCompatibleWithRedis(t *testing.T) {
	t.Parallel()
	theirs, ours := startRedis(t).dial(), start(t).dial()
	load := func(c *servertest.Client, name string) {
		code := "#!lua name=" + name + "\n" + strings.Repeat("-- a comment that compresses well\n", 50) +
			"redis.register_function('" + name + "_f', function(k, a) return a[1] .. '" + name + "' end)"
		if got := c.Do("FUNCTION", "LOAD", code); got != servertest.Bulk(name) {
			t.Fatal(got)
		}
	}
	load(theirs, "one")
	load(theirs, "two")
	payload := func(c *servertest.Client) string {
		_, rest, _ := strings.Cut(c.Do("FUNCTION", "DUMP"), "\r\n")
		return strings.TrimSuffix(rest, "\r\n")
	}
	ours.Must("FUNCTION FLUSH", "+OK\r\n")
	if got := ours.Do("FUNCTION", "RESTORE", payload(theirs)); got != "+OK\r\n" {
		t.Fatal(got)
	}
	theirs.Must("FUNCTION FLUSH", "+OK\r\n")
	load(ours, "three")
	if got := theirs.Do("FUNCTION", "RESTORE", payload(ours)); got != "+OK\r\n" {
		t.Fatal(got)
	}
	for _, name := range []string{"one", "two", "three"} {
		for _, c := range []*servertest.Client{theirs, ours} {
			if got := c.Do("FCALL", name+"_f", "0", "x"); got != servertest.Bulk("x"+name) {
				t.Error(got)
			}
		}
	}
}
