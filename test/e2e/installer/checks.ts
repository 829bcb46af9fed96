import { type ListParts, runTests } from '../../runner/checks/part.ts';
import { MACHINES } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'installer',
    what: '`quorate cluster apply` creates, maintains and restores clusters on machines with systemd.',
    tier: 'rotation',
    members: [
      {
        name: 'lifecycle',
        what: 'A cluster on machines with systemd is created, grown, wiped, upgraded and rebooted by `quorate cluster apply`, and installed without SSH.',
        guards: ['src/installer', 'deploy/systemd', 'test/e2e/installer'],
        command: runTests(['e2e/installer/lifecycle.long', 'e2e/installer/install.long'], {
          timeoutMinutes: 60,
        }),
        env: { TAP_TIMEOUT: '3600' },
        tools: [...MACHINES],
        variables: ['BASE_BUILD'],
      },
      {
        name: 'faults',
        what: '`quorate cluster apply` meets unfit and dead machines, is killed in each of its phases, and runs twice at once.',
        guards: ['src/installer', 'test/e2e/installer'],
        command: runTests(['e2e/installer/faults.long'], { timeoutMinutes: 60 }),
        env: { TAP_TIMEOUT: '3600' },
        tools: [...MACHINES],
      },
      {
        name: 'upkeep',
        what: 'A cluster on machines with systemd meets a colleague, needrestart, new addresses, a prepare script that reboots, and disks that are not mounted.',
        guards: ['src/installer', 'test/e2e/installer'],
        command: runTests(['e2e/installer/upkeep.long'], { timeoutMinutes: 30 }),
        env: { TAP_TIMEOUT: '1800' },
        tools: [...MACHINES],
        variables: ['BASE_BUILD'],
      },
      {
        name: 'restore',
        what: 'A cluster backs up to MinIO and Garage, and `quorate cluster apply --restore` brings it back on other machines, although the command is killed in each phase.',
        guards: ['src/installer/backups', 'src/manager/backups', 'test/e2e/installer'],
        command: runTests(['e2e/installer/restore.long'], { timeoutMinutes: 60 }),
        env: { TAP_TIMEOUT: '3600' },
        tools: [...MACHINES, 'minio', 'garage'],
      },
      {
        name: 'first-deployment',
        what: 'The first deployment is followed up to its containers, and commands reach a private cluster through SSH.',
        guards: ['src/installer', 'test/e2e/installer', 'docs/guides/first-deployment.md'],
        command: runTests([
          'e2e/installer/bed.long',
          'e2e/installer/tunnel.long',
          'e2e/installer/guide.long',
        ]),
        tools: [...MACHINES, 'minio'],
      },
    ],
  },
];
