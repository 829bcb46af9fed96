/** Probation of handlers with steps (src/model/services/probation.ts). */

import type { HandlerContext, StepOptions } from '../../../src/protocol/handlers.ts';
import t from '../../support/exact-tap.ts';
import {
  type Fleet,
  getVerdictMs,
  openFleet,
  throws,
  works,
} from '../../support/probation/fleet.ts';
import { slow } from '../../support/slow.ts';

interface OrderOptions {
  readonly step?: StepOptions;
  readonly sleepsBefore?: number;
  readonly sleepsAfter?: number;
}

/** An order that refunds its charge if the shipment fails. */
const orders = (ship: () => unknown, effects: string[], options: OrderOptions = {}) => ({
  async order(input: unknown, { step, sleep }: HandlerContext) {
    await step('charge', () => void effects.push(`charge ${input}`));
    if (options.sleepsBefore) await sleep('before', options.sleepsBefore);
    try {
      await step('ship', ship, options.step);
    } catch {
      await step('refund', () => void effects.push('refund'));
    }
    if (options.sleepsAfter) await sleep('after', options.sleepsAfter);
  },
});

const ORDERS: Record<string, OrderOptions> = {
  'default tries': {},
  'two tries': { step: { maxAttempts: 2 } },
  'ten tries': { step: { maxAttempts: 10 } },
  'a sleep before it': { sleepsBefore: 5000 },
  'a short sleep after it': { sleepsAfter: 5000 },
  'a long sleep after it': { sleepsAfter: 60_000 },
};

for (const [situation, options] of Object.entries(ORDERS)) {
  slow.test(`a broken step with ${situation} is rolled back without a refund`, async (t) => {
    const effects: string[] = [];
    const fleet = await openFleet(t, {
      v1: orders(works, effects, options),
      v2: orders(throws, effects, options),
    });
    fleet.addLoad(3, 'order');
    await fleet.elapse(6000);

    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    t.match(fleet.service.rollout.failure?.reason, /handler order.*step 'ship': .*undefined/);
    t.ok(getVerdictMs(fleet) < 65_000, `after ${getVerdictMs(fleet)} ms`);
    t.same(await fleet.finish(), []);
    t.same(effects.sort(), fleet.jobIds.map((_, index) => `charge ${index}`).sort());
  });
}

/** Each handler runs `code`, which throws on the new version. */
const PLACES: Record<string, (code: () => string, context: HandlerContext) => Promise<unknown>> = {
  'in a step that the release adds': async (code, { step }) => code === throws && step('tax', code),
  'in a renamed step': (code, { step }) => step(code.name, code),
  'in a step with a computed name': (code, { step, taskId }) => step(`ship-${taskId}`, code),
  'after a sleep': (code, { sleep }) => sleep('pause', 3000).then(code),
  'after a child task': (code, { runChildren }) =>
    runChildren('mails', [{ name: 'mail' }]).then(code),
};

for (const [place, run] of Object.entries(PLACES)) {
  slow.test(`an error ${place} is rolled back`, async (t) => {
    const toHandlers = (code: () => string) => ({
      order: (_: unknown, context: HandlerContext) => run(code, context),
      mail: works,
    });
    const fleet = await openFleet(t, { v1: toHandlers(works), v2: toHandlers(throws) });
    fleet.addLoad(2, 'order');
    await fleet.elapse(4000);

    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    t.same(await fleet.finish(), []);
  });
}

t.test('a step that always times out is rolled back', async (t) => {
  const effects: string[] = [];
  const hangs = () => fleet.sleep(1100).then(throws);
  const fleet: Fleet = await openFleet(t, {
    v1: orders(works, effects),
    v2: orders(hangs, effects),
  });
  fleet.addLoad(2, 'order', { timeout: 1000 });

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.same(await fleet.finish(), []);
  t.notOk(effects.includes('refund'));
});

t.test('a step with one try is not repeated', async (t) => {
  let tries = 0;
  const once = { step: { maxAttempts: 1 } };
  const v1 = orders(() => ++tries, [], once);
  const fleet = await openFleet(t, { v1, v2: orders(() => ++tries && throws(), [], once) });
  await fleet.begin('v2');
  await fleet.submit('order');

  await fleet.finish();
  t.equal(tries, 1);
});

t.test('a step that fails on both versions keeps its tries, and blames no version', async (t) => {
  let tries = 0;
  const handlers = orders(() => ++tries && throws(), []);
  const fleet = await openFleet(t, { v1: handlers, v2: handlers });
  fleet.addLoad(1, 'order');

  t.equal(await fleet.rollOut('v2'), 'complete');
  t.same(await fleet.finish(), []);
  t.equal(tries, 3 * fleet.jobIds.length);
});

for (const [perSecond, isNameComputed] of [
  [0.07, true],
  [0.3, false],
  [2, false],
] as const) {
  slow.test(
    `a step that always needs three tries blames no version (${perSecond}/s)`,
    async (t) => {
      const order = (input: unknown, { step }: HandlerContext) =>
        step(isNameComputed ? `poll-${input}` : 'poll', ({ attempt }) =>
          attempt < 3 ? throws() : works(),
        );
      const fleet = await openFleet(t, { v1: { order }, v2: { order } });
      fleet.addLoad(perSecond, 'order');

      t.equal(await fleet.rollOut('v2'), 'complete');
      t.same(await fleet.finish(), []);
    },
  );
}

/** The name `pause` is a sleep in v1 and a step in v2, so neither version can replay the other. */
const incompatible = (newSleepMs: number) => ({
  v1: { order: (_: unknown, { sleep }: HandlerContext) => sleep('pause', 8000) },
  v2: {
    async order(_: unknown, { step, sleep }: HandlerContext) {
      await step('pause', works);
      if (newSleepMs > 0) await sleep('rest', newSleepMs);
    },
  },
});

t.test('a release that renames a finished step is rolled back', async (t) => {
  const charged: string[] = [];
  const toHandlers = (name: string) => ({
    async order(_: unknown, { step, sleep, taskId }: HandlerContext) {
      await step(name, () => void charged.push(taskId));
      await sleep('pause', 3000);
    },
  });
  const fleet = await openFleet(t, { v1: toHandlers('charge'), v2: toHandlers('pay') });
  fleet.addLoad(3, 'order');
  await fleet.elapse(5000);

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.match(fleet.service.rollout.failure?.reason, /'pay' is in the place of/);
  t.equal(new Set(charged).size, charged.length);
});

t.test('a stepMismatch counts after the handler has passed', async (t) => {
  const fleet = await openFleet(t, incompatible(0));
  fleet.addLoad(3, 'order');
  await fleet.begin('v2');
  await fleet.until(() => fleet.states['order'] === 'passed');

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.match(fleet.service.rollout.failure?.reason, /handler order.*stored as sleep/);
  t.same(await fleet.finish(), []);
});

// A workflow that has begun on the new version fails if it is still asleep at the rollback. Before
// cluster version 10, the verdict came so late that none of them was.
for (const [sleepMs, maxFailed] of [
  [1, 0],
  [3000, 3],
  [8000, 3],
] as const)
  t.test(`incompatible code whose workflows sleep for ${sleepMs} ms is rolled back`, async (t) => {
    const fleet = await openFleet(t, incompatible(sleepMs));
    fleet.addLoad(3, 'order');
    await fleet.elapse(5000);

    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    const errors = await fleet.finish();
    t.ok(errors.length <= maxFailed, errors.join());
    t.ok(errors.every((error) => error.includes('stored as step')));
  });

t.test('incompatible code is rolled back although the leader changes twice', async (t) => {
  const fleet = await openFleet(t, incompatible(3000), { managers: 3 });
  fleet.addLoad(3, 'order');
  await fleet.elapse(5000);
  await fleet.begin('v2');

  const findTally = () => fleet.service.probation?.tallies.find(({ isWoken }) => isWoken);
  for (const field of ['mismatchWaitsUntil', 'mismatchedIds'] as const) {
    await fleet.until(() => findTally()?.[field] !== undefined);
    await fleet.failOver();
  }

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.same(await fleet.finish(), []);
});

t.test(
  'a good release is deployed with a warning if only one workflow has a stepMismatch',
  async (t) => {
    const begun = new Set<string>();
    const order = (_: unknown, { taskId, sleep }: HandlerContext) => {
      begun.add(taskId);
      return sleep('pause', 8000);
    };

    let wakings = 0;
    const withStray = async (input: unknown, context: HandlerContext) => {
      const isStray = begun.has(context.taskId) && ++wakings === 1;
      return isStray ? context.step('pause', works) : order(input, context);
    };

    const fleet = await openFleet(t, { v1: { order }, v2: { order: withStray } });
    fleet.addLoad(3, 'order');
    await fleet.elapse(10_000);

    t.equal(await fleet.rollOut('v2'), 'complete');
    t.ok(wakings > 1);
    t.equal(fleet.states['order'], 'inconclusive');
    t.same(await fleet.finish(), []);
  },
);

/** A short wait, a step and a long wait. v2 turns the step into a sleep. */
function withChangedStep(isInBranch: (input: number) => boolean, afterStep: () => unknown = works) {
  const toProgram = (isSleep: boolean) => ({
    async order(input: number, { step, sleep }: HandlerContext) {
      await sleep('short', 1000);
      if (isInBranch(input)) await (isSleep ? sleep('check', 1) : step('check', works));
      await sleep('long', 15_000);
      await step('ship', afterStep);
    },
  });
  return { v1: toProgram(false), v2: toProgram(true) };
}

for (const [situation, every, shipMs, replicas] of [
  ['in every workflow', 1, 0, 2],
  ['in a branch', 5, 0, 2],
  ['before slow work', 1, 35_000, 2],
  ['in a service with one replica', 1, 0, 1],
] as const)
  slow.test(`a step that becomes a sleep ${situation} is rolled back after a pass`, async (t) => {
    const programs = withChangedStep(
      (input) => input % every === 0,
      () => fleet.sleep(shipMs),
    );
    const fleet: Fleet = await openFleet(t, programs, { service: { replicas }, slots: 100 });
    fleet.addLoad(2, 'order');
    await fleet.elapse(6000);
    await fleet.begin('v2');
    await fleet.until(() => fleet.states['order'] === 'passed');

    t.equal(await fleet.untilRolledOut(), 'rolledBack');
    const { rollout } = await fleet.cluster.get('shop.worker');
    t.match(rollout.failure?.reason, /'check' is stored as step.*update\.probation: false$/);
    const errors = await fleet.finish();
    t.same(
      errors.filter((error) => !error.includes('stored as sleep')),
      [],
      'only workflows of v2 fail',
    );
  });

slow.test('workflows of an abandoned release neither fail nor delay a good release', async (t) => {
  const { v1, v2 } = withChangedStep(() => true);
  const fleet = await openFleet(t, { v1: v2, v2: v1, v3: v1 });
  fleet.addLoad(3, 'order');
  await fleet.elapse(15_000);
  await fleet.rollOut('v2', { update: { probation: false, minHealthyTime: 500 } });

  const startedAt = fleet.nowMs;
  t.equal(await fleet.rollOut('v3'), 'complete');
  t.ok(fleet.nowMs - startedAt < 30_000, `after ${fleet.nowMs - startedAt} ms`);
  t.ok(fleet.service.probation?.tallies.some(({ mismatchWaitsUntil }) => mismatchWaitsUntil === 0));
  t.equal(fleet.states['order'], 'passed');
});

t.test(
  'the few workflows that have begun on incompatible code fail, and none is stuck',
  async (t) => {
    const fleet = await openFleet(t, incompatible(60_000));
    fleet.addLoad(2, 'order');
    await fleet.elapse(5000);

    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    const errors = await fleet.finish();
    t.equal(errors.length, 3);
    t.match(errors[0], /'pause' is stored as step/);
  },
);

t.test('a workflow that has passed added steps continues after the rollback', async (t) => {
  const effects: string[] = [];
  const v1 = { ...orders(works, effects, { sleepsBefore: 20_000 }), mail: works };
  const order = async (input: unknown, context: HandlerContext) => {
    await context.step('check', () => void effects.push('check'));
    await context.sleep('added', 20_000);
    return v1.order(input, context);
  };
  const fleet = await openFleet(t, { v1, v2: { order, mail: throws } });
  await fleet.begin('v2');
  await fleet.submit('order');
  fleet.addLoad(5);

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.same(await fleet.finish(), []);
  t.same(effects, ['check', 'charge 0']);
});
