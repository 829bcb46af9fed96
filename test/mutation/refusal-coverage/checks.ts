import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'refusals',
    what: 'A test reaches every refusal of a command, by each operand of its condition.',
    tier: 'ci',
    command: runTests(['mutation/refusal-coverage/main']),
    env: { TAP_TIMEOUT: '400' },
  },
];
