import type { Command } from '../../../src/model/command.js';
import { taskId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { Cluster, submit } from './helpers.js';

const update = (id: string, change: { priority?: number; runAt?: number }): Command => ({
  type: 'updateTask',
  taskId: taskId(id),
  ...change,
});

for (const group of ['', 'g'])
  t.test(`a new priority moves a task through the backlog of group '${group}'`, async (t) => {
    const c = new Cluster();
    c.apply(...Array.from({ length: 40 }, (_, index) => submit(`t${index}`, { group })));
    c.apply(
      update('t20', { priority: 1 }),
      update('t0', { priority: -1 }),
      update('t1', { runAt: c.at + 1000 }),
      update('t2', { runAt: 0 }),
    );
    c.register('n', { capacity: { slots: 2 } });
    t.same(Object.keys(c.place()), ['t20', 't2']);
    c.one(update('t20', { priority: 2 }), 'taskNotPending');
    c.one(update('none', { priority: 2 }), 'taskNotFound');
  });

t.test('now ends a delay and a backoff, but no pause and no wait for a key', async (t) => {
  const c = new Cluster();
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'coalesce' } as const;
  c.register('n');
  c.submit('a', { delay: 5000, deadline: c.at + 9000, unique });
  c.one(update('a', { runAt: c.at + 9000, priority: 3 }), 'deadlineExceeded');
  t.equal(c.task('a').options.priority, 0);
  c.apply({ type: 'pause', queue: 'work' }, update('a', { runAt: 0 }));
  t.same(c.place(), {});
  c.apply({ type: 'resume', queue: 'work' });
  t.same(c.place(), { a: 'n' });
  c.submit('b', { delay: 5000, unique });
  c.report('a', 'failed');
  c.apply(update('b', { runAt: 0 }), update('a', { priority: 1 }));
  t.same(c.place(), {});
  c.apply(update('a', { runAt: 0 }));
  t.same(c.place(), { a: 'n' });
});

t.test('the original submit is recognized after updates, a retry and a delete', async (t) => {
  const c = new Cluster();
  const original = submit('a', { priority: 1, delay: 5000 });
  const cancel: Command = { type: 'cancel', taskId: taskId('a'), reason: '' };
  const check = (...commands: Command[]): void => {
    for (const command of commands) c.one(command, 'ok');
    c.one(original, 'existing');
    c.one(submit('a', { priority: 2, delay: 5000 }), 'taskConflict');
  };
  c.apply(original);
  check(update('a', { priority: 2 }));
  check(update('a', { runAt: 0 }));
  check(cancel, { type: 'retry', taskId: taskId('a') });
  t.match(c.task('a'), { options: { priority: 2 }, own: { delay: 0 } });
  check(cancel, { type: 'deleteTask', taskId: taskId('a'), retryWindowMs: 1000 });
});
