import { type ListParts, runTests } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'queries',
    what: 'promtool evaluates every published alert and query on the metrics of the situation that it is for.',
    tier: 'nightly',
    command: runTests(['queries/queries.long']),
    tools: ['promtool'],
    reads: ['pages'],
    uses: ['test/sim'],
  },
];
