package server

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/redistest"
	"github.com/larder-db/larder/internal/test/servertest"
)

// slotStatsCommands ends with an error for each kind of wrong argument. Key a is in slot 15495, and b in 3300.
const slotStatsCommands = `SET a 1
	SET {a}2 value
	GET a
	SET b 1
	SPUBLISH b hello
	CLUSTER SLOT-STATS SLOTSRANGE 15494 15496
	CLUSTER SLOT-STATS ORDERBY key-count
	CLUSTER SLOT-STATS orderby KEY-COUNT asc limit 3
	CLUSTER SLOT-STATS ORDERBY network-bytes-in LIMIT 3
	CLUSTER SLOT-STATS ORDERBY network-bytes-out LIMIT 2 DESC
	CONFIG RESETSTAT
	CLUSTER SLOT-STATS SLOTSRANGE 15495 15495
	CONFIG SET cluster-slot-stats-enabled no
	HELLO 3
	CLUSTER SLOT-STATS SLOTSRANGE 3300 3300
	CLUSTER SLOT-STATS ORDERBY cpu-usec
	CLUSTER SLOT-STATS ORDERBY key-count LIMIT 0
	CLUSTER SLOT-STATS ORDERBY key-count LIMIT 16385
	CLUSTER SLOT-STATS ORDERBY key-count LIMIT
	CLUSTER SLOT-STATS ORDERBY key-count LIMIT 1 LIMIT 2
	CLUSTER SLOT-STATS ORDERBY key-count ASC DESC
	CLUSTER SLOT-STATS ORDERBY key-count other
	CLUSTER SLOT-STATS ORDERBY
	CLUSTER SLOT-STATS SLOTSRANGE 5 4
	CLUSTER SLOT-STATS SLOTSRANGE 5
	CLUSTER SLOT-STATS SLOTSRANGE x 4
	CLUSTER SLOT-STATS SLOTSRANGE 0 16384
	CLUSTER SLOT-STATS other 1`

func TestSlotStatsMatchPeers(t *testing.T) {
	long.Test(t, "waits two seconds for each peer's cluster")
	cpuTime := regexp.MustCompile(`cpu-usec\r\n:\d+`)
	for name, peer := range map[string]struct {
		redistest.Peer
		enabled string
	}{"Redis": {redistest.Redis8, "cpu net"}, "Valkey": {redistest.Valkey, "yes"}} {
		t.Run(name, func(t *testing.T) {
			theirs := peer.Start(t, "--cluster-enabled", "yes", "--cluster-port", fmt.Sprint(servertest.FreePort(t)), "--cluster-slot-stats-enabled", "yes").Dial()
			theirs.Must("CLUSTER ADDSLOTSRANGE 0 16383", "+OK\r\n")
			if reply := theirs.Do("CONFIG", "SET", "cluster-slot-stats-enabled", peer.enabled); reply != "+OK\r\n" {
				t.Fatal(reply)
			}
			ours := start(t, "cluster-enabled yes", "shards 3", "cluster-slot-stats-enabled cpu net").dial()
			servertest.Eventually(t, "the peer serves its slots", func() bool { return strings.Contains(theirs.Do("CLUSTER", "INFO"), "cluster_state:ok") })
			for line := range strings.Lines(slotStatsCommands) {
				args := strings.Fields(line)
				got, want := cpuTime.ReplaceAllString(ours.Do(args...), "cpu"), cpuTime.ReplaceAllString(theirs.Do(args...), "cpu")
				if got != want && args[0] != "HELLO" {
					t.Errorf("%s: got %q, want %q", args, got, want)
				}
			}
		})
	}
}

func TestSlotStatsCountTransactionsScriptsAndSizes(t *testing.T) {
	c := start(t, "cluster-enabled yes", "shards 2", "cluster-slot-stats-enabled yes").dial()
	c.Do("SET", "{large}", strings.Repeat("v", 100_000))
	for i := range 20 {
		c.Do("SET", fmt.Sprint("{c}", i), "v")
	}
	top := func(metric string) (slot, n int) {
		first := redistest.Parse(t, c.Do("CLUSTER", "SLOT-STATS", "ORDERBY", metric, "LIMIT", "1")).([]any)[0].([]any)
		fields := first[1].([]any)
		for i := 0; i < len(fields); i += 2 {
			if fields[i] == metric {
				n = fields[i+1].(int)
			}
		}
		return first[0].(int), n
	}
	servertest.Eventually(t, "the large value is measured", func() bool {
		slot, bytes := top("memory-bytes")
		return slot == int(keyspace.Slot([]byte("large"))) && bytes >= 100_000
	})
	for _, commands := range [][]string{{"MULTI", "SET a 1", "EXEC"}, {"EVAL return(redis.call('SET',KEYS[1],1)) 1 a"}} {
		c.Must("CONFIG RESETSTAT", "+OK\r\n")
		var want int
		for _, command := range commands {
			c.Do(strings.Fields(command)...)
			if strings.Contains(command, " ") {
				want += len(redistest.Line(command))
			}
		}
		if slot, bytes := top("network-bytes-in"); slot != 15495 || bytes < want {
			t.Errorf("after %q, slot %d has received most, %d bytes; want slot 15495 with at least %d", commands, slot, bytes, want)
		}
	}
}

func TestSlotReportHasTheLoadOfEachSlot(t *testing.T) {
	ts := start(t, "cluster-enabled yes")
	c := ts.dial()
	servertest.Eventually(t, "the report has a read and a written slot", func() bool {
		c.Do("GET", "{b}:profile")
		c.Do("MULTI")
		c.Do("INCR", "a")
		c.Do("EXEC")
		r := ts.host.Node.Local()[0].SlotReport(keyspace.AllDatabases())
		if len(r.Loads) < 2 {
			return false
		}
		read, written := r.Loads[0], r.Loads[1]
		if read.Slot != 3300 || read.Tag != "b" || read.Writes != 0 || written.Slot != 15495 || written.Reads != 0 {
			t.Fatalf("the report is %+v, want reads of slot 3300, and writes of slot 15495", r)
		}
		return true
	})
}
