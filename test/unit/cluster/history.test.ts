/** The managers' side of a task's history (docs/internals/history.md). */

import { toTemplate } from '../../../src/cluster/commands/links.js';
import { getStepKey, listChildResults, readHistory } from '../../../src/cluster/queries/history.js';
import { checkpointViews } from '../../../src/cluster/queries/history-views.js';
import { takeChanges } from '../../../src/cluster/state/dirty-set.js';
import { stateBytes } from '../../../src/cluster/state/usage.js';
import type { Command, CommandOf } from '../../../src/model/command.js';
import type { EntryWrite } from '../../../src/model/history.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import { type TaskTemplate, WORKFLOW_RUN } from '../../../src/model/model.js';
import type { SerializedValue } from '../../../src/model/payload.js';
import { queueOf } from '../../../src/model/queue.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { containing } from '../../pattern.js';
import { Cluster, submit } from './helpers.js';

type Entry = EntryWrite<TaskTemplate>;
type Options = Parameters<typeof submit>[1];

const A = taskId('a');
const TICK = { type: 'tick' } as const;
const RETRY = { type: 'retry', taskId: A } as const;
const FINAL = { error: 'it failed', nonRetryable: true };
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
const declaring = (length: number) =>
  ({ type: 'json', encoding: 'br', length, sha256: 'x', data: 'AAAA' }) as const;
const times = <Item>(count: number, make: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => make(index));

/** Children named "c" in the workflow `id`. Their ids are ID:0, ID:1 and so on. */
function children(owner: string, id: string, ...each: Options[]): Entry {
  const members = each.map((options, index) => ({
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
  const c = new Cluster();
  c.register('n', { capacity: { slots: 16 } });
  c.apply(submit('a', options), ...others.map((id) => submit(id)));
  c.place();
  const reader = () => ({ state: c.state, lookup: c.leader.finished });
  const page = (from = 0) => readHistory(reader(), c.task('a'), { from, valuesFrom: 0 }, 1e9);
  /** The entries from an index on, such as `end 3 signalTimeout`. */
  const entries = (from = 0): string[] =>
    page(from).entries.map(({ kind, name, ref, code, payload }) =>
      [kind, ref ?? name, kind === 'end' ? (code ?? payload) : ''].join(' ').trim(),
    );
  const countRecords = () =>
    [...c.restarted.records.keys()].filter((key) => /^(i|wd?)\//.test(key)).length;
  const limit = (settings: CommandOf<'updateSettings'>['settings']) =>
    c.one({ type: 'updateSettings', settings }, 'ok');
  return { c, reader, page, entries, countRecords, limit };
}

t.test('a repeated write changes nothing, and a value replaces the one before', async (t) => {
  const { c, entries, page } = start();
  const value = (payload: string) => [{ name: 'cursor', payload, seen: 0 }];
  c.write('a', [step('one')], { seq: 1, values: value('1') });
  c.write('a', [step('two')], { seq: 2, values: value('22') });
  t.equal(c.write('a', [step('one')], { seq: 1, values: value('1') }), 'accepted');
  t.equal(c.write('a', [step('two')], { seq: 2 }), 'accepted');
  t.same(entries(), ['step one', 'step two']);
  t.same(page().values, value('22'));
  t.equal(c.task('a').status.history?.bytes, 4);
});

t.test('an attempt that was given up appends nothing to the retried task', async (t) => {
  const { c, entries } = start();
  c.write('a', [step('one')]);
  const { id: taskId, status } = c.task('a');
  const { epoch } = status;
  const [node] = [...c.state.nodes.values()].filter(({ id }) => id === status.nodeId);
  if (node === undefined) throw new Error('the task is on no node');
  c.one({ type: 'cancel', taskId, reason: '', force: true }, 'ok');
  c.apply({ type: 'retry', taskId });
  t.equal(c.task('a').status.state, 'pending');
  const write = { seq: 1_000_000, entries: [step('late')], values: [] };
  const items = [{ taskId, epoch, state: 'running', progress: null, write } as const];
  t.match(c.one({ type: 'report', nodeId: node.id, session: node.session, items }, 'reported'), {
    verdicts: ['superseded'],
  });
  t.same(entries(), ['step one']);
});

t.test('waits end in the order of their times, also while the attempt runs', async (t) => {
  const { c, entries } = start();
  c.write('a', [sleep('long', 300), wait('go', 200), sleep('short', 100)]);
  t.equal(nextDueMs(c.state), c.at + 100);
  c.wait(250).apply(signal('go', '"late"'));
  t.same(entries(3), ['end 2', 'end 1 signalTimeout']);
  t.same(c.events[0], { type: 'appended', nodeId: 'n', taskId: 'a' });
  c.suspend('a');
  t.same(c.place(), {});
  c.wait(50).apply(TICK);
  t.same(c.place(), { a: 'n' });
});

t.test('an operator ends a sleep by its name, and a backoff by a retry', async (t) => {
  const { c, entries } = start();
  c.suspend('a', [wait('nap'), sleep('nap', 1e6), { kind: 'backoff', name: 's', delay: 1e6 }]);
  const wake = { type: 'wake', taskId: A, name: 'nap' } as const;
  c.one({ ...wake, taskId: taskId('other') }, 'taskNotFound');
  c.one({ ...wake, scope: ['other'] }, 'taskNotFound');
  c.one(wake, 'ok');
  c.one(wake, 'notSleeping');
  c.one(RETRY, 'ok');
  t.same(entries(3), ['end 1', 'end 2']);
  t.same(c.place(), { a: 'n' });
});

t.test('each wait takes the oldest unused signal, and a resend is known by its id', async (t) => {
  const { c, entries } = start();
  c.apply(signal('m', '1', 'r1'), signal('m', '1', 'r2'), signal('m', '9', 'r1'), signal('m', '2'));
  c.write(
    'a',
    times(5, () => wait('m')),
  );
  c.apply(signal('m', '9', 'r2'), signal('m', '3', 'r3'), signal('m', '9', 'r3'));
  t.same(entries(5), ['end 0 1', 'end 1 1', 'end 2 2', 'end 3 3']);
  c.report('a', 'succeeded');
  c.one(signal('m', '3', 'r3'), 'ok');
  c.one(signal('m', '3', 'r4'), 'taskFinished');
  c.one({ ...signal('m', '3'), taskId: taskId('program') }, 'taskNotFound');
  c.submit('program', { run: { type: 'exec', argv: ['true'] } });
  t.match(c.apply({ ...signal('m', '3'), taskId: taskId('program') }), [{ reason: 'noHandler' }]);
});

t.test('unused signals block neither steps nor an awaited signal', async (t) => {
  const { c, entries } = start();
  t.match(c.apply(signal('junk', declaring(17 << 20))), [{ reason: 'tooMany' }]);
  const outcomes = c.apply(...times(1001, () => signal('junk', '0')));
  t.match(outcomes.slice(-2), [{ code: 'ok' }, { reason: 'tooMany' }]);
  c.write('a', [step('s'), wait('go')]);
  c.one(signal('go', '1'), 'ok');
  t.same(entries(), ['step s', 'wait go', 'end 1 1']);
});

t.test('a write beyond the limits of its task stores nothing', async (t) => {
  const { c, entries } = start();
  t.equal(c.write('a', [step('small'), step('large', 'x'.repeat(16 << 20))]), 'tooLarge');
  const values = times(10_001, (index) => ({ name: `${index}`, payload: '1', seen: 0 }));
  t.equal(c.write('a', [], { values }), 'tooLarge');
  t.equal(
    c.write(
      'a',
      times(100_001, () => begin('')),
    ),
    'tooLarge',
  );
  t.equal(c.write('a', [step('dense', declaring(64 << 20)), wait('go')]), 'accepted');
  t.equal(c.write('a', [step('more')]), 'tooLarge');
  t.match(c.apply(signal('go', '1')), [{ reason: 'tooLarge' }]);
  t.same(entries(), ['step dense', 'wait go']);
});

t.test(
  'the bytes written for a step grow neither with the history nor with open waits',
  async (t) => {
    const measure = (rounds: number): number => {
      const { c } = start();
      c.write(
        'a',
        times(rounds, (n) => [step(`s${n}`, '1'.repeat(500)), sleep(`z${n}`, 1e6)]).flat(),
      );
      c.leader.take();
      c.write('a', [step('last')]);
      return takeChanges(c.state).changes.reduce((sum, { value }) => sum + (value?.length ?? 0), 0);
    };
    const [short, long] = [measure(1), measure(500)];
    t.ok(long < short + 20, `${short} bytes, then ${long}`);
  },
);

t.test('only a newly finished step renews the budget for lost workers', async (t) => {
  const { c } = start({ maxLostAttempts: 1 });
  const lose = (entry: Entry): string => {
    c.write('a', [entry]);
    c.apply({ type: 'loseNode', nodeId: nodeId('n'), session: c.node('n').session, reason: '' });
    c.wait(1e6).register('n');
    c.place();
    return c.stateOf('a');
  };
  t.same([step('1'), step('2'), failure('3'), sleep('4', 1)].map(lose), [
    'assigned',
    'assigned',
    'assigned',
    'failed',
  ]);
});

t.test('a plain retry withdraws only the errors on which the handler has not acted', async (t) => {
  const { c, entries } = start();
  c.write('a', [failure('ship'), begin('refund', 1), failure('refund')]);
  c.report('a', 'failed', FINAL);
  c.one(RETRY, 'ok');
  t.same(entries(3), ['reopen 2']);
  c.place();
  c.write('a', [step('refund')]);
  c.report('a', 'failed', {
    ...FINAL,
    errors: [{ name: 'Error', message: '', code: 'duplicateStep' }],
  });
  c.one(RETRY, 'ok');
  t.same(entries(5), [], 'a deploy may have repaired that');
  c.place();
  c.report('a', 'failed', FINAL);
  t.match(c.one(RETRY, 'retryRejected').reason, /failure of "ship".*retry --fresh a$/);
});

t.test('after a retry a timeout begins anew, and a sleep keeps its date', async (t) => {
  const { c } = start();
  const { at } = c;
  c.write('a', [wait('go', 100), sleep('z', 5000)]);
  c.wait(100).report('a', 'failed', FINAL);
  t.equal(nextDueMs(c.state), null);
  c.wait(900).one(RETRY, 'ok');
  t.same(
    c.state.histories.listWaits(A).map(({ until }) => until - at),
    [1100, 5000],
  );
});

t.test('a cancel is withdrawn only if nothing was undone', async (t) => {
  const { c, entries } = start();
  const cancel: Command = { type: 'cancel', taskId: A, reason: '' };
  c.write('a', [sleep('z', 5000)]);
  c.apply(cancel);
  c.report('a', 'cancelled');
  c.one(RETRY, 'ok');
  t.same(entries(1), ['cancel', 'end 0 cancelled', 'reopen 1', 'reopen 2']);
  c.place();
  c.apply(cancel);
  c.write('a', [begin('undo', 7), step('undo')]);
  c.report('a', 'cancelled');
  t.match(c.one(RETRY, 'retryRejected').reason, containing('acted on the cancel'));
});

t.test('only starting afresh changes the key of steps, and it drops signals', async (t) => {
  const { c, countRecords } = start();
  const keys = [RETRY, { ...RETRY, fresh: true } as const].map((retry) => {
    c.write('a', [step('s'), sleep('z', 1e6)]);
    c.apply(signal('approved', '1'));
    c.report('a', 'failed', FINAL);
    c.one(retry, 'ok');
    c.place();
    return getStepKey(c.state, c.task('a'));
  });
  t.same(keys, ['a', 'a~1']);
  t.equal(countRecords(), 0);
  c.write('a', [children('a', 'w', {})]);
  t.equal(getStepKey(c.state, c.task('w:0')), 'key:0', 'it does not depend on the id');
});

t.test('the values of children change neither with their retry nor with a purge', async (t) => {
  const { c, reader } = start();
  const values = () =>
    [...listChildResults(reader(), c.task('a'), 'c', [])].map(({ result }) => result.payload);
  c.suspend('a', [children('a', 'w', {}, { allowFailure: true })]);
  c.place();
  c.report('w:0', 'succeeded', { payload: '1' });
  c.report('w:1', 'failed', FINAL);
  t.same(values(), ['1', undefined]);
  c.one({ type: 'retry', taskId: taskId('w:1') }, 'ok');
  c.place();
  c.report('w:1', 'succeeded', { payload: '2' });
  t.same(values(), ['1', undefined]);
  c.apply({ type: 'purge', upTo: 100 });
  t.same(values(), ['1', undefined]);
});

t.test('failed children are retried when their parent runs again, if they can be', async (t) => {
  const { c, entries } = start();
  const fail = (history: Entry[]): void => {
    c.place();
    c.write('w:0', history);
    c.report('w:0', 'failed', FINAL);
    c.report('a', 'failed', FINAL);
  };
  c.write('a', [children('a', 'w', {})]);
  fail([failure('ship')]);
  c.apply({ type: 'purge', upTo: 2 });
  c.one(RETRY, 'ok');
  t.same(c.place(), { a: 'n' });
  c.report('a', 'running');
  fail([failure('ship'), begin('refund', 3), step('refund')]);
  t.same(entries(1), ['end 0 childFailed', 'reopen 1', 'end 0 childFailed']);
  t.match(c.one(RETRY, 'retryRejected').reason, /child w:0 .*--fresh w:0$/);
  c.apply({ type: 'deleteTask', taskId: taskId('w'), retryWindowMs: 0 });
  t.match(c.one(RETRY, 'retryRejected').reason, containing('children were deleted'));
});

t.test('children that could never run are refused', async (t) => {
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'ignore' } as const;
  const { c, entries, limit } = start({ unique });
  limit({ maxStateBytes: 20_000 });
  for (const refused of [
    children('a', 'w', { unique }),
    children('a', 'w', { deadline: 1 }),
    children('a', 'a', {}),
    children('a', 'w', ...times(50, () => ({}))),
  ])
    t.equal(c.write('a', [refused]), 'childRefused');
  t.same([entries(), c.state.tasks.size], [[], 1]);
});

t.test('on a full disk one attempt goes on, begun ones wait, and no other begins', async (t) => {
  const { c, limit } = start({}, 'b', 'new');
  for (const id of ['a', 'b']) c.write(id, [step('1', '1'.repeat(1000)), wait('go')]);
  limit({ maxPayloadStorageBytes: 1000 });
  t.same(
    ['a', 'b', 'new'].map((id) => c.write(id, [step('2')])),
    ['accepted', 'stateFull', 'superseded'],
  );
  t.match(c.task('new').status, { state: 'pending', attempt: 0, history: null });
  t.match(c.apply(signal('go', '1'), signal('go', '2'), submit('late')), [
    { code: 'ok' },
    { reason: 'stateFull' },
    { code: 'stateFull' },
  ]);
  c.report('a', 'succeeded');
  t.equal(c.write('b', [step('2')]), 'accepted');
});

t.test('in a full state, one line of descent at a time starts children', async (t) => {
  const { c, limit } = start({}, 'b');
  for (const id of ['a', 'b']) c.write(id, [step('1')]);
  c.apply(...times(60, (n) => submit(`backlog${n}`, { delay: 1e6 })));
  limit({ maxStateBytes: Math.floor(stateBytes(c.state) * 0.95) });
  c.suspend('a', [children('a', 'w', {})]);
  t.equal(c.write('b', [step('2'), children('b', 'x', {})]), 'superseded');
  t.match(c.task('b').status, { state: 'pending', attempt: 0, history: { length: 2, steps: 2 } });
  c.place();
  c.suspend('w:0', [children('w:0', 'v', {})]);
  for (const id of ['v:0', 'w:0', 'a']) {
    c.wait(5000).apply(TICK);
    c.place();
    c.report(id, 'succeeded');
  }
  t.equal(c.write('b', [children('b', 'x', {})]), 'accepted');
  limit({ maxStateBytes: 1000 });
  t.same(
    [1, 2].map((n) => c.write('b', [sleep(`z${n}`, 1e6)])),
    ['accepted', 'superseded'],
  );
});

t.test('a purge deletes a long history in several batches', async (t) => {
  const { c, countRecords } = start();
  c.write('a', [...times(2500, (n) => step(`${n}`)), wait('never')], {
    values: [{ name: 'v', payload: '1', seen: 0 }],
  });
  c.apply(signal('unused', '1', 'request'));
  c.report('a', 'succeeded');
  c.apply({ type: 'purge', upTo: 1 });
  t.ok(countRecords() > 500);
  t.equal(nextDueMs(c.state), c.at);
  c.apply(TICK);
  t.same([countRecords(), nextDueMs(c.state)], [0, null]);
});

t.test('the pages of the view have each row once, the last first', async (t) => {
  const { c, reader } = start();
  c.apply(signal('go', '1'), signal('go', '2'));
  c.write('a', [begin('s'), step('s'), wait('go'), sleep('z', 1e6)], {
    values: [{ name: 'v', payload: '3', seen: 0 }],
  });
  const pages: string[][] = [];
  for (let before: number[] | null = []; before !== null; ) {
    const { checkpoints, open, next } = checkpointViews(reader(), c.task('a'), 2, before);
    pages.push(checkpoints.map(({ kind, payload }) => `${kind} ${payload ?? ''}`));
    t.match(open, [{ name: 'z', endedAt: null }]);
    before = next;
  }
  t.same(pages, [['value 3', 'signal 2'], ['wait 1', 'sleep '], ['step 1']]);
});

t.test('a cancel that comes before the first step keeps that step from running', async (t) => {
  const { c, entries } = start();
  c.one({ type: 'cancel', taskId: A, reason: '' }, 'ok');
  t.equal(c.write('a', [begin('charge')]), 'superseded');
  t.same([c.stateOf('a'), entries()], ['cancelled', []]);
});

t.test('an undoing task, its log and its wait for children survive restarts', async (t) => {
  const { c, countRecords } = start();
  const countLogs = () => [...c.restarted.records.keys()].filter((key) => /^tl\//.test(key)).length;
  c.write('a', [children('a', 'w', {})]);
  c.place();
  c.one({ type: 'cancel', taskId: A, reason: '' }, 'ok');
  c.report('a', 'released', { output: 'one' });
  t.same([c.place(), countLogs()], [{ a: 'n' }, 1]);
  const { input: payload } = (
    submit('large', {
      run: { type: 'handler', name: 'work', input: 'x'.repeat(100_000) },
    }) as CommandOf<'submit'>
  ).task;
  c.report('a', 'succeeded', { payload });
  t.same([c.place(), c.stateOf('a')], [{}, 'pending']);
  c.one({ type: 'deleteTask', taskId: A, retryWindowMs: 0 }, 'taskNotFinished');
  c.report('w:0', 'cancelled');
  t.match(c.task('a').status, { state: 'succeeded', logs: [{ tail: { output: 'one' } }] });
  c.apply({ type: 'purge', upTo: 100 });
  c.apply(TICK);
  t.same([countLogs(), countRecords(), stateBytes(c.state)], [0, 0, 0]);
});

t.test('only the attempt that has suspended a task resumes it, and only by a note', async (t) => {
  const { c, entries } = start();
  c.write('a', [wait('go')]);
  const { epoch } = c.task('a').status;
  c.suspend('a');
  c.register('other');
  const note: Entry = { kind: 'note', name: 'awaited', payload: '1' };
  const send = (from: string, written: Entry[], own = epoch) => {
    const write = { seq: 1_000_000, entries: written, values: [] };
    const items = [{ taskId: A, epoch: own, state: 'running', progress: null, write } as const];
    for (const { id, session } of c.state.nodes.values())
      if (id === from) c.one({ type: 'report', nodeId: id, session, items }, 'reported');
  };
  send('other', [note]);
  send('n', [note], (epoch + 1) as typeof epoch);
  send('n', [step('late')]);
  send('n', [note, step('late')]);
  t.same(entries(), ['wait go']);
  for (const _ of [1, 2]) send('n', [note]);
  t.same(entries(), ['wait go', 'note awaited']);
  c.place();
  t.equal(c.task('a').status.state, 'assigned');
});

t.test(
  'retries pass a rate limit oldest first, and a start touches only two of them',
  async (t) => {
    const { c, entries } = start();
    const rateLimit = { max: 1, per: 500, burst: null };
    c.apply({
      type: 'upsertQueue',
      name: queueOf(c.task('a')),
      settings: { rateLimit },
      merge: true,
    });
    const backoff = (n: number): Entry => ({ kind: 'backoff', name: `${n}`, delay: 100 - n });
    // The last is from a worker of 0.5.0, which knows of no limit for it.
    c.write('a', [...times(50, (n) => ({ ...backoff(n), totalDelay: 100 })), backoff(0)]);
    c.at += 100;
    c.apply(TICK);
    t.same(entries(51), ['end 49', 'end 50']);
    for (const ref of [48, 47, 46]) {
      const before = new Set(c.state.histories.listWaits(A));
      c.at += 500;
      t.equal(nextDueMs(c.state), c.at);
      c.apply(TICK);
      const changed = c.state.histories.listWaits(A).filter((each) => !before.has(each));
      t.same([entries().at(-1), changed.length], [`end ${ref}`, 1]);
    }
    c.suspend('a');
    t.same(c.state.histories.listWaits(A), [], 'a suspended task waits for the limit itself');
  },
);

t.test('a postponed step is no failure, and its task is not retrying', async (t) => {
  const { c } = start();
  /** Returns the failures that were counted, and the retrying tasks after a restart. */
  const backOff = (tries: number): number[] => {
    c.wait(100).apply(TICK);
    c.write('a', [{ kind: 'backoff', name: 'call', delay: 100, tries }]);
    const { retrying } = c.restarted.state.queues.byName.get('work') ?? {};
    return [c.events.filter(({ type }) => type === 'tried').length, retrying?.size ?? -1];
  };
  const postponed = [0, 0];
  t.same([0, 1, 1, 2].map(backOff), [postponed, [1, 1], postponed, [1, 1]]);
});
