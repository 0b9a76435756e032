# Alerts for Quorate. Load them with `rule_files` in prometheus.yml. docs/runbook.md says what to do about each.
# They expect the scrape job "quorate": change job="quorate" here if yours has another name.
# The targets' label "quorate_cluster" tells clusters apart. The Helm chart sets it.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          runbook: docs/runbook.md#quoratenodedown
      # Prometheus drops the targets of deleted pods, so QuorateNodeDown does not fire for them. Beside other
      # clusters, this one fires for an hour, since the cluster may have been removed on purpose.
      - alert: QuorateNoNodes
        expr: >-
          (group by (quorate_cluster, job) (last_over_time(up{job="quorate",quorate_cluster!=""}[1h]))
          unless group by (quorate_cluster, job) (up{job="quorate"}))
          or on () absent(up{job="quorate"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no targets for Quorate"
          runbook: docs/runbook.md#quoratenonodes
      # The verdict and the advice of `quorate status`. The alerts below it need no leader of group 0.
      - alert: QuorateNeedsAttention
        expr: max by (quorate_cluster, job, namespace, problem, advice) (quorate_health_problem{weight!="info"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.problem }} {{ $labels.advice }}"
          runbook: docs/runbook.md#quorateneedsattention
      - alert: QuorateNotReady
        expr: quorate_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          runbook: docs/runbook.md#quoratenotready
      - alert: QuorateGroupsWithoutLeader
        expr: quorate_groups_without_leader > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} groups on {{ $labels.instance }} have no leader, so their calls wait"
          runbook: docs/runbook.md#quorategroupswithoutleader
      - alert: QuorateReservationStuck
        expr: sum by (quorate_cluster, job, namespace, waits_for) (quorate_stuck_reservations) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "transactions wait for group {{ $labels.waits_for }}, and block the data that they have reserved"
          runbook: docs/runbook.md#quoratereservationstuck
      - alert: QuoratePeerDisconnected
        expr: quorate_peer_connected == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no connection to {{ $labels.peer }}"
          runbook: docs/runbook.md#quoratepeerdisconnected
      - alert: QuorateManyElections
        expr: increase(quorate_leaderships_lost_total[15m]) > sum without (role) (quorate_groups)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps losing leaderships"
          runbook: docs/runbook.md#quoratemanyelections
      - alert: QuorateReplicationLag
        expr: quorate_replication_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} lacks {{ $value }} entries of a group that {{ $labels.instance }} leads"
          runbook: docs/runbook.md#quoratereplicationlag
      - alert: QuorateSlowCalls
        expr: >-
          histogram_quantile(0.99, sum by (quorate_cluster, instance, le) (rate(quorate_call_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the calls at {{ $labels.instance }} take longer than 250 ms"
          runbook: docs/runbook.md#quorateslowcalls
      - alert: QuorateOverloaded
        expr: sum by (quorate_cluster, instance) (rate(quorate_refusals_total{reason="overloaded"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and rejects calls"
          runbook: docs/runbook.md#quorateoverloaded
      - alert: QuorateDiskFilling
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free space left"
          runbook: docs/runbook.md#quoratediskfilling
      - alert: QuorateDiskFull
        expr: quorate_disk_full > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no new data: its disk is full"
          runbook: docs/runbook.md#quoratediskfull
      - alert: QuorateDiskHung
        expr: quorate_disk_hung > 0 unless quorate_disk_full > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.instance }} hangs: stop no other node"
          runbook: docs/runbook.md#quoratediskhung
      - alert: QuorateStoreStalled
        expr: avg_over_time(quorate_store_stalled[5m]) > 0.2
        labels: {severity: warning}
        annotations:
          summary: "the store of {{ $labels.instance }} cannot keep up"
          runbook: docs/runbook.md#quoratestorestalled
      - alert: QuorateConnectionsNearLimit
        expr: >-
          quorate_client_connections / quorate_client_connections_max > 0.8 or quorate_etcd_connections / quorate_etcd_connections_max > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its client connections in use"
          runbook: docs/runbook.md#quorateconnectionsnearlimit
      - alert: QuorateQuotaNearLimit
        expr: quorate_quota_used_ratio > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a namespace uses {{ $value | humanizePercentage }} of its quota of {{ $labels.kind }}"
          runbook: docs/runbook.md#quoratequotanearlimit
      # It fires for 15 minutes. The second half is for a queue that has had dead letters from its first scrape on.
      - alert: QuorateNewDeadLetters
        expr: >-
          max by (quorate_cluster, job, namespace, together, prefix, queue) (quorate_work_queue_tasks{state="dead"}) > min by (quorate_cluster, job, namespace, together, prefix, queue) (min_over_time(quorate_work_queue_tasks{state="dead"}[15m]))
          or max by (quorate_cluster, job, namespace, together, prefix, queue) (quorate_work_queue_tasks{state="dead"}) > 0
          unless max by (quorate_cluster, job, namespace, together, prefix, queue) (last_over_time(quorate_work_queue_tasks{state="dead"}[1d] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: 'the work queue "{{ $labels.queue }}" in the namespace "{{ $labels.namespace }}" has new dead letters, {{ $value }} in all'
          runbook: docs/runbook.md#quoratenewdeadletters
      - alert: QuorateTasksWaiting
        expr: max by (quorate_cluster, job, namespace, together, prefix, queue) (quorate_work_queue_oldest_ready_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'a task of the work queue "{{ $labels.queue }}" in the namespace "{{ $labels.namespace }}" has waited {{ $value | humanizeDuration }} for a worker'
          runbook: docs/runbook.md#quoratetaskswaiting
      - alert: QuorateAuditFailing
        expr: quorate_audit_failing > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          runbook: docs/runbook.md#quorateauditfailing
      - alert: QuorateBackupFailing
        expr: max by (quorate_cluster) (quorate_backup_failing) > 0
        labels: {severity: warning}
        annotations:
          summary: "the last scheduled backup failed or is overdue"
          runbook: docs/runbook.md#quoratebackupfailing
      # Needs kube-state-metrics, which exports no labels by default. So this knows the cron jobs of the chart and the
      # controller by their shape: NAME-backup, with a claim of that name, in a namespace that has nodes.
      - alert: QuorateBackupOverdue
        expr: >-
          group without (instance) (
            kube_cronjob_status_last_schedule_time
            unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
            or kube_cronjob_next_schedule_time < time() - 3600
          )
          and on (namespace, cronjob)
            label_replace(kube_persistentvolumeclaim_info, "cronjob", "$1", "persistentvolumeclaim", "(.+-backup)")
          and on (namespace) up{job="quorate"}
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "the cron job {{ $labels.namespace }}/{{ $labels.cronjob }} has not saved the backup that was due"
          runbook: docs/runbook.md#quoratebackupoverdue
      - alert: QuorateMachineStopped
        expr: quorate_stopped_machines > 0
        labels: {severity: critical}
        annotations:
          summary: "a state machine of your own is stopped on {{ $labels.instance }}"
          runbook: docs/runbook.md#quoratemachinestopped
      - alert: QuorateMachineCallsFailed
        expr: max by (quorate_cluster, class) (max_over_time(quorate_machine_failed_calls[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "a state machine of the class {{ $labels.class }} has failed timers or hooks"
          runbook: docs/runbook.md#quoratemachinecallsfailed
      - alert: QuorateReplicasDiffer
        expr: max by (quorate_cluster, group, node) (max_over_time(quorate_replicas_differ[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "the replica of group {{ $labels.group }} on {{ $labels.node }} differs from the others"
          runbook: docs/runbook.md#quoratereplicasdiffer
      - alert: QuorateCertificateEnds
        expr: quorate_certificate_expires_timestamp_seconds < time() + 30 * 86400
        # By default, cert-manager renews at this very time, and the kubelet then has to update the files.
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "a certificate in {{ $labels.file }} of {{ $labels.instance }} expires at {{ $value | humanizeTimestamp }}"
          runbook: docs/runbook.md#quoratecertificateends
      - alert: QuorateReleasesDiffer
        expr: count by (quorate_cluster, namespace, cluster) (count by (quorate_cluster, namespace, cluster, version) (quorate_node_info)) > 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "nodes run {{ $value }} different releases"
          runbook: docs/runbook.md#quoratereleasesdiffer
  # For processes with --database.
  - name: quorate-postgres
    rules:
      - alert: QuorateNoActiveProcess
        expr: >-
          max by (quorate_cluster, job, namespace) (quorate_database_role{role="active"} * ignoring (role) quorate_database_usable) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no process serves the cluster on PostgreSQL, so all calls wait"
          runbook: docs/runbook.md#quoratenoactiveprocess
      - alert: QuorateDatabaseUnusable
        expr: quorate_database_usable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the database"
          runbook: docs/runbook.md#quoratedatabaseunusable
      - alert: QuorateNeedsRecover
        expr: quorate_database_needs_recover > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not take over: the database may have lost writes"
          runbook: docs/runbook.md#quorateneedsrecover
      - alert: QuorateLostWrites
        expr: quorate_database_lost_writes > 0
        labels: {severity: critical}
        annotations:
          summary: "a client of {{ $labels.instance }} has seen writes that the database lacks"
          runbook: docs/runbook.md#quoratelostwrites
      - alert: QuorateNoStandby
        expr: quorate_database_standbys == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "no standby could take over from {{ $labels.instance }} at once"
          runbook: docs/runbook.md#quoratenostandby
      - alert: QuorateStandbyLag
        expr: quorate_database_lag_seconds > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the standby {{ $labels.instance }} is {{ $value | humanizeDuration }} behind the journal"
          runbook: docs/runbook.md#quoratestandbylag
      - alert: QuorateJournalTooLarge
        expr: >-
          quorate_database_journal_bytes > 2 * quorate_database_journal_bound_bytes and delta(quorate_database_journal_bytes[5m]) > 0
          and ignoring (role) quorate_database_role{role="active"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the journal of {{ $labels.instance }} takes {{ $value | humanize1024 }}B, over twice its bound"
          runbook: docs/runbook.md#quoratejournaltoolarge
      - alert: QuorateSlowCommits
        expr: >-
          histogram_quantile(0.99, sum by (quorate_cluster, instance, le) (rate(quorate_database_commit_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the commits of {{ $labels.instance }} take longer than 100 ms"
          runbook: docs/runbook.md#quorateslowcommits
