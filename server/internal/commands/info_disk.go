package commands

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/server/node"
)

// infoDiskTier writes the frequency and latency of cold reads, and the stores' space usage and write amplification.
// stores is the sum over all shards.
func infoDiskTier(f *infoSnapshot, b *infoText, stores *store.Metrics) {
	var cold keyspace.ColdReadStats
	for i := range f.shards() {
		cold.Add(&f.shards()[i].ColdReads)
	}
	accesses := int64(f.loops().Hits + f.loops().Misses + f.loops().WriteCalls)
	b.int("key_accesses", accesses)
	b.int("cold_key_reads", cold.Keys)
	readCalls := f.loops().ReadCalls
	b.int("read_commands", int64(readCalls))
	b.int("cold_read_commands", int64(f.loops().ColdReads))
	b.text("memory_hit_ratio", fmt.Sprintf("%.4f", max(1-float64(f.loops().ColdReads)/float64(max(readCalls, 1)), 0)))
	b.int("cold_reads", cold.Reads)
	b.int("cold_reads_blocking", cold.Blocking)
	b.text("cold_reads_blocking_by_command", blockingReads(f.host.Node))
	b.int("cold_reads_abandoned", cold.Abandoned)
	b.int("cold_read_usec", cold.Latency.Microseconds())
	b.int("cold_read_p50_usec", cold.Percentile(50).Microseconds())
	b.int("cold_read_p99_usec", cold.Percentile(99).Microseconds())
	lookups := f.host.Node.LookupStats()
	b.int("cold_lookups", lookups.Total.Direct)
	b.int("cold_lookup_file_reads", lookups.Total.Reads)
	b.float("reads_per_cold_lookup", lookups.ReadsPerLookup)
	b.int("table_index_bytes", lookups.Indexes.Bytes)
	b.int("table_index_missing_bytes", lookups.Indexes.MissingBytes)
	reads := f.host.Node.ReadMetrics()
	b.int("direct_reads", reads.DirectReads)
	b.flag("table_reads_direct", reads.Tables.Direct)
	b.float("table_page_cache_hit_ratio", reads.Tables.HitShare)
	b.flag("value_reads_direct", reads.Values.Direct)
	b.float("value_page_cache_hit_ratio", reads.Values.HitShare)
	b.int("store_value_files", int64(stores.ValueFiles))
	b.int("store_live_bytes", stores.LiveBytes)
	b.int("store_garbage_bytes", stores.GarbageBytes)
	b.int("store_checkpointed_bytes", stores.CheckpointedBytes)
	b.int("store_written_bytes", stores.BytesWritten)
	amplification := 0.0
	if stores.CheckpointedBytes > 0 {
		amplification = float64(stores.BytesWritten) / float64(stores.CheckpointedBytes)
	}
	b.float("store_write_amplification", amplification)
}

// blockingReads lists the waits of Apply for the store, as command=count.
func blockingReads(n *node.Node) string {
	counts := map[string]int64{}
	n.Each(func(sh *node.Shard) {
		for name, count := range sh.Engine.Keys().BlockingReads() {
			counts[strings.ToLower(name)] += count
		}
	})
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprint(name, "=", counts[name]))
	}
	return strings.Join(parts, ",")
}
