/**
 * A list decodes only the finished tasks that may match
 * (src/cluster/queries/tasks/finished-search.ts). These tests check that the shortcuts lose no
 * task, that they save work, and that they tell a limited token nothing about other teams.
 */

import assert from 'node:assert/strict';
import { mock } from 'node:test';
import * as fc from 'fast-check';
import { packMayMatch } from '../../../../../src/cluster/queries/events.ts';
import { FinishedSearch } from '../../../../../src/cluster/queries/tasks/finished-search.ts';
import {
  ANY_TASK,
  compactJson,
  containsText,
  getTaskTime,
  matches,
  type TaskQuery,
} from '../../../../../src/cluster/queries/tasks/list.ts';
import { findTask } from '../../../../../src/cluster/queries/views.ts';
import { closePack } from '../../../../../src/cluster/state/tasks/finished.ts';
import { FinishedPack } from '../../../../../src/cluster/state/tasks/finished-pack.ts';
import {
  createListSource,
  readTaskPage,
} from '../../../../../src/manager/api/handlers/tasks/list.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import { queueOf } from '../../../../../src/model/queue.ts';
import type { FullTask } from '../../../../../src/model/task.ts';
import { formatErrorChain } from '../../../../../src/model/tasks/error-text.ts';
import { decodeValue } from '../../../../../src/shared/payload.ts';
import { payloadContains } from '../../../../../src/shared/payload-queries.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../support/manager/virtual-cluster.ts';
import { isQuick } from '../../../../support/slow.ts';

interface Outcome {
  readonly state: 'succeeded' | 'failed';
  readonly result: object;
}
interface Job extends Outcome {
  readonly request: object;
}

/** One manager, whose workers are played by the test. */
class Archive {
  readonly sim: VirtualCluster;
  readonly ids: string[] = [];

  private constructor(sim: VirtualCluster) {
    this.sim = sim;
  }

  static async open(): Promise<Archive> {
    const sim = await VirtualCluster.open({ managers: 1 });
    await sim.elapse(100);
    return new Archive(sim);
  }

  /** Runs the jobs on a new node, which then takes no more tasks. */
  async run(node: string, jobs: readonly Job[]): Promise<void> {
    const { sim } = this;
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, node, { slots: 1000 }));

    const getId = (index: number): string => `${node}-${index}`;
    const body = jobs.map(({ request }, index) => ({
      id: getId(index),
      maxAttempts: 1,
      ...request,
    }));
    await sim.wait(sim.call(leader, 'submitTasks', { body }));
    await sim.until(() => leader.replica.state.counts.pending === 0, 'all tasks are assigned');
    this.ids.push(...body.map(({ id }) => id));

    const items = jobs.map(({ state, result }, index) => ({
      taskId: getId(index),
      epoch: this.find(getId(index))?.status.epoch,
      state,
      result,
    }));
    await sim.wait(sim.report(leader, node, session, items));
    await sim.wait(sim.call(leader, 'drainNode', { params: { id: node }, body: {} }));
    closePack(leader.replica.state.finished);
    await sim.wait(leader.replica.flush());
  }

  async restart(): Promise<void> {
    const { sim } = this;
    const { leader } = sim;
    await sim.wait(leader.replica.flush());
    sim.crash(leader);
    await sim.wait(sim.boot(leader));
    await sim.until(() => sim.leading !== null, 'the manager leads again');

    // The open pack would be found in memory, and `countWork` counts the reads from disk.
    closePack(leader.replica.state.finished);
    await sim.wait(leader.replica.propose([{ type: 'tick' }], 0));
    await sim.wait(leader.replica.flush());
  }

  find(id: string): FullTask | null {
    const { state, finished } = this.sim.leader.replica;
    return findTask(state, taskId(id), finished) as FullTask | null;
  }

  readPage(filter: TaskQuery, cursor: string | null, limit: number, order: 'newest' | 'oldest') {
    const { replica, process } = this.sim.leader;
    const source = createListSource(replica, process.clock);
    return this.sim.wait(
      readTaskPage(source, { filter, limit, order }, cursor, replica.state.queuedSeq),
    );
  }

  async list(filter: TaskQuery, limit: number, order: 'newest' | 'oldest'): Promise<string[]> {
    let page = await this.readPage(filter, null, limit, order);
    const tasks = [...page.tasks];
    while (page.next !== null) {
      page = await this.readPage(filter, page.next, limit, order);
      tasks.push(...page.tasks);
    }
    return tasks.map(({ id }) => id);
  }

  /** How many packs a search reads and parses, and how many tasks it decodes. */
  countWork(filter: Partial<TaskQuery>) {
    const { state, storagePort } = this.sim.leader.replica;
    const search = new FinishedSearch({ ...ANY_TASK, scope: EVERYTHING, ...filter });
    const work = { read: 0, parsed: 0, decoded: 0 };
    for (const head of state.finished.heads) {
      const pack = search.readPack(state.finished, head, (key) => {
        work.read++;
        return storagePort.getState(key);
      });
      if (pack === null) continue;
      work.parsed++;
      const decode = search.createDecoder(pack);
      work.decoded += pack.header.ids.filter((_, offset) => decode(offset) !== null).length;
    }
    return work;
  }
}

function failWith(message: string): Outcome {
  const frames = [{ functionName: '#run', file: 'C:\\app.js', line: 12, column: 3, isUser: true }];
  const error = { name: 'Error', message, code: null, frames };
  return {
    state: 'failed',
    result: { error: message, errors: [error, { ...error, status: 503 }] },
  };
}

const succeedWith = (value: unknown): Outcome => ({ state: 'succeeded', result: { value } });

/** Pieces that JSON escapes, that take several bytes, or that mean something in a record or pattern. */
const PIECES = [...'ab7 "\\/#:,.*([{é€😀\n\t\u0001\u2028', '\\n', '":', 'at', 'payload'];
const anyText = fc.string({ unit: fc.constantFrom(...PIECES), minLength: 1, maxLength: 6 });
const anyName = fc.string({ unit: fc.constantFrom(...'a7 "\\#.é😀'), minLength: 1, maxLength: 3 });
/** A value with this padding is stored as a payload. */
const PADDING = 'x'.repeat(5000);
const anyValue = fc.oneof(
  { weight: 3, arbitrary: anyText },
  {
    weight: 6,
    arbitrary: fc.record({ note: anyText, count: fc.nat(20) }, { noNullPrototype: true }),
  },
  { weight: 1, arbitrary: anyText.map((text) => [text, PADDING]) },
);

const anyRequest = fc.record(
  {
    run: fc.oneof(
      anyValue.map((input) => ({ type: 'handler', name: 'mail', input })),
      anyValue.map((input) => ({ type: 'handler', name: 'bill', input })),
      fc.tuple(anyText, anyText).map((args) => ({ type: 'exec', argv: ['echo', ...args] })),
    ),
    queue: fc.constantFrom('mail', 'mail-bulk', 'bill'),
    group: anyName,
    labels: fc.dictionary(anyName, anyText, { maxKeys: 2, noNullPrototype: true }),
    unique: fc.tuple(anyName, fc.noBias(fc.uuid())).map((parts) => parts.join('')),
  },
  { requiredKeys: ['run'] },
);
const anyOutcome = fc.oneof(
  anyValue.map(succeedWith),
  anyText.map(failWith),
  anyText.map((text): Outcome => ({ state: 'failed', result: { error: 'exit', output: text } })),
);
const anyJob = fc
  .tuple(anyRequest, anyOutcome)
  .map(([request, outcome]): Job => ({ request, ...outcome }));

/** The texts of a task in the forms in which a user sees them. */
function listTexts(
  archive: Archive,
  { id, run, input, own, status: { result } }: FullTask,
): string[] {
  const { readPayload } = archive.sim.leader.replica;
  const values = [input, result?.payload ?? ''].map((value) =>
    typeof value === 'string'
      ? value
      : JSON.stringify(decodeValue(readPayload(value))).slice(0, 20),
  );
  return [
    id,
    own.unique?.key ?? '',
    ...Object.values(own.labels),
    run.type === 'exec' ? run.argv.join(' ') : '',
    ...values,
    ...values.map((json) => json.replace(/\\(["\\])/g, '$1')),
    ...values.map((json) => json.replaceAll('":', '": ')),
    ...(result === null ? [] : [result.output, formatErrorChain(result)]),
  ].filter((text) => text !== '');
}

/** A filter with up to three conditions, most of which this task meets. */
function anyFilterFor(archive: Archive, task: FullTask): fc.Arbitrary<TaskQuery> {
  const { run, own, status, options } = task;
  const [name, value] = Object.entries(own.labels)[0] ?? ['a', 'b'];
  const anyField = fc.constantFrom<Partial<TaskQuery>>(
    { group: own.group },
    { nodeId: status.nodeId },
    { queue: queueOf(task) },
    { handler: run.type === 'handler' ? run.name : 'none' },
    { key: own.unique?.key ?? 'none' },
    { label: { name, value } },
    { state: status.state },
    { kind: options.kind as TaskQuery['kind'] },
    { serviceId: options.serviceId },
    { atMostOnce: true },
    { hasGroup: own.group !== '' },
    { sinceMs: getTaskTime(task) },
    { untilMs: getTaskTime(task) },
    { scope: ['mail*'] },
    { scope: [queueOf(task)] },
  );
  const anyExcerpt = fc
    .tuple(fc.constantFrom(...listTexts(archive, task)), fc.nat(), fc.integer({ min: 1, max: 30 }))
    .map(([text, start, length]) => text.slice(start % text.length).slice(0, length))
    .map((excerpt) => Buffer.from(excerpt).toString())
    .chain((text) =>
      fc.constantFrom<Partial<TaskQuery>>(
        { text, ignoreCase: false },
        { text: text.toUpperCase(), ignoreCase: true },
      ),
    );

  return fc
    .array(fc.oneof(anyField, anyExcerpt), { minLength: 1, maxLength: 3 })
    .map((conditions) => Object.assign({ scope: EVERYTHING }, ANY_TASK, ...conditions));
}

/** What a scan without shortcuts decides about a decoded task. */
function isMatch(archive: Archive, filter: TaskQuery, task: FullTask): boolean {
  const { readPayload } = archive.sim.leader.replica;
  const contains = (text: string): boolean =>
    containsText(
      task,
      text,
      (payload, part) => payloadContains(readPayload(payload), part, filter.ignoreCase),
      filter.ignoreCase,
    );
  if (!matches(filter, task, () => task)) return false;
  return filter.text === null || contains(filter.text) || contains(compactJson(filter.text));
}

/** Adds a cancelled workflow for each of these lists of its members' queues. */
async function addWorkflows({ sim, ids }: Archive, queueLists: readonly string[][]): Promise<void> {
  for (const queues of queueLists) {
    const id = `flow-${queues.join('-')}`;
    const tasks = queues.map((name) => ({ id: name, run: { type: 'handler', name } }));
    await sim.wait(sim.call(sim.leader, 'submitWorkflow', { body: { id, tasks } }));
    await sim.elapse(100);
    ids.push(...Array.from(sim.leader.replica.state.tasks.values(), (task) => task.id));
    await sim.wait(sim.call(sim.leader, 'cancelTask', { params: { id }, body: {} }));
    await sim.elapse(100);
  }
}

/** The records of a bridged backup may have no hashes of groups and nodes. */
function writeOldRecords(t: Test): void {
  const { create } = FinishedPack;
  const creation = mock.method(FinishedPack, 'create', (first: number) => {
    const pack = create(first);
    pack.header.shortHashes = null;
    return pack;
  });
  t.teardown(() => creation.mock.restore());
}

for (const hasOldRecords of [false, true]) {
  const records = hasOldRecords ? 'old records' : 'new records';

  t.test(`random filters find the same tasks as a plain scan, in ${records}`, async (t) => {
    if (hasOldRecords) writeOldRecords(t);
    const archive = await Archive.open();
    const { sim } = archive;
    const seed = hasOldRecords ? 100 : 200;
    for (const [index, numRuns] of [70, 1, 2, 3, 5, 8, 13].entries())
      await archive.run(`n${index}`, await fc.sample(anyJob, { numRuns, seed: seed + index }));
    await addWorkflows(archive, [['mail'], ['mail', 'bill']]);

    const failed = archive.ids.find((id) => archive.find(id)?.status.state === 'failed');
    await sim.wait(sim.call(sim.leader, 'retryTask', { params: { id: failed } }));
    await sim.wait(sim.call(sim.leader, 'deleteTask', { params: { id: 'n5-1' } }));
    await sim.wait(sim.leader.replica.flush());

    const tasks = archive.ids.flatMap((id) => archive.find(id) ?? []);
    const listsLikeScan = fc.property(
      fc.noBias(fc.constantFrom(...tasks).chain((task) => anyFilterFor(archive, task))),
      fc.constantFrom(10, 1000),
      fc.constantFrom('newest', 'oldest'),
      async (filter, limit, order) => {
        const expected = tasks.filter((task) => isMatch(archive, filter, task)).map(({ id }) => id);
        assert.deepEqual((await archive.list(filter, limit, order)).sort(), expected.sort());
      },
    );

    const numRuns = isQuick ? 25 : 250;
    await t.resolves(fc.assert(listsLikeScan, { numRuns, seed }));
    await archive.restart();
    await t.resolves(fc.assert(listsLikeScan, { numRuns, seed: seed + 1 }), 'after a restart');
  });

  t.test(`a search decodes only the tasks that it finds, in ${records}`, async (t) => {
    if (hasOldRecords) writeOldRecords(t);
    const archive = await Archive.open();
    for (const pack of [0, 1, 2]) await archive.run(`n${pack}`, createOrders(10 * pack, 10));
    await archive.restart();

    const read = hasOldRecords ? 3 : 1;
    t.same(archive.countWork({ group: 'shop-2' }), { read, parsed: 1, decoded: 1 });
    t.same(archive.countWork({ nodeId: 'n1' }), { read, parsed: 1, decoded: 10 });
    t.same(archive.countWork({ text: 'user12@' }), { read: 3, parsed: 1, decoded: 1 });
    t.equal(archive.countWork({ text: '"order": 0', state: 'succeeded' }).decoded, 1);
    t.equal(archive.countWork({ text: 'user12@', scope: ['mail'] }).decoded, 1);
    t.equal(archive.countWork({ group: 'shop-2', scope: ['mail'] }).decoded, 1);
  });
}

/** Even orders are in the queue `mail`, and odd ones in `bill`. Every fifth order fails. */
function createOrders(first: number, count: number): Job[] {
  return Array.from({ length: count }, (_, index) => {
    const order = first + index;
    const name = order % 2 === 0 ? 'mail' : 'bill';
    const run = { type: 'handler', name, input: { order, to: `user${order}@example.org` } };
    const request = { run, group: `shop-${order}`, labels: { order: `${order}` } };
    return { request, ...(order % 5 === 4 ? failWith('declined') : succeedWith(true)) };
  });
}

t.test(
  "a limited token causes the same work whether or not it guesses another team's data",
  async (t) => {
    const archive = await Archive.open();
    await archive.run('n1', createOrders(0, 10));
    await archive.restart();

    const [ofOtherTeam, unused] = [3, 333];
    for (const order of [ofOtherTeam, unused]) {
      const guesses = [
        { text: `user${order}@` },
        { group: `shop-${order}` },
        { label: { name: 'order', value: `${order}` } },
      ];
      for (const guess of guesses)
        t.same(archive.countWork({ ...guess, scope: ['mail'] }), {
          read: 1,
          parsed: 1,
          decoded: 0,
        });
    }
  },
);

for (const restarts of [false, true])
  t.test(
    `a task that is retried between two pages is found, although its line is gone (restart: ${restarts})`,
    async (t) => {
      const archive = await Archive.open();
      const { sim } = archive;
      await archive.run('n1', createOrders(4, 1));
      await archive.run('n2', createOrders(4, 1));

      const filter = { ...ANY_TASK, scope: EVERYTHING, group: 'shop-4', text: 'user4@' };
      const first = await archive.readPage(filter, null, 1, 'newest');
      await sim.wait(sim.call(sim.leader, 'retryTask', { params: { id: 'n1-0' } }));
      if (restarts) await archive.restart();
      const second = await archive.readPage(filter, first.next, 1, 'newest');

      t.same(
        [...first.tasks, ...second.tasks].map(({ id }) => id),
        ['n2-0', 'n1-0'],
      );
    },
  );

t.test(
  'a list reads no markers of earlier retries, even if tasks are submitted meanwhile',
  async (t) => {
    const archive = await Archive.open();
    const { sim } = archive;
    const failure = {
      ...failWith('no address'),
      request: { run: { type: 'handler', name: 'mail' } },
    };
    for (const node of ['older', 'retried', 'newer']) await archive.run(node, [failure]);
    await sim.wait(sim.call(sim.leader, 'retryTask', { params: { id: 'retried-0' } }));

    const filter = { ...ANY_TASK, scope: EVERYTHING, state: 'failed' } as const;
    const first = await archive.readPage(filter, null, 1, 'newest');
    await sim.wait(sim.call(sim.leader, 'submitTask', { body: failure.request }));
    const decoders = mock.method(FinishedSearch.prototype, 'createDecoder');
    t.teardown(() => decoders.mock.restore());
    await archive.readPage(filter, first.next, 1, 'newest');

    t.same(
      decoders.mock.calls.map(({ arguments: [pack] }) => pack.header.ids),
      [['older-0']],
    );
  },
);

t.test(
  "a user's text is searched for as bytes, because a string can abort Node.js 26.1",
  async (t) => {
    const archive = await Archive.open();
    const request = { run: { type: 'handler', name: 'mail', input: ['needle', PADDING] } };
    await archive.run('n1', [{ request, ...succeedWith(null) }]);

    const includes = mock.method(Buffer.prototype as Buffer, 'includes');
    t.teardown(() => includes.mock.restore());
    t.same(await archive.list({ ...ANY_TASK, scope: EVERYTHING, text: 'needle' }, 10, 'newest'), [
      'n1-0',
    ]);
    t.ok(packMayMatch(Buffer.from('a needle'), { task: 'needle' }));
    t.notOk(includes.mock.calls.some((call) => call.arguments[0] === 'needle'));
  },
);
