import { type ListParts, runProgram } from '../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'mutants',
    what: 'Known bugs are put back one at a time, and a test or checker detects each bug.',
    tier: 'rotation',
    guards: ['test/mutants', 'test/sim/checkers'],
    command: runProgram('mutants/main'),
  },
];
