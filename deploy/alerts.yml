# Alerts for Prometheus: name this file under rule_files. Each says what to look at first.
groups:
  - name: larder
    rules:
      # The job may have any name: an instance whose metrics were Larder's within the last day counts.
      - alert: LarderIsDown
        expr: up{job="larder"} == 0 or (up == 0 and on (job, instance) count_over_time(larder_info[1d]))
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer. See its log."}
      - alert: LarderShardHasNoLeader
        expr: sum by (cluster, shard) (larder_shard_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Shard {{ $labels.shard }} has no leader: a majority of its replicas is away. See larder cluster status."}
      - alert: LarderReplicaIsAway
        expr: max by (cluster, shard) (larder_shard_silent_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} of the replicas of shard {{ $labels.shard }} do not answer. The next loss may stop its writes. See larder cluster status."}
      - alert: LarderReadReplicaIsMissing
        expr: min by (cluster, shard) (larder_shard_read_replicas) < max by (cluster, shard) (larder_shard_read_replicas_wanted)
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Shard {{ $labels.shard }} has {{ $value }} replicas for reads, fewer than read-replicas: nodes do not answer, or there are too few. See larder cluster status."}
      - alert: LarderReadReplicaIsBehind
        expr: max by (cluster, shard) (larder_shard_read_replica_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A replica for reads of shard {{ $labels.shard }} lacks {{ $value }} entries of the log, and returns old values. The console's view Cluster names its node."}
      - alert: LarderReplicasAreUneven
        expr: max by (cluster) (larder_cluster_replica_imbalance) > 1.5
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "A node has {{ $value }} times its share of replicas. Run larder cluster rebalance, or add nodes to the zone that has fewest."}
      - alert: LarderSlotsAreUneven
        expr: max by (cluster) (larder_cluster_slot_imbalance) > 1.5 unless max by (cluster) (larder_cluster_replica_imbalance) > 1.5
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "A node has {{ $value }} times its share of slots, because the shards differ in size. Move slots to the smaller shards. See larder cluster status."}
      - alert: LarderDocumentIsLarge
        expr: max by (cluster) (larder_cluster_document_bytes) > 6 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The cluster's document has {{ $value }} bytes. At 8 MiB, changes that make it grow are refused. Delete users or rules that are not needed."}
      - alert: LarderDiskIsFull
        expr: larder_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has no room on its disk: writes that add data are refused."}
      - alert: LarderDiskIsNearlyFull
        expr: larder_disk_left_bytes / (larder_disk_size_bytes > 0) < 0.1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Less than a tenth of the disk of {{ $labels.instance }} is free, or of its maxdisk. Writes are refused once it is full."}
      - alert: LarderWritesAreHeld
        expr: larder_writes_held == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Writes at {{ $labels.instance }} wait for room, in memory or on the disk."}
      - alert: LarderCheckpointFailed
        expr: redis_rdb_last_bgsave_status == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The last checkpoint of {{ $labels.instance }} failed. Its log grows, and a restart takes longer."}
      - alert: LarderBackupIsOld
        expr: larder_backup_late == 1
        labels: {severity: warning}
        annotations: {summary: "The last whole backup is older than 1.25 times backup-interval, or there is none. INFO persistence says why."}
      - alert: LarderBackupFails
        expr: larder_backup_failed == 1
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "No attempt at a backup has succeeded for half an hour. INFO persistence says why."}
      - alert: LarderLogIsNotArchived
        expr: larder_backup_log_behind_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The log of {{ $labels.instance }} does not reach backup-to: a restore would lack the writes of the last {{ $value }} seconds. INFO persistence says why."}
      - alert: LarderStandbyIsLate
        expr: larder_standby_late_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The standby cluster of {{ $labels.instance }} does not follow its source: it is {{ $value }} seconds further behind than follow-delay. INFO persistence says why."}
      - alert: LarderCertificateEnds
        expr: larder_tls_certificate_expires_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: critical}
        annotations: {summary: "The TLS certificate of {{ $labels.instance }} ends within a week. Renew its files; new connections use them within seconds."}
      - alert: LarderServesStaleValues
        expr: sum by (cluster) (rate(larder_cache_fetch_total{state="stale"}[10m])) > 0.05 * sum by (cluster) (rate(larder_cache_fetch_total[10m]))
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "More than 5 % of CACHE.FETCH's answers are stale: what builds the values may be away."}
