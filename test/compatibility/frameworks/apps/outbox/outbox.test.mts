/** Tests examples/outbox on the PostgreSQL server that PGHOST names. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { after, type TestContext, test } from 'node:test';
import pg from 'pg';
import { NonRetryableError, QuorateClient, QuorateError, Worker } from 'quorate-cluster';
import { createTestCluster } from 'quorate-cluster/testing';
import { type Database, enqueue, relay, type Task } from './outbox.mjs';

const db = new pg.Pool();
after(() => db.end());
/** Whether commit-order.sql has been run too. */
const hasCommitOrder = process.argv.includes('--commit-order');

const range = (length: number) => Array.from({ length }, (_, n) => n);
const job = (input: unknown, options = {}, name = 'note') =>
  ({ run: { type: 'handler', name, input }, ...options }) as Task;
const getRows = async () =>
  (await db.query('select * from outbox order by position')).rows.map(
    ({ error, set_aside }) => `${set_aside ? 'set aside' : 'waits'}: ${error?.split(':')[0] ?? '-'}`,
  );

/** Enqueues tasks in a transaction, and leaves it open. */
async function begin(...tasks: Task[]) {
  const connection = await db.connect();
  await connection.query('begin');
  for (const task of tasks) await enqueue(connection, task);
  const end = (sql = 'commit') => connection.query(sql).finally(() => connection.release());
  return { connection, end };
}
const commit = async (...tasks: Task[]) => (await begin(...tasks)).end();

/** Fails between a submit and the delete of its row. */
const crashing: Database = {
  query: (sql, values) =>
    sql.startsWith('delete') ? Promise.reject(new Error('crash')) : db.query(sql, values),
};

async function setUp(t: TestContext) {
  await db.query('truncate outbox');
  const warn = t.mock.method(console, 'warn', () => {});
  const ran: unknown[] = [];
  const note = (input: unknown) => {
    ran.push(input);
    return input;
  };
  const fail = (input: string) => Promise.reject(new NonRetryableError(note(input) as string));
  const cluster = await createTestCluster();
  await cluster.startWorker({ handlers: { note, fail } });
  t.after(() => cluster.close());
  await cluster.client.queues.upsert('note', { ordered: true });
  const relayAndRun = async (client = cluster.client) => {
    await relay(db, client);
    await cluster.advance('1m');
  };
  return { cluster, client: cluster.client, ran, note, warn, relayAndRun };
}

test('a committed order ships once, although the relay and the worker crash', async (t) => {
  const { cluster, client, relayAndRun } = await setUp(t);
  await db.query('create table parcels (task text unique, item text)');
  const insert = 'insert into parcels values ($1, $2) on conflict do nothing';
  await cluster.startWorker({
    handlers: { ship: async (item, { taskId }) => void (await db.query(insert, [taskId, item])) },
  });
  await commit(job('book', {}, 'ship'));
  await (await begin(job('regretted', {}, 'ship'))).end('rollback');
  cluster.loseWorkerAfter('ship');
  await assert.rejects(relay(crashing, client), /crash/);
  await cluster.advance('1m');
  await relayAndRun();
  assert.deepEqual((await db.query('select item from parcels')).rows, [{ item: 'book' }]);
  assert.deepEqual(await getRows(), []);
});

test('inputs and options arrive unchanged', async (t) => {
  const { cluster, ran, relayAndRun } = await setUp(t);
  const large = randomBytes(300_000);
  const inputs = [Buffer.from(range(256)), Buffer.alloc(0), 'a\0b', { zz: 1, a: [null] }];
  await commit(...[...inputs, large.subarray(7)].map((input) => job(input)));
  await commit(job('later', { runAt: new Date(cluster.now() + 90_000) }));
  await relayAndRun();
  assert.deepEqual(ran.splice(0), [...inputs, large.subarray(7)]);
  await relayAndRun();
  assert.deepEqual(ran, ['later']);
});

test('a value with toJSON arrives as its JSON', async (t) => {
  const { ran, relayAndRun } = await setUp(t);
  class User {
    password = 'secret';
    toJSON() {
      return { since: new Date(0) };
    }
  }
  const { rows } = await db.query('select 7 as id, now() as created_at');
  const inputs = [rows, { user: new User() }, { url: new URL('https://shop.example/') }];
  await commit(...inputs.map((input) => job(input)));
  await relayAndRun();
  assert.deepEqual(ran, JSON.parse(JSON.stringify(inputs)));
});

test('serializable transactions do not conflict in an outbox that was vacuumed', async (t) => {
  const { ran, relayAndRun } = await setUp(t);
  await db.query('vacuum analyze outbox');
  const open = [await begin(), await begin(), await begin()];
  for (const [n, { connection }] of open.entries()) {
    await connection.query('set transaction isolation level serializable');
    await enqueue(connection, job(n));
  }
  for (const { end } of open) await end().catch((error) => ran.push(error.message));
  await relayAndRun();
  assert.deepEqual(ran, [0, 1, 2]);
});

test('a transaction may change its search path after it has enqueued', async (t) => {
  const { ran, relayAndRun } = await setUp(t);
  await (await begin(job(1))).end('set local search_path = tenant; commit');
  await relayAndRun();
  assert.deepEqual(ran, [1]);
});

test('a group has the order of its inserts or commits, and an open transaction holds up nobody', async (t) => {
  const { ran, relayAndRun } = await setUp(t);
  const last = await begin(job(4, { group: 'a' }));
  const second = await begin(job(2, { group: 'a' }), job(3, { group: 'a' }));
  await commit(job(1, { group: 'a' }));
  await second.end();
  await relayAndRun();
  await last.end();
  await relayAndRun();
  assert.deepEqual(ran, hasCommitOrder ? [1, 2, 3, 4] : [2, 3, 1, 4]);
});

test('only with the trigger does a commit wait for one that has its position already', async (t) => {
  const { ran, relayAndRun } = await setUp(t);
  const first = await begin(job(1));
  await first.connection.query('set constraints all immediate');
  let isCommitted = false;
  const second = commit(job(2)).then(() => {
    isCommitted = true;
  });
  while (!isCommitted && (await db.query('select from pg_locks where not granted')).rowCount === 0);
  await relayAndRun();
  await Promise.all([first.end(), second]);
  await relayAndRun();
  assert.deepEqual(ran, hasCommitOrder ? [1, 2] : [2, 1]);
});

test('a full queue keeps its order, and holds up only its own rows and their dependents', async (t) => {
  const { client, ran, relayAndRun } = await setUp(t);
  await client.queues.update('note', { maxPending: 1 });
  await client.queues.pause('note');
  await commit(
    ...range(150).map((n) => job(n, { id: `n${n}`, group: 'a' })),
    job('dependent', { queue: 'after', dependsOn: ['n149'] }),
    job('other', { queue: 'other' }),
  );
  await relayAndRun();
  assert.deepEqual(ran.splice(0), ['other']);
  assert.deepEqual(await getRows(), ['waits: queueFull', ...Array(149).fill('waits: -')]);
  await client.queues.resume('note');
  while ((await getRows()).some((row) => row.startsWith('waits'))) await relayAndRun();
  assert.deepEqual(ran, [...range(150), 'dependent']);
});

test('invalid rows are set aside once, and their group continues', async (t) => {
  const { client, ran, warn, relayAndRun } = await setUp(t);
  await client.submit(job(0, { id: 'holder', group: 'other', unique: 'key', delay: '1h' }));
  const invalid: [string, Task][] = [
    ['invalidRequest', job(1, { timeout: 'soon' })],
    ['invalidRequest', job(1, { 'no\0option': 1 })],
    ['invalidRequest', job(1, { priority: 1n })],
    ['invalidRequest', job(1, { runAt: new Date(Number.NaN) })],
    ['invalidInput', job({ nested: new Uint8Array(1) })],
    ['bodyTooLarge', job(randomBytes(2 << 20))],
    ['deadlineExceeded', job(1, { deadline: '2020-01-01T00:00:00Z' })],
    ['dependencyNotFound', job(1, { dependsOn: ['nobody'] })],
    ['22021', job(1, { dependsOn: ['no\0id'] })],
    ['taskConflict', job(1, { id: 'holder' })],
    ['uniqueConflict', job(1, { unique: 'key' })],
    ['error', job(1, { id: 'damaged' })],
  ];
  await commit(job('before'), ...invalid.map(([, task]) => task), job('after'));
  await db.query(`update outbox set task = 'garbage' where task_id = 'damaged'`);
  await relayAndRun();
  await relayAndRun();
  assert.deepEqual(
    await getRows(),
    invalid.map(([code]) => `set aside: ${code}`),
  );
  assert.deepEqual(ran, ['before', 'after']);
  assert.equal(warn.mock.callCount(), invalid.length);
});

test('O1: repeated rows whose tasks have failed or were coalesced run nothing again', async (t) => {
  const { client, ran, relayAndRun } = await setUp(t);
  const debounced = { queue: 'q', delay: '5s', unique: { key: 'k', onConflict: 'coalesce' } };
  const failing = job('failed', { id: 'failing', queue: 'q' }, 'fail');
  await commit(failing, job('old', debounced), job('new', debounced));
  await db.query('create table saved as table outbox');
  await relayAndRun();
  await db.query(`insert into outbox (task_id, order_key, task)
                  select task_id, order_key, task from saved order by position`);
  await commit(job('next', { queue: 'q' }));
  await relayAndRun();
  assert.deepEqual(ran, ['failed', 'new', 'next']);
  assert.deepEqual(await getRows(), []);
  await assert.rejects(client.submit(failing), { code: 'taskFinished' });
});

test('O2: a task waits until a worker has its handler', async (t) => {
  const { cluster, client, ran, note, relayAndRun } = await setUp(t);
  const id = await enqueue(db, job('early', {}, 'future'));
  await relayAndRun();
  assert.equal((await client.getTask(id)).state, 'pending');
  await cluster.startWorker({ handlers: { future: note } });
  await client.waitFor(id);
  assert.deepEqual(ran, ['early']);
});

test('O4: an input, result or error that ends within an emoji is stored', async (t) => {
  const { client, ran, relayAndRun } = await setUp(t);
  const cut = 'cut 😀'.slice(0, -1);
  await commit(job(cut, { id: 'result' }), job(cut, { id: 'error' }, 'fail'));
  await relayAndRun();
  assert.deepEqual(ran, [cut, cut]);
  assert.equal((await client.getTask('result')).result?.value, cut);
  const { state, result } = await client.getTask('error');
  assert.equal(state, 'failed');
  assert.match(result?.error ?? '', /cut /);
});

test('O5: a row is retried without limit, and nothing of its group overtakes it', async (t) => {
  const { cluster, ran, warn, relayAndRun } = await setUp(t);
  await commit(job(1, { id: 'refused' }), job(2));
  const codes = ['noLeader', 'overloaded', 'stateFull', 'tokenInvalid', 'internal'] as const;
  for (const code of [...codes, 'permissionDenied', 'outcomeUnknown'] as const) {
    const error = new QuorateError(code, 'not now');
    const refusing = cluster.createClient({
      middleware: [(task, next) => (task.id === 'refused' ? Promise.reject(error) : next(task))],
    });
    for (const _ of range(20)) await relay(db, refusing);
    assert.deepEqual(await getRows(), [`waits: ${code}`, 'waits: -']);
  }
  await relayAndRun();
  assert.deepEqual(ran, [1, 2]);
  assert.equal(warn.mock.callCount(), 1);
});

test('O6: a unique key applies after the commit', async (t) => {
  const { client, ran, relayAndRun } = await setUp(t);
  for (const onConflict of ['reject', 'ignore', 'replace', 'coalesce']) {
    const unique = { key: 'k', onConflict };
    await client.submit(job('before', { unique, delay: '5s' }));
    const open = await begin(job('after', { unique }));
    await relayAndRun();
    await open.end();
    await relayAndRun();
    assert.deepEqual(ran.splice(0), ['before', 'after']);
  }
});

test('O7: a task runs although its empty queue was removed before the commit', async (t) => {
  const { client, ran, relayAndRun } = await setUp(t);
  await client.run('note', 'before');
  const open = await begin(job('after'));
  await relayAndRun();
  await client.purgeTasks(0);
  await client.queues.reset('note');
  await relayAndRun();
  await open.end();
  await relayAndRun();
  assert.deepEqual(ran, ['before', 'after']);
});

test('O3: with five writers and two relays that are killed, 500 tasks run once, in order, and each has its event', async (t) => {
  await db.query('truncate outbox; create table accounts (name int primary key, tasks int[])');
  const managers = [process.env.QUORATE_MANAGERS as string];
  const client = new QuorateClient({ managers, token: process.env.QUORATE_TOKEN });
  const ran: number[][] = [[], [], []];
  const handlers = { book: (n: number) => void ran[n % 3].push(n) };
  const worker = new Worker({ managers, token: process.env.QUORATE_WORKER_TOKEN, handlers });
  t.after(() => Promise.all([worker.close(), client.close()]));
  await worker.start();
  // Both runs of this file use one cluster, and each must count its own events.
  const queue = hasCommitOrder ? 'by-commit' : 'by-insert';
  await client.queues.upsert(queue, { ordered: true, maxPending: 20 });

  const ended: unknown[] = [];
  async function readEvents() {
    const filter = { queue, since: new Date(0), signal: AbortSignal.timeout(200_000) };
    for await (const event of client.events({ ...filter, types: ['task.succeeded'] }))
      if (ended.push(event.id) === 500) return;
  }
  async function write(writer: number) {
    for (const n of range(100).map((each) => each * 5 + writer)) {
      const task = job(n, { queue, group: `account-${n % 3}` }, 'book');
      const { connection, end } = await (hasCommitOrder ? begin(task) : begin());
      // The lock on the account's row makes its list the order of the commits.
      await connection.query(
        'insert into accounts values ($1, $2) on conflict (name) do update set tasks = accounts.tasks || $2',
        [n % 3, [n]],
      );
      if (!hasCommitOrder) await enqueue(connection, task);
      await end();
    }
  }
  let kills = 0;
  async function restartRelay(moment: string) {
    while (ended.length < 500 && !t.signal.aborted) {
      const child = fork(new URL('killed-relay.mjs', import.meta.url), [moment]);
      const [code, signal] = await once(child, 'exit');
      if (signal === 'SIGKILL') kills++;
      else assert.equal(code, 0);
    }
  }
  await Promise.all([readEvents(), ...range(5).map(write), ...['before', 'after'].map(restartRelay)]);
  await relay(db, client);
  t.diagnostic(`${kills} relays were killed`);
  assert.ok(kills > 0);
  assert.equal(new Set(ended).size, 500);
  const { rows } = await db.query('select tasks from accounts order by name');
  assert.deepEqual(
    ran,
    rows.map(({ tasks }) => tasks),
  );
  assert.deepEqual(await getRows(), []);
});
