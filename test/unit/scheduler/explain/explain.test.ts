/**
 * What `explain` says about a pending task: why it waits, its position, and what would help.
 *
 * `Cluster` is a state machine in memory, and `place` runs one pass of the scheduler. By default, a
 * node has four slots, and a task is in the queue `work`. `canSee` limits a caller to some queues.
 */

import { taskId } from '../../../../src/model/ids.ts';
import { PENDING_REASONS } from '../../../../src/model/queue.ts';
import type { ExplainContext } from '../../../../src/scheduler/explain/context.ts';
import { explain } from '../../../../src/scheduler/explain/explain.ts';
import { findPendingReason } from '../../../../src/scheduler/explain/pending-reason.ts';
import { Cluster, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { slow } from '../../../support/slow.ts';

const explainTask = (cluster: Cluster, id: string, context: Partial<ExplainContext> = {}) =>
  explain(cluster.state, cluster.task(id), { scheduler: cluster.scheduler, ...context });

t.test('a pending task has one reason, on leader and follower', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { slots: 3 } });
  cluster.apply(
    { type: 'pause', queue: 'paused' },
    { type: 'upsertQueue', name: 'one', settings: { concurrency: 1 }, merge: false },
  );

  // Each pending task is named after the reason that it should get.
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } as const;
  cluster.apply(submit('suspended'));
  cluster.place();
  cluster.suspend('suspended', [{ kind: 'wait', name: 'go' }]);

  // `holder` takes the unique key that `dependency` will wait for, and `first` uses up the
  // concurrency of the queue `one`. They keep two of the three slots.
  cluster.apply(submit('backoff'), submit('holder', { unique }), submit('first', { queue: 'one' }));
  cluster.place();
  cluster.report('backoff', 'failed');

  const resources = { slots: 3 };
  cluster.apply(
    submit('scheduled', { resources, delay: 5 }),
    submit('paused', { resources, queue: 'paused' }),
    submit('limit', { resources, queue: 'one' }),
    submit('dependency', { resources, unique }),
    submit('noSuchNode', { resources: { slots: 4 } }),
    submit('capacity', { resources, priority: -1 }),
  );
  cluster.place();

  // A slowed node needs peers, so cluster/commands/nodes/circuit-breaker.slow.test.ts covers that
  // reason.
  for (const reason of PENDING_REASONS.filter((candidate) => candidate !== 'nodeSlowed')) {
    const { id } = cluster.task(reason);
    t.equal(findPendingReason(cluster.state, id, cluster.at, cluster.scheduler), reason);
    // A follower has no scheduler.
    t.equal(findPendingReason(cluster.follower.state, id, cluster.at, null), reason);
  }

  t.equal(explainTask(cluster, 'first').pendingReason, null);
  t.equal(
    explainTask(cluster, 'capacity').reservation?.taskId,
    'capacity',
    'none of the others reserves',
  );
  t.match(
    explainTask(cluster, 'limit').summary,
    containing('The limit concurrency of queue one holds it back.'),
  );
});

t.test('explain names the task ahead in an ordered group', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.apply({ type: 'upsertQueue', name: 'work', settings: { ordered: true }, merge: false });
  cluster.apply(submit('a', { group: 'g', delay: 1000 }), submit('b', { group: 'g' }));

  t.same(cluster.place(), {});
  t.match(explainTask(cluster, 'b').summary, containing('task a must finish first'));
  t.same(explainTask(cluster, 'b').unblock, ['Wait for task a, or cancel it.']);

  cluster.submit('c', { group: 'g', priority: 9 });
  cluster.place();
  t.equal(explainTask(cluster, 'c').position, 2, 'a priority changes no position there');
});

slow.test('the position of a task is its real turn among all groups', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 1 } });
  cluster.submit('running');
  cluster.place();

  const ids: string[] = [];
  const add = (id: string, options: Parameters<typeof submit>[1]): void => {
    ids.push(id);
    cluster.apply(submit(id, options));
  };
  for (let i = 0; i < 6; i++) add(`large${i}`, { group: 'large' });
  for (let i = 0; i < 39; i++) add(`single${i}`, { group: `g${i}` });
  for (let i = 0; i < 3; i++) add(`plain${i}`, {});
  for (let i = 0; i < 2; i++) add(`last${i}`, { group: 'last' });
  cluster.place();

  const estimates = ids.map((id) => explainTask(cluster, id).position);

  // Run the tasks one by one. With `running` at index 0, a task's index is its real position.
  const started = ['running'];
  while (started.length <= ids.length) {
    cluster.report(started.at(-1) as string, 'succeeded');
    started.push(Object.keys(cluster.place())[0] as string);
  }

  t.same(
    estimates,
    ids.map((id) => started.indexOf(id)),
  );
});

t.test('a raised limit takes effect in the next pass', async (t) => {
  for (const limit of [
    (concurrency: number) => ({ concurrency }),
    (concurrency: number) => ({ perGroup: { concurrency } }),
  ]) {
    const cluster = new Cluster();
    cluster.register('n');
    for (const id of 'abcd') cluster.submit(id, { group: 'g' });
    const startsWithLimit = (concurrency: number) => {
      cluster.apply({
        type: 'upsertQueue',
        name: 'work',
        settings: limit(concurrency),
        merge: false,
      });
      return Object.keys(cluster.place());
    };

    t.same([startsWithLimit(1), cluster.place(), startsWithLimit(3)], [['a'], {}, ['b', 'c']]);
  }
});

t.test('explain lists all work that competes for the same nodes, and no other', async (t) => {
  const cluster = new Cluster();
  const capabilities = (...handlers: string[]) => ({ capabilities: { programs: false, handlers } });
  const submitsOf = (name: string, length: number) =>
    Array.from({ length }, (_, i) => submit(`${name}${i}`, { run: { type: 'handler', name } }));

  cluster.register('n', capabilities('mail', 'transcode'));
  cluster.register('other', capabilities('report'));
  cluster.apply(...submitsOf('transcode', 250), ...submitsOf('report', 9));
  cluster.place();
  cluster.apply(...submitsOf('mail', 3));
  cluster.place();

  const getRecentWaits = (queue: string) =>
    queue === 'mail' ? { count: 100, meanMs: 50_000, maxMs: 100_000 } : null;
  t.same(explainTask(cluster, 'mail1', { getRecentWaits }).facts, [
    'It is number 2 in queue mail.',
    'On the same nodes, queue transcode has 4 running and 246 pending, up to priority 0.',
    'On the same nodes, queue mail has 0 running and 2 more pending, up to priority 0.',
    'Waiting time of the last 100 starts in its queue: mean 50 s, longest 100 s.',
  ]);

  t.notMatch(
    JSON.stringify(explainTask(cluster, 'mail1', { canSee: (name) => name === 'mail' })),
    containing('transcode'),
  );
});

t.test('explain does not deny the backlog that the limit of a group holds back', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  const settings = { perGroup: { concurrency: 1 } };
  cluster.apply({ type: 'upsertQueue', name: 'work', settings, merge: false });
  for (const id of 'abcd') cluster.submit(id, { group: 'g' });
  cluster.place();

  t.equal(explainTask(cluster, 'c').facts.at(-1), 'On the same nodes, queue work has 1 running.');
});

t.test(
  'explain shows the reservation, and advises a priority only if other tasks wait',
  async (t) => {
    const cluster = new Cluster();
    const advice = (id: string) =>
      /quorate update.*/.exec(explainTask(cluster, id).unblock.join())?.[0];
    cluster.register('n');
    cluster.submit('running');
    cluster.place();

    cluster.apply(
      submit('large', { resources: { slots: 4 }, priority: 5, queue: 'big' }),
      submit('small'),
    );
    cluster.place();

    t.ok(explainTask(cluster, 'large').facts.includes('Node n is reserved for it.'));
    t.match(explainTask(cluster, 'small').nodes, [
      { fits: false, reasons: [{ detail: /for task large/ }] },
    ]);
    t.notMatch(
      JSON.stringify(explainTask(cluster, 'small', { canSee: (name) => name === 'work' })),
      /large|big/,
    );
    t.equal(advice('small'), 'quorate update small --priority N.');

    cluster.apply({ type: 'cancel', taskId: taskId('small'), reason: '' });
    t.equal(advice('large'), undefined);
  },
);
