# Alerts for a cluster of Fanfold. Severity "page" is for what cannot be written or read,
# or may be lost; "ticket" for what can wait for the morning. Each alert keeps the labels job, cluster
# and namespace, because Alertmanager routes by them. Clusters that share a Prometheus must differ in one of the last two.
groups:
  - name: fanfold
    rules:
      - alert: FanfoldBackupIsOld
        expr: min without (instance, pod) (fanfold_backup_age_seconds{job="fanfold"}) > 26 * 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The newest backup is more than 26 hours old"
          description: "See why fanfold backup create does not run, or fails."

      - alert: FanfoldNoBackup
        expr: max without (instance, pod) (fanfold_backup_age_seconds{job="fanfold"}) < 0
        for: 26h
        labels: {severity: ticket}
        annotations:
          summary: "No backup of this cluster has ever succeeded"
          description: "Schedule fanfold backup create, or check why it fails. Silence this alert if the cluster needs no backups."

      # Lower the threshold if your certificates are short-lived.
      - alert: FanfoldCertificateExpiresSoon
        expr: fanfold_certificate_expiry_seconds{job="fanfold"} - time() < 14 * 86400
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "A certificate or CA of the {{ $labels.listener }} listener on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew the certificate that fanfold cluster status names. New connections fail once it has expired."

      # If one of several trusted CAs expires, the metric moves on to the next. The wait covers the time until that scrape.
      - alert: FanfoldCertificateExpired
        expr: fanfold_certificate_expiry_seconds{job="fanfold"} < time()
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "A certificate or CA of the {{ $labels.listener }} listener on {{ $labels.instance }} has expired"
          description: "New connections fail. Replace the certificate that fanfold cluster status names. The node reloads its files by itself."

      - alert: FanfoldTieredStorageFails
        expr: fanfold_tiered_failing{job="fanfold"} > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot use tiered storage"
          description: "Its disk fills, and readers of old records wait. fanfold cluster status shows the cause."

      - alert: FanfoldTieredBacklog
        expr: fanfold_tiered_backlog_seconds{job="fanfold"} > 1800
        labels: {severity: ticket}
        annotations:
          summary: "The uploads of {{ $labels.instance }} have been behind for half an hour"
          description: "The object store is too slow or is failing, or a transaction hangs. Watch the free disk space."

      - alert: FanfoldClusterOnHold
        expr: max without (instance, pod) (fanfold_cluster_held{job="fanfold"}) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A cluster is still on hold"
          description: "It posts nothing, and may delete nothing. Once no other cluster runs the same jobs, run fanfold cluster resume."

      - alert: FanfoldNodeDown
        expr: up{job="fanfold"} == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is down, or Prometheus cannot scrape it"
          description: "Read the error on Prometheus's Targets page first. If the node is down, check its log and restart it. Stop no other node until it is back."

      # All other rules select the job by its name, so they would be silent. If you rename the job, replace it in this file.
      - alert: FanfoldNotMonitored
        expr: absent(up{job="fanfold"})
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no target in the job {{ $labels.job }}, so no other Fanfold alert can fire"
          description: "Check Prometheus's Targets page. Give the job that scrapes the nodes this name, or fix its service discovery."

      # A node that is down, or runs release 0.8, has only the series up. A pod that has vanished counts as down for a day.
      - alert: FanfoldClusterDown
        expr: max by (job, cluster, namespace) (fanfold_node_ready{job="fanfold"} or up{job="fanfold"} or 0 * max_over_time(up{job="fanfold"}[1d])) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "No node serves clients, or Prometheus cannot scrape any node that does"
          description: "Check Prometheus's Targets page for a wrong password or an expired certificate. Otherwise start a majority of the nodes, and check that they reach each other. A running node's /readyz shows what it waits for."

      # A node that is cut off hears no leader, so all nodes must agree.
      - alert: FanfoldPartitionsWithoutLeader
        expr: min by (job, cluster, namespace) (fanfold_partitions_without_leader{job="fanfold"}) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions can be neither read nor written"
          description: "fanfold cluster status lists the partitions and the remedy."

      - alert: FanfoldPartitionsRefuseWrites
        expr: sum by (job, cluster, namespace) (fanfold_partitions_under_min_insync{job="fanfold"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions have fewer replicas in sync than min.insync.replicas"
          description: "Writes with acks=all fail. fanfold cluster status shows which node is down or behind."

      - alert: FanfoldReplicasOffline
        expr: fanfold_partitions_offline{job="fanfold"} > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} take no writes"
          description: "Its disk is full or fails; the node's log has the error of each."

      - alert: FanfoldPartitionsUnderReplicated
        expr: sum by (job, cluster, namespace) (fanfold_partitions_under_replicated{job="fanfold"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions have fewer copies than they should"
          description: "A node is down or is falling behind: fanfold cluster status shows which node."

      # Too few nodes or racks are left out, because no command mends them.
      - alert: FanfoldClusterAtRisk
        expr: max by (job, cluster, namespace, kind) (fanfold_cluster_risks{job="fanfold", kind=~"few_replicas|one_rack|missing_rack|min_insync_replicas"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The loss of one node or rack would stop partitions ({{ $labels.kind }})"
          description: "fanfold cluster status lists the partitions and the remedy."

      - alert: FanfoldLinkBroken
        expr: fanfold_peer_relayed{job="fanfold"} > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} reaches node {{ $labels.peer }} only through a third node"
          description: "Check the network between the two. fanfold cluster status shows which node must not be stopped until then."

      - alert: FanfoldDamagedData
        expr: increase(fanfold_log_corruptions_total{job="fanfold"}[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: "Stored data on {{ $labels.instance }} is damaged"
          description: "Its log lists the files. Check the disk."

      - alert: FanfoldNodeProblem
        expr: fanfold_findings{job="fanfold", severity="problem", source!~"tiered_storage|demotion"} > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has a {{ $labels.source }} problem"
          description: "fanfold cluster status shows the cause and the remedy. Stop no other node until it is fixed."

      - alert: FanfoldDiskSlow
        expr: histogram_quantile(0.99, sum by (job, cluster, namespace, instance, le) (rate(fanfold_log_sync_seconds_bucket{job="fanfold"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The 99th percentile of disk sync time on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          description: "Producers that want their records on disk wait for it."

      - alert: FanfoldCompactionFails
        expr: fanfold_compaction_failed_logs{job="fanfold"} > 0 or fanfold_compaction_dirtiest_ratio{job="fanfold"} > 0.95
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "Compaction on {{ $labels.instance }} fails or does not keep up"
          description: "Compacted topics grow. The node's log shows why a compaction failed."

      - alert: FanfoldNodeSlow
        expr: |
          max by (job, cluster, namespace) (
            fanfold_node_slack_seconds{job="fanfold"} >= 3
            or fanfold_findings{job="fanfold", source="demotion", severity=~"problem|warning"} > 0
          )
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "A node is slow, or keeps failing"
          description: "Check its disk, CPU and network. fanfold cluster status shows the node and the cause."

      - alert: FanfoldNodesSuspectEachOther
        expr: sum by (job, cluster, namespace) (increase(fanfold_node_suspicions_total{job="fanfold"}[15m])) > 20
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Nodes have considered each other dead {{ $value | humanize }} times in 15 minutes"
          description: "Machines without CPU time, disks that hang, or a bad network: leaders move all the time."

      - alert: FanfoldTransactionOpen
        expr: fanfold_oldest_transaction_seconds{job="fanfold"} > 1800
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "A transaction on {{ $labels.instance }} has been open for {{ $value | humanizeDuration }}"
          description: "Queues and other readers of committed records wait for its end. fanfold_partition_undecided_records shows the partitions."

      - alert: FanfoldOpenFiles
        expr: process_open_fds{job="fanfold"} / process_max_fds{job="fanfold"} > 0.8
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its open file limit"
          description: "Raise its limit (LimitNOFILE, ulimit -n): new connections are refused soon."

      - alert: FanfoldConnectionsRefused
        expr: rate(fanfold_connections_refused_total{job="fanfold"}[2m]) > 0 or rate(fanfold_gateway_connections_refused_total{job="fanfold"}[2m]) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing {{ or $labels.listener \"Kafka\" }} connections"
          description: "Its log shows which limit is reached. Look for a client that leaks connections, or raise the limit."

      # Change the limit to what readers of yours may take. The age comes from the records' timestamps, which may be
      # those of old events. So the alert is off while the group has read all that its partitions had 15 minutes ago.
      - alert: FanfoldGroupBehind
        expr: |
          max by (job, cluster, namespace, consumergroup, topic) (
            max by (job, cluster, namespace, consumergroup, topic, partition) (fanfold_consumergroup_lag_seconds{job="fanfold"}) > 900
            unless max by (job, cluster, namespace, consumergroup, topic, partition) (kafka_consumergroup_current_offset{job="fanfold"})
              >= max by (job, cluster, namespace, consumergroup, topic, partition) (
                kafka_consumergroup_current_offset{job="fanfold"} offset 15m + kafka_consumergroup_lag{job="fanfold"} offset 15m
              )
          )
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has left records of {{ $labels.topic }} unread for {{ $value | humanizeDuration }}"
          description: "This is normal between the runs of a periodic job, so exclude such groups from this rule. Otherwise, fanfold group describe lists the partitions and their consumers."

      - alert: FanfoldWorkWithoutRight
        expr: max by (job, cluster, namespace, kind) (fanfold_work_without_right{job="fanfold"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Work has stopped, because its owner was deleted or lacks a permission ({{ $labels.kind }}: {{ $value }})"
          description: "The nodes' logs identify the work. fanfold queue describe and fanfold schedule describe show how to take it over."

      - alert: FanfoldScheduleFailing
        expr: sum by (job, cluster, namespace) (fanfold_schedules_failing{job="fanfold"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} schedules cannot publish their jobs"
          description: "fanfold cluster status lists the schedules and the causes."

      # The wait is longer than the window, so that one burst does not page.
      - alert: FanfoldQueueFull
        expr: sum by (job, cluster, namespace, group, topic) (rate(fanfold_share_refused_total{job="fanfold"}[4m])) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Queue {{ $labels.topic }} is at its length limit, and keeps refusing jobs"
          description: "Add workers, or raise the limit with fanfold queue create --max-length. fanfold queue list shows each queue's backlog."

      - alert: FanfoldPushEndpointDown
        expr: max by (job, cluster, namespace, topic, group) (fanfold_push_endpoint_down_seconds{job="fanfold"}) > 300
        labels: {severity: ticket}
        annotations:
          summary: "All requests to the endpoint of queue {{ $labels.topic }} have failed for {{ $value | humanizeDuration }}"
          description: "fanfold queue describe shows the last error. After --push-grace (one hour by default), the failures can make dead letters."

      - alert: FanfoldClockSkew
        expr: abs(fanfold_clock_skew_seconds{job="fanfold"}) > 3
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The system clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} away from the cluster's time"
          description: "The node ignores its system clock if a majority of the clocks agree. Fix the machine's time synchronization before a second clock fails."

      - alert: FanfoldDeletionsPostponed
        expr: fanfold_clock_deletions_postponed{job="fanfold"} > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} postpones expiry and retention, because it cannot confirm the time"
          description: "Check the system clocks now. After a jump forward, deletions resume within 10 minutes. fanfold cluster status has the details."

      - alert: FanfoldUpgradeNotFinalized
        expr: max by (job, cluster, namespace) (fanfold_cluster_finalization_pending{job="fanfold"}) > 0
        for: 7d
        labels: {severity: ticket}
        annotations:
          summary: "The feature level has been held for a week since the upgrade"
          description: "The new release's features stay off until you run fanfold cluster finalize."

      - alert: FanfoldMirrorBehind
        expr: max by (job, cluster, namespace, topic) (fanfold_mirror_behind_seconds{job="fanfold"}) > 300
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The mirror {{ $labels.topic }} is {{ $value | humanizeDuration }} behind its source"
          description: "fanfold mirror status shows whether the mirror is running, and what delays it."

      - alert: FanfoldMirrorProblem
        expr: max by (job, cluster, namespace, topic) (fanfold_mirror_problems{job="fanfold"} > 0 or fanfold_mirror_failing_groups{job="fanfold"} > 0 or fanfold_mirror_missed_tombstones{job="fanfold"} > 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The mirror {{ $labels.topic }} has a problem"
          description: "fanfold mirror status shows the problem."

      # The series moves with the leader of the metadata, so the nodes are joined first.
      - alert: FanfoldMirrorLostRecords
        expr: increase((max by (job, cluster, namespace, topic) (fanfold_mirror_lost_records_total{job="fanfold"}))[1h:1m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The source of the mirror {{ $labels.topic }} has deleted records before they were copied"
          description: "fanfold mirror status lists the offsets. Raise the source's retention, or the mirror's rate."

      # docs/guides/scaling.md explains the states of groups. A group that is catching up has the state growing too.
      - alert: FanfoldTooFewConsumers
        expr: |
          max by (job, cluster, namespace, group) (
            fanfold_group_state{job="fanfold", state="growing"}
            unless ignoring (state) fanfold_group_processed_per_second{job="fanfold"} > fanfold_group_arriving_per_second{job="fanfold"}
          ) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.group }} has too few consumers"
          description: "fanfold group advise {{ $labels.group }} shows how many it needs."

      # A worker that cron starts is rarely seen, but each of its runs begins the wait again.
      - alert: FanfoldNoConsumers
        expr: |
          max by (job, cluster, namespace, group) (
            fanfold_group_state{job="fanfold", state="nobody", type="share"}
            unless ignoring (state) fanfold_group_processed_per_second{job="fanfold"} > 0
          ) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "Records wait for group {{ $labels.group }}, and nobody works on them"
          description: "This is normal if its workers run less often than every 30 minutes, or if its jobs are meant to expire. Otherwise start workers: fanfold group advise {{ $labels.group }} shows how many."

      - alert: FanfoldConsumersStuck
        expr: max by (job, cluster, namespace, group, state) (fanfold_group_state{job="fanfold", state=~"stuck|poison"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The consumers of group {{ $labels.group }} are making no progress ({{ $labels.state }})"
          description: "A consumer group that commits less often than every 15 minutes looks the same. Otherwise, more consumers do not help. See their logs, and: fanfold group advise {{ $labels.group }}"

      - alert: FanfoldQueueStalled
        expr: max by (job, cluster, namespace, group, topic) (fanfold_queue_stalled{job="fanfold"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Queue {{ $labels.topic }} has ready jobs and idle workers, but delivers almost nothing"
          description: "More workers will not help. For the cause, run: fanfold queue describe {{ $labels.topic }} --group {{ $labels.group }}"

      - alert: FanfoldQueueStuck
        expr: max by (job, cluster, namespace, group, topic) (fanfold_group_warning{job="fanfold", source=~"stuck|push"}) > 0
        for: 3m
        labels: {severity: ticket}
        annotations:
          summary: "Queue {{ $labels.topic }} has stopped finishing jobs"
          description: "For the cause, run: fanfold queue describe {{ $labels.topic }} --group {{ $labels.group }}"

      # The warning is missing for a while when a node restarts, which must not resolve the alert.
      - alert: FanfoldJobsFailing
        expr: max by (job, cluster, namespace, group, topic) (fanfold_group_warning{job="fanfold", source="failing"}) > 0
        for: 5m
        keep_firing_for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Many jobs of queue {{ $labels.topic }} are failing"
          description: "For the details, run: fanfold queue describe {{ $labels.topic }} --group {{ $labels.group }}"

      # The warning lasts for 10 minutes after the last job has died.
      - alert: FanfoldNewDeadLetters
        expr: max by (job, cluster, namespace, group, topic) (fanfold_group_warning{job="fanfold", source=~"dead_jobs|dead_letters"}) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Jobs of queue {{ $labels.topic }} have died"
          description: "For the details, run: fanfold queue describe {{ $labels.topic }} --group {{ $labels.group }}"

      # A leader that stops takes its warning with it, perhaps before a scrape. So this rule reports a dead-letter
      # queue that has grown without a warning. The two windows hide the gap in the count while a leader changes.
      - alert: FanfoldDeadLettersGrew
        expr: >
          min_over_time(sum by (job, cluster, namespace, topic) (fanfold_share_records{job="fanfold", state="ready", topic=~"dlq[.].+"})[2m:30s])
          > max_over_time(sum by (job, cluster, namespace, topic) (fanfold_share_records{job="fanfold", state="ready", topic=~"dlq[.].+"})[10m:30s] offset 10m)
          unless on (job, cluster, namespace, topic)
          label_replace(max_over_time(fanfold_group_warning{job="fanfold", source=~"dead_jobs|dead_letters"}[20m]), "topic", "dlq.$1", "topic", "(.+)") > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.topic }} has new dead letters"
          description: "To find their queue, run: fanfold queue list"

      # Spare workers are normal, also for a whole weekend, so only a large and lasting surplus is reported.
      - alert: FanfoldTooManyConsumers
        expr: |
          max by (job, cluster, namespace, group) (
            fanfold_group_state{job="fanfold", state="idle"}
            and ignoring (state) fanfold_group_consumers{job="fanfold"} > 20 + 2 * fanfold_group_consumers_needed{job="fanfold"}
          ) > 0
        for: 3d
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.group }} has far more consumers than it needs"
          description: "This is harmless if they are a reserve for peaks. fanfold group advise {{ $labels.group }} shows how many are enough."

      # Such a group has no lag, so FanfoldGroupBehind cannot fire. Exclude groups that are meant not to commit.
      - alert: FanfoldGroupNotCommitting
        expr: max by (job, cluster, namespace, group) (fanfold_group_partitions_never_committed{job="fanfold"}) > 0
        for: 20m
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.group }} has never committed an offset in {{ $value }} partitions that have new records"
          description: "Unless its consumers are meant not to commit, they may hang at their first record. fanfold group describe {{ $labels.group }} lists them."

      - alert: FanfoldUnreadRecordsDeleted
        expr: sum by (job, cluster, namespace) (increase(fanfold_fetch_deleted_records_total{job="fanfold"}[30m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A consumer has asked for records that were already deleted"
          description: "This is harmless if somebody chose an old offset by hand. Otherwise the consumer has missed records: speed it up, or raise the retention. The nodes' logs have the topic and the client."

      - alert: FanfoldUnfinishedJobsDeleted
        expr: sum by (job, cluster, namespace, group, topic) (increase(fanfold_share_deleted_total{job="fanfold"}[30m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Jobs of queue {{ $labels.topic }} were deleted from its topic before they were finished"
          description: "Unless somebody deleted the records on purpose, retention has overtaken the workers. Run: fanfold queue describe {{ $labels.topic }} --group {{ $labels.group }}"

      - alert: FanfoldGroupLagUnknown
        expr: kafka_consumergroup_current_offset_sum{job="fanfold"} unless kafka_consumergroup_lag_sum{job="fanfold"}
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The lag of group {{ $labels.consumergroup }} on {{ $labels.topic }} is unknown"
          description: "The leader of a partition is not responding."
