import { type ListParts, REPLICATION } from '../checks/part.js';
import { DOCKER } from '../checks/tools.js';

export const listParts: ListParts = () => [
  {
    name: 'upgrade-baseline',
    what: 'A real cluster of the previous release (or of BASE=revision) is upgraded under load, and rolled back.',
    tier: 'gate',
    guards: [...REPLICATION, 'test/upgrade', 'bench/baseline'],
    command: ['bash', 'test/upgrade/run.sh'],
    tools: [...DOCKER, 'traefik', 'pebble', 'minio', 'git'],
    variables: ['BASE', 'BASE_BUILD'],
  },
];
