/**
 * Generated handlers, with a fault at every point, against plain async functions.
 *
 * A trial runs a generated program once as a durable task. A point is a moment at which a fault can
 * strike, such as a commit or either end of a step. `judge` throws if the trial differs from the
 * same program run as a plain function. Every program is tried in both ways: on workers that replay
 * it after each wait, and on workers that continue its kept run.
 */
import t from '../../support/exact-tap.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { FAULTS, type Fault, ProgramCluster, Trial, WAYS, type Way } from './reference/cluster.ts';
import { judge } from './reference/judge.ts';
import { generateProgram, generateWideProgram, type Program } from './reference/programs.ts';

t.setTimeout(0);

const FIRST = Number(process.env['FIRST_SEED'] ?? 1);

/** These seeds have found bugs: a checkpoint beside the first step, and a cancel during a shutdown. */
const REGRESSIONS = [31, 119];

const listSeeds = (count: number): number[] =>
  Array.from({ length: Number(process.env['STEP_SEEDS'] ?? count) }, (_, at) => FIRST + at);

const isLoss = (fault: Fault): boolean => fault === 'crash' || fault === 'silent';

/** Returns the faults of each trial, given the number of points in a run without faults. */
type FaultPlan = (points: number, random: SimRandom) => [number, Fault][][];

/** Resolves with a description of the first violation, or with null. */
async function check(
  seed: number,
  size: number,
  plan: FaultPlan,
  generate = generateProgram,
): Promise<string | null> {
  for (const way of WAYS) {
    const violation = await checkWay(way, seed, size, plan, generate);
    if (violation !== null) return `${way}, ${violation}`;
  }
  return null;
}

async function checkWay(
  way: Way,
  seed: number,
  size: number,
  plan: FaultPlan,
  generate: typeof generateProgram,
): Promise<string | null> {
  const random = new SimRandom(seed, 'program');
  const program = generate(random, size);
  const cluster = new ProgramCluster(seed, way);
  // The first trial has no faults, and counts the points. The loops below reuse this variable, so
  // that an error can name the faults of its trial.
  let trial = new Trial([]);
  const trials = [trial];

  try {
    await cluster.scenario.run(async () => {
      await cluster.run(program, trial);
      trials.push(...plan(trial.points, random).map((faults) => new Trial(faults)));
      for (trial of trials.slice(1)) await cluster.run(program, trial);
    });
    for (trial of trials) await judge(program, trial);
    return null;
  } catch (error) {
    return `seed ${seed}, faults ${JSON.stringify([...trial.faults])}: ${error}`;
  }
}

t.test('a handler equals its plain function, with a fault at every point', async (t) => {
  const everywhere: FaultPlan = (points) =>
    FAULTS.flatMap((fault) =>
      Array.from({ length: points }, (_, point): [number, Fault][] => [[point, fault]]),
    );

  for (const seed of listSeeds(2)) if (!t.equal(await check(seed, 6, everywhere), null)) break;
});

/** One trial for each kind of fault, at a random point, with a second fault soon after. */
const anywhere: FaultPlan = (points, random) =>
  FAULTS.map((fault) => {
    const point = random.between(0, points);
    const distance = random.between(1, random.pick([3, 20]));
    // A task that loses two workers in a row may rightly fail as poisonous.
    const others = FAULTS.filter((other) => !(isLoss(fault) && isLoss(other)));
    return [
      [point, fault],
      [point + distance, random.pick(others)],
    ];
  });

t.test('a handler equals its plain function, with two faults in a larger program', async (t) => {
  for (const seed of [...listSeeds(30), ...REGRESSIONS])
    if (!t.equal(await check(seed, 16, anywhere), null)) break;
});

t.test(
  'a handler equals its plain function, with at-most-once steps, continueAsNew and a shared limiter',
  async (t) => {
    for (const seed of listSeeds(20))
      if (!t.equal(await check(seed, 12, anywhere, generateWideProgram), null)) break;
  },
);

t.test('a task survives any number of crashes, if a step finishes between them', async (t) => {
  const body = {
    type: 'step',
    ms: 5,
    behaviour: 'accepted',
    returns: 'number',
    maxAttempts: null,
  } as const;
  const program: Program = { body: { type: 'loop', times: 60, body }, joins: false };
  // Twelve crashes, one at every 20th point.
  const trial = new Trial(Array.from({ length: 12 }, (_, n) => [20 * (n + 1), 'crash']));
  const cluster = new ProgramCluster(1);

  await cluster.scenario.run(() => cluster.run(program, trial));
  await judge(program, trial);
  t.equal(cluster.scenario.world.stats.workerCrashes, 12);
});

t.test('the two ways differ: a continued handler is called only once', async (t) => {
  const body = { type: 'loop', times: 5, body: { type: 'sleep', ms: 150 } } as const;
  const runs = { replayed: 0, continued: 0 };
  for (const way of WAYS) {
    const [cluster, trial] = [new ProgramCluster(1, way), new Trial([])];
    await cluster.scenario.run(() => cluster.run({ body, joins: false }, trial));
    runs[way] = trial.runs;
  }
  t.same(runs, { replayed: 6, continued: 1 });
});
