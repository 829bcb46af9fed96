import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = (size) => [
  {
    name: 'cluster-recovery',
    what: 'A cluster that has lost its majority is recovered, and the commands of the runbook work.',
    tier: 'rotation',
    members: [
      {
        name: 'old-disks',
        what: 'The cluster is recovered from each survivor in turn, and the two old disks run nothing for the old timeline.',
        guards: ['src/manager/bootstrap', 'src/manager/membership', 'src/manager/keys'],
        command: runTests(['e2e/recovery/old-disks.test']),
        env: { ROUNDS: size(2, 6) },
      },
      {
        name: 'lost-majority',
        what: 'Two of three managers are replaced by empty ones, and the survivor recovers the cluster.',
        guards: ['src/manager/bootstrap', 'src/manager/membership'],
        command: runTests(['unit/manager/bootstrap/lost-majority.long']),
        env: { ROUNDS: size(1, 12) },
      },
      {
        name: 'runbook',
        what: 'The commands of the runbook work as they are written.',
        guards: [
          'src/cli',
          'src/cluster/salvage',
          'src/manager/membership',
          'docs/operations/alerts.md',
        ],
        command: runTests(['e2e/recovery/runbook.long']),
      },
    ],
  },
];
