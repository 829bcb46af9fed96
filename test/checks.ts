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
    toolsOfSomeTests: ['promtool'],
  },
  {
    name: 'integration',
    what: 'The tests pass that play long stories on whole clusters, such as the scenarios.',
    tier: 'ci',
    command: [
      'sh',
      '-c',
      'node --enable-source-maps dist/test/runner/run-groups.js dist/integration-groups/*.js',
    ],
    env: { TAP_TIMEOUT: '400' },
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
        what: 'The runner of tap finds the files of `make test`, and runs a source file and a compiled file.',
        command: [
          'bash',
          '-c',
          'diff <(npx --no-install tap list | sort) <(ls dist/groups/*.test.js | sort) && npx --no-install tap test/unit/package/lock.test.ts dist/test/support/exact-tap.test.js',
        ],
      },
    ],
  },
  {
    name: 'slow-cases',
    what: 'The slow tests, files and sizes pass, which `make test` leaves out.',
    tier: 'gate',
    guards: ['src', 'raft', 'storage', 'system', 'test/unit', 'test/integration', 'test/support'],
    command: [
      'sh',
      '-c',
      'node --enable-source-maps dist/test/runner/run-groups.js dist/slow-groups/*.js',
    ],
    env: { TAP_TIMEOUT: '400' },
  },
  {
    name: 'audit',
    what: 'The npm registry knows no advisory for a package that users get, bundled or installed.',
    tier: 'gate',
    guards: ['package-lock.json'],
    command: ['node', 'dist/src/build/audit.js'],
  },
];
