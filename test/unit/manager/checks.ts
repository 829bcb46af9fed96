import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'invalid-calls',
    what: 'No random invalid call stops a manager.',
    tier: 'nightly',
    command: runTests(['unit/manager/fuzz/fuzz.long'], { timeoutMinutes: 300 }),
    env: { TAP_TIMEOUT: '0', LONG: size(0, 1) },
  },
  {
    name: 'peer-garbage',
    what: 'A manager survives a known peer that keeps sending garbage.',
    tier: 'nightly',
    command: runTests(['unit/manager/peers/peers.test']),
    env: { GARBAGE: size(4_000, 20_000) },
  },
  {
    name: 'lost-majority',
    what: 'Two of three managers are replaced by empty ones, and the survivor recovers the cluster.',
    tier: 'nightly',
    command: runTests(['unit/manager/recovery/lost-majority.long']),
    env: { ROUNDS: size(1, 12) },
  },
];
