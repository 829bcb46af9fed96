/** Ordered groups that halt at a failure. */

import { selectPurge } from '../../../../src/cluster/queries/retention.js';
import type { Command } from '../../../../src/model/command.js';
import { taskId } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { NEWEST_VERSION, submit } from '../helpers.js';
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
} from './story.js';

const G = { group: 'g' };
const resumeAfter = (id: string, queue = 'work'): Command => ({
  type: 'resume',
  queue,
  after: taskId(id),
});
const always = (id: string) => ({ dependsOn: [{ id: taskId(id), on: 'finished' as const }] });

class Halting extends Story {
  constructor(...commands: Command[]) {
    super();
    this.accepts(setQueue('work', { ordered: true, haltOnFailure: true }), ...commands);
  }

  /** Runs all that the scheduler starts, and returns the ids in order. Only `failing` fail. */
  drain(...failing: string[]): string {
    const started = Object.keys(this.place());
    for (const id of started) this.end(id, failing.includes(id) ? 'failed' : 'succeeded');
    return started.length === 0 ? '' : `${started.join(' ')} ${this.drain(...failing)}`.trim();
  }

  purge(): this {
    return this.accepts({ type: 'purge', upTo: this.state.finishedSeq });
  }
}
const inGroup = (ids: string): Command[] => [...ids].map((id) => submit(id, G));

t.test('a failure halts only its group, and each retry runs in its old place', async (t) => {
  const c = new Halting(...inGroup('abc'));
  t.equal(c.drain('b'), 'a b');
  c.refuses(assign('c'), { code: 'assigned', epochs: [0] });
  c.accepts(submit('x', { group: 'other' }), { type: 'resume', queue: 'work' });
  t.equal(c.drain(), 'x');
  c.accepts(setQueue('work', { maxPending: 1 }));
  t.equal(c.accepts(retry('b')).drain('b'), 'b');
  t.equal(c.accepts(retry('b')).drain(), 'b c');
});

t.test('a halt outlasts the tasks of its group, purges, and the setting', async (t) => {
  const c = new Halting(submit('x'), add(withLinks(workflow('w', job(':a', G)), always('x'))));
  t.equal(c.drain('w:a'), 'x w:a');
  t.equal(selectPurge(c.state, c.leader.finished, 1, () => true).slots, 0);
  c.wait(1e9)
    .purge()
    .accepts(setQueue('work', { haltOnFailure: false }), submit('b', G));
  t.equal(c.drain(), '');
  t.equal(c.accepts(retry('w')).drain(), 'w:a b');
  t.equal(c.purge().state.counts.succeeded, 0);
});

t.test(
  'a resume after the task, its delete, or the end of the order lets a group continue',
  async (t) => {
    for (const way of [
      resumeAfter('a'),
      deleteTask('a'),
      { type: 'resetQueue', name: 'work' } as const,
    ]) {
      const c = new Halting(...inGroup('ab'));
      t.same(
        [c.drain('a'), c.accepts(way).drain(), c.state.queues.keptByHalts.size],
        ['a', 'b', 0],
      );
    }
  },
);

t.test('a cancel and an allowed failure halt nothing', async (t) => {
  const c = new Halting(submit('a', { ...G, allowFailure: true }), ...inGroup('bc'), cancel('b'));
  t.equal(c.drain('a'), 'a c');
});

t.test('a task that fails while it waits halts the group when its turn comes', async (t) => {
  const late = (id: string) => submit(id, { ...G, deadline: 1_000_010 });
  const c = new Halting(submit('a', G), late('b'), late('c'), ...inGroup('de'));
  t.equal(c.wait(20).accepts({ type: 'tick' }).drain(), 'a');
  t.equal(c.accepts(resumeAfter('c')).drain('d'), 'd');
  t.equal(c.accepts(resumeAfter('c')).drain(), '', 'a repeat skips no later failure');
  c.refuses(resumeAfter('typo'), { code: 'taskNotFound' });
  c.refuses(resumeAfter('d', 'other'), { code: 'taskNotFound' });
  c.refuses(resumeAfter('e'), { code: 'taskNotFinished' });
  c.refuses(setQueue('work', { ordered: false }), { code: 'haltNeedsOrder' });
});

t.test(
  'the retry of a workflow keeps the order of its members, cleanups and later tasks',
  async (t) => {
    for (const [cleanup, ids] of [
      [job(':c', G), 'w:c'],
      [array(':c', 2, G), 'w:c:0 w:c:1'],
    ] as const) {
      const members = [job(':a', G), job(':b', G, ':a'), withLinks(cleanup, always(':b'))];
      const c = new Halting(add(workflow('w', ...members)), submit('x', G));
      t.equal(c.drain('w:a'), 'w:a');
      t.equal(c.accepts(retry('w:a')).drain(), `w:a w:b ${ids} x`);
    }
  },
);

t.test('a child that is retried keeps its place', async (t) => {
  const c = new Halting().start('p').append('p', children('p', 'k', job(':0', G)));
  t.equal(c.accepts(submit('x', G)).drain('k:0'), 'k:0');
  t.equal(c.accepts(retry('k:0')).drain(), 'k:0 x');
});

t.test('a task does not return to a place at which it would wait for a later one', async (t) => {
  const c = new Halting(submit('a', G), add(job('b', G, 'a')), submit('x', G));
  t.equal(c.drain('a'), 'a');
  c.accepts(resumeAfter('a'), retry('a'));
  c.refuses(retry('b'), { code: 'retryRejected', reason: /^at its place in group g/ });
  t.equal(c.accepts(resumeAfter('b'), retry('b')).drain(), 'x a b');
});

t.test('tasks without a group are ordered and halted as one group', async (t) => {
  const c = new Halting(...[...'abc'].map((id, priority) => submit(id, { priority })));
  t.equal(c.drain('b'), 'a b');
  c.refuses(assign('c'), { code: 'assigned', epochs: [0] });
  t.equal(c.accepts(submit('x', G)).drain(), 'x');
  t.equal(c.accepts(retry('b')).drain(), 'b c');
});

for (const onConflict of ['reject', 'ignore', 'replace', 'coalesce'] as const)
  t.test(
    `a task behind the halt keeps its key, but does not block the retry: ${onConflict}`,
    async (t) => {
      const keyed = { ...G, unique: { key: 'k', onConflict } };
      const c = new Halting(submit('a', keyed));
      t.equal(c.drain('a'), 'a');
      c.accepts(submit('b', keyed), retry('a'));
      t.same(c.state.uniqueKeys.getUnfinished('k', [job('b')]), ['b']);
      t.equal(c.drain('a'), 'a');
      t.equal(c.accepts(retry('a')).drain(), 'a b');
    },
  );

t.test('a key still blocks the retry if its holder is not behind the halt', async (t) => {
  const unique = { key: 'k' };
  const conflict = { code: 'uniqueConflict', holder: 'b' } as const;
  const c = new Halting(submit('a', { ...G, unique }));
  t.equal(c.drain('a'), 'a');
  c.accepts(submit('b', { group: 'other', unique })).refuses(retry('a'), conflict);
  t.equal(c.drain(), 'b');
  t.equal(c.accepts(retry('a')).drain(), 'a');
});

t.test(
  'a key also blocks a retry that ends no halt, and a key that a finished task keeps',
  async (t) => {
    const conflict = { code: 'uniqueConflict', holder: 'b' } as const;
    const keyed = { ...G, unique: { key: 'k', ttl: 60_000 } };
    const c = new Halting(submit('x', G), submit('a', { ...G, unique: { key: 'k' } }), cancel('a'));
    t.equal(c.drain('x'), 'x');
    c.accepts(submit('b', keyed)).refuses(retry('a'), conflict);

    const kept = new Halting(submit('a', { ...G, unique: { key: 'k' } }));
    t.equal(kept.drain('a'), 'a');
    kept.accepts(submit('b', { ...keyed, group: 'other' }));
    t.equal(kept.drain(), 'b');
    kept.refuses(retry('a'), conflict);
  },
);

t.test('before the upgrade is finished, a key behind the halt blocks the retry', async (t) => {
  const keyed = { ...G, unique: { key: 'k' } };
  const c = new Halting(submit('a', keyed));
  t.equal(c.drain('a'), 'a');
  for (const { state } of [c.leader, c.follower, c.restarted])
    state.version = { ...NEWEST_VERSION, number: 3 };
  c.accepts(submit('b', keyed)).refuses(retry('a'), { code: 'uniqueConflict', holder: 'b' });
});

for (const overlap of ['skip', 'replace'] as const) {
  const unique = { key: 's', onConflict: overlap === 'skip' ? 'reject' : overlap } as const;

  t.test(`the next run of a schedule does not block the retry: ${overlap}`, async (t) => {
    const c = new Halting(putSchedule({ overlap, task: job('', { ...G, unique }) }), trigger('a'));
    t.equal(c.drain('a'), 'a');
    t.equal(c.accepts(trigger('b'), retry('a')).drain('a'), 'a');
    t.equal(c.accepts(retry('a')).drain(), 'a b');
  });

  for (const retried of ['a', 'a:x'])
    t.test(`nor does the next run of a workflow: ${overlap}, retry ${retried}`, async (t) => {
      const flow = workflow('', job(':x', G));
      const task = { ...flow, own: { ...flow.own, unique: job('', { unique }).own.unique } };
      const c = new Halting(putSchedule({ overlap, task }), trigger('a'));
      t.equal(c.drain('a:x'), 'a:x');
      t.equal(c.accepts(trigger('b')).drain(), '');
      t.equal(c.accepts(retry(retried)).drain(), 'a:x b:x');
      t.equal(c.state.tasks.size, 0);
    });
}

t.test('a member with a key passes the member of a later workflow', async (t) => {
  const member = job(':x', { ...G, unique: { key: 'k', onConflict: 'ignore' } });
  const c = new Halting(add(workflow('a', member)));
  t.equal(c.drain('a:x'), 'a:x');
  t.equal(c.accepts(add(workflow('b', member))).drain(), '');
  t.equal(c.accepts(retry('a')).drain(), 'a:x b:x');
});
