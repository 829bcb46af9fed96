import { ALL_PAGES, type ListParts } from './runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'verify',
    what: 'The code compiles, and keeps the rules of the linter and the house rules.',
    tier: 'ci',
    guards: [ALL_PAGES],
    command: ['make', '--no-print-directory', 'verify'],
    tools: ['perl'],
  },
  {
    name: 'quick-tests',
    what: 'The quick tests of `make test` pass.',
    tier: 'ci',
    guards: [ALL_PAGES],
    command: ['make', '--no-print-directory', 'test'],
    env: { TEST_PACKAGE: '0' },
    toolsOfSomeTests: ['promtool'],
  },
  {
    name: 'integration',
    what: 'The tests pass that play long stories on whole clusters, such as the scenarios.',
    tier: 'ci',
    command: ['node', 'test/runner/run.ts', 'integration'],
  },
  {
    name: 'tooling',
    what: 'The workflows for GitHub Actions are valid, and the runner of tap works.',
    tier: 'ci',
    members: [
      {
        name: 'github-actions',
        what: 'The workflows for GitHub Actions are valid.',
        command: ['actionlint'],
        tools: ['actionlint'],
      },
      {
        name: 'tap-runner',
        what: 'The runner of tap runs a test from its source, also one that starts programs.',
        command: [
          'npx',
          '--no-install',
          'tap',
          'test/support/exact-tap.test.ts',
          'test/unit/worker/signals.test.ts',
        ],
      },
    ],
  },
  {
    name: 'slow-cases',
    what: 'The slow tests, files and sizes pass, which `make test` leaves out.',
    tier: 'gate',
    guards: ['src', 'raft', 'storage', 'system', 'test/unit', 'test/integration', 'test/support'],
    command: ['node', 'test/runner/run.ts', 'slow'],
  },
  {
    name: 'audit',
    what: 'The npm registry knows no advisory for a package that users get, bundled or installed.',
    tier: 'gate',
    guards: ['package-lock.json'],
    command: ['node', 'src/build/audit.ts'],
  },
];
