/** What could keep a saga from being undone, or hide that it was not. undo.test.ts has the basics. */
import pLimit from 'p-limit';
import { type HandlerContext, PostponeError } from '../../../../src/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { ONCE, raise, START } from '../../../support/sdk/step-cluster.ts';
import { refuse, startSaga } from './saga-cluster.ts';

const HOUR_MS = 3_600_000;
const unavailable = raise(new Error('503'));
const run = (input: unknown) => ({ type: 'handler', name: 'main', input }) as const;

t.test(
  'the undo of children gets those that have started and do not undo themselves',
  async (t) => {
    const { cluster, client, log, broken, submit, work, stateAfter } = await startSaga(t);
    broken.add('owing');
    const roles = ['succeeds', 'runs', 'fails', 'postpones', 'delayed', 'undone', 'owing'];
    await submit(async (role: string | null, context) => {
      if (role === null) {
        const children = roles.map((input) => ({
          name: 'main',
          input,
          delay: input === 'delayed' ? '1h' : 0,
        }));
        return context.runChildren('seats', children, {
          undo: (started) => log.push(started.map(({ index, value }) => [roles[index], value])),
        });
      }

      if (role === 'runs') await cluster.sleep('10s').then(() => context.signal.throwIfAborted());
      if (role === 'fails') refuse();
      if (role === 'postpones') throw new PostponeError('1h');
      if (role === 'undone' || role === 'owing') await work(context, role).then(refuse);
      return 'booked';
    });

    await cluster.advance('5s');
    await client.cancel('main');
    t.same(await stateAfter('1m'), ['cancelled', 'outstanding'], 'a child owes its undoing');
    await client.cancel('main');
    t.same(await stateAfter('1m'), ['cancelled', 'done']);
    t.same(log.at(-1), [
      ['succeeds', 'booked'],
      ['runs', undefined],
      ['fails', undefined],
      ['postpones', undefined],
    ]);
  },
);

t.test('the undo of children gets a child whose worker was lost before any report', async (t) => {
  const { cluster, client, log, submit, stateAfter } = await startSaga(t);
  await submit(async (role: string | null, { runChildren }) => {
    if (role === 'seat') return Promise.all([cluster.loseWorker(), client.queues.pause('seats')]);
    const child = { name: 'main', input: 'seat', queue: 'seats' };
    return runChildren('seats', [child], { undo: (started) => log.push(started.length) });
  });

  await cluster.advance('1m');
  const [child] = await client.listTasks({ queue: 'seats' });
  const attempts = child?.attempts.map(({ outcome, startedAt }) => [outcome, startedAt]);
  t.same(attempts, [['lost', null]]);

  await client.cancel('main');
  t.same([await stateAfter('1m'), log], [['cancelled', 'done'], [1]]);
});

for (const [guard, expected] of [
  ['first', { state: ['failed', 'outstanding'], log: ['charge'] }],
  ['second', { state: ['cancelled', 'done'], log: ['charge', '-charge'] }],
] as const)
  t.test(`a cancelled saga does not succeed by returning before its ${guard} call`, async (t) => {
    const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
    let returnsBefore = '';
    await submit(async (_, context) => {
      if (returnsBefore === 'first') return;
      await work(context, 'charge');
      if (returnsBefore === 'second') return;
      await context.waitForSignal('packed');
    });

    await cluster.advance('1m');
    returnsBefore = guard;
    await client.cancel('main');
    t.same({ state: await stateAfter('5m'), log }, expected);
  });

t.test('a cancelled saga succeeds if its replay returns after all its stored calls', async (t) => {
  const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
  await submit(
    async (_, context) => {
      await work(context, 'charge');
      if (context.attempt === 1) throw new TypeError('a bug');
    },
    { backoff: { delay: '1h' } },
  );

  await cluster.advance('1m');
  await client.cancel('main');
  t.same([await stateAfter('1m'), log], [['succeeded', undefined], ['charge']]);
});

/** A task with the key `seat` that misses its deadline, and whose undo or child's undo takes 30 s. */
async function startSlowUndoing(t: Test, role: 'holder' | 'parent' | 'closing', ttl = 0) {
  const saga = await startSaga(t);
  const { cluster, client, log } = saga;
  const unique = { key: 'seat', onConflict: 'ignore', ttl } as const;
  const main = async (
    role: string,
    { step, sleep, runChildren, waitForSignal }: HandlerContext,
  ) => {
    if (role === 'second') return log.push(role);
    const startChild = () => runChildren('parts', [{ name: 'main', input: 'holder' }]);
    if (role === 'parent') return startChild();
    if (role === 'closing') return Promise.all([startChild(), sleep('pause', '1s').then(refuse)]);

    await step('hold', () => {}, {
      undo: () => cluster.sleep('30s').then(() => log.push('-hold')),
    });
    await waitForSignal('confirmed');
    return waitForSignal('paid');
  };
  await saga.submit(main, { unique, deadline: START + 5000 }, role);
  await client.signal('main', 'confirmed', null, { requestId: 'event-1' });
  await cluster.advance('10s');
  return { ...saga, unique };
}

t.test('a task that is being undone refuses a new signal, but not a repeat', async (t) => {
  const { client, stateAfter } = await startSlowUndoing(t, 'holder');
  await t.rejects(client.signal('main', 'paid', null), {
    code: 'taskFinished',
    message: containing('failed'),
  });
  await t.resolves(client.signal('main', 'confirmed', null, { requestId: 'event-1' }));
  t.same(await stateAfter('1m'), ['failed', 'done']);
});

for (const role of ['holder', 'parent', 'closing'] as const)
  t.test(
    `a submit with ignore waits for the key of a task that is undoing (${role})`,
    async (t) => {
      const { client, log, unique, stateAfter } = await startSlowUndoing(t, role);
      t.equal((await client.submit('main', 'second', { id: 'second', unique })).id, 'second');
      t.equal((await client.submit('main', 'second', { id: 'third', unique })).id, 'second');

      t.same(await stateAfter('1m', 'second'), ['succeeded', undefined]);
      t.same(log, ['-hold', 'second']);
    },
  );

t.test('a member with ignore waits for that key too', async (t) => {
  const { client, log, unique, stateAfter } = await startSlowUndoing(t, 'holder');
  await client.workflows.submit({ id: 'flow', tasks: [{ id: 'a', run: run('second'), unique }] });

  t.same(await stateAfter('1m', 'flow:a'), ['succeeded', undefined]);
  t.same(log, ['-hold', 'second']);
});

t.test('a member that is older than the holder of that key shares its failure', async (t) => {
  const { cluster, client, log, deploy, stateAfter } = await startSaga(t);
  const unique = { key: 'seat', onConflict: 'ignore' } as const;
  await deploy((role, { step }) =>
    role === 'holder' ? step('hold', refuse, { undo: () => cluster.sleep('30s') }) : log.push(role),
  );
  const tasks = [
    { id: 'first', run: run('first'), delay: '10s' },
    { id: 'second', run: run('second'), dependsOn: ['first'], unique },
  ];
  await client.workflows.submit({ id: 'flow', tasks });
  await client.submit('main', 'holder', { unique });

  t.same([await stateAfter('1m', 'flow:second'), log], [['failed', undefined], ['first']]);
});

t.test('a submit with ignore joins an overdue task that has nothing to undo', async (t) => {
  const { cluster, client, log, submit, stateAfter } = await startSaga(t);
  const unique = { key: 'mail', onConflict: 'ignore' } as const;
  const send = () => cluster.sleep('20s').then(() => log.push('send'));
  await submit((_, { step }) => step('send', send), { unique, deadline: START + 5000 });

  await cluster.advance('10s');
  t.equal((await client.submit('main', null, { unique })).id, 'main');
  t.same([await stateAfter('1m'), log], [['failed', undefined], ['send']]);
});

t.test('a submit with ignore joins a task that would keep its key for a ttl', async (t) => {
  const { cluster, client, unique } = await startSlowUndoing(t, 'holder', HOUR_MS);
  t.equal((await client.submit('main', 'second', { unique })).id, 'main');
  await cluster.advance('1m');
});

t.test('an undo outlasts an outage, whatever the options of its task are', async (t) => {
  const { cluster, log, submit, work, stateAfter } = await startSaga(t);
  const call = () => cluster.now() < START + 50 * 60_000 && unavailable();
  await submit(async (_, context) => {
    await work(context, 'charge');
    await context.step('ship', call, { undo: call, ...ONCE });
  }, ONCE);

  t.same(await stateAfter('1h'), ['failed', 'done']);
  t.same(log, ['charge', '-charge']);
});

t.test('an undo with a bug gets 20 tries within an hour, and then raises an alert', async (t) => {
  const { cluster, client, log, submit, stateAfter } = await startSaga(t);
  const listAlerted = async () => {
    const alerts = await client.cluster.getAlerts();
    return alerts.flatMap(({ code, subject, level }) =>
      code === 'undoOutstanding' ? [[subject, level]] : [],
    );
  };
  let isRepaired = false;
  const undo = () => isRepaired || (log.push('try') && unavailable());
  await submit((_, { step }) => step('ship', refuse, { undo }), {
    queue: 'orders',
    maxAttempts: 100,
    backoff: { delay: '1d' },
  });

  t.same([await stateAfter('50m'), await listAlerted()], [['pending', 'running'], []]);
  t.same([await stateAfter('10m'), log.length], [['failed', 'outstanding'], 20]);
  await client.submit('main', null, { id: 'other', queue: 'orders' });
  await cluster.advance('3d');
  t.same(await listAlerted(), [['orders', 'bad']]);

  isRepaired = true;
  await client.retry('main');
  t.same([await stateAfter('1m'), await listAlerted()], [['failed', 'done'], [['orders', 'bad']]]);
  await client.deleteTask('other');
  t.same(await listAlerted(), []);
});

const PATIENT = { maxAttempts: 10, backoff: { delay: '1m', jitter: 0 } };
const EAGER = { maxAttempts: 1000, backoff: { delay: 10, maxDelay: 10 } };

const SIBLINGS: Record<
  string,
  (context: HandlerContext, pause: (ms: number) => Promise<void>) => Promise<unknown>
> = {
  'is in a long backoff': ({ step }) => step('sibling', unavailable, PATIENT),
  polls: ({ step }) => step('sibling', raise(new PostponeError('10s'))),
  'postpones itself after the failure': ({ step }, pause) =>
    step('sibling', () => pause(5000).then(raise(new PostponeError('10s')))),
  'takes turns with another step': ({ step }, pause) =>
    Promise.all(
      [3001, 4003].map((ms) => step(`sibling ${ms}`, () => pause(ms).then(unavailable), EAGER)),
    ),
};

for (const [what, runSibling] of Object.entries(SIBLINGS))
  t.test(`the undoing does not wait for a parallel step that ${what}`, async (t) => {
    const { cluster, submit, work, stateAfter } = await startSaga(t);
    await submit(async (_, context) => {
      await work(context, 'charge');
      const failing = context.step('ship', () => cluster.sleep('1s').then(refuse));
      await Promise.all([failing, runSibling(context, (ms) => cluster.sleep(ms))]);
    });

    t.same(await stateAfter('10s'), ['failed', 'done']);
  });

for (const reason of ['is nonCancellable', 'has nothing to undo', 'can run again'] as const)
  t.test(`a parallel step keeps its retries if it or its task ${reason}`, async (t) => {
    const { cluster, log, submit, work } = await startSaga(t);
    await submit(async (_, context) => {
      if (reason !== 'has nothing to undo') await work(context, 'charge');
      const mail = () =>
        context.step(
          'mail',
          ({ attempt }) => (attempt < 3 ? unavailable() : log.push('mail')),
          PATIENT,
        );
      await Promise.all([
        reason === 'is nonCancellable' ? context.nonCancellable(mail) : mail(),
        reason === 'can run again'
          ? context.step('ship', () => {}).then(raise(new TypeError('a bug')))
          : context.step('ship', refuse),
      ]);
    });

    await cluster.advance('10m');
    t.same(log.filter((name) => name !== 'charge')[0], 'mail');
  });

t.test('the undoing waits only once for missing undos, even if it is suspended', async (t) => {
  const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
  let added = ['insure', 'wrap', 'label'];
  await submit(async (_, context) => {
    await work(context, 'hold');
    // The backoffs of seven tries take at most 127 s, and suspend the task twice.
    await context.step('charge', () => {}, {
      undo: (_, { attempt }) => attempt < 8 && unavailable(),
    });
    for (const name of added) await work(context, name);
    await context.waitForSignal('paid');
  });

  await cluster.advance('1m');
  added = [];
  await client.cancel('main');
  t.same(await stateAfter('190s'), ['failed', 'outstanding']);
  t.equal(log.at(-1), '-hold');
});

t.test(
  'a final error before a later undo blocks the refund only until the last attempt',
  async (t) => {
    const { client, log, submit, work, stateAfter } = await startSaga(t);
    await submit(
      async (failedReplays: number, context) => {
        await work(context, 'charge');
        if (context.attempt > 1 && context.attempt <= 1 + failedReplays) refuse();
        await work(context, 'insure').then(refuse);
      },
      {},
      2,
    );

    t.same(await stateAfter('10m'), ['failed', 'done']);
    t.same(log.splice(0), ['charge', 'insure', '-insure', '-charge'], 'the order is kept');

    await client.submit('main', 3, { id: 'broken' });
    t.same(await stateAfter('10m', 'broken'), ['failed', 'outstanding']);
    t.same(log, ['charge', 'insure', '-charge']);
  },
);

for (const kind of ['step', 'children'] as const)
  t.test(`a busy limiter does not change the order of undos (${kind})`, async (t) => {
    const { cluster, client, log, submit, work, undo, stateAfter } = await startSaga(t);
    const limit = pLimit(1);
    await submit(async (role: string | null, context) => {
      if (role === 'child') return log.push('ship');
      if (role === 'rival') return limit(() => cluster.sleep('5m'));

      const children = [{ name: 'main', input: 'child' }];
      const ship = async () => {
        if (kind === 'step') return limit(() => work(context, 'ship'));
        await limit(() => context.step('pack', () => {}));
        return context.runChildren('ship', children, { undo: undo('ship') });
      };
      await work(context, 'charge');
      return Promise.all([ship(), context.waitForSignal('invoice')]);
    });

    await cluster.advance('1s');
    await client.submit('main', 'rival');
    await cluster.advance('1s');
    await client.cancel('main');
    t.same(await stateAfter('10m'), ['failed', 'outstanding']);

    await client.retry('main');
    t.same(await stateAfter('1m'), ['cancelled', 'done']);
    t.same(log, ['charge', 'ship', '-ship', '-charge']);
  });

t.test('an outage between two steps does not change the order of their undos', async (t) => {
  const { cluster, client, log, submit, work, stateAfter } = await startSaga(t);
  let isDown = false;
  await submit(async (_, context) => {
    await work(context, 'address');
    if (isDown) unavailable();
    await work(context, 'dns');
    await context.sleep('trial', '1m');
  });

  await cluster.advance('1s');
  isDown = true;
  t.same(await stateAfter('10m'), ['failed', 'outstanding']);

  isDown = false;
  await client.retry('main');
  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['address', 'dns', '-dns', '-address']);
});

for (const dependent of ['task', 'workflow', 'ordered task'] as const)
  t.test(`a ${dependent} is undone after retention has removed its dependency`, async (t) => {
    const { cluster, client, log, broken, deploy, work, stateAfter } = await startSaga(t);
    broken.add('hold');
    await deploy((name, context) => (name ? work(context, name).then(refuse) : null));
    await client.queues.upsert('orders', { ordered: dependent === 'ordered task' });
    const place = { queue: 'orders', group: 'customer' };
    const id = dependent === 'workflow' ? 'flow:hold' : 'hold';

    await client.submit('main', null, { id: 'first', ...place });
    if (dependent === 'workflow')
      await client.workflows.submit({
        id: 'flow',
        dependsOn: ['first'],
        tasks: [{ id: 'hold', run: run('hold') }],
      });
    else await client.submit('main', 'hold', { id, dependsOn: ['first'], ...place });
    t.same(await stateAfter('30d', id), ['failed', 'outstanding']);
    await t.rejects(client.getTask('first'), { code: 'taskNotFound' });

    broken.clear();
    await client.retry(id);
    t.same(
      [await stateAfter('1m', id), log],
      [
        ['failed', 'done'],
        ['hold', '-hold'],
      ],
    );

    // The dependency's result has been kept for as long as the undoing was outstanding.
    await cluster.advance('1d');
    await t.rejects(client.rerun(id), { code: /dependencyNotFound|invalidRequest/ });

    await client.submit('main', null, { id: 'report', dependsOn: [{ id, on: 'finished' }] });
    await cluster.advance('1m');
    t.equal((await client.getTask('report')).state, 'succeeded', 'nothing waits for what is gone');
  });

t.test('retention keeps every workflow around an outstanding element of an array', async (t) => {
  const { client, broken, deploy, work, stateAfter } = await startSaga(t);
  broken.add('hold');
  await deploy((_, context) => work(context, 'hold').then(refuse));
  const tasks = [{ id: 'seats', run: run(null), array: { from: 0, to: 0 } }];
  await client.workflows.submit({ id: 'flow', tasks });
  t.same(await stateAfter('30d', 'flow:seats:0'), ['failed', 'outstanding']);

  broken.clear();
  await client.retry('flow:seats:0');
  t.same(await stateAfter('1m', 'flow:seats:0'), ['failed', 'done']);
});

for (const fresh of [false, true])
  t.test(`an allowed failure from before continueAsNew is retried (fresh: ${fresh})`, async (t) => {
    const { cluster, client, log, submit } = await startSaga(t);
    let isDown = true;
    const main = async (page: number | 'mail', { runChildren, continueAsNew }: HandlerContext) => {
      if (page === 'mail') return isDown ? refuse() : log.push('mail');
      if (page === 2) return isDown && refuse();
      if (page === 0)
        await runChildren('mails', [{ name: 'main', input: 'mail', allowFailure: true }]);
      return continueAsNew(page + 1);
    };
    await submit(main, {}, 0);
    await cluster.advance('1m');

    isDown = false;
    await client.retry('main', { fresh });
    await cluster.advance('1m');
    const { rejectedCount } = await client.retryTasks({ state: 'failed' });
    await cluster.advance('1m');
    t.same([log, rejectedCount], [['mail'], fresh ? 1 : 0], 'the mail is sent exactly once');
  });
