import { type ListParts, runProgram } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'raft-model-check',
    what: 'The Raft core is model-checked over all orders of messages, crashes and syncs.',
    tier: 'gate',
    guards: ['raft', 'test/model'],
    command: runProgram('model/main'),
  },
];
