/**
 * The managers' side of a task's history (docs/internals/state.md#the-history-of-a-task).
 *
 * A history is the list of entries from which a handler continues. An attempt appends its steps and
 * waits with `cluster.write`, which returns the managers' verdict. The managers append `end N` when
 * the wait at index N is over, and `reopen N` when a retry withdraws entry N. `cluster.suspend`
 * also appends, and then takes the task off its node.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */

import { toTemplate } from '../../../../../src/cluster/commands/workflows/check-submit.ts';
import {
  getStepKey,
  listChildResults,
  readHistory,
} from '../../../../../src/cluster/queries/steps/history.ts';
import { checkpointViews } from '../../../../../src/cluster/queries/steps/views.ts';
import { takeChanges } from '../../../../../src/cluster/state/dirty-set.ts';
import { stateBytes } from '../../../../../src/cluster/state/usage.ts';
import type { Command, CommandOf } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { queueOf } from '../../../../../src/model/queue.ts';
import type { EntryWrite } from '../../../../../src/model/steps/history.ts';
import { type TaskTemplate, WORKFLOW_RUN } from '../../../../../src/model/task.ts';
import type { SerializedValue } from '../../../../../src/model/tasks/payload.ts';
import { nextDueMs } from '../../../../../src/scheduler/timers.ts';
import { Cluster, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { containing } from '../../../../support/pattern.ts';

type Entry = EntryWrite<TaskTemplate>;
type Options = Parameters<typeof submit>[1];

const A = taskId('a');
const TICK = { type: 'tick' } as const;
const RETRY = { type: 'retry', taskId: A } as const;
const FINAL_ERROR = { error: 'it failed', nonRetryable: true };
/** A step begins. The handler has seen the entries below the index `seen`, and so acts on them. */
const begin = (name: string, seen = 0): Entry => ({ kind: 'begin', name, seen });
const step = (name: string, payload: SerializedValue = '1'): Entry => ({
  kind: 'step',
  name,
  payload,
});
const failure = (name: string): Entry => ({ kind: 'failure', name, error: 'it failed' });
const sleep = (name: string, delay: number): Entry => ({ kind: 'sleep', name, delay });
const wait = (name: string, delay?: number): Entry => ({
  kind: 'wait',
  name,
  ...(delay && { delay }),
});
const signal = (
  name: string,
  payload: SerializedValue,
  requestId?: string,
): CommandOf<'signal'> => ({
  type: 'signal',
  taskId: A,
  name,
  payload,
  ...(requestId && { requestId }),
});
/** A value that declares this length before compression. */
const compressedValue = (length: number) =>
  ({ type: 'json', encoding: 'br', length, sha256: 'x', data: 'AAAA' }) as const;
const times = <Item>(count: number, make: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => make(index));

/** Children named "c" in the workflow `id`. Their ids are ID:0, ID:1 and so on. */
function children(owner: string, id: string, ...memberOptions: Options[]): Entry {
  const members = memberOptions.map((options, index) => ({
    ...toTemplate((submit('child', options) as CommandOf<'submit'>).task),
    id: `:${index}` as TaskTemplate['id'],
  }));
  const workflow = { digest: '', uses: [], members };
  const links = { dependsOn: [], owner: taskId(owner), stepKey: 'key', workflow };
  const template = {
    id: taskId(id),
    kind: 'workflow',
    run: WORKFLOW_RUN,
    queue: 'work',
    links,
  } as const;
  return { kind: 'children', name: 'c', seen: 0, children: template };
}

/** Task `a` is on a node, and so are `others`. */
function start(options: Options = {}, ...others: string[]) {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { slots: 16 } });
  cluster.apply(submit('a', options), ...others.map((id) => submit(id)));
  cluster.place();

  const reader = () => ({ state: cluster.state, lookup: cluster.leader.finished });
  const page = (from = 0) => readHistory(reader(), cluster.task('a'), { from, valuesFrom: 0 }, 1e9);
  /** The entries from an index on, such as `end 3 signalTimeout`. */
  const entries = (from = 0): string[] =>
    page(from).entries.map(({ kind, name, ref, code, payload }) =>
      [kind, ref ?? name, kind === 'end' ? (code ?? payload) : ''].join(' ').trim(),
    );
  const countHistoryRecords = () =>
    [...cluster.restarted.records.keys()].filter((key) => /^(i|wd?)\//.test(key)).length;
  const configure = (settings: CommandOf<'updateSettings'>['settings']) =>
    cluster.one({ type: 'updateSettings', settings }, 'ok');

  return { cluster, reader, page, entries, countHistoryRecords, configure };
}

t.test('a repeated write changes nothing, and a value replaces the one before', async (t) => {
  const { cluster, entries, page } = start();
  const value = (payload: string) => [{ name: 'cursor', payload, seen: 0 }];

  cluster.write('a', [step('one')], { seq: 1, values: value('1') });
  cluster.write('a', [step('two')], { seq: 2, values: value('22') });

  t.equal(cluster.write('a', [step('one')], { seq: 1, values: value('1') }), 'accepted');
  t.equal(cluster.write('a', [step('two')], { seq: 2 }), 'accepted');

  t.same(entries(), ['step one', 'step two']);
  t.same(page().values, value('22'));
  // Each step has one byte, and the latest value has two.
  t.equal(cluster.task('a').status.history?.bytes, 4);
});

t.test('an attempt that was given up appends nothing to the retried task', async (t) => {
  const { cluster, entries } = start();
  cluster.write('a', [step('one')]);
  const { id: taskId, status } = cluster.task('a');
  const { epoch } = status;
  const [node] = [...cluster.state.nodes.values()].filter(({ id }) => id === status.nodeId);
  if (node === undefined) throw new Error('the task is on no node');

  cluster.one({ type: 'cancel', taskId, reason: '', force: true }, 'ok');
  cluster.apply({ type: 'retry', taskId });
  t.equal(cluster.task('a').status.state, 'pending');

  const write = { seq: 1_000_000, entries: [step('late')], values: [] };
  const items = [{ taskId, epoch, state: 'running', progress: null, write } as const];
  t.match(
    cluster.one({ type: 'report', nodeId: node.id, session: node.session, items }, 'reported'),
    {
      verdicts: ['superseded'],
    },
  );
  t.same(entries(), ['step one']);
});

t.test('waits end in the order of their times, also while the attempt runs', async (t) => {
  const { cluster, entries } = start();
  cluster.write('a', [sleep('long', 300), wait('go', 200), sleep('short', 100)]);
  t.equal(nextDueMs(cluster.state), cluster.at + 100);

  cluster.wait(250).apply(signal('go', '"late"'));
  t.same(entries(3), ['end 2', 'end 1 signalTimeout']);
  t.same(cluster.events[0], { type: 'appended', nodeId: 'n', taskId: 'a' });

  cluster.suspend('a');
  t.same(cluster.place(), {});

  cluster.wait(50).apply(TICK);
  t.same(cluster.place(), { a: 'n' });
});

t.test('an operator ends a sleep by its name, and a backoff by a retry', async (t) => {
  const { cluster, entries } = start();
  cluster.suspend('a', [
    wait('nap'),
    sleep('nap', 1e6),
    { kind: 'backoff', name: 's', delay: 1e6 },
  ]);

  const wake = { type: 'wake', taskId: A, name: 'nap' } as const;
  cluster.one({ ...wake, taskId: taskId('other') }, 'taskNotFound');
  cluster.one({ ...wake, scope: ['other'] }, 'taskNotFound');

  cluster.one(wake, 'ok');
  cluster.one(wake, 'notSleeping');

  cluster.one(RETRY, 'ok');
  t.same(entries(3), ['end 1', 'end 2']);
  t.same(cluster.place(), { a: 'n' });
});

t.test('each wait takes the oldest unused signal, and a resend is known by its id', async (t) => {
  const { cluster, entries } = start();
  // The payload 9 marks the resends, which repeat a request id and must be ignored.
  cluster.apply(
    signal('m', '1', 'r1'),
    signal('m', '1', 'r2'),
    signal('m', '9', 'r1'),
    signal('m', '2'),
  );
  cluster.write(
    'a',
    times(5, () => wait('m')),
  );

  cluster.apply(signal('m', '9', 'r2'), signal('m', '3', 'r3'), signal('m', '9', 'r3'));
  t.same(entries(5), ['end 0 1', 'end 1 1', 'end 2 2', 'end 3 3']);

  cluster.report('a', 'succeeded');
  cluster.one(signal('m', '3', 'r3'), 'ok');
  cluster.one(signal('m', '3', 'r4'), 'taskFinished');
});

t.test('a signal needs a task that exists and runs a handler', async (t) => {
  const { cluster } = start();
  cluster.one({ ...signal('m', '3'), taskId: taskId('program') }, 'taskNotFound');
  cluster.submit('program', { run: { type: 'exec', argv: ['true'] } });
  t.match(cluster.apply({ ...signal('m', '3'), taskId: taskId('program') }), [
    { reason: 'noHandler' },
  ]);
});

t.test('unused signals block neither steps nor an awaited signal', async (t) => {
  const { cluster, entries } = start();
  // A task keeps at most 16 MiB of unused signals, and at most 1000 of them.
  t.match(cluster.apply(signal('junk', compressedValue(17 << 20))), [{ reason: 'tooMany' }]);

  const outcomes = cluster.apply(...times(1001, () => signal('junk', '0')));
  t.match(outcomes.slice(-2), [{ code: 'ok' }, { reason: 'tooMany' }]);

  cluster.write('a', [step('s'), wait('go')]);
  cluster.one(signal('go', '1'), 'ok');
  t.same(entries(), ['step s', 'wait go', 'end 1 1']);
});

t.test('a write beyond the limits of its task stores nothing', async (t) => {
  const { cluster, entries } = start();
  // The limits are 16 MiB, 10,000 values, 100,000 entries, and 64 MiB before compression.
  t.equal(cluster.write('a', [step('small'), step('large', 'x'.repeat(16 << 20))]), 'tooLarge');

  const values = times(10_001, (index) => ({ name: `${index}`, payload: '1', seen: 0 }));
  t.equal(cluster.write('a', [], { values }), 'tooLarge');
  t.equal(
    cluster.write(
      'a',
      times(100_001, () => begin('')),
    ),
    'tooLarge',
  );

  t.equal(cluster.write('a', [step('dense', compressedValue(64 << 20)), wait('go')]), 'accepted');
  t.equal(cluster.write('a', [step('more')]), 'tooLarge');
  t.match(cluster.apply(signal('go', '1')), [{ reason: 'tooLarge' }]);
  t.same(entries(), ['step dense', 'wait go']);
});

t.test(
  'the bytes written for a step grow neither with the history nor with open waits',
  async (t) => {
    const measure = (rounds: number): number => {
      const { cluster } = start();
      cluster.write(
        'a',
        times(rounds, (n) => [step(`s${n}`, '1'.repeat(500)), sleep(`z${n}`, 1e6)]).flat(),
      );

      // Take the changes so far, so that only those of the last step are measured.
      cluster.leader.take();
      cluster.write('a', [step('last')]);
      return takeChanges(cluster.state).changes.reduce(
        (sum, { value }) => sum + (value?.length ?? 0),
        0,
      );
    };

    const [short, long] = [measure(1), measure(500)];
    t.ok(long < short + 20, `${short} bytes, then ${long}`);
  },
);

t.test('only a newly finished step renews the budget for lost workers', async (t) => {
  const { cluster } = start({ maxLostAttempts: 1 });
  const lose = (entry: Entry): string => {
    cluster.write('a', [entry]);
    cluster.apply({
      type: 'loseNode',
      nodeId: nodeId('n'),
      session: cluster.node('n').session,
      reason: '',
    });
    cluster.wait(1e6).register('n');
    cluster.place();
    return cluster.stateOf('a');
  };

  t.same([step('1'), step('2'), failure('3'), sleep('4', 1)].map(lose), [
    'assigned',
    'assigned',
    'assigned',
    'failed',
  ]);
});

t.test('a plain retry withdraws only the errors on which the handler has not acted', async (t) => {
  const { cluster, entries } = start();
  // The handler has acted on the failure of "ship" by beginning a refund, which has failed too.
  cluster.write('a', [failure('ship'), begin('refund', 1), failure('refund')]);
  cluster.report('a', 'failed', FINAL_ERROR);

  cluster.one(RETRY, 'ok');
  t.same(entries(3), ['reopen 2']);

  cluster.place();
  // Now no error is left to withdraw. A retry is still allowed after a mistake in the code.
  cluster.write('a', [step('refund')]);
  cluster.report('a', 'failed', {
    ...FINAL_ERROR,
    errors: [{ name: 'Error', message: '', code: 'duplicateStep' }],
  });
  cluster.one(RETRY, 'ok');
  t.same(entries(5), [], 'a deploy may have repaired that');

  cluster.place();
  cluster.report('a', 'failed', FINAL_ERROR);
  // After any other error, a retry would only replay the same failure.
  t.match(cluster.one(RETRY, 'retryRejected').reason, /failure of "ship".*retry --fresh a$/);
});

t.test('after a retry a timeout begins anew, and a sleep keeps its date', async (t) => {
  const { cluster } = start();
  const { at } = cluster;
  cluster.write('a', [wait('go', 100), sleep('z', 5000)]);
  cluster.wait(100).report('a', 'failed', FINAL_ERROR);
  t.equal(nextDueMs(cluster.state), null);

  // The retry comes at 1000 ms, so the timeout of 100 ms now ends at 1100 ms.
  cluster.wait(900).one(RETRY, 'ok');
  t.same(
    cluster.state.histories.listWaits(A).map(({ until }) => until - at),
    [1100, 5000],
  );
});

t.test('a cancel is withdrawn only if nothing was undone', async (t) => {
  const { cluster, entries } = start();
  const cancel: Command = { type: 'cancel', taskId: A, reason: '' };

  cluster.write('a', [sleep('z', 5000)]);
  cluster.apply(cancel);
  cluster.report('a', 'cancelled');

  cluster.one(RETRY, 'ok');
  t.same(entries(1), ['cancel', 'end 0 cancelled', 'reopen 1', 'reopen 2']);

  cluster.place();
  cluster.apply(cancel);
  // The handler has seen all seven entries, including the second cancel.
  cluster.write('a', [begin('undo', 7), step('undo')]);
  cluster.report('a', 'cancelled');
  t.match(cluster.one(RETRY, 'retryRejected').reason, containing('acted on the cancel'));
});

t.test('only starting afresh changes the key of steps, and it drops signals', async (t) => {
  const { cluster, countHistoryRecords } = start();
  const keys = [RETRY, { ...RETRY, fresh: true } as const].map((retry) => {
    cluster.write('a', [step('s'), sleep('z', 1e6)]);
    cluster.apply(signal('approved', '1'));
    cluster.report('a', 'failed', FINAL_ERROR);
    cluster.one(retry, 'ok');
    cluster.place();
    return getStepKey(cluster.state, cluster.task('a'));
  });

  t.same(keys, ['a', 'a~1']);
  t.equal(countHistoryRecords(), 0);

  cluster.write('a', [children('a', 'w', {})]);
  t.equal(getStepKey(cluster.state, cluster.task('w:0')), 'key:0', 'it does not depend on the id');
});

t.test('the values of children change neither with their retry nor with a purge', async (t) => {
  const { cluster, reader } = start();
  const values = () =>
    [...listChildResults(reader(), cluster.task('a'), 'c', [])].map(({ result }) => result.payload);

  cluster.suspend('a', [children('a', 'w', {}, { allowFailure: true })]);
  cluster.place();
  cluster.report('w:0', 'succeeded', { payload: '1' });
  cluster.report('w:1', 'failed', FINAL_ERROR);
  t.same(values(), ['1', undefined]);

  cluster.one({ type: 'retry', taskId: taskId('w:1') }, 'ok');
  cluster.place();
  cluster.report('w:1', 'succeeded', { payload: '2' });
  t.same(values(), ['1', undefined]);

  cluster.apply({ type: 'purge', upTo: 100 });
  t.same(values(), ['1', undefined]);
});

t.test('failed children are retried when their parent runs again, if they can be', async (t) => {
  const { cluster, entries } = start();
  const fail = (history: Entry[]): void => {
    cluster.place();
    cluster.write('w:0', history);
    cluster.report('w:0', 'failed', FINAL_ERROR);
    cluster.report('a', 'failed', FINAL_ERROR);
  };

  cluster.write('a', [children('a', 'w', {})]);
  fail([failure('ship')]);

  cluster.apply({ type: 'purge', upTo: 2 });
  cluster.one(RETRY, 'ok');
  t.same(cluster.place(), { a: 'n' });

  cluster.report('a', 'running');
  // This time the child acts on its failure, so it can only start afresh.
  fail([failure('ship'), begin('refund', 3), step('refund')]);
  t.same(entries(1), ['end 0 childFailed', 'reopen 1', 'end 0 childFailed']);
  t.match(cluster.one(RETRY, 'retryRejected').reason, /child w:0 .*--fresh w:0$/);

  cluster.apply({ type: 'deleteTask', taskId: taskId('w'), retryWindowMs: 0 });
  t.match(cluster.one(RETRY, 'retryRejected').reason, containing('children were deleted'));
});

t.test('children that could never run are refused', async (t) => {
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'ignore' } as const;
  const { cluster, entries, configure } = start({ unique });
  configure({ maxStateBytes: 20_000 });

  // The reasons: the parent holds the key, the id is taken, and the children alone exceed the limit
  // of the state.
  for (const refused of [
    children('a', 'w', { unique }),
    children('a', 'a', {}),
    children('a', 'w', ...times(50, () => ({}))),
  ])
    t.equal(cluster.write('a', [refused]), 'childRefused');
  t.same([entries(), cluster.state.tasks.size], [[], 1]);
});

t.test('on a full disk one attempt goes on, begun ones wait, and no other begins', async (t) => {
  const { cluster, configure } = start({}, 'b', 'new');
  for (const id of ['a', 'b']) cluster.write(id, [step('1', '1'.repeat(1000)), wait('go')]);

  configure({ maxPayloadStorageBytes: 1000 });
  t.same(
    ['a', 'b', 'new'].map((id) => cluster.write(id, [step('2')])),
    ['accepted', 'stateFull', 'superseded'],
  );
  t.match(cluster.task('new').status, { state: 'pending', attempt: 0, history: null });

  t.match(cluster.apply(signal('go', '1'), signal('go', '2'), submit('late')), [
    { code: 'ok' },
    { reason: 'stateFull' },
    { code: 'stateFull' },
  ]);

  cluster.report('a', 'succeeded');
  t.equal(cluster.write('b', [step('2')]), 'accepted');
});

t.test('in a full state, one line of descent at a time starts children', async (t) => {
  const { cluster, configure } = start({}, 'b');
  for (const id of ['a', 'b']) cluster.write(id, [step('1')]);
  cluster.apply(...times(60, (n) => submit(`backlog${n}`, { delay: 1e6 })));
  configure({ maxStateBytes: Math.floor(stateBytes(cluster.state) * 0.95) });

  // `a` is the first to exceed the limit, so `b` is postponed. The step of `b` is stored anyway.
  cluster.suspend('a', [children('a', 'w', {})]);
  t.equal(cluster.write('b', [step('2'), children('b', 'x', {})]), 'superseded');
  t.match(cluster.task('b').status, {
    state: 'pending',
    attempt: 0,
    history: { length: 2, steps: 2 },
  });

  // The child of `a` may have children too. Once all three have ended, it is the turn of `b`.
  cluster.place();
  cluster.suspend('w:0', [children('w:0', 'v', {})]);
  for (const id of ['v:0', 'w:0', 'a']) {
    cluster.wait(5000).apply(TICK);
    cluster.place();
    cluster.report(id, 'succeeded');
  }

  t.equal(cluster.write('b', [children('b', 'x', {})]), 'accepted');

  // Far above the limit, even the number of parallel waits is restricted.
  configure({ maxStateBytes: 1000 });
  t.same(
    [1, 2].map((n) => cluster.write('b', [sleep(`z${n}`, 1e6)])),
    ['accepted', 'superseded'],
  );
});

t.test('a purge deletes a long history in several batches', async (t) => {
  const { cluster, countHistoryRecords } = start();
  cluster.write('a', [...times(2500, (n) => step(`${n}`)), wait('never')], {
    values: [{ name: 'v', payload: '1', seen: 0 }],
  });
  cluster.apply(signal('unused', '1', 'request'));
  cluster.report('a', 'succeeded');

  cluster.apply({ type: 'purge', upTo: 1 });
  t.ok(countHistoryRecords() > 500);
  t.equal(nextDueMs(cluster.state), cluster.at);

  cluster.apply(TICK);
  t.same([countHistoryRecords(), nextDueMs(cluster.state)], [0, null]);
});

t.test('the pages of the view have each row once, the last first', async (t) => {
  const { cluster, reader } = start();
  cluster.apply(signal('go', '1'), signal('go', '2'));
  cluster.write('a', [begin('s'), step('s'), wait('go'), sleep('z', 1e6)], {
    values: [{ name: 'v', payload: '3', seen: 0 }],
  });

  const pages: string[][] = [];
  for (let before: number[] | null = []; before !== null;) {
    const { checkpoints, open, next } = checkpointViews(reader(), cluster.task('a'), 2, before);
    pages.push(checkpoints.map(({ kind, payload }) => `${kind} ${payload ?? ''}`));
    t.match(open, [{ name: 'z', endedAt: null }]);
    before = next;
  }

  t.same(pages, [['value 3', 'signal 2'], ['wait 1', 'sleep '], ['step 1']]);
});

t.test('a cancel that comes before the first step keeps that step from running', async (t) => {
  const { cluster, entries } = start();
  cluster.one({ type: 'cancel', taskId: A, reason: '' }, 'ok');
  t.equal(cluster.write('a', [begin('charge')]), 'superseded');
  t.same([cluster.stateOf('a'), entries()], ['cancelled', []]);
});

t.test('an undoing task, its log and its wait for children survive restarts', async (t) => {
  const { cluster, countHistoryRecords } = start();
  const countLogs = () =>
    [...cluster.restarted.records.keys()].filter((key) => /^tl\//.test(key)).length;
  cluster.write('a', [children('a', 'w', {})]);
  cluster.place();

  cluster.one({ type: 'cancel', taskId: A, reason: '' }, 'ok');
  cluster.report('a', 'released', { output: 'one' });
  t.same([cluster.place(), countLogs()], [{ a: 'n' }, 1]);

  const { input: payload } = (
    submit('large', {
      run: { type: 'handler', name: 'work', input: 'x'.repeat(100_000) },
    }) as CommandOf<'submit'>
  ).task;
  // The handler returns a large result, but the task stays unfinished until its child has stopped.
  cluster.report('a', 'succeeded', { payload });
  t.same([cluster.place(), cluster.stateOf('a')], [{}, 'pending']);
  cluster.one({ type: 'deleteTask', taskId: A, retryWindowMs: 0 }, 'taskNotFinished');

  cluster.report('w:0', 'cancelled');
  t.match(cluster.task('a').status, { state: 'succeeded', logs: [{ tail: { output: 'one' } }] });

  cluster.apply({ type: 'purge', upTo: 100 });
  cluster.apply(TICK);
  t.same([countLogs(), countHistoryRecords(), stateBytes(cluster.state)], [0, 0, 0]);
});

t.test('only the attempt that has suspended a task resumes it, and only by a note', async (t) => {
  const { cluster, entries } = start();
  cluster.write('a', [wait('go')]);
  const { epoch } = cluster.task('a').status;
  cluster.suspend('a');
  cluster.register('other');

  const note: Entry = { kind: 'note', name: 'awaited', payload: '1' };
  const send = (from: string, written: Entry[], ofEpoch = epoch) => {
    const write = { seq: 1_000_000, entries: written, values: [] };
    const items = [{ taskId: A, epoch: ofEpoch, state: 'running', progress: null, write } as const];
    for (const { id, session } of cluster.state.nodes.values())
      if (id === from) cluster.one({ type: 'report', nodeId: id, session, items }, 'reported');
  };

  // These are ignored: another node, another epoch, and writes with anything but a note.
  send('other', [note]);
  send('n', [note], (epoch + 1) as typeof epoch);
  send('n', [step('late')]);
  send('n', [note, step('late')]);
  t.same(entries(), ['wait go']);

  for (const _ of [1, 2]) send('n', [note]);
  t.same(entries(), ['wait go', 'note awaited']);

  cluster.place();
  t.equal(cluster.task('a').status.state, 'assigned');
});

t.test(
  'retries pass a rate limit oldest first, and a start touches only two of them',
  async (t) => {
    const { cluster, entries } = start();
    const rateLimit = { max: 1, per: 500, burst: null };
    cluster.apply({
      type: 'upsertQueue',
      name: queueOf(cluster.task('a')),
      settings: { rateLimit },
      merge: true,
    });
    // Later entries have shorter delays, so entry 49 is due first, then 48, and so on.
    const backoff = (n: number): Entry => ({ kind: 'backoff', name: `${n}`, delay: 100 - n });
    // The last entry has no `totalDelay`, so the rate limit does not pace it.
    cluster.write('a', [...times(50, (n) => ({ ...backoff(n), totalDelay: 100 })), backoff(0)]);

    cluster.at += 100;
    cluster.apply(TICK);
    t.same(entries(51), ['end 49', 'end 50']);

    for (const ref of [48, 47, 46]) {
      const before = new Set(cluster.state.histories.listWaits(A));
      cluster.at += 500;
      t.equal(nextDueMs(cluster.state), cluster.at);
      cluster.apply(TICK);
      const changed = cluster.state.histories.listWaits(A).filter((each) => !before.has(each));
      t.same([entries().at(-1), changed.length], [`end ${ref}`, 1]);
    }

    cluster.suspend('a');
    t.same(cluster.state.histories.listWaits(A), [], 'a suspended task waits for the limit itself');
  },
);

t.test('a postponed step is no failure, and its task is not retrying', async (t) => {
  const { cluster } = start();
  /** Returns the failures that were counted, and the retrying tasks after a restart. */
  const backOff = (tries: number): number[] => {
    cluster.wait(100).apply(TICK);
    cluster.write('a', [{ kind: 'backoff', name: 'call', delay: 100, tries }]);
    const { retrying } = cluster.restarted.state.queues.byName.get('work') ?? {};
    return [cluster.events.filter(({ type }) => type === 'tried').length, retrying?.size ?? -1];
  };

  // A backoff whose count of tries has not risen is a postponement.
  const postponed = [0, 0];
  t.same([0, 1, 1, 2].map(backOff), [postponed, [1, 1], postponed, [1, 1]]);
});
