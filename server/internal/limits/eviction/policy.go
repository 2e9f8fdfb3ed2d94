package eviction

import (
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine/front"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/limits/governor"
)

// Policy is an immutable digest of the memory and eviction directives.
type Policy struct {
	AllInMemory     bool // overflow no, or a tiny maxmemory
	Evicts          bool // the policy of the node or of some database is not noeviction, and import-mode is off
	evictsByDefault bool // maxmemory-policy is not noeviction
	databases       []metadata.DatabaseConfig
	inDoubt         bool // databases may be outdated, so nothing is evicted
	rule            keyspace.EvictionRule
	LFU             front.LFU // parameters of the access counters, for the LFU policies
	Budget          int64     // bytes for all fronts; 0 for no limit
	Cache           int64     // initial bytes for the block cache
	Tiny            bool      // maxmemory is below governor.MinFront
	TinyLimit       int64     // bytes of data that such a maxmemory allows
}

// evictionRules maps each maxmemory-policy except noeviction to its rule for choosing keys.
var evictionRules = map[config.Policy]keyspace.EvictionRule{
	config.AllKeysLRU:     {Prefer: keyspace.LeastRecent},
	config.AllKeysLFU:     {Prefer: keyspace.LeastFrequent},
	config.AllKeysRandom:  {Prefer: keyspace.AnyKey},
	config.VolatileLRU:    {Prefer: keyspace.LeastRecent, Timed: true},
	config.VolatileLFU:    {Prefer: keyspace.LeastFrequent, Timed: true},
	config.VolatileRandom: {Prefer: keyspace.AnyKey, Timed: true},
	config.VolatileTTL:    {Prefer: keyspace.SoonestDue, Timed: true},
}

// SetPolicy applies the memory and eviction directives in v to the node and all its shards.
func (ev *Evictor) SetPolicy(v *config.Values) {
	rule, evicts := evictionRules[v.MaxMemoryPolicy]
	rule.Samples = v.MaxMemorySamples
	p := &Policy{AllInMemory: !v.Overflow, evictsByDefault: evicts, rule: rule, LFU: front.LFU{LogFactor: uint32(v.LFULogFactor), DecayMinutes: uint32(v.LFUDecayTime)}}
	var current bool
	p.databases, current = ev.Settings.InForce()
	p.inDoubt = !current
	p.Evicts = (evicts || slices.ContainsFunc(p.databases, hasOwnEvictingPolicy)) && !v.ImportMode
	if p.TinyLimit, p.Tiny = governor.TinyDataLimit(v.MaxMemory.Bytes); p.Tiny {
		p.AllInMemory = true
	}
	p.Budget, p.Cache = governor.Budgets(v.MemoryBudget(), ev.Config.Memory())
	ev.node.PolicyChanged(ev.policy.Swap(p), p)
	for _, sh := range ev.Shards.Local() {
		sh.nothingToEvict.Store(false)
		sh.nothingToEvictOnDisk.Store(false)
	}
	ev.Wake()
}

// Settings returns the settings of a database.
func (p *Policy) Settings(db int) metadata.DatabaseConfig {
	c, _ := metadata.FindDatabase(p.databases, db)
	return c
}

// RanksColdKeysBy reports whether cold keys are evicted by the given preference. Their recency or frequency must then be
// remembered when they leave memory.
func (p *Policy) RanksColdKeysBy(prefer keyspace.Preference) bool {
	return !p.AllInMemory && p.RanksBy(prefer)
}

// RanksByUse reports whether reads affect which keys are evicted.
func (p *Policy) RanksByUse() bool {
	return p.RanksBy(keyspace.LeastRecent) || p.RanksBy(keyspace.LeastFrequent)
}

// RanksBy reports whether any keys are evicted by the given preference.
func (p *Policy) RanksBy(prefer keyspace.Preference) bool {
	return p.Evicts && (p.evictsByDefault && p.rule.Prefer == prefer ||
		slices.ContainsFunc(p.databases, func(c metadata.DatabaseConfig) bool {
			d := p.database(c.DB)
			return d.evicts && d.rule.Prefer == prefer
		}))
}

// databasePolicy is the effective configuration of a database.
type databasePolicy struct {
	maxBytes int64 // in all shards together; 0 for no limit
	evicts   bool
	rule     keyspace.EvictionRule
}

// database returns the effective configuration of a database. An unknown policy evicts nothing.
func (p *Policy) database(db int) databasePolicy {
	c, _ := metadata.FindDatabase(p.databases, db)
	if c.Policy == "" {
		return databasePolicy{c.MaxBytes, p.evictsByDefault && p.Evicts, p.rule}
	}
	policy, known := config.ParsePolicy(c.Policy)
	rule, evicts := evictionRules[policy]
	rule.Samples = p.rule.Samples
	return databasePolicy{c.MaxBytes, known && evicts && p.Evicts, rule}
}

// inShard is database for a shard in which imports have claimed some databases. Those lose no keys.
func (p *Policy) inShard(db int, claimed keyspace.DatabaseSet) databasePolicy {
	d := p.database(db)
	d.evicts = d.evicts && !claimed.Has(db)
	return d
}

// CountsUses reports whether the policy of the node or of a database needs LFU access counters.
func (p *Policy) CountsUses() bool {
	return p.rule.Prefer == keyspace.LeastFrequent || slices.ContainsFunc(p.databases, func(c metadata.DatabaseConfig) bool {
		return p.database(c.DB).rule.Prefer == keyspace.LeastFrequent
	})
}

// hasOwnEvictingPolicy reports whether a database has a policy of its own that evicts.
func hasOwnEvictingPolicy(c metadata.DatabaseConfig) bool {
	return c.Policy != "" && c.Policy != config.NoEviction.String()
}

// NeverEvicts reports whether all databases have the policy noeviction.
func (ev *Evictor) NeverEvicts(v *config.Values) bool {
	p := ev.policy.Load()
	return v.MaxMemoryPolicy == config.NoEviction && (p == nil || !slices.ContainsFunc(p.databases, hasOwnEvictingPolicy))
}

// hasOutdatedDatabases reports whether the settings of databases have changed since p was made.
func (ev *Evictor) hasOutdatedDatabases(p *Policy) bool {
	list, current := ev.Settings.InForce()
	return current == p.inDoubt || !slices.Equal(p.databases, list)
}

// isOutdated reports whether p must no longer be used to evict keys.
func (ev *Evictor) isOutdated(p *Policy) bool {
	return ev.policy.Load() != p || ev.hasOutdatedDatabases(p)
}

// RefreshPolicy applies changed settings of databases to the node's eviction policy.
func (ev *Evictor) RefreshPolicy() {
	if ev.hasOutdatedDatabases(ev.policy.Load()) {
		ev.Config.Alone(func(func([]config.Pair, bool) error) { ev.SetPolicy(ev.Config.Load()) })
	}
}
