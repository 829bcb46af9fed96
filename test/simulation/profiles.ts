/** A profile is a mix of faults. A plan is everything that a seed decides before its run starts. */

import { DEFAULT_TIMING, type Timing } from '../../src/manager/shared/config.ts';
import type { Versions } from '../../src/model/versions.ts';
import type { Handlers } from '../../src/worker/index.ts';
import { SimRandom } from '../support/simulated/random.ts';
import type { Process } from '../support/simulated/scheduler.ts';

export const PROFILE_NAMES = [
  'exclusive',
  'quiet',
  'crashes',
  'partitions',
  'lossy',
  'disk',
  'pauses',
  'workers',
  'storm',
  'rot',
  'disks',
  'upgrades',
  'slow',
] as const;
export type ProfileName = (typeof PROFILE_NAMES)[number];

/** The faults that the nemesis can inject. A profile gives each one a weight. */
export type FaultName =
  | 'crashManager'
  | 'crashLeader'
  | 'crashMajority'
  | 'crashAll'
  | 'pauseManager'
  | 'pauseLeader'
  | 'sleepingLeader'
  | 'jumpWall'
  | 'stallDisk'
  | 'slowDisks'
  | 'slowManagers'
  | 'refuseLink'
  | 'failWrite'
  | 'fillDisk'
  | 'damageDisk'
  | 'isolateLeader'
  | 'isolateOne'
  | 'splitHalves'
  | 'oneWay'
  | 'partialCut'
  | 'ring'
  | 'cutClients'
  | 'slowLink'
  | 'burst'
  | 'crashWorker'
  | 'pauseWorker'
  | 'cutWorker'
  | 'flapWorker'
  | 'operator'
  | 'loseDisk'
  | 'rollBackDisk'
  | 'copyDisk'
  | 'loseMajority'
  | 'leaveAndJoin'
  | 'moveManager'
  | 'changeBuild';

export interface Profile {
  readonly name: ProfileName;
  readonly faults: Readonly<Partial<Record<FaultName, number>>>;
  /** Mean virtual time between two faults. */
  readonly everyMs: number;
}

const MANAGERS: Profile['faults'] = {
  crashManager: 4,
  crashLeader: 6,
  crashMajority: 2,
  crashAll: 1,
};
const CUTS: Profile['faults'] = {
  isolateLeader: 6,
  isolateOne: 4,
  splitHalves: 4,
  oneWay: 4,
  partialCut: 3,
  ring: 2,
  cutClients: 2,
  slowLink: 3,
};
const DISKS: Profile['faults'] = {
  stallDisk: 6,
  failWrite: 3,
  fillDisk: 2,
  crashManager: 2,
  crashLeader: 2,
};
const PAUSES: Profile['faults'] = {
  pauseManager: 4,
  pauseLeader: 6,
  sleepingLeader: 4,
  jumpWall: 3,
  pauseWorker: 2,
};
const WORKERS: Profile['faults'] = {
  crashWorker: 6,
  pauseWorker: 5,
  cutWorker: 5,
  flapWorker: 2,
  operator: 4,
};

export const PROFILES: Readonly<Record<ProfileName, Profile>> = {
  quiet: { name: 'quiet', faults: { operator: 1 }, everyMs: 8000 },
  crashes: { name: 'crashes', faults: { ...MANAGERS, crashWorker: 2 }, everyMs: 2500 },
  partitions: { name: 'partitions', faults: { ...CUTS, crashLeader: 1 }, everyMs: 2500 },
  lossy: {
    name: 'lossy',
    faults: { burst: 8, slowLink: 4, crashLeader: 1, oneWay: 1 },
    everyMs: 2000,
  },
  disk: { name: 'disk', faults: DISKS, everyMs: 2500 },
  pauses: { name: 'pauses', faults: PAUSES, everyMs: 3000 },
  workers: { name: 'workers', faults: { ...WORKERS, crashLeader: 1, burst: 1 }, everyMs: 1500 },
  rot: {
    name: 'rot',
    faults: {
      damageDisk: 8,
      crashLeader: 4,
      crashManager: 2,
      isolateLeader: 2,
      crashMajority: 1,
      burst: 1,
    },
    everyMs: 1500,
  },
  // Faults in identity and membership.
  disks: {
    name: 'disks',
    faults: {
      loseDisk: 4,
      rollBackDisk: 6,
      copyDisk: 3,
      loseMajority: 4,
      leaveAndJoin: 3,
      moveManager: 2,
      crashManager: 3,
      crashLeader: 3,
      isolateLeader: 1,
      isolateOne: 1,
    },
    everyMs: 1500,
  },
  // Two builds in one cluster. Each manager switches back and forth between them.
  upgrades: {
    name: 'upgrades',
    faults: {
      changeBuild: 12,
      crashManager: 2,
      crashLeader: 4,
      crashAll: 1,
      isolateLeader: 2,
      isolateOne: 2,
      stallDisk: 1,
      burst: 1,
      pauseLeader: 1,
    },
    everyMs: 1000,
  },
  // Only the crashes may cause an election (checkers/leadership.ts).
  slow: {
    name: 'slow',
    faults: { slowDisks: 6, slowManagers: 4, refuseLink: 2, crashLeader: 1 },
    everyMs: 2000,
  },
  // What can take a lease from an attempt that still runs (checkers/exclusive.ts).
  exclusive: {
    name: 'exclusive',
    faults: { ...CUTS, ...PAUSES, ...WORKERS, crashLeader: 3, crashAll: 1, slowLink: 3 },
    everyMs: 1500,
  },
  storm: {
    name: 'storm',
    faults: {
      ...MANAGERS,
      ...CUTS,
      ...PAUSES,
      ...WORKERS,
      ...DISKS,
      burst: 6,
      slowLink: 3,
      crashLeader: 5,
    },
    everyMs: 1200,
  },
};

/** The parameters of one seed's run. */
export interface Plan {
  readonly seed: number;
  readonly profile: Profile;
  readonly managers: number;
  /** The run starts with empty disks, which must found the cluster. */
  readonly founds: boolean;
  readonly workers: number;
  readonly clients: number;
  /**
   * The virtual duration of faults and load. The first `calmMs` are free of faults, so that the
   * cluster can elect its first leader.
   */
  readonly faultsMs: number;
  readonly calmMs: number;
  /** The speed-up factor for faults, client operations and task durations. 1 is normal speed. */
  readonly haste: number;
  readonly timing: Timing;
  /** The time after which a client gives up. */
  readonly clientTimeoutMs: number;
  /**
   * An operation begun within `graceMs` of the heal may still fail. The load then continues for
   * `healthyMs`.
   */
  readonly graceMs: number;
  readonly healthyMs: number;
  /** Mean pause of a client between two operations. */
  readonly thinkMs: number;
  /** Small values make compaction and snapshots frequent. */
  readonly logRetentionBytes: number;
  readonly tailBytes: number;
  readonly maxFinishedTasks: number;
  readonly maxPendingCommands: number;
  /** Messages between managers may overtake each other all the time, not only in bursts. */
  readonly unordered: boolean;
  readonly clockDrift: number;
  /** The manager whose monotonic clock runs at twice the normal rate, or null. */
  readonly hurried: string | null;
  /** Workers run programs, and clients submit exclusive ones. */
  readonly exclusive: boolean;
  /** The first client keeps changing services. */
  readonly services: boolean;
  /** With `services`: the first client deploys one application instead. */
  readonly deployments: boolean;
  /** With `services`: the first client instead updates a service whose instances run workers. */
  readonly mailers?: boolean;
  /** Half of the jobs are preemptible, at a low priority. */
  readonly preemption: boolean;
  /** The first client keeps a backlog of quick tasks, so that workers prefetch. */
  readonly quickBacklog?: boolean;
  /** Clients also submit handlers with steps, waits and children. */
  readonly steps: boolean;
  /** If false, the workers replay a handler after every wait. */
  readonly keepsRuns?: boolean;
  /** The versions that the managers know. Default: those of this build. */
  readonly build?: Versions;
  /** Returns more handlers for the worker in this process. */
  readonly handlers?: (process: Process) => Handlers;
}

/**
 * A seed with a shorter fault phase is hasty: it packs the same number of faults into a tenth of
 * the time.
 */
export const HASTY_BELOW_MS = 3000;

const HASTE = 4;

export function getPlan(
  seed: number,
  random: SimRandom,
  forced: ProfileName | null,
  faultsMs: number,
): Plan {
  const drawn = random.weighted<ProfileName>({
    quiet: 1,
    crashes: 3,
    partitions: 3,
    lossy: 3,
    disk: 3,
    pauses: 2,
    workers: 3,
    storm: 6,
  });
  // Separate random streams, so that the other draws are unaffected.
  const special = (['rot', 'disks', 'upgrades', 'slow', 'exclusive'] as const).find((candidate) =>
    new SimRandom(seed, candidate).chance(candidate === 'rot' ? 0.1 : 0.07),
  );
  const name = forced ?? special ?? drawn;

  const managers = random.weighted<'1' | '3' | '5'>({ 1: 1, 3: 8, 5: 3 });
  const exclusive = name === 'exclusive';
  const plan: Plan = {
    seed,
    profile: PROFILES[name],
    managers: name === 'disks' ? 3 : Number(managers),
    founds: name === 'disks' && new SimRandom(seed, 'founding').chance(0.5),
    workers: random.between(1, 5),
    clients: random.between(1, 3),
    faultsMs: Math.round(faultsMs * random.real(0.6, 1.4)),
    calmMs: 0,
    haste: 1,
    timing: {
      ...DEFAULT_TIMING,
      upgradeAfterMs: 700,
      // Each verification writes the state, so some seeds must have few of them.
      verifyIntervalMs: new SimRandom(seed, 'verify').pick([1500, 5000, 12_000]),
    },
    clientTimeoutMs: 10_000,
    graceMs: 8000,
    healthyMs: 2000,
    thinkMs: random.pick([150, 400, 1000]),
    logRetentionBytes: random.pick([2_000, 8_000, 40_000, 1 << 20]),
    tailBytes: random.pick([500, 4_000, 64_000]),
    maxFinishedTasks: random.pick([20, 100, 100_000]),
    maxPendingCommands: random.chance(0.15) ? 4 : 20_000,
    unordered: random.chance(0.2) && name !== 'slow',
    // Leases allow for clocks that differ by a tenth.
    clockDrift: random.pick([0, 0.001, exclusive ? 0.04 : 0.01]),
    exclusive,
    services: false,
    deployments: false,
    preemption: false,
    steps: false,
    hurried:
      name !== 'slow' && !exclusive && new SimRandom(seed, 'hurried').chance(0.07) ? 'm1' : null,
  };

  return faultsMs < HASTY_BELOW_MS ? hasty(plan, new SimRandom(seed, 'haste')) : plan;
}

/**
 * A seed mostly waits for leases, timeouts and tasks. Shortening them gives the same faults and
 * checks in a third of the time.
 */
function hasty(plan: Plan, random: SimRandom): Plan {
  const { profile } = plan;
  const calmMs = random.between(0, 1000);
  return {
    ...plan,
    // At least three faults on average.
    profile: { ...profile, everyMs: Math.min(profile.everyMs / HASTE, plan.faultsMs / 3) },
    faultsMs: calmMs + plan.faultsMs,
    calmMs,
    haste: HASTE,
    timing: {
      tickMs: random.pick([20, 50]),
      electionTicks: 10,
      heartbeatTicks: 2,
      workerHeartbeatMs: 400,
      leaseMs: random.pick([900, 1500]),
      writeTimeoutMs: random.pick([1000, 4000]),
      flushIntervalMs: random.pick([50, 250, 1000]),
      upgradeAfterMs: 100,
      verifyIntervalMs: plan.timing.verifyIntervalMs / HASTE,
    },
    clientTimeoutMs: 4000,
    graceMs: 1500,
    healthyMs: 400,
  };
}
