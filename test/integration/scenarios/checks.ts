import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'scheduling',
    what: 'The scheduler serves ordinary work under load, and avoids broken nodes.',
    tier: 'rotation',
    members: [
      {
        name: 'scenario-loads',
        what: 'The scenarios of ordinary use pass on one slot, beside a backlog and under a rate limit.',
        guards: [
          'src/scheduler',
          'src/manager/leadership',
          'src/manager/schedules',
          'test/integration/scenarios',
        ],
        command: runTests(['integration/scenarios/loads.long'], { timeoutMinutes: 120 }),
        env: { TAP_TIMEOUT: '0' },
      },
      {
        name: 'breaker',
        what: 'In random situations with broken nodes, the breaker prevents at least a third of the needless failures.',
        guards: ['src/scheduler/nodes', 'src/manager/leadership/nodes/failures.ts'],
        command: ['node', 'bench/checks/breaker.ts'],
      },
    ],
  },
];
