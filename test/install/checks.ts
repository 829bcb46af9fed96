import { type ListParts, runProgram, runTests } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'readme',
    what: 'The examples of README.md are typed in an empty project with the packed file, and print what the page shows.',
    tier: 'nightly',
    command: runTests(['install/readme.long']),
    reads: ['pages'],
  },
  {
    name: 'tutorial',
    what: 'docs/tutorial.md is followed with the packed file, and prints what the page shows.',
    tier: 'nightly',
    command: runTests(['install/tutorial.long']),
    reads: ['pages'],
  },
  {
    name: 'install',
    what: 'The packed file is installed and used on each supported release of Node.js.',
    tier: 'nightly',
    command: runProgram('install/main'),
    reads: ['pages'],
  },
];
