/** An irreversible step runs alone (docs/guides/sagas.md#irreversible-steps). */
import pLimit from 'p-limit';
import {
  type HandlerContext,
  type StepContext,
  type StepOptions,
  withMiddleware,
} from '../../../../src/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { raise } from '../../../support/sdk/step-cluster.ts';
import { refuse, startOldSaga, startSaga } from './saga-cluster.ts';

const IN_AN_HOUR = { backoff: { delay: '1h', jitter: 0 } };
const failOnce = ({ attempt }: StepContext) => attempt > 1 || raise(new Error('503'))();

async function start(t: Test, options?: Parameters<typeof startSaga>[1]) {
  const story = await startSaga(t, options);
  const { cluster, log, undo } = story;

  /** A step with an `undo`, which logs each try, and then runs `body`. */
  const call = (
    { step }: HandlerContext,
    name: string,
    body: (context: StepContext) => unknown = () => {},
    options: StepOptions = {},
  ) => step(name, (context) => log.push(name) && body(context), { undo: undo(name), ...options });
  const solo: typeof call = (context, name, body, options) =>
    call(context, name, body, { irreversible: true, ...options });
  const takes = (duration: string) => () => cluster.sleep(duration);
  return { ...story, call, solo, takes };
}

t.test('it waits for the steps that other steps lead to, which then stay', async (t) => {
  const { log, submit, call, solo, takes, stateAfter } = await start(t);
  await submit(async (_, context) => {
    const taxed = context.step('tax', takes('10s'));
    await Promise.all([solo(context, 'ship'), taxed.then(() => call(context, 'charge'))]);
    refuse();
  });

  t.same(await stateAfter('1m'), ['failed', undefined]);
  t.same(log, ['charge', 'ship']);
});

for (const middleware of ['quick', 'slow', 'swallowing'])
  t.test(`it does not start after a declined card (middleware: ${middleware})`, async (t) => {
    const { cluster, client, log, call, solo, stateAfter } = await start(t);
    const main = (_: unknown, context: HandlerContext) =>
      Promise.all([solo(context, 'ship'), call(context, 'charge', refuse)]);
    const chain = withMiddleware(async (_input, _context, next) => {
      try {
        await next();
      } catch (error) {
        if (middleware !== 'quick') await cluster.sleep('1s');
        if (middleware !== 'swallowing') throw error;
      }
    });
    await cluster.startWorker({ handlers: chain.defineHandlers({ main }) });
    await client.submit('main', null, { id: 'main' });

    const isSwallowed = middleware === 'swallowing';
    t.same(await stateAfter('1m'), isSwallowed ? ['succeeded', undefined] : ['failed', 'done']);
    t.same(log, isSwallowed ? ['charge'] : ['charge', '-charge']);
  });

type Story = Awaited<ReturnType<typeof start>>;
type Program = (context: HandlerContext, story: Story) => Promise<unknown>;

async function readLog({ client }: Story): Promise<string> {
  const chunks = await Array.fromAsync(client.logs('main'));
  return Buffer.concat(chunks.map(({ bytes }) => bytes)).toString();
}

const notify: Program = (context, { takes }) => context.step('notify', takes('2s'));
const CATCHES: Record<string, [Program, ending: string]> = {
  returns: [async () => {}, 'succeeded'],
  'runs a step, and returns': [notify, 'succeeded'],
  'runs a step, and throws': [(context, story) => notify(context, story).then(refuse), 'failed'],
  'awaits a report, and throws': [(_, { cluster }) => cluster.sleep(200).then(refuse), 'failed'],
};
for (const [what, [react, ending]] of Object.entries(CATCHES))
  t.test(`it does not start after a declined card whose catch ${what}`, async (t) => {
    const story = await start(t);
    const { log, submit, call, solo, stateAfter } = story;
    await submit((_, context) =>
      Promise.all([
        solo(context, 'ship'),
        context.step('pack', () => {}).then(() => solo(context, 'gift')),
        call(context, 'charge', refuse),
      ]).catch(() => react(context, story)),
    );

    t.equal((await stateAfter('1m'))[0], ending);
    t.same(log, ending === 'failed' ? ['charge', '-charge'] : ['charge']);
  });

for (const waiting of ['ship', 'mail'])
  t.test(`a deadlock says that ${waiting} waits`, async (t) => {
    const story = await start(t, { handlerWait: 20 });
    const { cluster, client, submit, call, solo, stateAfter } = story;
    const lock = Promise.withResolvers<void>();
    const takeLock = (name: string) => () => name !== waiting && lock.promise;
    await submit(async (_, context) => {
      await Promise.all([
        solo(context, 'ship', takeLock('ship')),
        (waiting === 'mail' ? context.sleep('pause', '1s') : Promise.resolve()).then(() =>
          call(context, 'mail', takeLock('mail')),
        ),
      ]);
      await context.step('archive', story.takes('10m'));
    });
    const listAlertsAfter = async (duration: string) => {
      await cluster.advance(duration);
      return (await client.cluster.getAlerts()).filter(({ code }) => code === 'taskStuck');
    };

    t.same(await listAlertsAfter('1m'), []);
    const text = containing(`step '${waiting}' waits for step`);
    t.match(await listAlertsAfter('5m'), [{ subject: 'main', text }]);
    t.match(await readLog(story), new RegExp(`^step '${waiting}' waits for step .*\n$`));

    lock.resolve();
    t.same(await listAlertsAfter('1m'), []);
    t.same(await stateAfter('10m'), ['succeeded', undefined]);
  });

for (const isCancelled of [false, true])
  t.test(`it waits through a suspension (cancelled: ${isCancelled})`, async (t) => {
    const { cluster, client, log, submit, call, solo, stateAfter } = await start(t);
    await submit((_, context) =>
      Promise.allSettled([solo(context, 'ship'), call(context, 'charge', failOnce, IN_AN_HOUR)]),
    );
    await cluster.advance('10m');
    if (isCancelled) await client.cancel('main');

    t.same(await stateAfter('2h'), isCancelled ? ['cancelled', 'done'] : ['succeeded', undefined]);
    t.same(log, isCancelled ? ['charge', '-charge'] : ['charge', 'charge', 'ship']);
  });

t.test('later steps and children wait for it, even through its backoff', async (t) => {
  const { log, submit, call, solo, stateAfter } = await start(t);
  await submit(async (role, context) => {
    if (role === 'child') return log.push('child');
    const later = context.sleep('pause', '1m');
    return Promise.all([
      solo(context, 'ship', failOnce, IN_AN_HOUR),
      later.then(() => call(context, 'mail')),
      later.then(() => context.runChildren('track', [{ name: 'main', input: 'child' }])),
    ]);
  });

  t.same(await stateAfter('2h'), ['succeeded', undefined]);
  t.same(
    [log.slice(0, 2), log.slice(2).sort()],
    [
      ['ship', 'ship'],
      ['child', 'mail'],
    ],
  );
});

t.test('it keeps its turn after a lost worker', async (t) => {
  const { cluster, log, submit, call, solo, takes, stateAfter } = await start(t);
  await submit((_, context) =>
    Promise.all([
      solo(context, 'ship', takes('10s')),
      context.sleep('pause', '1s').then(() => call(context, 'mail')),
    ]),
  );
  await cluster.advance('5s');
  await cluster.loseWorker();

  t.same(await stateAfter('1m'), ['succeeded', undefined]);
  t.same(log, ['ship', 'ship', 'mail']);
});

/** Ships, and after ten minutes sends an alarm, beside two steps that must wait for the shipment. */
const shipWithAlarm =
  ({ call, solo, log }: Story, ship: (context: StepContext) => unknown, alarm = () => {}) =>
  async (_: unknown, context: HandlerContext) => {
    const shipped = solo(context, 'ship', ship, IN_AN_HOUR);
    await Promise.race([shipped, context.sleep('late', '10m')]);
    await Promise.all([
      shipped,
      context.step('alarm', () => log.push('alarm') && alarm()),
      call(context, 'voucher'),
      solo(context, 'gift'),
    ]);
  };

for (const waitsIn of ['body', 'backoff'])
  t.test(`an alarm without an undo does not wait for it (in its ${waitsIn})`, async (t) => {
    const story = await start(t);
    const { log, submit, takes, stateAfter } = story;
    await submit(shipWithAlarm(story, waitsIn === 'body' ? takes('1h') : failOnce));

    await stateAfter('11m');
    t.same(log.splice(0), ['ship', 'alarm']);
    t.same(await stateAfter('1h'), ['succeeded', undefined]);
    t.same(log, [...(waitsIn === 'body' ? [] : ['ship']), 'voucher', 'gift']);
  });

for (const loss of ['never', 'before the cancel', 'after the cancel'])
  t.test(`a cancel rejects the held steps after an alarm (worker lost: ${loss})`, async (t) => {
    const story = await start(t);
    const { cluster, client, log, submit, takes, stateAfter } = story;
    await submit(shipWithAlarm(story, takes('1h')));
    await cluster.advance('20m');

    if (loss === 'before the cancel') await cluster.loseWorker();
    await client.cancel('main');
    await cluster.advance('1m');
    if (loss === 'after the cancel') await cluster.loseWorker();

    t.same(await stateAfter('2h'), ['cancelled', undefined]);
    t.same(log, ['ship', 'alarm', ...(loss === 'never' ? [] : ['ship'])]);
  });

for (const late of ['alarm', 'voucher'])
  t.test(`a cancel rejects a held step although the replay is late for the ${late}`, async (t) => {
    const { cluster, client, log, submit, call, solo, takes, stateAfter } = await start(t, {
      handlerWait: 20,
    });
    const limit = pLimit(1);
    const send = (name: string, run: () => Promise<unknown>) =>
      name === late ? limit(run) : run();
    await submit((_, context) =>
      Promise.all([
        solo(context, 'ship', takes('20s')),
        context
          .sleep('late', '1s')
          .then(() =>
            Promise.all([
              send('alarm', () => context.step('alarm', () => log.push('alarm'))),
              send('voucher', () => call(context, 'voucher')),
            ]),
          ),
      ]),
    );
    await cluster.advance('5s');
    void limit(() => cluster.sleep('10s'));
    await cluster.loseWorker();
    await client.cancel('main');

    t.same(await stateAfter('2m'), ['cancelled', undefined]);
    t.same(log, ['ship', 'alarm', 'ship']);
  });

t.test('a cancel rejects a held step that is just getting its turn', async (t) => {
  const story = await start(t);
  const { client, log, submit, takes, stateAfter } = story;
  const main = shipWithAlarm(story, takes('1h'));
  await submit((input, context) => {
    const step = (name: string, ...rest: [never, never]) =>
      context.step(name, ...rest).finally(() => name === 'ship' && void client.cancel('main'));
    return main(input, { step, sleep: context.sleep } as HandlerContext);
  });

  t.equal((await stateAfter('2h'))[0], 'cancelled');
  t.notOk(log.includes('voucher'));
});

t.test('under the old rules, a lost step beside it runs again after a cancel', async (t) => {
  const { cluster, client, log, submit, undo, stateAfter } = await startOldSaga(t);
  await submit((_, { step }) =>
    Promise.all([
      step('ship', () => cluster.sleep('1m'), { irreversible: true, undo: undo('ship') }),
      step('mail', () => log.push('mail') && cluster.sleep('1h'), { undo: undo('mail') }),
    ]),
  );
  await cluster.advance('5m');
  await cluster.loseWorker();
  await client.cancel('main');

  t.same([(await stateAfter('2h'))[0], log], ['cancelled', ['mail', 'mail']]);
});

t.test('a held step that has begun, and was lost, runs again after a cancel', async (t) => {
  const { cluster, client, log, submit, call, solo, takes, stateAfter } = await start(t);
  await submit((_, context) =>
    Promise.all([
      solo(context, 'ship', takes('1m')),
      context.sleep('pause', '1s').then(() => call(context, 'mail', takes('1h'))),
    ]),
  );
  await cluster.advance('5m');
  await cluster.loseWorker();
  await client.cancel('main');

  t.equal((await stateAfter('2h'))[0], 'cancelled');
  t.same(log, ['ship', 'mail', 'mail', '-mail']);
});

t.test('a lost step runs again after a cancel, although a deploy has added its undo', async (t) => {
  const { cluster, client, log, submit, solo, undo, takes, stateAfter } = await start(t);
  let options: StepOptions = {};
  await submit(async (_, context) => {
    await solo(context, 'ship');
    await context.step('mail', () => log.push('mail') && takes('1h')(), options);
  });
  await cluster.advance('5m');

  options = { undo: undo('mail') };
  await cluster.loseWorker();
  await client.cancel('main');
  t.equal((await stateAfter('2h'))[0], 'cancelled');
  t.same(log, ['ship', 'mail', 'mail', '-mail']);
});

for (const hasLeft of [false, true])
  t.test(`a failed alarm undoes the task, the shipment first (has left: ${hasLeft})`, async (t) => {
    const { log, broken, submit, call, solo, stateAfter } = await start(t);
    if (hasLeft) broken.add('ship');
    await submit(async (_, context) => {
      await call(context, 'charge');
      await Promise.all([
        solo(context, 'ship', failOnce, IN_AN_HOUR),
        context.sleep('late', '10m').then(() => context.step('alarm', refuse)),
      ]);
    });

    t.same(await stateAfter('11m'), ['failed', hasLeft ? 'outstanding' : 'done']);
    t.same(log, ['charge', 'ship', ...(hasLeft ? [] : ['-ship', '-charge'])]);
  });

t.test('an alarm waits for the refund of a first card', async (t) => {
  const { cluster, log, submit, solo, effect, stateAfter } = await start(t);
  const undo = () => cluster.sleep('3s').then(effect('-visa'));
  await submit((_, context) =>
    Promise.all([
      solo(context, 'visa', refuse, { undo }).catch(() => solo(context, 'amex')),
      context.sleep('late', '2500ms').then(() => context.step('alarm', effect('alarm'))),
    ]),
  );

  t.same(await stateAfter('1m'), ['succeeded', undefined]);
  t.same(log, ['visa', '-visa', 'alarm', 'amex']);
});

t.test('a slow alarm during its backoff is not reported as a deadlock', async (t) => {
  const story = await start(t);
  await story.submit(shipWithAlarm(story, failOnce, story.takes('5m')));

  t.same(await story.stateAfter('2h'), ['succeeded', undefined]);
  t.equal(await readLog(story), '');
});

t.test('it does not hold up the undos if it has never ended', async (t) => {
  const { log, submit, call, solo, stateAfter } = await start(t);
  await submit((_, context) =>
    Promise.all([
      solo(context, 'ship', failOnce, IN_AN_HOUR),
      context.sleep('pause', '1s').then(() => call(context, 'mail')),
      context.sleep('patience', '1m').then(refuse),
    ]),
  );

  t.same(await stateAfter('5m'), ['failed', 'done']);
  t.same(log, ['ship', 'mail', '-ship', '-mail']);
});

for (const ending of ['declined', 'cancelled'])
  t.test(`it waits for a step that a busy limiter hides from a replay (${ending})`, async (t) => {
    const { cluster, client, log, submit, call, solo, stateAfter } = await start(t, {
      handlerWait: 20,
    });
    const limit = pLimit(1);
    const charge = (context: StepContext) => failOnce(context) && refuse();
    await submit((_, context) =>
      Promise.all([
        solo(context, 'ship'),
        limit(async () => {
          await context.step('tax', () => {});
          await call(context, 'charge', charge, IN_AN_HOUR);
        }),
      ]),
    );
    await cluster.advance('3590s');
    void limit(() => cluster.sleep('30s'));
    if (ending === 'cancelled') await client.cancel('main');

    t.same(await stateAfter('5m'), [ending === 'cancelled' ? ending : 'failed', 'done']);
    t.notOk(log.includes('ship'));
  });

for (const hasUndo of [false, true])
  t.test(`it does not wait for ever for a removed step (undo: ${hasUndo})`, async (t) => {
    const { cluster, log, submit, call, solo, outcomeAfter } = await start(t);
    let isDeployed = false;
    const options = { ...IN_AN_HOUR, ...(!hasUndo && { undo: undefined as never }) };
    await submit(async (_, context) => {
      await Promise.all([
        solo(context, 'ship'),
        isDeployed || call(context, 'old', failOnce, options),
      ]);
      return 'shipped';
    });
    await cluster.advance('1m');

    isDeployed = true;
    t.equal(await outcomeAfter('2h'), hasUndo ? 'stepMismatch' : 'shipped');
    t.equal(log.includes('ship'), !hasUndo);
  });

/** Programs that must succeed, each with its effects. */
const ORDINARY: Record<string, [Program, string]> = {
  'a sleep and a signal beside it': [
    (context, { solo }) =>
      Promise.race([
        solo(context, 'ship'),
        context.sleep('late', '1d'),
        context.waitForSignal('no'),
      ]),
    'ship',
  ],
  'a race that a step wins': [
    (context, { call, solo }) => Promise.race([solo(context, 'ship'), call(context, 'mail')]),
    'mail ship',
  ],
  'a caught failure beside it': [
    (context, { call, solo }) =>
      Promise.all([solo(context, 'ship'), call(context, 'mail', refuse).catch(() => {})]),
    'mail ship',
  ],
  'a mail that needs a retry': [
    (context, { call, solo }) =>
      Promise.all([
        call(context, 'mail', failOnce),
        call(context, 'pack').then(() => solo(context, 'ship')),
      ]),
    'mail pack mail ship',
  ],
  'three of them behind a limiter': [
    (context, { solo }) => pLimit(2).map(['a', 'b', 'c'], (name) => solo(context, name)),
    'a b c',
  ],
  'a loop with a checkpoint': [
    async (context, { solo }) => {
      for (let next = context.getCheckpoint<number>('next') ?? 0; next < 2; next++) {
        await solo(context, `pay${next}`);
        await context.setCheckpoint('next', next + 1);
        await context.sleep(`month ${next}`, '1m');
      }
    },
    'pay0 pay1',
  ],
  'a second card in a catch': [
    (context, { solo }) => solo(context, 'visa', refuse).catch(() => solo(context, 'amex')),
    'visa -visa amex',
  ],
  'Promise.any of two cards': [
    (context, { solo }) => Promise.any([solo(context, 'visa', refuse), solo(context, 'amex')]),
    'visa -visa amex',
  ],
  'no undo of its own, before the first undo of a parallel branch': [
    (context, { call, effect }) =>
      Promise.all([
        context.step('ship', effect('ship'), { irreversible: true }),
        context.step('tax', () => {}).then(() => call(context, 'charge', failOnce, IN_AN_HOUR)),
      ]),
    'charge charge ship',
  ],
};
for (const [what, [program, effects]] of Object.entries(ORDINARY))
  t.test(`a handler succeeds with ${what}`, async (t) => {
    const story = await start(t);
    await story.submit(async (_, context) => {
      await program(context, story);
      await context.sleep('replay', '1m');
    });

    t.same(await story.stateAfter('2h'), ['succeeded', undefined]);
    t.equal(story.log.join(' '), effects);
  });

t.test('it runs without an await, even after an earlier failure', async (t) => {
  const { log, submit, call, solo, stateAfter } = await start(t);
  await submit(async (_, context) => {
    await call(context, 'mail', refuse).catch(() => {});
    void solo(context, 'ship');
  });

  t.same(await stateAfter('1m'), ['succeeded', undefined]);
  t.same(log, ['mail', 'ship']);
});

for (const other of ['mail', 'gift'])
  t.test(`it is not repeated after a rename, although it was called beside ${other}`, async (t) => {
    const { cluster, log, submit, call, solo, outcomeAfter } = await start(t);
    let name = 'ship';
    await submit(async (_, context) => {
      await Promise.all([solo(context, name), (other === 'mail' ? call : solo)(context, other)]);
      await context.sleep('replay', '1h');
    });
    await cluster.advance('1m');

    name = 'send';
    t.same([await outcomeAfter('61m'), log.includes('send')], ['pending', false]);
  });

t.test('a first card is refunded only once if the second card fails too', async (t) => {
  const { log, submit, call, solo, stateAfter } = await start(t);
  await submit(async (_, context) => {
    await call(context, 'hold');
    await solo(context, 'visa', refuse).catch(() => solo(context, 'amex', refuse));
  });

  t.same(await stateAfter('1m'), ['failed', 'done']);
  t.same(log, ['hold', 'visa', '-visa', 'amex', '-amex', '-hold']);
});

for (const action of ['retry', 'cancel'] as const)
  t.test(`a failed refund keeps the second card from being charged (${action})`, async (t) => {
    const { client, log, broken, submit, solo, stateAfter, getError } = await start(t);
    broken.add('visa');
    await submit((_, context) => solo(context, 'visa', refuse).catch(() => solo(context, 'amex')));

    t.same([await stateAfter('2h'), log], [['failed', 'outstanding'], ['visa']]);
    t.match(await getError(), /step 'amex' was not begun.*'visa'/);

    broken.clear();
    await client[action]('main');
    const isRetry = action === 'retry';
    t.same(await stateAfter('1m'), isRetry ? ['succeeded', undefined] : ['cancelled', 'done']);
    t.same(log, ['visa', '-visa', ...(isRetry ? ['amex'] : [])]);
  });

t.test('a cancel during the backoff of that refund still leads to the refund', async (t) => {
  const { cluster, client, log, submit, solo, stateAfter } = await start(t);
  let isDown = true;
  const undo = () => (isDown ? raise(new Error('503'))() : log.push('-visa'));
  await submit((_, context) =>
    solo(context, 'visa', refuse, { undo }).catch(() => solo(context, 'amex')),
  );
  await cluster.advance('10m');
  await client.cancel('main');
  await cluster.advance('1s');

  isDown = false;
  t.same(
    [await stateAfter('1h'), log],
    [
      ['cancelled', 'done'],
      ['visa', '-visa'],
    ],
  );
});

t.test('a second card may be inside a lock that the refund of the first card takes', async (t) => {
  const { log, submit, solo, stateAfter } = await start(t, { handlerWait: 20 });
  const lock = pLimit(1);
  const undo = () => lock(() => log.push('-visa'));
  await submit((_, context) =>
    lock(() => solo(context, 'visa', refuse, { undo }))
      .catch(() => lock(() => solo(context, 'amex')))
      .catch(() => lock(() => solo(context, 'invoice'))),
  );

  t.same(await stateAfter('1m'), ['succeeded', undefined]);
  t.same(log, ['visa', '-visa', 'amex']);
});

t.test('it is refused beside running children, and a retry continues the task', async (t) => {
  const { client, log, submit, call, solo, stateAfter, getError } = await start(t);
  let isRepaired = false;
  await submit(async (_, context) => {
    await call(context, 'charge');
    const packed = context.runChildren('pack', [{ name: 'echo' }]);
    if (isRepaired) await packed;
    await Promise.all([solo(context, 'ship'), packed]);
  });
  t.same([await stateAfter('1m'), log], [['failed', 'outstanding'], ['charge']]);
  t.match(await getError(), containing("the children 'pack' are still running"));

  isRepaired = true;
  await client.retry('main');
  t.same(
    [await stateAfter('1m'), log],
    [
      ['succeeded', undefined],
      ['charge', 'ship'],
    ],
  );
});

t.test('the refund of a first card does not hide that the second was renamed', async (t) => {
  const { cluster, log, submit, solo, outcomeAfter } = await start(t);
  let name = 'amex';
  await submit(async (_, context) => {
    await solo(context, 'visa', refuse).catch(() => solo(context, name));
    await context.sleep('replay', '1h');
  });
  await cluster.advance('1m');

  name = 'second card';
  t.same([await outcomeAfter('61m'), log], ['pending', ['visa', '-visa', 'amex']]);
});
