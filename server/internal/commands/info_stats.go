package commands

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/engine/rights"
	"github.com/larder-db/larder/server/internal/observe/stats"
	"github.com/larder-db/larder/server/internal/platform/process"
	"github.com/larder-db/larder/server/node"
)

func infoStats(f *infoSnapshot, b *infoText) {
	srv, net, recent := f.host, &f.loops().Traffic, &f.loops().PerSecond
	failures, _ := srv.Errors.Counts()
	b.int("total_connections_received", f.process.Accepted.Load())
	b.int("total_commands_processed", int64(f.loops().Calls))
	b.rounded("instantaneous_ops_per_sec", recent[stats.RatedCalls])
	b.int("total_net_input_bytes", int64(net.In)+f.peers.In) // includes replication traffic, as in Redis
	b.int("total_net_output_bytes", int64(net.Out)+f.peers.Out)
	b.int("total_net_repl_input_bytes", f.peers.In)
	b.int("total_net_repl_output_bytes", f.peers.Out)
	b.float("instantaneous_input_kbps", (recent[stats.RatedIn]+recent[stats.RatedPeersIn])/1024)
	b.float("instantaneous_output_kbps", (recent[stats.RatedOut]+recent[stats.RatedPeersOut])/1024)
	b.float("instantaneous_input_repl_kbps", recent[stats.RatedPeersIn]/1024)
	b.float("instantaneous_output_repl_kbps", recent[stats.RatedPeersOut]/1024)
	b.int("rejected_connections", f.process.Refused.Load())
	infoHandshakes(f, b)
	b.int("sync_full", f.peers.Snapshots)
	b.int("sync_partial_ok", 0)
	b.int("sync_partial_err", 0)
	infoExpiryAndEviction(f, b)
	b.int("keyspace_hits", int64(f.loops().Hits))
	b.int("keyspace_misses", int64(f.loops().Misses))
	b.int("larder_lease_reads", int64(f.loops().LeaseReads))
	b.int("larder_reads_lease", int64(f.loops().Reads.Leased))
	b.int("larder_reads_index", int64(f.loops().Reads.Indexed))
	b.int("larder_reads_forwarded", int64(f.loops().Reads.Forwarded))
	b.int("pubsub_channels", int64(f.loops().Clients.Channels))
	b.int("pubsub_patterns", int64(f.loops().Clients.Patterns))
	b.int("pubsubshard_channels", int64(f.loops().Clients.ShardChannels))
	b.int("latest_fork_usec", 0) // Larder never forks
	b.int("total_forks", 0)
	b.int("migrate_cached_sockets", 0)
	b.int("slave_expires_tracked_keys", 0)
	b.int("active_defrag_hits", 0)
	b.int("active_defrag_misses", 0)
	b.int("active_defrag_key_hits", 0)
	b.int("active_defrag_key_misses", 0)
	b.int("total_active_defrag_time", 0)
	b.int("current_active_defrag_time", 0)
	_, keys, items, prefixes := f.host.Tracking.Figures()
	b.int("tracking_total_keys", keys)
	b.int("tracking_total_items", items)
	b.int("tracking_total_prefixes", prefixes)
	b.int("unexpected_error_replies", 0)
	b.int("total_error_replies", int64(failures))
	recovered, resent, unknown := srv.SettledCalls()
	b.int("larder_forwarded_calls", int64(f.loops().Forwarded))
	b.int("larder_recovered_calls", recovered)
	b.int("larder_resent_calls", resent)
	b.int("larder_unknown_outcomes", unknown)
	b.int("larder_kept_reply_bytes", srv.Node.Ledgers().KeptBytes())
	b.int("dump_payload_sanitizations", int64(f.loops().Restores)) // every payload is sanitized
	b.int("total_reads_processed", int64(net.Reads))
	b.int("total_writes_processed", int64(net.Writes))
	b.int("io_threaded_reads_processed", int64(f.loops().OtherReads)) // by all loops except the first
	b.int("io_threaded_writes_processed", int64(f.loops().OtherWrites))
	b.int("client_query_buffer_limit_disconnections", srv.QueryLimitDisconnects.Load())
	b.int("client_output_buffer_limit_disconnections", srv.OutputLimitDisconnects.Load())
	b.int("reply_buffer_shrinks", 0) // reply buffers have a fixed size
	b.int("reply_buffer_expands", 0)
	infoLoops(f, b)
	b.int("acl_access_denied_auth", srv.Accounts.Denied[rights.DeniedLogin].Load())
	b.int("acl_access_denied_cmd", srv.Accounts.Denied[rights.DeniedCommand].Load())
	b.int("acl_access_denied_key", srv.Accounts.Denied[rights.DeniedKey].Load())
	b.int("acl_access_denied_channel", srv.Accounts.Denied[rights.DeniedChannel].Load())
	b.int("acl_access_denied_tls_cert", srv.Accounts.DeniedCertificate.Load())
	b.int("acl_access_denied_db", srv.Accounts.DeniedDatabase.Load())
}

// infoHandshakes writes the statistics of the clients' TLS handshakes.
func infoHandshakes(f *infoSnapshot, b *infoText) {
	h := f.host.Net.Handshakes()
	b.int("larder_handshakes", h.Completed)
	b.int("larder_handshakes_waiting", int64(h.Waiting))
	b.int("larder_handshake_delay_usec", h.Delay.Microseconds())
	b.int("larder_handshakes_refused", h.Refused)
	b.int("larder_handshakes_abandoned", h.Abandoned)
}

// infoExpiryAndEviction writes the counters for expired and evicted keys, and for evicted clients, replies and scripts.
func infoExpiryAndEviction(f *infoSnapshot, b *infoText) {
	n, keys := f.host.Node, &f.memory().Keys
	total, current := n.ExceededTime()
	fields := int64(0)
	f.eachCountedShard(func(sh *node.Shard) { fields += sh.Engine.Keys().ExpiredFieldCount(false) })
	b.int("expired_subkeys", fields)
	b.int("expired_keys", n.Expired.Load())
	backlog, timed := n.ExpiryBacklog(), int64(0)
	for _, count := range &keys.Timed {
		timed += count
	}
	b.float("expired_stale_perc", 100*min(max(ratio(keys.Stale, keys.Looked), ratio(backlog.Keys, timed)), 1))
	b.int("larder_expiry_backlog_keys", backlog.Keys)
	b.int("larder_expiry_lag_ms", backlog.Lag.Milliseconds())
	b.int("expired_time_cap_reached_count", n.Expiry.Capped.Load())
	b.int("expire_cycle_cpu_milliseconds", time.Duration(n.Expiry.Spent.Load()).Milliseconds())
	b.int("evicted_keys", n.Evicted.Load())
	b.int("evicted_clients", f.host.Evicted.Load())
	b.int("larder_spilled_reply_bytes", f.host.Spool.OnDisk())
	b.int("larder_placement_refusals", f.host.PlacementRefusals())
	b.int("larder_lost_replies", f.host.LostReplies.Load())
	b.int("larder_redelivered_elements", n.Redelivered().Load())
	b.int("larder_doubtful_pops", n.DoubtfulPops().Load())
	b.int("larder_reset_pops", n.Outbox().ResetPops.Load())
	b.int("larder_unconfirmed_pops", n.UnconfirmedPops())
	b.int("larder_unfinished_scripts", unfinishedScripts(n))
	infoBusyScript(n, b)
	b.int("evicted_scripts", f.host.Scripts.Evicted.Load())
	b.int("total_eviction_exceeded_time", total.Milliseconds())
	b.int("current_eviction_exceeded_time", current.Milliseconds())
	infoWriteDelays(n, b)
}

// infoWriteDelays writes the counters of delayed writes, and the current write pressure.
func infoWriteDelays(n *node.Node, b *infoText) {
	pressure := n.WritePressure()
	b.int("larder_delayed_writes", n.WriteDelays.Commands.Load())
	b.int("larder_write_delay_usec", time.Duration(n.WriteDelays.Time.Load()).Microseconds())
	b.float("larder_write_pressure", pressure.Level)
	b.text("larder_write_pressure_cause", cmp.Or(pressure.Cause, "none"))
}

// infoLoops writes the event loop statistics, summed over all loops. Writes are applied outside the loops, so the
// command time may exceed the loops' busy time.
func infoLoops(f *infoSnapshot, b *infoText) {
	turns, busy := f.loops().PerSecond[stats.RatedTurns], f.loops().PerSecond[stats.RatedBusy]
	b.int("eventloop_cycles", int64(f.loops().Traffic.Turns))
	b.int("eventloop_duration_sum", f.loops().Traffic.Busy.Microseconds())
	b.int("eventloop_duration_cmd_sum", f.loops().Spent.Microseconds())
	b.rounded("instantaneous_eventloop_cycles_per_sec", turns)
	b.rounded("instantaneous_eventloop_duration_usec", busy/1000/max(turns, 1))
	locked := time.Duration(0)
	for i := range f.shards() {
		locked += f.shards()[i].ExclusiveTime
	}
	b.int("larder_exclusive_lock_usec", locked.Microseconds())
}

// infoCommandStats writes the Commandstats section. See stats.CommandStat for how commands are timed.
func infoCommandStats(f *infoSnapshot, b *infoText) {
	commands := f.commands()
	for id := range commands {
		c := &commands[id]
		if *c == (stats.CommandStat{}) {
			continue
		}
		fmt.Fprintf(b, "cmdstat_%s:calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d\r\n",
			sanitizeFieldName(f.host.Table.Names[id]), c.Calls, c.Spent.Microseconds(), usecPerCall(c), c.Rejected, c.Failed)
	}
}

// usecPerCall returns the average duration of a call in microseconds.
func usecPerCall(c *stats.CommandStat) float64 {
	if c.Calls == 0 {
		return 0
	}
	return float64(c.Spent) / 1000 / float64(c.Calls)
}

func infoErrorStats(f *infoSnapshot, b *infoText) {
	_, counts := f.host.Errors.Counts()
	for _, code := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(b, "errorstat_%s:count=%d\r\n", sanitizeFieldName(code), counts[code])
	}
}

// infoLatencyStats writes the configured latency percentiles of each command.
func infoLatencyStats(f *infoSnapshot, b *infoText) {
	if !f.config.LatencyTracking {
		return
	}
	commands := f.commands()
	for id := range commands {
		c := &commands[id]
		if c.Timed() == 0 {
			continue
		}
		var list []string
		for _, percent := range f.config.LatencyPercentiles {
			p, err := strconv.ParseFloat(percent, 64)
			if err != nil { // cannot happen: the configuration validates the value
				continue
			}
			took := float64(c.Percentile(p)) / float64(time.Microsecond)
			list = append(list, fmt.Sprintf("p%s=%.3f", strconv.FormatFloat(p, 'f', -1, 64), took))
		}
		b.text("latency_percentiles_usec_"+sanitizeFieldName(f.host.Table.Names[id]), strings.Join(list, ","))
	}
}

// unfinishedScripts returns the number of scripts that a limit has stopped after a write, in all replicas of the node.
func unfinishedScripts(n *node.Node) (count int64) {
	n.Each(func(sh *node.Shard) { count += sh.Engine.Keys().LongScripts().Unfinished.Load() })
	return count
}

// infoBusyScript writes the script that has kept one of the node's replicas busy for the longest time.
func infoBusyScript(n *node.Node, b *infoText) {
	name, longest := "", time.Duration(0)
	n.Each(func(sh *node.Shard) {
		if script := sh.BusyScript(); script != nil && process.Uptime()-script.Since > longest {
			name, longest = script.Name, process.Uptime()-script.Since
		}
	})
	b.text("larder_busy_script", name)
	b.int("larder_busy_script_seconds", int64(longest/time.Second))
}
