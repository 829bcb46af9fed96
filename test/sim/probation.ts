/*
 * Counts how often probation rolls back a good release, and how often it catches a broken release.
 * Each seed draws a load and some trouble that has nothing to do with the version, and plays one
 * rollout on a real manager and real workers (unit/probation/fleet.ts).
 *
 *   node dist/test/sim/probation.js [--good 1000] [--broken 140] [--first-seed 1]
 */

import { parseArgs } from 'node:util';
import type { HandlerContext } from '../../src/protocol/handlers.js';
import { Fleet, getVerdictMs, throws } from '../unit/probation/fleet.js';
import { SimRandom } from './random.js';

const TROUBLES = [
  'flaky',
  'badInputs',
  'outageBegins',
  'outageEnds',
  'shortOutages',
  'mixed',
] as const;
type Trouble = (typeof TROUBLES)[number] | 'none';

const SHAPES_WITH_STEPS = ['step', 'renamedStep', 'computedStep', 'afterSleep'] as const;

const MAX_FALSE_SHARE = 0.001;
const MIN_CAUGHT_SHARE = 0.75;

/** Returns whether a call fails on any version. `atMs` counts from the `apply`. */
function drawFault(random: SimRandom, trouble: Trouble): (input: number, atMs: number) => boolean {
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

async function play(seed: number, trouble: Trouble, isBroken: boolean) {
  const random = new SimRandom(seed);
  const fails = drawFault(random.fork('fault'), trouble);
  const runMs = random.pick([5, 100, 1000, 10_000]);
  const perSecond = random.pick(runMs > 1000 ? [0.1, 0.2, 1] : [0.1, 0.2, 1, 2, 5]);
  const shape = random.chance(1 / 2) ? 'plain' : random.pick(SHAPES_WITH_STEPS);
  let appliedAt = 0;

  const createHandlers = (version: string, hasBug: boolean) => {
    const send = async (input: number): Promise<void> => {
      await fleet.sleep(Math.ceil(random.exponential(runMs)));
      if (hasBug) throws();
      if (fails(input, fleet.nowMs - appliedAt)) throw new Error('the mail server has refused');
    };
    const mail = (input: number, { step, sleep }: HandlerContext) => {
      if (shape === 'plain') return send(input);
      if (shape === 'afterSleep') return sleep('pause', 2000).then(() => send(input));
      const names = { step: 'send', renamedStep: `send-${version}`, computedStep: `send-${input}` };
      return step(names[shape], () => send(input));
    };
    return { mail };
  };

  const programs = { v1: createHandlers('v1', false), v2: createHandlers('v2', isBroken) };
  const fleet: Fleet = await Fleet.open(programs, { service: { replicas: random.between(1, 3) } });
  fleet.addLoad(perSecond, 'mail', { maxAttempts: random.pick([2, 3, 3, 5]) });
  appliedAt = fleet.nowMs;
  await fleet.apply('v2');

  // Only a stepMismatch could still fail a handler that has passed, so the rest is not played.
  await fleet.until(
    () => fleet.service.rollout.state !== 'progressing' || fleet.states['mail'] === 'passed',
  );
  fleet.cluster.sim.checkAll();
  const { rollout, probation } = fleet.service;
  const wasCompared = probation?.handlers.some(({ comparisons }) => comparisons.length > 0);
  const verdictMs = rollout.failure === null ? null : getVerdictMs(fleet);
  await fleet.close();
  return { seed, trouble, wasCompared, verdictMs };
}

/** Prints a line for each kind of trouble, and returns the runs that were rolled back. */
async function playAll(firstSeed: number, count: number, isBroken: boolean) {
  const troubles: readonly Trouble[] = isBroken ? ['none', ...TROUBLES] : TROUBLES;
  const runs: Awaited<ReturnType<typeof play>>[] = [];
  for (let seed = firstSeed; seed < firstSeed + count; seed++)
    runs.push(await play(seed, troubles[seed % troubles.length] as Trouble, isBroken));

  for (const trouble of troubles) {
    const own = runs.filter((run) => run.trouble === trouble);
    const compared = own.filter(({ wasCompared }) => wasCompared).length;
    const times = own.flatMap(({ verdictMs }) => verdictMs ?? []).sort((a, b) => a - b);
    const median = times.length === 0 ? '' : `, after a median of ${times[times.length >> 1]} ms`;
    console.log(
      `${isBroken ? 'broken' : 'good'}, ${trouble}: ${own.length} rollouts, ${compared} compared, ${times.length} rolled back${median}`,
    );
  }
  return runs.filter(({ verdictMs }) => verdictMs !== null);
}

const { values } = parseArgs({
  options: {
    good: { type: 'string', default: '1000' },
    broken: { type: 'string', default: '140' },
    'first-seed': { type: 'string', default: '1' },
  },
});
const [good, broken, firstSeed] = [
  Number(values.good),
  Number(values.broken),
  Number(values['first-seed']),
];

const mistaken = await playAll(firstSeed, good, false);
for (const { seed } of mistaken) console.log(`a good release was rolled back with seed ${seed}`);
const caught = await playAll(firstSeed, broken, true);
console.log(
  `rolled back: ${mistaken.length} of ${good} good releases, and ${caught.length} of ${broken} broken releases`,
);

const hasPassed =
  mistaken.length <= good * MAX_FALSE_SHARE && caught.length >= broken * MIN_CAUGHT_SHARE;
process.exitCode = hasPassed ? 0 : 1;
