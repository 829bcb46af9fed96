/**
 * Ordinary handlers that step engines are known to get wrong, judged only by their side effects and
 * results. test/simulation/steps/reference.slow.test.ts checks the same rule on generated programs.
 *
 * `story.effect('ship', 503)` is a step's body that fails once with that HTTP status, and then
 * succeeds. An outcome of null means that the task has succeeded without a value.
 */
import { randomBytes } from 'node:crypto';
import pLimit from 'p-limit';
import type { HandlerContext, Handlers } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

type Run = (input: never, context: HandlerContext) => unknown;

const START = 2e12;

/** A status of 500 or more is retried. Any other status fails its step for good. */
class HttpError extends Error {
  readonly status: number;
  readonly nonRetryable: boolean;

  constructor(status: number) {
    super(`status ${status}`);
    this.status = status;
    this.nonRetryable = status < 500;
  }
}

/** The handler `main`, and others for its children. */
async function start(t: Test, main: Run, others: Record<string, Run> = {}, { slots = 4 } = {}) {
  const cluster = await createTestCluster({ now: START, handlerWait: '20s' });
  t.teardown(() => cluster.close());
  const handlers = { main: { errors: [HttpError], run: main }, ...others } as unknown as Handlers;
  const startWorker = () => cluster.startWorker({ handlers, capacity: { slots } });
  await startWorker();
  const { client } = cluster;

  const effects: string[] = [];
  /** How often each effect was called, including the calls that threw. */
  const calls = new Map<string, number>();
  return {
    cluster,
    client,
    startWorker,
    effects,
    calls,
    seconds: () => Math.round((cluster.now() - START) / 1000),
    /** Makes a step's body, which first throws each of `statuses`, and then adds to `effects`. */
    effect:
      (name: string, ...statuses: number[]) =>
      (): string => {
        const earlier = calls.get(name) ?? 0;
        calls.set(name, earlier + 1);
        if (earlier < statuses.length) throw new HttpError(statuses[earlier] as number);
        effects.push(name);
        return name;
      },
    submit: (options = {}, input: unknown = null) =>
      client.submit('main', input, { id: 'task', maxAttempts: 3, ...options }),
    /** The task's value, the code of its error, or its state, after this much time. */
    async outcomeAfter(duration: string, id = 'task'): Promise<unknown> {
      await cluster.advance(duration);
      const { state, result } = await client.getTask(id);
      if (state === 'succeeded') return result?.value;
      if (state === 'failed') return result?.errors[0]?.code || state;
      return state;
    },
  };
}

type Story = Awaited<ReturnType<typeof start>>;

const range = (length: number): number[] => Array.from({ length }, (_, n) => n);
const toCode = ({ code }: { code: string }): string => code;
const COALESCE = { unique: { key: 'account', onConflict: 'coalesce' } };

// --- retries ---

t.test('one 503 does not refund an order, and a step in finally runs once, last', async (t) => {
  const story: Story = await start(t, async (_, { step }) => {
    try {
      await step('ship', story.effect('ship', 503));
    } catch {
      await step('refund', story.effect('refund'));
    } finally {
      await step('unlock', story.effect('unlock', 503, 503));
    }
  });

  await story.submit();
  t.equal(await story.outcomeAfter('10m'), null);
  t.same(story.effects, ['ship', 'unlock']);
});

t.test('a branch under p-limit is retried, whichever one fails', async (t) => {
  const story: Story = await start(t, async (failing: number, { step }) => {
    const limit = pLimit(2);
    const send = (n: number) =>
      step(`send ${n}`, story.effect(`${failing}.${n}`, ...(n === failing ? [503] : [])));
    const ends = await Promise.allSettled(range(3).map((n) => limit(send, n)));
    return ends.map(({ status }) => status);
  });

  for (const n of range(3)) {
    await story.submit({ id: `task${n}` }, n);
    t.same(await story.outcomeAfter('1m', `task${n}`), Array(3).fill('fulfilled'));
  }
  t.equal(story.effects.length, 9, 'three sends in each of three tasks');
});

t.test('monthly billing survives a 503 in every quarter', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep }) => {
    for (const month of range(12)) {
      await step(`bill ${month}`, story.effect(`${month}`, ...(month % 3 === 2 ? [503] : [])));
      await sleep(`month ${month}`, '30d');
    }
  });

  await story.submit();
  // Twelve months of 30 days, and one more hour.
  t.equal(await story.outcomeAfter('8641h'), null);
  t.same(story.effects, range(12).map(String));
});

t.test(
  "the task's attempts do not multiply those of a step, also if it wraps the error",
  async (t) => {
    const story: Story = await start(t, (_, { step }) =>
      step('ship', story.effect('ship', ...Array(20).fill(503))).catch((cause) => {
        throw new Error('not shipped', { cause });
      }),
    );

    await story.submit();
    t.equal(await story.outcomeAfter('1h'), 'failed');
    t.equal(story.calls.get('ship'), 3);
  },
);

t.test(
  'a step that always loses its worker ends the task, though an earlier one is replayed',
  async (t) => {
    const story: Story = await start(t, async (_, { step }) => {
      await step('fine', story.effect('fine'));
      await step('fatal', async () => {
        story.effect('fatal')();
        if (story.effects.length < 50) await story.cluster.loseWorker();
      });
    });

    await story.submit();
    await story.cluster.advance('1d');
    t.equal((await story.client.getTask('task')).state, 'failed');
    t.equal(story.calls.get('fine'), 1);
  },
);

t.test('durations may have fractions of a millisecond', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep, waitForSignal }) => {
    await sleep('nap', 10 / 3);
    await waitForSignal('none', { timeout: 0.25 }).catch(toCode);
    return step('ship', story.effect('ship', 503, 503), { backoff: { delay: 1000 / 3 } });
  });

  await story.submit();
  t.equal(await story.outcomeAfter('1m'), 'ship');
});

t.test('a slow step runs once, though its sibling fails', async (t) => {
  const story: Story = await start(t, (_, { step }) =>
    Promise.all([
      step('slow', () => story.cluster.sleep('1m').then(story.effect('slow'))),
      step('quick', story.effect('quick', 503)),
    ]),
  );

  await story.submit();
  t.same(await story.outcomeAfter('5m'), ['slow', 'quick']);
  t.same(story.effects, ['quick', 'slow']);
});

// --- what is stored ---

t.test('a branch on the class and status of an error holds after a sleep', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep }) => {
    const next = await step('charge', story.effect('charge', 402)).then(
      () => 'ship',
      (error) => (error instanceof HttpError && error.status === 402 ? 'reject' : 'ship'),
    );
    await step(next, story.effect(next));
    await sleep('nap', '1m');
    return next;
  });

  await story.submit();
  t.equal(await story.outcomeAfter('5m'), 'reject');
  t.same(story.effects, ['reject']);
});

t.test('retrying an allowFailure child does not change what its parent has seen', async (t) => {
  let childId = '';
  const story: Story = await start(
    t,
    async (_, { step, sleep, runChildren }) => {
      const [shipped] = await runChildren('parcel', [{ name: 'ship', allowFailure: true }]);
      const next = shipped ? 'invoice' : 'refund';
      await step(next, story.effect(next));
      await sleep('nap', '1h');
      return next;
    },
    {
      ship(_, { taskId }) {
        childId = taskId;
        return story.effect('ship', 400)();
      },
    },
  );

  await story.submit();
  await story.cluster.advance('1m');

  await story.client.retry(childId);
  t.equal(await story.outcomeAfter('2h'), 'refund');
  t.same(story.effects, ['refund', 'ship']);
});

t.test('a race keeps its winner, with checkpoints and large values', async (t) => {
  const story: Story = await start(t, async (bytes: number, { step, sleep, setCheckpoint }) => {
    const winner = await Promise.race([
      step('a', () => randomBytes(bytes))
        .then(() => setCheckpoint('cursor', 1))
        .then(() => 'a'),
      step('b', () => story.cluster.sleep('1s').then(() => 'b')),
    ]);
    await step(`pay ${winner}`, story.effect(winner));
    await sleep('nap', '1m');
    return winner;
  });

  for (const bytes of [1, 500_000]) {
    await story.submit({ id: `task${bytes}` }, bytes);
    t.equal(await story.outcomeAfter('2m', `task${bytes}`), 'a');
  }
  t.same(story.effects, ['a', 'a']);
});

t.test('an input that had to be in the future is still valid after the sleep', async (t) => {
  const story = await start(t, () => {});
  const validate = (value: unknown) =>
    Number(value) > story.cluster.now() ? { value } : { issues: [{ message: 'is in the past' }] };
  const remind = {
    input: { '~standard': { version: 1, vendor: 'test', validate } } as const,
    run: (at: unknown, { sleep }: HandlerContext) => sleep('until then', '2h').then(() => at),
  };

  await story.cluster.startWorker({ handlers: { remind } });
  await story.client.submit('remind', START + 3_600_000, { id: 'task' });
  t.equal(await story.outcomeAfter('3h'), START + 3_600_000);
});

t.test('an iterator fails the task, and does not become an empty object', async (t) => {
  const story: Story = await start(t, (_, { step }) =>
    step('prices', () => ({ byName: new Map([[story.effect('read')(), 1]]).keys() })).catch(
      () => 'caught',
    ),
  );

  await story.submit();
  t.equal(await story.outcomeAfter('1h'), 'invalidStep');
  t.same(story.effects, ['read']);
});

t.test('a deploy may reorder steps, but other children fail the task', async (t) => {
  let names = ['ann', 'bob'];
  const story: Story = await start(
    t,
    async (hasChildren: boolean, { step, sleep, runChildren }) => {
      const values: unknown[] = [];
      const children = names.map((input) => ({ name: 'pay', input }));
      if (hasChildren) await runChildren('pay', children).catch(toCode);
      else for (const name of names) values.push(await step(name, story.effect(name)));
      await sleep('nap', '1h');
      return values;
    },
    { pay: (name: string) => story.effect(`pay ${name}`)() },
  );

  await story.submit({ id: 'steps' }, false);
  await story.submit({ id: 'children' }, true);
  await story.cluster.advance('1m');

  names = ['bob', 'cy', 'ann'];
  t.same(await story.outcomeAfter('2h', 'steps'), names);
  t.equal(await story.outcomeAfter('1s', 'children'), 'stepMismatch');
  t.same(story.effects.sort(), ['ann', 'bob', 'cy', 'pay ann', 'pay bob']);
});

t.test('a fresh start gets nothing of a long history that its worker has kept', async (t) => {
  let version = 'old';
  const story: Story = await start(t, async (_, { step, sleep }) => {
    const [first] = await Promise.all(range(40).map((n) => step(`step ${n}`, () => version)));
    await sleep('nap', '1s');
    await step('ship', story.effect('ship', 400));
    return first;
  });

  await story.submit();
  t.equal(await story.outcomeAfter('1m'), 'failed');

  version = 'new';
  await story.client.retry('task', { fresh: true });
  t.equal(await story.outcomeAfter('1m'), 'new');
});

// --- errors of the engine ---

t.test('a name that is used twice sends no second reminder, despite a catch', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep }) => {
    for (const day of range(30)) {
      await sleep('a day', '1d').catch(toCode);
      await step(`remind ${day}`, story.effect('remind'));
    }
  });

  await story.submit();
  t.equal(await story.outcomeAfter('3d'), 'duplicateStep');
  t.same(story.effects, ['remind']);
});

slow.test('a loop with a catch does all 10,000 steps, and fails with one more', async (t) => {
  const story: Story = await start(t, async (count: number, { step }) => {
    for (const n of range(count)) await step(`row ${n}`, story.effect(`${count}`)).catch(toCode);
  });

  for (const count of [10_000, 10_001]) {
    await story.submit({ id: `task${count}` }, count);
    await story.client.waitFor(`task${count}`);
    t.equal(
      await story.outcomeAfter('1h', `task${count}`),
      count > 10_000 ? 'checkpointsTooLarge' : null,
    );
    t.equal(story.calls.get(`${count}`), 10_000);
  }
});

t.test('tasks that outgrow the state together all finish, and run no body twice', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep, taskId }) => {
    for (const n of range(4)) {
      await step(`part ${n}`, () => {
        story.effect(`${taskId} ${n}`)();
        return randomBytes(60_000);
      });
      await sleep(`nap ${n}`, '1s');
    }
    story.effect('done')();
  });

  await story.client.cluster.updateSettings({ maxStateBytes: 1 << 20 });
  for (const n of range(12)) await story.submit({ id: `task${n}`, delay: '1s' });
  await story.cluster.advance('10m');

  t.equal(story.calls.get('done'), 12);
  t.equal(story.effects.length, 12 * 5, 'four parts and one end for each task');
});

// --- waits ---

t.test('every wait ends on time, beside a step of an hour', async (t) => {
  const story: Story = await start(
    t,
    (stepTakes: string, { step, sleep, waitForSignal, runChildren }) =>
      Promise.all(
        [
          sleep('short', '2s'),
          sleep('long', '12s'),
          Promise.race([waitForSignal('go'), sleep('very long', '1d')]),
          runChildren('children', [{ name: 'child' }]),
          Promise.race([step('slow', () => story.cluster.sleep(stepTakes)), sleep('limit', '1m')]),
        ].map((wait, n) => wait.then(() => step(`time ${n}`, () => story.seconds() % 7200))),
      ),
    { child: () => story.cluster.sleep('5s') },
  );

  // Each round takes two hours (7,200 s). The task returns the second at which each wait ended.
  // The task's id is also the duration of its slow step, which races against a minute.
  for (const [id, lastRaceSecond] of Object.entries({ '1h': 60, '1s': 1 })) {
    await story.submit({ id, timeout: '2h' }, id);
    await story.cluster.advance('30s');
    await story.client.signal(id, 'go');
    t.same(await story.outcomeAfter('7170s', id), [2, 12, 30, 5, lastRaceSecond]);
  }
});

t.test('a stop signal in turn 3 ends a loop of 50', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep, waitForSignal }) => {
    let isStopped = false;
    void waitForSignal('stop').then(() => {
      isStopped = true;
    });
    let turns = 0;
    while (turns < 50 && !isStopped)
      await step(`turn ${++turns}`, () => story.cluster.sleep('10s'));
    await sleep('nap', '1s');
    return turns;
  });

  await story.submit();
  await story.cluster.advance('25s');
  await story.client.signal('task', 'stop');
  t.equal(await story.outcomeAfter('10m'), 3);
});

t.test('the backoff of a step holds no slot', async (t) => {
  const main: Run = (_, { step }) =>
    step('ship', story.effect('ship', 503), { backoff: { delay: '1h' } });
  const story: Story = await start(t, main, { other: () => story.effect('other')() }, { slots: 1 });

  await story.submit();
  await story.client.submit('other', null, { delay: '1s' });
  t.equal(await story.outcomeAfter('3h'), 'ship');
  t.same(story.effects, ['other', 'ship']);
});

// --- signals ---

t.test('a signal after its timeout is too late, also if no worker was there', async (t) => {
  const story: Story = await start(t, async (_, { sleep, waitForSignal }) => {
    const first = await waitForSignal('approve', { timeout: '1m' }).catch(toCode);
    await sleep('nap', '1m');
    return [first, await waitForSignal('approve')];
  });

  await story.submit();
  await story.cluster.advance('1s');

  await Promise.all([story.cluster.workers[0]?.close(), story.cluster.advance('2m')]);
  await story.client.signal('task', 'approve', 'late');
  await story.startWorker();
  t.same(await story.outcomeAfter('5m'), ['signalTimeout', 'late']);
});

t.test('a chat gets each message in order, and signals may come in any order', async (t) => {
  const story: Story = await start(t, async (_, { waitForSignal }) => {
    const messages = [await waitForSignal('open')];
    while (messages.at(-1) !== 'bye') messages.push(await waitForSignal('chat'));
    return messages;
  });

  await story.submit();
  for (const value of ['yes', 'yes', 'no', 'bye']) await story.client.signal('task', 'chat', value);
  await story.client.signal('task', 'open', 'hello');
  t.same(await story.outcomeAfter('1m'), ['hello', 'yes', 'yes', 'no', 'bye']);
});

t.test('an old approval does not approve a rerun', async (t) => {
  const story: Story = await start(t, async (_, { step, waitForSignal }) => {
    await waitForSignal('approve');
    return step('deploy', story.effect('deploy', 400));
  });

  await story.submit({ delay: '1s' });
  for (const _ of range(2)) await story.client.signal('task', 'approve');
  t.equal(await story.outcomeAfter('1m'), 'failed');

  await story.client.retry('task', { fresh: true });
  t.equal(await story.outcomeAfter('1h'), 'pending');

  await story.client.signal('task', 'approve');
  t.equal(await story.outcomeAfter('1m'), 'deploy');
});

t.test('the approval of one build does not approve the next', async (t) => {
  const story: Story = await start(t, (_, { waitForSignal }) => waitForSignal('approve'), {
    build: () => story.cluster.sleep('1m').then(story.effect('build', 400)),
  });

  const flow = story.client.workflow('release');
  flow.add('main', null, { id: 'deploy', dependsOn: [flow.add('build', null)] });
  await flow.submit();

  await story.client.signal('release:deploy', 'approve');
  await story.cluster.advance('5m');
  await story.client.retry('release');
  t.equal(await story.outcomeAfter('1h', 'release:deploy'), 'pending');
  t.same(story.effects, ['build']);
});

t.test('signals that nothing awaits do not fail the task', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep }) => {
    await sleep('nap', '1h');
    return step('ship', story.effect('ship'));
  });

  await story.submit();
  await Promise.allSettled(range(1100).map((n) => story.client.signal('task', `noise ${n}`)));
  t.equal(await story.outcomeAfter('2h'), 'ship');
});

// --- a task in progress ---

t.test('coalesce waits for a transfer that has begun, through a backoff and a loss', async (t) => {
  const story: Story = await start(t, async (_, { step, taskId }) => {
    await step('debit', story.effect(`debit ${taskId}`));
    story.effect(`outside ${taskId}`, 503)();
    await step('credit', story.effect(`credit ${taskId}`, 503));
  });

  story.cluster.loseWorkerAtEachStep('main');
  for (const id of ['a', 'b', 'c']) {
    await story.submit({ id, backoff: { delay: '1m' }, ...COALESCE });
    await story.cluster.advance('15s');
  }

  t.equal(await story.outcomeAfter('1h', 'c'), null);
  const transfers = new Set(story.effects.filter((name) => !name.startsWith('outside')));
  t.same([...transfers], ['debit a', 'credit a', 'debit c', 'credit c']);
});

t.test('newer input runs after a failure, and a failed task frees its key', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep, taskId }) => {
    await sleep('nap', '1m');
    return step('save', story.effect(taskId, 400));
  });

  for (const id of ['old', 'new']) {
    await story.submit({ id, ...COALESCE });
    await story.cluster.advance('1s');
  }
  t.equal(await story.outcomeAfter('5m', 'new'), 'failed');

  await story.submit({ unique: 'account' });
  await story.cluster.advance('5m');
  t.same([...story.calls.keys()], ['old', 'new', 'task']);
});

t.test("a workflow's retry does not drop a sleeping rollback", async (t) => {
  const story: Story = await start(t, () => story.effect('deploy', 400)(), {
    async rollBack(_, { step, sleep }) {
      await step('drain', story.effect('drain'));
      await sleep('nap', '10m');
      await step('restore', story.effect('restore'));
    },
  });

  const flow = story.client.workflow('release');
  const task = flow.add('main', null, { id: 'deploy' });
  flow.add('rollBack', null, { dependsOn: [{ task, on: 'failed' }] });
  await flow.submit();
  await story.cluster.advance('1m');

  await story.client.retry('release');
  await story.cluster.advance('1h');
  t.same(story.effects, ['drain', 'restore', 'deploy']);
});

t.test('maxParallel: 1 takes one host down at a time', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep }) => {
    await step('down', story.effect('down'));
    await sleep('reboot', '1m');
    await step('up', story.effect('up'));
  });

  await story.submit({ array: { from: 1, to: 10, maxParallel: 1 } });
  await story.cluster.advance('1h');
  t.same(story.effects, Array(10).fill(['down', 'up']).flat());
});

t.test('a cleanup waits until a cancelled grandchild has stopped', async (t) => {
  const story: Story = await start(
    t,
    (_, { runChildren }) => runChildren('a', [{ name: 'child' }]),
    {
      child: (_, { runChildren }) => runChildren('b', [{ name: 'write' }]),
      write: () => story.cluster.sleep('5s').then(story.effect('write')),
      clean: () => story.effect('clean')(),
    },
  );

  const flow = story.client.workflow('job');
  const task = flow.add('main', null, { id: 'work' });
  flow.add('clean', null, { dependsOn: [{ task, on: 'always' }] });
  await flow.submit();
  await story.cluster.advance('1s');

  await story.client.cancel('job:work');
  await story.cluster.advance('1m');
  t.same(story.effects, ['write', 'clean']);
});

t.test('a cancelled task undoes its work, unless the cancel is forced', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep, nonCancellable, taskId }) => {
    try {
      await sleep('delivery', '1d');
    } finally {
      await nonCancellable(() => step('refund', story.effect(taskId, 503)));
    }
  });

  for (const id of ['plain', 'forced']) {
    await story.submit({ id });
    await story.cluster.advance('1m');
    await story.client.cancel(id, { force: id === 'forced' });
    t.equal(await story.outcomeAfter('10m', id), 'cancelled');
  }
  t.same(story.effects, ['plain']);
});

t.test('begun work and its children go before a backlog', async (t) => {
  const main: Run = async (_, { sleep, runChildren }) => {
    for (const n of range(3)) await sleep(`nap ${n}`, '10s');
    await runChildren('last', [{ name: 'other' }]);
    return 'done';
  };
  const story: Story = await start(
    t,
    main,
    { other: () => story.cluster.sleep('1s') },
    { slots: 1 },
  );

  await story.submit({ queue: 'shared' });
  await Promise.all(range(100).map(() => story.client.submit('other', null, { queue: 'shared' })));
  t.equal(await story.outcomeAfter('40s'), 'done');
});

t.test('the log has each line once, through five waits', async (t) => {
  const story: Story = await start(t, async (_, { step, sleep, log }) => {
    for (const n of range(5)) {
      log(`${3 * n}`);
      await step(`step ${n}`, () => log(`${3 * n + 1}`));
      log(`${3 * n + 2}`);
      await sleep(`nap ${n}`, '1m');
    }
  });

  await story.submit();
  await story.cluster.advance('10m');

  let text = '';
  for await (const chunk of story.client.logs('task')) text += chunk.bytes;
  t.equal(text, `${range(15).join('\n')}\n`);
});

// --- retry by hand ---

t.test('after a refund, a plain retry is refused, and a fresh one charges again', async (t) => {
  const keys = new Set<string>();
  const charge: Run = (who: string, { step }) =>
    step('charge', ({ idempotencyKey }) => {
      if (!keys.has(idempotencyKey)) story.effects.push(who);
      keys.add(idempotencyKey);
    });
  const main: Run = async (who, context) => {
    await charge(who, context);
    await context.runChildren('fee', [{ name: 'charge', input: 'fee' }]);
    return context.step('ship', story.effect('ship', 400)).catch(async (error) => {
      await context.step('refund', story.effect('refund'));
      throw error;
    });
  };
  const story: Story = await start(t, main, { charge });

  await story.submit({}, 'price');
  t.equal(await story.outcomeAfter('1m'), 'failed');

  await t.rejects(story.client.retry('task'), { code: 'retryRejected', message: /fresh/ });
  await story.client.retry('task', { fresh: true });
  t.equal(await story.outcomeAfter('1m'), 'ship');
  t.same(story.effects, ['price', 'fee', 'refund', 'price', 'fee', 'ship']);
});

t.test("a plain retry reopens a child's failed step, under the same key", async (t) => {
  const keys = new Set<string>();
  const story: Story = await start(t, (_, { runChildren }) => runChildren('a', [{ name: 'pay' }]), {
    async pay(_, { step }) {
      await step('reserve', story.effect('reserve'));
      return step('pay', ({ idempotencyKey }) => {
        keys.add(idempotencyKey);
        return story.effect('pay', 400)();
      });
    },
  });

  await story.submit();
  t.equal(await story.outcomeAfter('1m'), 'childFailed');

  await story.client.retry('task');
  t.same(await story.outcomeAfter('1m'), ['pay']);
  t.same(story.effects, ['reserve', 'pay']);
  t.equal(keys.size, 1);
});
