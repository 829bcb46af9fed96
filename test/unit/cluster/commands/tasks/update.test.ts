/**
 * Changes to the priority and the start time of a pending task.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */

import type { Command } from '../../../../../src/model/command.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import { Cluster, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const update = (id: string, change: { priority?: number; runAt?: number }): Command => ({
  type: 'updateTask',
  taskId: taskId(id),
  ...change,
});

for (const group of ['', 'g'])
  t.test(`a new priority moves a task through the backlog of group '${group}'`, async (t) => {
    const cluster = new Cluster();
    cluster.apply(...Array.from({ length: 40 }, (_, index) => submit(`t${index}`, { group })));

    cluster.apply(
      update('t20', { priority: 1 }),
      update('t0', { priority: -1 }),
      update('t1', { runAt: cluster.at + 1000 }),
      update('t2', { runAt: 0 }),
    );
    cluster.register('n', { capacity: { slots: 2 } });
    t.same(Object.keys(cluster.place()), ['t20', 't2']);

    cluster.one(update('t20', { priority: 2 }), 'taskNotPending');
    cluster.one(update('none', { priority: 2 }), 'taskNotFound');
  });

t.test(
  'runAt 0 ends a delay and a backoff, but neither a pause nor a wait for a key',
  async (t) => {
    const cluster = new Cluster();
    const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'coalesce' } as const;
    cluster.register('n');
    cluster.submit('a', { delay: 5000, deadline: cluster.at + 9000, unique });

    cluster.one(update('a', { runAt: cluster.at + 9000, priority: 3 }), 'deadlineExceeded');
    t.equal(cluster.task('a').options.priority, 0);

    cluster.apply({ type: 'pause', queue: 'work' }, update('a', { runAt: 0 }));
    t.same(cluster.place(), {});

    cluster.apply({ type: 'resume', queue: 'work' });
    t.same(cluster.place(), { a: 'n' });

    // Now `b` waits for the unique key, and `a` for its backoff.
    cluster.submit('b', { delay: 5000, unique });
    cluster.report('a', 'failed');
    cluster.apply(update('b', { runAt: 0 }), update('a', { priority: 1 }));
    t.same(cluster.place(), {});

    cluster.apply(update('a', { runAt: 0 }));
    t.same(cluster.place(), { a: 'n' });
  },
);

t.test('the original submit is recognized after updates, a retry and a delete', async (t) => {
  const cluster = new Cluster();
  const original = submit('a', { priority: 1, delay: 5000 });
  const cancel: Command = { type: 'cancel', taskId: taskId('a'), reason: '' };
  const applyAndResubmit = (...commands: Command[]): void => {
    for (const command of commands) cluster.one(command, 'ok');
    cluster.one(original, 'existing');
    cluster.one(submit('a', { priority: 2, delay: 5000 }), 'taskConflict');
  };

  cluster.apply(original);
  applyAndResubmit(update('a', { priority: 2 }));
  applyAndResubmit(update('a', { runAt: 0 }));
  applyAndResubmit(cancel, { type: 'retry', taskId: taskId('a') });
  t.match(cluster.task('a'), { options: { priority: 2 }, own: { delay: 0 } });
  applyAndResubmit(cancel, { type: 'deleteTask', taskId: taskId('a'), retryWindowMs: 1000 });
});
