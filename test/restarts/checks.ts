import { firstSeeds, type ListParts, runTests } from '../checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'random-calls',
    what: 'After random valid calls, a manager that has restarted has the same state as the others.',
    tier: 'ci',
    command: runTests(['restarts/restarts.long'], { timeoutMinutes: 120 }),
    env: { TAP_TIMEOUT: '0' },
    seeds: { fixed: firstSeeds(size, 50, 50) },
    uses: ['test/sim'],
  },
];
