/**
 * At most one task holds a unique key, and at most one more waits for it to finish.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */

import type { Command } from '../../../../../src/model/command.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { Unique } from '../../../../../src/model/task.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import { Cluster, submit } from '../../../../support/cluster/replicas.ts';
import { add, job, workflow } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';

const unique = (
  onConflict: Unique['onConflict'] = 'reject',
  ttl = 0,
  key = 'k',
): { unique: Unique } => ({ unique: { key, ttl, maxWait: 0, onConflict } });
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });

t.test('reject: a second task is rejected until the first has finished', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', unique());
  t.match(cluster.one(submit('b', unique()), 'uniqueConflict'), {
    taskId: 'b',
    key: 'k',
    holder: 'a',
  });
  cluster.one(submit('a', unique()), 'existing');

  cluster.submit('other', unique('reject', 0, 'another key'));
  cluster.place();
  cluster.one(submit('b', unique()), 'uniqueConflict');

  // The task has attempts left, so it keeps the key during its backoff.
  cluster.report('a', 'failed');
  cluster.one(submit('b', unique()), 'uniqueConflict');

  cluster.wait(1000).one({ type: 'tick' }, 'ok');
  cluster.place();
  cluster.report('a', 'succeeded');
  cluster.submit('b', unique());

  cluster.one(cancel('b'), 'ok');
  cluster.submit('c', unique());
});

t.test('ignore: the response names the task that holds the key', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  const { revision } = cluster.submit('a', unique());
  cluster.place();

  t.same(cluster.one(submit('b', unique('ignore')), 'existing'), {
    code: 'existing',
    taskId: 'a',
    state: 'assigned',
    revision,
  });
  t.equal(cluster.state.tasks.size, 1);
});

t.test(
  'replace: a waiting task is replaced at once; a running one is stopped first, and only the newest task follows it',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', unique());
    cluster.submit('b', unique('replace'));
    t.match(cluster.task('a').status, {
      state: 'cancelled',
      result: { error: /replaced by task b/ },
    });

    cluster.register('n');
    cluster.place();
    cluster.report('b', 'running');

    cluster.submit('c', unique('replace'));
    t.match(cluster.events, [{ type: 'stop', taskId: 'b', reason: 'cancelled' }]);
    t.same(cluster.place(), {}, 'c waits for b to finish');
    t.match(
      explain(cluster.state, cluster.task('c')).summary,
      /It waits until task b has ended, because that task has the same unique key/,
    );
    t.match(cluster.one(submit('x', unique()), 'uniqueConflict'), { holder: 'c' });

    cluster.submit('d', { ...unique('replace'), delay: 50 });
    t.equal(cluster.stateOf('c'), 'cancelled');

    cluster.report('b', 'cancelled');
    t.equal(cluster.stateOf('b'), 'cancelled');
    t.same(cluster.place(), {}, 'd has a delay of its own');

    cluster.wait(50).one({ type: 'tick' }, 'ok');
    t.same(cluster.place(), { d: 'n' });
  },
);

t.test(
  'replace: cancelling the waiting replacement leaves the key with the first task',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a', unique());
    cluster.place();

    cluster.submit('b', unique('replace'));
    cluster.one(cancel('b'), 'ok');
    t.match(cluster.one(submit('c', unique()), 'uniqueConflict'), { holder: 'a' });

    cluster.report('a', 'succeeded');
    cluster.submit('c', unique());
  },
);

t.test(
  'a key with a duration outlives its task, survives restarts, and then expires',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    const { revision } = cluster.submit('a', unique('reject', 1000));
    cluster.place();
    cluster.wait(10).report('a', 'succeeded');

    t.match(cluster.one(submit('b', unique()), 'uniqueConflict'), { holder: 'a' });
    t.same(cluster.one(submit('b', unique('ignore')), 'existing'), {
      code: 'existing',
      taskId: 'a',
      state: 'succeeded',
      revision,
    });

    cluster.one({ type: 'purge', upTo: 1 }, 'ok');
    // This is 999 ms after the submit, from which the duration counts.
    cluster.wait(989).one(submit('b', unique()), 'uniqueConflict');

    cluster.wait(1).submit('b', unique('reject', 1000));
    cluster.place();
    cluster.report('b', 'succeeded');

    cluster.submit('c', unique('replace'));
    t.equal(
      cluster.stateOf('b'),
      'succeeded',
      'a finished task is not replaced, but its key is taken over',
    );

    cluster.one(cancel('c'), 'ok');
    t.equal(cluster.state.uniqueKeys.size, 0);
  },
);

t.test('a failed task cannot be retried while another task holds its key', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a', unique('reject', 1000));
  cluster.one(cancel('a'), 'ok');
  cluster.one({ type: 'retry', taskId: taskId('a') }, 'ok');

  cluster.one(cancel('a'), 'ok');
  cluster.wait(1000).submit('b', unique());
  t.match(cluster.one({ type: 'retry', taskId: taskId('a') }, 'uniqueConflict'), { holder: 'b' });
});

t.test('handlers neither block nor replace programs, nor the other way round', async (t) => {
  const handler = { type: 'handler', name: 'nobody' } as const;
  const program = { type: 'exec', argv: ['true'] } as const;
  for (const [first, second] of [
    [handler, program],
    [program, handler],
  ] as const)
    for (const onConflict of ['reject', 'ignore', 'replace'] as const) {
      const cluster = new Cluster();
      cluster.submit('a', { run: first, ...unique('reject', 1000) });
      cluster.submit('b', { run: second, ...unique(onConflict) });
      t.same(
        cluster.state.uniqueKeys
          .getUnfinished('k', cluster.state.queues.classes.values())
          .toSorted(),
        ['a', 'b'],
      );

      cluster.apply(cancel('a'), cancel('b'));
      cluster.one({ type: 'retry', taskId: taskId('b') }, 'ok');
      t.match(cluster.one(submit('c', { run: first, ...unique() }), 'uniqueConflict'), {
        holder: 'a',
      });
    }
});

for (const ttl of [0, 60_000])
  t.test(`ignore: a task waits for a holder that is being cancelled (ttl ${ttl})`, async (t) => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a', unique('ignore', ttl));
    cluster.place();
    cluster.one(cancel('a'), 'ok');

    cluster.one(submit('b', unique('ignore', ttl)), 'submitted');
    t.match(cluster.one(submit('c', unique('ignore', ttl)), 'existing'), { taskId: 'b' });
    t.same(cluster.place(), {});

    // The second caller gives up too.
    cluster.one(cancel('b'), 'ok');
    cluster.one(submit('d', unique('ignore', ttl)), 'submitted');
    cluster.report('a', 'cancelled');
    t.same(cluster.place(), { d: 'n' });
  });

t.test('the ttl of a cancelled task stops reject, but not ignore', async () => {
  const cluster = new Cluster();
  cluster.submit('a', unique('ignore', 60_000));
  cluster.one(cancel('a'), 'ok');

  cluster.one(submit('b', unique('reject')), 'uniqueConflict');
  cluster.one(submit('b', unique('ignore')), 'submitted');
});

for (const role of ['holds', 'waits for'])
  t.test(
    `ignore: a member that ${role} the key is not joined once its workflow is cancelled`,
    async (t) => {
      const cluster = new Cluster();
      cluster.register('n');
      if (role === 'waits for') cluster.submit('holder', unique());
      cluster.place();
      cluster.apply(add(workflow('w', job(':member', unique('coalesce')))));
      t.match(cluster.one(submit('b', unique('ignore')), 'existing'), { taskId: 'w:member' });

      // Within one batch, the cancel has not reached the member yet.
      cluster.apply(cancel('w'), submit('b', unique('ignore')));
      t.same(
        ['w', 'w:member'].map((id) => cluster.stateOf(id)),
        ['cancelled', 'cancelled'],
      );

      if (role === 'waits for') cluster.report('holder', 'succeeded');
      t.same(cluster.place(), { b: 'n' });
    },
  );
