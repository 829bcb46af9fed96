/** Releases of a worker service with two replicas and default settings, while jobs arrive. */
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { type Application, type Figures, range, type Scenario } from './scenario.ts';
import { type JobOptions, type Program, Shop } from './shop.ts';

const JOBS_PER_SECOND = 2;
/** Two replicas are replaced in about 21 s. A cold worker may delay that. */
const GOOD_RELEASE = { rolloutSeconds: 45, longestSeconds: 10 };
const SLOW_VERDICT = 'a verdict needs six strikes after the warm-up, with one task at a time';

const worker = (program: string, fields: ServiceDefinition = {}) => ({
  worker: { command: [program], ...fields },
});
const web = (program: string) => ({ web: { command: ['serve', program] } });

const throws = (): never => {
  throw new TypeError('user is undefined');
};

/** A program whose only handler fails until `isReady`. */
const mailer =
  (isReady: (ageMs: number, input: unknown) => boolean): Program =>
  ({ ageMs }) => ({
    mail(input: unknown) {
      if (!isReady(ageMs(), input)) throw new Error('not connected');
    },
  });
const WORKS = mailer(() => true);

/** Deploys `before`, starts the load, and then lets `change` begin a rollout. */
async function update(
  app: Application,
  shop: Shop,
  before: Record<string, ServiceDefinition>,
  change: () => PromiseLike<unknown>,
  getInput: () => unknown = () => null,
): Promise<Figures> {
  await shop.open(before);
  // The old version may need to warm up too.
  await app.cluster.advance('20s');
  shop.setLoad(JOBS_PER_SECOND, () => shop.submit('mail', getInput()));
  await shop.elapse(2000);

  await change();
  const figures = await shop.untilRolledOut();
  await shop.finish();
  return figures;
}

function warmUp(name: string, ms: number): Scenario {
  return {
    name: `probation: ${name}`,
    max: GOOD_RELEASE,
    run(app) {
      const program = mailer((ageMs) => ageMs >= ms);
      const shop = new Shop(app, { v1: program, v2: program });
      return update(app, shop, worker('v1'), () => shop.apply(worker('v2')));
    },
  };
}

const COLD_STARTS: Scenario[] = [
  warmUp('the same code connects in the background for 8 s', 8000),
  {
    name: 'probation: services restart of code that connects in the background for 8 s',
    max: GOOD_RELEASE,
    run(app) {
      const shop = new Shop(app, { v1: mailer((ageMs) => ageMs >= 8000) });
      return update(app, shop, worker('v1'), () => app.client.services.restart('shop.worker'));
    },
  },
  warmUp('a cache fills for 20 s', 20_000),
  {
    ...warmUp('a cache fills for 29 s', 29_000),
    max: { ...GOOD_RELEASE, rolloutSeconds: 50 },
    worse: { before: { rolloutSeconds: 42 }, why: 'after a strike, a pass needs three successes' },
  },
  {
    name: 'probation: a new key is valid after 10 s',
    max: GOOD_RELEASE,
    run(app) {
      let validAt = 0;
      const shop = new Shop(app, { v1: WORKS, v2: mailer(() => app.cluster.now() >= validAt) });
      return update(app, shop, worker('v1'), () => {
        validAt = app.cluster.now() + 10_000;
        return shop.apply(worker('v2'));
      });
    },
  },
  {
    name: 'probation: the worker needs the new web server',
    max: GOOD_RELEASE,
    run(app) {
      const shop: Shop = new Shop(app, { v1: WORKS, v2: mailer(() => !shop.runs('serve v1')) });
      const change = () => shop.apply({ ...worker('v2'), ...web('v2') });
      return update(app, shop, { ...worker('v1'), ...web('v1') }, change);
    },
  },
  {
    name: 'probation: a revert in git, while the bad web server still submits its new input',
    max: GOOD_RELEASE,
    run(app) {
      const reverted = mailer((_, input) => input === 'old input');
      const shop = new Shop(app, { bad: WORKS, reverted });
      const change = () => shop.apply({ ...worker('reverted'), ...web('reverted') });
      const getInput = () => (shop.runs('serve bad') ? 'new input' : 'old input');
      return update(app, shop, { ...worker('bad'), ...web('bad') }, change, getInput);
    },
  },
];

/** Runs `code`, which throws on one of the versions. */
type Shape = (code: () => Promise<void>, context: HandlerContext) => Promise<unknown>;

const PLAIN: Shape = (code) => code();
const IN_STEP: Shape = (code, { step }) => step('render', code);
const AFTER_SLEEP: Shape = async (code, { step, sleep }) => {
  await step('charge', () => 'paid');
  await sleep('pause', '5s');
  await step('render', code);
};

function openRepair(app: Application, shape: Shape, slots: number, coldMs = 0): Shop {
  const toProgram =
    (code: (ageMs: number) => Promise<void>): Program =>
    ({ ageMs }) => ({
      report: (_: unknown, context: HandlerContext) => shape(() => code(ageMs()), context),
    });
  const repaired = (ageMs: number) => (ageMs < coldMs ? throws() : app.cluster.sleep('40s'));
  return new Shop(app, { v1: toProgram(throws), v2: toProgram(repaired) }, slots);
}

interface Repair {
  readonly shape?: Shape;
  readonly slots?: number;
  readonly maxAttempts?: number;
  /** How long each process of the repair fails too. */
  readonly coldMs?: number;
}

/** `failedOnceUp` counts only the jobs that were submitted after the first new worker was up. */
async function repair(app: Application, options: Repair) {
  const { shape = PLAIN, slots = 100, maxAttempts = 3, coldMs } = options;
  const shop = openRepair(app, shape, slots, coldMs);
  const ids: string[] = [];
  await shop.open(worker('v1'));
  shop.setLoad(JOBS_PER_SECOND, async () => {
    const { id } = await shop.submit('report', null, { maxAttempts });
    if (shop.hasWorker('v2')) ids.push(id);
  });
  await shop.elapse(5000);

  const figures = await shop.deploy(worker('v2'));
  await shop.finish();
  const tasks = await Promise.all(ids.map((id) => app.client.getTask(id)));
  return { ...figures, failedOnceUp: tasks.filter(({ state }) => state === 'failed').length };
}

/** The jobs that fail were submitted before the repair was up. */
const REPAIRED = { failed: 11, rolloutSeconds: 45, longestSeconds: 50 };

/** While a new process is cold, jobs fail on both versions. That happens once for each replica. */
const COLD_REPAIR = { failed: 24, failedOnceUp: 13, rolloutSeconds: 50, longestSeconds: 50 };

const NO_ROOM = 'a repair can save a job only while a new worker has room for that job';

const REPAIRS: Scenario[] = [
  {
    name: 'probation: the old worker throws, and the repair runs jobs of 40 s',
    max: REPAIRED,
    run: (app) => repair(app, {}),
  },
  {
    name: 'probation: the same repair on workers with ten slots',
    max: { ...REPAIRED, longestSeconds: 120 },
    worse: {
      before: { longestSeconds: 73 },
      why: 'the 51 jobs that used to fail now wait for a slot of the repair',
    },
    run: (app) => repair(app, { slots: 10 }),
  },
  {
    name: 'probation: the same repair for jobs with one attempt',
    max: { ...REPAIRED, failed: 14, failedOnceUp: 3 },
    worse: {
      before: { failed: 11, failedOnceUp: 0 },
      why: 'the old version counts as broken only after it has failed three tasks',
    },
    run: (app) => repair(app, { maxAttempts: 1 }),
  },
  {
    name: 'probation: the same repair of a step',
    max: REPAIRED,
    run: (app) => repair(app, { shape: IN_STEP }),
  },
  {
    name: 'probation: the same repair of a step after a sleep',
    max: REPAIRED,
    run: (app) => repair(app, { shape: AFTER_SLEEP }),
  },
  {
    name: 'probation: the same repair is cold for 3 s',
    max: COLD_REPAIR,
    run: (app) => repair(app, { coldMs: 3000 }),
  },
  {
    name: 'probation: the same repair of a step is cold for 3 s',
    max: COLD_REPAIR,
    run: (app) => repair(app, { shape: IN_STEP, coldMs: 3000 }),
  },
  {
    name: 'probation: the same repair for jobs with one attempt is cold for 3 s',
    max: COLD_REPAIR,
    run: (app) => repair(app, { maxAttempts: 1, coldMs: 3000 }),
  },
  {
    name: 'probation: 30 workflows wake at once when that repair is just up',
    max: { rolloutSeconds: 45, longestSeconds: 50 },
    async run(app) {
      const shop = openRepair(app, AFTER_SLEEP, 100);
      await shop.open(worker('v1'));
      await Promise.all(range(30).map((n) => shop.submit('report', n)));
      await shop.elapse(2000);

      const figures = await shop.deploy(worker('v2'));
      await shop.finish();
      return figures;
    },
  },
];

function breakHandler(name: string, fields: ServiceDefinition): Scenario {
  return {
    name: `probation: ${name}`,
    max: { rolloutSeconds: 50, longestSeconds: 2, brokenRuns: 15 },
    worse: { before: { rolloutSeconds: 35 }, why: SLOW_VERDICT },
    async run(app) {
      let brokenRuns = 0;
      const shop = new Shop(app, {
        v1: WORKS,
        v2: () => ({ mail: () => ++brokenRuns && throws() }),
      });
      const change = () => shop.apply(worker('v2', fields));
      const { rolledBack = 0, ...figures } = await update(app, shop, worker('v1'), change);
      return { ...figures, gotThrough: 1 - rolledBack, brokenRuns };
    },
  };
}

interface Release {
  /** The code of the handler in each version. */
  readonly v1?: Code;
  readonly v2: Code;
  readonly shape?: Shape;
  readonly job?: JobOptions;
  readonly perSecond?: number;
  /** How many jobs arrive together. */
  readonly burstSize?: number;
}

/** The inputs are the numbers from 0 on. */
type Code = (input: number) => unknown;

async function release(app: Application, options: Release) {
  const { v1 = () => {}, v2, shape = PLAIN, job, perSecond = JOBS_PER_SECOND } = options;
  const toProgram =
    (code: Code): Program =>
    () => ({
      mail: (input: number, context: HandlerContext) =>
        shape(async () => void (await code(input)), context),
    });
  const shop = new Shop(app, { v1: toProgram(v1), v2: toProgram(v2) });
  await shop.open(worker('v1'));

  let count = 0;
  const submit = () => shop.submit('mail', count++, job);
  shop.setLoad(perSecond, () => Promise.all(range(options.burstSize ?? 1).map(submit)));
  await shop.elapse(2000);

  const figures = await shop.deploy(worker('v2'));
  await shop.finish();
  return figures;
}

async function releaseBroken(app: Application, options: Release) {
  const { rolledBack, rolloutSeconds } = await release(app, options);
  return { rolloutSeconds, gotThrough: 1 - rolledBack };
}

/** Both versions reject the inputs that are multiples of `period`. */
function releaseAmongBadInputs(app: Application, period: number, options: Partial<Release> = {}) {
  const code: Code = (input) => {
    if (input % period === 0) throw new app.sdk.NonRetryableError('no such address');
  };
  return release(app, { v1: code, v2: code, ...options });
}

const BAD_INPUTS: Scenario[] = [
  {
    name: 'probation: a good release rejects every third input',
    max: { ...GOOD_RELEASE, failed: 30 },
    run: (app) => releaseAmongBadInputs(app, 3),
  },
  {
    name: 'probation: a good release rejects the first input of every burst',
    max: { ...GOOD_RELEASE, failed: 5 },
    // The new version then gets many of the bad inputs, so the rollout takes about three minutes.
    under: { backlog: { max: { failed: 20 } } },
    run: (app) => releaseAmongBadInputs(app, 5, { perSecond: 0.1, burstSize: 5 }),
  },
];

const BROKEN_RELEASES: Scenario[] = [
  {
    name: 'probation: a step of the new worker throws',
    max: { rolloutSeconds: 65, longestSeconds: 4 },
    worse: { before: { rolloutSeconds: 41 }, why: SLOW_VERDICT },
    run: (app) => releaseBroken(app, { v2: throws, shape: IN_STEP }),
  },
  {
    name: 'probation: the new worker throws, and a job arrives every 10 s',
    max: { rolloutSeconds: 200, longestSeconds: 2 },
    worse: { before: { rolloutSeconds: 49 }, why: SLOW_VERDICT },
    // The first free slot then chooses the version, and a minute passes without a strike.
    under: { backlog: { max: { gotThrough: 1 } } },
    run: (app) => releaseBroken(app, { v2: throws, perSecond: 0.1 }),
  },
  {
    name: 'probation: the new worker throws, and the backoff is ten minutes',
    max: { rolloutSeconds: 50, longestSeconds: 601 },
    run: (app) => releaseBroken(app, { v2: throws, job: { backoff: { delay: '10m' } } }),
  },
  {
    name: 'probation: the new worker fails nine inputs in ten',
    max: { rolloutSeconds: 50, longestSeconds: 2 },
    run: (app) => releaseBroken(app, { v2: (input) => input % 10 === 0 || throws() }),
  },
  {
    name: 'probation: the new worker throws a NonRetryableError for every job',
    max: { failed: 13, rolloutSeconds: 50, longestSeconds: 1 },
    run: (app) =>
      releaseBroken(app, {
        v2: () => Promise.reject(new app.sdk.NonRetryableError('401 Unauthorized')),
      }),
  },
  breakHandler('the new worker throws', {}),
  breakHandler('the new worker throws, with a minHealthyTime of 2 minutes', {
    update: { minHealthyTime: '2m' },
  }),
];

interface Payments {
  /** The code of the handler `charge` in each version. */
  readonly v1: () => unknown;
  readonly v2: () => unknown;
  readonly maxAttempts: number;
}

/** A release lacks an API key, which breaks both `mail` and `charge`. Each order needs both. */
async function breakTwoHandlers(app: Application, { v1, v2, maxAttempts }: Payments) {
  const shop = new Shop(app, {
    v1: () => ({ mail() {}, charge: v1 }),
    v2: () => ({ mail: throws, charge: v2 }),
  });
  await shop.open(worker('v1'));
  shop.setLoad(JOBS_PER_SECOND, async () => {
    await shop.submit('mail');
    await shop.submit('charge', null, { maxAttempts });
  });
  await shop.elapse(2000);

  const { rolledBack } = await shop.deploy(worker('v2'));
  await shop.finish();
  return { gotThrough: 1 - rolledBack };
}

const TWO_HANDLERS: Scenario[] = [
  {
    name: 'probation: a broken release also fails payments with a NonRetryableError',
    max: { failed: 13, longestSeconds: 2 },
    worse: { before: { failed: 4 }, why: 'each handler is judged by itself' },
    run: (app) =>
      breakTwoHandlers(app, {
        v1() {},
        v2() {
          throw new app.sdk.NonRetryableError('401 Unauthorized');
        },
        maxAttempts: 3,
      }),
  },
  {
    name: 'probation: a broken release also fails payments of 2 s that have one attempt',
    max: { longestSeconds: 3 },
    run: (app) =>
      breakTwoHandlers(app, { v1: () => app.cluster.sleep('2s'), v2: throws, maxAttempts: 1 }),
  },
];

/**
 * A good release needs 8 s to connect, while payments with one attempt arrive in 40 batches. Every
 * tenth card is declined, which is quicker than a charge. The figure `lostPayments` counts the good
 * cards that were not charged.
 */
async function deployAmongDeclines(
  app: Application,
  batchSize: number,
  firstBatch: 'beforeApply' | 'inProbation',
) {
  let lostPayments = 0;
  const toProgram =
    (coldMs: number): Program =>
    ({ ageMs }) => ({
      async charge(order: number) {
        await app.cluster.sleep(300);
        if (order % 10 === 0) throw new app.sdk.NonRetryableError('the card was declined');
        await app.cluster.sleep(400);
        if (ageMs() >= coldMs) return;
        lostPayments++;
        throw new Error('not connected');
      },
    });
  const shop = new Shop(app, { v1: toProgram(0), v2: toProgram(8000) });
  await shop.open(worker('v1'));

  let orders = 0;
  const submit = () => shop.submit('charge', ++orders, { maxAttempts: 1 });
  shop.setLoad(JOBS_PER_SECOND, async () => {
    const hasBegun = firstBatch === 'beforeApply' || shop.hasWorker('v2');
    if (hasBegun && orders < 40 * batchSize) await Promise.all(range(batchSize).map(submit));
  });
  await shop.elapse(2000);

  const { rolledBack } = await shop.deploy(worker('v2'));
  await shop.finish();
  return { rolledBack, lostPayments };
}

const DECLINED_CARDS: Scenario[] = [
  {
    name: 'probation: a card is declined while a good release connects',
    max: { failed: 4, longestSeconds: 1 },
    run: (app) => deployAmongDeclines(app, 1, 'beforeApply'),
  },
  {
    name: 'probation: a card is declined while a good release connects, at 20 payments a second',
    max: { failed: 40, longestSeconds: 4 },
    run: (app) => deployAmongDeclines(app, 10, 'beforeApply'),
  },
  {
    name: 'probation: a card is declined before the old version has completed any payment',
    max: { failed: 40, longestSeconds: 4 },
    run: (app) => deployAmongDeclines(app, 10, 'inProbation'),
  },
];

/** Ten jobs arrive as soon as the first new worker is up, and no job arrives afterwards. */
async function deployDuringBurst(app: Application, shape: Shape, coldMs: number) {
  const toProgram =
    (readyAtMs: number): Program =>
    ({ ageMs }) => ({
      mail: (_: unknown, context: HandlerContext) =>
        shape(async () => (ageMs() < readyAtMs ? throws() : app.cluster.sleep(100)), context),
    });
  const shop = new Shop(app, { v1: toProgram(0), v2: toProgram(coldMs) });
  await shop.open(worker('v1'));
  await shop.apply(worker('v2'));
  await shop.until(() => shop.hasWorker('v2'));
  await Promise.all(range(10).map((n) => shop.submit('mail', n)));

  const figures = await shop.untilRolledOut();
  await shop.finish();
  return figures;
}

const NO_FURTHER_JOB = 'the rollout waits for 60 s after a failure, and no further job comes';
const NO_BURST = 'behind a backlog, the jobs do not start together';

const BURSTS: Scenario[] = [
  {
    name: 'probation: a burst of jobs meets a connect of 8 s, and no further job comes',
    max: { rolloutSeconds: 75, longestSeconds: 3 },
    worse: { before: { rolloutSeconds: 42 }, why: NO_FURTHER_JOB },
    run: (app) => deployDuringBurst(app, PLAIN, 8000),
  },
  {
    name: 'probation: the same burst of jobs with a step',
    max: { ...GOOD_RELEASE, rolloutSeconds: 75 },
    worse: { before: { rolloutSeconds: 45 }, why: NO_FURTHER_JOB },
    run: (app) => deployDuringBurst(app, IN_STEP, 8000),
  },
  {
    name: 'probation: the same burst meets a worker that always throws',
    max: { rolloutSeconds: 75, longestSeconds: 3, gotThrough: 1 },
    worse: {
      before: { rolloutSeconds: 41, gotThrough: 0 },
      why: 'after a single burst, a broken version looks like a cold version, so apply only warns',
    },
    async run(app) {
      const { rolledBack, ...figures } = await deployDuringBurst(app, PLAIN, Infinity);
      return { ...figures, gotThrough: 1 - rolledBack };
    },
  },
];

const STOP_FIRST = { update: { maxSurge: 0 } };

/** These releases follow the advice that `apply` gives when probation has rolled them back. */
const ADVISED: Scenario[] = [
  {
    name: 'probation: a cache fills for 70 s, and warmUp allows that',
    max: { rolloutSeconds: 95, longestSeconds: 2 },
    run(app) {
      const shop = new Shop(app, { v1: WORKS, v2: mailer((ageMs) => ageMs >= 70_000) });
      const change = () => shop.apply(worker('v2', { update: { warmUp: '80s' } }));
      return update(app, shop, worker('v1'), change);
    },
  },
  {
    name: 'probation: the worker starts after a warm-up of 45 s',
    max: { rolloutSeconds: 120, longestSeconds: 3 },
    run(app) {
      const v2: Program = (process) => (process.ageMs() < 45_000 ? null : WORKS(process));
      const shop = new Shop(app, { v1: WORKS, v2 });
      return update(app, shop, worker('v1'), () => shop.apply(worker('v2')));
    },
  },
  {
    name: 'probation: the database has connections for two workers, and maxSurge is 0',
    max: GOOD_RELEASE,
    run(app) {
      const program: Program = (process) =>
        mailer(() => shop.processes.indexOf(process) < 2)(process);
      const shop: Shop = new Shop(app, { v1: program, v2: program });
      return update(app, shop, worker('v1'), () => shop.apply(worker('v2', STOP_FIRST)));
    },
  },
  {
    name: 'probation: only the holder of a lock starts its worker, and maxSurge is 0',
    max: GOOD_RELEASE,
    run(app) {
      const program: Program = (process) => (shop.processes[0] === process ? WORKS(process) : null);
      const shop: Shop = new Shop(app, { v1: program, v2: program });
      const change = () => shop.apply(worker('v2', { replicas: 1, ...STOP_FIRST }));
      return update(app, shop, worker('v1', { replicas: 1 }), change);
    },
  },
];

export const scenarios: Scenario[] = [
  ...REPAIRS.map((scenario) => ({ ...scenario, under: { oneSlot: NO_ROOM, backlog: NO_ROOM } })),
  ...COLD_STARTS,
  ...BROKEN_RELEASES,
  ...TWO_HANDLERS,
  ...BAD_INPUTS,
  ...DECLINED_CARDS,
  ...BURSTS.map((scenario) => ({ ...scenario, under: { backlog: NO_BURST } })),
  ...ADVISED,
];
