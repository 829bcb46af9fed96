import { type ListParts, runTests } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'queries',
    what: 'promtool evaluates every published alert and query on the metrics of the situation that it is for.',
    tier: 'rotation',
    guards: [
      'src/metrics',
      'src/manager/alerts',
      'src/manager/metrics',
      'deploy/prometheus',
      'deploy/grafana',
      'test/queries',
      'docs/guides/queues.md',
      'docs/operations/metrics.md',
      'docs/operations/alerts.md',
    ],
    command: runTests(['queries/queries.long']),
    tools: ['promtool'],
  },
];
