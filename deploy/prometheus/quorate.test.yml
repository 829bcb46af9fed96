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

  - name: no backup is made any more, and then there is one again; another cluster makes none
    interval: 1m
    input_series:
      - *healthy
      - { series: 'quorate_backup_interval_seconds{cluster="c", component="manager", name="m1"}', values: '600x90' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{cluster="c", component="manager", name="m1"}', values: '0x59 3600x30' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{cluster="c", component="manager", name="m2"}', values: '0x90' }
      - { series: 'quorate_backup_interval_seconds{cluster="other", component="manager", name="m1"}', values: '0x90' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{cluster="other", component="manager", name="m1"}', values: '0x90' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples: []
      - expr: ALERTS{alertstate="firing"}
        eval_time: 55m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateBackupOverdue", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 62m
        exp_samples: []

  - name: no backup reaches the store, although the backups to a directory go on
    interval: 1m
    input_series:
      - *healthy
      - { series: 'quorate_backup_interval_seconds{cluster="c", component="manager", name="m1"}', values: '3600x60' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{cluster="c", component="manager", name="m1"}', values: '0+60x60' }
      - { series: 'quorate_backup_interval_seconds{cluster="c", component="manager", name="m1", destination="store"}', values: '600x60' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{cluster="c", component="manager", name="m1", destination="store"}', values: '0x60' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 55m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateBackupOverdue", alertstate="firing", severity="warning", cluster="c", destination="store"}', value: 1 }]

  - name: a damaged disk is not repaired
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_repairing{cluster="c", component="manager", name="m2"}', values: '0x1 1x40 0x20' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateManagerRepairing", alertstate="firing", severity="warning", cluster="c", component="manager", name="m2"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples: []

  - name: a manager diverges, and is replaced
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_state_mismatch{cluster="c", component="manager", name="m1"}', values: '0x7 1x1 0x40' }
      - { series: 'quorate_state_diverged{cluster="c", component="manager", name="m2"}', values: '0x9 1x20 0x20' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 4m30s, exp_samples: [] }
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateStateDiverged", alertstate="firing", severity="critical", cluster="c", component="manager", name="m2"}', value: 1 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 17m, exp_samples: [] }

  - name: the states differ without a majority
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_state_mismatch{cluster="c", component="manager", name="m1"}', values: '0x9 1x20 0x20' }
      - { series: 'quorate_state_mismatch{cluster="c", component="manager", name="m2"}', values: '0x9 1x20 0x20' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateStateMismatch", alertstate="firing", severity="critical", cluster="c"}', value: 1 }]
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 17m, exp_samples: [] }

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

  - name: a clock goes wrong
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_clock_offset_seconds{cluster="c", component="manager", name="m1"}', values: '0.01x100' }
      - { series: 'quorate_clock_offset_seconds{cluster="c", component="manager", name="m2"}', values: '0x9 -3x20 0x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateClockSkew", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: []

  - name: the state fills up
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_state_limit_bytes{cluster="c", name="m1", kind="tasks"}', values: '1000x100' }
      - { series: 'quorate_state_bytes{cluster="c", name="m1", kind="tasks"}', values: '500x9 900x20 500x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateStateNearlyFull", alertstate="firing", severity="warning", cluster="c", kind="tasks"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: []

  - name: unfinished tasks need the rest of a disk
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_storage_size_bytes{cluster="c", name="m1"}', values: '1000x30' }
      - { series: 'quorate_storage_free_bytes{cluster="c", name="m1"}', values: '500x30' }
      - { series: 'quorate_storage_nearly_full{cluster="c", name="m1"}', values: '1x30' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateDiskFull", alertstate="firing", severity="critical", cluster="c", name="m1"}', value: 1 }]

  - name: a disk fills up
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_storage_size_bytes{cluster="c", component="manager", name="m1"}', values: '1000x100' }
      - { series: 'quorate_storage_free_bytes{cluster="c", component="manager", name="m1"}', values: '500x9 99x20 500x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateDiskFull", alertstate="firing", severity="critical", cluster="c", component="manager", name="m1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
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

  - name: nearly all attempts of a queue fail, until a repair
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_queue_failing{cluster="c", component="manager", name="m1", queue="deliver"}', values: '_x4 1x10 stale' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateQueueFailing", alertstate="firing", severity="warning", cluster="c", queue="deliver"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 9m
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

  - name: a node is lost, and comes back
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_nodes{cluster="c", component="manager", name="m1", state="lost"}', values: '0x9 1x20 0x40' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateNodesLost", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 17m
        exp_samples: []

  - name: a node is degraded
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_node_degraded{cluster="c", component="manager", name="m1", node="w1"}', values: '1x10 stale' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateNodeDegraded", alertstate="firing", severity="warning", cluster="c", node="w1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: []

  - name: last attempts avoid a node
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_node_failing{cluster="c", component="manager", name="m1", node="w1"}', values: '1x10 stale' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateNodeFailing", alertstate="firing", severity="warning", cluster="c", node="w1"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples: []

  - name: a task is stuck
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_tasks_stuck{cluster="c", component="manager", name="m1"}', values: '1x10 stale' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
        exp_samples: [{ labels: 'ALERTS{alertname="QuorateTasksStuck", alertstate="firing", severity="warning", cluster="c"}', value: 1 }]
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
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
      - { series: 'quorate_raft_repairing{cluster="c", component="manager", name="m1"}', values: '0x9 _x3 0x60' }
      - { series: 'quorate_clock_offset_seconds{cluster="c", component="manager", name="m1"}', values: '0.002x9 _x4 0.003x60' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w1"}', values: '1x9 0 1x60' }
      - { series: 'up{cluster="c", component="manager", name="m2"}', values: '1x19 0x2 1x60' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m2"}', values: '1x19 _x3 0 1x60' }
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m2"}', values: '0x19 _x3 0x5 1x60' }
      - { series: 'quorate_raft_repairing{cluster="c", component="manager", name="m2"}', values: '0x19 _x3 0x60' }
      - { series: 'quorate_clock_offset_seconds{cluster="c", component="manager", name="m2"}', values: '0.002x19 _x4 0.003x60' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w2"}', values: '1x19 0 1x60' }
      - { series: 'up{cluster="c", component="manager", name="m3"}', values: '1x29 0x2 1x60' }
      - { series: 'quorate_raft_has_leader{cluster="c", component="manager", name="m3"}', values: '1x29 _x3 0 1x60' }
      - { series: 'quorate_raft_leaderships_total{cluster="c", component="manager", name="m3"}', values: '0x29 _x3 0x5 1x60' }
      - { series: 'quorate_raft_repairing{cluster="c", component="manager", name="m3"}', values: '0x29 _x3 0x60' }
      - { series: 'quorate_clock_offset_seconds{cluster="c", component="manager", name="m3"}', values: '0.002x29 _x4 0.003x60' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w3"}', values: '1x29 0 1x60' }
      - { series: 'quorate_raft_lag_seconds{cluster="c", component="manager", name="m3", manager="m1"}', values: '_x9 30+30x3 0x60' }
      - { series: 'quorate_http_requests_total{cluster="c", component="manager", name="m2", route="submitTasks", class="2xx"}', values: '0+100x100' }
      - { series: 'quorate_http_requests_total{cluster="c", component="manager", name="m2", route="submitTasks", class="5xx"}', values: '0x9 20x9 40x9 60x60' }
      - { series: 'quorate_nodes{cluster="c", component="manager", name="m2", state="lost"}', values: '0x100' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 6m30s, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 8m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 16m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 17m, exp_samples: [] }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 25m, exp_samples: [] }

  - name: one schedule no longer succeeds, and another fails once
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_schedules_failing{cluster="c", name="m1", schedule="nightly"}', values: '1x60' }
      - { series: 'quorate_schedules_failing{cluster="c", name="m1", schedule="poll"}', values: '1x10 stale' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 16m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateScheduleFailing", alertstate="firing", cluster="c", schedule="nightly", severity="warning"}', value: 1 }

  - name: services lack instances, for long or for a moment, and one is scaled to zero
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_service_desired_instances{cluster="c", name="m1", service="down"}', values: '2x60' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m1", service="down"}', values: '0x60' }
      - { series: 'quorate_service_desired_instances{cluster="c", name="m1", service="short"}', values: '3x60' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m1", service="short"}', values: '2x60' }
      - { series: 'quorate_service_desired_instances{cluster="c", name="m1", service="recovers"}', values: '3x60' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m1", service="recovers"}', values: '0x3 2x8 3x50' }
      - { series: 'quorate_service_desired_instances{cluster="c", name="m1", service="off"}', values: '0x60' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m1", service="off"}', values: '0x60' }
      - { series: 'quorate_service_blocked{cluster="c", name="m1", service="short"}', values: '1x60' }
      - { series: 'quorate_service_blocked{cluster="c", name="m1", service="recovers"}', values: '1x6 0x50' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 4m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceDown", alertstate="firing", cluster="c", service="down", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 11m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceDown", alertstate="firing", cluster="c", service="down", severity="critical"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateServiceDegraded", alertstate="firing", cluster="c", service="short", severity="warning"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateServiceBlocked", alertstate="firing", cluster="c", service="short", severity="warning"}', value: 1 }

  - name: the proxy stops fetching its routes
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_proxy_silent_seconds{cluster="c", name="m1"}', values: '1 30 1 1+30x20' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProxySilent", alertstate="firing", cluster="c", severity="critical"}', value: 1 }

  - name: the backups of a volume fail, become overdue, and then succeed; another volume fails only once
    interval: 1m
    input_series:
      - *healthy
      - { series: 'quorate_volume_backup_failing{cluster="c", name="m1", volume="db"}', values: '1x29 0x30' }
      - { series: 'quorate_volume_backup_overdue{cluster="c", name="m1", volume="db"}', values: '0x29 1x9 0x20' }
      - { series: 'quorate_volume_backup_failing{cluster="c", name="m1", volume="files"}', values: '0x14 1x6 0x40' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateVolumeBackupFailing", alertstate="firing", cluster="c", severity="warning", volume="db"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateVolumeBackupOverdue", alertstate="firing", cluster="c", severity="critical", volume="db"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 41m, exp_samples: [] }

  - name: a rollout fails, another is rolled back, and a third completes
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_service_rollout_state{cluster="c", name="m1", service="first", state="failed"}', values: '1x60' }
      - { series: 'quorate_service_rollout_state{cluster="c", name="m1", service="good", state="complete"}', values: '1x60' }
      - { series: 'quorate_service_rollout_failure_timestamp_seconds{cluster="c", name="m1", service="good"}', values: '0x60' }
      - { series: 'quorate_service_rollout_state{cluster="c", name="m1", service="back", state="rolledBack"}', values: '1x130' }
      - { series: 'quorate_service_rollout_failure_timestamp_seconds{cluster="c", name="m1", service="back"}', values: '1x130' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 2m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceRolloutFailed", alertstate="firing", cluster="c", service="first", severity="warning"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateServiceRolloutFailed", alertstate="firing", cluster="c", service="back", severity="warning"}', value: 1 }
      - { expr: 'ALERTS{alertname="QuorateServiceRolloutFailed"}', eval_time: 62m, exp_samples: [] }

  - name: instances of one service keep failing, and another loses many at once
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_service_instance_failures_total{cluster="c", name="m1", service="loop"}', values: '0+1x60' }
      - { series: 'quorate_service_instance_failures_total{cluster="c", name="m1", service="once"}', values: '0x4 20x56' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 14m, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceCrashLooping", alertstate="firing", cluster="c", service="loop", severity="warning"}', value: 1 }

  - name: workers and a manager are taken away
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="worker", name="w1"}', values: '1x60' }
      - { series: 'up{cluster="c", component="worker", name="w2"}', values: '1x9 0 stale' }
      - { series: 'up{cluster="c", component="worker", name="w3"}', values: '1x9 0 stale' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w2"}', values: '1x9 stale' }
      - { series: 'quorate_worker_registered{cluster="c", component="worker", name="w3"}', values: '1x9 0 stale' }
      - { series: 'quorate_nodes{cluster="c", component="manager", name="m1", state="ready"}', values: '3x9 1x60' }
      - { series: 'quorate_nodes{cluster="c", component="manager", name="m1", state="stopped"}', values: '0x9 1x60' }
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
      - { series: 'quorate_service_desired_instances{cluster="c", name="m1", service="db"}', values: '1x3 stale _x11 1x24' }
      - { series: 'quorate_service_desired_instances{cluster="c", name="m2", service="db"}', values: '_x5 1x9 stale' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m1", service="db"}', values: '0x3 stale _x11 0x7 1x16' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m2", service="db"}', values: '_x5 0x9 stale' }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 2m30s, exp_samples: [] }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 3m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceDown", alertstate="firing", cluster="c", service="db", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 7m30s
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceDown", alertstate="firing", cluster="c", service="db", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 8m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceDown", alertstate="firing", cluster="c", service="db", severity="critical"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 13m, exp_samples: [] }

  - name: the majority is lost while a service is down, and the service has been removed when a leader is back
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x60' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x9 0x29 1x20' }
      - { series: 'quorate_service_desired_instances{cluster="c", name="m1", service="db"}', values: '1x9 stale' }
      - { series: 'quorate_service_healthy_instances{cluster="c", name="m1", service="db"}', values: '0x9 stale' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 19m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceDown", alertstate="firing", cluster="c", service="db", severity="critical"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 21m, exp_samples: [] }

  - name: a service exits every two minutes, and the leader changes every ten minutes
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x60' }
      - { series: 'quorate_service_instance_failures_total{cluster="c", name="m1", service="db"}', values: '0 0 0 0 1 1 1 1 2 2 2 2 3 3 3 3 4 4 4 4 stale' }
      - { series: 'quorate_service_instance_failures_total{cluster="c", name="m2", service="db"}', values: '_x20 5 5 5 5 6 6 6 6 7 7 7 7 8 8 8 8 9 9 9 9 stale' }
      - { series: 'quorate_service_instance_failures_total{cluster="c", name="m3", service="db"}', values: '_x40 10 10 10 10 11 11 11 11 12 12 12 12 13 13 13 13 14 14 14 14 15 stale' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 26m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateServiceCrashLooping", alertstate="firing", cluster="c", service="db", severity="warning"}', value: 1 }

  - name: a new leader counts the silence of the proxy from zero, and the proxy comes back later
    interval: 30s
    input_series:
      - *healthy
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x40' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x9 0x30' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m2"}', values: '0x9 1x30' }
      - { series: 'quorate_raft_term{cluster="c", name="m2"}', values: '1x9 2x30' }
      - { series: 'quorate_proxy_silent_seconds{cluster="c", name="m1"}', values: '0+30x9 stale' }
      - { series: 'quorate_proxy_silent_seconds{cluster="c", name="m2"}', values: '_x10 10+30x9 1x20' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProxySilent", alertstate="firing", cluster="c", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 6m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProxySilent", alertstate="firing", cluster="c", severity="critical"}', value: 1 }
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 7m30s
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateProxySilent", alertstate="firing", cluster="c", severity="critical"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: [] }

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

  - name: dead processes are reported after a manager of 0.7.0 has taken over
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_raft_is_leader{cluster="c", name="m1"}', values: '1x9 0x40' }
      - { series: 'quorate_raft_is_leader{cluster="c", name="m3"}', values: '0x9 1x40' }
      - { series: 'up{cluster="c", component="manager", name="m1"}', values: '1x9 0x40' }
      - { series: 'up{cluster="c", component="manager", name="m3"}', values: '1x50' }
      - { series: 'up{cluster="c", component="worker", name="w1"}', values: '1x9 0x40' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m1"}', values: '1x9 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="manager", target="m3"}', values: '1x9 stale' }
      - { series: 'quorate_prometheus_target{cluster="c", name="m1", kind="worker", target="w1"}', values: '1x9 stale' }
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 11m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateManagerDown", alertstate="firing", cluster="c", component="manager", name="m1", severity="warning"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateWorkerDown", alertstate="firing", cluster="c", component="worker", name="w1", severity="warning"}', value: 1 }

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

  - name: a code of a later release fires, but a code that has its own rule or is not sent does not
    interval: 30s
    input_series:
      - *healthy
      - { series: 'quorate_nodes{cluster="c", state="lost"}', values: '1x20' }
      - { series: 'quorate_alerts{cluster="c", code="nodeLost", subject="w1", severity="critical", notify="true"}', values: '1x20' }
      - { series: 'quorate_alerts{cluster="c", code="noNodeReady", severity="warning", notify="true"}', values: '1x20' }
      - { series: 'quorate_alerts{cluster="c", code="queueLate", subject="mail", severity="warning", notify="false"}', values: '1x20' }
      - { series: 'quorate_alerts{cluster="c", code="somethingNew", severity="warning", notify="true"}', values: '1x20' }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - { labels: 'ALERTS{alertname="QuorateNodesLost", alertstate="firing", severity="warning", cluster="c"}', value: 1 }
          - { labels: 'ALERTS{alertname="QuorateProblem", alertstate="firing", severity="warning", cluster="c", code="somethingNew"}', value: 1 }
