/**
 * Paused tasks are never started. Running attempts continue.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned. `events` are those of
 * the latest batch, where `placeable` wakes the scheduler.
 */

import { MAX_PAUSES } from '../../../../../src/cluster/commands/queues/pause.ts';
import { longestWaitSinceMs } from '../../../../../src/cluster/state/queues/start-order.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import { bare, Cluster } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

/** Without a queue, this pauses the whole cluster. */
const pause = (queue: string | null = null): Command => ({ type: 'pause', queue });
const resume = (queue: string | null = null): Command => ({ type: 'resume', queue });
const resize = { run: { type: 'handler', name: 'resize', input: null } } as const;

t.test('pausing a queue holds its tasks, and others still run', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { slots: 9 } });
  cluster.submit('before', resize);
  cluster.place();

  cluster.one(pause('resize'), 'ok');
  const sinceMs = cluster.at;
  cluster.wait(5).one(pause('resize'), 'ok');
  t.same([...cluster.state.paused], [['resize', sinceMs]]);

  cluster.submit('a', resize);
  cluster.submit('b');
  t.same(cluster.place(), { b: 'n' });
  // An explicit assignment is refused too, which the epoch 0 shows.
  t.same(
    cluster.one(
      { type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('n') }] },
      'assigned',
    ).epochs,
    [0],
  );
  t.match(explain(cluster.state, cluster.task('a')), {
    summary: /Its queue is paused since 1000000/,
    unblock: [/quorate queues resume resize/],
  });
  t.equal(
    longestWaitSinceMs(cluster.state.queues, cluster.state.paused),
    null,
    'a paused task does not count as waiting for a node',
  );

  cluster.report('before', 'succeeded');
  cluster.one(resume('resize'), 'ok');
  t.same(cluster.events, [{ type: 'placeable' }]);
  t.same(cluster.place(), { a: 'n' });
});

t.test(
  'pausing everything includes programs, and a queue paused by name stays paused',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n', { capacity: { slots: 9 } });
    cluster.submit('program', { run: { type: 'exec', argv: ['true'] } });
    cluster.submit('a', resize);

    cluster.apply(pause('resize'), pause());
    t.same(cluster.place(), {});
    t.match(explain(cluster.state, cluster.task('program')), {
      summary: /The whole cluster is paused/,
      unblock: [/quorate resume\./],
    });

    cluster.one(resume(), 'ok');
    t.same(cluster.place(), { program: 'n' });

    cluster.one(resume('resize'), 'ok');
    t.same(cluster.place(), { a: 'n' });
  },
);

t.test('a paused quarantined task is not retried', async (t) => {
  const cluster = new Cluster();
  const startWorker = (start: number) => cluster.register('n', { incarnation: `worker.${start}` });

  // The worker crashes twice while it has the task, which puts the task in quarantine.
  startWorker(1);
  cluster.submit('a');
  cluster.place();
  startWorker(2);
  cluster.place();
  startWorker(3);

  cluster.one(pause('work'), 'ok');
  t.same(cluster.place(), {});

  cluster.one(resume('work'), 'ok');
  t.same(cluster.place(), { a: 'n' });
});

t.test('at most 1000 queues can be paused', async (t) => {
  const { apply } = bare();
  apply(...Array.from({ length: MAX_PAUSES }, (_, at) => pause(`h${at}`)));
  t.match(apply(pause('one more'), pause('h0'), resume('h1'), pause('one more')).outcomes, [
    { code: 'tooManyPauses' },
    { code: 'ok' },
    { code: 'ok' },
    { code: 'ok' },
  ]);
});
