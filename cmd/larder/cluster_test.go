package main

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
)

func TestSlotRanges(t *testing.T) {
	want := []metadata.Range{{From: 0, To: 99}, {From: 200, To: 200}, {From: 300, To: 16383}}
	got, err := parseRanges("0-99,200,300-16383")
	if err != nil || !reflect.DeepEqual(got, want) || formatRanges(got) != "0-99,200,300-16383" {
		t.Errorf("%v %v", err, got)
	}
	for _, bad := range []string{"", "-", "1-", "-1", "5-3", "16384", "1,,2", "x"} {
		if got, err := parseRanges(bad); err == nil {
			t.Errorf("%q: %v", bad, got)
		}
	}
}

func TestAdminAddress(t *testing.T) {
	for _, c := range []struct{ admin, node, want string }{
		{"127.0.0.1:7379", "10.0.0.1:6379", "127.0.0.1:7379"},
		{"0.0.0.0:7379", "10.0.0.1:6379", "10.0.0.1:7379"},
		{"[::]:7379", "[::1]:6379", "[::1]:7379"},
		{"nowhere", "10.0.0.1:6379", ""},
	} {
		if got, err := resolveAdminAddress(c.admin, c.node); got != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%+v: %q, %v", c, got, err)
		}
	}
}

func TestReportIsReadable(t *testing.T) {
	var out strings.Builder
	err := printReport(&out, &status.Report{
		ClusterID: "cc", Epoch: 3, ReplicationFactor: 3,
		Nodes: []status.NodeReport{{Node: metadata.Node{ID: "aaaaaaaaaaaa", Client: "h:1", Release: "1.2.3", State: metadata.NodeUp}, Answers: true, Replicas: 1, Leads: 1}},
		Groups: []status.GroupReport{
			{Group: 0, Term: 2, Replicas: []status.ReplicaReport{{Node: "aaaaaaaaaaaa", Role: "leader", Wanted: true}}},
			{Group: 1, Slots: []metadata.Range{{From: 0, To: 9}}, Replicas: []status.ReplicaReport{{Node: "bbbbbbbbbbbb", Role: "voter", Lag: 7, Copy: &status.Estimate{Percent: 40, Remaining: 90}}}},
		},
		Moves:      []status.MoveReport{{Move: metadata.Move{ID: 5, Shard: 1, To: "bbbbbbbbbbbb"}, Step: "adds the new replica"}},
		Migrations: []status.MigrationReport{{Migration: metadata.Migration{ID: 6, From: 1, To: 2, State: metadata.MigrationCopying, Paused: true}, Sent: 1500000, Trouble: "shard 2 has 1 of 3 voters"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if first, _, _ := strings.Cut(out.String(), "\n"); first != "Shard 1 cannot serve commands until a majority of its voters answers." {
		t.Errorf("the first line says %q", first)
	}
	for _, want := range []string{"changing", "aaaaaaaa  h:1      -     up     yes      1       1      1.2.3", "meta ", "aaaaaaaa*", "bbbbbbbb+ (leaves) (silent) (7 behind)", "adds the new replica", "copying, paused", "Copying group 1 to node bbbbbbbb: 40%, about 1m30s left", "1.5 MB  shard 2 has 1 of 3 voters"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
}

// A node answers without its replica while it replaces the store, and the replica then needs a moment to find its leader.
func TestReportIsNotSettledWithoutAVoter(t *testing.T) {
	for _, c := range []struct {
		voter status.ReplicaReport
		want  string
	}{
		{status.ReplicaReport{Role: "voter", Answers: true}, "settled"},
		{status.ReplicaReport{Role: "voter", Answers: true, Condition: "lagging"}, "catching up"},
		{status.ReplicaReport{Role: "voter"}, "degraded"},
		{status.ReplicaReport{Role: "voter", Answers: true, Condition: "leaderless"}, "degraded"},
	} {
		var out strings.Builder
		r := status.Report{Settled: true, ReplicationFactor: 3, Groups: []status.GroupReport{{Group: 1, Replicas: []status.ReplicaReport{c.voter}}}}
		if err := printReport(&out, &r); err != nil || !strings.Contains(out.String(), "3 replicas, "+c.want+"\n") {
			t.Errorf("%+v: got the error %v and\n%s\nwant %q", c.voter, err, out.String(), c.want)
		}
	}
}

func TestWaitSaysWhatLacks(t *testing.T) {
	leader := status.ReplicaReport{Node: "a", Role: "leader", Answers: true}
	other := status.ReplicaReport{Node: "c", Role: "voter", Answers: true}
	r := status.Report{Groups: []status.GroupReport{
		{Leader: "a", Voters: 3, Replicas: []status.ReplicaReport{leader, other, other}},
		{Group: 1, Leader: "a", Voters: 3, Replicas: []status.ReplicaReport{leader, other, {Node: "b", Role: "voter"}, {Node: "d", Role: "learner", Answers: true}}},
	}}
	for want, c := range map[string]clusterWaitCmd{
		"shard 1 has 3 voters, of which 2 respond": {Voters: 3},
		"":                        {Voters: 2},
		"changes are in progress": {Voters: 1, Settled: true},
	} {
		if got := c.unmetCondition(&r); got != want {
			t.Errorf("%q, not %q", got, want)
		}
	}
	r.Settled = true
	voter := status.ReplicaReport{Node: "bbbbbbbbbb", Role: "voter"}
	for want, v := range map[string]func(v *status.ReplicaReport){
		"the voter of shard 1 on node bbbbbbbb does not answer":             func(*status.ReplicaReport) {},
		"the voter of shard 1 on node bbbbbbbb lacks recent writes":         func(v *status.ReplicaReport) { v.Answers, v.Lag = true, 2000 },
		"the voter of shard 1 on node bbbbbbbb has not applied its log yet": func(v *status.ReplicaReport) { v.Answers, v.Behind = true, true },
		"": func(v *status.ReplicaReport) { v.Answers, v.Lag = true, 7 },
	} {
		one := voter
		v(&one)
		r.Groups[1].Replicas = []status.ReplicaReport{leader, other, one}
		if got := (&clusterWaitCmd{Voters: 1, Settled: true}).unmetCondition(&r); got != want {
			t.Errorf("%q, not %q", got, want)
		}
	}
	r.Groups[1].OneDisk = true
	const oneDisk = "the writes of shard 1 are on one disk, because no other replica keeps up"
	if got := (&clusterWaitCmd{Voters: 1, Settled: true}).unmetCondition(&r); got != oneDisk {
		t.Errorf("got %q, want %q", got, oneDisk)
	}
	r.Groups[1].Replicas = []status.ReplicaReport{leader, voter, voter} // the leader has not stepped down yet
	if got, want := (&clusterWaitCmd{Voters: 1}).unmetCondition(&r), "shard 1 has 3 voters, of which 1 respond"; got != want {
		t.Errorf("%q, not %q", got, want)
	}
	r.Groups[0].Leader = ""
	if got := (&clusterWaitCmd{}).unmetCondition(&r); got != "the meta group has no leader" {
		t.Error(got)
	}
}

// TestWatchTellsACancellation: the migration or the move has ended by the time the API is asked, and the slots are with the
// target or not, or the replica.
func TestWatchTellsACancellation(t *testing.T) {
	var owned []metadata.Range
	var holds status.ReplicaReport
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var out any = admin.Accepted{ID: 7}
		if r.Method == http.MethodGet {
			replicas := []status.ReplicaReport{{Node: "from", Wanted: true}, holds}
			out = status.Report{
				Nodes:  []status.NodeReport{{Node: metadata.Node{ID: "from"}}, {Node: metadata.Node{ID: "target", Client: "there:1"}}},
				Groups: []status.GroupReport{{Group: 0}, {Group: 1, Replicas: replicas}, {Group: 2, Slots: owned}},
			}
		}
		if err := json.NewEncoder(w).Encode(out); err != nil {
			t.Error(err)
		}
	}))
	defer api.Close()
	c := clusterMigrateCmd{adminTarget: adminTarget{Admin: api.Listener.Addr().String()}, From: 1, To: 2, Slots: "0-9,20", Watch: true}
	for _, owned = range [][]metadata.Range{{{From: 0, To: 20}}, {{From: 0, To: 9}, {From: 20, To: 99}}} {
		if err := c.Run(); err != nil {
			t.Errorf("%v: %v", owned, err)
		}
	}
	for _, owned = range [][]metadata.Range{nil, {{From: 0, To: 9}}, {{From: 1, To: 99}}} {
		if err := c.Run(); err == nil || !strings.Contains(err.Error(), "migration 7 was canceled") {
			t.Errorf("%v: %v", owned, err)
		}
	}
	for _, to := range []string{"target", "tar", "there:1"} {
		move := clusterMoveCmd{adminTarget: c.adminTarget, Shard: 1, From: "elsewhere", To: to, Watch: true}
		holds = status.ReplicaReport{Node: "target", Wanted: true}
		if err := move.Run(); err != nil {
			t.Error(err)
		}
		for _, holds = range []status.ReplicaReport{{Node: "target"}, {Node: "other", Wanted: true}} {
			if err := move.Run(); err == nil || !strings.Contains(err.Error(), "move 7 was canceled") {
				t.Errorf("%+v: %v", holds, err)
			}
		}
	}
}

// closedPort is an address at which no server answers. It is the local end of an open connection, so no other program can begin to listen there.
func closedPort(t *testing.T) string {
	t.Helper()
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = other.Close() })
	conn, err := net.Dial("tcp", other.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn.LocalAddr().String()
}

// TestWaitForAServerThatStarts: larder cluster wait may be called before the server answers. An address that is none ends it at once.
func TestWaitForAServerThatStarts(t *testing.T) {
	nobody := closedPort(t)
	for addr, want := range map[string]string{
		nobody:      "timed out after 150ms: no server answers at " + nobody,
		"127.0.0.1": "--addr 127.0.0.1: missing port in address",
	} {
		wait := clusterWaitCmd{adminTarget: adminTarget{Addr: addr}, Timeout: 150 * time.Millisecond}
		if err := wait.Run(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", addr, err)
		}
	}
}

// TestNodesThatCannotBeAsked: the error names the cause and what to do.
func TestNodesThatCannotBeAsked(t *testing.T) {
	nobody := closedPort(t)
	for addr, want := range map[string]string{
		nobody:      "no server answers at " + nobody + " (",
		"127.0.0.1": "--addr 127.0.0.1: missing port in address: expected HOST:PORT",
	} {
		if _, err := (adminTarget{Addr: addr}).client(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", addr, err)
		}
	}
}
