package metadata

import "slices"

// A move or a spread of databases is a reshard that names them, so it is paced, paused, canceled and reported like any other.

// MoveDatabases starts to put databases on one shard. Whole ones move in a single migration, so that they stay whole. Shards that
// are left without slots are removed. The Op has no effect if the databases are there already, and resumes the same move. It does
// not check that the data fits. Automatic balancing then keeps the databases together.
type MoveDatabases struct {
	Databases DatabaseSet `json:"databases"`
	To        uint32      `json:"to,omitempty"` // 0 for a new shard
	Evict     bool        `json:"evict,omitempty"`
	Now       int64       `json:"now,omitempty"` // Unix milliseconds
}

// Apply implements Op.
func (o MoveDatabases) Apply(d Cluster) (Cluster, error) {
	next, err := o.Start(d)
	if err != nil {
		return d, err
	}
	return next.KeepTogether(o.Databases), nil
}

// Start is Apply for the moves that the cluster itself has chosen too.
func (o MoveDatabases) Start(d Cluster) (Cluster, error) {
	if r := d.Reshard; r.continues(1, o.Databases) && (r.Transfers[0].To == o.To || o.To == 0 && r.Transfers[0].To >= r.FirstNew) {
		return d.resumeReshard(o.Evict, o.Now)
	}
	if err := d.CheckMayReshard(); err != nil {
		return d, err
	}
	to, databases := d.LastShard+1, o.Databases
	switch {
	case o.To == 0 && len(d.Shards) == MaxShards:
		return d, Refuse("cannot add a shard: there are %d, which is the maximum", MaxShards)
	case o.To == 0:
	case d.Shard(o.To) == nil:
		return d, Refuse("there is no shard %d: name one that larder cluster status lists, or use --to new", o.To)
	default:
		to = o.To
		for _, p := range d.AllPlacements() {
			if CountSlots(p.Slots[to]) == Slots {
				databases = databases.Minus(p.Databases)
			}
		}
		if databases.IsZero() && !o.Databases.IsZero() {
			return d, nil
		}
	}
	p, err := d.commonPlacement(databases)
	if err != nil {
		return d, err
	}
	if s := d.Shard(to); s != nil && !d.Suits(s, databases) {
		return d, refuseUnsuited(s)
	}
	r := d.NewReshard(1, databases, o.Evict, o.Now)
	for _, from := range p.Shards() {
		if from != to {
			r.Transfers, r.Remove = append(r.Transfers, Transfer{from, to, p.Slots[from]}), append(r.Remove, from)
		}
	}
	return d.BeginReshard(r), nil
}

// SpreadDatabases starts to divide the slots of databases equally among a number of shards. It uses the existing shards before
// it adds any. Otherwise it is like MoveDatabases.
type SpreadDatabases struct {
	Databases DatabaseSet `json:"databases"`
	Shards    int         `json:"shards"`
	Evict     bool        `json:"evict,omitempty"`
	Now       int64       `json:"now,omitempty"` // Unix milliseconds
	// SplitTransactions, if set, adds the databases to Cluster.SplitTransactions and Cluster.SplitAllTransactions.
	SplitTransactions bool `json:"split_transactions,omitempty"`
}

// Apply implements Op.
func (o SpreadDatabases) Apply(d Cluster) (Cluster, error) {
	next, err := o.start(d)
	if err == nil && o.SplitTransactions {
		next.SplitTransactions = next.SplitTransactions.Union(o.Databases)
		next.SplitAllTransactions = next.SplitAllTransactions.Union(o.Databases)
	}
	return next, err
}

func (o SpreadDatabases) start(d Cluster) (Cluster, error) {
	if o.Shards < 2 || o.Shards > MaxShards {
		return d, Refuse("invalid number of shards %d: must be from 2 to %d; larder cluster move-database puts a database on one shard", o.Shards, MaxShards)
	}
	if d.Reshard.continues(o.Shards, o.Databases) {
		return d.resumeReshard(o.Evict, o.Now)
	}
	if err := d.CheckMayReshard(); err != nil {
		return d, err
	}
	p, err := d.commonPlacement(o.Databases)
	if err != nil {
		return d, err
	}
	if _, whole := d.WholeShard(o.Databases.First()); whole { // the option of an earlier spread has lapsed
		d.SplitTransactions, d.SplitAllTransactions = d.SplitTransactions.Minus(o.Databases), d.SplitAllTransactions.Minus(o.Databases)
	}
	r := d.NewReshard(o.Shards, o.Databases, o.Evict, o.Now)
	r.Remove = d.shardsToVacate(r)
	r.Transfers = d.planTransfers(r)
	r.Remove = slices.DeleteFunc(r.Remove, func(id uint32) bool { return len(p.Slots[id]) == 0 })
	if len(r.Remove) == 0 {
		r.Remove = nil // as it is decoded
	}
	if len(r.Transfers) > 0 {
		d = d.BeginReshard(r)
	}
	return d, nil
}

// commonPlacement returns the slot map that some databases have in common, or a refusal.
func (d *Cluster) commonPlacement(databases DatabaseSet) (Placement, error) {
	if databases.IsZero() {
		return Placement{}, Refuse("no database was specified")
	}
	p := d.PlacementOf(databases.First())
	if others := databases.Minus(p.Databases); !others.IsZero() {
		return p, Refuse("databases %d and %d are not on the same shards: change them one at a time", databases.First(), others.First())
	}
	return p, nil
}
