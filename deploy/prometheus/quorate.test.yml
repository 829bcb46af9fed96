# promtool test rules quorate.test.yml
# Each alert fires and clears; none fires while managers are restarted one after the other, nor when workers are taken away.
rule_files: [quorate.rules.yml]
evaluation_interval: 30s

tests:
  - name: no manager knows a leader
    interval: 30s
    input_series:
      # Another cluster, which keeps QuorateTargetsMissing quiet in the tests of other alerts.
      - &healthy { series: 'up{cluster="other", component="manager", name="m1"}', values: '1x1000' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m1"}', values: '1x9 0x9 1x20' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m2"}', values: '1x9 0x9 1x20' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m3"}', values: '1x9 0x9 1x20' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w1"}', values: '1x9 0x9 1x20' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateNoLeader", alertstate="firing", severity="critical", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples: []

  - name: a manager that was behind becomes unreachable, and then recovers
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_is_leader{cluster="c", component="manager", name="m1"}', values: '1x40' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="noFailureTolerance", subject="m2", severity="warning", notify="false"}', values: '1x9 stale' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="managerSilent", subject="m2", severity="critical", notify="true"}', values: '_x10 1x9 stale' }
    promql_expr_test:
      - expr: count by (code) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{ labels: '{code="noFailureTolerance"}', value: 1 }]
      - expr: count by (code) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{ labels: '{code="noFailureTolerance"}', value: 1 }, { labels: '{code="managerSilent"}', value: 1 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: [] }

  - name: an unreachable manager holds neither another alert, nor a warning that had not fired yet
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_is_leader{cluster="c", component="manager", name="m1"}', values: '1x40' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="scheduleFailing", subject="s", severity="critical", notify="true"}', values: '1x11 stale' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="noFailureTolerance", subject="m2", severity="warning", notify="false"}', values: '_x9 1 stale' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="managerSilent", subject="m2", severity="critical", notify="true"}', values: '_x10 1x9' }
    promql_expr_test:
      - expr: count by (code) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: [{ labels: '{code="managerSilent"}', value: 1 }]

  - name: no manager answers
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x9 0x2 1x30' }
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x9 0x2 1x30' }
      - { series: 'up{cluster="c", component="manager", name="m3"}', values: '1x9 0x2 1x30' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m15s
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateNoLeader", alertstate="firing", severity="critical", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: []

  - name: Prometheus starts without data while all managers are down
    interval: 30s
    input_series:
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '_x40 1x10' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateTargetsMissing", alertstate="firing", severity="critical", component="manager"}', value: 1 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: [] }

  - name: Prometheus restarts while all managers are down
    interval: 30s
    input_series:
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x9 _x30 1x10' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateTargetsMissing", alertstate="firing", severity="critical", cluster="c"}', value: 1 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: [] }

  - name: Prometheus restarts while one of two clusters is down
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x9 _x30 1x10' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 13m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateTargetsMissing", alertstate="firing", severity="critical", cluster="c"}', value: 1 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 22m, exp_samples: [] }

  - name: a manager is down
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x9 0x9 1x20' }
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x40' }
      - { series: 'quorate_raft_lag_seconds{cluster="c", component="manager", name="m2", manager="m1"}', values: '0x9 30+30x9 0x20' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateManagerDown", alertstate="firing", severity="warning", cluster="c", component="manager", name="m1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples: []

  - name: a manager is behind
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_lag_seconds{cluster="c", component="manager", name="m1", manager="m3"}', values: '0x9 30+30x15 0x20' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateManagerLagging", alertstate="firing", severity="warning", cluster="c", manager="m3"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples: []

  - name: leadership does not stay
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m1"}', values: '0x9 1+1x9 10x120' }
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m2"}', values: '0x9 1+1x9 10x120' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateFrequentLeaderChanges", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 50m
        exp_samples: []

  - name: a disk is slow
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_storage_write_duration_seconds_bucket{cluster="c", component="manager", name="m1", le="0.1"}', values: '0x200' }
      - { series: 'quorate_storage_write_duration_seconds_bucket{cluster="c", component="manager", name="m1", le="0.5"}', values: '0+10x60 600x100' }
      - { series: 'quorate_storage_write_duration_seconds_bucket{cluster="c", component="manager", name="m1", le="+Inf"}', values: '0+10x60 600x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateDiskSlow", alertstate="firing", severity="warning", cluster="c", name="m1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples: []

  - name: a manager is too busy
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_event_loop_delay_seconds{cluster="c", component="manager", name="m1"}', values: '0.001x9 0.4x40 0.001x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateEventLoopSlow", alertstate="firing", severity="warning", cluster="c", component="manager", name="m1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 27m
        exp_samples: []

  - name: a certificate is not renewed
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_certificate_expiration_timestamp_seconds{cluster="c", component="manager", name="m1", use="api"}', values: '864000x150 8640000x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 70m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateCertificateExpiring", alertstate="firing", severity="warning", cluster="c", component="manager", name="m1", use="api"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 80m
        exp_samples: []

  - name: submits are slow
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_http_request_duration_seconds_bucket{cluster="c", component="manager", name="m1", route="submitTasks", le="0.5"}', values: '0x200' }
      - { series: 'quorate_http_request_duration_seconds_bucket{cluster="c", component="manager", name="m1", route="submitTasks", le="2"}', values: '0+10x60 600x100' }
      - { series: 'quorate_http_request_duration_seconds_bucket{cluster="c", component="manager", name="m1", route="submitTasks", le="+Inf"}', values: '0+10x60 600x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateHighSubmitLatency", alertstate="firing", severity="warning", cluster="c", route="submitTasks"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples: []

  - name: requests fail
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_http_requests_total{cluster="c", component="manager", name="m1", route="submitTasks", class="2xx"}', values: '0+100x200' }
      - { series: 'quorate_http_requests_total{cluster="c", component="manager", name="m1", route="submitTasks", class="5xx"}', values: '0x9 0+10x40 400x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateHighErrorRate", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples: []

  - name: the queues are full
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_proposals_rejected_total{cluster="c", component="manager", name="m1"}', values: '0x9 0+10x40 400x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateOverloaded", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples: []

  - name: submits are shed
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_requests_shed_total{class="submit", cluster="c", component="manager", name="m1"}', values: '0x9 0+10x40 400x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateOverloaded", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples: []

  - name: a task waits
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_tasks_longest_wait_seconds{cluster="c", component="manager", name="m1"}', values: '0+30x40 0x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 18m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateHighQueueLatency", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 22m
        exp_samples: []

  - name: tasks fail
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_tasks_finished_total{cluster="c", component="manager", name="m1", handler="resize", outcome="succeeded"}', values: '0+100x200' }
      - { series: 'quorate_tasks_finished_total{cluster="c", component="manager", name="m1", handler="resize", outcome="failed"}', values: '0x9 0+20x40 800x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateHighTaskFailureRate", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples: []

  - name: two of three tasks fail, on a quiet day
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_tasks_finished_total{cluster="c", component="manager", name="m1", handler="resize", outcome="succeeded"}', values: '0x9 1x100' }
      - { series: 'quorate_tasks_finished_total{cluster="c", component="manager", name="m1", handler="resize", outcome="failed"}', values: '0x9 2x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 45m
        exp_samples: []

  - name: a worker does not answer
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="worker", name="w1"}', values: '1x9 0x20 1x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateWorkerDown", alertstate="firing", severity="warning", cluster="c", component="worker", name="w1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples: []

  - name: a worker finds no leader
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w1"}', values: '1x9 0x20 1x40' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m1"}', values: '1x100' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateWorkerNotConnected", alertstate="firing", severity="warning", cluster="c", component="worker", name="w1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples: []

  - name: managers are restarted one after the other, each down for a minute and a half
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x9 0x2 1x60' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m1"}', values: '1x9 _x3 0 1x60' }
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m1"}', values: '1x9 _x3 0x5 1x60' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w1"}', values: '1x9 0 1x60' }
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x19 0x2 1x60' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m2"}', values: '1x19 _x3 0 1x60' }
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m2"}', values: '0x19 _x3 0x5 1x60' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w2"}', values: '1x19 0 1x60' }
      - { series: 'up{cluster="c", component="manager", name="m3"}', values: '1x29 0x2 1x60' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m3"}', values: '1x29 _x3 0 1x60' }
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m3"}', values: '0x29 _x3 0x5 1x60' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w3"}', values: '1x29 0 1x60' }
      - { series: 'quorate_raft_lag_seconds{cluster="c", component="manager", name="m3", manager="m1"}', values: '_x9 30+30x3 0x60' }
      - { series: 'quorate_http_requests_total{cluster="c", component="manager", name="m2", route="submitTasks", class="2xx"}', values: '0+100x100' }
      - { series: 'quorate_http_requests_total{cluster="c", component="manager", name="m2", route="submitTasks", class="5xx"}', values: '0x9 20x9 40x9 60x60' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 6m30s, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 8m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 16m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 17m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: [] }

  - name: workers and a manager are taken away
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="worker", name="w1"}', values: '1x60' }
      - { series: 'up{cluster="c", component="worker", name="w2"}', values: '1x9 0 stale' }
      - { series: 'up{cluster="c", component="worker", name="w3"}', values: '1x9 0 stale' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w2"}', values: '1x9 stale' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w3"}', values: '1x9 0 stale' }
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x60' }
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x9 0 stale' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m1"}', values: '1x60' }
      - { series: 'quorate_raft_lag_seconds{cluster="c", component="manager", name="m1", manager="m2"}', values: '0x9 30 stale' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 6m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: [] }

  - name: a service is down through two failovers, in each of which one evaluation sees no leader
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x40' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x3 0x11 1x24' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m2"}', values: '0x4 1x9 0x25' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="serviceDegraded", subject="db", severity="critical", notify="true"}', values: '1x3 stale _x11 1x7 stale' }
      - { series: 'quorate_alerts{cluster="c", name="m2", code="serviceDegraded", subject="db", severity="critical", notify="true"}', values: '_x5 1x9 stale' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 1m30s, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 2m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProblem", alertstate="firing", cluster="c", code="serviceDegraded", subject="db", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 7m30s
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProblem", alertstate="firing", cluster="c", code="serviceDegraded", subject="db", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProblem", alertstate="firing", cluster="c", code="serviceDegraded", subject="db", severity="critical"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 13m, exp_samples: [] }

  - name: the majority is lost while a service is down, and the service has been removed when a leader is back
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x60' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x9 0x29 1x20' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="serviceDegraded", subject="db", severity="critical", notify="true"}', values: '1x9 stale' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 19m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProblem", alertstate="firing", cluster="c", code="serviceDegraded", subject="db", severity="critical"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 21m, exp_samples: [] }

  - name: a dead manager keeps a stopped worker and itself in the targets, and another worker dies later
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x100' }
      - { series: 'up{cluster="c", component="manager", name="m1", instance="alpha"}', values: '1x100' }
      - { series: 'up{cluster="c", component="manager", name="m2", instance="beta"}', values: '1x3 0x96' }
      - { series: 'up{cluster="c", component="worker", name="w1", instance="gamma"}', values: '1x9 0x90' }
      - { series: 'up{cluster="c", component="worker", name="w2", instance="delta"}', values: '1x59 0x40' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m1"}', values: '1x100' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m2"}', values: '1x29 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="worker", target="w1"}', values: '1x9 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="worker", target="w2"}', values: '1x100' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 14m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateManagerDown", alertstate="firing", cluster="c", component="manager", name="m2", instance="beta", severity="warning"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 17m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 29m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 45m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateWorkerDown", alertstate="firing", cluster="c", component="worker", name="w2", instance="delta", severity="warning"}', value: 1 }

  - name: dead processes are reported without a leader, but a worker that left before is not
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x19 0x40' }
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x60' }
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x19 0x40' }
      - { series: 'up{cluster="c", component="worker", name="w1"}', values: '1x9 0x50' }
      - { series: 'up{cluster="c", component="worker", name="w2"}', values: '1x24 0x35' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m1"}', values: '1x19 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m2"}', values: '1x19 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="worker", target="w1"}', values: '1x9 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="worker", target="w2"}', values: '1x19 stale' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 28m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateManagerDown", alertstate="firing", cluster="c", component="manager", name="m2", severity="warning"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateWorkerDown", alertstate="firing", cluster="c", component="worker", name="w2", severity="warning"}', value: 1 }

  - name: a worker that the leader has never listed is reported, and the old address of a moved worker is not
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x20' }
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x20' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m1"}', values: '1x20' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="worker", target="w1"}', values: '1x20' }
      - { series: 'up{cluster="c", component="worker", name="w1", instance="old"}', values: '0x20' }
      - { series: 'up{cluster="c", component="worker", name="w1", instance="new"}', values: '1x20' }
      - { series: 'up{cluster="c", component="worker", name="w-renamed"}', values: '0x20' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateWorkerDown", alertstate="firing", cluster="c", component="worker", name="w-renamed", severity="warning"}', value: 1 }

  - name: an alert of quorate status outlasts a failover, although the new leader learns of it late
    interval: 30s
    input_series:
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x40' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x9 0x30' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m2"}', values: '0x11 1x28' }
      - { series: 'quorate_raft_term{cluster="c", name="m2"}', values: '1x11 2x28' }
      - { series: 'quorate_alerts{cluster="c", name="m1", code="engineSilent", subject="w1", severity="critical", notify="true"}', values: '1x9 stale' }
      - { series: 'quorate_alerts{cluster="c", name="m2", code="engineSilent", subject="w1", severity="critical", notify="true"}', values: '_x14 1x9 stale' }
      # An alert that was there only for a moment before the election must not be held until it fires.
      - { series: 'quorate_alerts{cluster="c", name="m1", code="noNodeReady", severity="warning", notify="true"}', values: '_x9 1 stale' }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 15m
        exp_samples: [{ labels: '{alertname="QuorateProblem", alertstate="firing", severity="critical", cluster="c", code="engineSilent", subject="w1"}', value: 20 }]

  - name: an alert keeps its severity and leads to its entry, even for a later release, but a minor warning does not fire
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_alerts{cluster="c", code="nodeLost", subject="w1", severity="critical", notify="true"}', values: '1x20' }
      - { series: 'quorate_alerts{cluster="c", code="queueLate", subject="mail", severity="warning", notify="false"}', values: '1x20' }
      - { series: 'quorate_alerts{cluster="c", code="somethingNew", severity="warning", notify="true"}', values: '1x20' }
    alert_rule_test:
      - alertname: QuorateProblem
        eval_time: 5m
        exp_alerts:
          - exp_labels: { cluster: c, code: nodeLost, subject: w1, severity: critical }
            exp_annotations:
              summary: 'Cluster c has the alert nodeLost for w1: run quorate status for the details'
              runbook: docs/operations/alerts.md#nodelost
          - exp_labels: { cluster: c, code: somethingNew, severity: warning }
            exp_annotations:
              summary: 'Cluster c has the alert somethingNew: run quorate status for the details'
              runbook: docs/operations/alerts.md#somethingnew

  - name: an alert that keeps returning fires without interruption, although it never lasts two minutes
    interval: 30s
    input_series:
      - *healthy
      - series: 'quorate_alerts{cluster="c", code="nodeLost", subject="w1", severity="critical", notify="true"}'
        values: '1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale'
      # Five agents restart in turn, and each restart affects the same service.
      - series: 'quorate_alerts{cluster="c", code="serviceDegraded", subject="web", severity="critical", notify="true"}'
        values: '1x2 stale 1x2 stale 1x2 stale 1x2 stale 1x2 stale'
      # These moments do not add up to five minutes.
      - series: 'quorate_alerts{cluster="c", code="queueFull", subject="mail", severity="warning", notify="true"}'
        values: '1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale 1 stale'
    promql_expr_test:
      # From minute 12 to minute 20.
      - expr: count_over_time(ALERTS{alertstate="firing"}[19m45s])
        eval_time: 19m45s
        exp_samples: [{ labels: '{alertname="QuorateProblem", alertstate="firing", severity="critical", cluster="c", code="nodeLost", subject="w1"}', value: 16 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 21m, exp_samples: [] }
