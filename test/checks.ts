import type { ListParts } from './checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'verify',
    what: 'The code compiles, and keeps the rules of the linter and the house rules.',
    tier: 'ci',
    command: ['make', '--no-print-directory', 'verify'],
    reads: ['pages', 'tests'],
    tools: ['perl'],
  },
  {
    name: 'quick',
    what: 'The quick tests of `make test` pass.',
    tier: 'ci',
    command: ['make', '--no-print-directory', 'test'],
    reads: ['pages', 'tests'],
    toolsOfSomeTests: ['promtool'],
  },
  {
    name: 'workflows',
    what: 'The workflows for GitHub Actions are valid.',
    tier: 'ci',
    command: ['actionlint'],
    tools: ['actionlint'],
    reads: ['pages'],
  },
  {
    name: 'slow-cases',
    what: 'The slow tests, files and sizes pass, which `make test` leaves out.',
    tier: 'nightly',
    command: [
      'sh',
      '-c',
      'node --enable-source-maps dist/test/run-groups.js dist/slow-groups/*.js',
    ],
    env: { TAP_TIMEOUT: '400' },
    reads: ['pages', 'tests'],
  },
  {
    name: 'newest-node',
    what: 'The quick tests pass on the newest Node.js, or on the release that NODE_RELEASE names.',
    tier: 'release',
    command: [
      'sh',
      '-c',
      'bin=$(node dist/test/support/fetch-node.js "${NODE_RELEASE:-26}") && PATH="$bin:$PATH" make test',
    ],
    reads: ['pages', 'tests'],
    variables: ['NODE_RELEASE'],
  },
  {
    name: 'audit',
    what: 'The npm registry knows no advisory for a package that users get, bundled or installed.',
    tier: 'release',
    command: ['node', 'dist/src/build/audit.js'],
  },
];
