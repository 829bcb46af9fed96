import { type ListParts, runProgram } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'raft-model-check',
    what: 'The Raft core is model-checked over all orders of messages, crashes and syncs.',
    tier: 'gate',
    guards: ['raft', 'test/simulation/model-check'],
    command: runProgram('simulation/model-check/main'),
  },
];
