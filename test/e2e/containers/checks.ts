import { type ListParts, runTests } from '../../checks/part.js';
import { DOCKER } from '../../checks/tools.js';

export const listParts: ListParts = () => [
  {
    name: 'engine-outages',
    what: 'While Docker is down, names resolve, exits show, an alert is raised, and a worker can stop.',
    tier: 'rotation',
    guards: ['src/worker/executors/docker'],
    command: runTests(['e2e/containers/engine-outages.long']),
    tools: DOCKER,
  },
  {
    name: 'full-image-disk',
    what: 'Releases keep succeeding on a disk that holds only a few of their images.',
    tier: 'rotation',
    guards: ['src/worker/executors/docker'],
    command: runTests(['e2e/containers/full-image-disk.long']),
    tools: [...DOCKER, 'docker-registry'],
  },
];
