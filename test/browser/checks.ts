import { ALL_PAGES, type ListParts, runTests } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'dashboard',
    what: "Every view and action of the dashboard works in Chromium, against the demo's cluster. VIEWS='queues tasks' selects views.",
    tier: 'rotation',
    guards: ['src/dashboard', 'src/manager/summaries', 'test/browser'],
    command: runTests(['browser/demo.long']),
    tools: ['chromium'],
    variables: ['VIEWS'],
  },
  {
    name: 'dashboard-faults',
    what: 'The dashboard copes with a leader that dies and with a large cluster.',
    tier: 'gate',
    guards: ['src/dashboard', 'test/browser'],
    command: runTests(['browser/views.long']),
    tools: ['chromium'],
  },
  {
    name: 'incidents-queues',
    what: 'The causes of two incidents (all receivers down, one customer stuck) are found in three clicks or two commands.',
    tier: 'rotation',
    guards: ['src/dashboard', 'src/manager/summaries'],
    command: runTests(['browser/incidents-queues.long']),
    tools: ['chromium'],
  },
  {
    name: 'incidents-logs',
    what: 'An error at a known time and a service that leaks memory are found in three clicks or two commands.',
    tier: 'rotation',
    guards: ['src/dashboard', 'src/worker/usage.ts'],
    command: runTests(['browser/incidents-logs.long']),
    tools: ['chromium'],
  },
  {
    name: 'ai-agent',
    what: 'examples/ai-agent repeats no finished call and no text when its worker is killed.',
    tier: 'rotation',
    guards: ['examples/ai-agent', 'src/worker/executors/handler/steps'],
    command: runTests(['browser/ai-agent.long']),
    tools: ['chromium'],
  },
  {
    name: 'site',
    what: 'The site of the documentation builds, and can be read and searched on a desktop and on a phone.',
    tier: 'rotation',
    guards: ['site', ALL_PAGES],
    command: runTests(['browser/site.long']),
    tools: ['chromium', 'git'],
  },
];
