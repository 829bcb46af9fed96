import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'monitoring',
    what: 'Outages are announced on time, and a real Prometheus and a real ntfy understand Quorate.',
    tier: 'gate',
    members: [
      {
        name: 'prometheus',
        what: 'A real Prometheus discovers the whole cluster, and the shipped rules fire.',
        guards: ['src/metrics', 'src/manager/metrics', 'deploy/prometheus'],
        command: runTests(['e2e/monitoring/prometheus.long']),
        tools: ['prometheus'],
      },
      {
        name: 'receivers',
        what: 'A real ntfy accepts our messages, and our JSON has the shape that a real Alertmanager sends.',
        guards: ['src/manager/notify'],
        command: runTests(['e2e/monitoring/receivers.long']),
        tools: ['prometheus-alertmanager', 'ntfy'],
      },
      {
        name: 'announced-outages',
        what: 'In virtual time, each way in which work can stop is announced on time, and ordinary days send nothing.',
        guards: [
          'src/manager/alerts',
          'src/manager/notify',
          'src/manager/leadership/queues',
          'docs/operations/alerts.md',
        ],
        command: runTests(['unit/manager/notify/outages.long']),
      },
    ],
  },
  {
    name: 'alerts',
    what: 'Notifications and the published PromQL queries report the situations that they are for.',
    tier: 'rotation',
    members: [
      {
        name: 'notifications',
        what: 'Real clusters announce dead machines and crash loops, and stay quiet during restarts.',
        guards: ['src/manager/notify', 'src/manager/alerts'],
        command: runTests(['e2e/monitoring/notifications.long']),
      },
      {
        name: 'promql',
        what: 'promtool evaluates every published alert and query on the metrics of the situation that it is for.',
        guards: [
          'src/metrics',
          'src/manager/alerts',
          'src/manager/metrics',
          'deploy/prometheus',
          'deploy/grafana',
          'test/integration/promql',
          'docs/guides/queues.md',
          'docs/operations/monitoring.md',
          'docs/operations/alerts.md',
        ],
        command: runTests(['integration/promql/queries.long']),
        tools: ['promtool'],
      },
    ],
  },
];
