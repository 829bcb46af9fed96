import { type ListParts, runTests } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'refusals',
    what: 'A test reaches every refusal of a command, by each operand of its condition.',
    tier: 'ci',
    command: runTests(['refusals/main']),
    env: { TAP_TIMEOUT: '400' },
  },
];
