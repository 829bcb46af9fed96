import { type ListParts, runProgram } from '../checks/part.js';
import { MACHINES } from '../checks/tools.js';

export const listParts: ListParts = () => [
  {
    name: 'disaster-recovery',
    what: 'While orders keep coming, examples/bookshop rehearses a restore, is upgraded in silence, loses the machine of its database, loses all machines twice, and is restored from its backups.',
    tier: 'gate',
    guards: [
      'src/installer/backups',
      'src/worker/backups',
      'src/worker/volumes',
      'examples/bookshop',
      'test/night',
    ],
    // The runner of tests would hide the story and the figures that the night prints.
    command: runProgram('night/night.long'),
    env: { TAP_TIMEOUT: '0' },
    tools: [...MACHINES, 'dockerd', 'traefik', 'pebble', 'TEST_PYTHON', 'postgres', 'minio'],
    variables: ['STEPS'],
  },
];
