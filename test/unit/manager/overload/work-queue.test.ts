/**
 * `WorkQueue` protects a leader from overload. It runs jobs in *slices* of 10 ms, one slice in each
 * iteration of the event loop. A job here takes 1 ms by default, so a slice has SLICE_MS jobs.
 *
 * The classes of work, by priority, are `control` (workers that rejoin), `worker` (reports),
 * `request` and `submit`. The last two *shed* (reject) jobs that wait too long. Within a class,
 * callers take turns by their *patience*:
 *
 * - `short`: a polite caller with a short or unknown timeout.
 * - `long`: a caller that has announced a long timeout.
 * - `newcomer`: the first request of a connection.
 * - `eager`: a caller that sends one request right after the other.
 * - `insistent`: a caller that ignores Retry-After.
 */
import { EventEmitter } from 'node:events';
import { setImmediate as nextIteration } from 'node:timers/promises';
import { Client } from 'undici';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import { PART_BYTES } from '../../../../src/manager/api/http/bodies.ts';
import { parseInTurn } from '../../../../src/manager/api/http/queueing.ts';
import { MAX_HURRIED_ACCEPTS_IN_A_ROW } from '../../../../src/manager/overload/accept-limit.ts';
import {
  BURST_MS,
  MAX_DELAY_MS,
  MAX_LONG_DELAY_MS,
  MAX_VERY_LONG_DELAY_MS,
  MAX_WAITING_JOBS,
  type Patience,
  Waitlist,
} from '../../../../src/manager/overload/waitlist.ts';
import {
  CATCH_UP_SLICE_MS,
  FLEET_SLICE_MS,
  SLICE_MS,
  type WorkClass,
  WorkQueue,
} from '../../../../src/manager/overload/work-queue.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import {
  FORWARDED_HEADER,
  PATIENCE_HEADER,
  TIMEOUT_HEADER,
} from '../../../../src/protocol/routes.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';
import { sendRequest, serve, TASK } from '../../../support/manager/http-helpers.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';

/** A queue whose jobs take virtual time. */
function setUp() {
  const clock = new ManualClock();
  const host = { isHolding: false, serveConsensus() {}, holdsSubmits: () => host.isHolding };
  const work = new WorkQueue(clock, host);
  const ran: WorkClass[] = [];
  const rejected: string[] = [];
  const spend = (ms: number): void => clock.set(clock.nowMs() + ms);
  /** Adds `count` jobs, each of which takes `ms`. */
  const add = (workClass: WorkClass, count = 1, ms = 1): void => {
    const run = (): void => {
      ran.push(workClass);
      spend(ms);
    };
    for (let index = 0; index < count; index += 1)
      work.add(workClass, run, workClass === 'worker' ? null : ({ code }) => rejected.push(code));
  };
  const until = async (condition: () => boolean): Promise<void> => {
    for (let iterations = 0; !condition(); iterations += 1) {
      if (iterations > 1e6) throw new Error(`stuck after ${ran.length} jobs`);
      await nextIteration();
    }
  };
  const count = (workClass: WorkClass): number => ran.filter((each) => each === workClass).length;
  return { clock, host, work, ran, rejected, spend, add, until, count };
}

t.test('a burst runs in slices, and so does the work that follows a yield', async (t) => {
  const { clock, work, ran, spend, add } = setUp();

  const endsAt = clock.nowMs() + 400;
  add('worker', 200);
  t.equal(ran.length, SLICE_MS, 'the first slice runs at once');

  // With the jobs above, this makes 400 ms of work.
  for (let index = 0; index < 200; index += 1) void work.yield('request').then(() => spend(1));
  let longestMs = 0;
  while (clock.nowMs() < endsAt) {
    const startedAt = clock.nowMs();
    await nextIteration();
    longestMs = Math.max(longestMs, clock.nowMs() - startedAt);
  }

  t.equal(longestMs, SLICE_MS);
});

t.test('workers come first, and each other class keeps its share of the time', async (t) => {
  const { ran, add, until, count } = setUp();
  for (const workClass of ['worker', 'submit', 'request'] as const) add(workClass, 2000);
  await until(() => ran.length >= 1800);

  // Of the 1,800 ms, requests get at least a tenth, and submits at least a thirtieth.
  t.ok(count('request') >= 180 && count('request') <= 250, `requests: ${count('request')}`);
  t.ok(count('submit') >= 60 && count('submit') <= 83, `submits: ${count('submit')}`);
});

t.test('a job that has begun is finished before the next ones of its class', async (t) => {
  const { work, ran, add } = setUp();
  add('submit', 100);

  // `resume` continues a job that has paused. It overtakes the 90 jobs that are still waiting.
  await work.resume('submit');
  t.equal(ran.length, SLICE_MS);
});

t.test('held submits get only their share, even if nothing else waits', async (t) => {
  const { clock, host, work, ran, add, until } = setUp();
  host.isHolding = true;
  add('submit', 100, 3);
  await clock.advance(1000);

  // A thirtieth of a second is enough for about 11 jobs of 3 ms.
  t.ok(ran.length >= 10 && ran.length <= 20, `${ran.length} ran`);

  host.isHolding = false;
  work.wake();
  await until(() => ran.length === 100);
});

t.test('a burst is absorbed, a standing queue is shed, and workers never are', async (t) => {
  const { work, ran, rejected, add, until, count } = setUp();

  add('submit', BURST_MS - 100);
  await until(() => ran.length === BURST_MS - 100);
  t.same(rejected, []);

  // Now five times as many submits arrive as can run.
  for (let iteration = 0; iteration < 400; iteration += 1) {
    add('submit', 5 * SLICE_MS);
    await nextIteration();
  }
  t.same([...new Set(rejected)], ['overloaded']);
  t.equal(work.shed('submit'), rejected.length);
  t.ok(work.delayMs('submit') <= MAX_DELAY_MS + 2 * SLICE_MS, 'the delay is bounded');

  add('worker', 2 * BURST_MS);
  await until(() => count('worker') === 2 * BURST_MS);
  t.equal(work.delayMs('submit'), 0);
});

t.test('workers that rejoin go first, but reports keep their share', async (t) => {
  const { ran, add, until, count } = setUp();
  add('worker', 2000);
  add('control', 2000);
  await until(() => ran.length >= 1800);

  // Reports get every eighth turn: 1,800 / 8 = 225.
  t.ok(count('worker') >= 225 && count('worker') <= 240, `reports: ${count('worker')}`);

  const before = ran.length;
  await nextIteration();
  t.equal(ran.length - before, FLEET_SLICE_MS, 'slices are longer meanwhile');
});

t.test('slices are longer while hundreds of reports are waiting', async (t) => {
  const measureSlice = async (reports: number): Promise<number> => {
    const { ran, add } = setUp();
    add('worker', reports);
    await nextIteration();

    const before = ran.length;
    await nextIteration();
    return ran.length - before;
  };

  t.equal(await measureSlice(200), SLICE_MS);
  t.equal(await measureSlice(400), FLEET_SLICE_MS);
});

t.test('submits that have become late while a crowd was connecting get a long slice', async (t) => {
  const measureSlice = async (connections: number, waitedMs: number): Promise<number> => {
    const { work, spend, until } = setUp();
    let served = 0;
    const submit = (): void => {
      served += 1;
      spend(1);
    };
    for (let index = 0; index < 200; index += 1) work.add('submit', submit, null, 'veryLong');
    await nextIteration();

    for (let connection = 0; connection < connections; connection += 1) {
      work.onConnection();
      await nextIteration();
    }
    spend(waitedMs);
    served = 0;
    await until(() => served > 0);
    return served;
  };

  t.equal(await measureSlice(50, MAX_LONG_DELAY_MS + 1), CATCH_UP_SLICE_MS);
  t.equal(await measureSlice(50, 1000), SLICE_MS, 'the submits are not late');
  t.equal(await measureSlice(2, MAX_LONG_DELAY_MS + 1), SLICE_MS, 'there is no crowd');
});

t.test('rejections leave most of the time to reports, however many are overdue', async (t) => {
  for (const patience of ['short', 'newcomer', 'eager', 'long', 'veryLong', 'insistent'] as const) {
    const { work, spend, add, until, count } = setUp();
    add('worker', 1000);

    // A submit takes 1 ms, whether it runs or is rejected.
    const takeTime = (): void => spend(1);
    for (let index = 0; index < 2000; index += 1) work.add('submit', takeTime, takeTime, patience);
    spend(1 + (patience === 'veryLong' ? MAX_VERY_LONG_DELAY_MS : MAX_LONG_DELAY_MS));

    await until(() => count('worker') === 1000);

    const shed = work.shed('submit');
    t.ok(shed > 0 && shed < 300, `${shed} rejections in the queue ${patience}`);
  }
});

t.test('rejections cannot fill the slices of a leader that is busy between slices', async (t) => {
  const { work, spend, add, count } = setUp();
  add('worker', 500);
  const takeTime = (): void => spend(1);
  for (let index = 0; index < 1000; index += 1) work.add('submit', takeTime, takeTime);
  spend(BURST_MS);

  for (let iteration = 0; iteration < 50; iteration += 1) {
    spend(60);
    await nextIteration();
  }

  t.ok(count('worker') > 100, `${count('worker')} reports`);
});

t.test('in a flood, each caller gets a response within its own time', async (t) => {
  const { clock, work, spend, until } = setUp();
  /** Adds submits, and returns counters that follow their outcomes. */
  const submit = (patience: Patience, count: number) => {
    const queuedAt = clock.nowMs();
    const seen = { ran: 0, rejected: 0, longestMs: 0 };
    const end = (outcome: 'ran' | 'rejected', ms: number) => (): void => {
      seen[outcome] += 1;
      seen.longestMs = clock.nowMs() - queuedAt;
      spend(ms);
    };
    for (let index = 0; index < count; index += 1)
      work.add('submit', end('ran', 5), end('rejected', 0.5), patience);
    return seen;
  };
  const flood = submit('insistent', 5000);
  await until(() => flood.rejected > 0);

  const [short, long] = [submit('short', 100), submit('long', 100)];
  await until(() => long.ran + long.rejected === 100);

  t.equal(long.rejected, 0, 'patient callers wait, and are served');
  t.ok(short.ran > 20 && short.ran + short.rejected === 100, 'hurried callers have their turns');
  t.ok(short.longestMs < MAX_DELAY_MS + 100, `the rest is refused after ${short.longestMs} ms`);
});

t.test('polite callers overtake eager ones, but are not overtaken', async (t) => {
  const { work, spend, add, until } = setUp();
  const order: Patience[] = [];
  // Use up the current slice, so that further jobs must wait.
  add('worker', SLICE_MS);
  for (const patience of ['short', 'short', 'eager', 'eager', 'short'] as const) {
    work.add('submit', () => order.push(patience), null, patience);
    spend(1);
  }

  await until(() => order.length === 5);

  t.same(order, ['short', 'short', 'eager', 'short', 'eager']);
});

t.test('a caller that was there before a flood does not wait behind the flood', async (t) => {
  const { work, add, until } = setUp();
  const order: Patience[] = [];
  const submit = (patience: Patience) =>
    work.add('submit', () => order.push(patience), null, patience);
  // Use up the current slice, so that further jobs must wait.
  add('worker', SLICE_MS);

  for (let connection = 0; connection < 1000; connection += 1) submit('newcomer');
  submit('short');
  await until(() => order.length === 1001);

  t.equal(order.indexOf('short'), 1);
});

t.test('waiting requests take bounded memory', async (t) => {
  const { work, rejected, add } = setUp();
  // Use up the current slice, so that further jobs must wait.
  add('worker', SLICE_MS);
  const request = { body: 'large' as unknown };
  const response = Object.assign(new EventEmitter(), { destroyed: false });
  parseInTurn(work, 'submit', request, response, () => t.fail('nobody waits for the response'));

  response.destroyed = true;
  response.emit('close');
  t.equal(request.body, undefined, 'a request whose caller has hung up keeps no body');

  add('submit', MAX_WAITING_JOBS, 0);
  t.same(rejected, ['overloaded'], 'a full waitlist rejects at once');
});

t.test('over HTTP, the timeout and the conduct of a caller decide how long it waits', async (t) => {
  const { clock, work, spend } = setUp();
  const error = new QuorateError('overloaded', 'as the test wants it');
  const added = t.capture(work, 'add', (_class, _run, reject) => reject?.(error));
  const { server, base } = await serve({}, { work, clock });
  const connection = new Client(base);
  t.teardown(() => connection.close().then(() => server.close(0)));
  /** Sends a request, and returns the patience that the server has passed to `work.add`. */
  const classify = async (headers = {}): Promise<unknown> => {
    await (await connection.request({ method: 'GET', path: '/v1/nodes', headers })).body.dump();
    return added()[0]?.args[3];
  };

  t.equal(await classify(), 'newcomer');
  spend(MAX_DELAY_MS);
  t.equal(await classify(), 'short', 'after the pause that the rejection has asked for');
  t.equal(await classify(), 'insistent', 'without that pause');
  t.equal(await classify({ [TIMEOUT_HEADER]: '2000' }), 'short');
  t.equal(await classify({ [TIMEOUT_HEADER]: 'soon' }), 'short');
  t.equal(await classify({ [TIMEOUT_HEADER]: '5000' }), 'long');
  t.equal(await classify({ [TIMEOUT_HEADER]: '8000' }), 'veryLong');
  t.equal(await classify({ [TIMEOUT_HEADER]: '5000', [FORWARDED_HEADER]: '1' }), 'short');

  // A follower gives up after its own timeout, however long its caller would wait.
  const classifyForwarded = (patience: string, followerTimeoutMs: string) =>
    classify({
      [FORWARDED_HEADER]: '1',
      [PATIENCE_HEADER]: patience,
      [TIMEOUT_HEADER]: followerTimeoutMs,
    });
  t.equal(await classifyForwarded('veryLong', '10000'), 'veryLong');
  t.equal(await classifyForwarded('long', '10000'), 'long');
  t.equal(await classifyForwarded('veryLong', '5000'), 'long');
  t.equal(await classifyForwarded('long', '2000'), 'short');
  t.equal(await classifyForwarded('insistent', '2000'), 'insistent', 'a flood keeps its queue');
});

t.test('a flood leaves the queue of polite callers without any rejection', async (t) => {
  const { clock, work, spend } = setUp();
  const added = t.capture(work, 'add', (_class, run) => {
    spend(MAX_DELAY_MS / 2);
    run();
  });
  const { server, base } = await serve({}, { work, clock });
  const connection = new Client(base);
  t.teardown(() => connection.close().then(() => server.close(0)));
  /** Sends a request, and returns the patience that the server has passed to `work.add`. */
  const classify = async (headers = {}): Promise<unknown> => {
    await (await connection.request({ method: 'GET', path: '/v1/nodes', headers })).body.dump();
    return added()[0]?.args[3];
  };

  t.equal(await classify(), 'newcomer');
  t.equal(await classify(), 'eager');
  t.equal(await classify({ [TIMEOUT_HEADER]: '2000' }), 'short');
  spend(MAX_DELAY_MS);
  t.equal(await classify(), 'short', 'after a pause');
});

t.test('the client announces its timeout, and learns that the manager is busy', async (t) => {
  const { clock, work, spend } = setUp();
  const waitsMs = [0, MAX_DELAY_MS + 1];
  const added = t.capture(work, 'add', (_class, run) => {
    spend(waitsMs.shift() ?? 0);
    run();
  });
  const { server, base } = await serve({}, { work, clock });
  const transport = createHttpTransport({ clock });
  t.teardown(() => transport.close().then(() => server.close(0)));
  const call = (timeoutMs: number) =>
    transport.call(base, 'listNodes', { params: {}, query: {}, body: null }, { timeoutMs });

  t.notOk('isBusy' in (await call(1000)));
  t.match(await call(5000), { kind: 'ok', isBusy: true });
  t.same(
    added().map(({ args }) => args[3]),
    ['short', 'long'],
  );
});

t.test(
  'on a slow machine, only a hurried caller interrupts the accepting of a crowd',
  async (t) => {
    const countSlices = async (patience: Patience): Promise<number> => {
      const { work, ran, add, spend } = setUp();
      const respond = (): void => {};
      add('worker', 100);
      work.add('submit', respond, respond, patience);
      const ranBefore = ran.length;

      // Each iteration is slow, which must not reduce the number of accepted connections.
      for (let connection = 0; connection < 1.5 * MAX_HURRIED_ACCEPTS_IN_A_ROW; connection += 1) {
        spend(10);
        work.onConnection();
        await nextIteration();
      }
      return (ran.length - ranBefore) / SLICE_MS;
    };

    t.equal(await countSlices('short'), 1);
    t.equal(await countSlices('long'), 0);
  },
);

t.test(
  'a hurried caller counts until it is served or rejected, even behind other work',
  async (t) => {
    const waitlist = new Waitlist(null);
    const respond = (): void => {};
    const request = { queuedAt: 0, run: respond, reject: respond };
    const restOfLongRead = { ...request, reject: null };

    waitlist.push(restOfLongRead, 'short');
    t.notOk(waitlist.hasHurriedCaller, 'work that has yielded is not a caller');

    waitlist.push(request, 'short');
    waitlist.push(request, 'short');
    t.ok(waitlist.hasHurriedCaller, 'the callers behind that work are noticed');

    waitlist.takeNext();
    waitlist.takeNext();
    t.ok(waitlist.hasHurriedCaller, 'the second caller is still waiting');

    t.ok(waitlist.takeOverdue(BURST_MS + 1), 'the second caller is rejected');
    t.notOk(waitlist.hasHurriedCaller);

    waitlist.push(request, 'long');
    t.notOk(waitlist.hasHurriedCaller, 'a patient caller is not hurried');
  },
);

t.test('waiting connections are accepted between slices, but cannot starve jobs', async (t) => {
  const { work, ran, add } = setUp();
  add('worker', 6000);
  const countSlices = async (connections: number): Promise<number> => {
    const before = ran.length;
    for (let iteration = 0; iteration < connections; iteration += 1) {
      work.onConnection();
      await nextIteration();
    }
    return (ran.length - before) / FLEET_SLICE_MS;
  };

  // At first, a slice runs after every 256 connections. Once a credit of 4,096 connections is used
  // up, a slice runs after every 32.
  t.equal(await countSlices(1000), 3, 'a crowd is accepted quickly');
  await countSlices(4000);
  t.equal(await countSlices(330), 10, 'endless connections leave more time to the jobs');
});

t.test('over HTTP, a shed submit gets 429 unparsed, and other requests overtake it', async (t) => {
  const { clock, host, work, spend, add, until } = setUp();
  const { server, base, calls } = await serve({}, { work });
  t.teardown(() => server.close());
  host.isHolding = true;

  // One long job uses up the share of the held submits, so the next submit has to wait.
  add('submit', 1, BURST_MS);
  await settle();

  const submit = sendRequest(base, 'POST', '/v1/tasks', 'not JSON', {
    connection: 'keep-alive',
    'content-type': 'application/json',
  });
  await until(() => clock.pending > 0);
  t.equal((await sendRequest(base, 'GET', '/v1/nodes')).status, 200);

  spend(BURST_MS + 1);
  work.wake();
  t.match(await submit, { status: 429, headers: { 'retry-after': '1', connection: 'keep-alive' } });
  t.equal(calls.length, 1);
});

t.test('event streams run in slices, wait for new connections, and outrank nothing', async (t) => {
  const { clock, work, ran, spend, add, until } = setUp();
  let batches = 0;
  for (let index = 0; index < 100; index += 1)
    void work.yieldStream().then(() => {
      batches += 1;
      spend(1);
    });

  add('submit');
  t.same(ran, ['submit']);

  const startedAt = clock.nowMs();
  work.onConnection();
  await nextIteration();
  t.equal(batches, 0);

  await until(() => batches > 0);
  t.equal(clock.nowMs() - startedAt, SLICE_MS);
});

t.test('only one scrape at a time goes before other requests', async (t) => {
  const work = new WorkQueue(systemClock);
  const added = t.capture(work, 'add', work.add);
  const scrapes: ((text: string) => void)[] = [];
  const scrape = () => new Promise<string>((resolve) => scrapes.push(resolve));
  const { server, base } = await serve(
    {},
    { work, metrics: async () => ({ contentType: 'text/plain', scrape }) },
  );
  t.teardown(() => server.close());

  for (const round of ['first', 'second']) {
    const responses = [1, 2, 3].map(() => sendRequest(base, 'GET', '/metrics'));
    while (scrapes.length < responses.length) await nextIteration();
    for (const respond of scrapes.splice(0)) respond('');
    await Promise.all(responses);
    t.same(
      added().map(({ args }) => args[0]),
      ['control', 'request', 'request'],
      round,
    );
  }
});

t.test('a large array is parsed in several slices', async (t) => {
  const work = new WorkQueue(systemClock);
  const resumed = t.capture(work, 'resume', work.resume);
  const { server, base, calls } = await serve({}, { work });
  t.teardown(() => server.close());

  const tasks = Array(4).fill({ run: { ...TASK.run, input: 'x'.repeat(PART_BYTES) } });
  t.equal((await sendRequest(base, 'POST', '/v1/tasks/batch', JSON.stringify(tasks))).status, 200);
  t.ok(JSON.stringify(calls[0]?.input.body) === JSON.stringify(tasks));
  t.ok(resumed().length >= tasks.length);
});
