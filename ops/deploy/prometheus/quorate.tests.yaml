# Each alert fires when it should, with its text. Check them here: promtool test rules quorate.tests.yaml
rule_files: [quorate.rules.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{instance="n1",job="quorate"}', values: '1 0x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateNodeDown, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateNodeDown
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "n1 is not responding"
              runbook: docs/runbook.md#quoratenodedown
  - interval: 1m
    input_series:
      - {series: 'up{instance="n1",job="quorate"}', values: '1 stale'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateNoNodes, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateNoNodes
        exp_alerts:
          - exp_labels: {job: quorate, severity: critical}
            exp_annotations:
              summary: "Prometheus has no targets for Quorate"
              runbook: docs/runbook.md#quoratenonodes
  - interval: 1m
    input_series:
      - series: 'quorate_health_problem{instance="n1",job="quorate",weight="warning",problem="n2 is down.",advice="Restart it."}'
        values: '1x10'
      - series: 'quorate_health_problem{instance="n1",job="quorate",weight="info",problem="Slots move.",advice=""}'
        values: '1x10'
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateNeedsAttention, exp_alerts: []}
      - eval_time: 6m
        alertname: QuorateNeedsAttention
        exp_alerts:
          - exp_labels: {job: quorate, problem: n2 is down., advice: Restart it., severity: warning}
            exp_annotations:
              summary: "n2 is down. Restart it."
              runbook: docs/runbook.md#quorateneedsattention
  - interval: 1m
    input_series:
      - {series: 'quorate_ready{instance="n1",job="quorate"}', values: '1 0x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateNotReady, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateNotReady
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "n1 is not ready"
              runbook: docs/runbook.md#quoratenotready
  - interval: 1m
    input_series:
      - {series: 'quorate_groups_without_leader{instance="n1",job="quorate"}', values: '0 3x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateGroupsWithoutLeader, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateGroupsWithoutLeader
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "3 groups on n1 have no leader, so their calls wait"
              runbook: docs/runbook.md#quorategroupswithoutleader
  - interval: 1m
    input_series:  # The alert outlasts a leader change in the group with the reserved data.
      - {series: 'quorate_stuck_reservations{instance="n1",job="quorate",group="1",waits_for="3"}', values: '2 stale'}
      - {series: 'quorate_stuck_reservations{instance="n2",job="quorate",group="1",waits_for="3"}', values: '_ 2 stale'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateReservationStuck, exp_alerts: []}
      - eval_time: 1m
        alertname: QuorateReservationStuck
        exp_alerts:
          - exp_labels: {job: quorate, waits_for: "3", severity: critical}
            exp_annotations:
              summary: "transactions wait for group 3, and block the data that they have reserved"
              runbook: docs/runbook.md#quoratereservationstuck
      - {eval_time: 2m, alertname: QuorateReservationStuck, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'quorate_peer_connected{instance="n1",job="quorate",peer="n2"}', values: '1 0x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuoratePeerDisconnected, exp_alerts: []}
      - eval_time: 5m
        alertname: QuoratePeerDisconnected
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, peer: n2, severity: warning}
            exp_annotations:
              summary: "n1 has no connection to n2"
              runbook: docs/runbook.md#quoratepeerdisconnected
  - interval: 1m
    input_series:
      - {series: 'quorate_leaderships_lost_total{instance="n1",job="quorate"}', values: '0+2x20'}
      - {series: 'quorate_groups{instance="n1",job="quorate",role="leader"}', values: '6x20'}
      - {series: 'quorate_groups{instance="n1",job="quorate",role="follower"}', values: '11x20'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateManyElections, exp_alerts: []}
      - eval_time: 15m
        alertname: QuorateManyElections
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: warning}
            exp_annotations:
              summary: "n1 keeps losing leaderships"
              runbook: docs/runbook.md#quoratemanyelections
  - interval: 1m
    input_series:
      - {series: 'quorate_replication_lag_entries{instance="n1",job="quorate",peer="n2"}', values: '20000x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateReplicationLag, exp_alerts: []}
      - eval_time: 7m
        alertname: QuorateReplicationLag
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, peer: n2, severity: warning}
            exp_annotations:
              summary: "n2 lacks 20000 entries of a group that n1 leads"
              runbook: docs/runbook.md#quoratereplicationlag
  - interval: 1m
    input_series:
      - {series: 'quorate_call_duration_seconds_bucket{instance="n1",job="quorate",le="0.1"}', values: '0+0x30'}
      - {series: 'quorate_call_duration_seconds_bucket{instance="n1",job="quorate",le="0.5"}', values: '0+60x30'}
      - {series: 'quorate_call_duration_seconds_bucket{instance="n1",job="quorate",le="+Inf"}', values: '0+60x30'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateSlowCalls, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateSlowCalls
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: "1 % of the calls at n1 take longer than 250 ms"
              runbook: docs/runbook.md#quorateslowcalls
  - interval: 1m
    input_series:
      - {series: 'quorate_refusals_total{instance="n1",job="quorate",reason="overloaded"}', values: '0+60x20'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateOverloaded, exp_alerts: []}
      - eval_time: 10m
        alertname: QuorateOverloaded
        exp_alerts:
          - exp_labels: {instance: n1, severity: warning}
            exp_annotations:
              summary: "n1 is overloaded and rejects calls"
              runbook: docs/runbook.md#quorateoverloaded
  - interval: 1m
    input_series:
      - {series: 'quorate_disk_free_bytes{instance="n1",job="quorate"}', values: '10x10'}
      - {series: 'quorate_disk_size_bytes{instance="n1",job="quorate"}', values: '100x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateDiskFilling, exp_alerts: []}
      - eval_time: 7m
        alertname: QuorateDiskFilling
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: warning}
            exp_annotations:
              summary: "the disk of n1 has 10% free space left"
              runbook: docs/runbook.md#quoratediskfilling
  - interval: 1m
    input_series:
      - {series: 'quorate_disk_full{instance="n1",job="quorate"}', values: '0 1x5'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateDiskFull, exp_alerts: []}
      - eval_time: 4m
        alertname: QuorateDiskFull
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "n1 takes no new data: its disk is full"
              runbook: docs/runbook.md#quoratediskfull
  - interval: 1m
    input_series:
      - {series: 'quorate_disk_hung{instance="n1",job="quorate"}', values: '0 1x5'}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorateDiskHung, exp_alerts: []}
      - eval_time: 4m
        alertname: QuorateDiskHung
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "the disk of n1 hangs: stop no other node"
              runbook: docs/runbook.md#quoratediskhung
  - interval: 1m
    input_series:
      - {series: 'quorate_store_stalled{instance="n1",job="quorate"}', values: '0 1 0 1 0 1 0 1'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateStoreStalled, exp_alerts: []}
      - eval_time: 6m
        alertname: QuorateStoreStalled
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: warning}
            exp_annotations:
              summary: "the store of n1 cannot keep up"
              runbook: docs/runbook.md#quoratestorestalled
  - interval: 1m
    input_series:
      - {series: 'quorate_client_connections{instance="n1",job="quorate"}', values: '900x10'}
      - {series: 'quorate_client_connections_max{instance="n1",job="quorate"}', values: '1000x10'}
      - {series: 'quorate_etcd_connections{instance="n2",job="quorate",address="n2:2379"}', values: '810x10'}
      - {series: 'quorate_etcd_connections_max{instance="n2",job="quorate",address="n2:2379"}', values: '1000x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateConnectionsNearLimit, exp_alerts: []}
      - eval_time: 7m
        alertname: QuorateConnectionsNearLimit
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: warning}
            exp_annotations:
              summary: "n1 has 90% of its client connections in use"
              runbook: docs/runbook.md#quorateconnectionsnearlimit
          - exp_labels: {instance: n2, job: quorate, address: "n2:2379", severity: warning}
            exp_annotations:
              summary: "n2 has 81% of its client connections in use"
              runbook: docs/runbook.md#quorateconnectionsnearlimit
  - interval: 1m
    input_series:
      - {series: 'quorate_quota_used_ratio{instance="n1",job="quorate",kind="keys"}', values: '0.95x10'}
      - {series: 'quorate_quota_used_ratio{instance="n1",job="quorate",kind="bytes"}', values: '0.5x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateQuotaNearLimit, exp_alerts: []}
      - eval_time: 7m
        alertname: QuorateQuotaNearLimit
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, kind: keys, severity: warning}
            exp_annotations:
              summary: "a namespace uses 95% of its quota of keys"
              runbook: docs/runbook.md#quoratequotanearlimit
  # Old dead letters stay quiet when another node leads. One after a retry counts, and so does a new queue's.
  - interval: 1m
    input_series:
      - {series: 'quorate_work_queue_tasks{instance="n1",job="quorate",namespace="shop",queue="old",state="dead"}', values: '5x28 stale'}
      - {series: 'quorate_work_queue_tasks{instance="n2",job="quorate",namespace="shop",queue="old",state="dead"}', values: '_x31 5x30'}
      - {series: 'quorate_work_queue_tasks{instance="n1",job="quorate",namespace="shop",queue="retried",state="dead"}', values: '9x25 0x3 1x30'}
      - {series: 'quorate_work_queue_tasks{instance="n1",job="quorate",namespace="shop",queue="new",state="dead"}', values: '_x30 2x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: QuorateNewDeadLetters, exp_alerts: []}
      - eval_time: 33m
        alertname: QuorateNewDeadLetters
        exp_alerts:
          - exp_labels: {job: quorate, namespace: shop, queue: new, severity: warning}
            exp_annotations:
              summary: 'the work queue "new" in the namespace "shop" has new dead letters, 2 in all'
              runbook: docs/runbook.md#quoratenewdeadletters
          - exp_labels: {job: quorate, namespace: shop, queue: retried, severity: warning}
            exp_annotations:
              summary: 'the work queue "retried" in the namespace "shop" has new dead letters, 1 in all'
              runbook: docs/runbook.md#quoratenewdeadletters
      - {eval_time: 50m, alertname: QuorateNewDeadLetters, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'quorate_work_queue_oldest_ready_seconds{instance="n1",job="quorate",namespace="shop",queue="mails"}', values: '0+60x10'}
      - {series: 'quorate_work_queue_oldest_ready_seconds{instance="n1",job="quorate",namespace="shop",queue="busy"}', values: '40x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateTasksWaiting, exp_alerts: []}
      - eval_time: 8m
        alertname: QuorateTasksWaiting
        exp_alerts:
          - exp_labels: {job: quorate, namespace: shop, queue: mails, severity: warning}
            exp_annotations:
              summary: 'a task of the work queue "mails" in the namespace "shop" has waited 8m 0s for a worker'
              runbook: docs/runbook.md#quoratetaskswaiting
  - interval: 1m
    input_series:
      - {series: 'quorate_audit_failing{instance="n1",job="quorate"}', values: '0 1x5'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateAuditFailing, exp_alerts: []}
      - eval_time: 4m
        alertname: QuorateAuditFailing
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "n1 cannot write its audit log"
              runbook: docs/runbook.md#quorateauditfailing
  - interval: 1m
    input_series:
      - {series: 'quorate_backup_failing{instance="n1",job="quorate"}', values: '0 1x5'}
      - {series: 'quorate_backup_failing{instance="n2",job="quorate"}', values: '0 1x5'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateBackupFailing, exp_alerts: []}
      - eval_time: 3m
        alertname: QuorateBackupFailing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "the last scheduled backup failed or is overdue"
              runbook: docs/runbook.md#quoratebackupfailing
  # Backups that failed, never succeeded, did not start, and succeeded; and a cron job of another program.
  - interval: 1m
    input_series:
      - {series: 'up{job="quorate",namespace="p"}', values: '1x200'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="p",cronjob="failed-backup"}', values: '20x200'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="p",cronjob="failed-backup"}', values: '10x200'}
      - {series: 'kube_persistentvolumeclaim_info{namespace="p",persistentvolumeclaim="failed-backup"}', values: '1x200'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="p",cronjob="never-backup"}', values: '20x200'}
      - {series: 'kube_persistentvolumeclaim_info{namespace="p",persistentvolumeclaim="never-backup"}', values: '1x200'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="p",cronjob="missed-backup"}', values: '20x200'}
      - {series: 'kube_persistentvolumeclaim_info{namespace="p",persistentvolumeclaim="missed-backup"}', values: '1x200'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="p",cronjob="good-backup"}', values: '20x200'}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="p",cronjob="good-backup"}', values: '30x200'}
      - {series: 'kube_cronjob_next_schedule_time{namespace="p",cronjob="good-backup"}', values: '86420x200'}
      - {series: 'kube_persistentvolumeclaim_info{namespace="p",persistentvolumeclaim="good-backup"}', values: '1x200'}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="p",cronjob="other-backup"}', values: '20x200'}
    alert_rule_test:
      - {eval_time: 1h, alertname: QuorateBackupOverdue, exp_alerts: []}
      - eval_time: 190m
        alertname: QuorateBackupOverdue
        exp_alerts:
          - exp_labels: {namespace: p, cronjob: failed-backup, severity: warning}
            exp_annotations:
              summary: "the cron job p/failed-backup has not saved the backup that was due"
              runbook: docs/runbook.md#quoratebackupoverdue
          - exp_labels: {namespace: p, cronjob: never-backup, severity: warning}
            exp_annotations:
              summary: "the cron job p/never-backup has not saved the backup that was due"
              runbook: docs/runbook.md#quoratebackupoverdue
          - exp_labels: {namespace: p, cronjob: missed-backup, severity: warning}
            exp_annotations:
              summary: "the cron job p/missed-backup has not saved the backup that was due"
              runbook: docs/runbook.md#quoratebackupoverdue
  - interval: 1m
    input_series:
      - {series: 'quorate_stopped_machines{instance="n1",job="quorate"}', values: '0 1x5'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateMachineStopped, exp_alerts: []}
      - eval_time: 3m
        alertname: QuorateMachineStopped
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, severity: critical}
            exp_annotations:
              summary: "a state machine of your own is stopped on n1"
              runbook: docs/runbook.md#quoratemachinestopped
  - interval: 1m
    input_series:
      - {series: 'quorate_machine_failed_calls{instance="n1",job="quorate",class="Seats"}', values: '_ 1 1 _ _'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateMachineCallsFailed, exp_alerts: []}
      - eval_time: 3m
        alertname: QuorateMachineCallsFailed
        exp_alerts:
          - exp_labels: {class: Seats, severity: warning}
            exp_annotations:
              summary: "a state machine of the class Seats has failed timers or hooks"
              runbook: docs/runbook.md#quoratemachinecallsfailed
      - {eval_time: 6m, alertname: QuorateMachineCallsFailed, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'quorate_replicas_differ{instance="n1",job="quorate",group="3",node="n2"}', values: '_ _ 1 1 _ _'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateReplicasDiffer, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateReplicasDiffer
        exp_alerts:
          - exp_labels: {group: "3", node: n2, severity: critical}
            exp_annotations:
              summary: "the replica of group 3 on n2 differs from the others"
              runbook: docs/runbook.md#quoratereplicasdiffer
  - interval: 1m
    input_series:
      - series: 'quorate_certificate_expires_timestamp_seconds{instance="n1",job="quorate",file="/etc/quorate/ca.crt"}'
        values: '2678400x1600'  # the 32nd day
    alert_rule_test:
      - {eval_time: 0h, alertname: QuorateCertificateEnds, exp_alerts: []}
      - {eval_time: 24h30m, alertname: QuorateCertificateEnds, exp_alerts: []}  # time for a renewal
      - eval_time: 26h
        alertname: QuorateCertificateEnds
        exp_alerts:
          - exp_labels: {instance: n1, job: quorate, file: /etc/quorate/ca.crt, severity: warning}
            exp_annotations:
              summary: "a certificate in /etc/quorate/ca.crt of n1 expires at 1970-02-01 00:00:00 +0000 UTC"
              runbook: docs/runbook.md#quoratecertificateends
  - interval: 1m
    input_series:
      - {series: 'quorate_node_info{instance="n1",job="quorate",node="n1",cluster="c",version="0.1.0"}', values: '1x1500'}
      - {series: 'quorate_node_info{instance="n2",job="quorate",node="n2",cluster="c",version="0.2.0"}', values: '1x1500'}
      - {series: 'quorate_node_info{instance="m1",job="quorate",node="m1",cluster="d",version="0.3.0"}', values: '1x1500'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateReleasesDiffer, exp_alerts: []}
      - eval_time: 24h30m
        alertname: QuorateReleasesDiffer
        exp_alerts:
          - exp_labels: {cluster: c, severity: info}
            exp_annotations:
              summary: "nodes run 2 different releases"
              runbook: docs/runbook.md#quoratereleasesdiffer
  # p2 takes over from p1, and later loses the database. p3 belongs to another cluster.
  - interval: 1m
    input_series:
      - {series: 'quorate_database_role{instance="p1",job="quorate",role="active"}', values: '1x3 0x10'}
      - {series: 'quorate_database_usable{instance="p1",job="quorate"}', values: '1x14'}
      - {series: 'quorate_database_role{instance="p2",job="quorate",role="active"}', values: '0x4 1x9'}
      - {series: 'quorate_database_usable{instance="p2",job="quorate"}', values: '1x8 0x5'}
      - {series: 'quorate_database_role{instance="p3",job="quorate",namespace="other",role="active"}', values: '1x14'}
      - {series: 'quorate_database_usable{instance="p3",job="quorate",namespace="other"}', values: '1x14'}
    alert_rule_test:
      - {eval_time: 3m, alertname: QuorateNoActiveProcess, exp_alerts: []}
      - {eval_time: 4m, alertname: QuorateNoActiveProcess, exp_alerts: []}
      - {eval_time: 5m, alertname: QuorateNoActiveProcess, exp_alerts: []}
      - {eval_time: 8m, alertname: QuorateNoActiveProcess, exp_alerts: []}
      - eval_time: 12m
        alertname: QuorateNoActiveProcess
        exp_alerts:
          - exp_labels: {job: quorate, severity: critical}
            exp_annotations:
              summary: "no process serves the cluster on PostgreSQL, so all calls wait"
              runbook: docs/runbook.md#quoratenoactiveprocess
  - interval: 1m
    input_series:
      - {series: 'quorate_database_usable{instance="p1",job="quorate"}', values: '1 0x10'}
    alert_rule_test:
      - {eval_time: 2m, alertname: QuorateDatabaseUnusable, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateDatabaseUnusable
        exp_alerts:
          - exp_labels: {instance: p1, job: quorate, severity: warning}
            exp_annotations:
              summary: "p1 cannot use the database"
              runbook: docs/runbook.md#quoratedatabaseunusable
  - interval: 1m
    input_series:
      - {series: 'quorate_database_needs_recover{instance="p1",job="quorate"}', values: '0 1 0 1x5'}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorateNeedsRecover, exp_alerts: []}
      - {eval_time: 2m, alertname: QuorateNeedsRecover, exp_alerts: []}
      - eval_time: 5m
        alertname: QuorateNeedsRecover
        exp_alerts:
          - exp_labels: {instance: p1, job: quorate, severity: critical}
            exp_annotations:
              summary: "p1 does not take over: the database may have lost writes"
              runbook: docs/runbook.md#quorateneedsrecover
  - interval: 1m
    input_series:
      - {series: 'quorate_database_lost_writes{instance="p1",job="quorate"}', values: '0 1x5'}
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateLostWrites, exp_alerts: []}
      - eval_time: 1m
        alertname: QuorateLostWrites
        exp_alerts:
          - exp_labels: {instance: p1, job: quorate, severity: critical}
            exp_annotations:
              summary: "a client of p1 has seen writes that the database lacks"
              runbook: docs/runbook.md#quoratelostwrites
  - interval: 1m
    input_series:
      - {series: 'quorate_database_standbys{instance="p1",job="quorate"}', values: '1 0x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateNoStandby, exp_alerts: []}
      - eval_time: 8m
        alertname: QuorateNoStandby
        exp_alerts:
          - exp_labels: {instance: p1, job: quorate, severity: warning}
            exp_annotations:
              summary: "no standby could take over from p1 at once"
              runbook: docs/runbook.md#quoratenostandby
  - interval: 1m
    input_series:
      - {series: 'quorate_database_lag_seconds{instance="p1",job="quorate"}', values: '0 30x10'}
      - {series: 'quorate_database_lag_seconds{instance="p2",job="quorate"}', values: '0.1x11'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateStandbyLag, exp_alerts: []}
      - eval_time: 8m
        alertname: QuorateStandbyLag
        exp_alerts:
          - exp_labels: {instance: p1, job: quorate, severity: warning}
            exp_annotations:
              summary: "the standby p1 is 30s behind the journal"
              runbook: docs/runbook.md#quoratestandbylag
  # Only the active process raises the alert, and only while the journal grows.
  - interval: 1m
    input_series:
      - {series: 'quorate_database_journal_bytes{instance="p1",job="quorate"}', values: '400000000x20 1073741824+1x20 1073741844x10'}
      - {series: 'quorate_database_journal_bound_bytes{instance="p1",job="quorate"}', values: '209715200x52'}
      - {series: 'quorate_database_role{instance="p1",job="quorate",role="active"}', values: '1x52'}
      - {series: 'quorate_database_journal_bytes{instance="p2",job="quorate"}', values: '400000000x20 1073741824+1x20'}
      - {series: 'quorate_database_journal_bound_bytes{instance="p2",job="quorate"}', values: '209715200x41'}
      - {series: 'quorate_database_role{instance="p2",job="quorate",role="active"}', values: '0x41'}
    alert_rule_test:
      - {eval_time: 20m, alertname: QuorateJournalTooLarge, exp_alerts: []}
      - {eval_time: 50m, alertname: QuorateJournalTooLarge, exp_alerts: []}
      - eval_time: 40m
        alertname: QuorateJournalTooLarge
        exp_alerts:
          - exp_labels: {instance: p1, job: quorate, severity: warning}
            exp_annotations:
              summary: "the journal of p1 takes 1GiB, over twice its bound"
              runbook: docs/runbook.md#quoratejournaltoolarge
  # p2 is a standby, which commits nothing.
  - interval: 1m
    input_series:
      - {series: 'quorate_database_commit_duration_seconds_bucket{instance="p1",job="quorate",le="0.1"}', values: '0+90x30'}
      - {series: 'quorate_database_commit_duration_seconds_bucket{instance="p1",job="quorate",le="0.5"}', values: '0+100x30'}
      - {series: 'quorate_database_commit_duration_seconds_bucket{instance="p1",job="quorate",le="+Inf"}', values: '0+100x30'}
      - {series: 'quorate_database_commit_duration_seconds_bucket{instance="p2",job="quorate",le="0.1"}', values: '0x30'}
      - {series: 'quorate_database_commit_duration_seconds_bucket{instance="p2",job="quorate",le="0.5"}', values: '0x30'}
      - {series: 'quorate_database_commit_duration_seconds_bucket{instance="p2",job="quorate",le="+Inf"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 5m, alertname: QuorateSlowCommits, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateSlowCommits
        exp_alerts:
          - exp_labels: {instance: p1, severity: warning}
            exp_annotations:
              summary: "1 % of the commits of p1 take longer than 100 ms"
              runbook: docs/runbook.md#quorateslowcommits
