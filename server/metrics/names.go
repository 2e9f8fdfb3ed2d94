package metrics

import "github.com/prometheus/client_golang/prometheus"

// metric is what a field of INFO is called here.
type metric struct {
	name  string
	kind  prometheus.ValueType
	scale float64 // 0: 1
}

func gauge(name string) metric   { return metric{name: name, kind: prometheus.GaugeValue} }
func counter(name string) metric { return metric{name: name, kind: prometheus.CounterValue} }

// in gives the metric in another unit than INFO's field.
func (m metric) in(scale float64) metric {
	m.scale = scale
	return m
}

// Units of INFO's fields, in seconds.
const (
	millis = 1e-3
	micros = 1e-6
)

// redisNames are INFO's fields that are Redis's. They have the names that redis_exporter gives them, so that its dashboards and alerts work.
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
	"acl_access_denied_key":          counter("acl_access_denied_key_total"),
	"acl_access_denied_channel":      counter("acl_access_denied_channel_total"),

	"connected_slaves":   gauge("connected_slaves"),
	"master_repl_offset": gauge("master_repl_offset"),
	"sync_full":          gauge("replica_resyncs_full"),

	"used_cpu_sys":  counter("cpu_sys_seconds_total"),
	"used_cpu_user": counter("cpu_user_seconds_total"),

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

// larderNames are INFO's fields that only Larder has.
var larderNames = map[string]metric{
	"larder_front_live":           gauge("front_bytes"),
	"larder_front_dirty":          gauge("front_dirty_bytes"),
	"larder_front_budget":         gauge("front_budget_bytes"),
	"larder_cache":                gauge("store_cache_bytes"),
	"larder_cache_budget":         gauge("store_cache_budget_bytes"),
	"front_has_cold_keys":         gauge("has_cold_keys"),
	"larder_checkpoint_last_msec": gauge("checkpoint_last_seconds").in(millis),
	"larder_writes_held":          gauge("writes_held"),
	"larder_disk_full":            gauge("disk_full"),
	"larder_disk_left":            gauge("disk_left_bytes"),
	"larder_disk_size":            gauge("disk_size_bytes"),
	"restart_msec":                gauge("restart_expected_seconds").in(millis),

	"tls_certificate_expires":   gauge("tls_certificate_expires_timestamp_seconds"),
	"raft_term":                 gauge("raft_term"),
	"raft_committed_index":      gauge("raft_committed_index"),
	"raft_applied_index":        gauge("raft_applied_index"),
	"log_bytes_on_disk":         gauge("log_bytes"),
	"log_written_bytes":         counter("log_written_bytes_total"),
	"log_syncs":                 counter("log_syncs_total"),
	"log_last_sync_usec":        gauge("log_last_sync_seconds").in(micros),
	"log_slowest_sync_usec":     gauge("log_slowest_sync_seconds").in(micros),
	"store_bytes_on_disk":       gauge("store_bytes"),
	"store_compaction_debt":     gauge("store_compaction_debt_bytes"),
	"backup_last_ok_age":        gauge("backup_last_ok_age_seconds"),
	"backup_log_behind_seconds": gauge("backup_log_behind_seconds"),
	"backup_late":               gauge("backup_late"),
	"standby_age_seconds":       gauge("standby_age_seconds"),
	"standby_late_seconds":      gauge("standby_late_seconds"),

	"key_accesses":             counter("key_accesses_total"),
	"cold_key_reads":           counter("cold_key_reads_total"),
	"cold_reads":               counter("cold_reads_total"),
	"cold_read_usec":           counter("cold_read_seconds_total").in(micros),
	"cold_read_p50_usec":       gauge("cold_read_p50_seconds").in(micros),
	"cold_read_p99_usec":       gauge("cold_read_p99_seconds").in(micros),
	"store_live_bytes":         gauge("store_live_bytes"),
	"store_garbage_bytes":      gauge("store_garbage_bytes"),
	"store_checkpointed_bytes": counter("store_checkpointed_bytes_total"),
	"store_written_bytes":      counter("store_written_bytes_total"),

	"cache_building":       gauge("cache_building"),
	"cache_leases_given":   counter("cache_leases_given_total"),
	"cache_fetches_waited": counter("cache_fetches_waited_total"),
	"cache_fills_refused":  counter("cache_fills_refused_total"),
}

// ofCluster are INFO's fields that all nodes of a cluster have alike. Their gauges have the label cluster, so that an alert is raised once.
var ofCluster = map[string]string{
	"document_bytes":    "larder_cluster_document_bytes",
	"replica_imbalance": "larder_cluster_replica_imbalance",
	"slot_imbalance":    "larder_cluster_slot_imbalance",
}
