/** Steps with the option `irreversible` (docs/guides/sagas.md#irreversible-steps). */
import type { HandlerContext, StepContext } from '../../../../src/index.ts';
import { OLDEST_DATA_VERSION } from '../../../../src/model/versions.ts';
import t from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { openFleet } from '../../../support/probation/fleet.ts';
import { raise, START } from '../../../support/sdk/step-cluster.ts';
import { refuse, startOldSaga, startSaga } from './saga-cluster.ts';

const WITHOUT_UNDO = { irreversible: true };
const IRREVERSIBLE = { ...WITHOUT_UNDO, undo: () => {} };

for (const cause of ['cancel', 'deadline'] as const) {
  const ending = cause === 'cancel' ? 'cancelled' : 'failed';

  for (const isRefused of [false, true])
    t.test(`a ${cause} lets the step run to its end (refused: ${isRefused})`, async (t) => {
      const { cluster, client, log, submit, work, undo, stateAfter } = await startSaga(t);
      const ship = async ({ signal }: StepContext) => {
        await cluster.sleep('10s');
        log.push(signal.aborted ? 'aborted' : 'ship');
        if (isRefused) refuse();
      };
      await submit(
        async (_, context) => {
          await work(context, 'charge');
          await context.step('ship', ship, { ...IRREVERSIBLE, undo: undo('ship') });
          await work(context, 'mail');
        },
        cause === 'deadline' ? { deadline: START + 5000 } : {},
      );

      await cluster.advance('5s');
      if (cause === 'cancel') await client.cancel('main');
      t.same(await stateAfter('1m'), isRefused ? ['failed', 'done'] : [ending, undefined]);
      t.same(log, ['charge', 'ship', ...(isRefused ? ['-ship', '-charge'] : [])]);
    });
}

t.test('a cancel before the step undoes the task', async (t) => {
  const { cluster, client, log, effect, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'charge');
    await context.sleep('pack', '1h');
    await context.step('ship', effect('ship'), IRREVERSIBLE);
  });

  await cluster.advance('1m');
  await client.cancel('main');
  t.same(await stateAfter('2h'), ['cancelled', 'done']);
  t.same(log, ['charge', '-charge']);
});

t.test('only the later steps are undone, and the task never counts as undone', async (t) => {
  const { cluster, client, log, broken, effect, submit, work, undo, stateAfter } =
    await startSaga(t);
  broken.add('insure');
  await submit(async (_, context) => {
    await Promise.all([
      context.step('charge', () => cluster.sleep('10s'), { undo: undo('charge') }),
      context.step('ship', effect('ship'), { ...IRREVERSIBLE, undo: undo('ship') }),
    ]);
    await work(context, 'insure').then(refuse);
  });
  t.same(await stateAfter('1m'), ['failed', 'outstanding']);

  broken.clear();
  await client.retry('main');
  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['ship', 'insure', '-insure']);
  t.same(await client.listTasks({ undo: 'done' }), []);
  await t.rejects(client.retry('main'), { message: containing('after its irreversible step') });
});

t.test('the task does not count as undone after continueAsNew either', async (t) => {
  const { log, effect, submit, work, stateAfter } = await startSaga(t);
  await submit(async (hasShipped, context) => {
    if (hasShipped) return work(context, 'insure').then(refuse);
    await context.step('ship', effect('ship'), IRREVERSIBLE);
    return context.continueAsNew(true);
  });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['ship', 'insure', '-insure']);
});

t.test('a deploy can neither add an undo to earlier steps nor take the option back', async (t) => {
  const { client, log, effect, submit, undo, stateAfter } = await startSaga(t);
  let isDeployed = false;
  await submit(async (_, { step }) => {
    await step('charge', effect('charge'), isDeployed ? { undo: undo('charge') } : {});
    await step('ship', effect('ship'), isDeployed ? { undo: undo('ship') } : IRREVERSIBLE);
    await step('mail', refuse);
  });
  t.same(await stateAfter('1m'), ['failed', undefined]);

  isDeployed = true;
  await client.retry('main');
  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['charge', 'ship']);
});

t.test('the step counts even if its value cannot be stored', async (t) => {
  const { submit, work, stateAfter, getError } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'charge');
    await context.step('ship', () => [1, 2].values(), IRREVERSIBLE);
  });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.match(await getError(), containing('iterator'));
});

t.test('after a lost worker and a cancel, the step runs again to learn its outcome', async (t) => {
  const { cluster, client, log, submit, work, stateAfter } = await startSaga(t, {
    handlerWait: 20,
  });
  await submit(async (_, context) => {
    await work(context, 'charge');
    const ship = ({ signal }: StepContext) =>
      log.push(signal.aborted ? 'aborted' : 'ship') === 2 ? new Promise(() => {}) : null;
    await context.step('ship', ship, IRREVERSIBLE);
  });

  await cluster.advance('1s');
  await client.cancel('main');
  await cluster.loseWorker();
  t.same(await stateAfter('1m'), ['cancelled', undefined]);
  t.same(log, ['charge', 'ship', 'ship']);
});

t.test('old rules: a parallel step keeps its retries if the step succeeds', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startOldSaga(t);
  const mail = ({ attempt }: StepContext) =>
    attempt < 3 ? raise(new Error('503'))() : log.push('mail');
  await submit(async (_, context) => {
    await work(context, 'charge');
    await Promise.all([
      context.step('ship', () => cluster.sleep('10s'), IRREVERSIBLE),
      context.step('mail', mail),
      context.step('rate', refuse),
    ]);
  });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['charge', 'mail']);
});

t.test('a parent whose child has shipped is undone only by a second cancel', async (t) => {
  const { cluster, client, log, submit, stateAfter } = await startSaga(t);
  await submit(async (role, { step, runChildren, nonCancellable }) => {
    if (role === 'child') return step('ship', () => cluster.sleep('10s'), WITHOUT_UNDO);

    const undo = (started: readonly unknown[]) => log.push([role, started.length]);
    const ship = () => runChildren('parcels', [{ name: 'main', input: 'child' }], { undo });
    if (role !== 'protected') return ship();
    return nonCancellable(() => ship().then(() => step('shipped', () => {}, WITHOUT_UNDO)));
  });
  await client.submit('main', 'protected', { id: 'protected' });

  await cluster.advance('5s');
  await Promise.all([client.cancel('main'), client.cancel('protected')]);
  t.same([await stateAfter('1m'), log], [['cancelled', 'outstanding'], []]);
  t.same(await stateAfter('1m', 'protected'), ['cancelled', undefined]);
  const { undoHeldBy = 'nobody' } = await client.getTask('main');
  t.match((await client.explain('main')).summary, containing(`the descendant ${undoHeldBy}`));

  await client.cancel('main');
  t.same(await stateAfter('1m'), ['cancelled', 'done']);
  t.same(log, [[null, 1]]);
});

const ship = ({ step }: HandlerContext, log: unknown[], options: object) =>
  step('ship', () => log.push('ship'), options);

type Story = Awaited<ReturnType<typeof startSaga>>;
type Order = (context: HandlerContext, story: Story, options: object) => Promise<unknown>;

const ORDERS: Record<string, Order> = {
  'after a step with an undo': (context, { work, log }, options) =>
    work(context, 'charge').then(() => ship(context, log, options)),
  'in front of a parallel step with an undo': async (context, { work, log }, options) => {
    // After this step, `ship` waits for no write, and could begin before `charge` has stored its undo.
    await context.step('register', () => {}, WITHOUT_UNDO);
    await Promise.all([ship(context, log, options), work(context, 'charge')]);
  },
  'inside nonCancellable': (context, { work, log }, options) =>
    context.nonCancellable(() => work(context, 'charge').then(() => ship(context, log, options))),
  'inside a catch': (context, { work, log }, options) =>
    work(context, 'charge').then(() => ship(context, log, options).catch(refuse)),
  'after protected children': async (context, { work, log }, options) => {
    await work(context, 'charge');
    await context.nonCancellable(() => context.runChildren('pack', [{ name: 'echo' }]));
    await ship(context, log, options);
  },
};
for (const [place, order] of Object.entries(ORDERS))
  t.test(`the step needs an undo ${place}, and a retry continues the task`, async (t) => {
    const story = await startSaga(t);
    const { client, log, submit, stateAfter, getError } = story;
    let options = WITHOUT_UNDO;
    await submit((_, context) => order(context, story, options));

    t.same(await stateAfter('1m').then(([state]) => state), 'failed');
    t.match(await getError(), /step 'ship' was not begun.*'charge' would still be undone/);
    t.notOk(log.includes('ship') || log.includes('-charge'));

    options = IRREVERSIBLE;
    await client.retry('main');
    t.same(await stateAfter('1m'), ['succeeded', undefined]);
    t.same(log.toSorted(), ['charge', 'ship']);
  });

t.test('with an empty undo, a declined card releases the seat', async (t) => {
  const { log, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'hold');
    await context.step('charge', refuse, IRREVERSIBLE);
  });

  t.same(
    [await stateAfter('1m'), log],
    [
      ['failed', 'done'],
      ['hold', '-hold'],
    ],
  );
});

t.test('the step needs no undo once another irreversible step has closed the undos', async (t) => {
  const { log, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await work(context, 'charge');
    await ship(context, log, IRREVERSIBLE);
    await context.step('invoice', refuse, WITHOUT_UNDO);
  });

  t.same(
    [await stateAfter('1m'), log],
    [
      ['failed', undefined],
      ['charge', 'ship'],
    ],
  );
});

t.test('a step that is taken for the empty step refunds nothing if it fails', async (t) => {
  const { client, log, submit, work, undo, stateAfter, getError } = await startSaga(t);
  let options: object = WITHOUT_UNDO;
  await submit(async (_, context) => {
    await work(context, 'charge');
    await context.nonCancellable(async () => {
      await context.runChildren('pack', [{ name: 'echo' }]);
      await context.step('ship', raise(new Error('timeout')), options);
    });
  });

  t.same([await stateAfter('1h'), log], [['failed', 'outstanding'], ['charge']]);
  t.match(await getError(), containing('may have had its effect'));

  options = { ...WITHOUT_UNDO, undo: undo('ship') };
  await client.retry('main');
  t.same(
    [await stateAfter('1m'), log],
    [
      ['failed', 'done'],
      ['charge', '-ship', '-charge'],
    ],
  );
});

t.test('a step that a deploy makes irreversible after a try refunds nothing', async (t) => {
  const { client, log, submit, work, stateAfter } = await startSaga(t);
  let options = {};
  await submit(async (_, context) => {
    await work(context, 'charge');
    await context.step('ship', raise(new Error('timeout')), {
      ...options,
      backoff: { delay: '1h' },
    });
  });
  await stateAfter('1m');

  options = WITHOUT_UNDO;
  await stateAfter('70m');
  await client.cancel('main');
  t.same([await stateAfter('1h'), log], [['failed', 'outstanding'], ['charge']]);
});

t.test('the option must be a boolean', async (t) => {
  const { submit, outcomeAfter } = await startSaga(t);
  await submit((_, { step }) => step('ship', () => {}, { irreversible: 'no' as never }));
  t.equal(await outcomeAfter('1m'), 'invalidStep');
});

t.test('the step is refused before it runs, until the upgrade is finished', async (t) => {
  const log: string[] = [];
  const order = async (_: unknown, { step }: HandlerContext) => {
    await step('charge', () => log.push('charge'), { undo: () => log.push('refund') });
    await step('ship', () => log.push('ship'), IRREVERSIBLE);
  };
  const fleet = await openFleet(t, { v1: { order } });
  const { state } = fleet.cluster;
  const { version } = state;

  state.version = OLDEST_DATA_VERSION;
  const id = await fleet.submit('order');
  await fleet.elapse(5000);
  const { undo, result } = await fleet.getTask(id);
  t.same([undo, log], ['outstanding', ['charge']]);
  t.match(result?.error, containing('quorate upgrade finish'));

  state.version = version;
  await fleet.cluster.call('retryTask', { params: { id } });
  await fleet.elapse(5000);
  t.same([(await fleet.getTask(id)).state, log], ['succeeded', ['charge', 'ship']]);
});

for (const hasUndo of [true, false])
  for (const ending of ['timeout', 'backoff', 'success'])
    t.test(`old rules: a later parallel step stays (${ending}, undo: ${hasUndo})`, async (t) => {
      const { cluster, client, log, submit, work, stateAfter } = await startOldSaga(t);
      const options = { irreversible: true, ...(hasUndo && { undo: refuse }) };
      const ship = async () => {
        if (ending === 'backoff') throw new Error('503');
        await cluster.sleep('10s');
        if (ending === 'timeout') refuse();
      };
      await submit(async (_, context) => {
        await Promise.all([
          context.step('ship', ship, { ...options, backoff: { delay: '1h' } }),
          context.step('price', () => cluster.sleep('1s')).then(() => work(context, 'charge')),
        ]);
        await work(context, 'insure').then(refuse);
      });

      await cluster.advance('1m');
      if (ending === 'backoff') await client.cancel('main');
      const outcome = [await stateAfter('1m'), log];
      if (ending === 'success')
        t.same(outcome, [
          ['failed', undefined],
          ['charge', 'insure', '-insure'],
        ]);
      else t.same(outcome, [['failed', 'outstanding'], ['charge']]);
    });

/** In each of these orders, the charge begins only after the shipping has failed. */
const LATE_CHARGES: Record<string, Order> = {
  'a slow parallel branch': (context, { cluster, work }, options) =>
    Promise.allSettled([
      context.step('ship', refuse, options),
      context.step('tax', () => cluster.sleep('10s')).then(() => work(context, 'charge')),
    ]),
  'a parallel branch after a replay': (context, { work }, options) =>
    Promise.allSettled([
      context.step('ship', refuse, options),
      context.sleep('wait', '1h').then(() => work(context, 'charge')),
    ]),
  'a catch block': (context, { work }, options) =>
    context.step('ship', refuse, options).catch(() => work(context, 'charge')),
};
for (const [place, order] of Object.entries(LATE_CHARGES))
  for (const hasUndo of [true, false])
    t.test(`a failed step prevents the refund of ${place} (undo: ${hasUndo})`, async (t) => {
      // Under the newer rules, the slow branch would come before the shipping.
      const story = await (place.includes('slow') ? startOldSaga(t) : startSaga(t));
      const { cluster, client, log, submit, undo, stateAfter } = story;
      let options: object = { ...WITHOUT_UNDO, ...(hasUndo && { undo: refuse }) };
      await submit((_, context) => order(context, story, options).then(refuse));

      await cluster.advance('5s');
      if (place.includes('replay')) await cluster.loseWorker();
      t.same([await stateAfter('2h'), log], [['failed', 'outstanding'], ['charge']]);

      options = { ...WITHOUT_UNDO, undo: undo('ship') };
      await client.retry('main');
      t.same(await stateAfter('1m'), ['failed', 'done']);
      t.same(log, ['charge', '-ship', '-charge']);
    });

t.test(
  'a failed step prevents no refund once another irreversible step has succeeded',
  async (t) => {
    const { log, submit, work, stateAfter } = await startSaga(t);
    await submit(async (_, context) => {
      await context
        .step('courier', refuse, WITHOUT_UNDO)
        .catch(() => ship(context, log, WITHOUT_UNDO));
      await work(context, 'insure').then(refuse);
    });

    t.same(await stateAfter('1m'), ['failed', undefined]);
    t.same(log, ['ship', 'insure', '-insure']);
  },
);

for (const hasUndo of [true, false])
  t.test(
    `a finished step that a deploy makes irreversible keeps its place (undo: ${hasUndo})`,
    async (t) => {
      const { cluster, log, effect, submit, work, undo, stateAfter } = await startSaga(t);
      let options = {};
      await submit(async (_, context) => {
        await context.step('print', effect('print'), options);
        await context.sleep('wait', '1h');
        await context.step('mail', refuse, IRREVERSIBLE).catch(() => work(context, 'charge'));
        refuse();
      });
      await cluster.advance('1m');

      options = { ...WITHOUT_UNDO, ...(hasUndo && { undo: undo('print') }) };
      await cluster.loseWorker();
      t.same(await stateAfter('2h'), ['failed', 'done']);
      t.same(log, ['print', 'charge', '-charge', ...(hasUndo ? ['-print'] : [])]);
    },
  );

t.test('old rules: a step whose success is not stored yet prevents no refund', async (t) => {
  // A body that awaits another step seems busy, so the clock would wait for it in real time.
  const { cluster, log, submit, work, stateAfter } = await startOldSaga(t, { handlerWait: 20 });
  await submit(async (_, context) => {
    const taxed = context.step('tax', () => cluster.sleep('1s'));
    await Promise.all([
      context.step('ship', () => taxed, WITHOUT_UNDO),
      taxed.then(() => work(context, 'charge')),
    ]);
    refuse();
  });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['charge', '-charge']);
});

t.test('a deploy that removes a failed irreversible step refunds nothing', async (t) => {
  const { log, submit, work, stateAfter } = await startSaga(t);
  let hasRun = false;
  await submit(async (_, context) => {
    await work(context, 'charge');
    if (hasRun) return;
    hasRun = true;
    await context.step('ship', refuse, IRREVERSIBLE);
  });

  t.same([await stateAfter('1h'), log], [['failed', 'outstanding'], ['charge']]);
});

t.test('an ordinary step that is under way does not prevent a later refund', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await context.step('ship', () => {}, WITHOUT_UNDO);
    await Promise.all([
      context.step('track', () => cluster.sleep('10s')),
      context.step('price', () => cluster.sleep('1s')).then(() => work(context, 'charge')),
    ]);
    refuse();
  });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['charge', '-charge']);
});

t.test('old rules: a step that never gets an outcome is undone before a later step', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startOldSaga(t);
  const options = { irreversible: true, undo: refuse, backoff: { delay: '1h' } };
  await submit(async (_, context) => {
    void context.step('ship', raise(new Error('503')), options).catch(() => {});
    await context.step('price', () => cluster.sleep('1s'));
    await work(context, 'charge');
    refuse();
  });

  t.same([await stateAfter('1m'), log], [['failed', 'outstanding'], ['charge']]);
});

t.test('a later irreversible step without an undo is refused beside a new undo', async (t) => {
  const { log, effect, submit, work, outcomeAfter } = await startSaga(t);
  await submit(async (_, context) => {
    await context.step('print', () => {}, WITHOUT_UNDO);
    await Promise.all([
      work(context, 'charge'),
      context.step('ship', effect('ship'), WITHOUT_UNDO),
    ]);
  });

  t.equal(await outcomeAfter('1m'), 'invalidStep');
  t.notOk(log.includes('ship'));
});
