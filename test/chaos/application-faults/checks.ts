import { type ListParts, runProgram } from '../../runner/checks/part.ts';

export const listParts: ListParts = (size) => [
  {
    name: 'week-of-troubles',
    what: 'examples/bookshop keeps working through the troubles of a week.',
    tier: 'rotation',
    members: [
      {
        name: 'random-troubles',
        what: 'examples/bookshop goes from empty machines through a week of troubles.',
        guards: [
          'examples/bookshop',
          'src/scheduler/services',
          'test/chaos/application-faults',
          'test/support/bookshop',
        ],
        command: runProgram('chaos/application-faults/main'),
        seeds: size(0, 1) === '1' ? '1..10' : '7',
        tools: ['root', 'dockerd', 'traefik', 'pebble', 'TEST_PYTHON', 'postgres', 'minio'],
        variables: ['TROUBLES', 'READERS', 'OUTAGE_SECONDS'],
      },
      {
        name: 'payment-outage',
        what: 'In a week of examples/bookshop the payment API is down for five minutes, and `quorate status` names the failing queue.',
        guards: [
          'src/worker/steps',
          'src/manager/alerts',
          'test/chaos/application-faults',
          'test/support/bookshop',
        ],
        command: runProgram('chaos/application-faults/main'),
        seeds: '8',
        env: { OUTAGE_SECONDS: '300', READERS: '2000' },
        tools: ['root', 'dockerd', 'traefik', 'pebble', 'TEST_PYTHON', 'postgres', 'minio'],
        variables: ['TROUBLES', 'READERS', 'OUTAGE_SECONDS'],
      },
    ],
  },
];
