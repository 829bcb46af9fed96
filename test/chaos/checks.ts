import { type ListParts, PRODUCT, runProgram } from '../runner/checks/part.ts';
import { DOCKER } from '../runner/checks/tools.ts';

const WHOLE_CLUSTER = [...PRODUCT, 'test/chaos', 'test/support/linearizability', 'test/support'];

export const listParts: ListParts = (size) => [
  {
    name: 'crash-safety',
    what: 'Storages, disks and backups keep what was acknowledged, although processes are killed.',
    tier: 'gate',
    members: [
      {
        name: 'storage',
        what: 'A process is killed again and again while it writes, and its storage opens each time.',
        guards: ['storage', 'system', 'test/chaos'],
        command: runProgram('chaos/storage-kill', size(40, 100)),
      },
      {
        name: 'replaced-disks',
        what: 'The disks of managers are replaced by empty ones in turn, under load, while leaders are killed.',
        guards: WHOLE_CLUSTER,
        command: runProgram('chaos/replace', size(3, 6)),
      },
      {
        name: 'backups',
        what: 'Backups are made under load while leaders are killed. Each backup is restored, and has what was acknowledged.',
        guards: WHOLE_CLUSTER,
        command: runProgram('chaos/backups', size(8, 50)),
      },
    ],
  },
  {
    name: 'linearizability',
    what: "The clients' history is linearizable while real managers meet faults and are upgraded.",
    tier: 'gate',
    members: [
      {
        name: 'faults',
        what: "Managers are killed, partitioned and paused, and the clients' history is linearizable.",
        guards: WHOLE_CLUSTER,
        command: runProgram('chaos/linearizability', '--seconds', size(20, 45)),
      },
      {
        name: 'upgrade',
        what: "Managers are upgraded to a newer cluster version, rolled back and upgraded again under load, and the clients' history is linearizable.",
        guards: WHOLE_CLUSTER,
        command: runProgram('chaos/upgrade'),
      },
    ],
  },
  {
    name: 'killed-tasks',
    what: 'Tasks that are ended in random ways leave no process and no container behind.',
    tier: 'rotation',
    members: [
      {
        name: 'programs',
        what: 'Random programs are ended in random ways. No process is left, and each result is reported correctly.',
        guards: ['src/worker/executors/exec', 'src/worker/tasks', 'src/worker/resources'],
        command: runProgram('chaos/programs', size(80, 500)),
        fuzzing: { minutes: 1, seedsPerRound: 1 },
      },
      {
        name: 'containers',
        what: 'Tasks run in containers while their worker and their engine are killed. No container is left, and none runs twice under one epoch.',
        guards: ['src/worker/executors/docker', 'src/worker/tasks'],
        command: runProgram('chaos/containers', size(200, 1000)),
        fuzzing: { minutes: 1, seedsPerRound: 1 },
        tools: [...DOCKER],
      },
    ],
  },
];
