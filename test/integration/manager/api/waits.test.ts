/**
 * A wait set lets a client wait for many tasks with one long poll. These tests run the real client
 * through a simulated round-robin load balancer, against managers in virtual time.
 *
 * The client holds at most two requests: the poll, and an update that adds or removes waits. If a
 * request may have reached a hung manager, the client sends a *copy* of it.
 *
 * `sim.wait(promise, ms)` advances virtual time until the promise settles, and fails after `ms`.
 */

import { QuorateClient } from '../../../../src/client/index.ts';
import { getInputParser } from '../../../../src/manager/api/http/input.ts';
import {
  MAX_IDLE_MS,
  MAX_WAIT_SETS,
  MAX_WAITS,
  type WaitSets,
} from '../../../../src/manager/leadership/tasks/wait-sets.ts';
import { ANONYMOUS, type Caller } from '../../../../src/manager/shared/roles.ts';
import { taskId } from '../../../../src/model/ids.ts';
import {
  type ErrorCode,
  errorToProblem,
  problem,
  type QuorateError,
} from '../../../../src/protocol/errors.ts';
import type { JsonRoute } from '../../../../src/protocol/routes.ts';
import type { UnaryTransport } from '../../../../src/protocol/transport.ts';
import t from '../../../support/exact-tap.ts';
import { running, succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { take } from '../../../support/sdk/stream-events.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

/** What the client sees when the proxy loses a response. */
const CUT = { kind: 'unreachable', sent: true, reason: 'status 502', retryAfterMs: 0 } as const;
/** A caller that may read only the queue `work`. */
const TEAM: Caller = { ...ANONYMOUS, role: 'read', token: 'team', queues: ['work'] };

/** Starts a cluster with `count` pending tasks (t0, t1, ...), and a client behind the balancer. */
async function open(
  count: number,
  caller: Caller | null = null,
  options: { requestTimeout?: number } = {},
) {
  // Calls between virtual managers carry no credentials, so a `caller` needs a single manager.
  const sim = await VirtualCluster.open({ managers: caller === null ? 3 : 1 });
  const ids = Array.from({ length: count }, (_, index) => `t${index}`);
  const body = ids.map((id) => ({ id, run: { type: 'handler', name: 'work' } }));
  await sim.wait(sim.call(sim.leader, 'submitTasks', { body }));

  const { clock } = sim.scheduler.newProcess('client', {});
  const proxy = {
    /** The number of requests so far, which also chooses the next manager. */
    turn: 0,
    /** The long polls that are open now. */
    open: 0,
    maxOpen: 0,
    /** How many task ids the client has added to wait sets. */
    sentIds: 0,
    /** How many of the next responses to `pollWaits` get lost. */
    toLose: 0,
    /** Whether the managers act like a release without wait sets. */
    isOld: false,
    /** Can delay a response that the manager has already made. */
    beforeResponse: (): Promise<void> | void => {},
  };
  const balancer = {
    /** Whether the next request goes to a manager that will never respond. */
    isHung: (): boolean => false,
    /** If set, every request is rejected with this code. */
    refusal: null as ErrorCode | null,
  };

  const call: UnaryTransport['call'] = (_, name, input, { signal, timeoutMs }) => {
    if (name === 'pollWaits' && proxy.isOld)
      return Promise.resolve({ kind: 'rejected', problem: problem('routeNotFound', name) });
    if (balancer.refusal !== null)
      return Promise.resolve({ kind: 'rejected', problem: problem(balancer.refusal, name) });

    const up = sim.managers.filter((manager) => manager.up);
    const manager = up[proxy.turn++ % up.length];
    const waitCount = Number(name === 'pollWaits' || 'wait' in input.query);
    proxy.open += waitCount;
    proxy.maxOpen = Math.max(proxy.maxOpen, proxy.open);
    proxy.sentIds += (input.body as { add?: unknown[] } | null)?.add?.length ?? 0;

    const serve = async () => {
      if (manager === undefined) return CUT;
      if (balancer.isHung()) return new Promise(() => {});
      const valid = getInputParser(name)(input);
      const context = { caller, ...(signal && { signal }) };
      const response = await sim.call(manager, name as JsonRoute, valid, context);
      await proxy.beforeResponse();
      if (name === 'pollWaits' && proxy.toLose > 0) {
        proxy.toLose -= 1;
        return CUT;
      }
      return { kind: 'ok', response };
    };

    // The request ends with its response, its timeout or its abort, whichever comes first.
    const { promise, resolve } = withResolver();
    const cut = (): void => resolve(CUT);
    const timer = clock.after(timeoutMs, cut);
    signal?.addEventListener('abort', cut);
    serve().then(resolve, (error: QuorateError) =>
      resolve({ kind: 'rejected', problem: errorToProblem(error) }),
    );
    return promise.finally(() => {
      proxy.open -= waitCount;
      timer.cancel();
      signal?.removeEventListener('abort', cut);
    }) as never;
  };

  const transport = { call, usesSystemCas: true, close: async () => {} };
  const client = new QuorateClient({
    managers: ['https://proxy'],
    transport,
    clock,
    random: sim.random,
    ...options,
  });

  return {
    sim,
    clock,
    ids,
    proxy,
    balancer,
    client,
    /** The leader's wait sets. Their `size` counts waits, not sets. */
    sets: () => sim.leader.replica.leadership?.waitSets as WaitSets,
    cancel: (...list: string[]) =>
      sim.wait(
        Promise.all(
          list.map((id) => sim.call(sim.leader, 'cancelTask', { params: { id }, body: {} })),
        ),
      ),
  };
}

function withResolver() {
  let resolve!: (value: unknown) => void;
  const promise = new Promise((settle) => {
    resolve = settle;
  });
  return { promise, resolve };
}

t.test('many waits hold two requests, and each id is sent once', async (t) => {
  const { sim, ids, proxy, client, cancel, sets } = await open(2500);
  const all = Promise.all(ids.slice(1).map((id) => client.waitFor(id)));
  await sim.elapse(45_000);

  const late = client.waitFor('t0');
  await sim.elapse(100);
  await cancel('t0');
  t.same(await sim.wait(late, 50), await sim.wait(client.getTask('t0')));
  await sim.elapse(100);
  t.equal(sets().size, 2499);

  await cancel(...ids.slice(1));
  t.equal((await sim.wait(all, 200)).map(({ id }) => id).join(), ids.slice(1).join());
  t.match(proxy, { open: 0, maxOpen: 2, sentIds: 2500 });
});

t.test('a small result does not queue behind large ones', async (t) => {
  const { sim, client } = await open(1);
  const ids = Array.from({ length: 10 }, (_, index) => `large${index}`);
  for (const id of ids) await sim.wait(client.submit('work', 'x'.repeat(600_000), { id }));
  await sim.wait(client.cancelTasks({ state: 'unfinished' }));

  const arrived: string[] = [];
  const wait = (id: string) => client.waitFor(id).then(() => arrived.push(id));
  await sim.wait(Promise.all([...ids, 't0'].map(wait)));

  t.same(arrived, ['t0', ...ids]);
});

t.test('a wait fails alone: missing, malformed, out of scope, aborted or late', async (t) => {
  const { sim, client, cancel, sets } = await open(1, TEAM);
  await sim.wait(sim.submit(sim.leader, { id: 'foreign', queue: 'other' }));
  const kept = client.waitFor('t0');

  const codes = ['missing', 'foreign', 'x'.repeat(2000)].map((id) =>
    client.waitFor(id).catch(({ code }) => code),
  );
  t.same(await sim.wait(Promise.all(codes), 100), [
    'taskNotFound',
    'taskNotFound',
    'invalidRequest',
  ]);

  await t.rejects(sim.wait(client.waitFor('t0', { timeout: 300 }), 350), {
    code: 'waitTimeout',
    task: { state: 'pending' },
  });

  const abort = new AbortController();
  const aborted = client.waitFor('t0', { signal: abort.signal }).catch((reason) => reason);
  await sim.elapse(100);
  t.equal(sets().size, 2);

  abort.abort('enough');
  t.equal(await aborted, 'enough');
  await sim.until(() => sets().size === 1, 'the leader has dropped the aborted wait', 100);

  await cancel('t0');
  t.match(await sim.wait(kept, 50), { state: 'cancelled' });
});

t.test('progress reaches the waits that ask for it', async (t) => {
  const { sim, client, proxy } = await open(1);
  const seen: unknown[] = [];
  const both = Promise.all([
    client.waitFor('t0'),
    client.waitFor('t0', { onProgress: ({ fraction }) => seen.push(fraction) }),
  ]);
  const { session } = await sim.wait(sim.register(sim.leader, 'n'));
  await sim.elapse(100);
  const epoch = sim.leader.replica.state.tasks.get(taskId('t0'))?.status.epoch as number;

  for (const fraction of [0.25, 0.5]) {
    const item = { ...(running('t0', epoch) as object), progress: { fraction, message: null } };
    await sim.wait(sim.report(sim.leader, 'n', session, [item]));
    await sim.elapse(100);
  }

  // Two waits were sent, and the wait for progress was sent again after each of the two reports.
  t.same([seen, proxy.sentIds], [[0.25, 0.5], 4]);

  await sim.wait(sim.report(sim.leader, 'n', session, [succeeded('t0', epoch, 7)]));
  t.match(await sim.wait(both, 50), [{ result: { value: 7 } }, { result: { value: 7 } }]);
});

t.test('waits outlast a lost response and a new leader, and see a retry', async (t) => {
  const { sim, client, proxy, cancel } = await open(3);
  const [first, second] = [client.waitFor('t0'), client.waitFor('t1')];
  await sim.elapse(100);

  proxy.toLose = 1;
  await cancel('t0');
  t.match(await sim.wait(first, 200), { state: 'cancelled' });

  await sim.wait(client.retry('t0'));
  await t.rejects(sim.wait(client.waitFor('t0', { timeout: 100 })), {
    code: 'waitTimeout',
    task: { state: 'pending' },
  });

  const old = sim.leader;
  await sim.wait(old.replica.handOver());
  await sim.until(() => sim.leading !== null && sim.leading !== old, 'a new leader');
  await cancel('t1');
  t.match(await sim.wait(second, 1000), { state: 'cancelled' });
});

t.test('without managers, each wait fails only after its own time', async (t) => {
  const { sim, client } = await open(1);
  for (const manager of sim.managers) sim.crash(manager);
  const codes: string[] = [];
  const wait = () => void client.waitFor('t0').catch(({ code }) => codes.push(code));

  // At the end, two waits are 75 s old and have given up, but the third is only 30 s old.
  wait();
  wait();
  await sim.elapse(45_000);
  wait();
  await sim.elapse(30_000);

  t.same(codes, ['noLeader', 'noLeader']);
  await sim.until(() => codes.length === 3, 'the last wait fails', 30_000);
});

t.test('once the cluster has responded, runs and waits outlast an outage', async (t) => {
  const { sim, client, cancel } = await open(1);
  const all = Promise.all([
    client.waitFor('t0').then(({ state }) => state),
    client.run('work', null, { id: 'run' }).catch(({ code }) => code),
  ]);
  const limited = client.waitFor('t0', { timeout: '2m' }).catch(({ code }) => code);
  await sim.elapse(1000);

  for (const manager of sim.managers) sim.crash(manager);
  t.equal(await sim.wait(limited, 120_000), 'waitTimeout');

  await sim.elapse(60_000);
  await sim.wait(Promise.all(sim.managers.map((manager) => sim.boot(manager))));
  await sim.until(() => sim.leading !== null, 'a leader');
  await cancel('t0', 'run');
  t.same(await sim.wait(all, 10_000), ['cancelled', 'cancelled']);
});

for (const code of ['tokenInvalid', 'shuttingDown'] as const)
  t.test(`${code} ends runs in an outage, each with the id of its task`, async (t) => {
    const { sim, client, balancer } = await open(1);
    const runs = ['a', 'b'].map((id) => client.run('work', null, { id }).catch((error) => error));
    await sim.elapse(1000);

    balancer.refusal = 'noLeader';
    await sim.elapse(100_000);

    if (code === 'shuttingDown') await client.close();
    else balancer.refusal = code;
    t.match(await sim.wait(Promise.all(runs)), [
      { code, taskId: 'a' },
      { code, taskId: 'b' },
    ]);
  });

for (const order of ['in turn', 'at random'])
  for (const waitsOneByOne of [false, true])
    t.test(
      `a hung manager delays few results: ${order}, one by one: ${waitsOneByOne}`,
      async (t) => {
        const { sim, ids, client, proxy, balancer, cancel } = await open(31);
        const random = seededRandom(1);
        balancer.isHung = () => (order === 'in turn' ? proxy.turn : random.uint32()) % 3 === 0;
        const waits = waitsOneByOne ? [] : ids.map((id) => client.waitFor(id));

        const { clock } = sim.leader.process;
        const delays: number[] = [];
        for (const [index, id] of ids.entries()) {
          const wait = waits[index] ?? client.waitFor(id);
          await sim.elapse(200);
          await cancel(id);
          const endedAt = clock.nowMs();
          await sim.wait(wait);
          delays.push(clock.nowMs() - endedAt);
        }

        delays.sort((a, b) => a - b);
        const medianMs = Number(delays[15]);
        const p90Ms = Number(delays[27]);
        t.ok(medianMs < 400 && p90Ms < 1500, delays.join());
        await sim.elapse(1);
        t.equal(proxy.open, 0, 'no copy stays open');
      },
    );

t.test('copies of a poll are rare, whether results come or not', async (t) => {
  const { sim, ids, client, proxy, balancer, cancel } = await open(61);
  void Promise.allSettled(ids.map((id) => client.waitFor(id)));
  /** Calls `act` once a second for a minute, and returns how many requests the client has sent. */
  const countRequests = async (act: () => Promise<unknown>): Promise<number> => {
    const before = proxy.turn;
    for (let second = 0; second < 60; second++) await act().then(() => sim.elapse(1000));
    return proxy.turn - before;
  };

  await sim.elapse(1000);
  const idle = await countRequests(async () => {});
  const busy = await countRequests(() => cancel(ids.pop() as string));
  balancer.isHung = () => proxy.turn % 3 === 0;
  const hung = await countRequests(async () => {});

  // The busy minute needs one poll for each of its 60 results. The rest is the allowance for copies
  // and for polls that expire.
  t.ok(idle <= 15 && busy <= 60 + 17 && hung <= 24, `${[idle, busy, hung]}`);
});

t.test('a client uses single polls for as long as its wait sets are refused', async (t) => {
  const { sim, ids, client, proxy, cancel } = await open(5);
  proxy.isOld = true;
  const all = Promise.all(ids.map((id) => client.waitFor(id)));
  await sim.elapse(100);
  t.equal(proxy.open, 5);

  proxy.isOld = false;

  // The client tries wait sets again after a minute, once its current polls have ended.
  await sim.elapse(81_000);
  t.equal(proxy.open, 1);

  await cancel(...ids);
  t.equal((await sim.wait(all, 100)).length, 5);
});

for (const limit of ['waits', 'sets'] as const)
  t.test(`beyond the limit of ${limit}, tasks are polled singly`, async (t) => {
    const { sim, ids, client, proxy, cancel, sets } = await open(3, TEAM);
    const nowMs = sim.leader.process.clock.nowMs();

    // Use up the limit with sets that nobody polls.
    const full = sets().create('full', '', nowMs);
    if (limit === 'sets') {
      for (let n = 1; n < MAX_WAIT_SETS; n++) sets().create(`${n}`, '', nowMs);
    } else {
      for (let key = 0; key < MAX_WAITS; key++) sets().add(full, { key, taskId: 'other' });
    }

    const all = Promise.all(ids.map((id) => client.waitFor(id)));
    await sim.elapse(100);
    t.equal(proxy.open, 3);

    await sim.elapse(MAX_IDLE_MS + 11_000);
    t.same([sets().size, proxy.open], [3, 1], 'the abandoned sets have made room');

    await cancel(...ids);
    t.equal((await sim.wait(all, 100)).length, 3);
  });

t.test('the last abort leaves no request open', async (t) => {
  const { sim, ids, client, proxy } = await open(2);
  const abort = new AbortController();
  void Promise.allSettled(ids.map((id) => client.waitFor(id, { signal: abort.signal })));
  await sim.elapse(100);

  abort.abort();
  await sim.elapse(1);
  t.equal(proxy.open, 0);
});

t.test('a set belongs to its token, and has one poll', async (t) => {
  const { sim } = await open(1, TEAM);
  const poll = (body: object, caller = TEAM) =>
    sim.call(sim.leader, 'pollWaits', { query: { wait: '20s' }, body }, { caller });

  const add = ['t0', 'no id'].map((id, key) => ({ key, taskId: id }));
  const { set, results } = await sim.wait(poll({ add }), 50);
  t.match(results, [{ key: 1, error: { code: 'invalidRequest' } }]);
  t.equal(await sim.codeOf(poll({ set }, { ...TEAM, token: 'other' })), 'waitSetNotFound');

  // A second poll ends the first.
  const older = poll({ set });
  await sim.elapse(100);
  void poll({ set });
  t.same(await sim.wait(older, 50), { set, results: [] });
});

t.test('runs that begin one after the other hold few requests', async (t) => {
  const { sim, client, proxy, cancel } = await open(1);
  const ids = Array.from({ length: 100 }, (_, index) => `run${index}`);
  const runs: Promise<unknown>[] = [];

  for (const id of ids) {
    runs.push(client.run('work', null, { id }).catch(({ task }) => task.state));
    await sim.elapse(10);
  }
  t.ok(proxy.maxOpen <= 4, `${proxy.maxOpen}`);

  await sim.elapse(600);
  t.ok(proxy.open <= 2, `${proxy.open}`);

  await cancel(...ids);
  t.same([...new Set(await sim.wait(Promise.all(runs)))], ['cancelled']);
});

t.test('a poll ends with the leadership', async (t) => {
  const { sim } = await open(1);
  const { leader } = sim;
  const poll = (body: object) => sim.call(leader, 'pollWaits', { query: { wait: '20s' }, body });
  const { set } = await sim.wait(poll({}));
  const held = poll({ set });

  await sim.wait(leader.replica.handOver());
  t.same(await sim.wait(held, 100), { set, results: [] });
});

/** Starts the tasks on a node. The returned function sends chunks of the step `a`, as JSON texts. */
async function startStreams(sim: VirtualCluster, ids: readonly string[]) {
  const { session } = await sim.wait(sim.register(sim.leader, 'n1', { slots: ids.length }));
  const getEpoch = (id: string) => sim.leader.replica.state.tasks.get(taskId(id))?.status.epoch;
  await sim.until(() => ids.every(getEpoch), 'the assignments');

  let seq = 0;
  return async (id: string, ...chunks: string[]) => {
    const write = { seq: ++seq, entries: [], values: [], segments: [{ name: 'a', chunks }] };
    const item = { taskId: id, epoch: getEpoch(id), state: 'running', progress: null, write };
    return (await sim.wait(sim.report(sim.leader, 'n1', session, [item]))).verdicts[0];
  };
}

t.test('the readers of streams share one poll, and a lost response repeats no chunk', async (t) => {
  const { sim, ids, proxy, client } = await open(20);
  const emit = await startStreams(sim, ids);
  const [reading] = ids.map((id) => take(client.stream(id), 3));
  await sim.elapse(100);
  t.match(proxy, { open: 1, sentIds: 20 });

  await emit('t0', '1');
  await sim.elapse(100);
  proxy.toLose = 2;
  await emit('t0', '2');
  sim.crash(sim.leader);
  await sim.until(() => sim.leading !== null, 'the next leader');
  await emit('t0', '3');

  t.same(await sim.wait(Promise.resolve(reading)), ['a: 1', 'a: 2', 'a: 3']);
});

t.test('a reader outlasts an outage, and polls alone if shared waits are refused', async (t) => {
  const { sim, ids, proxy, balancer, client } = await open(1, TEAM);
  const emit = await startStreams(sim, ids);
  proxy.isOld = true;
  const reader = client.stream('t0');
  const first = take(reader, 1);
  await sim.elapse(100);
  await emit('t0', '1');
  t.same(await sim.wait(first, 50), ['a: 1']);

  await emit('t0', '2');
  balancer.refusal = 'noLeader';
  const second = take(reader, 1);
  await sim.elapse(60_000);
  balancer.refusal = null;
  t.same(await sim.wait(second), ['a: 2']);

  await sim.wait(sim.submit(sim.leader, { id: 'foreign', queue: 'other' }));
  t.equal(await sim.codeOf(take(client.stream('foreign'))), 'taskNotFound');
});

t.test('a page of a stream has only the new chunks, and bad chunks are refused', async (t) => {
  const { sim, ids } = await open(1, TEAM);
  const emit = await startStreams(sim, ids);
  const read = (query = {}) =>
    sim.wait(sim.call(sim.leader, 'getStream', { params: { id: 't0' }, query }));
  await emit('t0', '1');
  const { cursor } = await read();

  // `tooLarge` is the verdict for every chunk that cannot be stored, even a malformed one.
  for (const text of ['{', '1,2', '', '1e999', '['.repeat(5000) + ']'.repeat(5000)])
    t.equal(await emit('t0', text), 'tooLarge');
  await emit('t0', '2');

  const { cursor: _, ...page } = await read({ cursor });
  const items = [{ type: 'chunks', step: 'a', values: [2] }];
  t.same(page, { isRestarted: false, items, hasMore: false });

  // A cursor begins with the number of its timeline, which changes when a cluster is restored.
  const fromOtherTimeline = cursor.replace(/^\d+\./, '99.');
  const restarted = { isRestarted: true, items: [{ values: [1, 2] }] };
  t.match(await read({ cursor: fromOtherTimeline }), restarted);
});

t.test('concurrent reads share a request, and each has its own outcome', async (t) => {
  const { sim, client, ids, proxy } = await open(50, TEAM);
  const other = { id: 'other', run: { type: 'handler', name: 'payroll' } };
  await sim.wait(sim.call(sim.leader, 'submitTask', { body: other }));
  await sim.wait(client.getTask('t0'));
  await sim.elapse(1000);
  t.equal(proxy.sentIds, 0, 'a lone read is a plain request');

  const turn = proxy.turn;
  const tasks = await sim.wait(Promise.all([...ids, 't0'].map((id) => client.getTask(id))));
  t.same([tasks.map(({ id }) => id), proxy.turn - turn], [[...ids, 't0'], 1]);
  t.ok(tasks[0] !== tasks.at(-1), 'two reads of one task get two objects');

  const describe = (id: string): Promise<unknown> =>
    client.getTask(id).catch((error: QuorateError) => ({ ...error, message: error.message }));
  const mixed = ['t1', 'missing', 'other', 'x'.repeat(2000), 't2'];
  const alone: unknown[] = [];
  for (const id of mixed) alone.push(await sim.wait(describe(id)));

  const { sentIds } = proxy;
  t.same(await sim.wait(Promise.all(mixed.map(describe))), alone);
  t.equal(proxy.sentIds - sentIds, 4, 'only the malformed id is sent alone');
  t.match(alone[2], { code: 'taskNotFound' });
});

t.test('reads with options do not share a request', async (t) => {
  const { sim, client, ids, proxy } = await open(5);
  await sim.elapse(1000);
  await sim.wait(Promise.all(ids.map((id) => client.getTask(id, { consistency: 'stale' }))));
  await sim.wait(Promise.all(ids.map((id) => client.getTask(id, { wait: 100 }))));
  t.equal(proxy.sentIds, 0);
});

t.test('a shared read sees a change that an open read of the same task has missed', async (t) => {
  const { sim, client, ids, proxy, cancel } = await open(3);
  const readStates = () => Promise.all(ids.map(async (id) => (await client.getTask(id)).state));
  await sim.wait(readStates());

  const { promise, resolve } = Promise.withResolvers<void>();
  let isHeld = false;
  proxy.beforeResponse = () => {
    isHeld = true;
    return promise;
  };
  const early = readStates();
  await sim.until(() => isHeld, 'the response is on its way');
  await cancel(...ids);
  const late = readStates();
  await sim.elapse(10);
  t.equal(proxy.open, 1, 'the later reads wait for the next poll');

  resolve();
  t.same(await sim.wait(early), Array(3).fill('pending'));
  t.same(await sim.wait(late), Array(3).fill('cancelled'));
});

t.test('shared reads outlast a lost response, a hung manager and a failover', async (t) => {
  const { sim, client, ids, proxy, balancer } = await open(20);
  const readIds = () => Promise.all(ids.map(async (id) => (await client.getTask(id)).id));
  await sim.wait(readIds());

  proxy.toLose = 1;
  t.same(await sim.wait(readIds(), 1000), ids);

  const hungTurn = proxy.turn + 1;
  balancer.isHung = () => proxy.turn === hungTurn;
  t.same(await sim.wait(readIds(), 1000), ids);

  await sim.crash(sim.leader);
  t.same(await sim.wait(readIds(), 30_000), ids);
});

t.test('if a proxy forbids wait sets, each read makes its own request', async (t) => {
  const { sim, client, ids, proxy } = await open(5);
  proxy.isOld = true;
  const tasks = await sim.wait(Promise.all(ids.map((id) => client.getTask(id))), 1000);
  t.same(
    tasks.map(({ id }) => id),
    ids,
  );
});

for (const requestTimeout of [1000, 30_000])
  t.test(`in an outage, a shared read fails after its own ${requestTimeout} ms`, async (t) => {
    const { sim, client, clock, ids, balancer } = await open(3, null, { requestTimeout });
    await sim.wait(client.getTask('t0'));
    balancer.isHung = () => true;

    const timeRead = async (id: string) => {
      const startedAt = clock.nowMs();
      const error = await client.getTask(id).catch((caught: QuorateError) => caught);
      return { error, isOnTime: Math.abs(clock.nowMs() - startedAt - requestTimeout) < 100 };
    };
    const early = ids.map(timeRead);
    await sim.elapse(300);
    const outcomes = await sim.wait(Promise.all([...early, ...ids.map(timeRead)]), 60_000);

    const message = new RegExp(`^GET /v1/tasks/:id did not succeed within ${requestTimeout} ms`);
    t.match(outcomes, Array(6).fill({ error: { code: 'noLeader', message }, isOnTime: true }));
  });
