package cluster

import "slices"

// spreadVoters replaces voters of a zone that has a majority of the meta group's votes, since losing that zone would stop the group. Each
// successor comes from the zone with the fewest votes. Nothing changes while a voter is missing, or if no move would even out the votes.
func (w *planning) spreadVoters(voters []NodeID) []NodeID {
	votes, crowded := map[string]int{}, -1
	for i, id := range voters {
		if !w.up(id) || !w.isAlive(id) {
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
		if votes[n.Zone] < fewest && w.up(n.ID) && w.isAlive(n.ID) && !slices.Contains(voters, n.ID) {
			spread[crowded], fewest = n.ID, votes[n.Zone]
		}
	}
	if spread[crowded] == voters[crowded] {
		return voters
	}
	return w.spreadVoters(spread)
}
