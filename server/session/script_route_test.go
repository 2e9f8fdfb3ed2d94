package session

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/script"
	"github.com/larder-db/larder/internal/test/servertest"
)

// In these tests, the key b is in the first shard, and a in the second.

func TestScriptWithoutKeysRunsOnTheShardOfItsFirstKey(t *testing.T) {
	t.Parallel()
	c := startTwoShards(t).dial()
	const incr = "return redis.call('INCR', ARGV[1] .. '-' .. ARGV[2])"
	c.Do("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('incr', function(_, ARGV) "+incr+" end)")
	c.Do("EVAL", incr, "0", "cached", "script")
	for name, call := range map[string][]string{
		"plain":    {"EVAL", incr},
		"hash":     {"EVALSHA", script.Hash([]byte(incr))},
		"function": {"FCALL", "incr"},
		"prologue": {"EVAL", "redis.call('ECHO', redis.call('TIME')[1]) redis.pcall('NOSUCH') redis.pcall('GET') redis.log(redis.LOG_DEBUG, 'x') " + incr},
		"message":  {"EVAL", "redis.call('PUBLISH', 'c', redis.call('PUBSUB', 'NUMSUB', 'c')[2]) " + incr},
		"slow":     {"EVAL", "for i = 1, 1e5 do end " + incr},
		"large":    {"EVAL", "local s = ('x'):rep(2e6) " + incr},
	} {
		for _, tag := range []string{"{a}", "{b}"} {
			command, key := servertest.Encode(append(call, "0", tag, name)...), tag+"-"+name
			c.Send(command)
			c.Want(":1\r\n")
			c.Send(servertest.Encode("INCR", key) + command + servertest.Encode("GET", key))
			c.Want(":2\r\n")
			c.Want(":3\r\n")
			c.Want(servertest.Bulk("3"))
			c.Send(servertest.Encode("MULTI") + command + servertest.Encode("EXEC"))
			c.Want("+OK\r\n")
			c.Want("+QUEUED\r\n")
			c.Want("*1\r\n:4\r\n")
			if got := c.Do("EVAL_RO", "return redis.call('GET', ARGV[1])", "0", key); got != servertest.Bulk("4") {
				t.Errorf("EVAL_RO reads %q from %s", got, key)
			}
		}
	}
	if got := c.Do("EVAL", "return {redis.call('GET', 'a'), redis.call('GET', 'b')}", "0"); !strings.Contains(got, "non local key") {
		t.Errorf("a script that uses both shards got %q", got)
	}
}

func TestScriptCannotCoverOnlyAPartOfTheNode(t *testing.T) {
	t.Parallel()
	c := startTwoShards(t).dial()
	c.Must("SET {a}1 v", "+OK\r\n")
	c.Must("SET {b}1 v", "+OK\r\n")
	const call = "return redis.call(unpack(ARGV))"
	for _, command := range []string{
		"KEYS *", "KEYS *{b}*", "KEYS {}{b}*", "KEYS {[ab]}1", "SCAN 0", "SCAN 0 MATCH {b}* MATCH *", "DBSIZE", "RANDOMKEY",
		"BLESS SCAN 0 NO-EVICT", "FLUSHDB", "FLUSHALL",
	} {
		for _, keys := range []string{"0 ", "1 b "} {
			if got := c.Do(append([]string{"EVAL", call}, strings.Fields(keys+command)...)...); !strings.Contains(got, "several shards") {
				t.Errorf("%s%s: got %q, want an error", keys, command, got)
			}
		}
	}
	for command, want := range map[string]string{
		"0 KEYS {a}*": "{a}1", "0 KEYS {b}1": "{b}1", "1 a SCAN 0 COUNT 100 MATCH {a}?": "{a}1", "1 b KEYS {a}*": "several shards",
	} {
		if got := c.Do(append([]string{"EVAL", call}, strings.Fields(command)...)...); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", command, got, want)
		}
	}
	c.Must("DBSIZE", ":2\r\n")
}
