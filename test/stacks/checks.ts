import type { ListParts } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'stacks',
    what: "The packed SDK works with real bundlers, test runners and frameworks. ARGS='jest bun' selects stacks.",
    tier: 'gate',
    guards: [
      'src/build',
      'src/testing',
      'src/opentelemetry',
      'examples',
      'package.json',
      'test/stacks',
    ],
    command: ['bash', 'test/stacks/run.sh'],
    tools: ['python3', 'postgres'],
  },
];
