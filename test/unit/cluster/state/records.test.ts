/**
 * Which state records are written, when, and how they are read back.
 *
 * A *pack* is a record with several tasks. Unfinished packs have keys t/SEQ in the order of
 * submission, and finished packs f/SEQ in the order of finishing. The record `m` has the counters,
 * and n/ID is a node. `bare()` creates an empty state, `takeChanges` starts a write, and
 * `markDurable` completes it. `item(task, epoch, state)` is a worker's report on an attempt.
 */

import {
  decodeFinishedHeader,
  decodePack,
  finishedKey,
  packKey,
} from '../../../../src/cluster/codec/records.ts';
import { applyBatch } from '../../../../src/cluster/commands/apply.ts';
import type { SpecRequest } from '../../../../src/cluster/commands/tasks/spec.ts';
import { specFromRequest } from '../../../../src/cluster/commands/tasks/spec.ts';
import {
  ANY_TASK,
  listFromIndex,
  type TaskQuery,
} from '../../../../src/cluster/queries/tasks/list.ts';
import {
  findTask,
  nodeView,
  taskView,
  toAssignment,
} from '../../../../src/cluster/queries/views.ts';
import { dirtyCount, markDurable, takeChanges } from '../../../../src/cluster/state/dirty-set.ts';
import type { createState } from '../../../../src/cluster/state/state.ts';
import { closePack } from '../../../../src/cluster/state/tasks/finished.ts';
import { FinishedIndex } from '../../../../src/cluster/state/tasks/finished-index.ts';
import {
  handlerHash,
  MARKS_ROLLBACKS,
  toShortHash,
} from '../../../../src/cluster/state/tasks/pack-header.ts';
import { hashString } from '../../../../src/cluster/state/util/id-hash.ts';
import { EVERYTHING } from '../../../../src/model/access/scope.ts';
import type { Command } from '../../../../src/model/command.ts';
import { nodeId, revision, session, taskId } from '../../../../src/model/ids.ts';
import { OWN_OPTIONS, SHARED_OPTIONS } from '../../../../src/model/task.ts';
import type { NodeView as ProtocolNodeView } from '../../../../src/protocol/schemas/nodes.ts';
import type { TaskView as ProtocolTaskView } from '../../../../src/protocol/schemas/tasks.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import {
  bare,
  Cluster,
  item,
  readInline,
  register,
  submit,
} from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

/**
 * Starts a write and returns its keys, with a minus before each deletion. Leaves out the event log,
 * which has tests of its own.
 */
const takeKeys = (state: ReturnType<typeof createState>) =>
  // The write never becomes durable, so the changes stay in memory.
  takeChanges(state)
    .changes.filter(({ key }) => !/^[hp]/.test(key))
    .map(({ key, value }) => (value === null ? `-${key}` : key))
    .sort();

const FIRST_PACK = 't/0000000000000000';
const sharedPackKey = (firstSeq: number) => packKey(firstSeq, false);
const largeTaskKey = (seq: number) => packKey(seq, true);

const purge = (upTo: number): Command => ({ type: 'purge', upTo });
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });

t.test(
  'the size of the next write counts the unfinished tasks of changed packs, and the finished tasks',
  async (t) => {
    const { state, apply } = bare();
    apply(submit('a'), submit('b'), submit('c'), register('n', {}));
    takeChanges(state);
    t.same(dirtyCount(state), { unfinished: 0, finished: 0, nodes: 0 });

    apply({ type: 'assign', pairs: [{ taskId: taskId('b'), nodeId: nodeId('n') }] });
    t.equal(dirtyCount(state).unfinished, 3, 'they share one pack');

    apply(cancel('a'));
    t.match(dirtyCount(state), { unfinished: 2, finished: 1 });

    apply(submit('d'));
    t.match(dirtyCount(state), { unfinished: 3, finished: 1 });

    const { changes } = takeChanges(state);
    t.same(
      changes
        .map((change) => change.key)
        .filter((key) => key.startsWith('t/') || key.startsWith('f/')),
      [FIRST_PACK, finishedKey(1)],
    );

    apply(cancel('c'), cancel('d'));
    t.match(dirtyCount(state), { unfinished: 1, finished: 3 }, 'the open pack is written again');
  },
);

t.test('each record is written once, however often it changed', async (t) => {
  const { state, apply } = bare();
  t.same(takeKeys(state), [], 'nothing happened yet');

  apply(submit('a'), submit('b'), register('n', {}));
  apply({ type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('n') }] });
  t.same(dirtyCount(state), { unfinished: 2, finished: 0, nodes: 1 });
  t.same(takeKeys(state), ['m', 'n/n', FIRST_PACK]);
  t.same(dirtyCount(state), { unfinished: 0, finished: 0, nodes: 0 });
  t.same(takeKeys(state), []);

  apply({ type: 'tick' });
  t.same(takeKeys(state), ['m'], 'the revision advanced');

  apply({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(1),
    items: [item('a', 1, 'running')],
  });
  t.same(takeKeys(state), ['m', FIRST_PACK]);

  apply({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(1),
    items: [item('a', 1, 'succeeded')],
  });
  t.same(takeKeys(state), [finishedKey(1), 'm', FIRST_PACK], 'the remaining task is written again');

  apply(cancel('b'));
  t.same(takeKeys(state), [`-${FIRST_PACK}`, finishedKey(1), 'm']);

  apply({ type: 'removeNode', nodeId: nodeId('n') }, purge(2));
  t.same(takeKeys(state), [`-${finishedKey(1)}`, '-n/n', 'm']);
});

t.test(
  'a task submitted and finished between two writes is written only as a finished task',
  async (t) => {
    const { state, apply } = bare();
    apply(register('n', {}), submit('a'));
    apply({ type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('n') }] });
    apply({
      type: 'report',
      nodeId: nodeId('n'),
      session: session(1),
      items: [item('a', 1, 'succeeded')],
    });
    t.same(takeKeys(state), [finishedKey(1), 'm', 'n/n']);
  },
);

t.test(
  'a record holds sixteen unfinished tasks, a large task gets its own, and a late task recreates a deleted record',
  async (t) => {
    const { state, apply } = bare();
    const large = { type: 'exec', argv: ['x'.repeat(3000)] } as const;
    apply(
      ...Array.from({ length: 40 }, (_, at) =>
        submit(`t${at + 1}`, at === 4 ? { run: large } : {}),
      ),
    );
    t.same(
      takeKeys(state),
      ['m', sharedPackKey(0), largeTaskKey(5), sharedPackKey(16), sharedPackKey(32)].sort(),
    );

    apply(cancel('t5'));
    t.same(takeKeys(state), [`-${largeTaskKey(5)}`, finishedKey(1), 'm']);

    apply(...Array.from({ length: 9 }, (_, at) => cancel(`t${at + 32}`)));
    t.same(takeKeys(state), [`-${sharedPackKey(32)}`, finishedKey(1), 'm']);

    apply(submit('late'));
    t.same(takeKeys(state), ['m', sharedPackKey(32)], 'the record is written again');

    apply(cancel('late'));
    apply(submit('later'));
    t.same(takeKeys(state), [finishedKey(1), 'm', sharedPackKey(32)]);
  },
);

t.test('a task counts as large by the size of what it runs', async (t) => {
  const { state, apply } = bare();
  const runs = [
    // Its input has a record of its own.
    { type: 'handler', name: 'x', input: { deep: { deeper: 'x'.repeat(2100) } } },
    { type: 'handler', name: 'x', input: { small: 'x'.repeat(1900) } },
    { type: 'exec', argv: ['echo', 'x'.repeat(2100)] },
    { type: 'exec', argv: ['echo'], env: { A: 'x'.repeat(2100) } },
    { type: 'exec', argv: ['echo'], env: { A: 'x' }, cwd: '/' },
    { type: 'container', image: 'alpine', command: ['echo', 'x'.repeat(2100)] },
    {
      type: 'container',
      image: 'alpine',
      mounts: [{ source: `/${'x'.repeat(2100)}`, target: '/x' }],
    },
    { type: 'container', image: 'alpine' },
  ] as const;

  apply(...runs.map((run, at) => submit(`t${at}`, { run })));
  t.same(
    // A large task has a pack of its own, whose number is the negated sequence number of the task.
    runs.map((_, at) => state.tasks.inspect().packs.has(-(at + 1))),
    [false, false, true, true, false, true, true, false],
  );
});

t.test('an id reused between two writes gets a new record, which is deleted later', async (t) => {
  const { state, apply } = bare();
  apply(submit('a'));
  t.same(takeKeys(state), ['m', FIRST_PACK]);

  apply(cancel('a'), purge(1), submit('a'));
  t.same(
    takeKeys(state),
    ['m', FIRST_PACK],
    'the one that was forgotten at once was never written',
  );

  apply(cancel('a'), purge(2), submit('a'), cancel('a'));
  t.same(takeKeys(state), [`-${FIRST_PACK}`, finishedKey(3), 'm']);
});

t.test(
  'a finished task can be found before, during and after the write of its record',
  async (t) => {
    const { state, records, apply } = bare();
    const lookup = (key: string) => records.get(key);
    const findState = (id = 'a') => findTask(state, taskId(id), lookup)?.status.state ?? null;

    apply(submit('a'), submit('b'));
    apply(cancel('a'));
    t.equal(findState(), 'cancelled');

    const first = takeChanges(state);
    closePack(state.finished);
    apply(cancel('b'));
    const second = takeChanges(state);
    t.equal(findState(), 'cancelled', 'while it is written');

    markDurable(state, first.writeSeq);
    t.throws(
      () => findState(),
      { code: 'invariant' },
      'it is now read from its record, and a missing record is an error, not an unknown task',
    );

    for (const { key, value } of first.changes) if (value !== null) records.set(key, value);
    t.equal(findState(), 'cancelled');
    t.equal(findState('b'), 'cancelled');
    t.equal(findState('c'), null);
    t.equal(state.finished.unflushed.size, 1);

    apply(purge(2));
    t.equal(findState('b'), null, 'forgotten while its record was being written');
    markDurable(state, second.writeSeq);
    t.same(takeKeys(state), [`-${finishedKey(1)}`, `-${finishedKey(2)}`, 'm']);
    t.equal(
      state.finished.unflushed.size + state.finished.dirty.size + state.finished.index.size,
      0,
    );
  },
);

t.test('of two writes in flight, each makes only its own records readable', async (t) => {
  const { state, apply } = bare();
  const writeSeqs = ['a', 'b'].map((id) => {
    apply(submit(id), cancel(id));
    closePack(state.finished);
    return takeChanges(state).writeSeq;
  });
  t.same([...state.finished.unflushed.keys()], [1, 2]);

  markDurable(state, writeSeqs[0] as number);
  t.same([...state.finished.unflushed.keys()], [2]);

  markDurable(state, writeSeqs[1] as number);
  t.same([...state.finished.unflushed.keys()], []);
});

t.test('the keys of finished packs sort like their numbers', async (t) => {
  const seqs = [1, 9, 10, 15, 16, 255, 256, 2 ** 32, Number.MAX_SAFE_INTEGER];
  t.same(seqs.map(finishedKey).sort(), seqs.map(finishedKey));
});

t.test('finished tasks are stored in finishing order, up to 64 per record', async (t) => {
  const { state, apply } = bare();
  const ids = Array.from({ length: 150 }, (_, at) => `t${at}`);
  apply(...ids.map((id) => submit(id)));
  apply(...[...ids].reverse().map(cancel));

  const packs = takeChanges(state).changes.filter(({ key }) => key.startsWith('f/'));
  t.same(
    packs.map(({ key }) => key),
    [finishedKey(1), finishedKey(65), finishedKey(129)],
  );

  const headers = packs.map(({ value }) => decodeFinishedHeader(value as Uint8Array));
  t.same(
    headers.flatMap((header) => header.ids),
    [...ids].reverse(),
  );
  // The last pack has 150 - 2 * 64 = 22 tasks, which were cancelled at the time 2.
  t.same(headers[2], {
    first: 129,
    ids: ids.slice(0, 22).reverse(),
    states: Array(22).fill('cancelled'),
    kinds: Array(22).fill('job'),
    queues: Array(22).fill('work'),
    heldUntil: Array(22).fill(0),
    members: [],
    finishedAt: Array(22).fill(2),
    hashes: [MARKS_ROLLBACKS, handlerHash('work')],
    shortHashes: toShortHash(''),
  });
  for (const { value } of packs)
    for (const task of decodePack(value as Uint8Array))
      t.equal(task.id, ids[150 - task.status.finishedSeq]);
});

t.test('a record of finished tasks ends once it has about 32 KiB', async (t) => {
  const { state, apply } = bare();
  const ids = Array.from({ length: 150 }, (_, at) => `t${at}`);
  apply(...ids.map((id) => submit(`large-${id}`)), register('n', { capacity: { slots: 1000 } }));
  apply({
    type: 'assign',
    pairs: ids.map((id) => ({ taskId: taskId(`large-${id}`), nodeId: nodeId('n') })),
  });
  // Each output has 10,000 bytes, so the fourth task takes a pack beyond 32 KiB.
  const output = 'ü'.repeat(5000);
  const items = ids.map((id, at) =>
    item(`large-${id}`, at + 1, 'succeeded', { output: at === 3 ? output.repeat(20) : output }),
  );
  apply({ type: 'report', nodeId: nodeId('n'), session: session(1), items });

  const sizes = takeChanges(state).changes.flatMap(({ key, value }) =>
    key.startsWith('f/') && value !== null ? [decodePack(value).length] : [],
  );
  t.equal(sizes[0], 4, 'a very large one ends its pack');
  t.ok(
    sizes.slice(1, -1).every((size) => size === 4),
    `${sizes}`,
  );
});

t.test(
  'the index of finished tasks finds added ids and not removed ones, even when slots collide',
  async (t) => {
    const index = new FinishedIndex();
    // The index maps the hash of an id to candidate packs, which the caller must confirm.
    const packOf = (at: number): number => 1 + Math.floor(at / 64) * 64;
    const findPack = (at: number): number | null =>
      index.find(taskId(`id-${at}`), (candidate) => (candidate === packOf(at) ? candidate : null));
    const size = 5000;

    for (let at = 0; at < size; at++) index.add(taskId(`id-${at}`), packOf(at));
    for (let at = 0; at < size; at++)
      if (findPack(at) !== packOf(at)) t.fail(`id-${at} is not found`);

    for (let at = 0; at < size; at += 3)
      if (!index.remove(taskId(`id-${at}`), packOf(at))) t.fail(`id-${at} was there`);
    t.equal(index.remove(taskId('id-0'), 1), false);
    for (let at = 0; at < size; at++)
      if ((findPack(at) === null) !== (at % 3 === 0)) t.fail(`id-${at} after the removal`);
    t.equal(index.size, size - Math.ceil(size / 3));

    for (let at = 0; at < size; at++)
      if (at % 3 !== 0) index.remove(taskId(`id-${at}`), packOf(at));
    t.equal(index.size, 0);
    for (let at = 0; at < size; at++) if (findPack(at) !== null) t.fail(`id-${at} is still found`);
    t.not(hashString('a'), hashString('b'));
  },
);

t.test('a batch is applied once, in order', async (t) => {
  const { state, apply } = bare();
  apply({ type: 'tick' });

  t.throws(() => applyBatch(state, { at: 9, commands: [] }, revision(1), () => undefined), {
    code: 'invariant',
  });
  applyBatch(state, { at: 9, commands: [] }, revision(5), () => undefined);
  t.equal(state.revision, 5, 'other log entries may lie between blocks');
});

t.test('a request gets its defaults, and its maps are sorted', async (t) => {
  t.same(specFromRequest({ run: { type: 'exec', argv: ['true'] } }, taskId('a')), {
    id: 'a',
    run: { type: 'exec', argv: ['true'], env: {}, cwd: null },
    input: 'null',
    options: SHARED_OPTIONS,
    own: OWN_OPTIONS,
  });

  const env = JSON.parse('{"b":"2","__proto__":"x","a":"1"}') as Record<string, string>;
  const spec = specFromRequest(
    {
      run: { type: 'exec', argv: ['true'], env },
      constraints: [{ label: 'gpu', operator: 'exists' }],
      resources: { cpuMillis: 5 },
    },
    taskId('a'),
  );
  t.equal(
    JSON.stringify(spec.run),
    '{"type":"exec","argv":["true"],"env":{"__proto__":"x","a":"1","b":"2"},"cwd":null}',
  );
  t.same(spec.options.constraints, [{ label: 'gpu', operator: 'exists', values: [] }]);
  t.same(spec.options.resources, { cpuMillis: 5, memoryMiB: 0, slots: 1 });
  t.equal(specFromRequest({ run: { type: 'handler', name: 'x' } }, taskId('a')).input, 'null');
});

t.test('views match the protocol schemas, and do not change with the state', async (t) => {
  const cluster = new Cluster();
  const request: SpecRequest = { run: { type: 'handler', name: 'x' } };
  cluster.one({ type: 'submit', task: specFromRequest(request, taskId('a')) }, 'submitted');
  cluster.register('n');
  cluster.place();

  const task: ProtocolTaskView = taskView(cluster.task('a'), readInline);
  const node: Omit<ProtocolNodeView, 'busyMs' | 'joinToken'> = nodeView(cluster.node('n'));
  const assignment: Assignment = toAssignment(cluster.task('a'), readInline);
  const before = JSON.stringify([task, node, assignment]);

  cluster.report('a', 'running');
  cluster.report('a', 'failed', { error: 'x' });
  cluster.place();
  t.equal(JSON.stringify([task, node, assignment]), before);
});

t.test(
  'paging through the tasks on nodes returns each once, in submission order or in reverse',
  async (t) => {
    const { state, apply } = bare();
    // Shuffle the names, so that their order differs from the order of submission.
    const ids = Array.from({ length: 57 }, (_, i) => `t${(i * 37) % 57}`);
    apply(
      ...ids.map((id) => submit(id)),
      register('n', { capacity: { slots: 20 } }),
      register('m', {}),
    );
    apply({
      type: 'assign',
      pairs: ids
        .slice(0, 9)
        .map((id, i) => ({ taskId: taskId(id), nodeId: nodeId(i < 5 ? 'n' : 'm') })),
    });

    const walk = (filter: Partial<TaskQuery>, limit: number, { newestFirst = false } = {}) => {
      const seen: string[] = [];
      for (let from = newestFirst ? Number.MAX_SAFE_INTEGER : 0; seen.length <= ids.length;) {
        const page = listFromIndex(
          state,
          { ...ANY_TASK, scope: EVERYTHING, ...filter },
          from,
          limit,
          newestFirst,
        );
        if (page === null) return null;
        t.ok(page.length <= limit);
        seen.push(...page.map((task) => task.id));
        if (page.length === 0) break;
        from = state.tasks.get(taskId(seen.at(-1) as string))?.queuedSeq as number;
      }
      return seen;
    };

    for (const limit of [1, 7, 57, 100]) {
      t.same(walk({ state: 'assigned' }, limit), ids.slice(0, 9));
      t.same(walk({ state: 'assigned' }, limit, { newestFirst: true }), ids.slice(0, 9).reverse());
      t.same(walk({ nodeId: 'n' }, limit), ids.slice(0, 5));
      t.same(walk({ state: 'running', nodeId: 'n' }, limit), []);
      t.same(walk({ state: 'succeeded' }, limit), []);
      t.same(walk({ nodeId: 'nowhere' }, limit), []);
      t.same(walk({ handler: 'nobody has it' }, limit), [], 'the backlog is not scanned');
      t.equal(walk({}, limit), null, 'the backlog is listed from the records');
      t.equal(walk({ state: 'pending' }, limit), null);
    }
    t.same(listFromIndex(state, { ...ANY_TASK, scope: EVERYTHING, state: 'assigned' }, 0, 0), []);
  },
);
