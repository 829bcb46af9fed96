import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'old-disks',
    what: 'The cluster is recovered from each survivor in turn, and the two old disks run nothing for the old timeline.',
    tier: 'rotation',
    guards: ['src/manager/bootstrap', 'src/manager/members', 'src/manager/keys'],
    command: runTests(['e2e/recovery/old-disks.test']),
    env: { ROUNDS: size(2, 6) },
  },
  {
    name: 'runbook',
    what: 'The commands of the runbook work as they are written.',
    tier: 'rotation',
    guards: ['src/cli', 'src/cluster/salvage', 'src/manager/members', 'docs/operations/alerts.md'],
    command: runTests(['e2e/recovery/runbook.long']),
  },
  {
    name: 'disk-cure',
    what: "Three disks of 10 GiB are filled with tasks, and the runbook's steps bring the cluster back.",
    tier: 'rotation',
    guards: ['storage/leveldb', 'src/cluster/commands/purge.ts'],
    command: runTests(['e2e/recovery/disk-cure.test'], { timeoutMinutes: 120 }),
    env: { DISK_MIB: '10240' },
    tools: ['root', 'mkfs.ext4'],
  },
];
