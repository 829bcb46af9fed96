import { type ListParts, runTests } from '../../checks/part.js';
import { DOCKER } from '../../checks/tools.js';

export const listParts: ListParts = () => [
  {
    name: 'traefik',
    what: 'Programs and containers behind a real Traefik lose no request in updates, cuts and restarts.',
    tier: 'rotation',
    guards: ['deploy/traefik', 'src/scheduler/services', 'src/worker/services'],
    command: runTests(['e2e/proxies/traefik.long']),
    tools: [...DOCKER, 'traefik'],
  },
  {
    name: 'https',
    what: 'deploy/traefik gets certificates from Pebble, keeps them, and refuses wrong secrets.',
    tier: 'gate',
    guards: ['deploy/traefik', 'docs/guides/load-balancing.md'],
    command: runTests(['e2e/proxies/https.long']),
    tools: [...DOCKER, 'traefik', 'pebble'],
  },
  {
    name: 'hosting',
    what: 'Users who reach only a real nginx or Traefik lose nothing in a failover and a reload.',
    tier: 'rotation',
    guards: [
      'src/manager/api/http',
      'src/client',
      'src/worker/connection',
      'docs/operations/hosting.md',
    ],
    command: runTests(['e2e/proxies/hosting.long']),
    toolsOfSomeTests: ['nginx', 'traefik'],
  },
];
