import { type ListParts, runTests } from '../../runner/checks/part.ts';

export const listParts: ListParts = () => [
  {
    name: 'data-round-trip',
    what: 'Inputs and results pass the command line, followers, workers and disks unchanged.',
    tier: 'rotation',
    guards: ['src/protocol', 'src/cluster/codec', 'src/client', 'src/cli'],
    command: runTests(['e2e/tasks/exact-data.long']),
  },
];
