/**
 * Large inputs, and submits that wait for results, in a cluster on virtual time.
 *
 * A large input or result is compressed, and stored as a *payload* in a record of its own. An
 * *epoch* is the number that identifies an attempt, and rises with each assignment.
 * `sim.wait(promise, ms)` advances virtual time until the promise settles, and fails after `ms`.
 */

import { randomBytes } from 'node:crypto';
import type { FastifyReply } from 'fastify';
import { QuorateClient } from '../../../../src/client/index.ts';
import { payloadKey } from '../../../../src/cluster/codec/records.ts';
import { Replies } from '../../../../src/manager/api/http/replies.ts';
import type { EncodedPayload } from '../../../../src/model/tasks/payload.ts';
import type { SubmitResult } from '../../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.ts';
import type { UnaryTransport } from '../../../../src/protocol/transport.ts';
import { sleep } from '../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { encodeValue } from '../../../../src/shared/payload.ts';
import { decodeToValues } from '../../../../src/shared/payload-holders.ts';
import t from '../../../support/exact-tap.ts';
import {
  succeeded,
  VirtualCluster,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';

/** With its quotes, a text of 2,046 characters is the longest that needs no record of its own. */
const SIZES = [10, 2046, 2047, 16_000, 300_000];

/** A run whose input begins with `<n>`, and has one of the `SIZES`. */
const runOf = (n: number) =>
  ({ type: 'handler', name: 'work', input: `<${n}>`.padEnd(SIZES[n % 5] as number, 'é') }) as const;
const TASKS = Array.from({ length: 10 }, (_, n) => ({ id: `t${n}`, run: runOf(n) }));
/** The keys of payloads on the simulated disk begin with this, until a snapshot is installed. */
const PAYLOAD_KEYS = 's\0\0\0\x01i/';

/** Returns a copy of the runs in which each payload is replaced by its plain value. */
function decoded(runs: readonly unknown[]): unknown[] {
  const copy = JSON.parse(JSON.stringify(runs)) as unknown[];
  decodeToValues(copy);
  return copy;
}

/** A run with random bytes as its input, which Brotli cannot shrink. */
const randomRun = (length: number) => ({
  ...runOf(0),
  input: null,
  payload: encodeValue(randomBytes(length)) as EncodedPayload,
});

async function readRuns(sim: VirtualCluster, manager: VirtualManager): Promise<unknown[]> {
  const runs: unknown[] = [];
  for (const { id } of TASKS) {
    const task = (await sim.wait(sim.call(manager, 'getTask', { params: { id } }))) as TaskView;
    runs.push(task.run);
  }
  return decoded(runs);
}

/** Waits until the manager has found its damage, and then restarts it as a supervisor would. */
async function restartAfterDamage(sim: VirtualCluster, manager: VirtualManager): Promise<void> {
  await sim.until(() => /does not match its checksum/.test(`${manager.fatal}`), 'it has stopped');
  sim.crash(manager);
  await sim.wait(sim.boot(manager));
  await sim.until(() => manager.replica.repair === null, 'it is repaired');
}

t.test('a manager that lost a bit of a payload gets all inputs back, and sends them', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3, limits: { logRetentionBytes: 1 } });
  await sim.wait(sim.call(sim.leader, 'submitTasks', { body: TASKS }));
  await sim.elapse(3000);

  const follower = sim.followers[0] as VirtualManager;
  sim.crash(follower);
  follower.disk.flipBit(PAYLOAD_KEYS);
  await sim.wait(sim.boot(follower));
  await restartAfterDamage(sim, follower);

  t.equal(follower.replica.stats.snapshots.installed, 1);
  const runs = TASKS.map(({ run }) => run);
  t.same(await readRuns(sim, follower), runs);

  // As the leader, the repaired manager sends all inputs to a worker.
  await sim.wait(sim.leader.replica.transferTo(follower.config.serverId));
  await sim.until(() => sim.leading === follower, 'it leads');
  const { session } = await sim.wait(sim.register(follower, 'n', { reads: false }));
  const reader = await sim.watch(follower, 'n', session);
  void reader.drain();

  const sent = () => [
    ...reader.ofType('set').flatMap(({ assignments }) => assignments),
    ...reader.ofType('change').flatMap(({ start }) => start),
  ];
  await sim.until(() => sent().length === TASKS.length, 'all are sent');
  t.same(decoded(sent().map(({ run }) => run)), runs);
});

t.test('the record of a result survives a crash, and is repaired after bit rot', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3, limits: { logRetentionBytes: 1 } });
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n'));
  const payloads = [randomBytes(20_000), new Uint8Array()].map((bytes) => encodeValue(bytes));
  for (const [n, payload] of payloads.entries()) {
    await sim.wait(sim.submit(leader, { id: `t${n}` }));
    await sim.until(() => leader.replica.state.counts.assigned === 1, 'it is assigned');
    const item = { taskId: `t${n}`, epoch: n + 1, state: 'succeeded', result: { payload } };
    await sim.wait(sim.report(leader, 'n', session, [item as never]));
  }

  const follower = sim.followers[0] as VirtualManager;
  for (const hasRot of [false, true]) {
    sim.crash(follower);
    if (hasRot) follower.disk.flipBit(PAYLOAD_KEYS);
    await sim.wait(sim.boot(follower));
    if (hasRot) await restartAfterDamage(sim, follower);
    await sim.elapse(3000);

    for (const [n, payload] of payloads.entries()) {
      const input = { params: { id: `t${n}` }, query: { consistency: 'stale' } };
      t.same((await sim.wait(sim.call(follower, 'getTask', input))).result?.payload, payload);
    }
  }
  t.equal(follower.replica.stats.snapshots.installed, 1);
});

t.test('a manager that reads a damaged record before its check does stops at once', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  await sim.wait(sim.call(sim.leader, 'submitTasks', { body: [TASKS[4]] }));
  await sim.elapse(3000);

  const follower = sim.followers[0] as VirtualManager;
  sim.crash(follower);
  follower.disk.flipBit(PAYLOAD_KEYS);
  await sim.wait(sim.boot(follower));
  t.equal(follower.fatal, null);

  // The handlers of the API read steps through this function.
  t.throws(() => follower.replica.finished(payloadKey(1)), { code: 'shuttingDown' });
  t.match(follower.fatal, { code: 'storageDamaged' });
});

t.test('a stop ends the check of the payloads, and does not wait for it', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  sim.crash(leader);

  let slices = 0;
  async function* verifyForever(): AsyncGenerator<void> {
    for (; ; slices++) yield await sleep(leader.process.clock, 1);
  }
  const open = leader.disk.open.bind(leader.disk);
  leader.disk.open = async (options) =>
    Object.assign(await open(options), { verifyDeferred: verifyForever });

  await sim.wait(sim.boot(leader));
  await sim.until(() => slices > 10, 'the check runs');
  await sim.wait(leader.replica.stop(), 500);

  const slicesAtStop = slices;
  await sim.elapse(1000);
  t.equal(slices, slicesAtStop);
});

t.test('a manager that cannot read a payload stops, and another one serves it', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  await sim.wait(sim.call(leader, 'submitTasks', { body: TASKS }));
  await sim.elapse(3000);

  leader.replica.storagePort.getState = () => undefined;
  t.equal(await sim.codeOf(sim.call(leader, 'getTask', { params: { id: 't4' } })), 'shuttingDown');
  t.match(leader.fatal?.message, /record i\/\w+ .* is missing.*--salvage-to/);

  sim.crash(leader);
  await sim.until(() => sim.leading !== null, 'another manager leads');
  t.same(
    await readRuns(sim, sim.leader),
    TASKS.map(({ run }) => run),
  );
});

t.test(
  'a search finds text in large inputs, of waiting, assigned and finished tasks',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    await sim.wait(sim.call(leader, 'submitTasks', { body: TASKS }));

    const search = async (query: object): Promise<string[]> => {
      const ids: string[] = [];
      let page = {};
      for (;;) {
        const { tasks, cursor } = await sim.wait(
          sim.call(leader, 'listTasks', { query: { text: '<8>', limit: 2, ...query, ...page } }),
        );
        ids.push(...tasks.map(({ id }) => id));
        if (cursor === null) return ids;
        page = { cursor };
      }
    };
    t.same(await search({}), ['t8']);

    await sim.wait(sim.register(leader, 'n'));
    await sim.until(
      () => leader.replica.state.counts.assigned === TASKS.length,
      'all are assigned',
    );
    t.same(await search({ state: 'assigned' }), ['t8']);

    await sim.wait(sim.call(leader, 'cancelTask', { params: { id: 't8' }, body: { force: true } }));
    t.same(await search({ state: 'cancelled' }), ['t8']);
  },
);

t.test('a slow disk holds back commands, so that unwritten payloads stay bounded', async (t) => {
  let writeMs = 1;
  const sim = await VirtualCluster.open({ managers: 3, writeMs: () => writeMs });
  const { leader } = sim;
  const run = randomRun(1_000_000);
  const body = { id: 's', every: '1h', task: { run } };
  await sim.wait(sim.call(leader, 'upsertSchedule', { body }));

  // 48 runs of 1 MB each arrive faster than the disk can write them.
  writeMs = 300;
  let peakBytes = 0;
  for (let n = 0; n < 48; n++) {
    void sim.call(leader, 'triggerSchedule', { params: { id: 's' }, body: { runId: `r${n}` } });
    await sim.elapse(1);
  }
  await sim.until(() => {
    peakBytes = Math.max(peakBytes, leader.replica.state.payloads.unflushedBytes);
    return leader.replica.state.counts.pending === 48;
  }, 'all runs are submitted');

  // The manager stops applying commands at 32 MiB (33.6 MB) of unwritten payloads.
  t.ok(peakBytes > 30e6 && peakBytes < 36e6, `${peakBytes} bytes`);
});

t.test('a purge frees the payloads of an array as soon as it cannot be retried', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const countStored = async (): Promise<number> => {
    await sim.wait(leader.replica.flush());
    const ids = Array.from({ length: leader.replica.state.payloadSeq }, (_, n) => n + 1);
    return ids.filter((id) => leader.replica.finished(payloadKey(id)) !== undefined).length;
  };
  const cancel = (id: string) =>
    sim.wait(sim.call(leader, 'cancelTask', { params: { id }, body: {} }));
  const purge = () =>
    sim.wait(sim.call(leader, 'purgeTasks', { body: { olderThan: 0, kind: 'all' } }));

  // While the array is unfinished, the purge of one element frees no payload.
  const array = { id: 'a', run: runOf(3), array: { from: 1, to: 3 } };
  await sim.wait(sim.submit(leader, array));
  await cancel('a:1');
  t.same([await purge(), await countStored()], [{ purged: 1, more: false }, 3]);

  // This purge removes the other two elements and the array itself.
  await cancel('a');
  t.same([await purge(), await countStored()], [{ purged: 3, more: false }, 0]);
  t.equal(await sim.codeOf(sim.submit(leader, { id: 'a:2' })), 'taskConflict', 'ids stay taken');

  // The results of a failed array are freed as well.
  const { session } = await sim.wait(sim.register(leader, 'n'));
  await sim.wait(sim.submit(leader, { id: 'b', array: { from: 1, to: 2 }, maxAttempts: 1 }));
  await sim.until(() => leader.replica.state.counts.assigned === 2, 'both are assigned');
  for (const [index, state] of ['succeeded', 'failed'].entries()) {
    const taskId = `b:${index + 1}`;
    const { epoch } = await sim.wait(sim.call(leader, 'getTask', { params: { id: taskId } }));
    const item = { taskId, epoch, state, result: { payload: randomRun(100).payload } };
    await sim.wait(sim.report(leader, 'n', session, [item as never]));
  }
  await sim.until(() => leader.replica.state.tasks.size === 0, 'the array has failed');

  t.same(
    [await countStored(), await purge(), await countStored()],
    [2, { purged: 3, more: false }, 0],
  );
});

t.test('the limit for payloads is named, and can be changed on its own', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const update = (body: object) => sim.call(leader, 'updateSettings', { body });

  await sim.wait(update({ maxStateBytes: 2 ** 21 }));
  t.match(await sim.wait(update({ maxPayloadStorageBytes: 2 ** 20 })), { maxStateBytes: 2 ** 21 });
  t.equal(await sim.codeOf(update({})), 'invalidRequest');

  // The limit charges stored bytes, and these shrink to almost nothing.
  for (let n = 0; n < 3; n++) await sim.wait(sim.submit(leader, { run: runOf(4) }));
  await sim.wait(sim.submit(leader, { run: randomRun(600_000) }));
  await t.rejects(sim.wait(sim.submit(leader, { run: randomRun(600_000) })), {
    code: 'stateFull',
    message: /large inputs .* of the 1 MiB allowed.*--max-payload-storage/,
  });

  const oversized = { ...runOf(0), input: 'x'.repeat(2 ** 20) };
  await t.rejects(sim.wait(sim.submit(leader, { run: oversized })), {
    code: 'bodyTooLarge',
    message: /larger than 1048576 bytes \(--max-task-bytes/,
  });
});

t.test('a submit with wait returns results, and a slow task does not hold them back', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n'));
  const follower = sim.followers[0] as VirtualManager;
  const query = { wait: '2s' };
  const submit = (body: unknown) => sim.call(follower, 'submitTask', { query, body });

  const both = sim.call(follower, 'submitTasks', { query, body: TASKS.slice(0, 2) });
  await sim.until(() => leader.replica.state.counts.assigned === 2, 'both are assigned');
  await sim.elapse(200);

  // t0, which has epoch 1, returns 42. t1 keeps running.
  void sim.report(leader, 'n', session, [succeeded('t0', 1, 42)]);
  const { results } = (await sim.wait(both, 100)) as { results: SubmitResult[] };
  t.match(results, [{ state: 'succeeded', result: { value: 42 } }, { state: 'assigned' }]);
  t.equal(results[1]?.result, undefined);

  t.match(await sim.wait(submit(TASKS[0]), 100), { existing: true, result: { value: 42 } });
  t.match(await sim.wait(submit(TASKS[1])), { state: 'assigned', error: null });
  t.equal(leader.replica.waiters.finished.size, 0);
});

t.test('concurrent runs take one request, and only a long task is polled', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n'));

  const routes: string[] = [];
  const call = async (_address: string, route: 'getTask', input: object) => {
    if (route.includes('Task')) routes.push(route);
    return { kind: 'ok', response: await sim.call(leader, route, input) };
  };
  const client = new QuorateClient({
    managers: [leader.config.at.api],
    transport: { call, close: async () => {} } as unknown as UnaryTransport,
    clock: leader.process.clock,
  });

  const [a, b, slow] = ['a', 'b', 'slow'].map((id) => client.run('work', null, { id }));
  await sim.until(() => leader.replica.state.counts.assigned === 3, 'all are assigned');
  await sim.wait(client.submit('work', null, { id: 'plain' }), 100);

  void sim.report(leader, 'n', session, [succeeded('a', 1, 1), succeeded('b', 2, 2)]);
  t.same(await sim.wait(Promise.all([a, b]), 100), [1, 2]);

  await sim.elapse(1000);
  void sim.report(leader, 'n', session, [succeeded('slow', 3, 3)]);
  t.equal(await sim.wait(slow as Promise<unknown>), 3);

  // One submit for the three runs, one for `plain`, and one poll for `slow`.
  t.same(routes, ['submitTasks', 'submitTasks', 'getTask']);
});

t.test('responses that are ready together expand their payloads in turns', async (t) => {
  const sim = await VirtualCluster.open();
  const { replica, process } = sim.leader;
  const replies = new Replies(silentLogger, process.clock, replica.work, 0);
  const sent: string[] = [];
  const send = (text: string) => sent.push(text);
  const request = { headers: {} };
  const reply = {
    request,
    code: () => reply,
    header: () => reply,
    send,
  } as unknown as FastifyReply;

  const { input } = runOf(3);
  for (const run of [{ ...runOf(0), input: null, payload: encodeValue(input) }, runOf(0)])
    replies.send('getTask', 0, Promise.resolve({ run }), reply);
  await sim.until(() => sent.length === 2, 'both are sent');

  t.same(
    sent.map((text) => JSON.parse(text).run),
    [runOf(0), runOf(3)],
    'the one without a payload does not wait',
  );
});
