import { type ListParts, runTests } from '../../checks/part.js';
import { DOCKER } from '../../checks/tools.js';

export const listParts: ListParts = () => [
  {
    name: 'secrets',
    what: 'Secrets pass through rotations, crashes and restores with a real PostgreSQL and registry, and nothing shows a value.',
    tier: 'rotation',
    guards: ['src/manager/keys', 'src/cluster/commands/secrets.ts', 'src/worker/executors/mask.ts'],
    command: runTests(['e2e/services/secrets.long']),
    tools: [...DOCKER, 'postgres', 'docker-registry'],
  },
  {
    name: 'worker-stop',
    what: 'A worker that is told to stop keeps its instance until the replacement serves.',
    tier: 'rotation',
    guards: ['src/worker'],
    command: runTests(['e2e/services/worker-stop.long']),
  },
];
