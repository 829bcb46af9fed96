import { type ListParts, runProgram } from '../checks/part.js';

export const listParts: ListParts = (size) => [
  {
    name: 'week',
    what: 'examples/bookshop goes from empty machines through a week of troubles.',
    tier: 'nightly',
    command: runProgram('week/main'),
    seeds: { fixed: size(0, 1) === '1' ? '1..10' : '7' },
    tools: ['root', 'dockerd', 'traefik', 'pebble', 'TEST_PYTHON', 'postgres', 'minio'],
    reads: ['pages'],
    variables: ['TROUBLES', 'READERS', 'OUTAGE_SECONDS'],
    uses: ['test/deploy', 'test/install', 'test/sim'],
  },
  {
    name: 'week-outage',
    what: 'In a week of examples/bookshop the payment API is down for five minutes, and `quorate status` names the failing queue.',
    tier: 'nightly',
    command: runProgram('week/main'),
    seeds: { fixed: '8' },
    env: { OUTAGE_SECONDS: '300', READERS: '2000' },
    tools: ['root', 'dockerd', 'traefik', 'pebble', 'TEST_PYTHON', 'postgres', 'minio'],
    reads: ['pages'],
    variables: ['TROUBLES', 'READERS', 'OUTAGE_SECONDS'],
    uses: ['test/deploy', 'test/install', 'test/sim'],
  },
];
