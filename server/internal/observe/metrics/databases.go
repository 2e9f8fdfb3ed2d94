package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// databaseMetrics maps the parts of a line of INFO dbstats to metrics. The number of keys is in redis_db_keys.
var databaseMetrics = []partMetric{
	{"bytes", "larder_db_bytes", "Size of keys and values before compression, by database.", prometheus.GaugeValue, 1},
	{"max_bytes", "larder_db_max_bytes", "The part of the database's MAXBYTES that belongs to this node's shards; 0 if unlimited.", prometheus.GaugeValue, 1},
	{"full", "larder_db_full", "1 if writes that add data to the database are refused because of its MAXBYTES.", prometheus.GaugeValue, 1},
	{"hits", "larder_db_hits_total", "Number of lookups that found a key, by database.", prometheus.CounterValue, 1},
	{"misses", "larder_db_misses_total", "Number of lookups that found no key, by database.", prometheus.CounterValue, 1},
	{"evicted_keys", "larder_db_evicted_keys_total", "Number of evicted keys, by database.", prometheus.CounterValue, 1},
	{"evicted_bytes", "larder_db_evicted_bytes_total", "Size of the keys evicted from this node's replicas, by database.", prometheus.CounterValue, 1},
	{"evicted_idle_seconds", "larder_db_evicted_idle_seconds", "Median idle time of the latest evicted keys, by database.", prometheus.GaugeValue, 1},
	{"hits_lost_at_half", "larder_db_hits_lost_at_half_total", "Estimated hits that half of the size would have missed, by database.", prometheus.CounterValue, 1},
	{"hits_gained_at_double", "larder_db_hits_gained_at_double_total", "Estimated misses that twice the size would have hit, by database.", prometheus.CounterValue, 1},
	{"expired_keys", "larder_db_expired_keys_total", "Number of expired keys, by database.", prometheus.CounterValue, 1},
}

func (s *scrape) databaseStats(field, value string) {
	s.sendParts(databaseMetrics, value, label{"cluster", s.fields["larder_cluster"]}, label{"db", "db" + strings.TrimPrefix(field, "dbstat_")})
}
