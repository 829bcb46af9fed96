import { ALL_PAGES, type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'dashboard',
    what: 'The dashboard works in Chromium, also when the leader dies and when the cluster is large.',
    tier: 'gate',
    members: [
      {
        name: 'views',
        what: "Every view and action of the dashboard works in Chromium, against the demo's cluster. VIEWS='queues tasks' selects views.",
        guards: ['src/dashboard', 'src/manager/summaries', 'test/e2e/browser'],
        command: runTests(['e2e/browser/demo.long'], { timeoutMinutes: 30 }),
        tools: ['chromium'],
        variables: ['VIEWS'],
      },
      {
        name: 'truth',
        what: 'The dashboard says what has happened after lost responses, double clicks and outages.',
        guards: ['src/dashboard', 'test/e2e/browser'],
        command: runTests([
          'e2e/browser/actions.long',
          'e2e/browser/causes.long',
          'e2e/browser/clicks.long',
          'e2e/browser/cures.long',
          'e2e/browser/jobs.long',
          'e2e/browser/outages.long',
          'e2e/browser/upkeep.long',
          'e2e/browser/wording.long',
        ]),
        tools: ['chromium'],
        toolsOfSomeTests: ['nginx'],
      },
      {
        name: 'faults',
        what: 'The dashboard copes with a leader that dies and with a large cluster.',
        guards: ['src/dashboard', 'test/e2e/browser'],
        command: runTests(['e2e/browser/views.long']),
        tools: ['chromium'],
      },
    ],
  },
  {
    name: 'incident-diagnosis',
    what: 'The causes of four incidents are found in three clicks or two commands.',
    tier: 'rotation',
    members: [
      {
        name: 'queues',
        what: 'The causes of two incidents (all receivers down, one customer stuck) are found in three clicks or two commands.',
        guards: ['src/dashboard', 'src/manager/summaries'],
        command: runTests(['e2e/browser/incidents-queues.long']),
        tools: ['chromium'],
      },
      {
        name: 'logs',
        what: 'An error at a known time and a service that leaks memory are found in three clicks or two commands.',
        guards: ['src/dashboard', 'src/worker/usage.ts'],
        command: runTests(['e2e/browser/incidents-logs.long']),
        tools: ['chromium'],
      },
    ],
  },
  {
    name: 'ai-agent',
    what: 'The chat of examples/ai-agent, behind nginx, repeats no finished call and no text through a reload, Stop, a faulty model, a killed server or worker and a failover. It needs the npm registry.',
    tier: 'gate',
    guards: [
      'examples/ai-agent',
      'docs/guides/streams.md',
      'src/client/stream.ts',
      'src/cli/lib/tasks/print-stream.ts',
      'src/dashboard/views/tasks/stream.tsx',
      'src/worker/steps',
    ],
    command: runTests(['e2e/browser/ai-agent.long']),
    tools: ['chromium'],
    toolsOfSomeTests: ['nginx'],
  },
  {
    name: 'docs-site',
    what: 'The site of the documentation builds, and can be read and searched on a desktop and on a phone.',
    tier: 'rotation',
    guards: ['site', ALL_PAGES],
    command: runTests(['e2e/browser/site.long']),
    tools: ['chromium', 'git'],
  },
];
