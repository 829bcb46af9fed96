/*
 * Plays one rollout on a real manager and real workers (support/probation/fleet.ts). The seed draws
 * a load, the shape of the handler, and the details of some trouble.
 */

import type { Service } from '../../../src/model/service.ts';
import { getTally, hasFailedOnNew, hasPassed } from '../../../src/model/services/probation.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { NonRetryableError } from '../../../src/worker/executors/errors.ts';
import { Fleet, getVerdictMs } from '../../support/probation/fleet.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { type Call, type Job, listBrokenPromises } from './checker.ts';

/** Trouble that has nothing to do with the version. */
const SHARED_TROUBLES = [
  'flaky',
  'badInputs',
  'outageBegins',
  'outageEnds',
  'shortOutages',
  'mixed',
] as const;
type SharedTrouble = (typeof SHARED_TROUBLES)[number];

/**
 * - warmUp: The new version fails for up to 30 s after the `apply`.
 * - warmUpAndFaults: The same, and calls are flaky or have bad inputs on both versions.
 * - brokenOld: The old version always throws.
 * - oneAttempt: Calls are flaky, and no job may be repeated.
 * - nonRetryable: Calls are flaky, and a retry that fails throws a NonRetryableError.
 */
export const GOOD_TROUBLES = [
  ...SHARED_TROUBLES,
  'warmUp',
  'warmUpAndFaults',
  'brokenOld',
  'oneAttempt',
  'nonRetryable',
] as const;
export const BROKEN_TROUBLES = ['none', ...SHARED_TROUBLES] as const;
export type Trouble = (typeof GOOD_TROUBLES | typeof BROKEN_TROUBLES)[number];

const SHAPES_WITH_STEPS = ['step', 'renamedStep', 'computedStep', 'afterSleep'] as const;
const MAX_WARM_UP_MS = 30_000;

/** Returns whether a call fails on any version. `atMs` counts from the `apply`. */
function drawFault(
  random: SimRandom,
  trouble: SharedTrouble | 'none',
): (input: number, atMs: number) => boolean {
  switch (trouble) {
    case 'none':
      return () => false;
    case 'flaky': {
      const share = random.real(0.1, 0.8);
      return () => random.chance(share);
    }
    case 'badInputs': {
      const share = random.real(0.1, 0.8);
      const isBad = Array.from({ length: 1000 }, () => random.chance(share));
      return (input) => isBad[input % isBad.length] === true;
    }
    case 'outageBegins': {
      const beginsAt = random.real(0, 3000);
      const endsAt = beginsAt + random.exponential(8000);
      return (_, atMs) => atMs >= beginsAt && atMs < endsAt;
    }
    case 'outageEnds': {
      const endsAt = 1000 + random.exponential(5000);
      return (_, atMs) => atMs < endsAt;
    }
    case 'shortOutages': {
      const [downMs, upMs] = [random.real(1000, 4000), random.real(500, 3000)];
      return (_, atMs) => atMs % (downMs + upMs) < downMs;
    }
    case 'mixed': {
      const faults = [
        drawFault(random, 'outageEnds'),
        drawFault(random, random.pick(['flaky', 'badInputs'] as const)),
      ];
      return (input, atMs) => faults.some((fails) => fails(input, atMs));
    }
  }
}

function drawSharedTrouble(random: SimRandom, trouble: Trouble): SharedTrouble | 'none' {
  switch (trouble) {
    case 'warmUp':
    case 'brokenOld':
      return 'none';
    case 'warmUpAndFaults':
      return random.pick(['flaky', 'badInputs'] as const);
    case 'oneAttempt':
    case 'nonRetryable':
      return 'flaky';
    default:
      return trouble;
  }
}

function drawSituation(seed: number, trouble: Trouble) {
  const random = new SimRandom(seed);
  const isRepair = trouble === 'brokenOld';
  const runMs = random.pick(isRepair ? [100, 10_000, 40_000] : [5, 100, 1000, 10_000]);
  return {
    random,
    runMs,
    fails: drawFault(random.fork('fault'), drawSharedTrouble(random, trouble)),
    perSecond: random.pick(runMs > 1000 ? [0.1, 0.2, 1] : [0.1, 0.2, 1, 2, 5]),
    shape: random.chance(1 / 2) ? ('plain' as const) : random.pick(SHAPES_WITH_STEPS),
    warmUpMs: trouble.startsWith('warmUp') ? random.real(0, MAX_WARM_UP_MS) : 0,
    maxAttempts: trouble === 'oneAttempt' ? 1 : random.pick([2, 3, 3, 5]),
    /** Whether further jobs arrive that have only one attempt. */
    hasPayments: random.chance(1 / 4),
    fleetOptions: {
      // The promise about a broken old version holds only while a new worker has room.
      slots: isRepair ? 100 : 20,
      service: {
        replicas: random.between(1, 3),
        // Jobs with one attempt reach the new version only in a long rollout.
        ...(trouble === 'oneAttempt' && { update: { minHealthyTime: 45_000 } }),
      },
    },
  };
}

/** `verdictMs` is null unless the release was rolled back. */
export async function playRollout(seed: number, trouble: Trouble, isBroken: boolean) {
  const situation = drawSituation(seed, trouble);
  const { random, runMs, fails, perSecond, shape, warmUpMs } = situation;
  const callsByInput = new Map<number, Call[]>();
  let appliedAt = 0;

  const send = async (version: Call['version'], input: number, epoch: number): Promise<void> => {
    const call: Call = { version, epoch, startedAt: fleet.nowMs, outcome: 'running' };
    const earlier = callsByInput.get(input) ?? [];
    callsByInput.set(input, [...earlier, call]);

    const isCold = version === 'new' && fleet.nowMs - appliedAt < warmUpMs;
    const throwsAtOnce = isCold || (version === 'old' && trouble === 'brokenOld');
    if (!throwsAtOnce) await fleet.sleep(Math.ceil(random.exponential(runMs)));

    const hasBug = throwsAtOnce || (version === 'new' && isBroken);
    if (!hasBug && !fails(input, fleet.nowMs - appliedAt)) {
      call.outcome = 'succeeded';
      return;
    }

    // The first call fails in the usual way, so that the final error comes from a retry.
    call.outcome = trouble === 'nonRetryable' && earlier.length > 0 ? 'nonRetryable' : 'failed';
    if (call.outcome === 'nonRetryable') throw new NonRetryableError('no such address');
    throw hasBug ? new TypeError('user is undefined') : new Error('the mail server has refused');
  };

  const createHandlers = (version: Call['version']) => ({
    mail(input: number, { step, sleep, epoch }: HandlerContext) {
      const run = () => send(version, input, epoch);
      if (shape === 'plain') return run();
      if (shape === 'afterSleep') return sleep('pause', 2000).then(run);
      const names = { step: 'send', renamedStep: `send-${version}`, computedStep: `send-${input}` };
      return step(names[shape], run);
    },
  });

  const programs = { v1: createHandlers('old'), v2: createHandlers('new') };
  const fleet: Fleet = await Fleet.open(programs, situation.fleetOptions);
  fleet.addLoad(perSecond, 'mail', { maxAttempts: situation.maxAttempts });
  if (situation.hasPayments) fleet.addLoad(perSecond / 2, 'mail', { maxAttempts: 1 });
  appliedAt = fleet.nowMs;
  await fleet.begin('v2');
  const registeredAt = fleet.nowMs;

  // Nothing can fail a handler that has passed, so the rest is not played.
  const key = { handler: 'mail', isWoken: shape === 'afterSleep' };
  const isDecided = ({ rollout, probation }: Service): boolean =>
    rollout.state !== 'progressing' || hasPassed(getTally(must(probation, 'it has begun'), key));
  await fleet.until(() => isDecided(fleet.service));
  const { rollout, probation } = fleet.service;
  const wasCompared = probation?.tallies.some(hasFailedOnNew);
  const verdictMs = rollout.failure === null ? null : getVerdictMs(fleet);

  const onlyBroken = findOnlyBroken(trouble, isBroken);
  if (onlyBroken === 'new') await fleet.finish();
  fleet.cluster.sim.checkAll();
  const brokenPromises = listBrokenPromises({
    jobs: await listJobs(fleet, callsByInput),
    registeredAt,
    hasStepPerVersion: shape === 'renamedStep',
    onlyBroken,
    isRolledBack: verdictMs !== null,
  });

  await fleet.close();
  return { seed, trouble, wasCompared, verdictMs, brokenPromises };
}

function findOnlyBroken(trouble: Trouble, isNewBroken: boolean): Call['version'] | null {
  if (trouble === 'brokenOld') return 'old';
  return isNewBroken && trouble === 'none' ? 'new' : null;
}

async function listJobs(fleet: Fleet, callsByInput: ReadonlyMap<number, Call[]>): Promise<Job[]> {
  const jobs: Job[] = [];
  for (const [input, id] of fleet.jobIds.entries()) {
    const task = await fleet.getTask(id);
    jobs.push({ task, calls: withoutInterrupted(task, callsByInput.get(input) ?? []) });
  }
  return jobs;
}

/**
 * A worker that shuts down gives a long job back after 20 s, which uses no attempt, with or without
 * probation. A real process would end there, but the simulated call goes on, and may still throw.
 */
function withoutInterrupted({ attempts }: TaskView, calls: readonly Call[]): Call[] {
  const interrupted = attempts
    .filter(({ outcome }) => outcome === 'released')
    .map(({ epoch }) => calls.findLast((call) => call.epoch === epoch));
  return calls.filter((call) => !interrupted.includes(call));
}
