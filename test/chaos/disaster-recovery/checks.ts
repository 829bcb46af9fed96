import { type ListParts, runProgram } from '../../runner/checks/part.ts';
import { MACHINES } from '../../runner/checks/tools.ts';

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
      'test/chaos/disaster-recovery',
    ],
    // The runner of tests would hide the story and the figures that the night prints.
    command: runProgram('chaos/disaster-recovery/disaster-recovery.long'),
    env: { TAP_TIMEOUT: '0' },
    tools: [...MACHINES, 'dockerd', 'traefik', 'pebble', 'TEST_PYTHON', 'postgres', 'minio'],
    variables: ['STEPS'],
  },
];
