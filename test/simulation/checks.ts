/** The simulation campaigns that CI, the release gate and the rotation run. */

import {
  firstSeeds,
  type ListParts,
  type Member,
  REPLICATION,
  runProgram,
  runTests,
} from '../runner/checks/part.ts';

const SIMULATED = [
  ...REPLICATION,
  'src/scheduler',
  'src/manager/leadership',
  'test/simulation',
  'test/support/simulated',
];

const SHORT = ['--faults-ms', '500'];
const DISKS = ['--profile', 'disks', '--faults-ms', '500'];
const UPGRADES = ['--profile', 'upgrades', '--faults-ms', '1500'];

const fuzz = (kind: string, flags: readonly string[], seedsPerRound: number): Member => ({
  name: kind,
  what: `The member \`${kind}\` of \`simulation\` also passes with new seeds.`,
  guards: SIMULATED,
  command: runProgram('simulation/main', '--jobs', '1', ...flags),
  fuzzing: { minutes: 4, seedsPerRound },
});

export const listParts: ListParts = (size) => [
  {
    name: 'simulation',
    what: 'With fixed seeds, simulated clusters keep every promise through faults, lost disks and upgrades.',
    tier: 'ci',
    members: [
      {
        name: 'short',
        what: 'Simulated clusters keep every promise through a short burst of faults.',
        command: runProgram('simulation/main', ...SHORT),
        // Only a long campaign checks that every expected kind of event has happened.
        seeds: firstSeeds(size, 120, 2000),
      },
      {
        name: 'long',
        what: 'Simulated clusters keep every promise through longer faults.',
        command: runProgram('simulation/main'),
        seeds: firstSeeds(size, 6, 40),
      },
      {
        name: 'disks',
        what: 'Simulated clusters are founded, disks are lost, copied and put back, and managers come and go.',
        command: runProgram('simulation/main', ...DISKS),
        seeds: firstSeeds(size, 50, 50),
      },
      {
        name: 'upgrades',
        what: 'Simulated managers switch back and forth between two builds.',
        command: runProgram('simulation/main', ...UPGRADES),
        seeds: firstSeeds(size, 50, 50),
      },
    ],
  },
  {
    name: 'simulation-new-seeds',
    what: 'The members of `simulation` also pass with new seeds.',
    tier: 'gate',
    // That part mostly waits, for half an hour. The four fuzzers use one core during that time.
    runsBeside: 'disaster-recovery',
    members: [
      fuzz('short', SHORT, 20),
      fuzz('long', [], 3),
      fuzz('disks', DISKS, 20),
      fuzz('upgrades', UPGRADES, 10),
    ],
  },
  {
    name: 'simulation-probation',
    what: 'Probation rolls back at most three of 1,000 good releases, and most broken releases, and repeats no job that must not be repeated.',
    tier: 'gate',
    guards: [
      'src/model/services/probation.ts',
      ...SIMULATED,
      'src/cluster/queries/services/probation.ts',
    ],
    command: runProgram('simulation/probation/main'),
  },
  {
    name: 'simulation-extended',
    what: 'Simulated clusters keep every promise with all faults at once, with sagas and with prefetching.',
    tier: 'rotation',
    members: [
      {
        name: 'storm',
        what: 'Simulated clusters meet all kinds of faults at once.',
        guards: SIMULATED,
        command: runProgram('simulation/main', '--profile', 'storm'),
        fuzzing: { minutes: Number(size(3, 10)), seedsPerRound: 2 },
      },
      {
        name: 'sagas',
        what: 'Each random saga is either completed or undone, or says that it is neither.',
        guards: [
          ...REPLICATION,
          'src/worker/steps',
          'test/simulation/steps/sagas.ts',
          'test/simulation/steps/saga-effects.ts',
        ],
        command: runProgram('simulation/steps/sagas-main'),
        seeds: '1..1000',
      },
      {
        name: 'prefetch',
        what: 'Simulated workers prefetch a backlog of quick tasks under each kind of fault.',
        guards: SIMULATED,
        command: runTests(['simulation/tasks/prefetch.test'], { timeoutMinutes: 60 }),
        env: { PREFETCH_SEEDS: size(12, 60) },
      },
    ],
  },
];
