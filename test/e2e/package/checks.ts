import { type ListParts, runProgram, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'readme',
    what: 'The examples of README.md are typed in an empty project with the packed file, and print what the page shows.',
    tier: 'gate',
    guards: ['src/cli', 'src/terminal', 'src/agent', 'README.md'],
    command: runTests(['e2e/package/readme.long']),
  },
  {
    name: 'package',
    what: 'Quorate can be installed from the packed file and from git, and the tutorial works.',
    tier: 'gate',
    members: [
      {
        name: 'tutorial',
        what: 'docs/tutorial.md is followed with the packed file, and prints what the page shows.',
        guards: ['src/cli', 'src/terminal', 'docs/tutorial.md'],
        command: runTests(['e2e/package/tutorial.long']),
      },
      {
        name: 'sources',
        what: 'The first job of README.md runs after an installation from the packed file and from a git URL.',
        guards: ['src/build', 'package.json', 'package-lock.json', 'Makefile', 'README.md'],
        command: runTests(['e2e/package/sources.long'], { timeoutMinutes: 30 }),
        tools: ['git'],
      },
      {
        name: 'install',
        what: 'The packed file is installed into an empty project, and runs a task.',
        guards: ['src/build', 'package.json', 'package-lock.json', 'test/e2e/package'],
        command: runProgram('e2e/package/main'),
      },
    ],
  },
];
