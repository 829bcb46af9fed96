import { type ListParts, runTests } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'scenario-loads',
    what: 'The scenarios of ordinary use pass on one slot, beside a backlog and under a rate limit.',
    tier: 'rotation',
    guards: ['src/scheduler', 'src/manager/leadership', 'src/manager/cron', 'test/scenarios'],
    command: runTests(['scenarios/loads.long'], { timeoutMinutes: 120 }),
    env: { TAP_TIMEOUT: '0' },
  },
];
