import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'prometheus',
    what: 'A real Prometheus discovers the whole cluster, and the shipped rules fire.',
    tier: 'gate',
    guards: ['src/metrics', 'src/manager/metrics', 'deploy/prometheus'],
    command: runTests(['e2e/monitoring/prometheus.long']),
    tools: ['prometheus'],
  },
  {
    name: 'notifications',
    what: 'Real clusters announce dead machines and crash loops, and stay quiet during restarts.',
    tier: 'rotation',
    guards: ['src/manager/notify', 'src/manager/alerts'],
    command: runTests(['e2e/monitoring/notifications.long']),
  },
  {
    name: 'receivers',
    what: 'A real ntfy accepts our messages, and our JSON has the shape that a real Alertmanager sends.',
    tier: 'gate',
    guards: ['src/manager/notify'],
    command: runTests(['e2e/monitoring/receivers.long']),
    tools: ['prometheus-alertmanager', 'ntfy'],
  },
  {
    name: 'announced-outages',
    what: 'In virtual time, each way in which work can stop is announced on time, and ordinary days send nothing.',
    tier: 'gate',
    guards: [
      'src/manager/alerts',
      'src/manager/notify',
      'src/manager/leadership/queues',
      'docs/operations/alerts.md',
    ],
    command: runTests(['unit/manager/notify/outages.long']),
  },
];
