import { type ListParts, runTests } from '../../runner/checks/part.ts';
import { DOCKER } from '../../runner/checks/tools.ts';

export const listParts: ListParts = () => [
  {
    name: 'https',
    what: 'deploy/traefik gets certificates from Pebble, keeps them, and refuses wrong secrets.',
    tier: 'gate',
    guards: ['deploy/traefik', 'docs/guides/networks.md'],
    command: runTests(['e2e/proxies/https.long']),
    tools: [...DOCKER, 'traefik', 'pebble'],
  },
  {
    name: 'reverse-proxies',
    what: 'Services and managers behind a real Traefik or nginx lose no request.',
    tier: 'rotation',
    members: [
      {
        name: 'services',
        what: 'Programs and containers behind a real Traefik lose no request in updates, cuts and restarts.',
        guards: ['deploy/traefik', 'src/scheduler/services', 'src/worker/services'],
        command: runTests(['e2e/proxies/traefik.long']),
        tools: [...DOCKER, 'traefik'],
      },
      {
        name: 'managers',
        what: 'Users who reach only a real nginx or Traefik lose nothing in a failover and a reload.',
        guards: [
          'src/manager/api/http',
          'src/client',
          'src/worker/connection',
          'docs/operations/setup.md',
        ],
        command: runTests(['e2e/proxies/hosting.long']),
        toolsOfSomeTests: ['nginx', 'traefik'],
      },
      {
        name: 'hung-manager',
        what: 'Behind a real nginx, every wait gets its result although one of three managers is frozen.',
        guards: ['src/manager/api/http', 'src/client', 'docs/operations/setup.md'],
        command: ['node', 'bench/checks/hung-manager.ts'],
        tools: ['nginx'],
      },
      {
        name: 'many-waits',
        what: 'Behind a real nginx, 5,000 waits, scattered deadlines and callers without a token cause no election and no failed call.',
        guards: ['src/manager/api/http', 'src/manager/api/access', 'docs/operations/setup.md'],
        command: ['node', 'bench/checks/proxy.ts'],
        tools: ['nginx'],
      },
    ],
  },
];
