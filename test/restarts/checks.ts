import { firstSeeds, type ListParts, REPLICATION, runTests } from '../checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'random-calls',
    what: 'After random valid calls, a manager that has restarted has the same state as the others.',
    tier: 'gate',
    guards: [...REPLICATION, 'src/manager', 'src/protocol', 'test/restarts'],
    command: runTests(['restarts/restarts.long'], { timeoutMinutes: 120 }),
    env: { TAP_TIMEOUT: '0' },
    seeds: firstSeeds(size, 50, 50),
  },
  {
    name: 'fuzz-calls',
    what: 'The check of `random-calls` also passes with new seeds.',
    tier: 'rotation',
    guards: ['src/cluster', 'src/model', 'test/restarts'],
    command: runTests(['restarts/restarts.long']),
    env: { TAP_TIMEOUT: '0' },
    fuzzing: { minutes: Number(size(3, 10)), seedsPerRound: 1 },
  },
];
