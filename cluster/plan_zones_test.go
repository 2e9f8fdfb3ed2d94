package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestNoZoneHasMostVotes: each letter is the zone of a node, and the first five nodes vote. A capital letter is a silent node.
func TestNoZoneHasMostVotes(t *testing.T) {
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
