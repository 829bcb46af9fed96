/** One item of a batch must not harm the others, through its input, its run time or its context. */
import { AsyncLocalStorage } from 'node:async_hooks';
import {
  batched,
  NonRetryableError,
  RetryAfterError,
  type TaskRequest,
  withMiddleware,
} from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

interface Row {
  readonly id: number;
  price: number;
}

const hasBadRow = (rows: Row[]): boolean => rows.some(({ id }) => id === 3);

/** Starts a handler with a wait of ten seconds. `sizes` has the number of rows of each call. */
async function start(t: Test, size: number, run: (rows: Row[]) => Promise<number[] | undefined>) {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());

  const sizes: number[] = [];
  const insert = batched({
    size,
    wait: '10s',
    run(rows: Row[]) {
      sizes.push(rows.length);
      return run(rows);
    },
  });
  await cluster.startWorker({ handlers: { insert }, capacity: { slots: size } });

  async function submit(count: number, options: Omit<TaskRequest, 'run'> = {}): Promise<void> {
    await cluster.client.submitMany(
      Array.from({ length: count }, (_, id) => ({
        run: { type: 'handler', name: 'insert', input: { id, price: 5 } },
        ...options,
      })),
    );
  }
  const listSucceeded = () => cluster.client.listTasks({ state: 'succeeded' });

  return { cluster, sizes, submit, listSucceeded };
}

t.test('the wait for a batch to fill is not part of the run time', async (t) => {
  const { cluster, submit } = await start(t, 8, async () => {
    await cluster.sleep('2s');
    return undefined;
  });
  await submit(1);
  await cluster.advance('1m');

  const [node] = await cluster.client.nodes.list();
  const { runTimes } = await cluster.client.nodes.get(node?.id ?? '');
  t.match(runTimes, [{ handler: 'insert', medianMs: 2000 }]);
});

t.test('a call never sees what an earlier call has done to the inputs', async (t) => {
  const { cluster, submit, listSucceeded } = await start(t, 8, async (rows) => {
    for (const row of rows) row.price *= 100;
    if (hasBadRow(rows)) throw new NonRetryableError('bad row');
    return rows.map(({ price }) => price);
  });
  await submit(8);
  await cluster.advance('1m');

  const tasks = await Promise.all(
    (await listSucceeded()).map(({ id }) => cluster.client.getTask(id)),
  );
  t.same(
    tasks.map(({ result }) => result?.value),
    Array(7).fill(500),
  );
});

t.test('single calls take turns, and the wait for a turn is not part of the timeout', async (t) => {
  let running = 0;
  let mostRunning = 0;
  const { cluster, sizes, submit, listSucceeded } = await start(
    t,
    100,
    async (rows): Promise<undefined> => {
      running += 1;
      mostRunning = Math.max(mostRunning, running);
      await cluster.sleep('2s');
      running -= 1;
      if (hasBadRow(rows)) throw new Error('bad row');
    },
  );
  await submit(100, { timeout: '15s', stopTimeout: '1s' });
  await cluster.advance('1m');

  t.equal((await listSucceeded()).length, 99);
  t.same({ calls: sizes.length, mostRunning }, { calls: 102, mostRunning: 8 });
});

t.test('a row that makes every call time out fails alone', async (t) => {
  const { cluster, submit, listSucceeded } = await start(
    t,
    100,
    async (rows): Promise<undefined> => {
      await cluster.sleep(hasBadRow(rows) ? '40s' : '2s');
    },
  );
  await submit(100, { timeout: '15s' });
  await cluster.advance('3m');

  t.equal((await listSucceeded()).length, 99);
});

t.test('a call has the whole timeout after its items have waited', async (t) => {
  const { cluster, submit, listSucceeded } = await start(t, 4, async (): Promise<undefined> => {
    await cluster.sleep('19s');
  });
  await submit(2, { timeout: '20s', stopTimeout: '1s', maxAttempts: 1 });
  await cluster.advance('30s');

  t.match(await listSucceeded(), Array(2).fill({ progress: { message: null } }));
});

t.test('items with many attempts run alone after three failures', async (t) => {
  const { cluster, sizes, submit } = await start(t, 4, async (rows): Promise<undefined> => {
    if (hasBadRow(rows)) throw new NonRetryableError('bad row');
  });
  await submit(4, { maxAttempts: 25 });
  await cluster.advance('5m');

  t.same(sizes, [4, 4, 4, 1, 1, 1, 1]);
});

for (const maxAttempts of [3, 5])
  t.test(`a limit of requests fails no good item with ${maxAttempts} attempts`, async (t) => {
    let allowedCalls = 0;
    const { cluster, sizes, submit, listSucceeded } = await start(t, 100, async (rows) => {
      if (allowedCalls-- <= 0) throw new RetryAfterError('429', '1m');
      if (rows.some(({ id }) => id === 99)) throw new NonRetryableError('bad row');
      return rows.map(({ price }) => price);
    });
    await submit(100, { maxAttempts, delay: '1s' });
    for (let minute = 0; minute < 12; minute++) {
      allowedCalls = 20;
      await cluster.advance('1m');
    }

    t.equal((await listSucceeded()).length, 99);
    t.ok(sizes.length <= 150, `${sizes.length} calls: at most 8 are refused in each minute`);
  });

t.test('items fail if the receiver refuses their single calls and then their batch', async (t) => {
  const { cluster, sizes, submit } = await start(t, 20, async (): Promise<undefined> => {
    await cluster.sleep('1s');
    throw sizes.length <= 2 ? new Error('500') : new RetryAfterError('429', '5s');
  });
  await submit(20);
  await cluster.advance('5m');

  t.same(sizes, [20, 20, ...Array(8).fill(1), 20]);
  t.equal((await cluster.client.listTasks({ state: 'failed' })).length, 20);
});

slow.test('items fail in the end if the receiver refuses every single call', async (t) => {
  const { cluster, submit } = await start(t, 4, async (rows): Promise<undefined> => {
    throw rows.length > 1 ? new Error('bad row') : new RetryAfterError('429', '2m');
  });
  await submit(4);

  await cluster.advance('55m');
  t.same(await cluster.client.listTasks({ state: 'failed' }), []);

  await cluster.advance('20m');
  const failed = await cluster.client.listTasks({ state: 'failed' });
  t.equal(failed.length, 4);
});

slow.test(
  'refusals stay free for hours while the receiver accepts some single calls',
  async (t) => {
    let allowedCalls = 0;
    const { cluster, submit, listSucceeded } = await start(
      t,
      6,
      async (rows): Promise<undefined> => {
        if (rows.length > 1) throw new Error('too large');
        if (allowedCalls-- <= 0) throw new RetryAfterError('429', '2m');
      },
    );
    await submit(6);
    for (let round = 0; round < 6; round++) {
      allowedCalls = 1;
      await cluster.advance('30m');
    }

    t.equal((await listSucceeded()).length, 6);
  },
);

t.test('items that are cancelled while they wait for a turn use up no turn', async (t) => {
  const { cluster, sizes, submit, listSucceeded } = await start(
    t,
    20,
    async (rows): Promise<undefined> => {
      if (rows.length > 1) throw new Error('bad row');
      await cluster.sleep('10s');
    },
  );
  await submit(20, { maxAttempts: 2 });
  await cluster.advance('5s');
  for (const { id } of await cluster.client.listTasks()) await cluster.client.cancel(id);
  await cluster.advance('20s');
  t.equal(sizes.length, 1 + 8);

  await submit(20, { maxAttempts: 2 });
  await cluster.advance('15s');
  t.equal((await listSucceeded()).length, 8);
});

t.test('quarantined items do not wait for a batch', async (t) => {
  const { cluster, sizes, submit, listSucceeded } = await start(
    t,
    4,
    async (): Promise<undefined> => {
      if (sizes.length <= 2) await cluster.loseWorker();
    },
  );
  await submit(4);
  await cluster.advance('9s');

  t.same(sizes, [4, 4, 1, 1, 1, 1]);
  t.equal((await listSucceeded()).length, 4);
});

t.test('a call inherits the storage of no item, and of no earlier call', async (t) => {
  const tenants = new AsyncLocalStorage<unknown>();
  const seen: unknown[] = [];
  const handlers = withMiddleware((input, _context, next) =>
    tenants.run(input, () => next()),
  ).defineHandlers({
    insert: batched({
      size: 3,
      wait: '10s',
      run(inputs: string[]) {
        seen.push(tenants.getStore());
        tenants.enterWith('an earlier call');
        if (inputs.length > 1) throw new Error('bad row');
      },
    }),
  });
  const cluster = await createTestCluster({ handlers });
  t.teardown(() => cluster.close());

  for (const tenant of 'abcd') await cluster.client.submit('insert', tenant, { maxAttempts: 2 });
  await cluster.advance('1m');

  t.same(
    seen,
    Array(5).fill(undefined),
    'a full batch, three single calls, and a batch after its wait',
  );
});
