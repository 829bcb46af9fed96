/** Retries of sagas and of their children, judged by the side effects that users would see. */
import { type HandlerContext, type Handlers, NonRetryableError } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { START } from '../../../support/sdk/step-cluster.ts';

/** A handler's context, with shorter ways to call a step and children. */
interface Saga extends HandlerContext {
  readonly input: unknown;
  /** Runs a step that adds its name to `effects`, or fails for good if that name is `broken`. */
  act(name: string): Promise<unknown>;
  /** Like `act`, for a step whose `undo` acts under the name `undo`. */
  undoable(name: string, undo: string): Promise<unknown>;
  /** Runs these handlers as children. */
  children(...names: string[]): Promise<unknown>;
  /** Runs `work`. If that throws, runs the step `name` as an undoing, and rethrows. */
  orUndo(name: string, work: () => Promise<unknown>): Promise<void>;
}
type Run = (saga: Saga) => Promise<unknown>;

const FAILED = { state: 'failed' } as const;
const CANCELLED = { state: 'cancelled' } as const;
const IN_AN_HOUR = { deadline: START + 3_600_000 };

/** Submits the task `order`. Unless they are given, `ship`, `pack` and `refund` run one step. */
async function start(t: Test, runs: Record<string, Run>, brokenSteps: string[], options = {}) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  const { client } = cluster;
  const effects: string[] = [];
  const broken = new Set(brokenSteps);

  const toSaga = (input: unknown, context: HandlerContext): Saga => {
    const call = (name: string) => () => {
      if (broken.has(name)) throw new NonRetryableError(`${name} is broken`);
      effects.push(name);
    };
    const act = (name: string) => context.step(name, call(name));
    const undoable = (name: string, undo: string) =>
      context.step(name, call(name), { undo: call(undo) });
    const children = (...names: string[]) =>
      context.runChildren(
        names.join(),
        names.map((name) => ({ name, input: null })),
      );
    const orUndo: Saga['orUndo'] = async (name, work) => {
      try {
        await work();
      } catch (error) {
        await context.nonCancellable(() => act(name));
        throw error;
      }
    };
    return Object.assign(context, { input, act, undoable, children, orUndo });
  };

  const allRuns: Record<string, Run> = {
    ship: ({ act }) => act('ship'),
    pack: ({ act }) => act('pack'),
    refund: ({ act }) => act('refund'),
    ...runs,
  };
  const handlers: Handlers = Object.fromEntries(
    Object.entries(allRuns).map(([name, run]) => [
      name,
      (input: unknown, context: HandlerContext) => run(toSaga(input, context)),
    ]),
  );
  await cluster.startWorker({ handlers });
  await client.submit('order', null, { id: 'order', ...options });
  await cluster.advance('1m');

  /** Repairs all steps, makes the call, and returns the effects that follow within a minute. */
  const effectsOf = async (call: () => Promise<unknown>): Promise<string[]> => {
    broken.clear();
    const before = effects.length;
    await call();
    await cluster.advance('1m');
    return effects.slice(before);
  };
  const cancel = async (): Promise<void> => {
    await client.cancel('order');
    await cluster.advance('1m');
  };
  const findId = async (handler: string): Promise<string> => {
    for await (const { id } of client.listTasks({ handler })) return id;
    throw new Error(`there is no task of ${handler}`);
  };
  const getState = async (): Promise<string> => (await client.getTask('order')).state;
  return { cluster, client, effects, broken, effectsOf, cancel, findId, getState };
}

const refundingOrder: Run = async ({ act, children, orUndo }) => {
  await act('charge');
  await orUndo('refund', () => children('ship'));
};

const PARENTS_THAT_GIVE_UP: Record<string, Record<string, Run>> = {
  'has refunded': { order: refundingOrder },
  'has refunded, and thrown an error of its own': {
    order: (saga) => refundingOrder(saga).catch(() => Promise.reject(new Error('not shipped'))),
  },
  'has succeeded with a fallback': {
    order: ({ act, children }) => children('ship').catch(() => act('courier')),
  },
  'still sleeps after its fallback': {
    order: ({ sleep, children }) => children('ship').catch(() => sleep('later', '1d')),
  },
  'has continued as new': {
    order: ({ input, children, continueAsNew, sleep }) =>
      input === null ? children('ship').catch(() => continueAsNew('again')) : sleep('idle', '1d'),
  },
  'waits, but its own parent has refunded': {
    order: ({ children, orUndo }) => orUndo('refund', () => children('warehouse')),
    warehouse: ({ children }) => children('ship'),
  },
  'has started it in nonCancellable, and then refunded': {
    order: ({ children, orUndo, nonCancellable }) =>
      orUndo('refund', () => nonCancellable(() => children('ship'))),
  },
  'has refunded because a step beside it has failed': {
    order: ({ act, children, orUndo, sleep }) =>
      orUndo('refund', () =>
        Promise.all([children('ship', 'slow'), sleep('1s', '1s').then(() => act('ship'))]),
      ),
    slow: ({ sleep }) => sleep('long', '1d'),
  },
};

for (const [what, runs] of Object.entries(PARENTS_THAT_GIVE_UP)) {
  t.test(`a bulk retry leaves out the child of a parent that ${what}`, async (t) => {
    const { client, effectsOf, findId } = await start(t, runs, ['ship']);
    const id = await findId('ship');

    const preview = await client.retryTasks({ handler: 'ship' }, { dryRun: true });
    t.same(preview.leftOut, [id]);
    t.match(preview.rejected, [
      { id, error: { code: 'retryRejected', message: /ancestor order no longer waits for it/ } },
    ]);

    t.same(await effectsOf(() => client.retryTasks(FAILED, { dependents: true })), []);
    t.same(await effectsOf(() => client.retryTasks({ ids: [id] })), []);
    t.same(await effectsOf(() => client.retryTasks({ ...FAILED, kind: 'workflow' })), []);
    t.same(
      await effectsOf(() => client.retryTasks({ handler: 'ship' }, { afterRollback: true })),
      [],
    );
    await t.rejects(client.retry(id), { code: 'retryRejected', message: /--after-rollback/ });
    t.same(await effectsOf(() => client.retry(id, { afterRollback: true })), ['ship']);
  });
}

t.test(
  'a bulk retry leaves out the child of a parent that was cancelled and has refunded',
  async (t) => {
    const ship: Run = ({ sleep, act }) => sleep('queue', '90s').then(() => act('ship'));
    const { client, effects, effectsOf, cancel } = await start(
      t,
      { order: refundingOrder, ship },
      [],
    );
    await cancel();

    t.same(effects, ['charge', 'refund']);
    t.same(await effectsOf(() => client.retryTasks(CANCELLED)), []);
  },
);

t.test(
  'a bulk retry leaves out a child whose parent can no longer meet its deadline',
  async (t) => {
    const order: Run = ({ children }) => children('ship');
    const { cluster, client, effectsOf } = await start(t, { order }, ['ship'], IN_AN_HOUR);
    await cluster.advance('2h');

    t.same(await effectsOf(() => client.retryTasks(FAILED)), []);
  },
);

t.test('with fresh, the child runs once, for the new run of its parent', async (t) => {
  const order: Run = ({ children }) => children('ship');
  const { client, effectsOf, findId } = await start(t, { order }, ['ship']);

  const preview = await client.retryTasks(FAILED, { fresh: true, dryRun: true });
  t.match(preview, { total: 2, changed: 0, leftOut: [await findId('ship')] });
  t.same(await effectsOf(() => client.retryTasks(FAILED, { fresh: true })), ['ship']);
});

t.test('a child is left out if its parent gives up between the search and the retry', async (t) => {
  const runs: Record<string, Run> = {
    order: ({ children, orUndo }) => orUndo('refund', () => children('ship', 'slow')),
    slow: ({ sleep }) => sleep('long', '1d'),
  };
  const { client, effectsOf, findId } = await start(t, runs, ['ship']);

  // The first progress comes after the search, and the cancel is sent before the next request.
  const cancels: Promise<unknown>[] = [];
  const onProgress = (): void => {
    if (cancels.length === 0) cancels.push(client.cancel('order'));
  };
  const retry = () => client.retryTasks(FAILED, { onProgress });
  t.same(await effectsOf(retry), ['refund']);
  t.match(await client.getTask(await findId('ship')), { state: 'failed', retriedAt: 0 });
});

const PARENTS_THAT_WAIT: Record<string, Record<string, Run>> = {
  'has failed with it': { order: ({ children }) => children('ship') },
  'has failed with it, as has the grandparent': {
    order: ({ children }) => children('warehouse'),
    warehouse: ({ children }) => children('ship'),
  },
  'still waits for a sibling': {
    order: ({ children }) => children('ship', 'slow'),
    slow: ({ sleep }) => sleep('long', '1d'),
  },
  'has allowed its failure, and succeeded': {
    order: ({ runChildren }) =>
      runChildren('all', [{ name: 'ship', input: null, allowFailure: true }]),
  },
  'was itself allowed to fail': {
    order: ({ runChildren }) =>
      runChildren('all', [{ name: 'warehouse', input: null, allowFailure: true }]),
    warehouse: ({ children }) => children('ship'),
  },
};

for (const [what, runs] of Object.entries(PARENTS_THAT_WAIT)) {
  t.test(`a bulk retry runs the child of a parent that ${what}`, async (t) => {
    const { client, effectsOf } = await start(t, runs, ['ship']);
    t.same(await effectsOf(() => client.retryTasks({ handler: 'ship' })), ['ship']);
  });
}

const PARENTS_THAT_GO_ON: Record<string, Run> = {
  'has swallowed its failure': ({ children }) => children('seat').catch(() => {}),
  'has sent an alert': ({ act, children }) => children('seat').catch(() => act('alert')),
  'has continued as new': async ({ input, children, continueAsNew }) =>
    input === null ? children('seat').catch(() => continueAsNew('again')) : null,
};
const failingSeat: Run = ({ act, undoable }) => undoable('hold', 'release').then(() => act('pack'));

for (const [what, order] of Object.entries(PARENTS_THAT_GO_ON)) {
  t.test(`a bulk retry completes the undoing of a child whose parent ${what}`, async (t) => {
    const runs = { order, seat: failingSeat };
    const { client, effectsOf, getState } = await start(t, runs, ['pack', 'release']);
    t.equal(await getState(), 'succeeded');
    t.same(await effectsOf(() => client.retryTasks(FAILED)), ['release']);
  });
}

t.test('a bulk retry completes the undoing of a child whose parent was deleted', async (t) => {
  const order: Run = ({ children }) => children('seat');
  const { client, effectsOf } = await start(t, { order, seat: failingSeat }, ['pack', 'release']);
  await client.deleteTask('order');
  t.same(await effectsOf(() => client.retryTasks(FAILED)), ['release']);
});

t.test('with fresh, ordinary work in nonCancellable is left out, also in a dry run', async (t) => {
  const order: Run = ({ children, nonCancellable }) => nonCancellable(() => children('ship'));
  const { client, effectsOf, findId } = await start(t, { order }, ['ship']);

  const preview = await client.retryTasks(FAILED, { fresh: true, dryRun: true });
  t.same(preview.leftOut, [await findId('ship')]);
  t.same(await effectsOf(() => client.retryTasks(FAILED, { fresh: true })), ['ship']);
});

t.test('a dry run reports the same refusals as the retry', async (t) => {
  const { cluster, client, findId } = await start(t, { order: refundingOrder }, ['ship', 'pack']);
  await client.submit('pack', null, { id: 'late', ...IN_AN_HOUR });
  await client.submit('pack', null, { id: 'retried' });
  await cluster.advance('2h');

  const preview = await client.retryTasks(FAILED, { dryRun: true });
  t.same(preview.leftOut, ['order', await findId('ship'), 'late']);

  const { changed, rejected } = await client.retryTasks(FAILED);
  t.equal(changed, 1);
  const describe = (list: typeof rejected) => list.map(({ error }) => [error.code, error.message]);
  t.same(describe(preview.rejected), describe(rejected));
});

t.test('in an idle cluster, a bulk retry completes the undoing of a late child', async (t) => {
  const runs: Record<string, Run> = {
    order: ({ act, runChildren }) =>
      runChildren('all', [{ name: 'seat', input: null, ...IN_AN_HOUR }]).catch(() => act('alert')),
    seat: failingSeat,
  };
  const { cluster, client, effectsOf } = await start(t, runs, ['pack', 'release']);
  await cluster.advance('2h');

  t.same(await effectsOf(() => client.retryTasks(FAILED)), ['release']);
});

/** The step `pack` fails while the child `ship` is still running. */
const PARALLEL_ORDER = {
  order: ({ undoable, children }) => Promise.all([children('ship'), undoable('pack', 'refund')]),
  ship: ({ sleep, act }) => sleep('queue', '30s').then(() => act('ship')),
} satisfies Record<string, Run>;

t.test('completing an undoing does not run the children of a parallel branch', async (t) => {
  const { cluster, client, effectsOf } = await start(t, PARALLEL_ORDER, ['pack', 'refund']);
  t.same((await client.retryTasks(CANCELLED)).changed, 0);

  // The first retry comes too early, so the undoing fails again.
  await client.retry('order');
  await cluster.advance('1m');

  t.same(await effectsOf(() => client.retry('order')), ['refund']);
  t.same(await effectsOf(() => client.retryTasks({ kind: 'job' })), []);
});

t.test('children are retried if their parent awaits them after undoing other work', async (t) => {
  const order: Run = ({ act, children, orUndo }) =>
    Promise.all([children('ship'), orUndo('unpack', () => act('pack')).catch(() => {})]);
  const { client, effectsOf } = await start(t, { ...PARALLEL_ORDER, order }, ['pack', 'ship']);
  t.same(await effectsOf(() => client.retry('order')), ['ship']);
});

t.test('children are retried if ordinary work in nonCancellable fails beside them', async (t) => {
  const order: Run = ({ act, children, nonCancellable }) =>
    Promise.all([children('ship'), nonCancellable(() => act('pack'))]);
  const { client, effectsOf } = await start(t, { ...PARALLEL_ORDER, order }, ['pack']);
  t.same((await effectsOf(() => client.retry('order'))).toSorted(), ['pack', 'ship']);
});

for (const option of ['deadline', 'startDeadline']) {
  t.test(`a child whose ${option} has passed fails by itself, and its parent undoes`, async (t) => {
    const late = { name: 'ship', input: null, [option]: START - 1 };
    const order: Run = ({ runChildren, orUndo }) =>
      orUndo('refund', () => runChildren('all', [late, { name: 'pack', input: null }]));
    const { client, effects } = await start(t, { order }, []);

    t.same(effects, ['pack', 'refund']);
    t.match((await client.getTask('order')).result?.errors[0], {
      code: 'childFailed',
      message: containing(`${option}: the task did not`),
    });
  });
}

t.test('a unique key that appears twice among the children cannot be caught', async (t) => {
  const child = { name: 'ship', input: null, unique: { key: 'parcel' } };
  const order: Run = ({ runChildren, orUndo }) =>
    orUndo('refund', () => runChildren('all', [child, child]));
  const { client, effects } = await start(t, { order }, []);

  t.same(effects, []);
  t.equal((await client.getTask('order')).result?.errors[0]?.code, 'childRefused');
});

/** The saga of the guide, with a step after its wait. */
const reserve =
  (timeout: string): Run =>
  async ({ act, undoable, waitForSignal }) => {
    await undoable('hold', 'release');
    await waitForSignal('paid', { timeout });
    await act('mail');
  };

const FAILED_UNDOINGS: Record<string, { order: Run; isCancelled?: boolean }> = {
  'a timeout': { order: reserve('15m') },
  'the deadline': { order: reserve('1d') },
  'a cancel': { order: reserve('1d'), isCancelled: true },
  'an error of the handler itself': {
    order: ({ undoable }) =>
      undoable('hold', 'release').then(() => Promise.reject(new Error('declined'))),
  },
  'a step': { order: failingSeat },
};

for (const [cause, { order, isCancelled }] of Object.entries(FAILED_UNDOINGS)) {
  t.test(`after the deadline, a retry completes only the undoing after ${cause}`, async (t) => {
    const story = await start(t, { order }, ['release', 'pack'], IN_AN_HOUR);
    const { cluster, client, effectsOf } = story;
    if (isCancelled) await story.cancel();
    await cluster.advance('2h');

    await t.rejects(client.retry('order', { fresh: true }), { code: 'retryRejected' });
    // The first retry comes too early, so the undoing fails again.
    await client.retry('order');
    await cluster.advance('1m');

    t.same(await effectsOf(() => client.retry('order')), ['release']);
    t.equal(await story.getState(), isCancelled ? 'cancelled' : 'failed');
    await t.rejects(client.retry('order'), { code: /deadlineExceeded|retryRejected/ });
  });
}

t.test('after the deadline, a retry completes an undoing that has lost its worker', async (t) => {
  let hangs = true;
  const order: Run = async ({ act, step, undoable }) => {
    await undoable('hold', 'release');
    await step('call', () => {}, { undo: () => hangs && story.cluster.sleep('10m') });
    await act('ship');
  };
  // The handler needs the story's cluster, so it must not start before `start` has returned.
  const story = await start(t, { order }, ['ship'], {
    ...IN_AN_HOUR,
    maxLostAttempts: 0,
    delay: '90s',
  });
  await story.cluster.advance('1m');
  await story.cluster.loseWorker();
  await story.cluster.advance('2h');

  hangs = false;
  t.same(await story.effectsOf(() => story.client.retry('order')), ['release']);
});

t.test('after the deadline, a task without a failed undoing is still refused', async (t) => {
  const cases: [Run, code: string][] = [
    [reserve('1d'), 'retryRejected'],
    [({ act }) => act('ship'), 'deadlineExceeded'],
  ];
  for (const [order, code] of cases) {
    const { cluster, client } = await start(t, { order }, ['ship'], IN_AN_HOUR);
    await cluster.advance('2h');
    await t.rejects(client.retry('order'), { code });
  }
});

const TRIP: Record<string, Run> = {
  order: ({ children }) => children('pay', 'seat'),
  pay: ({ sleep, act }) => sleep('check', '90s').then(() => act('pay')),
  seat: async ({ act, orUndo, sleep }) => {
    await act('hold');
    await orUndo('release', () => sleep('confirm', '90s'));
  },
};

const TRIPS: Record<string, Record<string, Run>> = {
  child: TRIP,
  grandchild: {
    ...TRIP,
    order: ({ children }) => children('pay', 'flight'),
    flight: ({ children }) => children('seat'),
  },
};

for (const [who, runs] of Object.entries(TRIPS)) {
  t.test(`a cancelled parent is not retried after its ${who} has undone its work`, async (t) => {
    const { client, effects, effectsOf, cancel, findId } = await start(t, runs, []);
    await cancel();
    t.same(effects, ['hold', 'release']);

    const message = containing(`child ${await findId('seat')} must be retried first`);
    await t.rejects(client.retry('order'), { code: 'retryRejected', message });
    t.same(await effectsOf(() => client.retryTasks(CANCELLED)), []);
  });
}

t.test('a cancelled parent can be retried once its undone child has started afresh', async (t) => {
  const { cluster, client, effects, cancel, findId, getState } = await start(t, TRIP, []);
  await cancel();

  await client.retry(await findId('seat'), { fresh: true });
  await client.retry('order');
  await cluster.advance('5m');
  t.same([effects.toSorted(), await getState()], [['hold', 'hold', 'pay', 'release'], 'succeeded']);
});

t.test(
  'if the undoing of a cancelled child has failed, only that undoing is retried',
  async (t) => {
    const seat: Run = ({ undoable, sleep }) =>
      undoable('hold', 'release').then(() => sleep('confirm', '90s'));
    const { client, effectsOf, cancel } = await start(t, { ...TRIP, seat }, ['release']);
    await cancel();

    await t.rejects(client.retry('order'), { message: containing('would only complete') });
    t.same(await effectsOf(() => client.retryTasks({ kind: 'job' })), ['release']);
  },
);

t.test('a cancelled parent is not retried if a child has undone after its own error', async (t) => {
  const seat: Run = ({ undoable }) =>
    undoable('hold', 'release').then(() => Promise.reject(new Error('sold out')));
  const { client, effects, cancel } = await start(t, { ...TRIP, seat }, []);
  await cancel();

  t.same(effects, ['hold', 'release']);
  await t.rejects(client.retry('order'), { message: containing('it has been undone') });
});

t.test('a failed parent is not retried if any failed child has undone its work', async (t) => {
  const runs: Record<string, Run> = {
    order: ({ children }) => children('ship', 'seat'),
    seat: ({ act, orUndo, sleep }) =>
      orUndo('release', () => sleep('1s', '1s').then(() => act('pack'))),
  };
  const { client, effects } = await start(t, runs, ['ship', 'pack']);

  t.same(effects, ['release']);
  await t.rejects(client.retry('order'), { message: containing('must be retried first') });
});

t.test('a parent is retried if its undone child has only lost a race', async (t) => {
  const order: Run = async ({ act, children, sleep }) => {
    await Promise.race([children('seat'), sleep('patience', '1s')]);
    await act('ship');
  };
  const { client, effects, effectsOf } = await start(t, { ...TRIP, order }, ['ship']);

  t.same(effects, ['hold', 'release']);
  t.same(await effectsOf(() => client.retry('order')), ['ship']);
});

t.test('a cancelled tree without an undoing continues on all levels', async (t) => {
  const runs = { ...TRIP, seat: ({ children }) => children('pay') } satisfies Record<string, Run>;
  const { client, effectsOf, cancel, getState } = await start(t, runs, []);
  await cancel();

  t.same(await effectsOf(() => client.retryTasks(CANCELLED)), ['pay', 'pay']);
  t.equal(await getState(), 'succeeded');
});
