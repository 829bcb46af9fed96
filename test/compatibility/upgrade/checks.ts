import { type ListParts, REPLICATION } from '../../runner/checks/part.ts';
import { DOCKER, MACHINES } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'upgrade-baseline',
    what: 'A real cluster of the previous release (or of BASE=revision) is upgraded under load, and rolled back.',
    tier: 'gate',
    guards: [...REPLICATION, 'test/compatibility/upgrade', 'bench/baseline'],
    command: ['bash', 'test/compatibility/upgrade/run.sh'],
    tools: [...DOCKER, ...MACHINES, 'traefik', 'pebble', 'minio', 'chromium', 'git'],
    variables: ['BASE', 'BASE_BUILD', 'OLDER_BUILDS'],
  },
];
