package cluster

import (
	"slices"

	"github.com/larder-db/larder/cluster/internal/autobalance"
)

// With the operator's consent, a step of automatic balancing may move whole databases to a new shard. It is the reshard that
// MoveDatabases would start, and passes the same check of the traffic.

// movesDatabases reports whether automatic balancing has that consent.
func (d *Document) movesDatabases() bool {
	return d.AutoBalance != nil && (d.AutoBalance.Databases || d.AutoBalance.DatabasesOnce)
}

// splitsShard reports whether the reshard, which may be nil, is such a step, and is not canceled.
func (r *Reshard) splitsShard() bool { return r != nil && r.Automatic && r.Shards == 1 && !r.Canceled }

// usedGroups returns the groups of whole databases on a shard that have keys or requests. The others never move.
func (d *Document) usedGroups(s *Shard, sizes *sizeTable) (groups []DatabaseSet) {
	size := sizes.shards[s.ID]
	var used []int
	for db := range size.DatabaseWeights {
		used = append(used, db)
	}
	if size.DatabaseWeights == nil && size.Keys > 0 {
		used = append(used, 0)
	}
	for _, id := range s.Replicas {
		if n := sizes.nodes[id]; n != nil {
			for db := range n.Replicas[s.ID].Loads.Databases {
				used = append(used, db)
			}
		}
	}
	slices.Sort(used)
	for _, db := range slices.Compact(used) {
		if CountSlots(d.SlotsIn(db, s)) < Slots {
			continue
		}
		if g := d.groupOf(db); !slices.Contains(groups, g) {
			groups = append(groups, g)
		}
	}
	return groups
}

// addDatabases lets the whole databases move. The shards and their loads must have been added.
func (in *balanceInput) addDatabases(d *Document) {
	if !in.PlainClients {
		return
	}
	d, in.groups = new(d.withCombined(in.sizes)), map[int]DatabaseSet{}
	for i := range d.Shards {
		s := &d.Shards[i]
		size := in.sizes.shards[s.ID]
		for _, g := range d.usedGroups(s, in.sizes) {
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
func (in *balanceInput) addDatabaseLoads(db *autobalance.Database, s *Shard, group DatabaseSet) {
	for _, id := range s.Replicas {
		if in.sizes.nodes[id] == nil {
			continue
		}
		r := in.sizes.nodes[id].Replicas[s.ID]
		for number := range group.All() {
			rate := r.Loads.Databases[number]
			db.Writes += float64(rate.Writes)
			if in.readsFollowLeader(db.Shard, &r) {
				db.Reads += float64(rate.Reads)
			} else if slices.Contains(in.nodes, id) {
				db.LocalReads += float64(rate.Reads)
			}
		}
	}
}

// databasesOf returns the databases that a step moves.
func (in *balanceInput) databasesOf(step *autobalance.Step) (databases DatabaseSet) {
	for _, id := range step.Databases {
		databases = databases.Union(in.groups[id])
	}
	return databases
}

// splitReshard returns the reshard of a step that moves databases.
func (in *balanceInput) splitReshard(d Document, step *autobalance.Step, now int64) (*Reshard, error) {
	manual, err := MoveDatabases{Databases: in.databasesOf(step), Now: now}.start(d)
	if err != nil {
		return nil, err
	}
	r := *manual.Reshard
	r.Automatic, r.Planned = true, [][]NodeID{in.nodeIDs(step.Add[0].Nodes)}
	return &r, nil
}

// splitsHelp reports whether moving whole databases would even out the nodes now.
func (d *Document) splitsHelp(sizes *sizeTable) bool {
	_, spread := d.spreadDatabases()
	isDivisible := func(s Shard) bool {
		groups := len(d.usedGroups(&s, sizes))
		return groups > 1 || groups == 1 && spread > 1
	}
	if !sizes.hasPlainClients() || !slices.ContainsFunc(d.Shards, isDivisible) {
		return false
	}
	if d.balanceObstacle() != "" || d.sizesObstacle(sizes) != "" {
		return false
	}
	in := d.newBalanceInput(sizes, false)
	if !d.movesDatabases() {
		in.addDatabases(d)
	}
	return in.SplitsHelp()
}
