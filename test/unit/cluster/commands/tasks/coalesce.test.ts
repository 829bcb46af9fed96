/**
 * Unique keys where they meet retries, limits and bulk calls.
 *
 * With `coalesce`, a new task takes the place of a waiting task with its key, and waits for a
 * running one. `replace` also cancels the running task. `Cluster` applies commands to three
 * replicas that must agree. `one(command, code)` asserts the outcome, `place` runs the scheduler
 * and returns the node of each task that it assigns, and `wait` advances `at`, the time of the next
 * batch.
 */

import type { SpecRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import type { NodeEntry } from '../../../../../src/cluster/state/entries.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { Unique } from '../../../../../src/model/task.ts';
import { Cluster, changesIn, handler, item, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const MODES = ['reject', 'ignore', 'replace', 'coalesce'] as const;
/** A submit with the unique key that all these tests share. */
const submitKeyed = (
  id: string,
  onConflict: Unique['onConflict'] = 'coalesce',
  request: Partial<SpecRequest> = {},
) =>
  submit(id, {
    unique: { key: 'k', ttl: 0, maxWait: 0, onConflict },
    backoff: { delay: 60_000 },
    ...request,
  });
const startTasks = (cluster: Cluster): string[] => Object.keys(cluster.place());

/** A cluster in which the task `first` holds the key and is on a node. */
function withRunning(request: Partial<SpecRequest> = {}): Cluster {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.apply(submitKeyed('first', 'coalesce', request));
  startTasks(cluster);
  return cluster;
}

/** `first` has postponed itself, and waits behind `a` and `b`. */
function withPostponed(): Cluster {
  const cluster = withRunning();
  cluster.apply(submit('a'), submit('b'));

  const { status } = cluster.task('first');
  const { id: nodeId, session } = [...cluster.state.nodes.values()][0] as NodeEntry;
  const postpone = { delay: 0, queue: false };
  const items = [Object.assign(item('first', status.epoch, 'released'), { postpone })];
  cluster.one({ type: 'report', nodeId, session, items }, 'reported');
  return cluster;
}

t.test('new input does not bring a postponed task back to the front', async (t) => {
  const cluster = withPostponed();
  cluster.apply(submitKeyed('second'), submit('c'));
  t.same(startTasks(cluster), ['a', 'b', 'second', 'c']);
});

t.test('after a restart, a postponed task does not push the backlog into the heap', async (t) => {
  // Tasks that arrive in order are `listed`, which is cheaper than the heap that sorts the others.
  const { restarted } = withPostponed();
  restarted.restart();
  t.same(
    ['a', 'b'].map((id) => restarted.state.tasks.get(taskId(id))?.queued),
    ['listed', 'listed'],
  );
});

for (const mode of ['replace', 'coalesce'] as const) {
  t.test(`maxWait bounds a debounce by delay or runAt, over restarts (${mode})`, async (t) => {
    for (const option of ['delay', 'runAt']) {
      const cluster = new Cluster();
      cluster.register('n');
      const unique = { key: 'k', ttl: 0, maxWait: 2500, onConflict: mode };
      const due = () => (option === 'delay' ? { delay: 1000 } : { runAt: cluster.at + 1000 });
      for (const id of 'abcd') cluster.wait(700).apply(submit(id, { unique, ...due() }));

      // 2,100 ms have passed since the first submit, so maxWait ends in 400 ms.
      cluster.wait(399).apply({ type: 'tick' });
      t.same(startTasks(cluster), [], option);

      cluster.wait(1).apply({ type: 'tick' });
      t.same(startTasks(cluster), ['d'], option);
    }
  });

  t.test(`${mode}: the last input runs, in every state of the earlier task`, async (t) => {
    for (const state of ['delayed', 'due', 'assigned', 'running', 'failed', 'succeeded'] as const) {
      const cluster = new Cluster();
      cluster.register('n');
      cluster.apply(submitKeyed('first', mode, { delay: state === 'delayed' ? 1e6 : 0 }));
      if (state !== 'due') startTasks(cluster);
      if (state === 'running' || state === 'failed' || state === 'succeeded')
        cluster.report('first', state);

      cluster.apply(submitKeyed('second', mode), submitKeyed('last', mode));
      // A repeat of a replaced submit does not bring its input back.
      cluster.one(submitKeyed('second', mode), 'existing');
      if (state === 'assigned' || state === 'running') cluster.report('first', 'succeeded');

      cluster.wait(60_000).apply({ type: 'tick' });
      t.same(startTasks(cluster), ['last'], state);
    }
  });

  t.test(`${mode}: of five inputs in one period, the fifth runs`, async (t) => {
    const cluster = new Cluster();
    cluster.register('n');

    for (const id of 'abcde') {
      cluster.wait(400).apply(submitKeyed(id, mode, { delay: 1000 }));
      t.same(startTasks(cluster), []);
    }

    cluster.wait(1000).apply({ type: 'tick' });
    t.same(startTasks(cluster), ['e']);
  });

  t.test(`new input does not end a backoff (${mode})`, async (t) => {
    const cluster = withRunning();
    cluster.report('first', 'failed');
    cluster.apply(submitKeyed('a', mode));

    cluster.wait(59_999).apply(submitKeyed('b', mode));
    t.same(startTasks(cluster), []);

    cluster.wait(1).apply({ type: 'tick' });
    t.same(startTasks(cluster), ['b']);
  });

  t.test(`${mode}: a full queue takes new input, and a rejection cancels nothing`, async (t) => {
    const cluster = withRunning();
    cluster.apply(
      { type: 'upsertQueue', merge: true, name: 'work', settings: { maxPending: 1 } },
      submit('filler'),
    );
    cluster.one(submitKeyed('a', mode), 'queueFull');
    t.notOk(cluster.task('first').status.cancelRequested);

    startTasks(cluster);
    cluster.one(submitKeyed('a', mode), 'submitted');
    cluster.one(submitKeyed('b', mode), 'submitted');
  });
}

t.test('one task runs with all its attempts, and then the newest', async (t) => {
  const cluster = withRunning();
  cluster.apply(submitKeyed('a'), submitKeyed('b'));
  t.match(cluster.task('a').status, { state: 'cancelled', replacedBy: 'b' });
  t.same(startTasks(cluster), []);

  cluster.report('first', 'failed');
  cluster.wait(60_000).apply(submitKeyed('c'));
  t.same(startTasks(cluster), ['first']);

  cluster.report('first', 'succeeded');
  t.same(startTasks(cluster), ['c']);
});

t.test('replace cancels both the running and the waiting task', async (t) => {
  const cluster = withRunning();
  cluster.apply(submitKeyed('a'), submitKeyed('b', 'replace'));
  cluster.report('first', 'failed');

  for (const id of ['first', 'a'])
    t.match(cluster.task(id).status, { state: 'cancelled', replacedBy: 'b' });
  t.same(startTasks(cluster), ['b']);
});

t.test('a retry is rejected while another task holds the key', async (t) => {
  const cluster = withRunning({ maxAttempts: 1 });
  cluster.apply(submitKeyed('a'));
  cluster.report('first', 'failed');
  t.equal(cluster.one({ type: 'retry', taskId: taskId('first') }, 'uniqueConflict').holder, 'a');
});

t.test('the same key twice in one call equals two calls', async (t) => {
  for (const mode of MODES) {
    const commands = [submitKeyed('a', mode), submitKeyed('b', mode)];
    const [bulk, single] = [[commands], commands.map((command) => [command])].map((calls) => {
      const cluster = new Cluster();
      cluster.register('n');
      return [
        calls.flatMap((call) => cluster.apply(...call).map(({ code }) => code)),
        startTasks(cluster),
        cluster.state.counts,
      ];
    });
    t.same(bulk, single, mode);
  }
});

t.test('a key that changes all the time keeps its position in a backlog', async (t) => {
  const cluster = new Cluster();
  const large = { run: { ...handler, input: 'x'.repeat(20_000) } };
  cluster.apply(
    submit('ahead'),
    submitKeyed('a'),
    ...Array.from({ length: 40 }, (_, index) => submit(`t${index}`)),
  );

  cluster.apply(submitKeyed('b', 'coalesce', large));
  cluster.apply(submitKeyed('c', 'coalesce', large));
  cluster.apply(submitKeyed('d'));

  cluster.register('n', { capacity: { slots: 3 } });
  t.same(startTasks(cluster), ['ahead', 'd', 't0']);

  const events = changesIn(cluster.state.recorder.all, cluster.leader.finished, { task: 'd' });
  t.same(
    events.map(({ after }) => after),
    ['pending', 'assigned'],
  );
});

t.test("keys belong to their queue, and never lead to another handler's task", async (t) => {
  const cluster = withRunning({
    unique: { key: 'k', ttl: 1000, maxWait: 0, onConflict: 'reject' },
  });
  const run = { ...handler, name: 'count' };
  cluster.one(submitKeyed('own-queue', 'ignore', { run }), 'submitted');
  for (const mode of MODES)
    cluster.one(submitKeyed('a', mode, { run, queue: 'work' }), 'uniqueConflict');

  cluster.report('first', 'succeeded');
  t.equal(
    cluster.one(submitKeyed('a', 'ignore', { run, queue: 'work' }), 'uniqueConflict').holder,
    'first',
  );
});
