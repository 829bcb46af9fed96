import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'invalid-calls',
    what: 'No random invalid call stops a manager.',
    tier: 'rotation',
    guards: [
      'src/protocol',
      'src/manager/api/handlers',
      'src/manager/services',
      'src/manager/specs',
      'test/unit/manager/fuzz',
    ],
    command: runTests(['unit/manager/fuzz/fuzz.long'], { timeoutMinutes: 300 }),
    env: { TAP_TIMEOUT: '0' },
    fuzzing: { minutes: Number(size(1, 20)), seedsPerRound: Number(size(1, 3)) },
  },
  {
    name: 'peer-garbage',
    what: 'A manager survives a known peer that keeps sending garbage.',
    tier: 'rotation',
    guards: ['src/manager/peers'],
    command: runTests(['unit/manager/peers/peers.test']),
    env: { GARBAGE: size(4_000, 20_000) },
  },
  {
    name: 'lost-majority',
    what: 'Two of three managers are replaced by empty ones, and the survivor recovers the cluster.',
    tier: 'rotation',
    guards: ['src/manager/bootstrap', 'src/manager/members'],
    command: runTests(['unit/manager/recovery/lost-majority.long']),
    env: { ROUNDS: size(1, 12) },
  },
];
