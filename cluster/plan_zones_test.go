package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestPlannerSpreadsMetaVotersOverZones describes each node by the letter of its zone, in upper case if it is unresponsive. The first
// five nodes are the initial voters.
func TestPlannerSpreadsMetaVotersOverZones(t *testing.T) {
	for zones, want := range map[string]string{
		"aaabcb":    "aabbc",
		"aaaaabbcc": "aabbc",
		"aabbcc":    "aabbc",
		"aaabbb":    "aaabb",
		"aaaaaa":    "aaaaa",
		"aaabcB":    "aaabc",
		"aaaBcb":    "aaabc",
	} {
		var d Document
		silence := map[NodeID]time.Duration{}
		for i, zone := range zones {
			n := Node{ID: NodeID(fmt.Sprintf("%040d", i)), Zone: strings.ToLower(string(zone)), State: NodeUp}
			if n.Zone != string(zone) {
				silence[n.ID] = time.Hour
			}
			if d.Nodes = append(d.Nodes, n); i < MaxMetaVoters {
				d.Voters = append(d.Voters, n.ID)
			}
		}
		var planner Planner
		planner.EnsureDefaults()
		planner.ReplaceAfter = 2 * time.Hour
		next, err := planner.Plan(d, silence, 0)
		if err != nil {
			t.Fatal(err)
		}
		votes := map[string]int{}
		for _, id := range next.Voters {
			votes[next.Node(id).Zone]++
		}
		if got := strings.Repeat("a", votes["a"]) + strings.Repeat("b", votes["b"]) + strings.Repeat("c", votes["c"]); got != want {
			t.Errorf("nodes %s: the voters are in %s, want %s", zones, got, want)
		}
	}
}

// inZones returns a converged cluster with one node for each letter, which names its zone. A capital letter is a node that only serves reads.
func inZones(t *testing.T, zones string, shards, replicas, readReplicas int) Document {
	t.Helper()
	d := oneNodeCluster(t, shards, replicas)
	d.Nodes[0].Zone = zones[:1]
	if readReplicas > 0 {
		d = mustApply(t, d, SetReadReplicas{readReplicas})
	}
	for i := 1; i < len(zones); i++ {
		n := makeNode(i+1, strings.ToLower(zones[i:i+1]))
		n.ReadsOnly = n.Zone != zones[i:i+1]
		d = planUntilStable(t, mustApply(t, d, Join{Node: n}), nil)
	}
	return d
}

// TestVotersSurviveTheLossOfAnyZone checks that no zone has a majority of a group's voters, if the nodes allow that.
func TestVotersSurviveTheLossOfAnyZone(t *testing.T) {
	for _, zones := range []string{"aaabcbc", "aaaaabc", "aaaabbc", "aabbbcd", "abcaaaaab", "aaabbbccc"} {
		for _, c := range []struct{ replicas, readers int }{{3, 0}, {4, 0}, {5, 0}, {6, 0}, {7, 0}, {3, 2}, {5, 2}} {
			d := inZones(t, zones, 6, c.replicas, c.readers)
			possible, voters := 0, VotersOf(c.replicas)
			for _, zone := range "abcd" {
				possible += min(strings.Count(zones, string(zone)), voters/2)
			}
			for group := uint32(0); possible >= voters && group <= d.LastShard; group++ {
				ids, _ := d.Desired(group)
				var in string
				for _, id := range ids {
					in += d.Node(id).Zone
				}
				if slices.ContainsFunc(ids, func(id NodeID) bool { return strings.Count(in, d.Node(id).Zone) > len(in)/2 }) {
					t.Errorf("nodes %s, %+v: the voters of group %d are in %s", zones, c, group, in)
				}
			}
		}
	}
}

func TestOutlookWarnsOfMajorityInOneZone(t *testing.T) {
	for zones, want := range map[string]string{"abc": "", "aaa": "", "aabbc": "", "aab": `can stop shard 1: too many voters are in "a".`, "aaabc": `in "a".`} {
		r := Report{Groups: []GroupReport{{Group: 1, Leader: id(0)}}}
		for i, zone := range zones {
			r.Nodes = append(r.Nodes, NodeReport{Node: makeNode(i, string(zone)), Answers: true})
			r.Groups[0].Replicas = append(r.Groups[0].Replicas, ReplicaReport{Node: id(i), Role: "voter", Answers: true})
		}
		if got := r.Outlook(); !strings.HasSuffix(got, want) || strings.Contains(got, "zone") != (want != "") {
			t.Errorf("voters in %s: %q, want %q", zones, got, want)
		}
	}
}
