package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
	"github.com/larder-db/larder/server/internal/commands"
	"github.com/larder-db/larder/server/node"
)

// infoFields returns the fields of an INFO reply by name.
func infoFields(reply string) map[string]string {
	fields := map[string]string{}
	for l := range strings.Lines(reply) {
		if name, value, ok := strings.Cut(strings.TrimSpace(l), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

// infoHeads returns the section names of an INFO reply, in order.
func infoHeads(reply string) (heads []string) {
	for l := range strings.Lines(reply) {
		if head, ok := strings.CutPrefix(strings.TrimSpace(l), "# "); ok {
			heads = append(heads, head)
		}
	}
	return heads
}

// newer are the fields that came after redis-server 7.0, up to 7.4, and the lines and fields of built-in modules.
var newer = strings.Fields(`
	search_number_of_indexes search_number_of_active_indexes_indexing search_total_num_docs_in_indexes search_errors_indexing_failures
	search_used_memory_indexes search_used_memory_indexes_human
	availability_zone module pubsub_clients watching_clients total_watched_keys allocator_muzzy mem_overhead_db_hashtable_rehashing expired_subkeys evicted_scripts
	client_query_buffer_limit_disconnections client_output_buffer_limit_disconnections
	listener0 total_blocking_keys total_blocking_keys_on_nokey
	eventloop_cycles eventloop_duration_sum eventloop_duration_cmd_sum instantaneous_eventloop_cycles_per_sec
	instantaneous_eventloop_duration_usec acl_access_denied_auth acl_access_denied_cmd acl_access_denied_key acl_access_denied_channel
	acl_access_denied_db acl_access_denied_tls_cert`)

// ofOurOwn are Larder's fields that lack the prefix larder_.
var ofOurOwn = strings.Fields("go_version backup_log_behind_seconds backup_log_last_error backup_last_ok_age backup_last_error backup_late backup_in_progress standby_of standby_age_seconds standby_late_seconds standby_last_error")

// TestInfoFieldsMatchRedis checks that INFO has the sections and fields of redis-server, and only known additions.
func TestInfoFieldsMatchRedis(t *testing.T) {
	t.Parallel()
	a, b := startRedis(t, "--appendonly", "yes").dial(), start(t).dial()
	for _, c := range []*servertest.Client{a, b} {
		c.Must("SET a 1", "+OK\r\n")
		c.Do("NOSUCH")
	}
	for _, section := range []string{"", "default", "all", "everything", "server", "CLIENTS", "modules", "keyspace", "commandstats cpu"} {
		ask := append([]string{"INFO"}, strings.Fields(section)...)
		theirs, ours := infoHeads(a.Do(ask...)), infoHeads(b.Do(ask...))
		ours = slices.DeleteFunc(ours, func(head string) bool { return head == "Larder" || head == "Hotkeys" || head == "Search" }) // of Valkey 9.2 and Redis 8
		ours = slices.DeleteFunc(ours, func(head string) bool {
			return head == "Userstats" || head == "Feeds" || head == "Dbstats" || head == "Waitstats" || head == "Taskstats"
		})
		if !slices.Equal(theirs, ours) {
			t.Errorf("INFO %s has the sections\n ours   %v\n theirs %v", section, ours, theirs)
		}
		for _, head := range ours {
			missing, extra := difference(infoFields(a.Do("INFO", head)), infoFields(b.Do("INFO", head)))
			for _, name := range missing {
				if !isStat(name) {
					t.Errorf("%s: %s is missing", head, name)
				}
			}
			for _, name := range extra {
				if !strings.HasPrefix(name, "larder_") && !isStat(name) && !slices.Contains(ofOurOwn, name) && !slices.Contains(newer, name) {
					t.Errorf("%s: Redis has no %s", head, name)
				}
			}
		}
	}
}

// isStat reports whether a field is a per-command statistic. These differ with the commands that each server has run.
func isStat(name string) bool {
	return strings.HasPrefix(name, "cmdstat_") || strings.HasPrefix(name, "latency_percentiles_usec_")
}

// difference lists the names that only theirs has, and that only ours has.
func difference(theirs, ours map[string]string) (missing, extra []string) {
	for name := range theirs {
		if _, ok := ours[name]; !ok {
			missing = append(missing, name)
		}
	}
	for name := range ours {
		if _, ok := theirs[name]; !ok {
			extra = append(extra, name)
		}
	}
	return missing, extra
}

// TestInfoCounts checks that INFO counts hits, misses, connections, errors, keys and calls exactly, across event loops.
func TestInfoCounts(t *testing.T) {
	t.Parallel()
	ts := start(t, "enable-debug-command yes", "io-threads 2")
	c, other := ts.dial(), ts.dial() // on different loops
	c.Must("SET a 1", "+OK\r\n")
	c.Must("SET b 1 PX 100000", "+OK\r\n")
	other.Must("GET a", servertest.Bulk("1"))
	c.Must("GET a", servertest.Bulk("1"))
	c.Must("GET none", "$-1\r\n")
	c.Send(servertest.Line("SET c 1") + servertest.Line("GET none") + servertest.Line("GET c")) // reads in the batch of a write
	c.Want("+OK\r\n")
	c.Want("$-1\r\n")
	c.Want(servertest.Bulk("1"))
	other.Do("GET")
	other.Do("INCR", "none", "x")
	c.Must("SELECT 3", "+OK\r\n")
	c.Must("SET a 1", "+OK\r\n")
	c.Must("HELLO 3", c.Do("HELLO", "3"))
	reply := c.Do("INFO", "everything")
	if !strings.HasPrefix(reply, "=") {
		t.Errorf("in RESP3 INFO begins with %.10q", reply)
	}
	f := infoFields(reply)
	for name, want := range map[string]string{
		"keyspace_hits": "3", "keyspace_misses": "2", "connected_clients": "2", "total_connections_received": "2",
		"total_error_replies": "2", "errorstat_ERR": "count=2",
		"db3": "keys=1,expires=0,avg_ttl=0,subexpiry=0", "role": "master",
		"maxmemory": "268435456", "raft_state": "leader", "redis_version": commands.RedisVersion, "larder_version": node.Version,
	} {
		if f[name] != want {
			t.Errorf("%s is %q, want %q", name, f[name], want)
		}
	}
	for name, want := range map[string]string{
		"cmdstat_get": "calls=5,rejected_calls=1,failed_calls=0", "cmdstat_set": "calls=4,rejected_calls=0,failed_calls=0",
	} {
		calls, durations := splitStat(f[name])
		if calls != want || slices.Contains(durations, "usec_per_call=0.00") {
			t.Errorf("%s is %q, want %q, and a duration", name, f[name], want)
		}
	}
	if f["db1"] != "" {
		t.Errorf("an empty database is shown: %q", f["db1"])
	}
}

// splitStat splits a line of commandstats into its counts and its durations.
func splitStat(line string) (calls string, durations []string) {
	var counts []string
	for field := range strings.SplitSeq(line, ",") {
		if strings.HasPrefix(field, "usec") {
			durations = append(durations, field)
			continue
		}
		counts = append(counts, field)
	}
	return strings.Join(counts, ","), durations
}

// TestExpiredKeysAreCounted checks that expired_keys counts keys that are deleted by active expiry and by a read.
func TestExpiredKeysAreCounted(t *testing.T) {
	t.Parallel()
	c := start(t, "enable-debug-command yes").dial()
	expired := func() string { return infoFields(c.Do("INFO", "stats"))["expired_keys"] }
	c.Must("SET a 1 PX 1", "+OK\r\n")
	servertest.Eventually(t, "the key is expired", func() bool { return expired() == "1" })
	c.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	c.Must("SET a 1 PX 1", "+OK\r\n")
	servertest.Eventually(t, "the key is gone", func() bool { return c.Do("GET", "a") == "$-1\r\n" })
	servertest.Eventually(t, "the expiry is counted", func() bool { return expired() == "2" })
}

func TestKeysThatWritesExpireAreCounted(t *testing.T) {
	t.Parallel()
	c := start(t, "enable-debug-command yes").dial()
	c.Must("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")
	c.Must("SELECT 1", "+OK\r\n")
	for i, write := range []string{"INCR %s", "SET %s v", "DEL %s", "RPUSH %s v", "EVAL return(redis.call('INCR',KEYS[1])) 1 %s"} {
		key := fmt.Sprint("key", i)
		c.Must("SET "+key+" 1 PX 1", "+OK\r\n")
		c.Must("SET later 1 PX 2", "+OK\r\n")
		servertest.Eventually(t, "the keys have expired", func() bool { return c.Do("KEYS", "later") == "*0\r\n" })
		c.Must("CONFIG RESETSTAT", "+OK\r\n")
		c.Do(strings.Fields(fmt.Sprintf(write, key))...)
		if total, inDB := infoOf(c, "expired_keys"), databaseStat(c, 1, "expired_keys"); total != 1 || inDB != 1 {
			t.Errorf("after %q, expired_keys is %d, and %d in its database; want 1", write, total, inDB)
		}
	}
}
