/** The run of one seed: faults under load, then the heal, then the final checks of settle.ts. */

import { SimFailure, toFailure } from '../support/simulated/failure.ts';
import { SimRandom } from '../support/simulated/random.ts';
import { getPlan, type Plan, type ProfileName } from './profiles.ts';
import { settle } from './settle.ts';
import type { Planted } from './world/box.ts';
import { Nemesis } from './world/nemesis.ts';
import { World } from './world/world.ts';

export interface RunOptions {
  readonly profile?: ProfileName | null;
  /** Virtual time of faults and load; the seed varies it by 40 %. */
  readonly faultsMs?: number;
  readonly verbose?: boolean;
  readonly planted?: Planted;
  readonly change?: (plan: Plan) => Plan;
}

export interface RunResult {
  readonly seed: number;
  readonly plan: Plan;
  readonly failure: SimFailure | null;
  readonly virtualMs: number;
  readonly realMs: number;
  /**
   * The CPU time of the process during the run, including JIT compilation and garbage collection.
   */
  readonly cpuMs: number;
  readonly events: number;
  readonly traceHash: string;
  /** Counters by name, to be summed over a campaign. */
  readonly counts: Readonly<Record<string, number>>;
  /** The last lines of the run's log. */
  readonly log: readonly string[];
}

export const DEFAULT_FAULTS_MS = 20_000;

let current: World | null = null;
let guarded = false;

/** An uncaught error would crash a real process, so it fails the run. */
function catchUnhandledErrors(): void {
  if (guarded) return;
  guarded = true;

  const report =
    (kind: string) =>
    (error: unknown): void => {
      if (current === null) throw error;
      current.scheduler.breakWith(toFailure(error, 'unhandled', kind));
    };

  process.on('unhandledRejection', report('an unhandled rejection'));
  process.on('uncaughtException', report('an uncaught exception'));
}

/** Runs one seed through to the last check. Never rejects: a failure is part of the result. */
export async function runSeed(seed: number, options: RunOptions = {}): Promise<RunResult> {
  catchUnhandledErrors();
  const random = new SimRandom(seed, 'quorate');
  const drawn = getPlan(
    seed,
    random.fork('plan'),
    options.profile ?? null,
    options.faultsMs ?? DEFAULT_FAULTS_MS,
  );
  const plan = options.change?.(drawn) ?? drawn;

  const startedMs = performance.now();
  const startedCpu = process.cpuUsage();
  const world = new World(plan, random.fork('world'), {
    verbose: options.verbose ?? false,
    planted: options.planted ?? {},
  });
  const nemesis = new Nemesis(world, random.fork('nemesis'));
  current = world;

  let failure: SimFailure | null = null;
  try {
    let isOver = false;
    world.scheduler.at(0, null, 'start', () => world.start());
    world.scheduler.at(plan.haste === 1 ? random.real(0, 2000) : plan.calmMs, null, 'nemesis', () =>
      nemesis.start(),
    );
    world.scheduler.at(plan.faultsMs, null, 'heal', () => {
      nemesis.stop();
      world.heal();
      settle(world).then(
        () => {
          isOver = true;
        },
        (error: unknown) => world.scheduler.breakWith(error),
      );
    });

    await world.scheduler.run(() => isOver);
    if (!isOver)
      throw new SimFailure('liveness', 'the event queue ran empty before the run finished');
  } catch (error) {
    const text = error instanceof Error ? (error.stack ?? error.message) : String(error);
    failure =
      error instanceof SimFailure ? error : new SimFailure('unexpected', text, { cause: error });
    failure.at = world.scheduler.nowMs;
  } finally {
    current = null;
  }

  const cpu = process.cpuUsage(startedCpu);
  return {
    seed,
    plan,
    failure,
    virtualMs: world.scheduler.nowMs,
    realMs: performance.now() - startedMs,
    cpuMs: (cpu.user + cpu.system) / 1000,
    events: world.scheduler.events,
    traceHash: world.scheduler.traceHash,
    counts: getCounts(world, nemesis),
    log: world.log,
  };
}

function getCounts(world: World, nemesis: Nemesis): Record<string, number> {
  const { stats, network, raft, oracle, runs } = world;
  const { workload, ...managers } = stats;
  const counts: Record<string, number> = {};
  const addCounts = (prefix: string, from: object): void => {
    for (const [name, value] of Object.entries(from))
      if (typeof value === 'number' && name !== 'longestMs') counts[`${prefix}${name}`] = value;
  };

  addCounts('', managers);
  addCounts('workload.', workload);
  addCounts('network.', network.stats);
  addCounts('raft.', raft.stats);
  addCounts('tasks.', oracle.ledger.stats);
  addCounts('queues.', oracle.queues.stats);
  addCounts('prefetch.', oracle.prefetch.stats);
  addCounts('workflows.', oracle.workflows.stats);
  addCounts('steps.', oracle.steps.stats);
  addCounts('services.', oracle.places.stats);
  addCounts('services.', oracle.services.stats);
  addCounts('services.', oracle.versions.stats);
  addCounts('services.', oracle.rollouts.stats);
  addCounts('deployments.', oracle.deployments.stats);
  addCounts('repeats.', oracle.repeats.stats);
  addCounts('asked.', oracle.asked.stats);
  addCounts('reads.', oracle.reads.stats);
  addCounts('schedules.', oracle.schedules.stats);
  addCounts('events.', oracle.events.stats);
  addCounts('runs.', runs.stats);
  addCounts('exclusive.', world.exclusive.stats);
  addCounts('refused.', world.refusals);
  for (const [fault, count] of nemesis.counts) counts[`fault.${fault}`] = count;
  return counts;
}

/** The command that runs this seed again. */
export const replayCommand = (
  result: RunResult,
  forced: ProfileName | null,
  faultsMs: number,
): string =>
  `make sim SEEDS=${result.seed}${forced === null ? '' : ` PROFILE=${forced}`}${faultsMs === DEFAULT_FAULTS_MS ? '' : ` FAULTS_MS=${faultsMs}`}`;
