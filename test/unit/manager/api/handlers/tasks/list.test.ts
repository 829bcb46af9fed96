/**
 * Filtered task lists match a full scan, in both orders, and skip packs that cannot match.
 *
 * Finished tasks are stored in *packs*. A summary of each pack, its *head*, stays in memory.
 */

import { ANY_TASK, getTaskTime } from '../../../../../../src/cluster/queries/tasks/list.ts';
import { findTask } from '../../../../../../src/cluster/queries/views.ts';
import { FinishedPack } from '../../../../../../src/cluster/state/tasks/finished-pack.ts';
import {
  type ListSource,
  readTaskPage,
  type TaskPageOptions,
} from '../../../../../../src/manager/api/handlers/tasks/list.ts';
import { getInputParser } from '../../../../../../src/manager/api/http/input.ts';
import { EVERYTHING } from '../../../../../../src/model/access/scope.ts';
import type { FullTask } from '../../../../../../src/model/task.ts';
import type { ResponseOf } from '../../../../../../src/protocol/http.ts';
import type { TaskView } from '../../../../../../src/protocol/schemas/tasks.ts';
import { readInline } from '../../../../../support/cluster/replicas.ts';
import t from '../../../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../../../support/manager/virtual-cluster.ts';

const FRAME = { functionName: 'resize', file: '/srv/a.js', line: 12, column: 3, isUser: true };
const TASK_COUNT = 300;

/**
 * 300 tasks, of which 200 finished over ten seconds and fill four packs. Some of those were
 * retried, and one has finished again.
 */
async function openFilledCluster() {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1', { slots: TASK_COUNT }));

  const ids = Array.from({ length: TASK_COUNT }, (_, index) => `t${index}`);
  const body = ids.map((id, index) => ({
    id,
    run: {
      type: 'handler',
      name: index < 30 ? 'rare' : `h${index % 3}`,
      input: { path: `photo ${index}.jpg` },
    },
    labels: { team: `${index % 2}`, ...(index === 7 ? { 'only one': 'a "quoted" \u00e9' } : {}) },
    maxAttempts: 1,
    ...(index % 10 === 0 ? { unique: `key ${index}` } : {}),
  }));
  await sim.wait(sim.call(leader, 'submitTasks', { body }));
  await sim.until(() => leader.replica.state.counts.assigned === TASK_COUNT, 'assigned');

  const find = (id: string): FullTask =>
    findTask(leader.replica.state, id as never, (key) =>
      leader.replica.storagePort.getState(key),
    ) as FullTask;
  /** Finishes a range of the tasks. Every fourth task fails. */
  const finishTasks = async (from: number, to: number): Promise<void> => {
    const items = ids.slice(from, to).map((id, index) => {
      const item = succeeded(id, find(id).status.epoch);
      if (index % 4 !== 0) return item;

      const errors =
        id === 't164' ? [{ name: 'Error', message: 'no', code: null, frames: [FRAME] }] : [];
      return {
        ...(item as object),
        state: 'failed',
        result: { error: `${id} went\n"wrong"`, errors },
      };
    });
    await sim.wait(sim.report(leader, 'n1', session, items));
  };

  for (let from = 0; from < 200; from += 20) {
    await finishTasks(from, from + 20);
    await sim.elapse(1000);
  }

  for (const id of ['t0', 't40', 't196'])
    await sim.wait(sim.call(leader, 'retryTask', { params: { id } }));
  await sim.until(() => leader.replica.state.counts.pending === 0, 'assigned again');
  await finishTasks(40, 41);

  await sim.wait(leader.replica.flush());
  return { sim, leader, tasks: ids.map(find) };
}

t.test('every filter matches a full scan, in every order and across pages', async (t) => {
  const { sim, leader, tasks } = await openFilledCluster();
  const ofHandler = (name: string) => (task: FullTask) =>
    task.run.type === 'handler' && task.run.name === name;
  const since = getTaskTime(tasks[65] as FullTask);
  const until = getTaskTime(tasks[130] as FullTask);
  const cases: [Record<string, unknown>, (task: FullTask) => boolean][] = [
    [{}, () => true],
    [{ state: 'failed' }, (task) => task.status.state === 'failed'],
    [
      { state: 'assigned', handler: 'h1' },
      (task) => task.status.state === 'assigned' && ofHandler('h1')(task),
    ],
    [{ state: 'pending' }, () => false],
    [{ handler: 'rare' }, ofHandler('rare')],
    [
      { handler: 'h2', state: 'succeeded', label: 'team=1' },
      (task) =>
        ofHandler('h2')(task) && task.status.state === 'succeeded' && task.own.labels.team === '1',
    ],
    [{ handler: 'none' }, () => false],
    [{ key: 'key 40' }, (task) => task.id === 't40'],
    [{ key: 'key 290' }, (task) => task.id === 't290'],
    [{ label: 'only one=a "quoted" \u00e9' }, (task) => task.id === 't7'],
    [{ since, until }, (task) => getTaskTime(task) >= since && getTaskTime(task) <= until],
    [{ since: new Date(since).toISOString(), nodeId: 'n1' }, (task) => getTaskTime(task) >= since],
    [{ text: 'photo 12' }, (task) => /^t12\d?$/.test(task.id)],
    [{ text: 't150 went\n"wrong"' }, () => false],
    [{ text: 't160 went\n"wrong"' }, (task) => task.id === 't160'],
    [{ text: 'at resize (/srv/a.js:12:3)' }, (task) => task.id === 't164'],
    [{ text: '"quoted" \u00e9' }, (task) => task.id === 't7'],
  ];

  // A list has the unfinished tasks first, in the order of their submit or retry (`queuedSeq`). The
  // others follow in the order of their end (`finishedSeq`, which is 0 while unfinished).
  const directions = { oldest: 1, newest: -1 };
  for (const [query, matches] of cases) {
    const found = tasks.filter(matches);
    for (const order of [undefined, 'newest', 'oldest'] as const) {
      const unfinished = found
        .filter((task) => task.status.finishedSeq === 0)
        .sort((a, b) => (a.queuedSeq - b.queuedSeq) * directions[order ?? 'oldest']);
      const finished = found
        .filter((task) => task.status.finishedSeq !== 0)
        .sort(
          (a, b) => (a.status.finishedSeq - b.status.finishedSeq) * directions[order ?? 'newest'],
        );

      for (const limit of [7, 1000]) {
        const ids: string[] = [];
        let cursor: string | null = null;
        do {
          const page: { tasks: { id: string }[]; cursor: string | null } = await sim.wait(
            sim.call(leader, 'listTasks', {
              query: {
                ...query,
                limit,
                ...(order === undefined ? {} : { order }),
                ...(cursor === null ? {} : { cursor }),
              },
            }),
          );
          ids.push(...page.tasks.map(({ id }) => id));
          ({ cursor } = page);
        } while (cursor !== null);

        t.same(
          ids,
          [...unfinished, ...finished].map((task) => task.id),
          `${JSON.stringify(query)} ${order} by ${limit}`,
        );
      }
    }
  }
});

t.test('a malformed filter is rejected', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;

  t.equal(
    await sim.codeOf(sim.call(leader, 'listTasks', { query: { label: 'no value' } })),
    'invalidRequest',
  );
  t.equal(
    await sim.codeOf(sim.call(leader, 'listTasks', { query: { since: 'yesterday' } })),
    'invalidRequest',
  );
});

t.test(
  'packs that cannot match are skipped, and a page ends in time and reports how far it searched',
  async (t) => {
    const { leader, tasks } = await openFilledCluster();
    const { storagePort: storage } = leader.replica;
    let nowMs = 0;
    let stepMs = 0;
    const read: string[] = [];

    // The real storage, except that reads are recorded and the test controls the clock.
    const source: ListSource = {
      findRetryCause: () => null,
      readPayload: readInline,
      readTexts: leader.replica.readTexts,
      storage: Object.assign(Object.create(storage) as typeof storage, {
        getState: (key: string) => {
          read.push(key);
          return storage.getState(key);
        },
      }),
      live: () => leader.replica.state,
      nowMs: () => (nowMs += stepMs),
      yieldLoop: async () => {},
    };
    const optionsFor = (filter: Partial<TaskPageOptions['filter']>): TaskPageOptions => ({
      filter: { ...ANY_TASK, scope: EVERYTHING, state: 'succeeded', ...filter },
      limit: 1000,
      order: null,
    });

    const packs = leader.replica.state.finished.heads.length;
    t.ok(packs >= 4, `${packs} packs`);
    const countPacksRead = async (filter: Partial<TaskPageOptions['filter']>): Promise<number> => {
      read.length = 0;
      leader.replica.state.finished.cache.packs.clear();
      t.equal((await readTaskPage(source, optionsFor(filter), null, TASK_COUNT)).next, null);
      return new Set(read).size;
    };

    // Only the first 30 tasks have the handler `rare`, and they share a pack.
    t.equal(await countPacksRead({}), packs - 1, 'the open pack is in memory');
    t.equal(await countPacksRead({ handler: 'rare' }), 1);
    t.equal(await countPacksRead({ handler: 'none' }), 0);
    t.equal(await countPacksRead({ sinceMs: getTaskTime(tasks[199] as FullTask) + 5000 }), 0);

    const takeDecoded = t.capture(
      FinishedPack.prototype,
      'getTask',
      FinishedPack.prototype.getTask,
    );
    const options = { ...optionsFor({ state: 'failed' }), limit: 2 };
    const { tasks: newest } = await readTaskPage(source, options, null, TASK_COUNT);
    t.equal(newest.length, 2);
    t.equal(
      takeDecoded().length,
      2,
      'only the tasks of the page, in the wanted state, are decoded',
    );

    // From now on, each look at the clock takes 15 ms, so a page runs out of time.
    stepMs = 15;
    const seen: TaskView[] = [];
    let pages = 0;
    for (let position: string | null = null; ; pages += 1) {
      const page: Awaited<ReturnType<typeof readTaskPage>> = await readTaskPage(
        source,
        optionsFor({}),
        position,
        TASK_COUNT,
      );
      seen.push(...page.tasks);
      if (page.next === null) break;

      t.ok(
        (page.lastScannedAt as number) <= (page.tasks.at(-1)?.finishedAt as number),
        'it searched at least as far back as its oldest result',
      );
      position = page.next;
    }

    t.ok(pages >= 1, `${pages} more pages`);
    t.equal(seen.length, tasks.filter((task) => task.status.state === 'succeeded').length);
  },
);

t.test('a task retried after the unfinished tasks were read is listed exactly once', async (t) => {
  for (const order of ['newest', 'oldest']) {
    const { sim, leader } = await openFilledCluster();

    // Hold the listing after it has scanned the unfinished tasks.
    const { storagePort: storage } = leader.replica;
    const scan = storage.scanState.bind(storage);
    let resume = (): void => {};
    const held = new Promise<void>((resolve) => {
      resume = resolve;
    });
    storage.scanState = async function* (range) {
      yield* scan(range);
      await held;
    };

    const list = sim.call(leader, 'listTasks', { query: { limit: 1000, order } });
    await sim.elapse(10);
    await sim.wait(sim.call(leader, 'retryTask', { params: { id: 't4' } }));
    resume();

    const ids = (await sim.wait(list)).tasks.map(({ id }) => id);
    t.equal(ids.length, TASK_COUNT);
    t.equal(new Set(ids).size, TASK_COUNT);
  }
});

t.test('the marker of a retry leads to its task only if the list has missed it', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const change = async (route: 'retryTask' | 'cancelTask' | 'deleteTask', ...ids: string[]) => {
    for (const id of ids) await sim.wait(sim.call(leader, route, { params: { id }, body: {} }));
  };
  const list = (query: object): Promise<ResponseOf<'listTasks'>> =>
    sim.wait(sim.call(leader, 'listTasks', { query: { state: 'cancelled', ...query } }));

  const ids = ['listed', 'missed', 'deleted'];
  const body = ids.map((id) => ({ id, run: { type: 'handler', name: 'mail' } }));
  await sim.wait(sim.call(leader, 'submitTasks', { body }));
  await change('cancelTask', ...ids);
  await change('retryTask', 'listed');
  await change('cancelTask', 'listed');
  const first = await list({ limit: 1 });

  await change('retryTask', 'missed', 'deleted');
  await change('cancelTask', 'missed', 'deleted');
  await change('deleteTask', 'deleted');
  const rest = await list({ cursor: first.cursor });
  t.same(
    [first, rest].map(({ tasks }) => tasks.map(({ id }) => id)),
    [['listed'], ['missed']],
  );
});

t.test('pages of schedules and nodes end at a size, and the next one has the rest', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const ids = Array.from({ length: 300 }, (_, index) => `i${100 + index}`);

  // With 16 kB of labels each, 300 items exceed the 4 MiB of a page.
  const labels = Object.fromEntries(ids.slice(0, 64).map((id) => [id, 'x'.repeat(250)]));
  const task = { run: { type: 'handler', name: 'h' }, labels };
  const node = {
    capacity: { cpuMillis: 0, memoryMiB: 0, slots: 1 },
    incarnation: 'i',
    held: [],
    labels,
  };
  await sim.wait(
    Promise.all(
      ids.flatMap((id) => [
        sim.call(leader, 'upsertSchedule', { body: { id, every: '1h', task } }),
        sim.call(leader, 'registerNode', { body: { id, ...node } }),
      ]),
    ),
  );

  for (const route of ['listSchedules', 'listNodes'] as const) {
    const first = await sim.wait<ResponseOf<typeof route>>(
      sim.call(leader, route, { query: { limit: 1000 } }),
    );
    t.not(first.cursor, null, route);

    const rest = await sim.wait<ResponseOf<typeof route>>(
      sim.call(leader, route, { query: { cursor: first.cursor } }),
    );
    t.same(
      [first, rest].flatMap((page) =>
        ('nodes' in page ? page.nodes : page.schedules).map(({ id }) => id),
      ),
      ids,
    );
    t.equal(rest.cursor, null);
  }
});

t.test('pendingReason tells the backlog from tasks that are not due, across pages', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const run = { type: 'handler', name: 'mail' };
  const body = [
    { id: 'due', run },
    ...Array.from({ length: 5 }, (_, index) => ({ id: `later${index}`, run, delay: '1h' })),
    { id: 'held', run, queue: 'reports' },
    { id: 'gone', run },
  ];
  await sim.wait(sim.call(leader, 'pause', { body: { queue: 'reports' } }));
  await sim.wait(sim.call(leader, 'submitTasks', { body }));
  await sim.wait(sim.call(leader, 'submitTask', { body: { id: 'next', run, dependsOn: ['due'] } }));
  await sim.wait(sim.call(leader, 'cancelTask', { params: { id: 'gone' }, body: {} }));

  const list = async (query: object, cursor?: string): Promise<string[]> => {
    const page: ResponseOf<'listTasks'> = await sim.wait(
      sim.call(leader, 'listTasks', { query: { ...query, limit: 2, ...(cursor && { cursor }) } }),
    );
    const rest = page.cursor === null ? [] : await list(query, page.cursor);
    return [...page.tasks.map(({ id }) => id), ...rest];
  };

  t.same(await list({ state: 'backlog' }), ['due', 'held']);
  t.same(await list({ pendingReason: 'paused', state: 'pending' }), ['held']);
  t.same(await list({ pendingReason: 'dependency' }), ['next']);
  t.equal((await list({ pendingReason: 'scheduled' })).length, 5);
  await t.rejects(list({ pendingReason: 'limit', state: 'failed' }), { code: 'invalidRequest' });
});

t.test('pendingReason takes no group of reasons', async (t) => {
  const parse = (pendingReason: string) =>
    getInputParser('listTasks')({ params: {}, query: { pendingReason }, body: null }).query;
  for (const group of ['backlog', 'delayed', 'retrying'])
    t.throws(() => parse(group), { message: /expected one of scheduled/ });
});

t.test(
  'a label that differs for each task finds it in a full pack and in the open one',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const ids = Array.from({ length: 110 }, (_, index) => `t${index}`);
    const body = ids.map((id) => ({ id, run: { type: 'handler', name: 'h' }, labels: { id } }));
    await sim.wait(sim.call(leader, 'submitTasks', { body }));
    await sim.wait(
      Promise.all(ids.map((id) => sim.call(leader, 'cancelTask', { params: { id }, body: {} }))),
    );

    for (const id of ['t109', 't0', 't63']) {
      const page = await sim.wait(sim.call(leader, 'listTasks', { query: { label: `id=${id}` } }));
      t.same(
        page.tasks.map((task) => task.id),
        [id],
      );
    }
  },
);
