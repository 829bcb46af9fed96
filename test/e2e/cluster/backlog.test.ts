/**
 * Real managers with a heap of 256 MiB are filled with each kind of task until they reject submits.
 * LONG=1 runs all kinds, and KIND=NAME one.
 */

import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import { submitUntil } from '../../support/e2e/fill.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(900_000);

const handler = (input: unknown, name = 'nobody') =>
  ({ type: 'handler', name, input }) as TaskRequest['run'];
/** `count` keys and values that only task number `n` has. */
const pairs = (count: number, n: number) =>
  Object.fromEntries(
    Array.from({ length: count }, (_, index) => [`K${n}_${index}`, `${n}.${index}`]),
  );
const OBJECTS = Array.from({ length: 33_000 }, () => ({}));

/** For each kind: how many submits are in flight, and task number n. */
const KINDS: Record<string, readonly [number, (n: number) => TaskRequest]> = {
  // A larger input of a handler is not kept in memory.
  large: [300, () => ({ run: { type: 'exec', argv: ['x'.repeat(100_000)] } })],
  nonLatin: [2000, () => ({ run: handler(`語${'x'.repeat(2000)}`) })],
  objects: [500, () => ({ run: handler(OBJECTS.slice(0, 680)) })],
  // The delay keeps these tasks as whole objects in the manager's heap.
  tiny: [4000, (n) => ({ run: handler(n), delay: '1h' })],
  distinct: [
    2000,
    (n) => ({
      run: handler(n, `h${n}`),
      priority: 1,
      unique: { key: `k${n}` },
      labels: pairs(64, n),
    }),
  ],
  programs: [100, (n) => ({ run: { type: 'exec', argv: ['true'], env: pairs(1024, n) } })],
};

/** A task number that filling the cluster never reaches. */
const UNUSED_NUMBER = 1e9;
const SMALL_HEAP = { NODE_OPTIONS: '--max-old-space-size=256' };
const LONG_TIMEOUT = ['--request-timeout', '90s'];
const { KIND, LONG } = process.env;
const selected = KIND === undefined && LONG === '1' ? Object.keys(KINDS) : [KIND ?? 'large'];

for (const [kind, [atOnce, getTask]] of Object.entries(KINDS)) {
  if (!selected.includes(kind)) continue;
  t.test(
    `a backlog of ${kind} tasks is rejected before a small heap runs out, also after a restart`,
    async (t) => {
      const warned = new Set<string>();
      const cluster = await TestCluster.start(t, {
        workers: [],
        env: SMALL_HEAP,
        onLog: (name, line) => void (line.includes('heapTooSmall') && warned.add(name)),
      });
      const { local, client } = cluster;

      // This submits until the error stateFull, and returns the ids of the accepted tasks.
      const ids = await submitUntil('stateFull', cluster, atOnce, getTask);
      const before = await client.cluster.getSettings();
      t.comment(`${ids.length} tasks, ${JSON.stringify(before)}`);
      t.equal(warned.size, 0, 'no manager warns at a start with an empty state');

      // Only a leader has these warnings, and a busy machine can cause an election at any time.
      let status = '';
      await waitFor(
        'the warnings',
        async () => {
          local.assertNobodyDied();
          status = (await cluster.cli('status')).stdout;
          return /The state takes .*heap of manager m1 is too small/s.test(status);
        },
        () => status,
      );

      // The backlog and the limit survive a restart of all managers.
      local.assertNobodyDied();
      await Promise.all([...local.managers.values()].map((child) => local.kill(child)));
      await Promise.all([1, 2, 3].map((id) => cluster.restart(id)));
      t.same(await client.cluster.getSettings(), before);
      await t.rejects(client.submit(getTask(UNUSED_NUMBER)), {
        code: 'stateFull',
        retryAfterMs: 5000,
      });
      t.equal((await waitFor('a leader', () => local.view())).tasks.pending, ids.length);
      t.equal((await cluster.cli('tasks', ...LONG_TIMEOUT)).code, 0);

      // Cancelling tasks makes room, and a lower limit takes the room away again.
      await Promise.all(ids.slice(0, 128).map(async (id) => void (await client.cancel(id))));
      await client.submit(getTask(UNUSED_NUMBER));

      t.match(
        (await cluster.cli('settings', '--max-state-size', '8MiB', ...LONG_TIMEOUT)).stdout,
        /max-state-size +8 MiB/,
      );
      await t.rejects(client.retry(ids[0] as string), { code: 'stateFull' });

      local.startWorker('w1');
      await waitFor(
        'a worker to join the full cluster',
        async () => (await local.view())?.nodes.ready === 1,
      );
      local.assertNobodyDied();
    },
  );
}
