# Cases for the alerts: promtool test rules fanfold.rules.test.yml
rule_files:
  - fanfold.rules.yml

evaluation_interval: 1m

tests:
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x60"}
      - {series: 'fanfold_partitions_without_leader{job="fanfold", instance="a"}', values: "0 3 0x58"} # an election
      - {series: 'fanfold_push_endpoint_down_seconds{job="fanfold", instance="a", topic="t", group="t"}', values: "0 60 120 0x57"} # a deploy
      - {series: 'fanfold_partitions_under_replicated{job="fanfold", instance="a"}', values: "0x20 5x10 0x30"} # a restart
      - {series: 'fanfold_cluster_risks{job="fanfold", instance="a", kind="few_nodes"}', values: "5x60"}
      - {series: 'fanfold_cluster_risks{job="fanfold", instance="a", kind="few_replicas"}', values: "0x20 50x5 0x35"} # internal topics grow
      - {series: 'fanfold_partitions_offline{job="fanfold", instance="a"}', values: "0x60"}
      - {series: 'fanfold_log_corruptions_total{job="fanfold", instance="a"}', values: "1x60"}
      - {series: 'fanfold_mirror_behind_seconds{job="fanfold", instance="a", topic="t"}', values: "4x60"}
      - {series: 'fanfold_mirror_lost_records_total{job="fanfold", instance="a", topic="t"}', values: "7x60"}
      - {series: 'fanfold_log_sync_seconds_bucket{job="fanfold", instance="a", le="0.5"}', values: "0+100x60"}
      - {series: 'fanfold_log_sync_seconds_bucket{job="fanfold", instance="a", le="+Inf"}', values: "0+100x60"}
      - {series: 'fanfold_consumergroup_lag_seconds{job="fanfold", instance="a", consumergroup="g", topic="t", partition="0"}', values: "60x60"}
      - {series: 'kafka_consumergroup_current_offset_sum{job="fanfold", instance="a", consumergroup="g", topic="t"}', values: "60x60"}
      - {series: 'kafka_consumergroup_lag_sum{job="fanfold", instance="a", consumergroup="g", topic="t"}', values: "60x60"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="g", type="share", state="ok"}', values: "1x60"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="new", type="share", state="growing"}', values: "1x5 _x55"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="old", type="classic", state="nobody"}', values: "1x60"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 2m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 60m, exp_samples: []}

  - name: one group keeps up with old events, and another is stuck
    interval: 1m
    input_series:
      - {series: 'fanfold_consumergroup_lag_seconds{job="fanfold", instance="a", consumergroup="g", topic="t", partition="0"}', values: "7200x60"}
      - {series: 'kafka_consumergroup_current_offset{job="fanfold", instance="a", consumergroup="g", topic="t", partition="0"}', values: "0+60x60"}
      - {series: 'kafka_consumergroup_lag{job="fanfold", instance="a", consumergroup="g", topic="t", partition="0"}', values: "3x60"}
      - {series: 'fanfold_consumergroup_lag_seconds{job="fanfold", instance="a", consumergroup="h", topic="t", partition="0"}', values: "7200x60"}
      - {series: 'kafka_consumergroup_current_offset{job="fanfold", instance="a", consumergroup="h", topic="t", partition="0"}', values: "5x60"}
      - {series: 'kafka_consumergroup_lag{job="fanfold", instance="a", consumergroup="h", topic="t", partition="0"}', values: "3x60"}
    promql_expr_test:
      - expr: 'count by (consumergroup) (ALERTS{alertstate="firing", alertname="FanfoldGroupBehind"})'
        eval_time: 30m
        exp_samples: [{labels: '{consumergroup="h"}', value: 1}]

  - name: the store fails, for a moment and for long
    interval: 1m
    input_series:
      - {series: 'fanfold_tiered_failing{job="fanfold", instance="a"}', values: "0 1x3 0x5 1x50"}
      - {series: 'fanfold_tiered_backlog_seconds{job="fanfold", instance="a"}', values: "0+60x4 0x5 0+60x50"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing", alertname=~"FanfoldTiered.*"})', eval_time: 4m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing", alertname=~"FanfoldTiered.*"})', eval_time: 50m, exp_samples: [{labels: '{}', value: 2}]}

  - name: the job has another name
    interval: 1m
    input_series:
      - {series: 'up{job="brokers", instance="a"}', values: "0x15"}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{alertname="FanfoldNotMonitored", job="fanfold"}', value: 1}]

  - name: clients are refused, for a moment and for long
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x40"}
      - {series: 'fanfold_share_refused_total{job="fanfold", instance="a", group="g", topic="t"}', values: "0x2 900x17 901+1x20"}
      - {series: 'fanfold_schedules_failing{job="fanfold", instance="a"}', values: "0 1x2 0x16 1x20"}
      - {series: 'fanfold_connections_refused_total{job="fanfold", instance="a"}', values: "0x40"}
      - {series: 'fanfold_gateway_connections_refused_total{job="fanfold", instance="a", listener="AMQP"}', values: "0x2 900x17 901+1x20"}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[20m]))', eval_time: 20m, exp_samples: []}
      - {expr: 'count(ALERTS{alertstate="firing", alertname=~"FanfoldQueueFull|FanfoldScheduleFailing"})', eval_time: 30m, exp_samples: [{labels: '{}', value: 2}]}
    alert_rule_test:
      - alertname: FanfoldConnectionsRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: fanfold, instance: a, listener: AMQP, severity: page}
            exp_annotations:
              summary: a keeps refusing AMQP connections
              description: Its log shows which limit is reached. Look for a client that leaks connections, or raise the limit.

  - name: clocks are wrong
    interval: 1m
    input_series:
      - {series: 'fanfold_clock_skew_seconds{job="fanfold", instance="a"}', values: "-10800x10"}
      - {series: 'fanfold_clock_skew_seconds{job="fanfold", instance="b"}', values: "1x10"}
      - {series: 'fanfold_clock_deletions_postponed{job="fanfold", instance="c"}', values: "1x2 0x7"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="FanfoldDeletionsPostponed"}', value: 1}]
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{alertname="FanfoldClockSkew"}', value: 1}]

  - name: an upgrade is not finalized
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x10140"}
      - {series: 'fanfold_cluster_finalization_pending{job="fanfold", instance="a"}', values: "1x10200"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 6d, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 7d1h
        exp_samples: [{labels: '{alertname="FanfoldUpgradeNotFinalized"}', value: 1}]

  - name: one cluster gets its first backup, and another does not
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x1620"}
      - {series: 'fanfold_backup_age_seconds{job="fanfold", namespace="daily", instance="a"}', values: "-1x1440 0+60x200"}
      - {series: 'fanfold_backup_age_seconds{job="fanfold", namespace="never", instance="b"}', values: "-1x800"} # its pod is replaced
      - {series: 'fanfold_backup_age_seconds{job="fanfold", namespace="never", instance="c"}', values: "_x800 -1x840"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 25h, exp_samples: []}
      - expr: 'count by (alertname, namespace) (ALERTS{alertstate="firing"})'
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="FanfoldNoBackup", namespace="never"}', value: 1}

  - name: a certificate has two weeks and an hour left, and is renewed after two hours
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x130"}
      - {series: 'fanfold_certificate_expiry_seconds{job="fanfold", instance="a", listener="HTTP"}', values: "1213200x120 7776000x20"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 55m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="FanfoldCertificateExpiresSoon"}', value: 1}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 130m, exp_samples: []}

  - name: queues have warnings
    interval: 1m
    input_series:
      - {series: 'fanfold_group_warning{job="fanfold", instance="a", source="dead_jobs", group="g", topic="dying"}', values: "1x10"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="b", source="dead_jobs", group="g", topic="dying"}', values: "1x10"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="a", source="failing", group="g", topic="failing"}', values: "1x10"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="a", source="stuck", group="g", topic="hanging"}', values: "1x10"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="a", source="push", group="g", topic="pushed"}', values: "1x10"}
    promql_expr_test:
      - expr: 'count by (alertname, topic) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="FanfoldNewDeadLetters", topic="dying"}', value: 1}
      - expr: 'count by (alertname, topic) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="FanfoldNewDeadLetters", topic="dying"}', value: 1}
          - {labels: '{alertname="FanfoldJobsFailing", topic="failing"}', value: 1}
          - {labels: '{alertname="FanfoldQueueStuck", topic="hanging"}', value: 1}
          - {labels: '{alertname="FanfoldQueueStuck", topic="pushed"}', value: 1}

  - name: a failing queue's nodes restart
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x30"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="a", source="failing", group="g", topic="failing"}', values: "1x10 stale"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="b", source="failing", group="g", topic="failing"}', values: "_x13 1x5 stale"}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 12m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [{labels: "{}", value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: []}

  - name: dead letters arrive while their queue's leader restarts
    interval: 1m
    input_series:
      - {series: 'fanfold_share_records{job="fanfold", instance="a", state="ready", group="dlq.missed", topic="dlq.missed"}', values: "2x29 3x30"}
      - {series: 'fanfold_share_records{job="fanfold", instance="a", state="ready", group="dlq.warned", topic="dlq.warned"}', values: "2x29 3x30"}
      - {series: 'fanfold_group_warning{job="fanfold", instance="a", source="dead_jobs", group="warned", topic="warned"}', values: "_x30 1 stale"}
      - {series: 'fanfold_share_records{job="fanfold", instance="a", state="ready", group="dlq.moved", topic="dlq.moved"}', values: "5x22 0 0 stale"}
      - {series: 'fanfold_share_records{job="fanfold", instance="b", state="ready", group="dlq.moved", topic="dlq.moved"}', values: "_x26 5x34"}
    promql_expr_test:
      - expr: 'count by (alertname, topic) (ALERTS{alertname="FanfoldDeadLettersGrew", alertstate="firing"})'
        eval_time: 34m
        exp_samples:
          - {labels: '{alertname="FanfoldDeadLettersGrew", topic="dlq.missed"}', value: 1}
      - expr: 'ALERTS{alertname="FanfoldDeadLettersGrew"}'
        eval_time: 45m
        exp_samples: []

  - name: an outage pages until a node serves again
    interval: 1m
    input_series: # node b runs release 0.8
      - {series: 'up{job="fanfold", instance="a"}', values: "1x9 0x9 1x19 stale"}
      - {series: 'up{job="fanfold", instance="b"}', values: "1x9 0x29 stale"}
      - {series: 'fanfold_node_ready{job="fanfold", instance="a"}', values: "0x9 stale _x9 0x9 1x9 stale"}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="FanfoldClusterDown", alertstate="firing", severity="page", job="fanfold"})'
        eval_time: 5m # one node is starting
        exp_samples: []
      - expr: 'count(ALERTS{alertname="FanfoldClusterDown", alertstate="firing", severity="page", job="fanfold"})'
        eval_time: 15m # all are down
        exp_samples: [{labels: "{}", value: 1}]
      - expr: 'count(ALERTS{alertname="FanfoldClusterDown", alertstate="firing", severity="page", job="fanfold"})'
        eval_time: 25m # one is back, and waits for the others
        exp_samples: [{labels: "{}", value: 1}]
      - expr: 'count(ALERTS{alertname="FanfoldClusterDown", alertstate="firing", severity="page", job="fanfold"})'
        eval_time: 35m
        exp_samples: []
      - expr: 'count(ALERTS{alertname="FanfoldClusterDown", alertstate="firing", severity="page", job="fanfold"})'
        eval_time: 45m # the pods are gone
        exp_samples: [{labels: "{}", value: 1}]

  - name: a healthy cluster does not hide the outage of another
    interval: 1m
    input_series:
      - {series: 'fanfold_node_ready{job="fanfold", cluster="production", instance="a"}', values: "0x10"}
      - {series: 'fanfold_partitions_without_leader{job="fanfold", cluster="production", instance="a"}', values: "3x10"}
      - {series: 'fanfold_node_ready{job="fanfold", cluster="standby", instance="b"}', values: "1x10"}
      - {series: 'fanfold_partitions_without_leader{job="fanfold", cluster="standby", instance="b"}', values: "0x10"}
    promql_expr_test:
      - expr: 'count by (alertname, cluster) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="FanfoldClusterDown", cluster="production"}', value: 1}
          - {labels: '{alertname="FanfoldPartitionsWithoutLeader", cluster="production"}', value: 1}

  - name: one service has spare workers, and another has far too many
    interval: 1m
    input_series:
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="spare", type="share", state="idle"}', values: "1x20"}
      - {series: 'fanfold_group_consumers{job="fanfold", instance="a", group="spare", type="share"}', values: "12x20"}
      - {series: 'fanfold_group_consumers_needed{job="fanfold", instance="a", group="spare", type="share"}', values: "1x20"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="many", type="share", state="idle"}', values: "1x20"}
      - {series: 'fanfold_group_consumers{job="fanfold", instance="a", group="many", type="share"}', values: "50x20"}
      - {series: 'fanfold_group_consumers_needed{job="fanfold", instance="a", group="many", type="share"}', values: "1x20"}
    promql_expr_test:
      - expr: 'count by (alertname, group) (ALERTS{alertstate="pending"})'
        eval_time: 15m
        exp_samples: [{labels: '{alertname="FanfoldTooManyConsumers", group="many"}', value: 1}]

  - name: one queue is catching up, and another is falling behind
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="a"}', values: "1x15"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="fast", type="share", state="growing"}', values: "1x20"}
      - {series: 'fanfold_group_arriving_per_second{job="fanfold", instance="a", group="fast", type="share"}', values: "1x20"}
      - {series: 'fanfold_group_processed_per_second{job="fanfold", instance="a", group="fast", type="share"}', values: "5x20"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="slow", type="share", state="growing"}', values: "1x20"}
      - {series: 'fanfold_group_arriving_per_second{job="fanfold", instance="a", group="slow", type="share"}', values: "5x20"}
      - {series: 'fanfold_group_processed_per_second{job="fanfold", instance="a", group="slow", type="share"}', values: "1x20"}
    promql_expr_test:
      - expr: 'count by (alertname, group) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{alertname="FanfoldTooFewConsumers", group="slow"}', value: 1}]

  - name: everything goes wrong
    interval: 1m
    input_series:
      - {series: 'up{job="fanfold", instance="b"}', values: "0x400"}
      - {series: 'up{job="fanfold", instance="c"}', values: "1x400"}
      - {series: 'fanfold_partitions_without_leader{job="fanfold", instance="a"}', values: "3x400"}
      - {series: 'fanfold_partitions_under_replicated{job="fanfold", instance="a"}', values: "5x400"}
      - {series: 'fanfold_findings{job="fanfold", instance="a", source="disk", severity="problem"}', values: "1x400"}
      - {series: 'fanfold_findings{job="fanfold", instance="a", source="mirror", severity="warning"}', values: "1x400"}
      - {series: 'fanfold_cluster_risks{job="fanfold", instance="a", kind="one_rack"}', values: "5x400"}
      - {series: 'fanfold_node_slack_seconds{job="fanfold", instance="a"}', values: "9x400"}
      - {series: 'fanfold_partitions_offline{job="fanfold", instance="a"}', values: "2x400"}
      - {series: 'fanfold_log_corruptions_total{job="fanfold", instance="a"}', values: "0+1x400"}
      - {series: 'fanfold_log_sync_seconds_bucket{job="fanfold", instance="a", le="0.5"}', values: "0+50x400"}
      - {series: 'fanfold_log_sync_seconds_bucket{job="fanfold", instance="a", le="1"}', values: "0+100x400"}
      - {series: 'fanfold_log_sync_seconds_bucket{job="fanfold", instance="a", le="+Inf"}', values: "0+100x400"}
      - {series: 'fanfold_peer_relayed{job="fanfold", instance="a", peer="2"}', values: "1x400"}
      - {series: 'fanfold_compaction_failed_logs{job="fanfold", instance="a"}', values: "1x400"}
      - {series: 'fanfold_node_suspicions_total{job="fanfold", instance="a"}', values: "0+3x400"}
      - {series: 'fanfold_oldest_transaction_seconds{job="fanfold", instance="a"}', values: "0+60x400"}
      - {series: 'fanfold_work_without_right{job="fanfold", instance="a", kind="push"}', values: "1x400"}
      - {series: 'fanfold_push_endpoint_down_seconds{job="fanfold", instance="a", topic="t", group="t"}', values: "0+60x400"}
      - {series: 'process_open_fds{job="fanfold", instance="a"}', values: "900x400"}
      - {series: 'process_max_fds{job="fanfold", instance="a"}', values: "1000x400"}
      - {series: 'fanfold_consumergroup_lag_seconds{job="fanfold", instance="a", consumergroup="g", topic="t", partition="0"}', values: "3600x400"}
      - {series: 'kafka_consumergroup_current_offset_sum{job="fanfold", instance="a", consumergroup="g", topic="t"}', values: "60x400"}
      - {series: 'fanfold_group_partitions_never_committed{job="fanfold", instance="a", group="l", type="classic"}', values: "4x400"}
      - {series: 'fanfold_mirror_behind_seconds{job="fanfold", instance="a", topic="t"}', values: "0+60x400"}
      - {series: 'fanfold_mirror_problems{job="fanfold", instance="a", topic="t"}', values: "1x400"}
      - {series: 'fanfold_mirror_lost_records_total{job="fanfold", instance="a", topic="t"}', values: "0+1x400"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="g", type="share", state="growing"}', values: "1x400"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="h", type="share", state="nobody"}', values: "1x400"}
      - {series: 'fanfold_group_state{job="fanfold", instance="a", group="i", type="share", state="stuck"}', values: "1x400"}
      - {series: 'fanfold_queue_stalled{job="fanfold", instance="a", group="k", topic="t"}', values: "1x400"}
      - {series: 'fanfold_fetch_deleted_records_total{job="fanfold", instance="a"}', values: "0+1x400"}
      - {series: 'fanfold_share_deleted_total{job="fanfold", instance="a", group="k", topic="t"}', values: "0+1x400"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 390m
        exp_samples:
          - {labels: '{alertname="FanfoldNodeDown"}', value: 1}
          - {labels: '{alertname="FanfoldPartitionsWithoutLeader"}', value: 1}
          - {labels: '{alertname="FanfoldReplicasOffline"}', value: 1}
          - {labels: '{alertname="FanfoldPartitionsUnderReplicated"}', value: 1}
          - {labels: '{alertname="FanfoldClusterAtRisk"}', value: 1}
          - {labels: '{alertname="FanfoldNodeSlow"}', value: 1}
          - {labels: '{alertname="FanfoldNodeProblem"}', value: 1}
          - {labels: '{alertname="FanfoldLinkBroken"}', value: 1}
          - {labels: '{alertname="FanfoldDamagedData"}', value: 1}
          - {labels: '{alertname="FanfoldDiskSlow"}', value: 1}
          - {labels: '{alertname="FanfoldCompactionFails"}', value: 1}
          - {labels: '{alertname="FanfoldNodesSuspectEachOther"}', value: 1}
          - {labels: '{alertname="FanfoldTransactionOpen"}', value: 1}
          - {labels: '{alertname="FanfoldWorkWithoutRight"}', value: 1}
          - {labels: '{alertname="FanfoldPushEndpointDown"}', value: 1}
          - {labels: '{alertname="FanfoldOpenFiles"}', value: 1}
          - {labels: '{alertname="FanfoldGroupBehind"}', value: 1}
          - {labels: '{alertname="FanfoldMirrorBehind"}', value: 1}
          - {labels: '{alertname="FanfoldMirrorProblem"}', value: 1}
          - {labels: '{alertname="FanfoldMirrorLostRecords"}', value: 1}
          - {labels: '{alertname="FanfoldTooFewConsumers"}', value: 1}
          - {labels: '{alertname="FanfoldNoConsumers"}', value: 1}
          - {labels: '{alertname="FanfoldConsumersStuck"}', value: 1}
          - {labels: '{alertname="FanfoldQueueStalled"}', value: 1}
          - {labels: '{alertname="FanfoldUnreadRecordsDeleted"}', value: 1}
          - {labels: '{alertname="FanfoldUnfinishedJobsDeleted"}', value: 1}
          - {labels: '{alertname="FanfoldGroupNotCommitting"}', value: 1}
          - {labels: '{alertname="FanfoldGroupLagUnknown"}', value: 1}
