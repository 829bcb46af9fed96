import { type ListParts, PRODUCT, runProgram, runTests } from '../checks/part.js';
import { DOCKER } from '../checks/tools.js';

const WHOLE_CLUSTER = [...PRODUCT, 'test/chaos', 'test/history', 'test/support'];

export const listParts: ListParts = (size) => [
  {
    name: 'storage-kill',
    what: 'A process is killed again and again while it writes, and its storage opens each time.',
    tier: 'gate',
    guards: ['storage', 'system', 'test/chaos'],
    command: runProgram('chaos/storage-kill', size(40, 100)),
  },
  {
    name: 'replaced-disks',
    what: 'The disks of managers are replaced by empty ones in turn, under load, while leaders are killed.',
    tier: 'gate',
    guards: WHOLE_CLUSTER,
    command: runProgram('chaos/replace', size(3, 6)),
  },
  {
    name: 'backups',
    what: 'Backups are made under load while leaders are killed. Each backup is restored, and has what was acknowledged.',
    tier: 'gate',
    guards: WHOLE_CLUSTER,
    command: runProgram('chaos/backups', size(8, 50)),
  },
  {
    name: 'history',
    what: "Managers are killed, partitioned and paused, and the clients' history is linearizable.",
    tier: 'gate',
    guards: WHOLE_CLUSTER,
    command: runProgram('chaos/history', '--seconds', size(20, 45)),
  },
  {
    name: 'upgrade',
    what: "Managers are upgraded to a newer cluster version, rolled back and upgraded again under load, and the clients' history is linearizable.",
    tier: 'gate',
    guards: WHOLE_CLUSTER,
    command: runProgram('chaos/upgrade'),
  },
  {
    name: 'planted-faults',
    what: 'The checks with real processes notice bugs that were planted in the managers.',
    tier: 'rotation',
    guards: ['test/chaos', 'test/history'],
    command: runTests(['chaos/planted.long']),
  },
  {
    name: 'programs',
    what: 'Random programs are ended in random ways. No process is left, and each result is reported correctly.',
    tier: 'rotation',
    guards: ['src/worker/executors/exec', 'src/worker/task', 'src/worker/resources'],
    command: runProgram('chaos/programs', size(80, 500)),
    fuzzing: { minutes: 1, seedsPerRound: 1 },
  },
  {
    name: 'task-containers',
    what: 'Tasks run in containers while their worker and their engine are killed. No container is left, and none runs twice under one epoch.',
    tier: 'rotation',
    guards: ['src/worker/executors/docker', 'src/worker/task'],
    command: runProgram('chaos/containers', size(200, 1000)),
    fuzzing: { minutes: 1, seedsPerRound: 1 },
    tools: [...DOCKER],
  },
  {
    name: 'small-managers',
    what: 'Three managers with 512 MiB each hold 100,000 reminders through a wiped disk and a failover, and run them.',
    tier: 'rotation',
    guards: ['src/manager/replica', 'src/manager/sizing.ts', 'src/manager/heap-growth.ts'],
    command: runProgram('chaos/small-managers'),
    tools: ['root'],
  },
  {
    name: 'aging',
    what: 'An agent runs and purges large failing tasks through many restarts, and its memory and disk stay within bounds.',
    tier: 'rotation',
    guards: ['src/agent', 'storage/leveldb', 'src/cluster/commands/purge.ts'],
    command: runProgram('chaos/aging', size(8, 20)),
  },
  {
    name: 'hostile',
    what: 'Random requests and random frames from peers cause no crash, no status 500 and no growth.',
    tier: 'rotation',
    guards: ['src/manager/api/http', 'src/manager/peers', 'src/protocol'],
    command: runProgram('chaos/hostile', size(5_000, 100_000)),
    fuzzing: { minutes: 1, seedsPerRound: 1 },
  },
];
