# Alerts and recording rules for Quorate. docs/operations/metrics.md says how Prometheus finds the targets, docs/operations/runbook.md what to do about each alert.
# Check a change with: promtool test rules quorate.test.yml
#
# The figures of the cluster's state exist only while Prometheus sees a leader. During a failover, Prometheus can
# scrape the old leader after it has stepped down, and the new leader before it has taken over. An alert on the plain
# figure would then end, and would have to wait again. So the alerts use the rules whose names end in `:held`. Each of
# those rules keeps its last value until a leader is seen, or until the cluster has no managers left among the targets.
groups:
  - name: quorate-records
    rules:
      # Finished tasks per second. Each manager counts only while it leads, so use the sum.
      - record: cluster:quorate_tasks_finished:rate10m
        expr: sum by (cluster, outcome) (rate(quorate_tasks_finished_total[10m]))
      - record: cluster:quorate_tasks_failed:ratio10m
        expr: sum by (cluster) (cluster:quorate_tasks_finished:rate10m{outcome="failed"}) / sum by (cluster) (cluster:quorate_tasks_finished:rate10m)
      - record: cluster:quorate_task_wait_duration_seconds:p95_10m
        expr: histogram_quantile(0.95, sum by (cluster, le) (rate(quorate_task_wait_duration_seconds_bucket[10m])))
      - record: cluster:quorate_task_run_duration_seconds:p95_10m
        expr: histogram_quantile(0.95, sum by (cluster, le) (rate(quorate_task_run_duration_seconds_bucket[10m])))
      - record: cluster_route:quorate_http_request_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (cluster, route, le) (rate(quorate_http_request_duration_seconds_bucket[5m])))
      - record: cluster:quorate_http_requests_failed:ratio5m
        expr: sum by (cluster) (rate(quorate_http_requests_total{class="5xx"}[5m])) / sum by (cluster) (rate(quorate_http_requests_total[5m]))
      - record: cluster_name:quorate_storage_write_duration_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (cluster, name, le) (rate(quorate_storage_write_duration_seconds_bucket[5m])))
      - record: cluster:quorate_clock_skew_seconds
        expr: max by (cluster) (quorate_clock_offset_seconds) - min by (cluster) (quorate_clock_offset_seconds)

  - name: quorate-managers
    rules:
      - record: cluster_kind:quorate_state_used_ratio:held
        expr: >-
          max by (cluster, kind) (quorate_state_bytes / quorate_state_limit_bytes)
          or (cluster_kind:quorate_state_used_ratio:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      # A new leader counts the lag from zero. If the manager is still behind, the old value is therefore also held
      # for two minutes after an election. A manager that is down is left out, because it has its own alert.
      - record: cluster_manager:quorate_raft_lag_seconds:held
        expr: >-
          (
            max by (cluster, manager) (
              quorate_raft_lag_seconds
              or cluster_manager:quorate_raft_lag_seconds:held
                and on (cluster, manager) quorate_raft_lag_seconds > 0
                and on (cluster) changes(quorate_raft_term[2m]) > 0
            )
            or (cluster_manager:quorate_raft_lag_seconds:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
          )
          unless on (cluster, manager) label_replace(up{component="manager"} == 0, "manager", "$1", "name", "(.+)")
      # The managers and workers that the leader lists for Prometheus. A leader of 0.7.0 has no such gauge.
      - record: cluster_component_name:quorate_prometheus_target:held
        expr: >-
          max by (cluster, component, name) (
            label_replace(label_replace(quorate_prometheus_target, "component", "$1", "kind", "(.*)"), "name", "$1", "target", "(.*)")
          )
          or (cluster_component_name:quorate_prometheus_target:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      # While a manager is down, Prometheus keeps the last list of targets that it got from that manager, and so
      # goes on scraping processes that have left on purpose. A process has left if the leader has listed its name
      # before, and now lists only other names. Any other process that does not respond is reported.
      - record: cluster_component_name:quorate_prometheus_target:left
        expr: >-
          ((cluster_component_name:quorate_prometheus_target:left or max_over_time(cluster_component_name:quorate_prometheus_target:held[10m])) unless cluster_component_name:quorate_prometheus_target:held)
          and on (cluster) cluster_component_name:quorate_prometheus_target:held
          and on (cluster, component, name) up
      - alert: QuorateNoLeader
        expr: max by (cluster) (quorate_raft_has_leader) == 0 or sum by (cluster) (up{component="manager"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Cluster {{ $labels.cluster }} has no leader: it cannot accept or assign tasks'
          runbook_url: docs/operations/runbook.md#quoratenoleader
      - alert: QuorateTargetsMissing
        # Only a leader lists the targets, so a Prometheus that starts during an outage has none, and no other alert can fire.
        # The first part names a cluster that was seen within a day, even if others are healthy. The second needs no history.
        expr: >-
          (group by (cluster) (last_over_time(up{component="manager", cluster!=""}[1d])) unless on (cluster) up{component="manager"})
          or on () absent(up{component="manager", cluster!=""})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Prometheus finds no manager of {{ or $labels.cluster "any Quorate cluster" }}: either the cluster is down, or it is not being monitored'
          runbook_url: docs/operations/runbook.md#quoratetargetsmissing
      - alert: QuorateManagerDown
        # If a manager has moved, an old list may still have its old address beside the new address.
        expr: >-
          up{component="manager"} == 0
          unless on (cluster, component, name) cluster_component_name:quorate_prometheus_target:left
          unless on (job, cluster, component, name) up == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.name }} of cluster {{ $labels.cluster }} does not respond'
          runbook_url: docs/operations/runbook.md#quoratemanagerdown
      - alert: QuorateManagerLagging
        expr: cluster_manager:quorate_raft_lag_seconds:held > 30
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.manager }} of cluster {{ $labels.cluster }} is {{ humanizeDuration $value }} behind its leader'
          runbook_url: docs/operations/runbook.md#quoratemanagerlagging
      - alert: QuorateManagerRepairing
        expr: quorate_raft_repairing == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.name }} of cluster {{ $labels.cluster }} cannot vote: its data was damaged, and has not been repaired yet'
          runbook_url: docs/operations/runbook.md#quoratemanagerrepairing
      - alert: QuorateStateDiverged
        expr: quorate_state_diverged == 1
        labels: { severity: critical }
        annotations:
          summary: 'Manager {{ $labels.name }} of cluster {{ $labels.cluster }} is out of service: its state differs from the state of most other managers'
          runbook_url: docs/operations/runbook.md#quoratestatediverged
      - alert: QuorateStateMismatch
        # A third digest may still be on its way.
        expr: max by (cluster) (quorate_state_mismatch) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'The managers of cluster {{ $labels.cluster }} have different states, and there is no majority that shows which state is right'
          runbook_url: docs/operations/runbook.md#quoratestatemismatch
      - alert: QuorateBackupOverdue
        expr: >-
          time() - max by (cluster, destination) (quorate_backup_last_success_timestamp_seconds) > 3 * max by (cluster, destination) (quorate_backup_interval_seconds)
          and max by (cluster, destination) (quorate_backup_interval_seconds) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Cluster {{ $labels.cluster }} is set up to make backups{{ if $labels.destination }} to a store{{ end }}, but {{ if gt $value 1e9 }}no backup has succeeded{{ else }}the newest backup is {{ humanizeDuration $value }} old{{ end }}'
          runbook_url: docs/operations/runbook.md#quoratebackupoverdue
      - alert: QuorateFrequentLeaderChanges
        expr: sum by (cluster) (increase(quorate_raft_leaderships_total[30m])) > 6
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The leader of cluster {{ $labels.cluster }} has changed {{ $value | printf "%.0f" }} times in half an hour'
          runbook_url: docs/operations/runbook.md#quoratefrequentleaderchanges
      - alert: QuorateClockSkew
        expr: cluster:quorate_clock_skew_seconds > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The clocks of the managers of cluster {{ $labels.cluster }} are {{ humanizeDuration $value }} apart'
          runbook_url: docs/operations/runbook.md#quorateclockskew
      - alert: QuorateStateNearlyFull
        expr: cluster_kind:quorate_state_used_ratio:held > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The {{ $labels.kind }} of cluster {{ $labels.cluster }} take {{ humanizePercentage $value }} of their size limit. When the limit is reached, requests that need more space will be rejected'
          runbook_url: docs/operations/runbook.md#quoratestatenearlyfull
      - alert: QuorateDiskFull
        expr: quorate_storage_free_bytes / quorate_storage_size_bytes < 0.1 or (quorate_storage_free_bytes / quorate_storage_size_bytes and quorate_storage_nearly_full == 1)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'The disk of manager {{ $labels.name }} of cluster {{ $labels.cluster }} has {{ humanizePercentage $value }} free space left. The manager will stop if the disk fills up'
          runbook_url: docs/operations/runbook.md#quoratediskfull
      - alert: QuorateDiskSlow
        expr: cluster_name:quorate_storage_write_duration_seconds:p99_5m > 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The slowest 1% of the disk writes of manager {{ $labels.name }} of cluster {{ $labels.cluster }} take {{ humanizeDuration $value }} or more'
          runbook_url: docs/operations/runbook.md#quoratediskslow
      - alert: QuorateEventLoopSlow
        expr: quorate_event_loop_delay_seconds{component="manager"} > 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.name }} of cluster {{ $labels.cluster }} is too busy: its event loop is running {{ humanizeDuration $value }} late'
          runbook_url: docs/operations/runbook.md#quorateeventloopslow
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiration_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'A certificate ({{ $labels.use }}) of manager {{ $labels.name }} of cluster {{ $labels.cluster }} expires in {{ humanizeDuration $value }}'
          runbook_url: docs/operations/runbook.md#quoratecertificateexpiring

  - name: quorate-api
    rules:
      - alert: QuorateHighSubmitLatency
        expr: cluster_route:quorate_http_request_duration_seconds:p99_5m{route=~"submitTasks?"} > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The slowest 1% of the submits to cluster {{ $labels.cluster }} take {{ humanizeDuration $value }} or more'
          runbook_url: docs/operations/runbook.md#quoratehighsubmitlatency
      - alert: QuorateHighErrorRate
        expr: cluster:quorate_http_requests_failed:ratio5m > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Cluster {{ $labels.cluster }} fails {{ humanizePercentage $value }} of all requests with a server error'
          runbook_url: docs/operations/runbook.md#quoratehigherrorrate
      - alert: QuorateOverloaded
        expr: sum by (cluster) (rate(quorate_proposals_rejected_total[5m]) or rate(quorate_requests_shed_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Cluster {{ $labels.cluster }} is rejecting requests, because it receives more requests than it can handle'
          runbook_url: docs/operations/runbook.md#quorateoverloaded

  - name: quorate-tasks
    rules:
      - record: cluster_queue:quorate_queue_failing:held
        expr: >-
          max by (cluster, queue) (quorate_queue_failing)
          or (cluster_queue:quorate_queue_failing:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_schedule:quorate_schedules_failing:held
        expr: >-
          max by (cluster, schedule) (quorate_schedules_failing)
          or (cluster_schedule:quorate_schedules_failing:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster:quorate_tasks_longest_wait_seconds:held
        expr: >-
          max by (cluster) (quorate_tasks_longest_wait_seconds)
          or (cluster:quorate_tasks_longest_wait_seconds:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - alert: QuorateHighQueueLatency
        expr: cluster:quorate_tasks_longest_wait_seconds:held > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A task of cluster {{ $labels.cluster }} has waited for {{ humanizeDuration $value }}'
          runbook_url: docs/operations/runbook.md#quoratehighqueuelatency
      - alert: QuorateScheduleFailing
        expr: cluster_schedule:quorate_schedules_failing:held > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Schedule {{ $labels.schedule }} of cluster {{ $labels.cluster }} is failing: its recent runs have not succeeded'
          runbook_url: docs/operations/runbook.md#quorateschedulefailing
      - alert: QuorateQueueFailing
        expr: cluster_queue:quorate_queue_failing:held > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Nearly all attempts in queue {{ $labels.queue }} of cluster {{ $labels.cluster }} are failing'
          runbook_url: docs/operations/runbook.md#quoratequeuefailing
      - alert: QuorateHighTaskFailureRate
        expr: >-
          cluster:quorate_tasks_failed:ratio10m > 0.05
          and sum by (cluster) (increase(quorate_tasks_finished_total{outcome="failed"}[10m])) >= 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ humanizePercentage $value }} of the tasks of cluster {{ $labels.cluster }} are failing'
          runbook_url: docs/operations/runbook.md#quoratehightaskfailurerate

  - name: quorate-services
    rules:
      - record: cluster_service:quorate_service_healthy_instances:held
        expr: >-
          max by (cluster, service) (quorate_service_healthy_instances)
          or (cluster_service:quorate_service_healthy_instances:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_service:quorate_service_desired_instances:held
        expr: >-
          max by (cluster, service) (quorate_service_desired_instances)
          or (cluster_service:quorate_service_desired_instances:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_service:quorate_service_blocked:held
        expr: >-
          max by (cluster, service) (quorate_service_blocked)
          or (cluster_service:quorate_service_blocked:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_service:quorate_service_rollout_failed:held
        expr: >-
          max by (cluster, service) (quorate_service_rollout_state{state=~"failed|rollingBack"})
          or (cluster_service:quorate_service_rollout_failed:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_service:quorate_service_rollout_failure_timestamp_seconds:held
        expr: >-
          max by (cluster, service) (quorate_service_rollout_failure_timestamp_seconds > 0)
          or (cluster_service:quorate_service_rollout_failure_timestamp_seconds:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_service:quorate_service_instance_failures_total:held
        expr: >-
          max by (cluster, service) (quorate_service_instance_failures_total)
          or (cluster_service:quorate_service_instance_failures_total:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      # A new leader counts the silence from zero, so the old value is also held for two minutes after an election.
      - record: cluster:quorate_proxy_silent_seconds:held
        expr: >-
          max by (cluster) (quorate_proxy_silent_seconds or (cluster:quorate_proxy_silent_seconds:held and on (cluster) changes(quorate_raft_term[2m]) > 0))
          or (cluster:quorate_proxy_silent_seconds:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_volume:quorate_volume_backup_failing:held
        expr: >-
          max by (cluster, volume) (quorate_volume_backup_failing)
          or (cluster_volume:quorate_volume_backup_failing:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_volume:quorate_volume_backup_overdue:held
        expr: >-
          max by (cluster, volume) (quorate_volume_backup_overdue)
          or (cluster_volume:quorate_volume_backup_overdue:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - alert: QuorateServiceDown
        expr: >-
          cluster_service:quorate_service_healthy_instances:held == 0
          and cluster_service:quorate_service_desired_instances:held > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: 'Service {{ $labels.service }} of cluster {{ $labels.cluster }} has no healthy instance'
          runbook_url: docs/operations/runbook.md#quorateservicedown
      - alert: QuorateServiceDegraded
        expr: >-
          (cluster_service:quorate_service_healthy_instances:held > 0)
          < cluster_service:quorate_service_desired_instances:held
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Service {{ $labels.service }} of cluster {{ $labels.cluster }} has only {{ $value }} healthy instances, which is fewer than it should have'
          runbook_url: docs/operations/runbook.md#quorateservicedegraded
      - alert: QuorateServiceBlocked
        expr: >-
          cluster_service:quorate_service_blocked:held == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Service {{ $labels.service }} of cluster {{ $labels.cluster }} cannot start an instance that it needs'
          runbook_url: docs/operations/runbook.md#quorateserviceblocked
      - alert: QuorateServiceRolloutFailed
        # A completed rollback is reported for an hour.
        expr: >-
          cluster_service:quorate_service_rollout_failed:held
          or time() - cluster_service:quorate_service_rollout_failure_timestamp_seconds:held < 3600
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The rollout of service {{ $labels.service }} of cluster {{ $labels.cluster }} has failed'
          runbook_url: docs/operations/runbook.md#quorateservicerolloutfailed
      - alert: QuorateServiceCrashLooping
        # One lost node is out of the window before the alert fires.
        expr: >-
          increase(cluster_service:quorate_service_instance_failures_total:held[10m]) > 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Instances of service {{ $labels.service }} of cluster {{ $labels.cluster }} keep failing'
          runbook_url: docs/operations/runbook.md#quorateservicecrashlooping
      - alert: QuorateProxySilent
        expr: cluster:quorate_proxy_silent_seconds:held > 60
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'The proxy of cluster {{ $labels.cluster }} has stopped fetching its routes'
          runbook_url: docs/operations/runbook.md#quorateproxysilent
      - alert: QuorateVolumeBackupFailing
        # A failed backup is tried again within five minutes, so a single failure raises no alert.
        expr: cluster_volume:quorate_volume_backup_failing:held == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The backups of volume {{ $labels.volume }} of cluster {{ $labels.cluster }} are failing'
          runbook_url: docs/operations/runbook.md#quoratevolumebackupfailing
      - alert: QuorateVolumeBackupOverdue
        # This alert replaces the alert above, so it has no delay in which both would be silent.
        expr: cluster_volume:quorate_volume_backup_overdue:held == 1
        labels: { severity: critical }
        annotations:
          summary: 'The backup of volume {{ $labels.volume }} of cluster {{ $labels.cluster }} is overdue'
          runbook_url: docs/operations/runbook.md#quoratevolumebackupoverdue

  - name: quorate-workers
    rules:
      - record: cluster:quorate_tasks_stuck:held
        expr: >-
          max by (cluster) (quorate_tasks_stuck)
          or (cluster:quorate_tasks_stuck:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster:quorate_nodes_lost:held
        expr: >-
          max by (cluster) (quorate_nodes{state="lost"})
          or (cluster:quorate_nodes_lost:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_node:quorate_node_degraded:held
        expr: >-
          max by (cluster, node) (quorate_node_degraded)
          or (cluster_node:quorate_node_degraded:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      - record: cluster_node:quorate_node_failing:held
        expr: >-
          max by (cluster, node) (quorate_node_failing)
          or (cluster_node:quorate_node_failing:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
      # A node whose worker was stopped is not counted: only silence makes a node lost.
      - alert: QuorateNodesLost
        expr: cluster:quorate_nodes_lost:held > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} nodes of cluster {{ $labels.cluster }} are lost: their workers stopped responding, so their tasks are moved to other nodes'
          runbook_url: docs/operations/runbook.md#quoratenodeslost
      - alert: QuorateNodeDegraded
        expr: cluster_node:quorate_node_degraded:held > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.node }} of cluster {{ $labels.cluster }} fails tasks that other nodes complete'
          runbook_url: docs/operations/runbook.md#quoratenodedegraded
      - alert: QuorateNodeFailing
        expr: cluster_node:quorate_node_failing:held > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.node }} of cluster {{ $labels.cluster }} fails most tasks of one kind, so those tasks are waiting for another node before they use their last attempt'
          runbook_url: docs/operations/runbook.md#quoratenodefailing
      - alert: QuorateTasksStuck
        expr: cluster:quorate_tasks_stuck:held > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} tasks of cluster {{ $labels.cluster }} are stuck: they were asked to stop, but are still running and holding their slots and keys'
          runbook_url: docs/operations/runbook.md#quoratetasksstuck
      - alert: QuorateWorkerDown
        # If a worker has moved, an old list may still have its old address beside the new address.
        expr: >-
          up{component="worker"} == 0
          unless on (cluster, component, name) cluster_component_name:quorate_prometheus_target:left
          unless on (job, cluster, component, name) up == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.name }} of cluster {{ $labels.cluster }} does not respond'
          runbook_url: docs/operations/runbook.md#quorateworkerdown
      # Without a leader there is one alert, not one for each worker.
      - alert: QuorateWorkerNotConnected
        expr: quorate_worker_registered == 0 and on (cluster) max by (cluster) (quorate_raft_has_leader) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.name }} is running, but is not registered with cluster {{ $labels.cluster }}, so it gets no tasks'
          runbook_url: docs/operations/runbook.md#quorateworkernotconnected

  - name: quorate-alerts
    rules:
      # The alerts of `quorate status` that a notification channel gets by default. A new leader learns of some problems
      # only when the workers have reconnected, so an alert that is firing is also held for two minutes after an election.
      - record: cluster_code_subject_severity:quorate_alerts:held
        expr: >-
          max by (cluster, code, subject, severity) (quorate_alerts{notify="true"})
          or (cluster_code_subject_severity:quorate_alerts:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
          or cluster_code_subject_severity:quorate_alerts:held
            and on (cluster, code, subject, severity) ALERTS{alertname="QuorateProblem", alertstate="firing"}
            and on (cluster) changes(quorate_raft_term[2m]) > 0
      # This rule covers every code for which there is no rule above, including the codes of future releases. The label
      # `severity` comes from the gauge. If the last node has died, QuorateNodesLost already says why no node is ready.
      - alert: QuorateProblem
        expr: >-
          cluster_code_subject_severity:quorate_alerts:held{
            code!~"noLeader|managerSilent|stateDiverged|stateMismatch|clockSkewed",
            code!~"backupFailing|backupOverdue|volumeBackupFailing|volumeBackupOverdue",
            code!~"diskLow|disksFull|stateNearlyFull|heapTooSmall|payloadStorageNearlyFull",
            code!~"nodesSilent|nodeLost|nodeDegraded|scheduleFailing|queueFailing",
            code!~"serviceDegraded|serviceCrashLooping|serviceBlocked|rolloutFailed|rolloutRolledBack|proxySilent"
          }
          unless (cluster_code_subject_severity:quorate_alerts:held{code="noNodeReady"} and on (cluster) cluster:quorate_nodes_lost:held > 0)
        for: 2m
        annotations:
          summary: 'Cluster {{ $labels.cluster }} has the alert {{ $labels.code }}{{ if $labels.subject }} for {{ $labels.subject }}{{ end }}: run quorate status for the details'
          runbook_url: docs/operations/runbook.md#quorateproblem
