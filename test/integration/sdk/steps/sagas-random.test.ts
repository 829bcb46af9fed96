/**
 * Random trees of sagas that compensate in a `catch` meet failing steps, lost workers, cancels and
 * deadlines, while an operator retries them in bulk and by id. `SAGA_SEEDS=500` tries more seeds.
 * simulation/steps/sagas.ts has the sagas that declare their `undo`.
 */
import {
  type HandlerContext,
  NonRetryableError,
  QuorateError,
  StoppedError,
} from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t from '../../../support/exact-tap.ts';
import { SagaChecker, type SagaRun } from '../../../support/sdk/saga-checker.ts';
import { START } from '../../../support/sdk/step-cluster.ts';
import { SimRandom } from '../../../support/simulated/random.ts';

const SEEDS = Number(process.env['SAGA_SEEDS'] ?? 6);
const ROOTS = 8;
const ACTIONS = 40;

t.setTimeout(SEEDS * 30_000);

/** What the handler `saga` does. */
interface Plan {
  readonly sleepMs: number;
  readonly children: readonly Plan[];
  readonly undoes: 'never' | 'inStep' | 'inChild';
  readonly afterUndoing: 'throw' | 'return' | 'continue';
  readonly option: 'none' | 'allowFailure' | 'late';
}

interface Input {
  readonly plan: Plan;
  readonly ancestors: readonly SagaRun[];
}

function createPlan(random: SimRandom, depth: number): Plan {
  const childCount = depth === 0 ? 0 : random.between(1, 2);
  return {
    sleepMs: random.pick([1, 2000, 10_000]),
    children: Array.from({ length: childCount }, () =>
      createPlan(random, random.between(0, depth - 1)),
    ),
    undoes: random.weighted({ never: 3, inStep: 3, inChild: 1 }),
    afterUndoing: random.weighted({ throw: 6, return: 1, continue: 1 }),
    option: random.weighted({ none: 12, allowFailure: 1, late: 1 }),
  };
}

/** The systems that the sagas call. Until they are `repaired`, they fail some calls for good. */
class Shop {
  readonly checker = new SagaChecker();
  isRepaired = false;
  readonly #random: SimRandom;

  constructor(random: SimRandom) {
    this.#random = random;
  }

  work(name: string, lineage: readonly SagaRun[]): void {
    this.#mayFail(0.15);
    this.checker.onStep(name, lineage);
  }

  /** `root` is given if the cancel of that saga has caused the undoing, which then undoes it too. */
  undo({ run, root }: { readonly run: SagaRun; readonly root: SagaRun | null }): void {
    this.#mayFail(0.4);

    this.checker.onUndone(run);
    if (root !== null) this.checker.onUndone(root);
  }

  #mayFail(probability: number): void {
    if (!this.isRepaired && this.#random.chance(probability))
      throw new NonRetryableError('refused');
  }
}

function createHandlers(shop: Shop) {
  async function saga({ plan, ancestors }: Input, context: HandlerContext): Promise<void> {
    const { taskId, step, sleep, runChildren, nonCancellable, continueAsNew } = context;
    const run = await step('begin', ({ idempotencyKey: id }) => {
      shop.work('begin', [...ancestors, { id, taskId }]);
      return { id, taskId };
    });
    const lineage = [...ancestors, run];

    try {
      await sleep('pause', plan.sleepMs);
      await runChildren(
        'parts',
        plan.children.map((child) => toChild(child, lineage)),
      );
      await step('finish', () => shop.work('finish', lineage));
    } catch (error) {
      if (plan.undoes === 'never') throw error;

      const input = { run, root: error instanceof StoppedError ? (lineage[0] ?? null) : null };
      await nonCancellable<unknown>(() =>
        plan.undoes === 'inStep'
          ? step('undo', () => shop.undo(input))
          : runChildren('undo', [{ name: 'undo', input }]),
      );

      if (plan.afterUndoing === 'throw') throw error;
      if (plan.afterUndoing === 'continue')
        await continueAsNew({ plan: { ...plan, afterUndoing: 'throw' }, ancestors });
    }
  }

  return { saga, undo: (input: Parameters<Shop['undo']>[0]) => shop.undo(input) };
}

function toChild(plan: Plan, lineage: readonly SagaRun[]) {
  const allowFailure = plan.option === 'allowFailure';
  const input: Input = { plan, ancestors: allowFailure ? [] : lineage };
  return { name: 'saga', input, allowFailure, ...(plan.option === 'late' && { deadline: START }) };
}

function ignoreRefusal(error: unknown): void {
  const refusals = /^(retryRejected|deadlineExceeded|taskFinished|taskNotFinished)$/;
  if (!(error instanceof QuorateError && refusals.test(error.code))) throw error;
}

/** Plays one seed. Returns what went wrong, and how many children the bulk retries left out. */
async function play(seed: number) {
  const random = new SimRandom(seed);
  const shop = new Shop(random.fork('shop'));
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  const { client } = cluster;
  await cluster.startWorker({ handlers: createHandlers(shop) });

  const rootIds = Array.from({ length: ROOTS }, (_, index) => `root-${index}`);
  for (const id of rootIds) {
    const input: Input = { plan: createPlan(random, 2), ancestors: [] };
    const deadline = random.chance(0.4) && { deadline: START + random.between(5000, 40_000) };
    await client.submit('saga', input, { id, ...deadline });
  }

  let leftOut = 0;
  const retryInBulk = async (fresh: boolean): Promise<void> => {
    const state = random.pick(['failed', 'cancelled'] as const);
    const dependents = random.chance(0.3);
    const { rejected } = await client.retryTasks({ state }, { fresh, dependents });
    leftOut += rejected.filter(({ error }) =>
      /leaves it out|no longer waits/.test(error.message),
    ).length;
  };
  const actions = {
    retryInBulk: () => retryInBulk(false),
    retryFresh: () => retryInBulk(true),
    retryRoot: () => client.retry(random.pick(rootIds)),
    async retryById() {
      const failed = await client.listTasks({ state: 'failed' });
      if (failed.length === 0) return;
      const { id } = random.pick(failed);
      await client.retry(id).then(() => shop.checker.onRetryById(id));
    },
    cancel: () => client.cancel(random.pick(rootIds)),
    loseWorker: () => cluster.loseWorker(),
  };

  for (let count = 0; count < ACTIONS; count++) {
    await cluster.advance(random.between(0, 3000));
    const weights = {
      retryInBulk: 8,
      retryFresh: 1,
      retryRoot: 3,
      retryById: 1,
      cancel: 5,
      loseWorker: 1,
    };
    await actions[random.weighted(weights)]().catch(ignoreRefusal);
  }

  // Once the shop works again, a retry must still not run the work of a saga that is undone.
  shop.isRepaired = true;
  await cluster.advance('5m');
  await client.retryTasks({ state: 'failed' });
  await cluster.advance('5m');

  const problems = [...shop.checker.violations];
  for await (const { id, result } of client.listTasks({ state: 'failed' })) {
    if (result?.errors[0]?.code === 'childRefused')
      problems.push(`${id} could not catch its error`);
  }

  await cluster.close();
  return { problems, leftOut };
}

t.test('no step takes effect after its saga has been undone', async (t) => {
  let leftOut = 0;
  for (let seed = 1; seed <= SEEDS; seed++) {
    const result = await play(seed);
    t.same(result.problems, [], `seed ${seed}`);
    leftOut += result.leftOut;
  }
  t.ok(leftOut > 0, 'the seeds have reached children that must be left out');
});

t.test('the checker excuses only the steps below a retry by id', async (t) => {
  const checker = new SagaChecker();
  const parent = { id: 'parent/begin', taskId: 'parent' };
  const child = { id: 'child/begin', taskId: 'child' };

  checker.onStep('early', [parent, child]);
  checker.onUndone(parent);
  checker.onStep('late', [parent, child]);
  checker.onRetryById('child');
  checker.onStep('excused', [parent, child]);
  checker.onUndone(child);
  checker.onStep('contradicting', [parent, child]);

  t.same(checker.violations, [
    'late of child ran after parent/begin was undone',
    'contradicting of child ran after child/begin was undone',
  ]);
});
