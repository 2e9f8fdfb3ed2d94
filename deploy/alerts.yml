# Prometheus alerting rules. List this file under rule_files. Each summary names the first thing to check.
# If the targets have their own label "cluster", Prometheus renames Larder's to "exported_cluster". Aggregations keep both, and "namespace".
groups:
  - name: larder
    rules:
      # Works with any job name: it also matches instances that exported Larder's metrics within the last day.
      - alert: LarderIsDown
        expr: up{job="larder"} == 0 or (up == 0 and on (job, instance) count_over_time(larder_info[1d]))
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is unreachable. Check its log."}
      # The leader may run in another namespace, or in another Kubernetes cluster.
      - alert: LarderShardHasNoLeader
        expr: >-
          sum by (namespace, cluster, exported_cluster, shard) (larder_shard_leader) == 0
          unless on (cluster, exported_cluster, shard) larder_shard_leader == 1
          unless on (exported_cluster, shard) larder_shard_leader{exported_cluster!=""} == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Shard {{ $labels.shard }} has no leader: a majority of its replicas is unreachable. Run larder cluster status."}
      # A rolling restart raises the term by one or two per node.
      - alert: LarderElectionsAreFrequent
        expr: delta(larder_raft_term[10m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The Raft term on {{ $labels.instance }} has risen by more than 10 in ten minutes. Check for throttled CPUs, packet loss and slow disks."}
      - alert: LarderReplicaIsAway
        expr: max by (namespace, cluster, exported_cluster, shard) (larder_shard_silent_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} of the replicas of shard {{ $labels.shard }} are unresponsive. Another failure may stop its writes. Run larder cluster status."}
      # A node whose replicas have been replaced may still run, and have clients that it cannot serve.
      - alert: LarderNodeIsUnreachable
        expr: max by (namespace, cluster, exported_cluster) (larder_failed_nodes) > 0 unless max by (namespace, cluster, exported_cluster) (larder_shard_silent_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The cluster cannot reach {{ $value }} of its nodes, so their clients may fail. Run larder cluster status, and repair or remove them."}
      - alert: LarderLinkIsBad
        expr: larder_bad_links > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} links of {{ $labels.instance }} to other nodes are down, lose packets or are congested. larder cluster status names them."}
      - alert: LarderReplicaIsStuck
        expr: larder_stuck_replicas > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} followers of {{ $labels.instance }} acknowledge no entries. Writes stop if a majority does not. Run larder cluster status."}
      # Lower the threshold to what your applications need. Across regions, it may have to be higher. Bulk loads are delayed on purpose.
      - alert: LarderRequestsAreSlow
        expr: histogram_quantile(0.99, rate(larder_response_seconds_bucket{kind!="bulk"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "One in a hundred {{ $labels.kind }} requests on {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more. LATENCY DOCTOR on that node names the cause."}
      - alert: LarderLacksCPU
        expr: larder_cpu_starved == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} often waits for a CPU, so requests and failovers are slow. Check its CPU limit and the machine's load."}
      - alert: LarderReadReplicaIsMissing
        expr: min by (namespace, cluster, exported_cluster, shard) (larder_shard_read_replicas) < max by (namespace, cluster, exported_cluster, shard) (larder_shard_read_replicas_wanted)
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Shard {{ $labels.shard }} has {{ $value }} read replicas, fewer than read-replicas specifies: nodes are unresponsive, or there are too few. Run larder cluster status."}
      - alert: LarderReadReplicaIsBehind
        expr: max by (namespace, cluster, exported_cluster, shard) (larder_shard_read_replica_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A read replica of shard {{ $labels.shard }} is {{ $value }} log entries behind, so its reads are slow, or stale if the configuration allows that. The Cluster view of the console shows its node."}
      - alert: LarderDatabaseIsFull
        expr: max by (namespace, cluster, exported_cluster, db) (larder_db_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.db }} has reached its MAXBYTES and refuses writes. Delete keys, or raise the limit with DB.CONFIG."}
      - alert: LarderRefusesRequestsAcrossShards
        expr: increase(larder_placement_refusals_total[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} refuses requests because a database was moved or spread. Cache libraries may hide that and serve old values. larder cluster status names the commands."}
      - alert: LarderScriptBlocksWrites
        expr: larder_busy_script_seconds > 30
        labels: {severity: critical}
        annotations: {summary: "A script on {{ $labels.instance }} has blocked its shard for {{ $value | humanizeDuration }}. INFO stats names it. To stop it and undo its writes, send SCRIPT KILL or FUNCTION KILL to the shard's leader."}
      - alert: LarderReplicaHasNoRoom
        expr: max by (namespace, cluster, exported_cluster) (larder_cluster_unplaced_replicas) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $value }} shards lack a replica because no node has room for it. Add nodes. larder cluster status names the missing space."}
      - alert: LarderNeedsAnotherNode
        expr: max by (namespace, cluster, exported_cluster) (larder_cluster_needs_node) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "A node is nearly full, and auto-balance has found no room on the others. Add a node. larder cluster status names the full ones."}
      - alert: LarderReplicasAreUneven
        expr: max by (namespace, cluster, exported_cluster) (larder_cluster_replica_imbalance) > 1.5
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "A node has {{ $value }} times its share of replicas. Run larder cluster rebalance, or add nodes to the smallest zone."}
      - alert: LarderSlotsAreUneven
        expr: max by (namespace, cluster, exported_cluster) (larder_cluster_slot_imbalance) > 1.5 unless max by (namespace, cluster, exported_cluster) (larder_cluster_replica_imbalance) > 1.5
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "A node has {{ $value }} times its share of slots, because the shards differ in size. Run larder cluster reshard with the current number of shards."}
      - alert: LarderDocumentIsLarge
        expr: max by (namespace, cluster, exported_cluster) (larder_cluster_document_bytes) > 6 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The cluster metadata is {{ $value }} bytes. At 8 MiB, changes that enlarge it are rejected. Delete unused ACL users or rules."}
      - alert: LarderDiskIsFull
        expr: larder_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} is out of disk space, and rejects writes that add data. Free up space, or raise maxdisk if it is set."}
      - alert: LarderRefusesWrites
        expr: larder_writes_refused == 1 unless ignoring (cause) larder_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} rejects writes that add data, with the cause {{ $labels.cause }}. See docs/failures.md#writes-are-refused."}
      - alert: LarderDiskIsNearlyFull
        expr: larder_disk_left_bytes / (larder_disk_size_bytes > 0) < 0.1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has less than 10% of its disk or of maxdisk left. Writes are rejected once it is full."}
      - alert: LarderDiskIsSlow
        expr: larder_disk_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The disk of {{ $labels.instance }} is much slower than those of the other voters. Check the volume and its limits."}
      - alert: LarderDiskIsStalled
        expr: larder_disk_stalled == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The disk of {{ $labels.instance }} does not complete reads or writes. Check the volume, or replace the node."}
      - alert: LarderWritesAreHeld
        expr: larder_writes_held == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Writes on {{ $labels.instance }} are stalled, waiting for memory, disk space, a checkpoint or search indexes."}
      # The rate of the total delay is the mean length of the queue.
      - alert: LarderHandshakesAreDelayed
        expr: rate(larder_handshake_delay_seconds_total[5m]) > 1 and rate(larder_handshake_delay_seconds_total[5m]) > 0.25 * rate(larder_handshakes_total[5m])
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "New TLS connections to {{ $labels.instance }} wait for CPU time. Add CPUs, or make clients keep their connections."}
      - alert: LarderHandshakesFail
        expr: rate(larder_handshakes_refused_total[5m]) + rate(larder_handshakes_abandoned_total[5m]) > 1
        for: 10m
        labels: {severity: critical}
        annotations: {summary: "TLS connections to {{ $labels.instance }} time out while they wait for CPU time. Add CPUs, or make clients keep their connections."}
      - alert: LarderReplicaIsDamaged
        expr: larder_damaged_replicas > 0 or increase(larder_damage_found_total[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has found damaged files. Check its disk. If the alert lasts, the repair cannot complete: see larder cluster status."}
      - alert: LarderCheckpointFailed
        expr: redis_rdb_last_bgsave_status == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The last checkpoint on {{ $labels.instance }} failed. Its write-ahead log keeps growing, and a restart will take longer."}
      - alert: LarderReplicasDiffer
        expr: larder_scrub_mismatches > 0
        labels: {severity: critical}
        annotations: {summary: "Replicas of a shard on {{ $labels.instance }} hold different data. Check larder cluster status, and see docs/failures.md#scrubbing."}
      - alert: LarderScrubFoundDamage
        expr: larder_scrub_damaged_files > 0
        labels: {severity: warning}
        annotations: {summary: "The last scrub found damaged files on {{ $labels.instance }}. Check its disk, and larder cluster status."}
      - alert: LarderScrubSkippedFiles
        expr: larder_scrub_unverified_files > 0
        labels: {severity: warning}
        annotations: {summary: "The last scrub could not verify some files on {{ $labels.instance }}. larder cluster status shows the error."}
      - alert: LarderScrubIsLate
        expr: larder_scrub_late == 1
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has not verified its files for three times scrub-interval. Check larder cluster status."}
      - alert: LarderUpgradeIsPending
        expr: max by (namespace, cluster, exported_cluster) (larder_cluster_upgrade_pending) == 1
        for: 3d
        labels: {severity: warning}
        annotations: {summary: "An upgrade has not been finalized for three days, so some features are unavailable. larder cluster status shows the cause."}
      - alert: LarderBackupIsOld
        expr: larder_backup_late == 1
        labels: {severity: warning}
        annotations: {summary: "There is no complete backup newer than 1.25 times backup-interval. Check backup_last_error in INFO persistence."}
      - alert: LarderBackupFails
        expr: larder_backup_failed == 1
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Backups have been failing for 30 minutes. Check backup_last_error in INFO persistence."}
      - alert: LarderLogIsNotArchived
        expr: larder_backup_log_behind_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is not archiving its log to backup-to: a restore would lose the last {{ $value }} seconds of writes. Check backup_log_last_error in INFO persistence."}
      - alert: LarderStandbyIsLate
        expr: larder_standby_late_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby cluster of {{ $labels.instance }} lags its source by {{ $value }} seconds more than follow-delay. Check standby_last_error in INFO persistence."}
      - alert: LarderFeedLags
        expr: max by (namespace, cluster, exported_cluster, db, feed) (larder_feed_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A consumer group of the feed {{ $labels.feed }} is {{ $value }} seconds behind. Check its consumers, or remove an abandoned group with XGROUP DESTROY."}
      - alert: LarderFeedIsFull
        expr: max by (namespace, cluster, exported_cluster, db, feed) (larder_feed_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The feed {{ $labels.feed }} has reached its limit, and rejects writes until its consumers catch up."}
      - alert: LarderInvalidationLags
        expr: max by (namespace, cluster, slot) (larder_invalidate_lag_seconds) > 30
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "larder invalidate is {{ $value }} seconds behind PostgreSQL on the slot {{ $labels.slot }}, so cached values may be stale. Check its log."}
      - alert: LarderInvalidationHasStopped
        expr: max by (namespace, cluster, slot) (max_over_time(larder_invalidate_active[1d])) == 1 unless max by (namespace, cluster, slot) (larder_invalidate_active) == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "No larder invalidate follows the slot {{ $labels.slot }}: cached values become stale, and PostgreSQL retains WAL. Check its log."}
      - alert: LarderInvalidationIsDegraded
        expr: max by (namespace, cluster, slot, rule, remedy) (larder_invalidate_degraded) == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "larder invalidate cannot delete single keys for the rule {{ $labels.rule }}, and purges all of its keys instead. Remedy: {{ $labels.remedy }}"}
      - alert: LarderInvalidationRetainsWAL
        expr: max by (namespace, cluster, slot) (larder_invalidate_retained_wal_bytes) > 10e9
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "PostgreSQL retains over 10 GB of WAL for the slot {{ $labels.slot }}. Check for long transactions, and the log of larder invalidate."}
      - alert: LarderCertificateEnds
        expr: larder_tls_certificate_expires_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: critical}
        annotations: {summary: "The TLS certificate of {{ $labels.instance }} expires within a week. Replace its files; new connections use them within seconds."}
      - alert: LarderShardClockIsOff
        expr: abs(larder_shard_clock_offset_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The clock of a shard on {{ $labels.instance }} differs from the wall clock. Correct the machine's clock or, if that is right, run larder cluster reset-clock."}
      - alert: LarderNodeClockIsOff
        expr: larder_node_clock_disagrees == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The clock of {{ $labels.instance }} differs from those of other nodes. Check its time service."}
      - alert: LarderCertificateIsUnusable
        expr: larder_tls_files_unusable == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "The TLS files of {{ $labels.instance }} are unusable. It keeps any previous certificate, but only until a restart. Check tls_files_error in INFO."}
      - alert: LarderACLFileIsUnusable
        expr: larder_aclfile_unusable == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot apply its aclfile, so revoked passwords may still work. Check its log."}
      # Kubernetes takes minutes to update the file on all nodes.
      - alert: LarderACLFileDiffers
        expr: larder_aclfile_differs == 1 unless larder_aclfile_unusable == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The cluster's users differ from the aclfile of {{ $labels.instance }}. Its log names them. Update the file, or run ACL LOAD there."}
      - alert: LarderTokenKeysAreStale
        expr: larder_jwt_keys_age_seconds > 900
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} cannot load jwt-keys, so it rejects tokens that are signed with a new key. Check jwt_keys_error in INFO."}
      - alert: LarderServesStaleValues
        expr: sum by (namespace, cluster, exported_cluster) (rate(larder_cache_fetch_total{state="stale"}[10m])) > 0.05 * sum by (namespace, cluster, exported_cluster) (rate(larder_cache_fetch_total[10m]))
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "More than 5% of CACHE.FETCH replies are stale. The application that refreshes the values may be down."}
