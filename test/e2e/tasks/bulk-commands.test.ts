import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { defineHandlers, Worker } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

/** Forwards to a manager, but refuses some routes. */
async function startFront(t: Test, target: string, refusedRoutes: readonly string[]) {
  const urls: string[] = [];
  const server = createServer((incoming, response) => {
    const { method, url = '', headers } = incoming;
    urls.push(url);
    if (method === 'POST' && refusedRoutes.some((route) => url.split('?')[0] === route)) {
      response.writeHead(405, { 'content-type': 'application/problem+json' });
      response.end(JSON.stringify({ code: 'methodNotAllowed', detail: 'use GET, DELETE' }));
      return;
    }
    const forwarded = request(target + url, { method, headers }, async (answer) => {
      // A client that learned the manager's own address would go around the front.
      const body = await text(answer).catch(() => '');
      const { 'content-length': _, ...others } = answer.headers;
      response.writeHead(answer.statusCode ?? 502, others);
      response.end(body.replaceAll(target, `http://${headers.host}`));
    });
    incoming.pipe(forwarded.on('error', () => response.destroy()));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close().closeAllConnections());
  return { urls, address: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
}

t.test('update, cancel, retry and delete', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  const queue = 'mail';

  const list = async (state: 'pending' | 'cancelled') =>
    (await client.listTasks({ queue, state })).map(({ id }) => id);
  const ids = Array.from({ length: 40 }, (_, n) => `${queue}-${n}`);
  const tasks = ids.map((id, n) => ({
    id,
    name: queue,
    input: 'Hello',
    ...(n < 10 && { group: 'g' }),
  }));
  await client.submitMany(tasks);

  const selection = ['--queue', queue, '--without-group', '--text', 'hELLO', '--ignore-case'];
  t.match(await cluster.cli('update', '--state', 'pending', ...selection, '--priority', '5'), {
    code: 0,
    stderr: /30 tasks updated, 0 rejected/,
  });
  const priorities = (await client.listTasks({ queue })).map(({ priority }) => priority);
  t.same(priorities, [...Array(10).fill(0), ...Array(30).fill(5)]);

  const named = ids.toReversed();
  for (const [verb, state] of [
    ['cancel', 'cancelled'],
    ['retry', 'pending'],
  ] as const) {
    const { code, stdout, stderr } = await cluster.cli(verb, 'absent', ...named);
    t.not(code, 0);
    t.match(stderr, /absent/);
    t.equal(stdout, named.map((id) => `${id}  ${state}\n`).join(''), verb);
  }
  t.same(await list('pending'), named, 'the tasks are queued in the order of their names');

  await client.cancelTasks({ queue });
  const { stdout } = await cluster.cli('delete', '--state', 'cancelled', ...selection, '--json');
  t.same(JSON.parse(stdout), {
    total: 30,
    changed: 30,
    descendants: 0,
    rejectedCount: 0,
    rejected: [],
  });
  t.same((await list('cancelled')).sort(), ids.slice(0, 10));

  for (const id of ['by-id', 'by-filter']) {
    const array = { from: 1, to: 4 };
    await client.submit('x', null, { id, array, queue: id });
    await client.cancel(id);
    await client.waitFor(id);

    const args = id === 'by-id' ? [id] : ['--state', 'cancelled', '--kind', 'workflow'];
    const dryRun = await cluster.cli('delete', ...args, '--dry-run');
    t.match(dryRun.stderr, /1 task and 4 descendants would be deleted/);
    const { stdout, stderr } = await cluster.cli('delete', ...args);
    t.match(stdout + stderr, /deleted with 4 descendants|1 task and 4 descendants deleted/);
  }

  for (const id of ['delete', 'update', 'retry-named']) {
    await client.submit('x', null, { id });
    await client.cancel(id);
    t.equal((await client.getTask(id)).id, id, 'a task may be named like a route');
    await client.deleteTask(id);
  }
});

t.test('a cancel of named tasks sends single calls only where they are needed', async (t) => {
  const cluster = await TestCluster.start(t, {
    plainText: 'a proxy reads the requests',
    managers: 1,
    workers: [],
  });
  const { client } = cluster;
  const direct = cluster.local.addresses[0] as string;

  const effects: string[] = [];
  const handlers = defineHandlers({
    done: () => null,
    async reserve(_: null, { step, waitForSignal }) {
      await step('hold', () => {}, { undo: () => void effects.push('release') });
      await waitForSignal('paid');
    },
  });
  const worker = new Worker({ managers: [direct], handlers, logger: silentLogger });
  await worker.start();
  t.teardown(() => worker.close({ timeout: 0 }));

  await client.run('done', null, { id: 'done' });
  await client.submit('reserve', null, { id: 'seat' });
  await waitFor('the wait for the payment', async () => {
    const checkpoints = await client.listCheckpoints('seat');
    return checkpoints.some(({ name }) => name === 'paid') || null;
  });
  t.equal((await client.cancel('seat', { force: true })).undo, 'outstanding');

  async function cancelThroughFront(refusedRoutes: string[], ...others: string[]) {
    const front = await startFront(t, direct, refusedRoutes);
    const submitted = await client.submitMany(Array.from({ length: 70 }, () => ({ name: 'idle' })));
    const ids = submitted.map(({ id }) => id);

    const result = await cluster.cli('cancel', ...ids, ...others, '--managers', front.address);
    t.same(
      result.stdout.split('\n').slice(0, ids.length),
      ids.map((id) => `${id}  cancelled`),
    );
    const singles = front.urls.flatMap((url) => /^\/v1\/tasks\/(.+)\/cancel$/.exec(url)?.[1] ?? []);
    return { ...result, ids, singles };
  }

  const shared = await cancelThroughFront([], 'done', 'seat', 'absent');
  // On a slow machine, some snapshots may be replaced by single calls.
  t.ok(shared.ids.some((id) => !shared.singles.includes(id)));
  t.same(shared.singles.filter((id) => !shared.ids.includes(id)).sort(), [
    'absent',
    'done',
    'seat',
  ]);
  t.match(shared.stderr, /taskFinished.*taskNotFound/s);
  t.equal((await client.waitFor('seat')).undo, 'done');
  t.same(effects, ['release']);

  const refused = await cancelThroughFront(['/v1/waits']);
  t.equal(refused.code, 0, 'a proxy may forbid the shared request');
  t.same(new Set(refused.singles), new Set(refused.ids));
});
