/** Steps that declare their `undo` (docs/guides/sagas.md). */
import pLimit from 'p-limit';
import {
  type HandlerContext,
  RetryAfterError,
  SkipError,
  withMiddleware,
} from '../../../../src/index.ts';
import { getCurrentOwner } from '../../../../src/worker/executors/handler/current-attempt.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { hang, ONCE, raise, START } from '../../../support/sdk/step-cluster.ts';
import { refuse, startSaga } from './saga-cluster.ts';

t.test('a task that fails for good is undone, and the last step comes first', async (t) => {
  const { client, log, submit, stateAfter, getError } = await startSaga(t);
  await submit(async (_, { step }) => {
    await step('charge', () => ({ id: 7 }), {
      undo: (charge, context) => log.push([charge?.id, context.idempotencyKey]),
    });
    await step('ship', refuse, {
      undo: (value, context) => log.push([value, context.stepIdempotencyKey]),
    });
  });

  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, [
    [undefined, 'main/ship'],
    [7, 'main/undo of charge'],
  ]);
  t.match(await getError(), containing('refused'));
  await t.rejects(client.retry('main'), { message: containing('it has been undone') });

  await client.retry('main', { fresh: true });
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log.at(-1), [7, 'main~1/undo of charge']);
});

t.test('nothing is undone while the task can run again, or for a caught error', async (t) => {
  const { log, submit, work, undo, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'charge');
    if (context.attempt === 1) throw new TypeError('a bug');
    await context.step('mail', refuse, { undo: undo('mail') }).catch(() => {});
    await work(context, 'ship');
  });

  t.same(await stateAfter('1m'), ['succeeded', undefined]);
  t.same(log, ['charge', 'ship']);
});

t.test('repaired code starts nothing while the task is undone', async (t) => {
  const { client, log, effect, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'charge');
    if (context.attempt === 1) throw new TypeError('a bug');
    await Promise.allSettled([
      context.nonCancellable(() => context.step('ship', effect('ship'))),
      context.runChildren('labels', [{ name: 'echo' }]),
    ]);
  }, ONCE);

  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['charge', '-charge']);
  t.same(await client.listTasks({ handler: 'echo' }), []);
});

for (const cause of ['cancel', 'deadline'] as const)
  t.test(`a ${cause} during the last step undoes that step after its end`, async (t) => {
    const { cluster, client, log, submit, undo, stateAfter } = await startSaga(t);
    const ship = () => cluster.sleep('10s').then(() => log.push('ship'));
    await submit(
      (_, { step }) => step('ship', ship, { undo: undo('ship') }).catch(() => 'caught'),
      cause === 'deadline' ? { deadline: START + 5000 } : {},
    );

    await cluster.advance('5s');
    if (cause === 'cancel') await client.cancel('main');
    t.same(await stateAfter('1s'), ['running', 'running']);
    t.same(await stateAfter('1m'), [cause === 'cancel' ? 'cancelled' : 'failed', 'done']);
    t.same(log, ['ship', '-ship']);
  });

t.test("an undo can use the handler's signal after a cancel", async (t) => {
  const { cluster, client, submit, stateAfter } = await startSaga(t);
  await submit(async (_, { step, waitForSignal, signal }) => {
    await step('hold', () => {}, { undo: () => signal.throwIfAborted() });
    await waitForSignal('paid');
  });

  await cluster.advance('1m');
  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
});

t.test('a cancelled task with a bug is undone without using up its attempts', async (t) => {
  const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
  await submit((_, context) => work(context, 'hold').then(raise(new TypeError('a bug'))), {
    maxAttempts: 10,
    backoff: { delay: '1h' },
  });

  await cluster.advance('1m');
  await client.cancel('main');
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', '-hold']);
});

for (const fields of [{ name: 'InvalidInputError' }, { code: 'invalidInput' }])
  t.test(
    `an application's own error with ${JSON.stringify(fields)} is an ordinary failure`,
    async (t) => {
      const { submit, undo, stateAfter } = await startSaga(t);
      const error = Object.assign(new Error('no such street'), fields);
      await submit((_, { step }) => step('ship', raise(error), { undo: undo('ship') }));

      t.same(await stateAfter('1m'), ['failed', 'done']);
    },
  );

t.test('a replay that throws before it reaches an undo uses the remaining attempts', async (t) => {
  const { client, log, submit, work, stateAfter, getError } = await startSaga(t);
  await submit(async (failedReplays: number | null, context) => {
    const isDown = context.attempt > 1 && context.attempt <= 1 + (failedReplays ?? 1);
    if (isDown) throw new Error('no connection');
    await work(context, 'hold').then(refuse);
  });
  t.same(await stateAfter('5m'), ['failed', 'done']);
  t.same(log, ['hold', '-hold']);

  await client.submit('main', 3, { id: 'down' });
  t.same(await stateAfter('5m', 'down'), ['failed', 'outstanding']);
  t.match(await getError('down'), containing('no connection'));
  t.match((await client.explain('down')).summary, containing('The undoing is outstanding'));
});

t.test('the worker announces a missed deadline once, and a cancel never', async (t) => {
  const { cluster, client, submit, work, stateAfter } = await startSaga(t);
  await submit((_, context) => work(context, 'hold').then(() => context.waitForSignal('paid')), {
    deadline: START + 5000,
  });
  const failedIds: string[] = [];
  cluster.workers[0]?.on('failed', ({ taskId }) => failedIds.push(taskId));
  await client.submit('main', null, { id: 'other' });
  t.same(await stateAfter('1m'), ['failed', 'done']);

  await client.cancel('other');
  t.same(await stateAfter('1m', 'other'), ['cancelled', 'done']);
  t.same(failedIds, ['main']);
});

t.test('a skipped task is undone, and stays skipped', async (t) => {
  const { submit, work, stateAfter, getError } = await startSaga(t);
  await submit((_, context) => work(context, 'hold').then(raise(new SkipError())));

  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.match(await getError(), /^SkipError/);
});

t.test('an unhandled rejection is an ordinary failure', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'hold');
    getCurrentOwner()?.onUncaughtError(new Error('nobody awaits this'));
  });

  await cluster.advance('1m');
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', '-hold']);
});

t.test('an undo waits for a long backoff, and a cancel changes nothing', async (t) => {
  const { client, log, submit, work, stateAfter, getError } = await startSaga(t);
  await submit(
    async (_, context) => {
      await work(context, 'a');
      await context.step('b', refuse, {
        undo: (_, { attempt }) =>
          attempt < 3 ? raise(new RetryAfterError('503', '1h'))() : log.push('-b'),
      });
    },
    { deadline: START + 60_000 },
  );

  t.same(await stateAfter('1m'), ['pending', 'running']);
  await client.cancel('main');
  t.same(await stateAfter('61m'), ['pending', 'running']);
  t.same(log, ['a']);

  await client.retry('main');
  t.same(await stateAfter('1s'), ['failed', 'done']);
  t.same(log, ['a', '-b', '-a']);
  t.match(await getError(), containing('refused'));
});

t.test('a failed undo stops the undoing, and a retry completes only that', async (t) => {
  const { client, log, broken, submit, work, stateAfter, getError } = await startSaga(t);
  broken.add('b');
  await submit(
    async (_, context) => {
      for (const name of ['a', 'b', 'c']) await work(context, name);
      await context.sleep('pause', '1m');
      await work(context, 'd');
    },
    { deadline: START + 5000 },
  );

  t.same(await stateAfter('1h'), ['failed', 'outstanding']);
  t.match(await getError(), /^undoFailed: .*undo of 'b' has failed.*refused.*after: deadline/s);
  t.match(await client.listTasks({ undo: 'outstanding' }), [{ id: 'main' }]);
  await t.rejects(client.retry('main', { fresh: true }), {
    message: containing('still be undone'),
  });
  await t.rejects(client.cancel('main'), { code: 'taskFinished' });

  broken.clear();
  await client.retryTasks({ undo: 'outstanding' });
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['a', 'b', 'c', '-c', '-b', '-a']);
  t.match(await getError(), /^deadline/);
  t.same(await client.listTasks({ undo: 'outstanding' }), []);
});

for (const action of ['retry', 'cancel'] as const) {
  const expected = {
    retry: { state: ['succeeded', undefined], log: ['hold', 'ship'] },
    cancel: { state: ['cancelled', 'done'], log: ['hold', '-hold'] },
  }[action];

  t.test(`an error in the use of steps undoes nothing before a ${action}`, async (t) => {
    const { client, log, submit, work, stateAfter } = await startSaga(t);
    let isRepaired = false;
    await submit(async (_, context) => {
      await work(context, 'hold');
      await work(context, isRepaired ? 'ship' : 'hold');
    });

    t.same(await stateAfter('1m'), ['failed', 'outstanding']);
    isRepaired = action === 'retry';
    await client[action]('main');
    t.same(await stateAfter('1m'), expected.state);
    t.same(log, expected.log);
  });

  t.test(`a forced cancel undoes nothing before a ${action}`, async (t) => {
    const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
    await submit(async (_, context) => {
      await work(context, 'hold');
      await context.sleep('pause', '1h');
      await work(context, 'ship');
    });

    await cluster.advance('1m');
    await client.cancel('main', { force: true });
    t.same(await stateAfter('1m'), ['cancelled', 'outstanding']);
    await client[action]('main');
    t.same(await stateAfter('2h'), expected.state);
    t.same(log, expected.log);
  });
}

t.test('a bulk retry leaves out a task that was cancelled by force', async (t) => {
  const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'hold');
    await context.sleep('pause', '1h');
    await work(context, 'ship');
  });
  await cluster.advance('1m');
  await client.cancel('main', { force: true });

  for (const filter of [{ undo: 'outstanding' as const }, { ids: ['main'] }]) {
    const { rejected } = await client.retryTasks(filter);
    t.match(JSON.stringify(rejected), containing('To undo it: quorate cancel main'));
  }
  t.same(await stateAfter('2h'), ['cancelled', 'outstanding']);
  t.same(log, ['hold']);
});

t.test('a bulk retry continues a task whose error a deploy has repaired', async (t) => {
  const { client, log, submit, work, stateAfter } = await startSaga(t);
  let secondStep = 'hold';
  await submit((_, context) => work(context, 'hold').then(() => work(context, secondStep)));
  t.same(await stateAfter('1m'), ['failed', 'outstanding']);

  secondStep = 'ship';
  await client.retryTasks({ undo: 'outstanding' });
  t.same(await stateAfter('1m'), ['succeeded', undefined]);
  t.same(log, ['hold', 'ship']);
});

t.test('an undo that a deploy adds during the undoing keeps its place in the order', async (t) => {
  const { client, log, broken, submit, work, undo, stateAfter } = await startSaga(t);
  broken.add('hold');
  await submit(async (_, context) => {
    await work(context, 'hold');
    await context.step('ship', refuse, broken.size > 0 ? {} : { undo: undo('ship') });
  });
  t.same(await stateAfter('1m'), ['failed', 'outstanding']);

  broken.clear();
  await client.retry('main');
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', '-ship', '-hold']);
});

t.test('a shutdown between two undos leaves the second to the next worker', async (t) => {
  const { cluster, client, log, deploy, work, stateAfter } = await startSaga(t);
  const main = async (_: unknown, context: HandlerContext) => {
    await work(context, 'hold');
    await context.step('ship', refuse, { undo: () => cluster.sleep('3s') });
  };
  const worker = await deploy(main);
  await client.submit('main', null, { id: 'main' });
  await cluster.advance('1s');

  const closed = worker.close({ timeout: 0 });
  t.same(await stateAfter('1m'), ['pending', 'running']);
  await closed;
  t.same(log, ['hold']);

  await deploy(main);
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', '-hold']);
});

t.test('explain counts the attempts of an undoing like the task itself', async (t) => {
  const { cluster, client, submit } = await startSaga(t);
  const undo = () => cluster.sleep('1m');
  await submit((_, { step }) => step('ship', refuse, { undo }));
  await cluster.advance('10s');

  t.match(await client.getTask('main'), { attempt: 2, maxAttempts: 3, undo: 'running' });
  t.match((await client.explain('main')).summary, containing('attempt 2 of 3'));
  await cluster.advance('1m');
});

t.test('a task that is retried after a forced cancel is undone if it fails', async (t) => {
  const { cluster, client, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'hold');
    await context.waitForSignal('paid', { timeout: '1h' });
  });

  await cluster.advance('1m');
  await client.cancel('main', { force: true });
  await client.retry('main');
  t.same(await stateAfter('2h'), ['failed', 'done']);
});

t.test('a task that has lost its worker is undone without repeating its step', async (t) => {
  const { cluster, client, log, submit, work, undo, stateAfter } = await startSaga(t, {
    handlerWait: 20,
  });
  const limit = pLimit(1);
  let isUndoStuck = true;
  await submit(async (_, context) => {
    await work(context, 'hold');
    const ship = ({ signal }: { signal: AbortSignal }) => log.push('ship') && hang(signal);
    await limit(() =>
      context.step('ship', ship, {
        undo: (_, { signal }) => (isUndoStuck ? hang(signal) : limit(undo('ship'))),
      }),
    );
  }, ONCE);

  await cluster.advance('1s');
  await cluster.loseWorker();
  t.same(await stateAfter('10s'), ['running', 'running']);
  await cluster.loseWorker();
  t.same(await stateAfter('10s'), ['failed', 'outstanding'], 'it gets only one more run');

  isUndoStuck = false;
  await client.retry('main');
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', 'ship', '-ship', '-hold']);
});

t.test('the undoing waits for a step that the replay reaches behind a busy limiter', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startSaga(t);
  const limit = pLimit(1);
  let release = (): void => {};
  await submit(async (_, context) => {
    const fail = context.sleep('pause', 1000).then(() => context.step('fail', refuse));
    fail.catch(() => {
      if (context.attempt > 1) return;
      void limit(() => new Promise<void>((resolve) => (release = resolve)));
    });
    await Promise.all([fail, limit(() => work(context, 'a').then(() => work(context, 'b')))]);
  });

  t.same(await stateAfter('30s'), ['running', 'running']);
  release();
  await cluster.advance('1s');
  t.same(await stateAfter('1s'), ['failed', 'done']);
  t.same(log, ['a', 'b', '-b', '-a']);
});

t.test(
  'after the rollback of a release that adds a step, its undoing is outstanding',
  async (t) => {
    const { cluster, client, log, submit, work, stateAfter, getError } = await startSaga(t);
    let hasInsurance = true;
    await submit(async (_, context) => {
      await work(context, 'charge');
      if (hasInsurance) await work(context, 'insure');
      await context.waitForSignal('paid', { timeout: '1h' });
    });

    await cluster.advance('1m');
    hasInsurance = false;
    t.same(await stateAfter('2h'), ['failed', 'outstanding']);
    t.match(await getError(), containing("no longer reaches 'insure'"));
    t.same(log, ['charge', 'insure', '-charge'], 'the refund does not wait for the missing undo');

    hasInsurance = true;
    await client.retry('main');
    t.same(await stateAfter('1m'), ['failed', 'done']);
    t.same(log, ['charge', 'insure', '-charge', '-insure']);
  },
);

t.test('a deploy can add an undo to a step that has finished', async (t) => {
  const { cluster, client, log, effect, submit, work, undo, stateAfter } = await startSaga(t);
  let isDeployed = false;
  await submit(async (_, context) => {
    await context.step('a', effect('a'), isDeployed ? { undo: undo('a') } : {});
    await work(context, 'b');
    await context.waitForSignal('paid');
  });

  await cluster.advance('1m');
  isDeployed = true;
  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.same(log, ['a', 'b', '-b', '-a']);
});

t.test('an undo cannot start children, and must be a function', async (t) => {
  const { client, submit, stateAfter, getError } = await startSaga(t);
  await submit((isValid, { step, runChildren }) =>
    step('a', refuse, { undo: isValid ? () => runChildren('b', []) : ('refund' as never) }),
  );
  await client.submit('main', true, { id: 'nested' });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.match(await getError(), containing('its undo must be a function'));
  t.same(await stateAfter('1m', 'nested'), ['failed', 'outstanding']);
  t.match(await getError('nested'), containing("inside step 'undo of a'"));
});

/** A parent with three children: the first succeeds, the second fails, and the third waits. */
async function startFamily(t: Test, { hasUndo = true } = {}) {
  const saga = await startSaga(t);
  const { log, work } = saga;
  await saga.submit(async (name: string | null, context) => {
    if (name === null) {
      const children = ['seat', 'meal', 'taxi'].map((input) => ({ name: 'main', input }));
      const undo = (succeeded: readonly { index: number; value: unknown }[]) =>
        log.push(succeeded.map(({ index, value }) => [index, value]));
      return context.runChildren('parts', children, hasUndo ? { undo } : {});
    }

    await work(context, name);
    if (name === 'meal') await context.sleep('pause', 1000).then(refuse);
    if (name === 'taxi') await context.sleep('pause', '1h');
    return name;
  });
  await saga.cluster.advance('1m');
  return saga;
}

t.test('children are undone first, and the parent learns which have succeeded', async (t) => {
  const { client, log, stateAfter } = await startFamily(t);
  await client.cancel('main');

  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.same(log.slice(3), ['-meal', '-taxi', [[0, 'seat']]]);
});

t.test("a bulk retry completes a child's undoing after its parent is undone", async (t) => {
  const { cluster, client, log, broken, stateAfter } = await startFamily(t);
  broken.add('taxi');
  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'outstanding']);
  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);

  broken.clear();
  await client.retryTasks({ state: 'failed' });
  await cluster.advance('2h');
  t.same(log.slice(3), ['-meal', [[0, 'seat']], '-taxi']);
});

t.test("retention keeps a child's outstanding undoing, and what its retry needs", async (t) => {
  const { cluster, client, log, broken } = await startFamily(t);
  const listStates = async () => (await client.listTasks({})).map(({ undo }) => undo);
  broken.add('taxi');
  await client.cancel('main');
  await cluster.advance('1m');
  await client.cancel('main');
  await cluster.advance('30d');
  await client.purgeTasks(0);
  t.same(await listStates(), ['outstanding']);

  broken.clear();
  await client.retryTasks({ undo: 'outstanding' });
  await cluster.advance('1m');
  t.equal(log.at(-1), '-taxi');

  await cluster.advance('30d');
  // The workflow of the children has failed, so it does not expire, but nothing holds it any more.
  await client.purgeTasks(0, { kind: 'workflow' });
  t.same([await listStates(), await client.listTasks({ kind: 'workflow' })], [[], []]);
});

t.test('an undo learns which children have succeeded even if they were deleted', async (t) => {
  const { cluster, client, log, stateAfter } = await startFamily(t);
  await client.cancel('main', { force: true });
  await cluster.advance('1m');
  // The workflow cannot be deleted while a child owes an undo.
  for (const { id } of await client.listTasks({ undo: 'outstanding' }))
    if (id !== 'main') await client.cancel(id);
  await cluster.advance('1m');
  const [children] = await client.listTasks({ kind: 'workflow' });
  await client.deleteTask(children?.id ?? '');

  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.same(log.at(-1), [[0, 'seat']]);
});

t.test("a child that is deleted while it owes an undo is left to its parent's undo", async (t) => {
  const { cluster, client, log, stateAfter } = await startFamily(t);
  await client.cancel('main', { force: true });
  await cluster.advance('1m');
  const owing = await client.listTasks({ undo: 'outstanding' });
  await client.deleteTask(owing.find(({ id }) => id !== 'main')?.id ?? '');

  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  // The delete has erased the taxi's history, so its own undo can never run.
  t.same(log.slice(3), [
    '-meal',
    [
      [0, 'seat'],
      [2, undefined],
    ],
  ]);
});

t.test('the undo of children that were refused gets an empty list', async (t) => {
  const { client, log, submit, stateAfter } = await startSaga(t);
  const children = [{ name: 'echo', maxAttempts: -1 }];
  await submit((_, { runChildren }) =>
    runChildren('parts', children, { undo: (succeeded) => log.push(succeeded) }),
  );
  t.same(await stateAfter('1m'), ['failed', 'outstanding']);

  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.same(log, [[]]);
});

t.test('a parent cannot be retried beside a child that is undone', async (t) => {
  const { client, stateAfter } = await startFamily(t, { hasUndo: false });
  t.same(await stateAfter('2h'), ['failed', undefined]);
  await t.rejects(client.retry('main'), { message: containing('it has been undone') });
});

t.test('a bulk retry runs the child of a cancelled parent only with that parent', async (t) => {
  const { cluster, client, log, submit } = await startSaga(t);
  let isDown = true;
  await submit((isChild, { runChildren, sleep }) => {
    if (isChild === 'ship') return isDown ? refuse() : log.push('ship');
    if (isChild === 'wait') return sleep('pause', '1h');
    const children = ['ship', 'wait'].map((input) => ({ name: 'main', input }));
    return runChildren('parts', children);
  });
  await cluster.advance('1m');
  await client.cancel('main');
  await cluster.advance('1m');
  isDown = false;

  const [child] = await client.listTasks({ state: 'failed' });
  await client.retryTasks({ state: 'failed' });
  await cluster.advance('1m');
  t.same(log, []);

  const { rejected } = await client.retryTasks({ ids: ['main', child?.id ?? ''] });
  await cluster.advance('1m');
  t.same([rejected, log], [[], ['ship']]);
});

t.test("the retry of a member's undoing runs no other task of its workflow", async (t) => {
  const { cluster, client, log, broken, deploy, work, stateAfter } = await startSaga(t);
  broken.add('hold');
  await deploy((name, context) =>
    name === 'alert' ? log.push(name) : work(context, name).then(refuse),
  );
  const run = (input: string) => ({ type: 'handler', name: 'main', input }) as const;
  await client.workflows.submit({
    id: 'flow',
    tasks: [
      { id: 'hold', run: run('hold'), deadline: START + 30_000 },
      { id: 'alert', run: run('alert'), dependsOn: [{ id: 'hold', on: 'failed' }] },
    ],
  });
  t.same(await stateAfter('1m', 'flow:hold'), ['failed', 'outstanding']);

  broken.clear();
  await client.retry('flow:hold');
  await cluster.advance('1m');
  t.same(await stateAfter('1m', 'flow:hold'), ['failed', 'done']);
  t.same(await stateAfter('1m', 'flow'), ['failed', undefined]);
  t.same(log, ['hold', 'alert', '-hold']);
});

t.test('middleware encloses the undos, and the worker announces one failure', async (t) => {
  const { cluster, client, log, work } = await startSaga(t);
  const handlers = withMiddleware(async (_input, _context, next) => {
    log.push('open');
    return next().finally(() => log.push('close'));
  }).defineHandlers({ main: (_: null, context) => work(context, 'hold').then(refuse) });
  const worker = await cluster.startWorker({ handlers });
  const events: string[] = [];
  worker.on('failed', ({ error }) => events.push(error.message));
  worker.on('retrying', () => events.push('retrying'));

  await client.submit('main', null);
  await cluster.advance('1m');
  t.same(log, ['open', 'hold', 'close', 'open', '-hold', 'close']);
  t.match(events, [containing('refused')]);
  t.equal(events.length, 1);
});

t.test('a test can lose the worker at each undo', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startSaga(t);
  cluster.loseWorkerAtEachStep('main');
  await submit((_, context) => work(context, 'hold').then(refuse));

  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', 'hold', '-hold', '-hold']);
});

t.test("the type of an undo's argument follows its step", async (t) => {
  const check = ({ step, runChildren }: HandlerContext) => [
    step('a', async () => ({ at: new Date() }), {
      undo: (value) => {
        value?.at satisfies Date | undefined;
        // @ts-expect-error: the step may have failed
        value.at;
      },
    }) satisfies Promise<{ at: Date }>,
    runChildren<number>('b', [], { undo: ([child]) => child?.value satisfies number | undefined }),
  ];
  t.type(check, 'function');
});

for (const cancelled of ['child', 'parent'] as const)
  t.test(
    `a parent's retry leaves its child alone after a forced cancel of the ${cancelled}`,
    async (t) => {
      const { client, log, submit, work, stateAfter } = await startSaga(t);
      let childId = '';
      await submit(
        async (depth, context) => {
          if (depth < 2) return context.runChildren('order', [{ name: 'main', input: depth + 1 }]);
          childId = context.taskId;
          await work(context, 'charge');
          await context.sleep('pack', '1h');
          return work(context, 'ship');
        },
        {},
        0,
      );
      await stateAfter('1m');
      await client.cancel(cancelled === 'child' ? childId : 'main', { force: true });
      await stateAfter('2h');

      const advice = `${childId} was cancelled by force. To undo it: quorate cancel ${childId}`;
      await t.rejects(client.retry('main'), { code: 'retryRejected', message: containing(advice) });
      for (const state of ['failed', 'cancelled'] as const) await client.retryTasks({ state });
      await stateAfter('2h');
      t.same(log, ['charge']);

      await client.retry(childId);
      await stateAfter('1m');
      await client.retry('main');
      t.same(
        [await stateAfter('1m'), log],
        [
          ['succeeded', undefined],
          ['charge', 'ship'],
        ],
      );
    },
  );

for (const shape of ['task', 'workflow', 'element'] as const)
  t.test(`an outstanding undoing keeps the results that it needs (${shape})`, async (t) => {
    const { cluster, client, log, broken, deploy, work, stateAfter } = await startSaga(t);
    broken.add('charge 7');
    await deploy(async (_, context) => {
      const [price] = await context.results();
      await work(context, `charge ${price?.value}`).then(refuse);
    });
    const oneElement = { array: { from: 0, to: 0 } };
    await client.submit('echo', 7, { id: 'price', ...(shape === 'workflow' && oneElement) });
    const options = { id: 'main', dependsOn: ['price'], ...(shape === 'element' && oneElement) };
    await client.submit('main', null, options);
    const id = shape === 'element' ? 'main:0' : 'main';
    t.same(await stateAfter('30d', id), ['failed', 'outstanding']);
    await t.rejects(client.getTask('price'), { code: 'taskNotFound' });

    broken.clear();
    await client.retry(id);
    t.same(
      [await stateAfter('1m', id), log],
      [
        ['failed', 'done'],
        ['charge 7', '-charge 7'],
      ],
    );

    await client.deleteTask('main');
    await cluster.advance('1d');
    t.match(await client.submit('echo', 8, { id: 'price' }), { existing: false }, 'it is gone now');
  });
