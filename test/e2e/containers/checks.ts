import { type ListParts, runTests } from '../../runner/checks/part.ts';
import { DOCKER } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'docker',
    what: 'Workers cope with a Docker engine that is down or has a full disk, and their health checks are cheap.',
    tier: 'rotation',
    members: [
      {
        name: 'engine-outages',
        what: 'While Docker is down, names resolve, exits show, an alert is raised, and a worker can stop.',
        guards: ['src/worker/executors/docker'],
        command: runTests(['e2e/containers/engine-outages.long']),
        tools: DOCKER,
      },
      {
        name: 'full-image-disk',
        what: 'Releases keep succeeding on a disk that holds only a few of their images.',
        guards: ['src/worker/executors/docker'],
        command: runTests(['e2e/containers/full-image-disk.long']),
        tools: [...DOCKER, 'docker-registry'],
      },
      {
        name: 'health-checks',
        what: 'Twenty containers with command checks are healthy, and cost their worker little CPU time.',
        guards: ['src/worker/services', 'src/worker/executors/docker'],
        command: ['node', 'bench/checks/health-checks.ts', '--rounds', '1'],
        tools: DOCKER,
      },
    ],
  },
];
