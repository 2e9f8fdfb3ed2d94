package plan

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
)

// minZoneVoters is the smallest group that can survive the loss of a zone.
const minZoneVoters = 3

// canSurviveZoneLoss reports whether a number of voters can be placed on the running nodes so that no zone has their majority.
func (w *planning) canSurviveZoneLoss(voters int) bool {
	placed, zones := 0, map[string]int{}
	for id := range w.upNodes {
		if zone := w.byID[id].Zone; zones[zone] < voters/2 {
			zones[zone]++
			placed++
		}
	}
	return placed >= voters
}

// shrinkForZones leaves three voters in the meta group if three can survive the loss of any zone and five cannot. Shards with five voters would
// not survive that loss either, and then the meta group keeps its tolerance of two lost nodes.
func (w *planning) shrinkForZones(voters []metadata.NodeID) []metadata.NodeID {
	if len(voters) <= minZoneVoters || w.d.ReplicationFactor >= len(voters) || w.canSurviveZoneLoss(len(voters)) || !w.canSurviveZoneLoss(minZoneVoters) {
		return voters
	}
	var kept []metadata.NodeID
	for _, id := range voters { // current voters come first
		if len(kept) < minZoneVoters && w.isUp(id) && w.countInZone(kept, w.byID[id].Zone) == 0 {
			kept = append(kept, id)
		}
	}
	kept = w.ring().Fill(metadata.MetaGroup, minZoneVoters, kept)
	if !w.all(kept, w.isAlive) {
		return w.d.Voters // a smaller group must not depend on an unresponsive node
	}
	return kept
}

// spreadVoters replaces meta group voters in a zone that has a majority of the votes, since losing that zone would stop
// the group. Each successor comes from the zone with the fewest votes. Nothing changes while a voter is down, or if no
// replacement would even out the votes.
func (w *planning) spreadVoters(voters []metadata.NodeID) []metadata.NodeID {
	votes, crowded := map[string]int{}, -1
	for i, id := range voters {
		if !w.isUp(id) || !w.isAlive(id) {
			return voters
		}
		zone := w.d.Node(id).Zone
		if votes[zone]++; votes[zone] > len(voters)/2 {
			crowded = i
		}
	}
	if crowded < 0 {
		return voters
	}
	spread, fewest := slices.Clone(voters), votes[w.d.Node(voters[crowded]).Zone]-1
	for _, n := range w.d.Nodes {
		if votes[n.Zone] < fewest && w.isUp(n.ID) && w.isAlive(n.ID) && !slices.Contains(voters, n.ID) {
			spread[crowded], fewest = n.ID, votes[n.Zone]
		}
	}
	if spread[crowded] == voters[crowded] {
		return voters
	}
	return w.spreadVoters(spread)
}
