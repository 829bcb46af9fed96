/** Unique keys where they meet retries, limits and bulk calls. */

import type { SpecRequest } from '../../../src/cluster/commands/spec.js';
import type { NodeEntry } from '../../../src/cluster/state/entries.js';
import { taskId } from '../../../src/model/ids.js';
import type { Unique } from '../../../src/model/model.js';
import t from '../../exact-tap.js';
import { Cluster, changesIn, handler, item, submit } from './helpers.js';

const MODES = ['reject', 'ignore', 'replace', 'coalesce'] as const;
const keyed = (
  id: string,
  onConflict: Unique['onConflict'] = 'coalesce',
  request: Partial<SpecRequest> = {},
) =>
  submit(id, {
    unique: { key: 'k', ttl: 0, maxWait: 0, onConflict },
    backoff: { delay: 60_000 },
    ...request,
  });
const start = (c: Cluster): string[] => Object.keys(c.place());

function withRunning(request: Partial<SpecRequest> = {}): Cluster {
  const c = new Cluster();
  c.register('n');
  c.apply(keyed('first', 'coalesce', request));
  start(c);
  return c;
}

/** `first` has postponed itself, and waits behind `a` and `b`. */
function withPostponed(): Cluster {
  const c = withRunning();
  c.apply(submit('a'), submit('b'));
  const { status } = c.task('first');
  const { id: nodeId, session } = [...c.state.nodes.values()][0] as NodeEntry;
  const postpone = { delay: 0, queue: false };
  const items = [Object.assign(item('first', status.epoch, 'released'), { postpone })];
  c.one({ type: 'report', nodeId, session, items }, 'reported');
  return c;
}

t.test('new input does not bring a postponed task back to the front', async (t) => {
  const c = withPostponed();
  c.apply(keyed('second'), submit('c'));
  t.same(start(c), ['a', 'b', 'second', 'c']);
});

t.test('after a restart, a postponed task does not push the backlog into the heap', async (t) => {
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
      const c = new Cluster();
      c.register('n');
      const unique = { key: 'k', ttl: 0, maxWait: 2500, onConflict: mode };
      const due = () => (option === 'delay' ? { delay: 1000 } : { runAt: c.at + 1000 });
      for (const id of 'abcd') c.wait(700).apply(submit(id, { unique, ...due() }));
      c.wait(399).apply({ type: 'tick' });
      t.same(start(c), [], option);
      c.wait(1).apply({ type: 'tick' });
      t.same(start(c), ['d'], option);
    }
  });

  t.test(`U1, ${mode}: the last input runs, in every state of the earlier task`, async (t) => {
    for (const state of ['delayed', 'due', 'assigned', 'running', 'failed', 'succeeded'] as const) {
      const c = new Cluster();
      c.register('n');
      c.apply(keyed('first', mode, { delay: state === 'delayed' ? 1e6 : 0 }));
      if (state !== 'due') start(c);
      if (state === 'running' || state === 'failed' || state === 'succeeded')
        c.report('first', state);
      c.apply(keyed('second', mode), keyed('last', mode));
      c.one(keyed('second', mode), 'existing');
      if (state === 'assigned' || state === 'running') c.report('first', 'succeeded');
      c.wait(60_000).apply({ type: 'tick' });
      t.same(start(c), ['last'], state);
    }
  });

  t.test(`U2, ${mode}: of five inputs in one period, the fifth runs`, async (t) => {
    const c = new Cluster();
    c.register('n');
    for (const id of 'abcde') {
      c.wait(400).apply(keyed(id, mode, { delay: 1000 }));
      t.same(start(c), []);
    }
    c.wait(1000).apply({ type: 'tick' });
    t.same(start(c), ['e']);
  });

  t.test(`U4: new input does not end a backoff (${mode})`, async (t) => {
    const c = withRunning();
    c.report('first', 'failed');
    c.apply(keyed('a', mode));
    c.wait(59_999).apply(keyed('b', mode));
    t.same(start(c), []);
    c.wait(1).apply({ type: 'tick' });
    t.same(start(c), ['b']);
  });

  t.test(`${mode}: a full queue takes new input, and a rejection cancels nothing`, async (t) => {
    const c = withRunning();
    c.apply(
      { type: 'upsertQueue', merge: true, name: 'work', settings: { maxPending: 1 } },
      submit('filler'),
    );
    c.one(keyed('a', mode), 'queueFull');
    t.notOk(c.task('first').status.cancelRequested);
    start(c);
    c.one(keyed('a', mode), 'submitted');
    c.one(keyed('b', mode), 'submitted');
  });
}

t.test('U3, U6: one task runs with all its attempts, and then the newest', async (t) => {
  const c = withRunning();
  c.apply(keyed('a'), keyed('b'));
  t.match(c.task('a').status, { state: 'cancelled', replacedBy: 'b' });
  t.same(start(c), []);
  c.report('first', 'failed');
  c.wait(60_000).apply(keyed('c'));
  t.same(start(c), ['first']);
  c.report('first', 'succeeded');
  t.same(start(c), ['c']);
});

t.test('replace cancels both the running and the waiting task', async (t) => {
  const c = withRunning();
  c.apply(keyed('a'), keyed('b', 'replace'));
  c.report('first', 'failed');
  for (const id of ['first', 'a'])
    t.match(c.task(id).status, { state: 'cancelled', replacedBy: 'b' });
  t.same(start(c), ['b']);
});

t.test('U5: a retry is rejected while another task holds the key', async (t) => {
  const c = withRunning({ maxAttempts: 1 });
  c.apply(keyed('a'));
  c.report('first', 'failed');
  t.equal(c.one({ type: 'retry', taskId: taskId('first') }, 'uniqueConflict').holder, 'a');
});

t.test('U7: the same key twice in one call equals two calls', async (t) => {
  for (const mode of MODES) {
    const commands = [keyed('a', mode), keyed('b', mode)];
    const [bulk, single] = [[commands], commands.map((command) => [command])].map((calls) => {
      const c = new Cluster();
      c.register('n');
      return [
        calls.flatMap((call) => c.apply(...call).map(({ code }) => code)),
        start(c),
        c.state.counts,
      ];
    });
    t.same(bulk, single, mode);
  }
});

t.test('a key that changes all the time keeps its position in a backlog', async (t) => {
  const c = new Cluster();
  const large = { run: { ...handler, input: 'x'.repeat(20_000) } };
  c.apply(
    submit('ahead'),
    keyed('a'),
    ...Array.from({ length: 40 }, (_, index) => submit(`t${index}`)),
  );
  c.apply(keyed('b', 'coalesce', large));
  c.apply(keyed('c', 'coalesce', large));
  c.apply(keyed('d'));
  c.register('n', { capacity: { slots: 3 } });
  t.same(start(c), ['ahead', 'd', 't0']);
  const events = changesIn(c.state.recorder.all, c.leader.finished, { task: 'd' });
  t.same(
    events.map(({ after }) => after),
    ['pending', 'assigned'],
  );
});

t.test("keys belong to their queue, and never lead to another handler's task", async (t) => {
  const c = withRunning({ unique: { key: 'k', ttl: 1000, maxWait: 0, onConflict: 'reject' } });
  const run = { ...handler, name: 'count' };
  c.one(keyed('own-queue', 'ignore', { run }), 'submitted');
  for (const mode of MODES) c.one(keyed('a', mode, { run, queue: 'work' }), 'uniqueConflict');
  c.report('first', 'succeeded');
  t.equal(c.one(keyed('a', 'ignore', { run, queue: 'work' }), 'uniqueConflict').holder, 'first');
});
