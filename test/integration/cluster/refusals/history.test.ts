/**
 * Refused signals, and refused writes to the history of a task.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesWithEffect` expects a change. `start` submits and starts a
 * task. `run` starts a pending task. `fill(factor = 1)` limits the state to that multiple of its
 * present size. Appending `children('a', 'w')` gives the task `a` the child `w:0`.
 *
 * The verdict `superseded` means that the write has ended its attempt. In a full cluster, the task
 * is then postponed.
 */

import type { Command, ReportItem, SignalRefusal } from '../../../../src/model/command.ts';
import { epoch, taskId } from '../../../../src/model/ids.ts';
import {
  MAX_ENTRIES,
  MAX_EXPANDED_BYTES,
  MAX_HISTORY_BYTES,
  MAX_STEPS,
  MAX_UNUSED_SIGNAL_BYTES,
  MAX_UNUSED_SIGNALS,
} from '../../../../src/model/steps/history.ts';
import type { SerializedValue } from '../../../../src/model/tasks/payload.ts';
import { item, submit } from '../../../support/cluster/replicas.ts';
import {
  A,
  array,
  cancel,
  children,
  deleteTask,
  type Entry,
  job,
  type Options,
  PROGRAM,
  Story,
  setQueue,
  times,
  verdict,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const BEGIN: Entry = { kind: 'begin', name: 's' };
const step = (payload: SerializedValue): Entry => ({ kind: 'step', name: 's', payload });
const wait = (name: string): Entry => ({ kind: 'wait', name });
const signal = (payload: SerializedValue = '1'): Command => ({
  type: 'signal',
  taskId: A,
  name: 'go',
  payload,
});
const WAKE = { type: 'wake', taskId: A, name: 'go' } as const;
/** A value that declares this length before compression. */
const compressedValue = (length: number) =>
  ({ type: 'json', encoding: 'br', length, sha256: 'x', data: 'AAAA' }) as const;
const checkpoints = (count: number) =>
  times(count, (i) => ({ name: `v${i}`, payload: '1', seen: 0 }));
const rejected = (reason: SignalRefusal) => ({ code: 'signalRejected', reason }) as const;
const childRefused = (error: RegExp) => ({ ...verdict('childRefused'), writes: [{ error }] });
const POSTPONED = { state: 'pending', attempt: 0, attempts: [{ outcome: 'postponed' }] };

/** The report with which the current attempt appends to its history. */
function write(cluster: Story, id: string, entries: Entry[], values = checkpoints(0)): Command {
  const running = item(id, cluster.task(id).status.epoch, 'running');
  return cluster.reportOf({
    ...running,
    write: { seq: cluster.index, entries, values },
  } as ReportItem);
}

t.test('only a handler that has not ended gets signals', async () => {
  const cluster = new Story();
  cluster.refuses(signal(), { code: 'taskNotFound' });
  cluster.accepts(submit('a', { run: PROGRAM })).refuses(signal(), rejected('noHandler'));

  cluster
    .accepts(cancel('a'), deleteTask('a'))
    .start('a')
    .append('a', children('a', 'w'))
    .run('w:0');
  cluster.end('a', 'failed').refuses(signal(), { code: 'taskFinished', state: 'failed' });
  cluster.end('w:0', 'cancelled').refuses(signal(), { code: 'taskFinished', state: 'failed' });
});

t.test('unused signals are limited in size and number', async () => {
  const cluster = new Story();
  cluster
    .start('a')
    .refuses(signal(compressedValue(MAX_UNUSED_SIGNAL_BYTES + 1)), rejected('tooMany'));
  cluster
    .accepts(...times(MAX_UNUSED_SIGNALS, () => signal()))
    .refuses(signal(), rejected('tooMany'));
});

t.test('a full cluster takes only the signals that it can keep or a task waits for', async () => {
  const cluster = new Story();
  cluster.start('a').fill(0.5).refuses(signal(), rejected('stateFull'));

  cluster.append('a', wait('go')).configure({ maxPayloadStorageBytes: 1 });
  cluster.refuses(signal(compressedValue(MAX_EXPANDED_BYTES + 1)), rejected('tooLarge'));
  cluster.refuses(signal('1'.repeat(MAX_HISTORY_BYTES + 1)), rejected('tooLarge'));
  cluster.accepts(signal()).refuses(signal(), rejected('stateFull'));
});

t.test('only a sleep can be woken', async () => {
  const cluster = new Story();
  cluster.refuses(WAKE, { code: 'taskNotFound' });

  cluster.start('a').append('a', wait('go'), { kind: 'sleep', name: 'nap', delay: 1000 });
  cluster.refuses(WAKE, { code: 'notSleeping', name: 'go' });

  cluster
    .accepts({ ...WAKE, name: 'nap' })
    .end('a', 'failed')
    .refuses(WAKE, { code: 'notSleeping' });
});

t.test(
  'a history is limited in entries, checkpoints, stored bytes and expanded bytes',
  async () => {
    const cluster = new Story();
    cluster.start('a').append('a', step(compressedValue(MAX_EXPANDED_BYTES / 2)));

    cluster.refuses(
      write(
        cluster,
        'a',
        times(MAX_ENTRIES, () => BEGIN),
      ),
      verdict('tooLarge'),
    );
    cluster.refuses(write(cluster, 'a', [], checkpoints(MAX_STEPS + 1)), verdict('tooLarge'));
    cluster.refuses(
      write(cluster, 'a', [step('1'.repeat(MAX_HISTORY_BYTES))]),
      verdict('tooLarge'),
    );

    cluster.append('a', step(compressedValue(MAX_EXPANDED_BYTES / 2)));
    cluster.refuses(write(cluster, 'a', [step('1')]), verdict('tooLarge'));
  },
);

t.test('a cancelled task begins no first step', async (t) => {
  const cluster = new Story();
  cluster.start('a').accepts(cancel('a'));
  t.equal(cluster.write('a', [], { values: checkpoints(1) }), 'accepted');

  cluster.refusesWithEffect(write(cluster, 'a', [BEGIN]), verdict('superseded'));
  t.match(cluster.task('a').status, { state: 'cancelled', history: { length: 0 } });
});

t.test('a full cluster finishes what it has begun before another task begins', async (t) => {
  const cluster = new Story();
  cluster.start('a').start('b').start('c').append('a', children('a', 'w')).run('w:0').fill(0.5);
  cluster.refusesWithEffect(write(cluster, 'b', [BEGIN]), verdict('superseded'));

  // A child may begin, because its parent has. Then the disk is full instead of the state.
  cluster.append('w:0', BEGIN).fill(9).configure({ maxPayloadStorageBytes: 1 });
  cluster.refusesWithEffect(write(cluster, 'c', [BEGIN]), verdict('superseded'));
  for (const id of ['b', 'c']) t.match(cluster.task(id).status, { ...POSTPONED, history: null });
});

t.test(
  'without storage, a node lets only its oldest attempt write, unless that is stuck',
  async () => {
    const cluster = new Story();
    cluster
      .start('plain')
      .start('a', { timeout: 1000 })
      .start('b')
      .append('a', BEGIN)
      .append('b', BEGIN);

    cluster
      .configure({ maxPayloadStorageBytes: 1 })
      .refuses(write(cluster, 'b', [step('1')]), verdict('stateFull'));

    cluster
      // An empty write needs no room. Once `a` is stuck beyond its timeout, `b` may write too.
      .append('b')
      .append('a', step('1'))
      .accepts({ type: 'timeoutAttempt', taskId: A, epoch: epoch(2) });
    cluster.append('b', step('1'));
  },
);

t.test('a full state refuses parallel waits, and stores the steps beside them', async (t) => {
  const cluster = new Story();
  cluster
    .start('a')
    .start('b')
    .append('b', wait('1'), wait('2'), wait('3'))
    .append('a', BEGIN)
    .fill(0.5);

  cluster.refusesWithEffect(
    write(cluster, 'a', [step('1'), wait('1'), wait('2'), wait('3')]),
    verdict('superseded'),
  );
  t.match(cluster.task('a').status, { ...POSTPONED, history: { length: 2, steps: 1 } });
  t.same(cluster.state.histories.listWaits(A), []);

  cluster.fill(0.9).append('b', wait('4'));
});

t.test('children that could never run are refused', async () => {
  const cluster = new Story();
  const unique = { key: 'k' };
  cluster.accepts(setQueue('work', { ordered: true }), submit('taken'));
  cluster.start('a', { unique, group: 'g' }).append('a', BEGIN);
  const start = (options: Options, id = 'w') =>
    write(cluster, 'a', [step('1'), children('a', id, job(':0', options))]);

  cluster.refuses(start({ unique }), childRefused(/would wait forever/));
  cluster.refuses(start({ group: 'g' }), childRefused(/would wait forever/));
  cluster.refuses(start({}, 'taken'), childRefused(/rejected with taskConflict/));
  cluster
    .fill()
    .refuses(start({ labels: { large: 'x'.repeat(50_000) } }), childRefused(/by themselves/));
});

t.test('only one line of descent starts children in a full state', async (t) => {
  const cluster = new Story();
  cluster.accepts(...times(20, (i) => submit(`t${i}`)));
  for (const id of ['a', 'b', 'c']) cluster.start(id).append(id, BEGIN);

  cluster
    .fill(0.9)
    .refuses(write(cluster, 'a', [children('a', 'b')]), childRefused(/rejected with taskConflict/));

  // `a` is the first to exceed the limit. From then on, only its descendants may do so.
  cluster.fill(0.6).append('a', children('a', 'w'));
  cluster.refusesWithEffect(write(cluster, 'c', [children('c', 'x')]), verdict('superseded'));
  cluster
    .fill(0.9)
    .refusesWithEffect(write(cluster, 'b', [children('b', 'x')]), verdict('superseded'));
  for (const id of ['b', 'c'])
    t.match(cluster.task(id).status, { ...POSTPONED, history: { length: 1 } });
  t.equal(cluster.state.tasks.has(taskId('x')), false);
});

t.test('a recursion ends after 16 generations, if the state is far above its limit', async () => {
  const cluster = new Story();
  cluster.accepts(...times(20, (i) => submit(`t${i}`))).register('n', { capacity: { slots: 20 } });
  cluster.start('w0:0');
  const descend = (depth: number) => children(`w${depth - 1}:0`, `w${depth}`, job(':0'));

  for (let depth = 1; depth <= 16; depth++)
    cluster
      .fill(0.5)
      .append(`w${depth - 1}:0`, descend(depth))
      .run(`w${depth}:0`);

  cluster
    .append('w16:0', BEGIN)
    .refuses(write(cluster, 'w16:0', [descend(17)]), childRefused(/too deeply/));

  // With some room the depth is no obstacle, but the ids of an array's elements must still be free.
  const elements = children('w16:0', 'x', array(':0', 1));
  cluster.fill(9).accepts(submit('x:0:0')).fill(0.9);
  cluster.refuses(write(cluster, 'w16:0', [elements]), childRefused(/rejected with taskConflict/));
  cluster.append('w16:0', descend(17));
});
