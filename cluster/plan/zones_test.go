package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/internal/clustertest"
	"github.com/larder-db/larder/cluster/metadata"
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
		var d metadata.Cluster
		silence := map[metadata.NodeID]time.Duration{}
		for i, zone := range zones {
			n := metadata.Node{ID: metadata.NodeID(fmt.Sprintf("%040d", i)), Zone: strings.ToLower(string(zone)), State: metadata.NodeUp}
			if n.Zone != string(zone) {
				silence[n.ID] = time.Hour
			}
			if d.Nodes = append(d.Nodes, n); i < metadata.MaxMetaVoters {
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
func inZones(t *testing.T, zones string, shards, replicas, readReplicas int) metadata.Cluster {
	t.Helper()
	d := clustertest.OneNode(t, shards, replicas)
	d.Nodes[0].Zone = zones[:1]
	if readReplicas > 0 {
		d = clustertest.MustApply(t, d, metadata.SetReadReplicas{Replicas: readReplicas})
	}
	for i := 1; i < len(zones); i++ {
		n := clustertest.Node(i+1, strings.ToLower(zones[i:i+1]))
		n.ReadsOnly = n.Zone != zones[i:i+1]
		d = planUntilStable(t, clustertest.MustApply(t, d, metadata.Join{Node: n}), nil)
	}
	return d
}

// TestVotersSurviveTheLossOfAnyZone checks that no zone has a majority of a group's voters, if the nodes allow that.
func TestVotersSurviveTheLossOfAnyZone(t *testing.T) {
	for _, zones := range []string{"aaabcbc", "aaaaabc", "aaaabbc", "aabbbcd", "abcaaaaab", "aaabbbccc"} {
		for _, c := range []struct{ replicas, readers int }{{3, 0}, {4, 0}, {5, 0}, {6, 0}, {7, 0}, {3, 2}, {5, 2}} {
			d := inZones(t, zones, 6, c.replicas, c.readers)
			possible, voters := 0, metadata.VotersOf(c.replicas)
			for _, zone := range "abcd" {
				possible += min(strings.Count(zones, string(zone)), voters/2)
			}
			for group := uint32(0); possible >= voters && group <= d.LastShard; group++ {
				ids, _ := d.Desired(group)
				var in string
				for _, id := range ids {
					in += d.Node(id).Zone
				}
				if slices.ContainsFunc(ids, func(id metadata.NodeID) bool { return strings.Count(in, d.Node(id).Zone) > len(in)/2 }) {
					t.Errorf("nodes %s, %+v: the voters of group %d are in %s", zones, c, group, in)
				}
			}
		}
	}
}
