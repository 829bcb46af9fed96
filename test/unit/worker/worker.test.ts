/**
 * How a worker runs its assignments and reports their outcomes. The cluster is a fake, and time is
 * virtual. The handler `now` returns at once, `hold` runs until the test finishes its gate or it is
 * aborted, and `deaf` ignores an abort.
 *
 * `started` starts the worker n1 in a fake cluster. `cluster.assign` gives the worker an attempt
 * and returns its epoch, the number that identifies it. `cluster.ends` lists the reported outcomes.
 * `cluster.open` counts the open streams of assignments. Each attempt of `hold` or `deaf` adds a
 * *gate* to `gates` when it starts, through which the test can inspect and finish it.
 *
 * A *line* of that stream is either a `set` of all assignments or a `change`. `cluster.set` builds
 * the current set, and `cluster.send` delivers a line. `cluster.intercept` may replace the response
 * to a call, or returns null to leave the call alone. The first leader is m1.
 */

import type { ExecutionOutcome, Executor } from '../../../src/worker/executors/executor.ts';
import { failure as failed } from '../../../src/worker/executors/executor.ts';
import { refusal } from '../../support/client/fake-cluster.ts';
import t from '../../support/exact-tap.ts';
import { settle } from '../../support/manual-clock.ts';
import { assignment, handler, started } from '../../support/worker/helpers.ts';

t.test(
  'a worker registers with the leader, runs its assignments, and reports in batches',
  async (t) => {
    const { clock, cluster, worker, gates } = await started(t, {
      managers: ['http://m3:1'],
      labels: { zone: 'a' },
    });
    t.match(
      cluster.calls.find((call) => call.name === 'registerNode'),
      {
        address: 'http://m1:1',
        input: {
          body: {
            id: 'n1',
            labels: { zone: 'a' },
            capacity: { cpuMillis: 4000, memoryMiB: 1024, slots: 10 },
            held: [],
            incarnation: /^[0-9a-f-]{36}\.[0-9a-f]{8}$/,
          },
        },
      },
    );

    // Fast attempts share their reports.
    for (let i = 0; i < 10; i++) cluster.assign('n1', `fast${i}`, handler('now', i));
    await settle();
    t.equal(cluster.ends().length, 10);
    t.match(cluster.ends('fast3'), [{ state: 'succeeded', result: { value: 3 } }]);
    t.equal(cluster.accepted.length, 10, 'a fast attempt is never reported as running');
    t.ok(cluster.count('reportNode') <= 2, `${cluster.count('reportNode')} reports`);

    // A slow attempt is reported as running, then with its progress, and then with its result.
    const epoch = cluster.assign('n1', 'slow', handler('hold', 'in'));
    await settle();
    t.match(cluster.accepted.slice(-1), [
      { taskId: 'slow', epoch, state: 'running', progress: null },
    ]);

    const reports = cluster.count('reportNode');
    await clock.advance(300);
    t.equal(cluster.count('reportNode'), reports, 'running without progress is reported once');

    gates[0]?.context.progress(0.25, 'a quarter');
    await settle();
    gates[0]?.context.progress(0.3);
    gates[0]?.context.progress(0.5, 'half');
    await settle();
    t.equal(cluster.count('reportNode'), reports + 1, 'rapid progress updates are throttled');

    await clock.advance(cluster.heartbeatMs);
    const progress = cluster.accepted
      .filter((item) => item.state === 'running' && item.progress !== null)
      .map((item) => item.state === 'running' && item.progress?.fraction);
    t.same(progress, [0.25, 0.5], 'the latest wins');

    gates[0]?.finish('out');
    await settle();
    t.match(cluster.ends('slow'), [{ epoch, state: 'succeeded', result: { value: 'out' } }]);
    t.match(worker.stats, { started: 11, succeeded: 11, running: 0, registrations: 1 });

    // An idle worker sends heartbeats, which the fake connection turns into empty reports.
    const before = cluster.count('reportNode');
    await clock.advance(10 * cluster.heartbeatMs);
    const heartbeats = cluster.count('reportNode') - before;
    t.ok(heartbeats >= 9 && heartbeats <= 11, `${heartbeats} heartbeats in ten intervals`);
  },
);

t.test('when a pause resolves, the tasks that were assigned before it have arrived', async (t) => {
  const { cluster, worker } = await started(t);
  const paused = worker.pause().then(() => worker.stats.running);
  cluster.assign('n1', 'late', handler('hold'));
  await settle();
  t.equal(await paused, 1);
});

t.test(
  'a task that comes with the response to a report, and ends at once, is never reported as running',
  async (t) => {
    const brief = async (): Promise<void> => {
      for (let turn = 0; turn < 100; turn++) await null;
    };
    const { cluster } = await started(t, { handlers: { brief } });
    cluster.intercept = ({ name }) => {
      if (name !== 'reportNode') return null;
      cluster.intercept = () => null;
      cluster.assign('n1', 'second', handler('brief'));
      return {
        kind: 'ok',
        response: { revision: cluster.revision, verdicts: ['accepted'] },
      } as ReturnType<typeof cluster.intercept>;
    };

    cluster.assign('n1', 'first', handler('brief'));
    await settle();
    t.match(cluster.ends('second'), [{ state: 'succeeded' }]);
    // The intercepted report of `first` was not recorded, so this is the outcome of `second`.
    t.equal(cluster.accepted.length, 1);
  },
);

t.test('an epoch is started at most once', async (t) => {
  const { cluster, gates, worker } = await started(t);
  const first = cluster.assign('n1', 'a', handler('hold'));
  await settle();

  // The leader repeats the assignment in both kinds of line.
  cluster.send('n1', cluster.set('n1'));
  cluster.send('n1', {
    type: 'change',
    term: 1,
    revision: cluster.revision,
    start: [...cluster.node('n1').assigned.values()],
    stop: [],
  });
  await settle();
  t.equal(gates.length, 1);

  const stale = cluster.set('n1');
  gates[0]?.finish();
  await settle();
  t.equal(cluster.ends('a').length, 1);

  cluster.send('n1', stale);
  await settle();
  t.equal(gates.length, 1, 'a stale line does not restart a finished attempt');

  // A later epoch still starts, and can be cancelled.
  const second = cluster.assign('n1', 'b', handler('hold'));
  await settle();
  cluster.stop('n1', second, 'cancelled');
  await settle();
  t.match(cluster.ends('b'), [
    { epoch: second, state: 'cancelled', result: { error: 'cancelled' } },
  ]);
  t.ok(first < second);
  t.equal(gates.length, 2);
  t.equal(worker.stats.running, 0);
});

t.test('a superseded attempt is stopped, and its end is not reported', async (t) => {
  const { cluster, gates, worker } = await started(t);
  const epoch = cluster.assign('n1', 'c', handler('hold'));
  await settle();

  cluster.stop('n1', epoch, 'superseded');
  await settle();
  t.same(cluster.ends('c'), []);
  t.equal(worker.stats.superseded, 1);
  t.ok(gates[0]?.context.signal.aborted);
  t.equal(worker.stats.running, 0);
});

t.test('an attempt that is missing from a set is stopped', async (t) => {
  const { cluster, gates, worker } = await started(t);
  const epoch = cluster.assign('n1', 'd', handler('hold'));
  await settle();

  cluster.node('n1').assigned.delete(epoch);
  cluster.revision++;
  cluster.send('n1', cluster.set('n1'));
  await settle();
  t.ok(gates[0]?.context.signal.aborted);
  t.equal(worker.stats.running, 0);
});

t.test('the response to a report stops an attempt that is no longer assigned', async (t) => {
  const { cluster, gates, worker } = await started(t);

  // The task is reassigned while its first report is in flight.
  const epoch = cluster.assign('n1', 'e', handler('hold'));
  cluster.node('n1').assigned.delete(epoch);
  await settle();
  t.ok(gates[0]?.context.signal.aborted);
  t.equal(worker.stats.running, 0);
});

t.test('an attempt that is already cancelled when it arrives never starts', async (t) => {
  const { clock, cluster, gates, worker } = await started(t);

  // `assign` would send the attempt at once, so add it to the leader's state by hand.
  const epoch = cluster.epoch + 1;
  cluster.epoch = epoch;
  cluster.node('n1').assigned.set(epoch, assignment(epoch, 'f'));
  cluster.node('n1').stops.add(epoch);
  cluster.send('n1', cluster.set('n1'));
  await settle();
  t.match(cluster.ends('f'), [{ epoch, state: 'cancelled' }]);
  t.equal(gates.length, 0);

  await clock.advance(5000);
  t.equal(worker.stats.running, 0);
});

t.test('a newer attempt of a task waits until the older one has ended', async (t) => {
  const { clock, cluster, gates } = await started(t);
  const older = cluster.assign('n1', 'a', handler('deaf', 1), { stopTimeout: 500 });
  await settle();

  cluster.stop('n1', older, 'superseded');
  const newer = cluster.assign('n1', 'a', handler('deaf', 2));
  await clock.advance(400);
  t.equal(gates.length, 1);

  await clock.advance(200);
  t.same(
    gates.map((gate) => gate.input),
    [1, 2],
  );

  gates[1]?.finish('ok');
  await settle();
  t.match(cluster.ends('a'), [{ epoch: newer, state: 'succeeded' }]);
});

t.test('an attempt that waits for an older attempt can be cancelled', async (t) => {
  const { clock, cluster, gates } = await started(t);
  const older = cluster.assign('n1', 'b', handler('deaf'), { stopTimeout: 500 });
  await settle();
  cluster.stop('n1', older, 'superseded');
  const newer = cluster.assign('n1', 'b', handler('deaf'));
  await settle();

  cluster.stop('n1', newer, 'cancelled');
  await settle();
  t.match(cluster.ends('b'), [
    { epoch: newer, state: 'cancelled', result: { error: /before it was started/ } },
  ]);
  await clock.advance(1000);
  t.equal(gates.length, 1, 'only the older attempt has started');
});

t.test("the worker enforces timeouts, with the task's grace period", async (t) => {
  const { clock, cluster, gates, worker, logged } = await started(t);
  cluster.assign('n1', 'a', handler('hold'), { timeout: 2000, stopTimeout: 500 });
  cluster.assign('n1', 'b', handler('deaf'), { timeout: 2000, stopTimeout: 500 });
  await clock.advance(1990);
  t.same(cluster.ends(), []);

  await clock.advance(20);
  t.match(cluster.ends('a'), [{ state: 'timedOut', result: { error: 'timed out after 2000 ms' } }]);
  t.same(cluster.ends('b'), []);

  await clock.advance(500);
  t.same(cluster.ends('b'), [], 'its code still runs');
  t.match(cluster.accepted.at(-1), { taskId: 'b', state: 'running', stuck: Object });

  gates[1]?.finish();
  await settle();
  t.match(cluster.ends('b'), [{ state: 'timedOut' }]);
  t.equal(worker.stats.running, 0, 'the slot is free');
  t.ok(logged.some((line) => /ignores its signal/.test(line)));
});

t.test(
  'failover: attempts keep running, held attempts are kept, and unanswered results are reported once',
  async (t) => {
    for (const seed of [1, 2, 3, 4]) {
      const { clock, cluster, gates, worker } = await started(t, { seed });
      const kept = cluster.assign('n1', 'kept', handler('hold'));
      const lost = cluster.assign('n1', 'lost', handler('hold'));
      const ending = cluster.assign('n1', 'ending', handler('hold'));
      await settle();

      cluster.kill('http://m1:1');
      gates[2]?.finish('ended while nobody led');
      await clock.advance(1500);
      t.equal(worker.stats.running, 2, 'they keep running');

      cluster.node('n1').assigned.delete(lost);
      cluster.elect('http://m2:1');
      const tookMs = await clock.until(
        () => cluster.ends('ending').length === 1 && cluster.open === 1,
        'back at the new leader',
        2000,
        () => cluster.calls.slice(-6),
      );
      t.ok(tookMs <= 150, `${tookMs} ms after the election`);

      const registered = cluster.calls
        .filter((call) => call.name === 'registerNode')
        .map((call) => call.input.body as { incarnation: string; held: { epoch: number }[] });
      t.equal(new Set(registered.map((body) => body.incarnation)).size, 1, 'the same incarnation');
      const heldEpochs = registered.at(-1)?.held.map(({ epoch }) => epoch);
      t.same(heldEpochs?.sort(), [kept, lost, ending]);
      t.match(cluster.ends('ending'), [
        { epoch: ending, result: { value: 'ended while nobody led' } },
      ]);
      t.ok(gates[1]?.context.signal.aborted, 'an attempt that is not kept is stopped');
      t.notOk(gates[0]?.context.signal.aborted);

      gates[0]?.finish();
      await settle();
      t.equal(cluster.ends('kept').length, 1);
      t.equal(cluster.ends('lost').length, 0);
      t.equal(gates.length, 3, 'nothing was started twice');
    }
  },
);

t.test(
  'an attempt that the registration does not keep is stopped at once, before any assignment update',
  async (t) => {
    const { clock, cluster, gates, worker, logged } = await started(t);
    const lost = cluster.assign('n1', 'lost', handler('hold'));
    const ended = cluster.assign('n1', 'ended', handler('hold'));
    await settle();

    cluster.kill('http://m1:1');
    gates[1]?.finish();
    cluster.intercept = ({ name }) =>
      name === 'watchAssignments' || name === 'reportNode'
        ? refusal('overloaded', 'busy', 5000)
        : null;
    cluster.node('n1').assigned.delete(lost);
    cluster.node('n1').assigned.delete(ended);

    cluster.elect('http://m2:1');
    await clock.until(() => worker.stats.registrations === 2, 'registered', 2000);
    await settle();
    t.ok(logged.some((line) => /^info: the assignment stream ended unexpectedly/.test(line)));
    t.ok(gates[0]?.context.signal.aborted);

    cluster.intercept = () => null;
    await clock.advance(20_000);
    const reportsToNewLeader = cluster.calls.filter(
      ({ name, address }) => name === 'reportNode' && address === 'http://m2:1',
    );
    const reportsOfEnded = reportsToNewLeader.filter(({ input }) => {
      const { items } = input.body as { items: { taskId: string }[] };
      return items.some(({ taskId }) => taskId === 'ended');
    });
    t.same(reportsOfEnded, [], 'its result is no longer reported');
  },
);

t.test('when a response is lost, the result is sent again and counts once', async (t) => {
  const { clock, cluster, gates } = await started(t);
  cluster.assign('n1', 'a', handler('hold'));
  await settle();

  cluster.intercept = ({ name }) => (name === 'reportNode' ? 'lose' : null);
  gates[0]?.finish(1);
  await settle();
  t.equal(cluster.ends('a').length, 1, 'the first report was applied');

  cluster.intercept = () => null;
  cluster.endStreams();
  await clock.until(() => cluster.open === 1, 'registered again', 5000);
  await clock.advance(100);
  t.equal(cluster.ends('a').length, 1);

  const last = cluster.calls.filter((call) => call.name === 'registerNode').at(-1)?.input.body as {
    held: unknown[];
  };
  t.equal(last.held.length, 1, 'an attempt with an unanswered result counts as held');
});

t.test('temporary refusals lose no report and stop no attempt', async (t) => {
  const { clock, cluster, gates, worker } = await started(t);
  cluster.assign('n1', 'a', handler('hold'));
  await settle();

  for (const code of [
    'overloaded',
    'outcomeUnknown',
    'internal',
    'noLeader',
    'shuttingDown',
  ] as const) {
    const epoch = cluster.assign('n1', `x-${code}`, handler('hold'));
    await settle();

    // Three reports are refused, each with the advice to retry after 200 ms.
    let times = 0;
    cluster.intercept = ({ name }) =>
      name === 'reportNode' && times++ < 3 ? refusal(code, 'x', 200) : null;
    gates.at(-1)?.finish(code);
    await clock.until(
      () => cluster.ends(`x-${code}`).length === 1,
      `the report arrives after ${code}`,
      10_000,
    );
    t.match(cluster.ends(`x-${code}`), [{ epoch, result: { value: code } }]);
  }

  cluster.intercept = ({ name }) =>
    name === 'registerNode' || name === 'watchAssignments' ? refusal('overloaded', 'x', 100) : null;
  cluster.endStreams();
  await clock.advance(3000);
  const registrations = cluster.count('registerNode');
  // One try every 100 ms makes about 30 in three seconds.
  t.ok(registrations < 35, `${registrations} registrations: their rate is limited`);

  cluster.intercept = () => null;
  await clock.until(() => cluster.open === 1, 'back', 5000);
  t.notOk(gates[0]?.context.signal.aborted);
  t.equal(worker.stats.running, 1);
});

t.test('a report that the manager always rejects is isolated from its batch', async (t) => {
  const { clock, cluster } = await started(t);
  cluster.intercept = ({ name, input }) => {
    if (name !== 'reportNode') return null;
    const { items } = input.body as { items: { result?: { payload: unknown } }[] };
    const hasPoison = items.some((item) => item.result?.payload === '"poison"');
    return hasPoison ? refusal('invalidRequest', 'items/3 is no good') : null;
  };

  for (let i = 0; i < 20; i++)
    cluster.assign('n1', `t${i}`, handler('now', i === 7 ? 'poison' : i));
  await clock.until(
    () => cluster.ends().length === 20,
    'all are reported',
    20_000,
    () => cluster.ends().length,
  );

  t.match(cluster.ends('t7'), [
    { state: 'failed', result: { value: undefined, error: /rejected: items\/3 is no good/ } },
  ]);
  t.match(cluster.ends('t8'), [{ state: 'succeeded', result: { value: 8 } }]);
});

t.test(
  'with a silent leader, unanswered reports end the session but not the attempts',
  async (t) => {
    const { clock, cluster, worker } = await started(t);
    cluster.assign('n1', 'a', handler('hold'));
    await settle();

    cluster.frozen.add('http://m1:1');
    await clock.advance(1000);

    cluster.elect('http://m2:1');
    const tookMs = await clock.until(
      () => cluster.open === 1 && cluster.calls.at(-1)?.address === 'http://m2:1',
      'at the new leader',
      20_000,
    );
    t.ok(tookMs < 5000, `${tookMs} ms`);
    t.equal(worker.stats.running, 1);
  },
);

t.test('assignment updates from older terms are ignored', async (t) => {
  const { clock, cluster, gates } = await started(t);
  cluster.term = 5;
  cluster.assign('n1', 'a', handler('hold'));
  await settle();
  t.equal(gates.length, 1);

  const registrations = cluster.count('registerNode');
  cluster.send('n1', { type: 'set', term: 4, revision: 9999, assignments: [], stop: [] });
  await settle();
  t.notOk(gates[0]?.context.signal.aborted);
  await clock.until(
    () => cluster.count('registerNode') === registrations + 1 && cluster.open > 0,
    'a deposed leader is left',
    2000,
  );

  cluster.send('n1', {
    type: 'change',
    term: 5,
    revision: 3,
    start: [{ ...assignment(99), run: handler('hold') }],
    stop: [],
  });
  await settle();
  t.equal(gates.length, 1, 'so are older revisions of the same term');
});

t.test("an assignment line older than a report's answer restarts nothing", async (t) => {
  const { clock, cluster, gates } = await started(t);
  const epoch = cluster.assign('n1', 'a', handler('hold'));
  await settle();
  const line = {
    type: 'change',
    term: cluster.term,
    revision: cluster.revision,
    start: [{ ...assignment(epoch, 'a'), run: handler('hold') }],
    stop: [],
  } as const;

  gates[0]?.finish(1);
  await clock.until(() => cluster.ends('a').length === 1, 'the end is reported and answered', 1000);
  t.ok(cluster.revision > line.revision, 'the answer is newer than the line');

  cluster.send('n1', line);
  await settle();
  t.equal(gates.length, 1, 'a line from before the answer, on a connection of its own');

  const next = cluster.assign('n1', 'b', handler('hold'));
  await settle();
  t.ok(next > epoch);
  t.equal(gates.length, 2, 'a new one is started');
});

t.test('a task that this worker cannot run fails at once', async (t) => {
  const { cluster } = await started(t);
  cluster.assign('n1', 'a', { type: 'exec', argv: ['true'], env: {}, cwd: null });
  cluster.assign('n1', 'b', handler('absent'));
  await settle();

  t.match(cluster.ends('a'), [{ state: 'failed', result: { error: /does not run exec tasks/ } }]);
  t.match(cluster.ends('b'), [{ state: 'failed', result: { error: /handlerNotFound/ } }]);
});

t.test('an executor that breaks its contract fails only its own attempt', async (t) => {
  const executor: Executor = {
    start: ({ taskId }) => {
      if (taskId === 'throws') throw new Error('cannot start');
      let stop = (): void => {};
      const stopped = new Promise<ExecutionOutcome>((resolve) => {
        stop = () => resolve(failed('stopped'));
      });
      return {
        stop,
        done: taskId === 'rejects' ? Promise.reject(new Error('cannot end')) : stopped,
      };
    },
  };
  const { cluster, worker, failure } = await started(t, { executors: { handler: executor } });

  for (const id of ['bystander', 'throws', 'rejects']) cluster.assign('n1', id, handler('h'));
  await settle();
  t.match(cluster.ends('throws'), [{ state: 'failed', result: { error: /cannot start/ } }]);
  t.match(cluster.ends('rejects'), [{ state: 'failed', result: { error: /cannot end/ } }]);
  t.equal(worker.stats.running, 1, 'the other attempt keeps running');
  t.equal(failure.error, null);
});

t.test('an outcome is reported even if the manager rejects the progress before it', async (t) => {
  const { clock, cluster } = await started(t, {
    handlers: { reports: (_, { progress }) => progress(1, 'poison') },
  });
  cluster.intercept = ({ name, input }) =>
    name === 'reportNode' && JSON.stringify(input.body).includes('poison')
      ? refusal('invalidRequest', 'the progress is no good')
      : null;

  cluster.assign('n1', 'a', handler('reports'));
  await clock.until(() => cluster.ends().length === 1, 'the outcome is reported', 20_000);

  t.match(cluster.ends('a'), [{ state: 'succeeded' }]);
});

t.test(
  'the start of a replay shares the report of its first write, if that comes soon',
  async (t) => {
    const { clock, cluster } = await started(t, {
      handlers: {
        writes: (_, { step }) => step('old', () => 1).then(() => step('new', () => 2)),
        hangs: (_, { signal }) =>
          new Promise((resolve) => signal.addEventListener('abort', resolve)),
      },
    });
    const reports: string[] = [];
    cluster.intercept = ({ name, input }) => {
      if (name === 'reportNode') reports.push(JSON.stringify(input.body));
      return null;
    };

    const getFirstReport = async (name: string): Promise<string | undefined> => {
      const entries = [{ kind: 'step', name: 'old', payload: '1' }] as const;
      const history = { entries: [...entries], length: 1, values: [], valueCount: 0 };
      cluster.assign('n1', name, handler(name), { history });

      const find = () => reports.find((report) => report.includes(`"${name}"`));
      await clock.until(() => find() !== undefined, `the start of ${name} is reported`, 300);
      return find();
    };

    t.match(await getFirstReport('hangs'), /"running"/);
    t.match(await getFirstReport('writes'), /"begin"/);
  },
);

t.test('an outcome says how long its attempt ran by the clock of the worker', async (t) => {
  const { clock, cluster, gates } = await started(t);
  cluster.assign('n1', 'a', handler('hold'));
  await settle();
  await clock.advance(250);
  gates[0]?.finish(null);
  await settle();

  t.match(cluster.ends('a'), [{ state: 'succeeded', ranMs: 250 }]);
});
