import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'frameworks',
    what: 'The SDKs work with real bundlers, test runners and frameworks.',
    tier: 'gate',
    members: [
      {
        name: 'stacks',
        what: "The packed SDK works with real bundlers, test runners and frameworks. With MEMBER=stacks, ARGS='jest bun' selects stacks.",
        guards: [
          'src/build',
          'src/testing',
          'src/opentelemetry',
          'examples',
          'package.json',
          'test/compatibility/frameworks',
        ],
        command: ['bash', 'test/compatibility/frameworks/run.sh'],
        tools: ['python3', 'postgres'],
      },
      {
        name: 'wagtail',
        what: 'An unchanged Wagtail finds every edited page, and two sites do not run the tasks of each other.',
        guards: ['python', 'src/worker/executors/handler/processes'],
        command: runTests(['e2e/python/wagtail.long']),
        tools: ['WAGTAIL_PYTHON'],
      },
    ],
  },
];
