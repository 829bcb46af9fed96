import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = (size) => [
  {
    name: 'failover',
    what: 'Tasks and services carry on when leaders and workers are killed or stopped.',
    tier: 'rotation',
    members: [
      {
        name: 'leader-kills',
        what: 'Leaders are killed under load, and no acknowledged task is lost.',
        guards: ['raft', 'src/manager/replica', 'src/client'],
        command: runTests(['e2e/cluster/leader-kills.test']),
        env: { KILLS: size(6, 20) },
      },
      {
        name: 'worker-kills',
        what: 'Workers are killed, and the leader at different times after them. Their tasks run elsewhere within 12 s.',
        guards: ['src/manager/leadership', 'src/worker/connection'],
        command: runTests(['e2e/cluster/worker-kills.test']),
        env: { LEADER_DIES_MS: size(0, 1) === '1' ? '0,1500,3000,4500,5500' : '5500' },
      },
      {
        name: 'worker-stop',
        what: 'A worker that is told to stop keeps its instance until the replacement serves.',
        guards: ['src/worker'],
        command: runTests(['e2e/services/worker-stop.long']),
      },
    ],
  },
];
