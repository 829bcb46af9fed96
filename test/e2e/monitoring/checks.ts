import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'prometheus',
    what: 'A real Prometheus discovers the whole cluster, and the shipped rules fire.',
    tier: 'nightly',
    command: runTests(['e2e/monitoring/prometheus.long']),
    tools: ['prometheus'],
    reads: ['pages'],
  },
];
