package simulation

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

// count returns a number from INFO, or 0 if it is missing. name is a field, or a field and a part, as in "cmdstat_get calls".
func (n *Node) count(name string) int {
	field, part, hasPart := strings.Cut(name, " ")
	value := n.info(field)
	if hasPart {
		_, value, _ = strings.Cut(","+value, ","+part+"=")
		value, _, _ = strings.Cut(value, ",")
	}
	number, _ := strconv.Atoi(value)
	return number
}

func TestCommandsCountOnTheNodeThatRunsThem(t *testing.T) {
	type counts map[string][2]int // on the follower, and on the leader
	disableRaftDelays(t)
	simulate(t, func(t *testing.T) {
		leader, followers := startZones(t)
		follower := followers[0]
		admins, client := []func(...string) string{follower.session(t), leader.session(t)}, follower.session(t)
		admins[1]("DEBUG SET-ACTIVE-EXPIRE 0", "SET gone v PX 1", "SET k v")
		wantText(t, "GET", client("GET k"), "v")
		if got := roundTrips(func() { client("SET k v", "GET k") }); got > 1.1 {
			t.Fatalf("a read behind a write takes %.2f round trips, so the follower does not run it too", got)
		}
		awaitLeader := func() { time.Sleep(time.Second) } // the follower may answer before the leader has finished
		awaitLeader()
		for _, x := range []struct {
			pipeline string
			want     counts
		}{
			{"GET k; GET none", counts{"cmdstat_get calls": {2, 0}, "keyspace_hits": {1, 0}, "keyspace_misses": {1, 0}, "larder_forwarded_calls": {0, 0}}},
			{"SET k v; GET k; GET none", counts{"cmdstat_set calls": {0, 1}, "cmdstat_get calls": {0, 2}, "keyspace_hits": {0, 1}, "keyspace_misses": {0, 1}, "larder_forwarded_calls": {3, 0}}},
			{"GET k; SET k v", counts{"cmdstat_get calls": {0, 1}, "keyspace_hits": {0, 1}}},
			{"MGET k gone", counts{"cmdstat_mget calls": {0, 1}, "keyspace_hits": {0, 1}, "keyspace_misses": {0, 1}}},
			{"SET k v; INCR k; PING", counts{"cmdstat_incr failed_calls": {0, 1}, "errorstat_ERR count": {0, 1}}},
			{"GET; PING", counts{"cmdstat_get rejected_calls": {1, 0}, "errorstat_ERR count": {1, 0}}},
			{"MULTI; SELECT 0; INCR n; EXEC", counts{"cmdstat_select calls": {1, 0}}},
			{"WATCH k; UNWATCH; MULTI; INCR n; ECHO x; EXEC", counts{
				"cmdstat_watch calls": {0, 1}, "cmdstat_unwatch calls": {1, 0}, "cmdstat_multi calls": {1, 0},
				"cmdstat_incr calls": {0, 1}, "cmdstat_echo calls": {1, 0}, "cmdstat_exec calls": {0, 1},
			}},
		} {
			for _, admin := range admins {
				admin("CONFIG RESETSTAT")
			}
			client(strings.Split(x.pipeline, "; ")...)
			awaitLeader()
			for name, want := range x.want {
				if got := [2]int{follower.count(name), leader.count(name)}; got != want {
					t.Errorf("%s: the follower and the leader have %s = %v, want %v", x.pipeline, name, got, want)
				}
			}
		}
	})
}

func TestClientsCountOnTheirOwnNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r, leader, follower := startReaders(t)
		onLeader, client := leader.session(t), follower.session(t)
		onLeader("PING")
		connected, commands := leader.count("connected_clients"), leader.count("userstat_default commands")
		for range 100 {
			client("INCR n")
		}
		if got := leader.count("connected_clients"); got > connected {
			t.Errorf("the leader has %d clients, want %d as before", got, connected)
		}
		if got := leader.count("userstat_default commands") - commands; got >= 100 {
			t.Errorf("the leader has counted %d commands for the follower's client", got)
		}
		wantText(t, "larder_forwarded_clients", leader.info("larder_forwarded_clients"), "1")
		if list := onLeader("CLIENT LIST"); strings.Count(list, "forwarded=1") != 1 {
			t.Errorf("the leader's list does not mark one client as forwarded: %s", list)
		}

		// No leader sees a command that fails for lack of one.
		defer r.setLinks(LinkState{Cut: true}, r.links(follower.index, r.others(follower), true, true)...)()
		time.Sleep(10 * time.Second)
		if _, err := follower.Command("SET", "k", "v"); err == nil {
			t.Fatal("an isolated follower accepts a write")
		}
		for _, name := range []string{"cmdstat_set calls", "cmdstat_set failed_calls", "errorstat_CLUSTERDOWN count"} {
			if got := follower.count(name); got != 1 {
				t.Errorf("the isolated follower has %s = %d, want 1", name, got)
			}
		}
	})
}
