/** At most one task holds a unique key, and at most one more waits for it to finish. */

import type { Command } from '../../../src/model/command.js';
import { taskId } from '../../../src/model/ids.js';
import type { Unique } from '../../../src/model/model.js';
import { explain } from '../../../src/scheduler/explain/explain.js';
import t from '../../exact-tap.js';
import { Cluster, submit } from './helpers.js';

const unique = (
  onConflict: Unique['onConflict'] = 'reject',
  forMs = 0,
  key = 'k',
): { unique: Unique } => ({ unique: { key, ttl: forMs, maxWait: 0, onConflict } });
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });

t.test('reject: a second task is rejected until the first has finished', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.submit('a', unique());
  t.match(c.one(submit('b', unique()), 'uniqueConflict'), { taskId: 'b', key: 'k', holder: 'a' });
  c.one(submit('a', unique()), 'existing');
  c.submit('other', unique('reject', 0, 'another key'));
  c.place();
  c.one(submit('b', unique()), 'uniqueConflict');
  c.report('a', 'failed');
  c.one(submit('b', unique()), 'uniqueConflict');
  c.wait(1000).one({ type: 'tick' }, 'ok');
  c.place();
  c.report('a', 'succeeded');
  c.submit('b', unique());
  c.one(cancel('b'), 'ok');
  c.submit('c', unique());
});

t.test('ignore: the response names the task that holds the key', async (t) => {
  const c = new Cluster();
  c.register('n');
  const { revision } = c.submit('a', unique());
  c.place();
  t.same(c.one(submit('b', unique('ignore')), 'existing'), {
    code: 'existing',
    taskId: 'a',
    state: 'assigned',
    revision,
  });
  t.equal(c.state.tasks.size, 1);
});

t.test(
  'replace: a waiting task is replaced at once; a running one is stopped first, and only the newest task follows it',
  async (t) => {
    const c = new Cluster();
    c.submit('a', unique());
    c.submit('b', unique('replace'));
    t.match(c.task('a').status, { state: 'cancelled', result: { error: /replaced by task b/ } });
    c.register('n');
    c.place();
    c.report('b', 'running');
    c.submit('c', unique('replace'));
    t.match(c.events, [{ type: 'stop', taskId: 'b', reason: 'cancelled' }]);
    t.same(c.place(), {}, 'c waits for b to finish');
    t.match(
      explain(c.state, c.task('c')).summary,
      /It waits until task b has ended, because that task has the same unique key/,
    );
    t.match(c.one(submit('x', unique()), 'uniqueConflict'), { holder: 'c' });
    c.submit('d', { ...unique('replace'), delay: 50 });
    t.equal(c.stateOf('c'), 'cancelled');
    c.report('b', 'cancelled');
    t.equal(c.stateOf('b'), 'cancelled');
    t.same(c.place(), {}, 'd has a delay of its own');
    c.wait(50).one({ type: 'tick' }, 'ok');
    t.same(c.place(), { d: 'n' });
  },
);

t.test(
  'replace: cancelling the waiting replacement leaves the key with the first task',
  async (t) => {
    const c = new Cluster();
    c.register('n');
    c.submit('a', unique());
    c.place();
    c.submit('b', unique('replace'));
    c.one(cancel('b'), 'ok');
    t.match(c.one(submit('c', unique()), 'uniqueConflict'), { holder: 'a' });
    c.report('a', 'succeeded');
    c.submit('c', unique());
  },
);

t.test(
  'a key with a duration outlives its task, survives restarts, and then expires',
  async (t) => {
    const c = new Cluster();
    c.register('n');
    const { revision } = c.submit('a', unique('reject', 1000));
    c.place();
    c.wait(10).report('a', 'succeeded');
    t.match(c.one(submit('b', unique()), 'uniqueConflict'), { holder: 'a' });
    t.same(c.one(submit('b', unique('ignore')), 'existing'), {
      code: 'existing',
      taskId: 'a',
      state: 'succeeded',
      revision,
    });
    c.one({ type: 'purge', upTo: 1 }, 'ok');
    c.wait(989).one(submit('b', unique()), 'uniqueConflict');
    c.wait(1).submit('b', unique('reject', 1000));
    c.place();
    c.report('b', 'succeeded');
    c.submit('c', unique('replace'));
    t.equal(
      c.stateOf('b'),
      'succeeded',
      'a finished task is not replaced, but its key is taken over',
    );
    c.one(cancel('c'), 'ok');
    t.equal(c.state.uniqueKeys.size, 0);
  },
);

t.test('a failed task cannot be retried while another task holds its key', async (t) => {
  const c = new Cluster();
  c.submit('a', unique('reject', 1000));
  c.one(cancel('a'), 'ok');
  c.one({ type: 'retry', taskId: taskId('a') }, 'ok');
  c.one(cancel('a'), 'ok');
  c.wait(1000).submit('b', unique());
  t.match(c.one({ type: 'retry', taskId: taskId('a') }, 'uniqueConflict'), { holder: 'b' });
});

t.test('handlers neither block nor replace programs, nor the other way round', async (t) => {
  const handler = { type: 'handler', name: 'nobody' } as const;
  const program = { type: 'exec', argv: ['true'] } as const;
  for (const [first, second] of [
    [handler, program],
    [program, handler],
  ] as const)
    for (const onConflict of ['reject', 'ignore', 'replace'] as const) {
      const c = new Cluster();
      c.submit('a', { run: first, ...unique('reject', 1000) });
      c.submit('b', { run: second, ...unique(onConflict) });
      t.same(c.state.uniqueKeys.getUnfinished('k', c.state.queues.classes.values()).toSorted(), [
        'a',
        'b',
      ]);
      c.apply(cancel('a'), cancel('b'));
      c.one({ type: 'retry', taskId: taskId('b') }, 'ok');
      t.match(c.one(submit('c', { run: first, ...unique() }), 'uniqueConflict'), { holder: 'a' });
    }
});
