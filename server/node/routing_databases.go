package node

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/keyspace"
)

// Without cluster mode, a command's database and slot determine its shard. The methods in this file work with any number of
// shards. In cluster mode they describe database 0.

// databaseRoutes is the part of a Routing that depends on the database.
type databaseRoutes struct {
	databases *[keyspace.Databases]databaseRoute // nil unless the routing is Sharded
	only      Owner                              // the shard of a cluster that has only one, outside cluster mode
	version   uint64                             // counts the node's routings
}

// databaseRoute is the slot map of one database.
type databaseRoute struct {
	slots  *[metadata.Slots]uint16 // indexes into Routing.Owners; shared by the databases with the same map
	owners []uint16                // the distinct values in slots
	sums   []uint64                // the sum of scramble over the slots of each of Routing.Owners
	whole  bool
}

// plainRouting builds a routing for a node without cluster mode. v may be nil.
func plainRouting(v *metadata.View, local []*Shard, self metadata.NodeID) *Routing {
	r := soleRouting(nil)
	switch {
	case v != nil && len(v.Metadata.Shards) > 1:
		r = ViewRouting(v, local, self)
		r.databases = r.routeDatabases(v.Metadata)
	case v != nil && len(v.Metadata.Shards) == 1: // removed shards may still be open
		r.only = newOwner(v, &v.Metadata.Shards[0], local, self)
	case len(local) == 1:
		r.only = Owner{Shard: local[0].ID, Local: local[0]}
	}
	r.Sole = r.only.Local
	return r
}

// routeDatabases builds the slot maps. The slots of a migration belong to its target as soon as that is irreversible, which
// saves waiting clients one change of the metadata.
func (r *Routing) routeDatabases(d *metadata.Cluster) *[keyspace.Databases]databaseRoute {
	placements := d.AllPlacements()
	var sets []keyspace.DatabaseSet
	for _, p := range placements {
		sets = append(sets, p.Databases)
	}
	handovers := slices.DeleteFunc(slices.Clone(d.Migrations), func(m metadata.Migration) bool { return m.State != metadata.MigrationOwned })
	for _, m := range handovers {
		sets = append(sets, m.Databases.OrAll())
	}
	routes := new([keyspace.Databases]databaseRoute)
	for _, set := range keyspace.Partition(sets) {
		route := databaseRoute{slots: new([metadata.Slots]uint16)}
		for shard, ranges := range d.PlacementOf(set.First()).Slots {
			r.assign(route.slots, shard, ranges)
		}
		for _, m := range handovers {
			if m.Databases.OrAll().Overlaps(set) {
				r.assign(route.slots, m.To, m.Slots)
			}
		}
		route.owners = slices.Compact(slices.Clone(route.slots[:]))
		slices.Sort(route.owners)
		route.owners = slices.Clone(slices.Compact(route.owners))
		route.sums = make([]uint64, len(r.Owners))
		for slot, i := range route.slots {
			route.sums[i] += scramble(slot)
		}
		for db := range set.All() {
			_, route.whole = d.WholeShard(db)
			routes[db] = route
		}
	}
	return routes
}

func (r *Routing) assign(slots *[metadata.Slots]uint16, shard uint32, ranges []metadata.Range) {
	index := max(slices.IndexFunc(r.Owners, func(o Owner) bool { return o.Shard == shard }), Nobody)
	for _, span := range ranges {
		for slot := int(span.From); slot <= int(span.To) && slot < metadata.Slots; slot++ {
			slots[slot] = uint16(index)
		}
	}
}

// Sharded reports whether the cluster has several shards, and this node serves them without cluster mode. Sole is then nil.
func (r *Routing) Sharded() bool { return r.databases != nil }

// Generation identifies the slot maps of a Sharded routing, and is 0 for any other. It may change although they have not.
func (r *Routing) Generation() uint64 {
	if !r.Sharded() {
		return 0
	}
	return r.version
}

// IsWhole reports whether one shard has all keys of a database, and will keep them together. Otherwise the database is spread.
func (r *Routing) IsWhole(db int) bool {
	if r.Sharded() {
		return r.databases[db].whole
	}
	return len(r.Owners) == 1
}

// OwnerIn returns the shard of a slot in a database. Its ID is 0 if the node does not know the shard yet.
func (r *Routing) OwnerIn(db, slot int) *Owner {
	switch {
	case r.Sharded():
		return &r.Owners[r.databases[db].slots[slot]]
	case len(r.Owners) == 1:
		return &r.only
	}
	return &r.Owners[r.Slots[slot]]
}

// OwnersOf returns the shards that have slots of any of the databases, in the order of the metadata.
func (r *Routing) OwnersOf(databases keyspace.DatabaseSet) (list []*Owner) {
	if len(r.Owners) == 1 {
		return []*Owner{&r.only}
	}
	used := make([]bool, len(r.Owners))
	for db := range databases.All() {
		if r.Sharded() {
			for _, i := range r.databases[db].owners {
				used[i] = true
			}
		}
	}
	for i := Nobody + 1; i < len(r.Owners); i++ {
		if used[i] || !r.Sharded() {
			list = append(list, &r.Owners[i])
		}
	}
	return list
}

// OwnerByID returns the entry of a shard, or nil if the cluster has no such shard.
func (r *Routing) OwnerByID(shard uint32) *Owner {
	if len(r.Owners) == 1 && r.only.Shard == shard {
		return &r.only
	}
	for i := Nobody + 1; i < len(r.Owners); i++ {
		if r.Owners[i].Shard == shard {
			return &r.Owners[i]
		}
	}
	return nil
}

// SlotsDigest identifies the slots that a shard has in some databases. The routing must be Sharded.
func (r *Routing) SlotsDigest(shard uint32, databases keyspace.DatabaseSet) (digest uint64) {
	if i := slices.IndexFunc(r.Owners, func(o Owner) bool { return o.Shard == shard }); i > Nobody {
		for db := range databases.All() {
			digest += r.databases[db].sums[i] * (scramble(db) | 1)
		}
	}
	return digest
}

// OwnedDigest is Routing.SlotsDigest for the slots that a shard really owns. stable is false if it also has frozen ones, whose
// keys it still lists.
func OwnedDigest(o *keyspace.Ownership, databases keyspace.DatabaseSet) (digest uint64, stable bool) {
	for _, g := range o.Groups(databases) {
		if g.Table.Any(keyspace.Frozen) {
			return 0, false
		}
		sum := uint64(0)
		for slot := range metadata.Slots {
			if g.Table.State(uint16(slot)) == keyspace.Owned {
				sum += scramble(slot)
			}
		}
		for db := range g.Databases.All() {
			digest += sum * (scramble(db) | 1)
		}
	}
	return digest, true
}

// scramble maps a small number to one whose bits look random. Nodes compare the results, so it must not change.
func scramble(n int) uint64 {
	x := uint64(n+1) * 0x9e3779b97f4a7c15
	x = (x ^ x>>31) * 0xbf58476d1ce4e5b9
	return x ^ x>>29
}

// LeaderID returns the node ID of the shard's leader, which may be this node, or "" during an election. A local replica knows
// it sooner than the metadata, unless that replica is joining or has left its group.
func (o *Owner) LeaderID() string {
	if o.Local == nil || o.Local.Group.Term() < o.term {
		return o.leaderID
	}
	if _, id := o.Local.Group.Leader(); id != "" || o.listed && o.Local.Group.Votes() {
		return string(id)
	}
	return o.leaderID
}
