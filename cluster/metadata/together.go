package metadata

import (
	"slices"
	"sync/atomic"
)

// Automatic balancing never separates the databases of a group in Cluster.Together. A group arises when an operator moves several
// databases at once, or a request uses several. It is split only when an operator's change separates them.

// togetherLevel is the feature level from which moves are recorded in Cluster.Together.
const togetherLevel = 14

// CombinedDatabases records the databases that requests have used together on a node. The zero value is ready, and safe for
// concurrent use.
type CombinedDatabases struct {
	groups atomic.Pointer[[]DatabaseSet]
}

// Add records the databases of a request.
func (c *CombinedDatabases) Add(databases DatabaseSet) {
	for {
		old := c.groups.Load()
		var groups []DatabaseSet
		if old != nil {
			groups = *old
		}
		if isGrouped(groups, databases) || c.groups.CompareAndSwap(old, new(joinGroups(groups, databases))) {
			return
		}
	}
}

// Groups returns disjoint sets. The caller must not modify them.
func (c *CombinedDatabases) Groups() []DatabaseSet {
	if groups := c.groups.Load(); groups != nil {
		return *groups
	}
	return nil
}

// isGrouped reports whether joinGroups would change nothing.
func isGrouped(groups []DatabaseSet, databases DatabaseSet) bool {
	return databases.Len() < 2 || slices.ContainsFunc(groups, func(g DatabaseSet) bool { return databases.Minus(g).IsZero() })
}

// joinGroups returns a copy of disjoint groups in which one has all of some databases.
func joinGroups(groups []DatabaseSet, databases DatabaseSet) (joined []DatabaseSet) {
	if isGrouped(groups, databases) {
		return groups
	}
	for _, g := range groups {
		if g.Overlaps(databases) {
			databases = databases.Union(g)
		} else {
			joined = append(joined, g)
		}
	}
	return sortGroups(append(joined, databases))
}

func sortGroups(groups []DatabaseSet) []DatabaseSet {
	slices.SortFunc(groups, func(a, b DatabaseSet) int { return a.First() - b.First() })
	return groups
}

// SplitByPlacement returns the parts of some groups that have one slot map, and more than one database.
func (d *Cluster) SplitByPlacement(groups []DatabaseSet) (parts []DatabaseSet) {
	if len(groups) == 0 {
		return nil
	}
	for _, p := range d.AllPlacements() {
		for _, g := range groups {
			if part := g.Intersect(p.Databases); part.Len() > 1 {
				parts = append(parts, part)
			}
		}
	}
	return sortGroups(parts)
}

// KeepTogether returns d with some databases in one group.
func (d Cluster) KeepTogether(databases DatabaseSet) Cluster {
	d.Together = joinGroups(d.Together, databases)
	return d
}

// keepEarlierMoves groups the databases that share a shard after moves below togetherLevel, which left no record of whether
// they were moved together. The slot map with the most databases is that of the ones that have stayed.
func (d Cluster) keepEarlierMoves() Cluster {
	placements := d.AllPlacements()
	stayed := slices.MaxFunc(placements, func(a, b Placement) int { return a.Databases.Len() - b.Databases.Len() })
	for _, p := range placements {
		if p.Databases != stayed.Databases {
			d = d.KeepTogether(p.Databases)
		}
	}
	return d
}

// validateTogether checks that the groups are disjoint, which also limits their number.
func (d *Cluster) validateTogether(f *Problems) {
	var seen DatabaseSet
	for _, g := range d.Together {
		if g.Len() < 2 || g.Overlaps(seen) {
			f.add("the group of %s is invalid", NameDatabases(g))
			return
		}
		seen = seen.Union(g)
	}
}
