import type { ListParts } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'tap',
    what: 'The runner of tap finds the files of `make test`, and runs a source file and a compiled file.',
    tier: 'ci',
    command: [
      'bash',
      '-c',
      'diff <(npx --no-install tap list | sort) <(ls dist/groups/*.test.js | sort) && npx --no-install tap test/install/lock.test.ts dist/test/exact-tap.test.js',
    ],
  },
];
