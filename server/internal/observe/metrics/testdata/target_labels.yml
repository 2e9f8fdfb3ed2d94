rule_files: [../../../../../deploy/alerts.yml]
tests:
  - name: a healthy cluster does not hide another
    interval: 1m
    input_series:
      - {series: 'larder_shard_leader{instance="1",namespace="shop",cluster="eu",exported_cluster="a",shard="1"}', values: 1x5}
      - {series: 'larder_shard_leader{instance="2",namespace="shop",cluster="eu",exported_cluster="b",shard="1"}', values: 0x5}
      - {series: 'larder_shard_leader{instance="3",cluster="c",shard="1"}', values: 1x5}
      - {series: 'larder_shard_leader{instance="4",cluster="d",shard="1"}', values: 0x5}
      - {series: 'larder_invalidate_active{instance="5",namespace="shop",slot="larder"}', values: 1x5}
      - {series: 'larder_invalidate_active{instance="6",namespace="blog",slot="larder"}', values: 1 0x4}
    promql_expr_test:
      - expr: count by (alertname, namespace, cluster, exported_cluster) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="LarderShardHasNoLeader",namespace="shop",cluster="eu",exported_cluster="b"}', value: 1}
          - {labels: '{alertname="LarderShardHasNoLeader",cluster="d"}', value: 1}
          - {labels: '{alertname="LarderInvalidationHasStopped",namespace="blog"}', value: 1}
  - name: the nodes of a cluster have different target labels
    interval: 1m
    input_series:
      - {series: 'larder_shard_leader{instance="1",cluster="eu",exported_cluster="a",shard="1"}', values: 1x5}
      - {series: 'larder_shard_leader{instance="2",cluster="us",exported_cluster="a",shard="1"}', values: 0x5}
      - {series: 'larder_shard_leader{instance="3",namespace="old",cluster="b",shard="1"}', values: 1x5}
      - {series: 'larder_shard_leader{instance="4",namespace="new",cluster="b",shard="1"}', values: 0x5}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 5m, exp_samples: []}
