import { type ListParts, runProgram, runTests } from '../../test/runner/checks/part.ts';

export const listParts: ListParts = (size) => [
  {
    name: 'slow-links',
    what: 'Large inputs on links of 2 Mbit/s cause no election and no failed submit.',
    tier: 'gate',
    guards: ['raft', 'src/manager/peers'],
    command: ['node', 'bench/checks/slow-links.ts'],
    tools: ['root', 'tc'],
  },
  {
    name: 'task-cpu',
    what: "Reports a task's CPU time beside the previous release's, and fails only if a load cannot run.",
    tier: 'gate',
    guards: ['bench/payloads.ts', 'bench/support', 'bench/baseline'],
    command: ['bash', 'bench/checks/task-cpu.sh'],
    tools: ['git'],
    variables: ['BASE', 'BASE_BUILD'],
  },
  {
    name: 'slow-managers',
    what: 'Managers that have too little CPU time or a slow disk keep their leader, and keep serving.',
    tier: 'rotation',
    members: [
      {
        name: 'floods',
        what: 'Slow managers are flooded with each kind of request, and lose neither their leader nor a node.',
        guards: ['src/manager/api/http', 'src/manager/overload', 'src/manager/shared'],
        command: ['node', 'bench/checks/floods.ts'],
        tools: ['root'],
      },
      {
        name: 'slow-cpu',
        what: 'A manager with TLS and a twentieth of a core serves its clients again after a pause.',
        guards: ['src/manager/api/http', 'src/manager/peers'],
        command: ['node', 'bench/checks/stall.ts'],
        tools: ['root'],
      },
      {
        name: 'slow-disks',
        what: 'Slow syncs cause no election, and a disk that hangs does.',
        guards: ['raft', 'storage', 'src/manager/replica'],
        command: ['node', 'bench/checks/slow-disks.ts'],
        tools: ['root', 'strace'],
      },
    ],
  },
  {
    name: 'memory',
    what: 'Managers and agents need no more memory than the guide to sizing says.',
    tier: 'rotation',
    members: [
      {
        name: 'pending-tasks',
        what: 'The state limit charges at least as much for a pending task as the task takes.',
        guards: ['src/cluster/state'],
        command: ['node', 'bench/heap.ts', '--cases', 'all', '--tasks', size(100_000, 1_000_000)],
      },
      {
        name: 'sleeping-tasks',
        what: 'As many reminders and sleeping handlers fit into a small heap as the guide to sizing says.',
        guards: ['src/cluster/state', 'src/cluster/commands/steps'],
        command: ['node', 'bench/waiting.ts', '--rounds', '1', '--parts', 'reminders,sleepers'],
      },
      {
        name: 'finished-tasks',
        what: 'An agent with many finished tasks takes at most 220 MiB after its start.',
        guards: ['src/agent', 'src/cluster/state'],
        command: ['node', 'bench/aged.ts', '--rounds', '1', '--tasks', size(100_000, 1_000_000)],
      },
      {
        name: 'agent-restarts',
        what: 'An agent runs and purges large failing tasks through many restarts, and its memory and disk stay within bounds.',
        guards: ['src/agent', 'storage/leveldb', 'src/cluster/commands/tasks/purge.ts'],
        command: runProgram('chaos/aging', size(8, 20)),
      },
      {
        name: 'small-managers',
        what: 'Three managers with 512 MiB each hold 100,000 reminders through a wiped disk and a failover, and run them.',
        guards: ['src/manager/replica', 'src/manager/sizing.ts', 'src/manager/heap-growth.ts'],
        command: runProgram('chaos/small-managers'),
        tools: ['root'],
      },
    ],
  },
  {
    name: 'disk-space',
    what: 'The directories of a busy cluster stay small, and a cluster with full disks can be brought back.',
    tier: 'rotation',
    members: [
      {
        name: 'footprint',
        what: 'Many tasks pass through a cluster that keeps a few, and its directories stay within three times what they hold.',
        guards: ['storage/leveldb', 'src/cluster/commands/tasks/purge.ts'],
        command: [
          'node',
          'bench/checks/footprint.ts',
          '--tasks',
          size(100_000, 10_000_000),
          '--kept',
          size(10_000, 100_000),
          '--stops',
          size(2, 5),
          '--event-retention',
          '16MiB',
        ],
      },
      {
        name: 'full-disks',
        what: "Three disks of 10 GiB are filled with tasks, and the runbook's steps bring the cluster back.",
        guards: ['storage/leveldb', 'src/cluster/commands/tasks/purge.ts'],
        command: runTests(['e2e/recovery/disk-cure.test'], { timeoutMinutes: 120 }),
        env: { DISK_MIB: '10240' },
        tools: ['root', 'mkfs.ext4'],
      },
    ],
  },
  {
    name: 'large-backlogs',
    what: 'A cluster copes with a million delayed tasks, the largest workflows, and gigabytes of pending inputs.',
    tier: 'rotation',
    members: [
      {
        name: 'delayed-tasks',
        what: 'On an idle machine, a million delayed tasks cost almost no CPU, and 10,000 that are due at once start within two seconds.',
        guards: ['src/manager/leadership/queues', 'src/scheduler/order'],
        command: ['node', 'bench/checks/delayed.ts'],
      },
      {
        name: 'large-workflows',
        what: 'On an idle machine, the largest arrays and workflows cause no election with the default timeout.',
        guards: ['src/scheduler', 'src/cluster/commands'],
        command: runTests(['e2e/tasks/workflows.test']),
        env: { TAP_TIMEOUT: '400', IDLE_MACHINE: '1' },
      },
      {
        name: 'large-inputs',
        what: 'With gigabytes of pending inputs, no manager takes more than 512 MiB.',
        guards: ['storage/leveldb', 'src/manager/replica'],
        // This member has found a fault at 5 GiB, so it has no smaller size.
        command: ['node', 'bench/payload-backlog.ts', '--gib', '5'],
      },
    ],
  },
  {
    name: 'many-workers',
    what: 'Thousands of workers lose no task and no node when their leader dies.',
    tier: 'rotation',
    guards: [
      'src/manager/api/workers',
      'src/manager/leadership/nodes/liveness.ts',
      'src/worker/connection',
    ],
    command: ['node', 'bench/fleet.ts'],
  },
  {
    name: 'soak',
    what: 'An hour of mixed load ends no task wrongly, and leaves the managers equal.',
    tier: 'rotation',
    guards: ['src/manager/manager.ts', 'src/manager/heap-growth.ts', 'src/manager/heap-trim.ts'],
    command: ['node', 'bench/soak.ts'],
  },
];
