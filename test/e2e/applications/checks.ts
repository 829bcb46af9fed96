import { type ListParts, runTests } from '../../runner/checks/part.ts';
import { DOCKER } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'deployments',
    what: 'Real applications are deployed as a whole or not at all, and broken releases are rolled back.',
    tier: 'gate',
    members: [
      {
        name: 'rollbacks',
        what: 'examples/shop is deployed as a whole or not at all, and is rolled back, while no order fails. Both recipes of the guide work.',
        guards: [
          'examples/shop',
          'src/cluster/commands/deployments',
          'src/scheduler/services',
          'src/cli/commands/deployment.ts',
          'docs/guides/deploying.md',
        ],
        command: runTests([
          'e2e/applications/deployments.long',
          'e2e/applications/deployment-commands.long',
        ]),
        tools: ['root', 'ip', 'traefik', 'postgres'],
      },
      {
        name: 'broken-workers',
        what: 'Broken workers in TypeScript and Python are rolled back before they fail a job, as programs, as containers and in a failover.',
        guards: [
          'src/cluster/commands',
          'src/cluster/queries',
          'src/scheduler',
          'src/worker/executors/handler',
          'src/worker/executors/secret-mask.ts',
          'src/worker/service-secrets.ts',
          'src/worker/steps',
          'src/worker/tasks',
        ],
        command: runTests(['e2e/applications/broken-workers.long']),
        tools: [...DOCKER, 'python3', 'traefik', 'postgres'],
      },
      {
        name: 'day-of-deploys',
        what: 'examples/shop goes through a day of good and bad deploys with two failovers. Every order gets one receipt, no job fails, and every exit code is true.',
        guards: [
          'examples/shop',
          'src/cluster/commands',
          'src/scheduler',
          'src/cli/commands/deployment.ts',
          'test/e2e/applications/day-releases.ts',
        ],
        command: runTests(['e2e/applications/day.long']),
        tools: ['root', 'ip', 'traefik', 'postgres'],
        variables: ['TESTED_BUILD'],
      },
    ],
  },
  {
    name: 'real-applications',
    what: 'Real applications run as services through updates, failovers and rotations of their secrets.',
    tier: 'rotation',
    members: [
      {
        name: 'first-deployment',
        what: 'The first deployment builds and deploys two releases behind HTTPS.',
        guards: [
          'deploy/traefik',
          'examples/hello',
          'src/cli/commands/apply.ts',
          'docs/guides/first-deployment.md',
        ],
        command: runTests(['e2e/applications/first-deployment.long']),
        tools: [...DOCKER, 'docker-registry', 'traefik', 'pebble'],
      },
      {
        name: 'etcd',
        what: 'A real etcd on three nodes finds its members by name, and keeps its quorum through an update.',
        guards: ['src/scheduler/services', 'src/worker/executors/docker/networks'],
        command: runTests(['e2e/applications/etcd.long']),
        tools: [...DOCKER, 'etcd'],
      },
      {
        name: 'gitea',
        what: 'Two copies of a real Gitea with PostgreSQL share one agent. A user is created and a dump is restored through exec.',
        guards: ['src/worker/services', 'src/worker/executors/docker/networks'],
        command: runTests(['e2e/applications/gitea.long']),
        tools: [...DOCKER, 'gitea', 'postgres'],
      },
      {
        name: 'shop',
        what: 'examples/shop, with a real PostgreSQL, loses no order in updates, a cut, a reboot and a failover.',
        guards: ['examples/shop', 'src/scheduler/services', 'src/worker/services'],
        command: runTests(['e2e/applications/shop.long']),
        tools: [...DOCKER, 'traefik', 'postgres', 'minio'],
      },
      {
        name: 'secrets',
        what: 'Secrets pass through rotations, crashes and restores with a real PostgreSQL and registry, and nothing shows a value.',
        guards: [
          'src/manager/keys',
          'src/cluster/commands/services/secrets.ts',
          'src/worker/executors/secret-mask.ts',
        ],
        command: runTests(['e2e/services/secrets.long']),
        tools: [...DOCKER, 'postgres', 'docker-registry'],
      },
    ],
  },
];
