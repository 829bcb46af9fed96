import { type ListParts, runProgram } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'mutants',
    what: 'Known bugs are put back one at a time, and a test or checker detects each bug.',
    tier: 'rotation',
    guards: ['test/mutants', 'test/sim/checkers'],
    command: runProgram('mutants/main'),
  },
  {
    name: 'generated-faults',
    what: 'The tests of eight subjects notice most faults of a sample that nobody has chosen.',
    tier: 'rotation',
    guards: ['test/mutants/generated'],
    // The goal is 80 % of the faults that change behaviour, but the program also counts the others.
    command: runProgram('mutants/generated/main', '--count=50', '--jobs=2', '--min-percent=65'),
  },
];
