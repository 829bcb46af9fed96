import { firstSeeds, type ListParts, REPLICATION, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = (size) => [
  {
    name: 'state-after-restart',
    what: 'After random valid calls, a manager that has restarted has the same state as the others.',
    tier: 'gate',
    members: [
      {
        name: 'fixed-seeds',
        what: 'The check passes with the seeds that it always gets.',
        guards: [...REPLICATION, 'src/manager', 'src/protocol', 'test/simulation/restarts'],
        command: runTests(['simulation/restarts/restarts.long'], { timeoutMinutes: 120 }),
        env: { TAP_TIMEOUT: '0' },
        seeds: firstSeeds(size, 50, 50),
      },
      {
        name: 'new-seeds',
        what: 'The same check passes with new seeds.',
        guards: ['src/cluster', 'src/model', 'test/simulation/restarts'],
        command: runTests(['simulation/restarts/restarts.long']),
        env: { TAP_TIMEOUT: '0' },
        fuzzing: { minutes: Number(size(3, 10)), seedsPerRound: 1 },
      },
    ],
  },
];
