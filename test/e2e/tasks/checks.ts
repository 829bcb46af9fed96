import { type ListParts, runTests } from '../../checks/part.js';

export const listParts: ListParts = () => [
  {
    name: 'exact-data',
    what: 'Inputs and results pass the command line, followers, workers and disks unchanged.',
    tier: 'rotation',
    guards: ['src/protocol', 'src/cluster/codec', 'src/client', 'src/cli'],
    command: runTests(['e2e/tasks/exact-data.long']),
  },
  {
    name: 'large-workflows',
    what: 'On an idle machine, the largest arrays and workflows cause no election with the default timeout.',
    tier: 'rotation',
    guards: ['src/scheduler', 'src/cluster/commands'],
    command: runTests(['e2e/tasks/workflows.test']),
    env: { TAP_TIMEOUT: '400', IDLE_MACHINE: '1' },
  },
];
