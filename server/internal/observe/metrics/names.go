package metrics

import "github.com/prometheus/client_golang/prometheus"

// metric describes how a field of INFO is exported.
type metric struct {
	name  string
	kind  prometheus.ValueType
	scale float64 // factor from INFO's unit to the metric's; 0 means 1
	help  string  // optional description
}

func gauge(name string) metric   { return metric{name: name, kind: prometheus.GaugeValue} }
func counter(name string) metric { return metric{name: name, kind: prometheus.CounterValue} }

// in returns m with the factor that converts the INFO field to the metric's unit.
func (m metric) in(scale float64) metric {
	m.scale = scale
	return m
}

// withHelp returns m with a description for its HELP line.
func (m metric) withHelp(help string) metric {
	m.help = help
	return m
}

// helpText returns the HELP line of the metric, which names the INFO field that it is derived from.
func (m metric) helpText(field string) string {
	if m.help == "" {
		return "Value of " + field + " in INFO."
	}
	return m.help + " INFO field: " + field + "."
}

// Units of INFO's fields, in seconds.
const (
	millis = 1e-3
	micros = 1e-6
)

// redisNames maps the INFO fields that Redis also has to their metrics. The names are those of redis_exporter, so that its dashboards and alerts work.
var redisNames = map[string]metric{
	"uptime_in_seconds": gauge("uptime_in_seconds"),
	"process_id":        gauge("process_id"),
	"io_threads_active": gauge("io_threads_active"),

	"connected_clients":               gauge("connected_clients"),
	"blocked_clients":                 gauge("blocked_clients"),
	"tracking_clients":                gauge("tracking_clients"),
	"clients_in_timeout_table":        gauge("clients_in_timeout_table"),
	"cluster_connections":             gauge("cluster_connections"),
	"maxclients":                      gauge("max_clients"),
	"client_recent_max_input_buffer":  gauge("client_recent_max_input_buffer_bytes"),
	"client_recent_max_output_buffer": gauge("client_recent_max_output_buffer_bytes"),
	"pubsub_channels":                 gauge("pubsub_channels"),
	"pubsub_patterns":                 gauge("pubsub_patterns"),
	"pubsubshard_channels":            gauge("pubsubshard_channels"),
	"tracking_total_keys":             gauge("tracking_total_keys"),
	"tracking_total_items":            gauge("tracking_total_items"),
	"tracking_total_prefixes":         gauge("tracking_total_prefixes"),

	"used_memory":             gauge("memory_used_bytes"),
	"used_memory_rss":         gauge("memory_used_rss_bytes"),
	"used_memory_peak":        gauge("memory_used_peak_bytes"),
	"used_memory_overhead":    gauge("memory_used_overhead_bytes"),
	"used_memory_startup":     gauge("memory_used_startup_bytes"),
	"used_memory_dataset":     gauge("memory_used_dataset_bytes"),
	"maxmemory":               gauge("memory_max_bytes"),
	"total_system_memory":     gauge("total_system_memory_bytes"),
	"mem_fragmentation_ratio": gauge("mem_fragmentation_ratio"),
	"mem_clients_normal":      gauge("mem_clients_normal"),

	"number_of_cached_scripts": gauge("number_of_cached_scripts"),
	"number_of_functions":      gauge("number_of_functions"),
	"used_memory_scripts":      gauge("memory_used_scripts_bytes"),

	"loading":                     gauge("loading_dump_file"),
	"rdb_changes_since_last_save": gauge("rdb_changes_since_last_save"),
	"rdb_bgsave_in_progress":      gauge("rdb_bgsave_in_progress"),
	"rdb_last_save_time":          gauge("rdb_last_save_timestamp_seconds"),
	"rdb_last_bgsave_status":      gauge("rdb_last_bgsave_status"),
	"rdb_last_bgsave_time_sec":    gauge("rdb_last_bgsave_duration_sec"),
	"aof_enabled":                 gauge("aof_enabled"),
	"aof_last_write_status":       gauge("aof_last_write_status"),
	"aof_last_bgrewrite_status":   gauge("aof_last_bgrewrite_status"),
	"aof_current_size":            gauge("aof_current_size_bytes"),
	"aof_rewrite_in_progress":     gauge("aof_rewrite_in_progress"),

	"total_connections_received":     counter("connections_received_total"),
	"total_commands_processed":       counter("commands_processed_total"),
	"rejected_connections":           counter("rejected_connections_total"),
	"total_net_input_bytes":          counter("net_input_bytes_total"),
	"total_net_output_bytes":         counter("net_output_bytes_total"),
	"total_net_repl_input_bytes":     counter("net_repl_input_bytes_total"),
	"total_net_repl_output_bytes":    counter("net_repl_output_bytes_total"),
	"expired_keys":                   counter("expired_keys_total"),
	"expired_time_cap_reached_count": counter("expired_time_cap_reached_total"),
	"evicted_keys":                   counter("evicted_keys_total"),
	"total_eviction_exceeded_time":   counter("eviction_exceeded_time_ms_total"),
	"current_eviction_exceeded_time": gauge("current_eviction_exceeded_time_ms"),
	"keyspace_hits":                  counter("keyspace_hits_total"),
	"keyspace_misses":                counter("keyspace_misses_total"),
	"total_error_replies":            counter("total_error_replies"),
	"total_reads_processed":          counter("total_reads_processed"),
	"total_writes_processed":         counter("total_writes_processed"),
	"eventloop_cycles":               counter("eventloop_cycles_total"),
	"eventloop_duration_sum":         counter("eventloop_duration_sum_usec_total"),
	"acl_access_denied_auth":         counter("acl_access_denied_auth_total"),
	"acl_access_denied_cmd":          counter("acl_access_denied_cmd_total"),
	"acl_access_denied_db":           counter("acl_access_denied_db_total"),
	"acl_access_denied_tls_cert":     counter("acl_access_denied_tls_cert_total"),
	"acl_access_denied_key":          counter("acl_access_denied_key_total"),
	"acl_access_denied_channel":      counter("acl_access_denied_channel_total"),

	"connected_slaves":   gauge("connected_slaves"),
	"master_repl_offset": gauge("master_repl_offset"),
	"sync_full":          gauge("replica_resyncs_full"),

	"used_cpu_sys":  counter("cpu_sys_seconds_total"),
	"used_cpu_user": counter("cpu_user_seconds_total"),

	"search_number_of_indexes":                 gauge("search_number_of_indexes"),
	"search_number_of_active_indexes_indexing": gauge("search_number_of_active_indexes_indexing"),
	"search_used_memory_indexes":               gauge("search_used_memory_indexes_bytes"),

	"cluster_enabled":        gauge("cluster_enabled"),
	"cluster_state":          gauge("cluster_state"),
	"cluster_slots_assigned": gauge("cluster_slots_assigned"),
	"cluster_slots_ok":       gauge("cluster_slots_ok"),
	"cluster_slots_pfail":    gauge("cluster_slots_pfail"),
	"cluster_slots_fail":     gauge("cluster_slots_fail"),
	"cluster_known_nodes":    gauge("cluster_known_nodes"),
	"cluster_size":           gauge("cluster_size"),
	"cluster_current_epoch":  gauge("cluster_current_epoch"),
}

// larderNames maps the other INFO fields of a node to their metrics.
var larderNames = map[string]metric{
	"larder_front_live":           gauge("front_bytes").withHelp("Memory used by the data in the front, in bytes."),
	"larder_front_dirty":          gauge("front_dirty_bytes").withHelp("Bytes in the front that have changed since the last checkpoint."),
	"larder_front_budget":         gauge("front_budget_bytes").withHelp("Memory budget of the front, in bytes."),
	"larder_cache":                gauge("store_cache_bytes").withHelp("Size of the block cache, in bytes."),
	"larder_view_bytes":           gauge("view_bytes").withHelp("Size of the old versions of keys that are saved for long reads."),
	"larder_client_table_limit":   gauge("client_table_limit_bytes").withHelp("Size from which a table that clients can grow sheds entries, in bytes; 0 for none."),
	"larder_cache_budget":         gauge("store_cache_budget_bytes").withHelp("Current size limit of the block cache, in bytes."),
	"front_has_cold_keys":         gauge("has_cold_keys").withHelp("Whether some keys may be on disk only."),
	"larder_checkpoint_last_msec": gauge("checkpoint_last_seconds").in(millis).withHelp("Duration of the last checkpoint, in seconds."),
	"larder_damaged_replicas":     gauge("damaged_replicas").withHelp("Replicas on this node with damage that is not repaired yet."),
	"larder_halted_replicas":      gauge("halted_replicas").withHelp("Damaged replicas that apply no writes until they are repaired."),
	"larder_damage_found":         counter("damage_found_total").withHelp("How often a replica on this node has been found damaged."),
	"larder_repair_bytes":         counter("repair_bytes_total").withHelp("Bytes exchanged with other nodes to repair the stores on this node."),
	"larder_doubtful_pops":        counter("doubtful_pops_total").withHelp("Pops that stay in effect although their reply may have been lost with a node or a connection."),
	"larder_redelivered_elements": counter("redelivered_elements_total").withHelp("Popped elements that this node has returned to their keys, because they may not have reached a client."),
	"larder_reset_pops":           counter("reset_pops_total").withHelp("Pops whose elements have returned because the client reset its connection after the reply was sent."),
	"larder_unconfirmed_pops":     gauge("unconfirmed_pops").withHelp("Pops whose elements are kept until their delivery is confirmed."),
	"larder_repairs":              counter("repairs_total").withHelp("Completed repairs of replicas on this node."),
	"larder_writes_held":          gauge("writes_held").withHelp("Whether writes are waiting for memory, disk space, a checkpoint or search indexes."),
	"larder_disk_full":            gauge("disk_full").withHelp("Whether writes that add data are rejected because the disk is full or maxdisk is reached."),
	"larder_disk_left":            gauge("disk_left_bytes").withHelp("Bytes left on the disk, or below maxdisk once all evictable data is gone."),
	"larder_disk_size":            gauge("disk_size_bytes").withHelp("Size of the disk, or maxdisk, in bytes."),
	"restart_msec":                gauge("restart_expected_seconds").in(millis).withHelp("Estimated duration of a restart, in seconds."),

	"larder_shard_clock_offset_ms": gauge("shard_clock_offset_seconds").in(millis).withHelp("By how much the clock of a shard that the node leads is ahead of the wall clock, in seconds; 0 within 2 seconds."),
	"larder_node_clock_offset_ms":  gauge("node_clock_offset_seconds").in(millis).withHelp("By how much the machine's clock is ahead of most of its peers, in seconds."),
	"larder_node_clock_disagrees":  gauge("node_clock_disagrees").withHelp("Whether the machine's clock differs from that of most nodes, or no time has a majority."),
	"larder_disk_slow":             gauge("disk_slow").withHelp("Whether the disk is much slower than those of the other voters."),
	"larder_disk_stalled":          gauge("disk_stalled").withHelp("Whether an operation on the disk is overdue."),
	"larder_disk_latency_usec":     gauge("disk_latency_seconds").in(micros).withHelp("Recent latency of log appends or of reads, whichever is higher, in seconds."),
	"larder_disk_oldest_usec":      gauge("disk_oldest_operation_seconds").in(micros).withHelp("Age of the oldest operation in flight on the disk, in seconds."),

	"larder_bad_links":             gauge("bad_links").withHelp("Links to running nodes that are down, lose packets or are congested."),
	"larder_failed_nodes":          gauge("failed_nodes").withHelp("Members of the cluster that are flagged as failed, whether or not they still have replicas."),
	"larder_stuck_replicas":        gauge("stuck_replicas").withHelp("Followers of this node, on responsive nodes, that acknowledge no entries."),
	"larder_cpu_throttled_usec":    counter("cpu_throttled_seconds_total").in(micros).withHelp("Total time for which a CPU limit has stopped the process's control group, in seconds."),
	"larder_cpu_starved":           gauge("cpu_starved").withHelp("Whether the process has recently been waiting for a CPU for a fifth of its time."),
	"larder_election_timeout_msec": gauge("election_timeout_seconds").in(millis).withHelp("The election timeout, including its extension after pauses and needless elections, in seconds."),

	"larder_paced_write_rate": gauge("paced_write_bytes_per_second").withHelp("Limit on background writes that spares the log's syncs on a limited disk; 0 if there is none."),
	"larder_paced_sync_rate":  gauge("paced_syncs_per_second").withHelp("Limit on the log's syncs on a disk that allows few operations; 0 if there is none."),

	"larder_exclusive_lock_usec": counter("exclusive_lock_seconds_total").in(micros).withHelp("Total time for which the shards' locks were held exclusively, in seconds."),

	"larder_handshakes":           counter("handshakes_total").withHelp("Number of completed TLS handshakes with clients."),
	"larder_handshakes_waiting":   gauge("handshakes_waiting").withHelp("Number of TLS handshakes that wait for CPU time."),
	"larder_handshake_delay_usec": counter("handshake_delay_seconds_total").in(micros).withHelp("Total time for which TLS handshakes have waited for CPU time, in seconds."),
	"larder_busy_script_seconds":  gauge("busy_script_seconds").withHelp("Time for which a script has blocked the writes of a shard, from five seconds on."),
	"larder_unfinished_scripts":   counter("unfinished_scripts_total").withHelp("Number of scripts that were stopped after a write, each of which costs a replay of the log."),
	"larder_placement_refusals":   counter("placement_refusals_total").withHelp("Number of requests that failed because databases were moved or spread."),
	"larder_handshakes_refused":   counter("handshakes_refused_total").withHelp("Number of TLS handshakes that were closed because they had waited too long, or too many were waiting."),
	"larder_handshakes_abandoned": counter("handshakes_abandoned_total").withHelp("Number of TLS handshakes whose connection was closed while they waited."),

	"larder_delayed_writes":      counter("delayed_writes_total").withHelp("Number of write commands that waited for background work to catch up."),
	"larder_write_delay_usec":    counter("write_delay_seconds_total").in(micros).withHelp("Total time for which batches of writes were held back, in seconds."),
	"larder_write_pressure":      gauge("write_pressure").withHelp("How far background work is behind the writes: 0 if it keeps up, 1 at a hard limit."),
	"larder_forwarded_clients":   gauge("forwarded_clients").withHelp("Clients of other nodes whose commands this node runs. They count as connected on those nodes."),
	"larder_forwarded_calls":     counter("forwarded_calls_total").withHelp("Commands and transactions that this node has forwarded. They count as commands on the leader."),
	"larder_recovered_calls":     counter("recovered_calls_total").withHelp("Forwarded calls whose replies were lost with a leader or a link, and came from the log."),
	"larder_resent_calls":        counter("resent_calls_total").withHelp("Forwarded writes that were sent again, because the log showed that they had no effect."),
	"larder_unknown_outcomes":    counter("unknown_outcomes_total").withHelp("Calls whose clients got INDETERMINATE, or were disconnected in its place."),
	"larder_kept_reply_bytes":    gauge("kept_reply_bytes").withHelp("Memory of the replies and messages that are kept in case a leader fails."),
	"larder_expiry_backlog_keys": gauge("expiry_backlog_keys").withHelp("Estimated number of expired keys on disk that remain to be deleted."),
	"larder_expiry_lag_ms":       gauge("expiry_lag_seconds").in(millis).withHelp("Time since the oldest of those keys has expired, in seconds."),

	"tls_certificate_expires":   gauge("tls_certificate_expires_timestamp_seconds").withHelp("Expiry time of the TLS certificate, in Unix seconds."),
	"aclfile_differs":           gauge("aclfile_differs").withHelp("1 if the cluster's users differ from those of the watched aclfile."),
	"aclfile_unusable":          gauge("aclfile_unusable").withHelp("1 if aclfile-watch cannot apply the aclfile."),
	"tls_files_unusable":        gauge("tls_files_unusable").withHelp("1 if the TLS files on disk cannot be loaded, or if clients or other nodes would reject them."),
	"jwt_keys":                  gauge("jwt_keys").withHelp("Number of keys that can verify tokens."),
	"jwt_keys_age_seconds":      gauge("jwt_keys_age_seconds").withHelp("Time since those keys were last read successfully, in seconds; 0 without jwt-keys."),
	"raft_term":                 gauge("raft_term").withHelp("Current Raft term."),
	"raft_committed_index":      gauge("raft_committed_index").withHelp("Index of the last committed log entry."),
	"raft_applied_index":        gauge("raft_applied_index").withHelp("Index of the last applied log entry."),
	"log_bytes_on_disk":         gauge("log_bytes").withHelp("Disk space used by the write-ahead log, in bytes."),
	"log_written_bytes":         counter("log_written_bytes_total").withHelp("Bytes written to the write-ahead log."),
	"log_syncs":                 counter("log_syncs_total").withHelp("Number of syncs of the write-ahead log."),
	"log_last_sync_usec":        gauge("log_last_sync_seconds").in(micros).withHelp("Duration of the last log sync, in seconds."),
	"log_slowest_sync_usec":     gauge("log_slowest_sync_seconds").in(micros).withHelp("Duration of the slowest log sync, in seconds."),
	"store_bytes_on_disk":       gauge("store_bytes").withHelp("Disk space used by the stores and search indexes, in bytes."),
	"store_compaction_debt":     gauge("store_compaction_debt_bytes").withHelp("Estimated bytes that the stores still need to compact."),
	"backup_last_ok_age":        gauge("backup_last_ok_age_seconds").withHelp("Age of the last complete backup, in seconds."),
	"backup_log_behind_seconds": gauge("backup_log_behind_seconds").withHelp("Age in seconds of the oldest unarchived write in the shards that this node leads."),
	"backup_late":               gauge("backup_late").withHelp("Whether there is no complete backup newer than 1.25 times backup-interval."),
	"standby_age_seconds":       gauge("standby_age_seconds").withHelp("Seconds by which this standby lags behind its source."),
	"standby_late_seconds":      gauge("standby_late_seconds").withHelp("Seconds by which this standby's lag exceeds follow-delay."),

	"larder_scrub_in_progress":       gauge("scrub_in_progress").withHelp("Whether the node is verifying its files, or comparing replicas."),
	"larder_scrub_last_time":         gauge("scrub_last_timestamp_seconds").withHelp("End of the last complete verification of the node's files, in Unix seconds; 0 if there was none."),
	"larder_scrub_last_compare_time": gauge("scrub_last_compare_timestamp_seconds").withHelp("End of the oldest last comparison of the node's shards with their other replicas, in Unix seconds; 0 if one had none."),
	"larder_scrub_late":              gauge("scrub_late").withHelp("Whether no verification has been completed for three times scrub-interval."),
	"larder_scrub_damaged_files":     gauge("scrub_damaged_files").withHelp("Damaged files that the last or current scrub has found."),
	"larder_scrub_unverified_files":  gauge("scrub_unverified_files").withHelp("Files that the last or current scrub could not verify."),
	"larder_scrub_mismatches":        gauge("scrub_mismatches").withHelp("Ranges of keys in which the replicas of the node's shards differed, in the last or current scrub."),

	"key_accesses":               counter("key_accesses_total").withHelp("Number of key accesses: keys read, plus write commands."),
	"read_commands":              counter("read_commands_total").withHelp("Number of commands that read keys and write none."),
	"cold_read_commands":         counter("cold_read_commands_total").withHelp("Number of those commands that waited for the disk."),
	"cold_key_reads":             counter("cold_key_reads_total").withHelp("Number of keys loaded from disk."),
	"cold_reads":                 counter("cold_reads_total").withHelp("Number of keys and parts of collections loaded from disk."),
	"cold_reads_blocking":        counter("cold_reads_blocking_total").withHelp("Number of cold reads for which all writes of a shard waited."),
	"cold_reads_abandoned":       counter("cold_reads_abandoned_total").withHelp("Number of cold reads that were dropped because their clients had left."),
	"cold_lookups":               counter("cold_lookups_total").withHelp("Number of lookups in the stores that used the indexes or value locations in memory."),
	"cold_lookup_file_reads":     counter("cold_lookup_file_reads_total").withHelp("Number of reads from files by those lookups, including hits in the page cache."),
	"reads_per_cold_lookup":      gauge("reads_per_cold_lookup").withHelp("Mean number of reads from files per recent lookup."),
	"table_index_bytes":          gauge("table_index_bytes").withHelp("Memory of the indexes and filters of tables, in bytes."),
	"table_index_missing_bytes":  gauge("table_index_missing_bytes").withHelp("Size of the indexes and filters of tables that do not fit into memory, in bytes."),
	"direct_reads":               counter("direct_reads_total").withHelp("Number of reads from disk that bypassed the page cache."),
	"table_reads_direct":         gauge("table_reads_direct").withHelp("1 if reads of tables bypass the page cache."),
	"value_reads_direct":         gauge("value_reads_direct").withHelp("1 if reads of value files bypass the page cache."),
	"table_page_cache_hit_ratio": gauge("table_page_cache_hit_ratio").withHelp("Share of the recent buffered reads of tables that hit the page cache."),
	"value_page_cache_hit_ratio": gauge("value_page_cache_hit_ratio").withHelp("Share of the recent buffered reads of value files that hit the page cache."),
	"cold_read_usec":             counter("cold_read_seconds_total").in(micros).withHelp("Total latency of cold reads in seconds, including queueing."),
	"cold_read_p50_usec":         gauge("cold_read_p50_seconds").in(micros).withHelp("Median latency of cold reads, in seconds."),
	"cold_read_p99_usec":         gauge("cold_read_p99_seconds").in(micros).withHelp("99th percentile of the latency of cold reads, in seconds."),
	"store_live_bytes":           gauge("store_live_bytes").withHelp("Estimated size of the live data in the stores, in bytes."),
	"store_garbage_bytes":        gauge("store_garbage_bytes").withHelp("Estimated disk space that COMPACT would free, in bytes."),
	"store_checkpointed_bytes":   counter("store_checkpointed_bytes_total").withHelp("Bytes of changed data that checkpoints have stored."),
	"store_written_bytes":        counter("store_written_bytes_total").withHelp("Bytes that the stores have written to disk, including compactions."),

	"cache_building":       gauge("cache_building").withHelp("Number of values that clients are building under a CACHE.FETCH lease."),
	"cache_leases_given":   counter("cache_leases_given_total").withHelp("Number of leases granted by CACHE.FETCH."),
	"cache_fetches_waited": counter("cache_fetches_waited_total").withHelp("Number of CACHE.FETCH calls that waited for another client to build the value."),
	"cache_fills_refused":  counter("cache_fills_refused_total").withHelp("Number of CACHE.FILL calls rejected because their lease was no longer valid."),

	"search_total_num_docs_in_indexes": gauge("search_documents").withHelp("Number of documents in this node's search indexes."),
	"search_errors_indexing_failures":  gauge("search_indexing_failures").withHelp("Failed attempts to index a document, since the existing indexes were built."),
	"larder_search_backlog":            gauge("search_backlog_keys").withHelp("Approximate number of changed keys that wait to be indexed."),
	"larder_search_vector_cache":       gauge("search_vector_cache_bytes").withHelp("Memory used by cached vectors, in bytes."),
	"larder_search_query_memory":       gauge("search_query_memory_bytes").withHelp("Memory reserved by running searches and open cursors, in bytes."),
	"larder_search_query_memory_limit": gauge("search_query_memory_limit_bytes").withHelp("Limit on the memory of searches and cursors, in bytes."),
	"larder_search_bytes_on_disk":      gauge("search_disk_bytes").withHelp("Disk space used by the search indexes, in bytes."),
}

// clusterNames maps the INFO fields that are equal on all nodes of a cluster to their metrics. These have a cluster label, so that an alert
// fires only once.
var clusterNames = map[string]metric{
	"document_bytes":    gauge("larder_cluster_document_bytes").withHelp("Size of the cluster metadata in bytes; the limit is 8 MiB."),
	"replica_imbalance": gauge("larder_cluster_replica_imbalance").withHelp("Replicas on the fullest node, relative to an even share."),
	"feature_level":     gauge("larder_cluster_feature_level").withHelp("The feature level of the cluster's log entries and formats."),
	"upgrade_pending":   gauge("larder_cluster_upgrade_pending").withHelp("1 until the upgrade to this node's release is finalized."),
	"unplaced_replicas": gauge("larder_cluster_unplaced_replicas").withHelp("Shards that lack a replica because no node has room for it; 0 except on the meta group's leader."),
	"needs_node":        gauge("larder_cluster_needs_node").withHelp("1 if auto-balance is on and a node is nearly full; 0 except on the meta group's leader."),
	"slot_imbalance":    gauge("larder_cluster_slot_imbalance").withHelp("Slots on the fullest node, relative to an even share."),
}

// shardNames maps the parts of a shard's line in INFO to their metrics.
var shardNames = map[string]metric{
	"keys":                 gauge("larder_shard_keys").withHelp("Number of keys in this node's replica of the shard."),
	"store_bytes":          gauge("larder_shard_store_bytes").withHelp("Disk space used by the shard's store and search indexes, in bytes."),
	"log_bytes":            gauge("larder_shard_log_bytes").withHelp("Size of the shard's entries in the write-ahead log, in bytes."),
	"silent_replicas":      gauge("larder_shard_silent_replicas").withHelp("Number of the shard's replicas on unresponsive nodes, excluding read replicas."),
	"read_replicas_wanted": gauge("larder_shard_read_replicas_wanted").withHelp("Configured number of read replicas for the shard."),
	"read_replicas":        gauge("larder_shard_read_replicas").withHelp("Number of the shard's read replicas on responsive nodes."),
	"read_replica_lag":     gauge("larder_shard_read_replica_lag_entries").withHelp("Log entries by which the slowest read replica lags, as seen by the leader."),
}
