/**
 * Tasks start in the documented order, with a real manager and worker in virtual time. A *backlog*
 * is 20 tasks of ten minutes each, so a slot that goes to the backlog is lost for the whole test.
 * The later tests change a schedule's `overlap`, which says whether its runs may run together.
 */

import type { TaskRequest } from '../../../../src/protocol/schemas/task-requests.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

type Input = { name: string; ms: number; fails?: boolean };

/**
 * A task that records its start under `name`, and then takes a second unless `input` says
 * otherwise.
 */
const task = (name: string, more: Partial<TaskRequest> = {}, input: Partial<Input> = {}) => ({
  run: { type: 'handler' as const, name: 'work', input: { name, ms: 1000, ...input } },
  maxAttempts: 1,
  ...more,
});

async function startCluster(t: Test, slots: number) {
  const cluster = await createTestCluster({ now: 0 });
  t.teardown(() => cluster.close());

  /** The name of each task that has started, and the second in which it did. */
  const starts: [string, number][] = [];
  const work = async ({ name, ms, fails }: Input) => {
    starts.push([name, Math.floor(cluster.now() / 1000)]);
    await cluster.sleep(ms);
    if (fails) throw new Error('as planned');
  };
  await cluster.startWorker({ capacity: { slots }, handlers: { work } });

  const submitBacklog = (more: Partial<TaskRequest> = {}, ms = 600_000) =>
    cluster.client.submitMany(Array.from({ length: 20 }, () => task('backlog', more, { ms })));
  return { cluster, client: cluster.client, starts, submitBacklog };
}

t.test('each task of a chain starts ahead of a backlog that was submitted later', async (t) => {
  const { cluster, client, starts, submitBacklog } = await startCluster(t, 4);
  for (let i = 0; i < 5; i++)
    await client.submit(task('member', { id: `s${i}`, dependsOn: i > 0 ? [`s${i - 1}`] : [] }));
  await submitBacklog();

  // The five members take a second each.
  await cluster.advance(5500);
  t.same(
    starts.filter(([name]) => name === 'member').map(([, second]) => second),
    [0, 1, 2, 3, 4],
  );

  const [before, last] = [await client.getTask('s3'), await client.getTask('s4')];
  t.equal(last.state, 'succeeded');
  t.equal(last.attempts[0]?.assignedAt, before.finishedAt);
});

/** A graph in the shape of Montage, an astronomy workflow: three bands of four images, 58 members. */
function buildMontage() {
  const members: { id: string; ms: number; dependsOn: string[] }[] = [];
  const add = (kind: string, ms: number, dependsOn: string[]): string => {
    const id = `${kind}${members.length}`;
    // A few extra milliseconds give each member a different duration.
    members.push({ id, ms: ms + 7 * members.length, dependsOn });
    return id;
  };

  const mosaics = [0, 1, 2].map(() => {
    const images = [0, 1, 2, 3].map(() => add('project', 12_000, []));
    const fits = images.flatMap((a, i) => images.slice(0, i).map((b) => add('fit', 1000, [a, b])));
    const model = add('model', 2000, [add('concat', 1000, fits)]);
    const corrected = images.map((image) => add('background', 1000, [image, model]));
    const mosaic = add('add', 1000, [add('table', 500, corrected), ...corrected]);
    add('view', 1000, [mosaic]);
    return mosaic;
  });
  add('view', 1000, mosaics);
  return members;
}

t.test('a younger backlog gets only the slots that a Montage graph cannot use', async (t) => {
  const members = buildMontage();
  const tasks = members.map(({ id, ms, dependsOn }) => ({
    ...task(id, { dependsOn }, { ms }),
    id,
  }));

  // Alone, the graph takes 60 s on 4 slots and 23 s on 16. It takes longer here, because the
  // backlog keeps the slots that it gets while the graph is narrow.
  for (const [slots, withinMs] of [
    [4, 69_000],
    [16, 31_000],
  ] as const) {
    const { cluster, client, starts, submitBacklog } = await startCluster(t, slots);
    await client.workflows.submit({ id: 'montage', tasks });
    await submitBacklog();

    await cluster.advance(withinMs);
    t.equal((await client.getTask('montage')).state, 'succeeded', `${slots} slots`);
    const startOf = new Map(starts);

    // A member was overtaken if a backlog task started before it, although it was ready.
    const overtaken = members.filter(({ id, dependsOn }) => {
      const inputs = members.filter((member) => dependsOn.includes(member.id));
      // Starts are rounded down to seconds, so add a second to get the latest possible end.
      const ends = inputs.map(
        (member) => (startOf.get(member.id) as number) + 1 + member.ms / 1000,
      );
      const position = starts.findIndex(([name]) => name === id);
      const before = starts.slice(0, position);
      return before.some(([name, second]) => name === 'backlog' && second >= Math.max(0, ...ends));
    });
    t.strictSame(overtaken, [], `${slots} slots`);
  }
});

t.test('an urgent task gets the slot of the task that it has waited for', async (t) => {
  const urgent = (more: Partial<TaskRequest>) => task('urgent', { priority: 1000, ...more });
  const first = (more: Partial<TaskRequest> = {}, input = {}) =>
    task('first', { id: 'first', ...more }, input);
  const unique = { key: 'key', onConflict: 'coalesce' } as const;
  // Each case has the task that occupies the only slot, and an urgent task that waits for it. Null
  // stands for a workflow, which is submitted by another call.
  const cases = {
    'a success': [first(), urgent({ dependsOn: ['first'] })],
    'an array': [first({ array: { from: 1, to: 2 } }), urgent({ dependsOn: ['first'] })],
    'a failure': [
      first({}, { fails: true }),
      urgent({ dependsOn: [{ id: 'first', on: 'failed' }] }),
    ],
    'a unique key': [first({ unique }), urgent({ unique })],
    'the start of an array': [first(), urgent({ dependsOn: ['first'], array: { from: 1, to: 1 } })],
    'a workflow': [null, urgent({ dependsOn: ['first'] })],
  };

  for (const [name, [before, after]] of Object.entries(cases)) {
    const { cluster, client, starts, submitBacklog } = await startCluster(t, 1);
    if (before) await client.submit(before);
    else await client.workflows.submit({ id: 'first', tasks: [{ ...task('first'), id: 'only' }] });
    await cluster.advance(100);

    await client.submit(after as TaskRequest);
    await submitBacklog({ priority: -1000 });
    // `first` takes at most 2 s and `urgent` takes 1 s, and then the backlog starts.
    await cluster.advance(3500);
    t.same([...new Set(starts.map(([name]) => name))], ['first', 'urgent', 'backlog'], name);
  }
});

t.test('a broken worker fails at most a tenth of 300 tasks that have no retry', async (t) => {
  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  // The broken worker frees its slots at once, so it would get most tasks if nothing held it back.
  for (const isBroken of [true, false, false, false]) {
    const work = () => (isBroken ? Promise.reject(new Error('disk full')) : cluster.sleep('5s'));
    await cluster.startWorker({ capacity: { slots: 10 }, handlers: { work } });
  }

  await cluster.client.submitMany(Array.from({ length: 300 }, () => task('any')));
  await cluster.advance('1m');

  const { failed, succeeded } = (await cluster.client.queues.get('work')).counts;
  t.ok(failed <= 30 && failed + succeeded === 300, `${failed} failed, ${succeeded} succeeded`);
});

/** The overlap of a schedule, and some options of its task. */
type ScheduleChange = {
  overlap: 'allow' | 'skip' | 'replace';
  queue?: string;
  stopTimeout?: string;
};

t.test('a changed overlap applies to the runs that have begun', async (t) => {
  const cases = [
    { overlap: 'allow', change: { overlap: 'skip' }, seconds: [10, 20, 60] },
    { overlap: 'skip', change: { overlap: 'skip', queue: 'other' }, seconds: [10, 60] },
    { overlap: 'allow', change: { overlap: 'replace' }, seconds: [10, 20, 55] },
  ] as const;

  // `seconds` are the expected starts. The first run lasts from 10 s to 55 s, and the change comes
  // at 25 s. After it, `skip` starts nothing until the tick at 60 s, and `replace` starts at 55 s.
  for (const { overlap, change, seconds } of cases) {
    const { cluster, client, starts } = await startCluster(t, 4);
    // The first run ends last, and ignores a cancel.
    const schedule = (ms: number, { overlap, ...options }: ScheduleChange) =>
      client.schedules.upsert('s', {
        every: '10s',
        overlap,
        task: { name: 'work', input: { name: 'run', ms }, ...options },
      });
    await schedule(45_000, { overlap, stopTimeout: '1m' });
    await cluster.advance('15s');
    await schedule(1000, { overlap });
    await cluster.advance('10s');

    await schedule(1000, change);
    if (change.overlap === 'skip')
      await t.rejects(client.schedules.run('s'), { code: 'uniqueConflict' });
    // Stop at 65 s or at 58 s, which is after the last expected start and before the next tick.
    await cluster.advance(change.overlap === 'skip' ? '40s' : '33s');

    t.same(
      starts.map(([, second]) => second),
      seconds,
      JSON.stringify(change),
    );
  }
});

t.test('an array that was replaced cannot be retried beside its successor', async (t) => {
  const { cluster, client } = await startCluster(t, 4);
  const unique = { key: 'key', onConflict: 'replace' } as const;
  for (const id of ['A1', 'A2', 'A3']) {
    await client.submit(task(id, { id, unique, array: { from: 1, to: 2 } }, { ms: 5000 }));
    await cluster.advance(100);
  }

  // A3 has replaced A2, and waits for A1, which ignores its cancel and ends after 5 s.
  await t.rejects(client.retry('A2'), { code: 'uniqueConflict' }, 'while A3 waits');

  await cluster.advance('6s');
  await t.rejects(client.retry('A2'), { code: 'uniqueConflict' }, 'while A3 runs');
});

t.test('a manual run replaces the runs from before `overlap: replace`', async (t) => {
  const cases = [
    [{ overlap: 'allow' }, {}],
    [{ overlap: 'allow' }, { array: { from: 1, to: 1 } }],
    [{ overlap: 'replace' }, { queue: 'other' }],
  ] as const;
  for (const [before, after] of cases) {
    const { cluster, client, starts } = await startCluster(t, 4);
    const schedule = (name: string, { overlap, ...options }: ScheduleChange) =>
      client.schedules.upsert('s', {
        every: '1h',
        overlap,
        task: { name: 'work', input: { name, ms: 5000 }, stopTimeout: '1m', ...options },
      });
    const trigger = async (runId: string) => (await client.schedules.run('s', { runId })).id;

    await schedule('old', before);
    const ids = [await trigger('a')];
    await cluster.advance('1s');

    await schedule('new', { overlap: 'replace', ...after });
    ids.push(await trigger('b'), await trigger('c'));
    await cluster.advance('5s');
    t.equal(await trigger('c'), ids[2], 'a repeated trigger adds no run');
    await cluster.advance('10s');

    const states = await Promise.all(ids.map(async (id) => (await client.getTask(id)).state));
    // Run b is replaced by run c while it waits. Run a ignores its cancel, and ends after 5 s.
    t.same(states.slice(1), ['cancelled', 'succeeded']);
    t.equal((await client.getTask(ids[0] as string)).cancelRequested, true);
    t.same(starts, [
      ['old', 0],
      ['new', 5],
    ]);
  }
});

t.test('a changed overlap applies to the retry of an earlier run', async (t) => {
  for (const overlap of ['skip', 'replace'] as const) {
    const { cluster, client } = await startCluster(t, 4);
    const schedule = (input: Partial<Input>, { overlap }: ScheduleChange) =>
      client.schedules.upsert('s', {
        every: '1h',
        overlap,
        task: { name: 'work', input, maxAttempts: 1 },
      });
    await schedule({ ms: 1000, fails: true }, { overlap: 'allow' });
    const { id: taskId } = await client.schedules.run('s');
    await cluster.advance('2s');

    await schedule({ ms: 5000 }, { overlap });
    await client.schedules.run('s');
    await t.rejects(client.retry(taskId), { code: 'uniqueConflict' }, overlap);

    await cluster.advance('6s');
    await t.resolves(client.retry(taskId));
  }
});
