import { type ListParts, runProgram, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = (size) => [
  {
    name: 'bad-input',
    what: 'Invalid calls, random requests and garbage from peers stop no manager.',
    tier: 'rotation',
    members: [
      {
        name: 'invalid-calls',
        what: 'No random invalid call stops a manager.',
        guards: [
          'src/protocol',
          'src/manager/api/handlers',
          'src/manager/services',
          'src/manager/tasks',
          'test/unit/manager/fuzz',
        ],
        command: runTests(['unit/manager/fuzz/fuzz.long'], { timeoutMinutes: 300 }),
        env: { TAP_TIMEOUT: '0' },
        fuzzing: { minutes: Number(size(1, 20)), seedsPerRound: Number(size(1, 3)) },
      },
      {
        name: 'random-requests',
        what: 'Random requests and random frames from peers cause no crash, no status 500 and no growth.',
        guards: ['src/manager/api/http', 'src/manager/peers', 'src/protocol'],
        command: runProgram('chaos/hostile', size(5_000, 100_000)),
        fuzzing: { minutes: 1, seedsPerRound: 1 },
      },
      {
        name: 'peer-garbage',
        what: 'A manager survives a known peer that keeps sending garbage.',
        guards: ['src/manager/peers'],
        command: runTests(['unit/manager/peers/peers.test']),
        env: { GARBAGE: size(4_000, 20_000) },
      },
    ],
  },
];
