import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'wagtail',
    what: 'An unchanged Wagtail finds every edited page, and two sites do not run the tasks of each other.',
    tier: 'gate',
    guards: ['python', 'src/worker/executors/handler/processes'],
    command: runTests(['e2e/python/wagtail.long']),
    tools: ['WAGTAIL_PYTHON'],
  },
];
