package status

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
)

// makeReport builds a status report. Each word of a shard is a node number and a replica state: l is the leader, v a voter, s an
// unresponsive voter, b a lagging voter and n a learner. The node of an unresponsive replica is also unresponsive.
func makeReport(nodes int, shards ...string) *Report {
	r := &Report{}
	for n := range nodes {
		r.Nodes = append(r.Nodes, NodeReport{Node: metadata.Node{ID: clustertest.ID(n + 1), Client: "h:" + fmt.Sprint(uint64(n+1))}, Answers: true})
	}
	for i, shard := range append([]string{"1l"}, shards...) {
		g := GroupReport{Group: uint32(i)}
		for word := range strings.FieldsSeq(shard) {
			n := int(word[0] - '0')
			one := ReplicaReport{Node: clustertest.ID(n), Role: "voter", Answers: true}
			switch word[1] {
			case 'l':
				one.Role, g.Leader = "leader", one.Node
			case 's':
				one.Answers, r.Nodes[n-1].Answers = false, false
			case 'b':
				one.Lag = MaxBehind + 1
			case 'n':
				one.Role = "learner"
			}
			g.Replicas = append(g.Replicas, one)
		}
		r.Groups = append(r.Groups, g)
	}
	return r
}

func TestOutlookDescribesFaultTolerance(t *testing.T) {
	leaderless := makeReport(3, "1l 2v 3v")
	leaderless.Groups[metadata.MetaGroup].Leader = ""
	for _, c := range []struct {
		r    *Report
		want string
	}{
		{makeReport(1, "1l"), "The loss of node h:1 stops shard 1, and its disk alone has all acknowledged writes: it is the only voter."},
		{makeReport(2, "1l 2n", "1l 2n"), "The loss of node h:1 stops shard 1 and shard 2, and its disk alone has all acknowledged writes: it is the only voter."},
		{makeReport(2, "1l 2n", "2l 1n"), "The loss of one more node may stop shard 1 and shard 2."},
		{makeReport(3, "1l 2v 3v"), "Any one node may be lost: the others continue, with all data."},
		{makeReport(5, "1l 2v 3v 4v 5v"), "Any 2 nodes may be lost: the others continue, with all data."},
		{makeReport(5, "1l 2v 3v 4v 5v", "1l 2v 3v"), "Any one node may be lost: the others continue, with all data."},
		{makeReport(3, "1l 2b 3v"), "The loss of one more node may stop shard 1."},
		{makeReport(3, "1l 2v 3s"), "Node h:3 does not answer: start it again, or replace it. The loss of one more node may stop shard 1."},
		{makeReport(5, "1l 2v 3v 4s 5s"), "Node h:4 and node h:5 do not answer: start them again, or replace them. The loss of one more node may stop shard 1."},
		{makeReport(3, "1v 2s 3s"), "Node h:2 and node h:3 do not answer: start them again with the same data, because a new node cannot take a voter's place now. " +
			"Only if that data is lost for good, see larder cluster recover-shard 1. Shard 1 cannot serve commands until a majority of its voters answers."},
		{makeReport(3, "1v 2v 3s"), "Node h:3 does not answer: start it again with the same data. " +
			"Shard 1 cannot serve commands until it has elected a leader, for which enough voters answer. If that lasts, check their links and disks."},
		{leaderless, "Any one node may be lost: the others continue, with all data. The meta group has no leader: the cluster cannot be changed until one is elected."},
		{makeReport(1, "1l", "1l", "1l", "1l", "1l", "1l"), "The loss of node h:1 stops shard 1, shard 2, shard 3 and 3 more, and its disk alone has all acknowledged writes: it is the only voter."},
	} {
		if got := c.r.Outlook(); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

func TestVerdictSeparatesProblemsFromTolerance(t *testing.T) {
	for shard, want := range map[string]struct {
		problems  int
		tolerance string
	}{
		"1l 2v 3v": {0, "Any one node may be lost: the others continue, with all data."},
		"1l 2v 3s": {1, "The loss of one more node may stop shard 1."},
		"1v 2s 3s": {2, ""},
	} {
		r := makeReport(3, shard)
		if r.AddVerdict(); len(r.Problems) != want.problems || r.Tolerance != want.tolerance || r.Verdict != r.Outlook() {
			t.Errorf("%s: the problems are %q, and the tolerance is %q; want %+v", shard, r.Problems, r.Tolerance, want)
		}
	}
}

func TestOutlookWarnsOfSharedMachines(t *testing.T) {
	for _, c := range []struct{ shard, machines, want string }{
		{"1l 2v 3v", "aaa", " The nodes h:1, h:2 and h:3 share a machine, so they can fail together, which would stop shard 1."},
		{"1l 2v 3v", "aba", " The nodes h:1 and h:3 share a machine, so they can fail together, which would stop shard 1."},
		{"1l 2v 3v", "abc", ""},
		{"1l 2v 3v", "a--", ""}, // unknown, as for an older release
		{"1l 2v 3v 4v 5v", "aabbc", ""},
		{"1l 2n", "aa", ""},
	} {
		r := makeReport(len(c.machines), c.shard)
		want := r.Outlook() + c.want
		for i, machine := range c.machines {
			r.Nodes[i].Machine = strings.Trim(string(machine), "-")
		}
		if got := r.Outlook(); got != want {
			t.Errorf("%s on %s: got %q, want %q", c.shard, c.machines, got, want)
		}
	}
}

func TestOutlookWarnsOfMajorityInOneZone(t *testing.T) {
	for zones, want := range map[string]string{"abc": "", "aaa": "", "aabbc": "", "aab": `can stop shard 1: too many voters are in "a".`, "aaabc": `in "a".`} {
		r := Report{Groups: []GroupReport{{Group: 1, Leader: clustertest.ID(0)}}}
		for i, zone := range zones {
			r.Nodes = append(r.Nodes, NodeReport{Node: clustertest.Node(i, string(zone)), Answers: true})
			r.Groups[0].Replicas = append(r.Groups[0].Replicas, ReplicaReport{Node: clustertest.ID(i), Role: "voter", Answers: true})
		}
		if got := r.Outlook(); !strings.HasSuffix(got, want) || strings.Contains(got, "zone") != (want != "") {
			t.Errorf("voters in %s: %q, want %q", zones, got, want)
		}
	}
}
