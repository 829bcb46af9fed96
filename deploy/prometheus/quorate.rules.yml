# Alerts and recording rules for Quorate. docs/operations/monitoring.md#prometheus says how Prometheus finds the targets, docs/operations/alerts.md what to do about each alert.
# Check a change with: promtool test rules quorate.test.yml
#
# The managers decide what is a problem, and QuorateProblem passes on their verdict. Add another rule only for something
# that the managers do not judge, or cannot report.
#
# The figures of the cluster's state exist only while Prometheus sees a leader. During a failover, Prometheus can
# scrape the old leader after it has stepped down, and the new leader before it has taken over. An alert on the plain
# figure would then end, and would have to wait again. So the alerts use the rules whose names end in `:held`. Each of
# those rules keeps its last value until a leader is seen, or until the cluster has no managers left among the targets.
groups:
  - name: quorate-alerts
    rules:
      # The alerts of `quorate status` that a notification channel gets by default, and some further warnings. A new
      # leader learns of some problems only when the workers have reconnected, so an alert that is firing is also held
      # for two minutes after an election. The managers leave out noFailureTolerance while they report managerSilent. If
      # that warning is already firing, it is held, because it would otherwise count as resolved when things get worse.
      - record: cluster_code_subject_severity:quorate_alerts:held
        expr: >-
          max by (cluster, code, subject, severity) (
            quorate_alerts{notify="true"}
            or quorate_alerts{code=~"noFailureTolerance|managerRepairing|nodeFailing|taskStuck|serviceBlocked|rolloutRolledBack"}
          )
          or (cluster_code_subject_severity:quorate_alerts:held unless on (cluster) quorate_raft_is_leader == 1) and on (cluster) up{component="manager"}
          or cluster_code_subject_severity:quorate_alerts:held
            and on (cluster, code, subject, severity) ALERTS{alertname="QuorateProblem", alertstate="firing"}
            and on (cluster) changes(quorate_raft_term[2m]) > 0
          or cluster_code_subject_severity:quorate_alerts:held{code="noFailureTolerance"}
            and on (cluster, code, subject, severity) ALERTS{alertname="QuorateProblem", alertstate="firing"}
            and on (cluster) quorate_alerts{code="managerSilent"}
      # If a worker is lost for one minute in every three, its alert never lasts long enough to fire. So the gaps of an
      # alert are bridged once it has appeared six times within half an hour, for five minutes in all (20 steps of 15 s).
      # A rolling restart of five agents stays below that.
      - record: cluster_code_subject_severity:quorate_alerts:flapping
        expr: >-
          max_over_time(cluster_code_subject_severity:quorate_alerts:held[5m])
          and count_over_time((cluster_code_subject_severity:quorate_alerts:held unless cluster_code_subject_severity:quorate_alerts:held offset 15s)[30m:15s]) >= 6
          and count_over_time(cluster_code_subject_severity:quorate_alerts:held[30m:15s]) >= 20
      # The label `severity` comes from the managers.
      - alert: QuorateProblem
        expr: cluster_code_subject_severity:quorate_alerts:held or cluster_code_subject_severity:quorate_alerts:flapping
        for: 2m
        annotations:
          summary: 'Cluster {{ $labels.cluster }} has the alert {{ $labels.code }}{{ if $labels.subject }} for {{ $labels.subject }}{{ end }}: run quorate status for the details'
          runbook: 'docs/operations/alerts.md#{{ $labels.code | toLower }}'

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

  - name: quorate-managers
    rules:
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
      # The managers and workers that the leader lists for Prometheus.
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
          runbook: docs/operations/alerts.md#noleader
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
          runbook: docs/operations/alerts.md#quoratetargetsmissing
      - alert: QuorateManagerDown
        # If a manager has moved, an old list may still have its old address beside the new address.
        expr: >-
          up{component="manager"} == 0
          unless on (cluster, component, name) cluster_component_name:quorate_prometheus_target:left
          unless on (job, cluster, component, name) up == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.name }} of cluster {{ $labels.cluster }} is unreachable for Prometheus'
          runbook: docs/operations/alerts.md#quoratemanagerdown
      - alert: QuorateManagerLagging
        expr: cluster_manager:quorate_raft_lag_seconds:held > 30
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.manager }} of cluster {{ $labels.cluster }} is {{ humanizeDuration $value }} behind its leader'
          runbook: docs/operations/alerts.md#quoratemanagerlagging
      - alert: QuorateFrequentLeaderChanges
        expr: sum by (cluster) (increase(quorate_raft_leaderships_total[30m])) > 6
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The leader of cluster {{ $labels.cluster }} has changed {{ $value | printf "%.0f" }} times in half an hour'
          runbook: docs/operations/alerts.md#quoratefrequentleaderchanges
      - alert: QuorateDiskSlow
        expr: cluster_name:quorate_storage_write_duration_seconds:p99_5m > 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The slowest 1% of the disk writes of manager {{ $labels.name }} of cluster {{ $labels.cluster }} take {{ humanizeDuration $value }} or more'
          runbook: docs/operations/alerts.md#quoratediskslow
      - alert: QuorateEventLoopSlow
        expr: quorate_event_loop_delay_seconds{component="manager"} > 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Manager {{ $labels.name }} of cluster {{ $labels.cluster }} is too busy: its event loop is running {{ humanizeDuration $value }} late'
          runbook: docs/operations/alerts.md#quorateeventloopslow
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiration_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'A certificate ({{ $labels.use }}) of manager {{ $labels.name }} of cluster {{ $labels.cluster }} expires in {{ humanizeDuration $value }}'
          runbook: docs/operations/alerts.md#quoratecertificateexpiring

  - name: quorate-api
    rules:
      - alert: QuorateHighSubmitLatency
        expr: cluster_route:quorate_http_request_duration_seconds:p99_5m{route=~"submitTasks?"} > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The slowest 1% of the submits to cluster {{ $labels.cluster }} take {{ humanizeDuration $value }} or more'
          runbook: docs/operations/alerts.md#quoratehighsubmitlatency
      - alert: QuorateHighErrorRate
        expr: cluster:quorate_http_requests_failed:ratio5m > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Cluster {{ $labels.cluster }} fails {{ humanizePercentage $value }} of all requests with a server error'
          runbook: docs/operations/alerts.md#quoratehigherrorrate
      - alert: QuorateOverloaded
        expr: sum by (cluster) (rate(quorate_proposals_rejected_total[5m]) or rate(quorate_requests_shed_total[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Cluster {{ $labels.cluster }} is rejecting requests, because it receives more requests than it can handle'
          runbook: docs/operations/alerts.md#quorateoverloaded

  - name: quorate-tasks
    rules:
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
          runbook: docs/operations/alerts.md#quoratehighqueuelatency
      - alert: QuorateHighTaskFailureRate
        expr: >-
          cluster:quorate_tasks_failed:ratio10m > 0.05
          and sum by (cluster) (increase(quorate_tasks_finished_total{outcome="failed"}[10m])) >= 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ humanizePercentage $value }} of the tasks of cluster {{ $labels.cluster }} are failing'
          runbook: docs/operations/alerts.md#quoratehightaskfailurerate

  - name: quorate-workers
    rules:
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
          runbook: docs/operations/alerts.md#quorateworkerdown
      # Without a leader there is one alert, not one for each worker.
      - alert: QuorateWorkerNotConnected
        expr: quorate_worker_registered == 0 and on (cluster) max by (cluster) (quorate_raft_has_leader) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.name }} is running, but is not registered with cluster {{ $labels.cluster }}, so it gets no tasks'
          runbook: docs/operations/alerts.md#quorateworkernotconnected
