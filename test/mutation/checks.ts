import { type ListParts, runProgram, runTests } from '../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'mutants',
    what: 'The tests and checkers notice bugs that were planted in the product.',
    tier: 'rotation',
    members: [
      {
        name: 'known-bugs',
        what: 'Known bugs are put back one at a time, and a test or checker detects each bug.',
        guards: ['test/mutation', 'test/simulation/checkers'],
        command: runProgram('mutation/main'),
      },
      {
        name: 'generated',
        what: 'The tests of eight subjects notice most faults of a sample that nobody has chosen.',
        guards: ['test/mutation/generated'],
        // The goal is 80 % of the faults that change behaviour, but the program also counts the others.
        command: runProgram(
          'mutation/generated/main',
          '--count=50',
          '--jobs=2',
          '--min-percent=65',
        ),
      },
      {
        name: 'real-processes',
        what: 'The checks with real processes notice bugs that were planted in the managers.',
        guards: ['test/chaos', 'test/support/linearizability'],
        command: runTests(['chaos/planted.long']),
      },
    ],
  },
];
