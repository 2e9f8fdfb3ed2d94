package plan

import (
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
	"github.com/larder-db/larder/cluster/metadata"
)

// usedGroups returns the groups of whole databases on a shard that have keys or requests. The others never move.
func usedGroups(d *metadata.Cluster, s *metadata.Shard, sizes *SizeTable) (groups []metadata.DatabaseSet) {
	size := sizes.Shards[s.ID]
	var used []int
	for db := range size.DatabaseWeights {
		used = append(used, db)
	}
	if size.DatabaseWeights == nil && size.Keys > 0 {
		used = append(used, 0)
	}
	for _, id := range s.Replicas {
		if n := sizes.Nodes[id]; n != nil {
			for db := range n.Replicas[s.ID].Loads.Databases {
				used = append(used, db)
			}
		}
	}
	slices.Sort(used)
	for _, db := range slices.Compact(used) {
		if metadata.CountSlots(d.SlotsIn(db, s)) < metadata.Slots {
			continue
		}
		if g := groupOf(d, db); !slices.Contains(groups, g) {
			groups = append(groups, g)
		}
	}
	return groups
}

// addDatabases lets the whole databases move. The shards and their loads must have been added.
func (in *BalanceInput) addDatabases(d *metadata.Cluster) {
	if !in.PlainClients {
		return
	}
	d, in.groups = new(WithCombined(*d, in.sizes)), map[int]metadata.DatabaseSet{}
	for i := range d.Shards {
		s := &d.Shards[i]
		size := in.sizes.Shards[s.ID]
		for _, g := range usedGroups(d, s, in.sizes) {
			db := autobalance.Database{ID: g.First(), Shard: i}
			db.Bytes = float64(size.Memory) * size.shareOf(g)
			if in.hasLoads {
				in.addDatabaseLoads(&db, s, g)
			}
			in.Databases, in.groups[db.ID] = append(in.Databases, db), g
		}
	}
}

// addDatabaseLoads divides the requests to a group of databases as addLoads divides those of its shard.
func (in *BalanceInput) addDatabaseLoads(db *autobalance.Database, s *metadata.Shard, group metadata.DatabaseSet) {
	for _, id := range s.Replicas {
		if in.sizes.Nodes[id] == nil {
			continue
		}
		r := in.sizes.Nodes[id].Replicas[s.ID]
		for number := range group.All() {
			rate := r.Loads.Databases[number]
			db.Writes += float64(rate.Writes)
			if in.readsFollowLeader(db.Shard, &r) {
				db.Reads += float64(rate.Reads)
			} else if slices.Contains(in.NodeIDs, id) {
				db.LocalReads += float64(rate.Reads)
			}
		}
	}
}

// DatabasesOf returns the databases that a step moves.
func (in *BalanceInput) DatabasesOf(step *autobalance.Step) (databases metadata.DatabaseSet) {
	for _, id := range step.Databases {
		databases = databases.Union(in.groups[id])
	}
	return databases
}

// splitReshard returns the reshard of a step that moves databases.
func (in *BalanceInput) splitReshard(d metadata.Cluster, step *autobalance.Step, now int64) (*metadata.Reshard, error) {
	manual, err := metadata.MoveDatabases{Databases: in.DatabasesOf(step), Now: now}.Start(d)
	if err != nil {
		return nil, err
	}
	r := *manual.Reshard
	r.Automatic, r.Planned = true, [][]metadata.NodeID{in.nodeIDs(step.Add[0].Nodes)}
	return &r, nil
}

// SplitsHelp reports whether moving whole databases would even out the nodes now.
func SplitsHelp(d *metadata.Cluster, sizes *SizeTable) bool {
	_, spread := d.SpreadDatabases()
	isDivisible := func(s metadata.Shard) bool {
		groups := len(usedGroups(d, &s, sizes))
		return groups > 1 || groups == 1 && spread > 1
	}
	if !sizes.HasPlainClients() || !slices.ContainsFunc(d.Shards, isDivisible) {
		return false
	}
	if BalanceObstacle(d) != "" || SizesObstacle(d, sizes) != "" {
		return false
	}
	in := NewBalanceInput(d, sizes, false)
	if !d.MovesDatabases() {
		in.addDatabases(d)
	}
	return in.SplitsHelp()
}
