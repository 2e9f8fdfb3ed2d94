package status

import (
	"cmp"
	"maps"
	"slices"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
)

// DatabaseReport is the status of a database in the whole cluster. Its counts are those of the nodes that answer, since each has
// started or reset its statistics.
type DatabaseReport struct {
	DB        int    `json:"database"`
	Keys      int64  `json:"keys"`
	Bytes     int64  `json:"bytes" doc:"Size of one copy before compression, as it counts towards max_bytes"`
	Estimated bool   `json:"estimated,omitempty" doc:"The size comes from a sample, or lacks a shard"`
	MaxBytes  int64  `json:"max_bytes,omitempty" doc:"Absent without a limit"`
	Policy    string `json:"policy"`
	Backup    bool   `json:"backup" doc:"The setting BACKUP"`

	Hits        int64 `json:"hits"`
	Misses      int64 `json:"misses"`
	EvictedKeys int64 `json:"evicted_keys"`

	HitRate         *float64 `json:"hit_rate,omitempty" doc:"Absent without lookups"`
	HitRateAtHalf   *float64 `json:"hit_rate_at_half,omitempty" doc:"To expect at half of the limit; absent unless the database may evict"`
	HitRateAtDouble *float64 `json:"hit_rate_at_double,omitempty" doc:"To expect at twice the limit; absent unless the database may evict"`
}

// reportDatabases describes the databases that have keys, settings or traffic.
func reportDatabases(d *metadata.Cluster, sizes *plan.SizeTable) (list []DatabaseReport) {
	counts, nodePolicy := map[int]plan.DatabaseCounts{}, ""
	for _, n := range d.Nodes {
		if own := sizes.Nodes[n.ID]; own != nil {
			nodePolicy = cmp.Or(nodePolicy, own.Policy)
			for db, c := range own.DatabaseCounts {
				counts[db] = counts[db].Plus(c)
			}
		}
	}
	if nodePolicy == "" { // no node has reported on its databases
		return nil
	}
	used := slices.Collect(maps.Keys(counts))
	for _, c := range d.Databases {
		used = append(used, c.DB)
	}
	for _, s := range sizes.Shards {
		used = slices.AppendSeq(used, maps.Keys(s.DatabaseSizes))
	}
	slices.Sort(used)
	for _, db := range slices.Compact(used) {
		settings, _ := metadata.FindDatabase(d.Databases, db)
		r := DatabaseReport{DB: db, MaxBytes: settings.MaxBytes, Policy: cmp.Or(settings.Policy, nodePolicy), Backup: !settings.NoBackup}
		r.addSize(d, sizes)
		r.addCounts(counts[db])
		list = append(list, r)
	}
	return list
}

func (r *DatabaseReport) addSize(d *metadata.Cluster, sizes *plan.SizeTable) {
	for i := range d.Shards {
		shard := sizes.Shards[d.Shards[i].ID]
		size, isListed := shard.DatabaseSizes[r.DB]
		r.Keys, r.Bytes = r.Keys+size.Keys, r.Bytes+size.Bytes
		isUnknown := !shard.Measured || shard.Keys > 0 && len(shard.DatabaseSizes) == 0 // as for a replica of an earlier release
		r.Estimated = r.Estimated || size.Estimated || !isListed && isUnknown && len(d.SlotsIn(r.DB, &d.Shards[i])) > 0
	}
}

func (r *DatabaseReport) addCounts(c plan.DatabaseCounts) {
	r.Hits, r.Misses, r.EvictedKeys = c.Hits, c.Misses, c.EvictedKeys
	if c.Hits+c.Misses == 0 {
		return
	}
	rate := func(change int64) *float64 {
		return new(min(max(float64(c.Hits+change)/float64(c.Hits+c.Misses), 0), 1))
	}
	r.HitRate = rate(0)
	if c.Predicts {
		r.HitRateAtHalf, r.HitRateAtDouble = rate(-c.HitsLostAtHalf), rate(c.HitsGainedAtDouble)
	}
}
