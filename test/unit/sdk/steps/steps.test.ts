/** Steps, waits and children (docs/guides/steps.md), through the SDK and the API, on `quorate-cluster/testing`. */
import { AsyncResource } from 'node:async_hooks';
import { randomBytes } from 'node:crypto';
import {
  type HandlerContext,
  type Handlers,
  NonRetryableError,
  withMiddleware,
} from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { slow } from '../../../support/slow.ts';

/** The time at which the virtual clock starts. */
const START = 2e12;

type Run = (input: never, context: HandlerContext) => unknown;

/** A cluster with one slot, so a task that waited on its node would block all others. */
async function start(t: Test, handlers: Record<string, Run>, slots = 1) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  await cluster.startWorker({
    handlers: { echo: (input: unknown) => input, ...handlers } as Handlers,
    capacity: { slots },
  });
  const { client } = cluster;

  /** Submits a task. Its handler is its id without the final digits, so `ask2` runs `ask`. */
  const submit = (id: string, input: unknown = null, options = {}) =>
    client.submit(id.replace(/\d+$/, ''), input, { id, ...options });

  /** The value, the code of the error, or why it is pending, after this much time. */
  const outcomeAfter = async (id: string, after: number | string = '1s'): Promise<unknown> => {
    await cluster.advance(after);
    const { state, result, pendingReason } = await client.getTask(id);
    if (state === 'succeeded') return result?.value;
    return pendingReason ?? result?.errors[0]?.code ?? state;
  };

  /** The id of the workflow that holds the task's latest children. Its first child is `ID:0`. */
  const childrenOf = async (id: string): Promise<string> =>
    (await client.listCheckpoints(id)).findLast(({ kind }) => kind === 'children')?.workflowId ??
    '';
  return { cluster, client, submit, outcomeAfter, childrenOf };
}

/** A step's body that notes its run. */
const note =
  <Value>(log: string[], name: string, value?: Value) =>
  (): Value | undefined => {
    log.push(name);
    return value;
  };

const refuse = (message = 'as ordered'): never => {
  throw Object.assign(new NonRetryableError(message), { code: 'refused' });
};

t.setTimeout(300_000);

t.test('explain quotes the name of a signal or sleep for the shell', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, {
    refund: (_, { waitForSignal, sleep }) =>
      Promise.all([waitForSignal('approve $5 refund'), sleep('--$(x)', '1d')]),
  });

  await submit('refund');
  t.equal(await outcomeAfter('refund'), 'suspended');

  t.strictSame([...(await client.explain('refund')).unblock].sort(), [
    "Send the signal: quorate signal refund 'approve $5 refund'",
    "Wait, or end the sleep: quorate wake refund -- '--$(x)'",
  ]);
});

t.test('a handler continues through children, a signal and a sleep, on one attempt', async (t) => {
  const log: string[] = [];
  const { client, submit, outcomeAfter, childrenOf } = await start(t, {
    async fulfil(_, { step, sleep, runChildren, waitForSignal }) {
      const items = await step('charge', ({ idempotencyKey }) => {
        log.push(idempotencyKey);
        return ['a', 'b'];
      });
      const labels = await runChildren(
        'labels',
        items.map((input) => ({ name: 'echo', input })),
      );
      const box = await waitForSignal('packed', { timeout: '2d' });
      await sleep('delivery', '3d');
      return [labels, box, await step('review', note(log, 'review'))];
    },
  });

  await submit('fulfil', null, { maxAttempts: 1, unique: 'order' });
  t.equal(await outcomeAfter('fulfil', '1d'), 'suspended');
  t.match(await client.explain('fulfil'), {
    summary:
      /^Suspended, and not using a worker slot\. It waits for signal "packed", at most until 2033-05-20/,
    facts: ['Finished steps: 1, most recently "charge".'],
    unblock: ['Send the signal: quorate signal fulfil packed'],
  });

  // The suspended task still holds its unique key.
  await t.rejects(submit('fulfil2', null, { unique: 'order' }), { code: 'uniqueConflict' });
  await submit('fulfil3', null, { unique: { key: 'order', onConflict: 'coalesce' } });
  t.equal(await outcomeAfter('fulfil3'), 'dependency', 'it waits, and does not replace');
  await client.cancel('fulfil3');

  // After the signal, the task sleeps for 72 hours.
  await client.signal('fulfil', 'packed', { box: 7 });
  t.equal(await outcomeAfter('fulfil', '71h'), 'suspended');
  t.strictSame(await outcomeAfter('fulfil', '2h'), [['a', 'b'], { box: 7 }, null]);
  t.strictSame(log, ['fulfil/charge', 'review']);

  t.match(await client.getTask('fulfil'), { attempt: 1 });
  t.strictSame(
    (await client.listCheckpoints('fulfil')).map(({ kind, name, value }) => [kind, name, value]),
    [
      ['step', 'charge', ['a', 'b']],
      ['children', 'labels', null],
      ['wait', 'packed', { box: 7 }],
      ['sleep', 'delivery', null],
      ['step', 'review', null],
    ],
  );
  t.match(await client.getTask(await childrenOf('fulfil')), { parentId: 'fulfil' });
  await t.rejects(client.signal('fulfil', 'other'), { code: 'taskFinished' });
});

t.test('a suspension passes catch and finally, waits for steps, and ends middleware', async (t) => {
  const log: string[] = [];
  const { wrapped } = withMiddleware(async (_input, _context, next) =>
    next().catch((error: Error) => log.push(error.name) as never),
  ).defineHandlers({
    async wrapped(_: unknown, { step, sleep }: HandlerContext) {
      try {
        await Promise.all([
          sleep('nap', '1m'),
          step('slow', () => cluster.sleep('10s').then(note(log, 'slow'))),
        ]);
      } catch {
        log.push('caught');
      } finally {
        log.push('finally');
      }
      return 'done';
    },
  });
  const { cluster, submit, outcomeAfter } = await start(t, { wrapped });

  await submit('wrapped');
  t.equal(await outcomeAfter('wrapped', '5s'), 'running');
  t.equal(await outcomeAfter('wrapped', '10s'), 'suspended');
  t.equal(await outcomeAfter('wrapped', '1m'), 'done');
  t.strictSame(log, ['slow', 'SuspendedError', 'finally']);
});

t.test('a name that is used twice, or inside a step, is an error that names it', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, {
    twice: (_, { step, sleep }) =>
      Promise.all([1, 2].map((n) => step('fetch', () => n).then(() => sleep(`nap ${n}`, 10)))),
    nested: (_, { step, sleep }) => step('outer', () => sleep('inner', 10)),
  });

  await submit('twice');
  await submit('nested');
  t.equal(await outcomeAfter('twice'), 'duplicateStep');
  t.match((await client.getTask('twice')).result, { error: containing("'fetch' is used twice") });
  t.equal(await outcomeAfter('nested'), 'nestedStep');
});

t.test(
  'an early signal is kept, the oldest is taken, and a late one changes no path',
  async (t) => {
    const { client, submit, outcomeAfter } = await start(t, {
      async ask(_, { waitForSignal, sleep }) {
        const answer = await waitForSignal('answer', { timeout: '1m' }).catch(({ code }) => code);
        await sleep('nap', '1h');
        return answer;
      },
      async race(_, { waitForSignal, sleep }) {
        const winner = await Promise.race([
          waitForSignal('a'),
          sleep('limit', '1m').then(() => 'limit'),
        ]);
        await sleep('nap', '1h');
        return winner;
      },
    });

    // ask1 gets two signals before it starts.
    await submit('ask1', null, { delay: '10s' });
    await client.signal('ask1', 'answer', 'first');
    await client.signal('ask1', 'answer', 'second');

    // race1 gets its signal within its minute. ask2 and race2 get theirs too late.
    for (const id of ['ask2', 'race1', 'race2']) await submit(id);
    await outcomeAfter('race1');
    await client.signal('race1', 'a', 'in time');

    await outcomeAfter('ask2', '2m');
    await client.signal('ask2', 'answer', 'late');
    await client.signal('race2', 'a', 'late');

    t.equal(await outcomeAfter('ask1', '2h'), 'first');
    t.equal(await outcomeAfter('ask2'), 'signalTimeout');
    t.equal(await outcomeAfter('race1'), 'in time');
    t.equal(await outcomeAfter('race2'), 'limit');
  },
);

t.test('a signal to a program or to an unknown task is refused', async (t) => {
  const { client } = await start(t, {});
  await client.submit({ id: 'program', run: { type: 'exec', argv: ['true'] } });
  await t.rejects(client.signal('program', 'a'), { code: 'invalidRequest' });
  await t.rejects(client.signal('nobody', 'a'), { code: 'taskNotFound' });
});

t.test('a signal that comes while a step runs ends the wait after it', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, {
    async ask(_, { step, waitForSignal, taskId }): Promise<unknown> {
      await step('ask', () => client.signal(taskId, 'answer', 'quick'));
      return waitForSignal('answer');
    },
  });

  await submit('ask');
  t.equal(await outcomeAfter('ask'), 'quick');
});

t.test('a race has the same winner in every run, whatever ends while a step runs', async (t) => {
  const slowly = (value: string) => () => cluster.sleep('10s').then(() => value);
  const races: Record<string, (context: HandlerContext) => Promise<unknown>[]> = {
    signal: ({ step, waitForSignal }) => [waitForSignal('abort'), step('work', slowly('work'))],
    limit: ({ step, sleep }) => [
      sleep('limit', '5s'),
      sleep('first', '1s').then(() => step('work', slowly('work'))),
    ],
    failure: ({ step }) => [step('work', slowly('work')), step('bad', () => refuse())],
    timeout: ({ step, sleep, waitForSignal }) => [
      waitForSignal('never', { timeout: '1s' }),
      sleep('limit', '1s'),
      sleep('later', '1s').then(() => step('work', slowly('work'))),
    ],
    children: ({ step, runChildren, getCheckpoint, setCheckpoint }) => [
      runChildren('parts', [{ name: 'echo', input: 'child' }]).then(String),
      getCheckpoint('begun')
        ? step('work', () => 'work')
        : setCheckpoint('begun', true).then(() => new Promise(() => {})),
    ],
    together: ({ step }) => [
      step('a', () => 'a').then(async (value) => Promise.resolve(value)),
      step('b', () => 'b'),
    ],
  };

  /** The distinct winners of each race, over the first run and all replays. */
  const winners: Record<string, unknown[]> = {};
  const { cluster, client, submit, outcomeAfter } = await start(t, {
    async race(name: string, context) {
      const winner = await Promise.race(races[name]?.(context) ?? []).catch(({ code }) => code);
      winners[name] = [...new Set([...(winners[name] ?? []), winner])];
      await context.sleep('nap', '1m');
    },
  });

  for (const [index, name] of Object.keys(races).entries()) {
    await submit(`race${index}`, name);
    await cluster.advance('2s');
    await client.signal(`race${index}`, 'abort', 'abort');
    t.equal(await outcomeAfter(`race${index}`, '5m'), null, name);
  }

  t.strictSame(winners, {
    signal: ['abort'],
    limit: [undefined],
    failure: ['refused'],
    timeout: ['signalTimeout'],
    children: ['child'],
    together: ['a'],
  });
});

t.test('a step that is called back in the context of an ended one is not nested', async (t) => {
  const { submit, outcomeAfter } = await start(t, {
    async pooled(_, { step }) {
      let connection!: AsyncResource;
      await step('connect', () => {
        connection = new AsyncResource('connection');
      });
      return connection.runInAsyncScope(() => step('query', () => 'rows'));
    },
  });

  await submit('pooled');
  t.equal(await outcomeAfter('pooled'), 'rows');
});

t.test('a step that ends after its handler has failed still returns', async (t) => {
  const log: string[] = [];
  const { submit, outcomeAfter } = await start(t, {
    both(_, { step }) {
      const bad = step('bad', () => refuse());
      const after = step('after', () => bad.catch(() => null));
      return Promise.all([bad, after.finally(note(log, 'released'))]);
    },
  });

  await submit('both');
  t.equal(await outcomeAfter('both'), 'refused');
  t.strictSame(log, ['released']);
});

t.test('a suspended task that misses its deadline counts as ranAndFailed', async (t) => {
  const { client, outcomeAfter } = await start(t, { book: (_, { sleep }) => sleep('nap', '1d') });
  const flow = client.workflow('w');
  const task = flow.add('book', null, { id: 'book', deadline: new Date(START + 60_000) });
  flow.add('echo', 'undone', { id: 'undo', dependsOn: [{ task, on: 'ranAndFailed' }] });
  await flow.submit();
  t.equal(await outcomeAfter('w:undo', '2m'), 'undone');
});

t.test('parents that fill their queue, or the state, still get children', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, {
    tree: (isLeaf: boolean, { runChildren }) =>
      isLeaf ? 'leaf' : runChildren('below', Array(2).fill({ name: 'tree', input: true })),
    big: (_, { runChildren }) => runChildren('below', [{ name: 'echo', input: 'leaf' }]),
  });

  await client.queues.upsert('tree', { maxPending: 2 });
  for (const id of ['tree1', 'tree2']) await submit(id, false, { delay: '1m' });
  t.strictSame(await outcomeAfter('tree2', '2m'), ['leaf', 'leaf']);

  await client.cluster.updateSettings({ maxStateBytes: 1 << 20 });
  await submit('big', null, { delay: '1m' });
  // Those that follow cannot start, so only the first could make room.
  const backlog = Array.from({ length: 5000 }, (_, n) =>
    submit(`big${n}`, 'x'.repeat(200), { delay: '1d' }).catch(({ code }) => code),
  );
  t.equal((await Promise.all(backlog)).at(-1), 'stateFull');
  t.strictSame(await outcomeAfter('big', '2m'), ['leaf']);
});

t.test(
  'a failed step is retried alone, and one that has failed for good never runs again',
  async (t) => {
    const log: string[] = [];
    const { submit, outcomeAfter } = await start(t, {
      async flaky(_, { step }) {
        await step('once', note(log, 'once'));
        return step('twice', ({ attempt }) =>
          attempt === 1 ? Promise.reject(new Error('down')) : attempt,
        );
      },
      async saga(_, { step, sleep }) {
        const code = await step('book', () => {
          log.push('book');
          return refuse('full');
        }).catch(({ code }) => code);
        await sleep('nap', '1s');
        return code;
      },
    });

    await submit('flaky');
    t.equal(await outcomeAfter('flaky', '1m'), 2);

    await submit('saga');
    t.equal(await outcomeAfter('saga', '1m'), 'refused');
    t.strictSame(log, ['once', 'book']);
  },
);

t.test('retry continues, with the failed children and a new wait, or starts afresh', async (t) => {
  const log: string[] = [];
  let isBroken = true;
  const { client, submit, outcomeAfter } = await start(t, {
    part: (name: string) => (name === 'bad' && isBroken ? refuse() : note(log, name, name)()),
    async parent(_, { step, runChildren, waitForSignal }) {
      await step('first', note(log, 'first'));
      const parts = ['good', 'bad'].map((input) => ({ name: 'part', input }));
      return [await runChildren('parts', parts), await waitForSignal('go', { timeout: '1m' })];
    },
  });

  await submit('parent');
  t.equal(await outcomeAfter('parent'), 'childFailed');
  t.match((await client.getTask('parent')).result, { error: /'parts': task \S+:1: .*as ordered/ });

  // The first retry runs only the failed child, and the second only renews the wait.
  isBroken = false;
  await client.retry('parent');
  t.equal(await outcomeAfter('parent', '2m'), 'signalTimeout');

  await client.retry('parent');
  t.equal(await outcomeAfter('parent', '30s'), 'suspended');
  t.strictSame(log.splice(0), ['first', 'good', 'bad']);

  // A fresh retry runs everything again.
  await client.cancel('parent');
  t.equal(await outcomeAfter('parent'), 'cancelled');
  await client.retry('parent', { fresh: true });
  await client.signal('parent', 'go', 1);
  t.strictSame(await outcomeAfter('parent'), [['good', 'bad'], 1]);
  t.strictSame(log, ['first', 'good', 'bad']);
});

/** A `tree` has a chain of `depth` more trees below it, and then a leaf that fails on a signal. */
const TREE_HANDLERS: Record<string, Run> = {
  leaf: (_, { waitForSignal }) => waitForSignal('go').then(() => refuse()),
  tree: (depth: number, { runChildren }) =>
    runChildren('below', [{ name: depth === 0 ? 'leaf' : 'tree', input: depth - 1 }]),
};

t.test('a workflow waits for children, and fails with them', async (t) => {
  const { client, outcomeAfter, childrenOf } = await start(t, TREE_HANDLERS);
  const flow = client.workflow('w');
  flow.add('echo', 1, { id: 'after', dependsOn: [flow.add('tree', 0, { id: 'tree' })] });
  await flow.submit();
  t.equal(await outcomeAfter('w:after', '1h'), 'dependency');
  await client.signal(`${await childrenOf('w:tree')}:0`, 'go');
  t.equal(await outcomeAfter('w'), 'dependencyFailed');
});

t.test('a waiting parent cannot start afresh, and its cancel reaches a grandchild', async (t) => {
  const { client, submit, outcomeAfter, childrenOf } = await start(t, TREE_HANDLERS);
  await submit('tree', 1);
  t.equal(await outcomeAfter('tree'), 'suspended');
  await t.rejects(client.retry('tree', { fresh: true }), { code: 'retryRejected' });

  const child = `${await childrenOf('tree')}:0`;
  const grandchild = `${await childrenOf(child)}:0`;
  await client.cancel('tree');
  t.equal(await outcomeAfter(grandchild), 'cancelled');
});

t.test('a child that would wait for an ancestor is refused', async (t) => {
  const { client, submit, outcomeAfter } = await start(t, {
    outer: (options: object, { runChildren }) =>
      runChildren('a', [{ name: 'inner', input: options }]),
    inner: (options: object, { runChildren }) =>
      runChildren('b', [{ name: 'echo', input: 1, queue: 'outer', ...options }]),
  });

  await client.queues.upsert('outer', { ordered: true });
  const conflicts = ['reject', 'ignore', 'replace', 'coalesce'].map((onConflict) => ({
    unique: { key: 'k', onConflict },
  }));

  // The grandchild asks for its grandparent's ordered group or unique key, or has an invalid
  // option.
  for (const [index, options] of [
    { group: 'g' },
    { priority: 'high' },
    { timeout: 'soon' },
    ...conflicts,
  ].entries()) {
    await submit(`outer${index}`, options, { unique: 'k', group: 'g' });
    t.equal(await outcomeAfter(`outer${index}`, '1m'), 'childFailed', JSON.stringify(options));
    t.match((await client.getTask(`outer${index}`)).result, {
      error: 'priority' in options ? /'b' were refused.*priority/ : /'b' were refused/,
    });
  }

  // Another group and another key are accepted.
  await submit('outer9', { group: 'h', unique: 'other' }, { unique: 'k', group: 'g' });
  t.strictSame(await outcomeAfter('outer9'), [[1]]);
});

slow.test('the results of children outlast a purge until their parent has ended', async (t) => {
  const large = randomBytes(5000).toString('hex');
  const { client, submit, outcomeAfter, childrenOf } = await start(t, {
    fail: () => refuse(),
    async parent(_, { runChildren, sleep }) {
      const children = [
        { name: 'echo', input: large },
        { name: 'fail', allowFailure: true },
      ];
      const values = await runChildren('parts', children);
      await sleep('nap', '90d');
      return values;
    },
  });

  await submit('parent');
  await outcomeAfter('parent', '1h');

  await client.purgeTasks(0, { kind: 'all' });
  await t.rejects(client.getTask(`${await childrenOf('parent')}:0`), { code: 'taskNotFound' });
  t.equal(await outcomeAfter('parent', '89d'), 'suspended');
  t.strictSame(await outcomeAfter('parent', '1d'), [large, null]);

  await client.deleteTask('parent');
  await t.rejects(client.listCheckpoints('parent'), { code: 'taskNotFound' });
});

t.test('checkpoints survive attempts, hold bytes, and are limited', async (t) => {
  const { submit, outcomeAfter } = await start(t, {
    async count(_, { getCheckpoint, setCheckpoint, step }) {
      const bytes = await step('bytes', () => Uint8Array.of(1, 2));
      await setCheckpoint('n', (getCheckpoint<number>('n') ?? 0) + 1);
      if (getCheckpoint('n') !== 3) throw new Error('again');
      return [...bytes, getCheckpoint('n')];
    },
    // One step more than a task may have, and one byte more than a value may have.
    many: (_, { step }) =>
      Promise.all(Array.from({ length: 10_001 }, (_, index) => step(`s${index}`, () => index))),
    async large(_, { step }) {
      await step('a', () => new Uint8Array((4 << 20) + 1));
    },
  });

  for (const id of ['count', 'many', 'large']) await submit(id);
  t.strictSame(await outcomeAfter('count', '1m'), [1, 2, 3]);
  t.equal(await outcomeAfter('many'), 'checkpointsTooLarge');
  t.equal(await outcomeAfter('large'), 'checkpointsTooLarge');
});

t.test('the task behind one that sleeps again and again gets the slot', async (t) => {
  let isReady = false;
  // A look takes longer than a nap, so one of the two consumers is always due.
  const look = () => cluster.sleep('1s').then(() => isReady);
  const { cluster, client, outcomeAfter } = await start(t, {
    async work(role: string, { step, sleep }) {
      if (role === 'producer') isReady = true;
      for (let n = 0; !(await step(`look ${n}`, look)); n++) await sleep(`nap ${n}`, 0);
      return role;
    },
  });

  for (const id of ['consumer', 'other', 'producer']) await client.submit('work', id, { id });
  t.equal(await outcomeAfter('consumer', '10s'), 'consumer');
});

t.test('loseWorkerAtEachStep runs every body twice, and uses no attempt', async (t) => {
  const log: string[] = [];
  const names = Array.from({ length: 12 }, (_, index) => `s${index}`);
  const { cluster, submit, outcomeAfter } = await start(t, {
    async chain(_, { step }) {
      for (const name of names) await step(name, note(log, name));
      return 'done';
    },
  });

  cluster.loseWorkerAtEachStep('chain');
  await submit('chain', null, { maxAttempts: 1 });
  t.equal(await outcomeAfter('chain', '1m'), 'done');
  t.strictSame(
    log,
    names.flatMap((name) => [name, name]),
  );
});

slow.test('a tree of 1,000 tasks, each waiting for its children, ends on one slot', async (t) => {
  const { submit, outcomeAfter } = await start(t, {
    async tree(index: number, { runChildren }) {
      const below = [1, 2, 3].map((n) => 3 * index + n).filter((input) => input < 1000);
      const sizes = await runChildren<number>(
        'below',
        below.map((input) => ({ name: 'tree', input })),
      );
      return sizes.reduce((sum, size) => sum + size, 1);
    },
  });

  await submit('tree', 0);
  t.equal(await outcomeAfter('tree'), 1000);
});
