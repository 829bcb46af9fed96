/**
 * Ordered groups that halt at a failure.
 *
 * When a task of such a group fails, the later tasks wait until the failed task is retried or
 * skipped. A task `w:a` is the member `:a` of the workflow `w`.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `start` submits and starts a task.
 * `job(id, options, ...dependencies)` describes a task. Appending `children('a', 'w')` gives the
 * task `a` the child `w:0`.
 */

import { selectPurge } from '../../../../src/cluster/queries/tasks/retention.ts';
import type { Command } from '../../../../src/model/command.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import {
  add,
  array,
  assign,
  cancel,
  children,
  deleteTask,
  job,
  putSchedule,
  retry,
  Story,
  setQueue,
  trigger,
  withLinks,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const GROUPED = { group: 'g' };
/** Lets the group continue without the failed task `id`. */
const resumeAfter = (id: string, queue = 'work'): Command => ({
  type: 'resume',
  queue,
  after: taskId(id),
});
const afterEndOf = (id: string) => ({ dependsOn: [{ id: taskId(id), on: 'finished' as const }] });

/** A cluster whose queue `work` is ordered and halts on a failure. */
class HaltingCluster extends Story {
  constructor(...commands: Command[]) {
    super();
    this.accepts(setQueue('work', { ordered: true, haltOnFailure: true }), ...commands);
  }

  /** Runs all that the scheduler starts, and returns the ids in order. Only `failing` fails. */
  drain({ failing = '' } = {}): string {
    const started = Object.keys(this.place());
    for (const id of started) this.end(id, id === failing ? 'failed' : 'succeeded');
    if (started.length === 0) return '';
    return `${started.join(' ')} ${this.drain({ failing })}`.trim();
  }

  purge(): this {
    return this.accepts({ type: 'purge', upTo: this.state.finishedSeq });
  }
}

/** Submits a task to the group `g` for each letter of `ids`. */
const inGroup = (ids: string): Command[] => [...ids].map((id) => submit(id, GROUPED));

t.test('a failure halts only its group, and each retry runs in its old place', async (t) => {
  const cluster = new HaltingCluster(...inGroup('abc'));
  t.equal(cluster.drain({ failing: 'b' }), 'a b');
  // The epoch 0 means that the task was not assigned.
  cluster.refuses(assign('c'), { code: 'assigned', epochs: [0] });

  cluster.accepts(submit('x', { group: 'other' }), { type: 'resume', queue: 'work' });
  t.equal(cluster.drain(), 'x');

  cluster.accepts(setQueue('work', { maxPending: 1 }));
  t.equal(cluster.accepts(retry('b')).drain({ failing: 'b' }), 'b');
  t.equal(cluster.accepts(retry('b')).drain(), 'b c');
});

t.test('a halt outlasts the tasks of its group, purges, and the setting', async (t) => {
  const cluster = new HaltingCluster(
    submit('x'),
    add(withLinks(workflow('w', job(':a', GROUPED)), afterEndOf('x'))),
  );
  t.equal(cluster.drain({ failing: 'w:a' }), 'x w:a');
  t.equal(selectPurge(cluster.state, cluster.leader.finished, 1, () => true).slots, 0);

  cluster
    .wait(1e9)
    .purge()
    .accepts(setQueue('work', { haltOnFailure: false }), submit('b', GROUPED));
  t.equal(cluster.drain(), '');

  t.equal(cluster.accepts(retry('w')).drain(), 'w:a b');
  t.equal(cluster.purge().state.counts.succeeded, 0);
});

t.test(
  'a resume after the task, its delete, or the end of the order lets a group continue',
  async (t) => {
    for (const command of [
      resumeAfter('a'),
      deleteTask('a'),
      { type: 'resetQueue', name: 'work' } as const,
    ]) {
      const cluster = new HaltingCluster(...inGroup('ab'));
      t.equal(cluster.drain({ failing: 'a' }), 'a');
      t.equal(cluster.accepts(command).drain(), 'b');
      t.equal(cluster.state.queues.keptByHalts.size, 0);
    }
  },
);

t.test('a cancel and an allowed failure halt nothing', async (t) => {
  const cluster = new HaltingCluster(
    submit('a', { ...GROUPED, allowFailure: true }),
    ...inGroup('bc'),
    cancel('b'),
  );
  t.equal(cluster.drain({ failing: 'a' }), 'a c');
});

t.test('a task that fails while it waits halts the group when its turn comes', async (t) => {
  // The clock begins at 1,000,000, so these tasks miss their deadline after 10 ms.
  const late = (id: string) => submit(id, { ...GROUPED, deadline: 1_000_010 });
  const cluster = new HaltingCluster(submit('a', GROUPED), late('b'), late('c'), ...inGroup('de'));

  t.equal(cluster.wait(20).accepts({ type: 'tick' }).drain(), 'a');
  t.equal(cluster.accepts(resumeAfter('c')).drain({ failing: 'd' }), 'd');
  t.equal(cluster.accepts(resumeAfter('c')).drain(), '', 'a repeat skips no later failure');

  cluster.refuses(resumeAfter('typo'), { code: 'taskNotFound' });
  cluster.refuses(resumeAfter('d', 'other'), { code: 'taskNotFound' });
  cluster.refuses(resumeAfter('e'), { code: 'taskNotFinished' });
  cluster.refuses(setQueue('work', { ordered: false }), { code: 'haltNeedsOrder' });
});

t.test(
  'the retry of a workflow keeps the order of its members, cleanups and later tasks',
  async (t) => {
    for (const [cleanup, ids] of [
      [job(':c', GROUPED), 'w:c'],
      [array(':c', 2, GROUPED), 'w:c:0 w:c:1'],
    ] as const) {
      const members = [
        job(':a', GROUPED),
        job(':b', GROUPED, ':a'),
        withLinks(cleanup, afterEndOf(':b')),
      ];
      const cluster = new HaltingCluster(add(workflow('w', ...members)), submit('x', GROUPED));

      t.equal(cluster.drain({ failing: 'w:a' }), 'w:a');
      t.equal(cluster.accepts(retry('w:a')).drain(), `w:a w:b ${ids} x`);
    }
  },
);

t.test('a child that is retried keeps its place', async (t) => {
  const cluster = new HaltingCluster()
    .start('p')
    .append('p', children('p', 'k', job(':0', GROUPED)));
  t.equal(cluster.accepts(submit('x', GROUPED)).drain({ failing: 'k:0' }), 'k:0');
  t.equal(cluster.accepts(retry('k:0')).drain(), 'k:0 x');
});

t.test('a task does not return to a place at which it would wait for a later one', async (t) => {
  const cluster = new HaltingCluster(
    submit('a', GROUPED),
    add(job('b', GROUPED, 'a')),
    submit('x', GROUPED),
  );
  t.equal(cluster.drain({ failing: 'a' }), 'a');

  cluster.accepts(resumeAfter('a'), retry('a'));
  cluster.refuses(retry('b'), { code: 'retryRejected', reason: /^at its place in group g/ });
  t.equal(cluster.accepts(resumeAfter('b'), retry('b')).drain(), 'x a b');
});

t.test('tasks without a group are ordered and halted as one group', async (t) => {
  const cluster = new HaltingCluster(...[...'abc'].map((id, priority) => submit(id, { priority })));
  t.equal(cluster.drain({ failing: 'b' }), 'a b');
  cluster.refuses(assign('c'), { code: 'assigned', epochs: [0] });

  t.equal(cluster.accepts(submit('x', GROUPED)).drain(), 'x');
  t.equal(cluster.accepts(retry('b')).drain(), 'b c');
});

for (const onConflict of ['reject', 'ignore', 'replace', 'coalesce'] as const)
  t.test(
    `a task behind the halt keeps its key, but does not block the retry: ${onConflict}`,
    async (t) => {
      const keyed = { ...GROUPED, unique: { key: 'k', onConflict } };
      const cluster = new HaltingCluster(submit('a', keyed));
      t.equal(cluster.drain({ failing: 'a' }), 'a');

      cluster.accepts(submit('b', keyed), retry('a'));
      t.same(cluster.state.uniqueKeys.getUnfinished('k', [job('b')]), ['b']);
      t.equal(cluster.drain({ failing: 'a' }), 'a');
      t.equal(cluster.accepts(retry('a')).drain(), 'a b');
    },
  );

t.test('a key still blocks the retry if its holder is not behind the halt', async (t) => {
  const unique = { key: 'k' };
  const conflict = { code: 'uniqueConflict', holder: 'b' } as const;
  const cluster = new HaltingCluster(submit('a', { ...GROUPED, unique }));

  t.equal(cluster.drain({ failing: 'a' }), 'a');
  cluster.accepts(submit('b', { group: 'other', unique })).refuses(retry('a'), conflict);
  t.equal(cluster.drain(), 'b');
  t.equal(cluster.accepts(retry('a')).drain(), 'a');
});

t.test('a key blocks a retry that ends no halt', async (t) => {
  const conflict = { code: 'uniqueConflict', holder: 'b' } as const;
  const keyed = { ...GROUPED, unique: { key: 'k', ttl: 60_000 } };
  const cluster = new HaltingCluster(
    submit('x', GROUPED),
    submit('a', { ...GROUPED, unique: { key: 'k' } }),
    cancel('a'),
  );

  t.equal(cluster.drain({ failing: 'x' }), 'x');
  cluster.accepts(submit('b', keyed)).refuses(retry('a'), conflict);
});

t.test('a key that a finished task keeps blocks the retry', async (t) => {
  const cluster = new HaltingCluster(submit('a', { ...GROUPED, unique: { key: 'k' } }));
  t.equal(cluster.drain({ failing: 'a' }), 'a');

  cluster.accepts(submit('b', { group: 'other', unique: { key: 'k', ttl: 60_000 } }));
  t.equal(cluster.drain(), 'b');
  cluster.refuses(retry('a'), { code: 'uniqueConflict', holder: 'b' });
});

for (const overlap of ['skip', 'replace'] as const) {
  const unique = { key: 's', onConflict: overlap === 'skip' ? 'reject' : overlap } as const;

  t.test(`the next run of a schedule does not block the retry: ${overlap}`, async (t) => {
    const cluster = new HaltingCluster(
      putSchedule({ overlap, task: job('', { ...GROUPED, unique }) }),
      trigger('a'),
    );
    t.equal(cluster.drain({ failing: 'a' }), 'a');
    t.equal(cluster.accepts(trigger('b'), retry('a')).drain({ failing: 'a' }), 'a');
    t.equal(cluster.accepts(retry('a')).drain(), 'a b');
  });

  for (const retried of ['a', 'a:x'])
    t.test(
      `the next run of a workflow does not block the retry: ${overlap}, retry ${retried}`,
      async (t) => {
        const flow = workflow('', job(':x', GROUPED));
        const task = { ...flow, own: { ...flow.own, unique: job('', { unique }).own.unique } };
        const cluster = new HaltingCluster(putSchedule({ overlap, task }), trigger('a'));

        t.equal(cluster.drain({ failing: 'a:x' }), 'a:x');
        t.equal(cluster.accepts(trigger('b')).drain(), '');
        t.equal(cluster.accepts(retry(retried)).drain(), 'a:x b:x');
        t.equal(cluster.state.tasks.size, 0);
      },
    );
}

t.test('a member with a key passes the member of a later workflow', async (t) => {
  const member = job(':x', { ...GROUPED, unique: { key: 'k', onConflict: 'ignore' } });
  const cluster = new HaltingCluster(add(workflow('a', member)));

  t.equal(cluster.drain({ failing: 'a:x' }), 'a:x');
  t.equal(cluster.accepts(add(workflow('b', member))).drain(), '');
  t.equal(cluster.accepts(retry('a')).drain(), 'a:x b:x');
});
