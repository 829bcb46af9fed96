/**
 * How managers serve the log of a task: from the state, or by asking the worker. Uses virtual time.
 *
 * A log is the output of all attempts of a task. An *epoch* is the number that identifies an
 * attempt, and rises with each assignment. A position `{ epoch, from }` lies `from` bytes into the
 * first attempt with that epoch or a later one, so epoch 0 means the first attempt. A negative
 * `from` counts back from the end. Each page has the position of the `next` page, which is null at
 * the end of the log.
 */

import type {
  LogOffset,
  LogPage,
  LogRequest,
  LogResponse,
} from '../../../../../../src/protocol/schemas/logs.ts';
import type { Socket } from '../../../../../../src/protocol/worker-messages.ts';
import t from '../../../../../support/exact-tap.ts';
import {
  running,
  VirtualCluster,
  type VirtualManager,
} from '../../../../../support/manager/virtual-cluster.ts';

const LATENCY_MS = 0.5;

/** A fake worker that has the output of its attempts, by epoch. */
class FakeWorker {
  readonly written = new Map<number, string>();
  /** The epochs of the attempts that have ended. */
  readonly ended = new Set<number>();

  /** Connects in memory. `manager.questions` sends a manager's requests to workers. */
  connect(manager: VirtualManager, node = 'n1'): void {
    const socket: Socket = {
      send: (text) => {
        const { requestId, log } = JSON.parse(text) as { requestId: number; log: LogRequest };
        const response = this.#answer(log);
        // Without new output, it responds at the timeout.
        const hasNothingNew =
          response !== null && response.to === response.from && !response.finished;
        const waitMs = hasNothingNew ? log.waitMs : 0;
        manager.process.at(waitMs + LATENCY_MS, 'log response', () =>
          manager.questions.onResponse(socket, requestId, this.#answer(log)),
        );
      },
      close() {},
    };
    manager.questions.opened(node, socket);
  }

  #answer({ epoch, from }: LogRequest): LogResponse {
    const text = this.written.get(epoch);
    if (text === undefined) return null;
    return {
      from,
      to: text.length,
      output: text.slice(from),
      outputSegments: [],
      outputBase64: null,
      finished: this.ended.has(epoch),
    };
  }
}

const readLog = (
  sim: VirtualCluster,
  manager: VirtualManager,
  id: string,
  query: Partial<LogOffset> & { since?: number; wait?: number; consistency?: 'stale' } = {},
): Promise<LogPage> => sim.wait(sim.call(manager, 'getLog', { params: { id }, query }));

const program = { run: { type: 'exec' as const, argv: ['make'] } };

/** The item of a worker's report which says that an attempt has ended. */
const endOfAttempt = (taskId: string, epoch: number, state: string, result: object): unknown => ({
  taskId,
  epoch,
  state,
  result,
});

/** Registers the node n1, and submits a task that runs a program. */
async function submitProgram(sim: VirtualCluster, id: string, more: object = {}) {
  const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
  await sim.wait(sim.submit(sim.leader, { id, ...program, ...more }));
  return { session, startNextAttempt: () => startAttempt(sim, id, session) };
}

/** Waits until the task is assigned, reports it as running, and returns its epoch. */
async function startAttempt(sim: VirtualCluster, id: string, session: number): Promise<number> {
  const task = async () => sim.wait(sim.call(sim.leader, 'getTask', { params: { id } }));
  let { state, epoch } = await task();
  while (state !== 'assigned') {
    await sim.elapse(10);
    ({ state, epoch } = await task());
  }
  await sim.wait(sim.report(sim.leader, 'n1', session, [running(id, epoch)]));
  return epoch;
}

t.test(
  'any manager serves the log of a running task, even if only one reaches the worker or there is no leader',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const worker = new FakeWorker();
    const [connected, unconnected] = sim.followers as [VirtualManager, VirtualManager];
    worker.connect(connected);

    // Before the first attempt, the log is empty.
    await sim.wait(sim.submit(sim.leader, { id: 'a', ...program }));
    t.match(await readLog(sim, unconnected, 'a', { from: -10 }), {
      output: '',
      next: { epoch: 0, from: 0 },
    });
    const empty = { attempt: 0, epoch: 0, nodeId: null, output: '', next: { epoch: 0, from: 0 } };
    t.match(await readLog(sim, unconnected, 'a'), { state: 'pending', ...empty });

    // A long poll returns when the first attempt, which gets epoch 1, has output.
    const waiting = sim.call(unconnected, 'getLog', {
      params: { id: 'a' },
      query: { epoch: 0, wait: 20_000 },
    });
    const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
    worker.written.set(1, 'one');
    const epoch = await startAttempt(sim, 'a', session);
    const first = {
      state: 'running',
      attempt: 1,
      epoch,
      nodeId: 'n1',
      from: 0,
      output: 'one',
      missing: null,
      next: { epoch, from: 3 },
    };
    t.match(await sim.wait(waiting, 5000), first, 'it waits for the attempt');
    for (const manager of sim.managers) t.match(await readLog(sim, manager, 'a'), first);

    t.match(
      await readLog(sim, connected, 'a', { epoch, from: 3, wait: 500 }),
      { output: '', next: { epoch, from: 3 } },
      'nothing new',
    );

    // A stale read needs no leader.
    sim.crash(sim.leader);
    worker.written.set(1, 'one, two');
    t.match(await readLog(sim, unconnected, 'a', { epoch, from: 3, consistency: 'stale' }), {
      from: 3,
      output: ', two',
      next: { epoch, from: 8 },
    });
  },
);

t.test('a log continues from one attempt to the next', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const worker = new FakeWorker();
  worker.connect(leader);
  const { session, startNextAttempt } = await submitProgram(sim, 'a', {
    maxAttempts: 3,
    backoff: { delay: 0 },
  });

  const first = await startNextAttempt();
  worker.written.set(first, 'first');
  worker.ended.add(first);
  // The worker knows that the attempt has ended before the cluster does.
  const page = await readLog(sim, leader, 'a', { epoch: 0 });
  t.match(page, { attempt: 1, output: 'first', next: { epoch: first + 1, from: 0 } });

  // A long poll at that position returns with the output of the second attempt.
  const waiting = sim.call(leader, 'getLog', {
    params: { id: 'a' },
    query: { ...page.next, wait: 20_000 },
  });
  await sim.wait(
    sim.report(leader, 'n1', session, [
      endOfAttempt('a', first, 'failed', { exitCode: 1, output: 'first' }),
    ]),
  );
  const second = await startNextAttempt();
  worker.written.set(second, 'second');
  t.match(await sim.wait(waiting, 5000), {
    attempt: 2,
    epoch: second,
    from: 0,
    output: 'second',
  });
});

/**
 * A task that has succeeded in its third attempt. The state has only the bytes 100 to 106 of that
 * attempt's output, and the worker has no output. `second` and `third` are epochs.
 */
async function openWithFinishedTask() {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const worker = new FakeWorker();
  worker.connect(leader);
  const { session, startNextAttempt } = await submitProgram(sim, 'a', {
    maxAttempts: 3,
    backoff: { delay: 0 },
  });
  const fail = (epoch: number, result: object) =>
    sim.wait(sim.report(leader, 'n1', session, [endOfAttempt('a', epoch, 'failed', result)]));

  await fail(await startNextAttempt(), { exitCode: 1, output: 'first' });
  const second = await startNextAttempt();
  await fail(second, { exitCode: 1 });

  const third = await startNextAttempt();
  const result = {
    exitCode: 0,
    output: 'out err',
    // Four bytes of stdout, and then three bytes of stderr.
    outputSegments: [4, 3],
    outputOffset: 100,
    outputTruncated: true,
  };
  await sim.wait(
    sim.report(leader, 'n1', session, [endOfAttempt('a', third, 'succeeded', result)]),
  );
  return { sim, leader, worker, second, third };
}

t.test('a log ends with the stored output, which can be read from any position', async (t) => {
  const { sim, leader, third } = await openWithFinishedTask();

  t.match(await readLog(sim, leader, 'a'), {
    state: 'succeeded',
    epoch: third,
    from: 100,
    output: 'out err',
    outputSegments: [4, 3],
    next: null,
  });

  t.match(await readLog(sim, leader, 'a', { epoch: third, from: 102 }), {
    from: 102,
    output: 't err',
    outputSegments: [2, 3],
    next: null,
  });
  t.match(await readLog(sim, leader, 'a', { from: -3 }), {
    from: 104,
    output: 'err',
    outputSegments: [0, 3],
    next: null,
  });
  t.match(await readLog(sim, leader, 'a', { from: -1000 }), {
    from: 100,
    output: 'out err',
    next: null,
  });
  t.match(await readLog(sim, leader, 'a', { epoch: third, from: 107 }), {
    from: 107,
    output: '',
    next: null,
  });
});

t.test(
  'a log skips an attempt whose output is gone, and ends after the last attempt',
  async (t) => {
    const { sim, leader, second, third } = await openWithFinishedTask();

    t.match(await readLog(sim, leader, 'a', { epoch: second }), {
      attempt: 2,
      output: '',
      missing: 'node n1 has no output of attempt 2 any more',
      next: { epoch: third, from: 0 },
    });
    t.match(await readLog(sim, leader, 'a', { epoch: third + 1 }), {
      state: 'succeeded',
      output: '',
      next: null,
    });
  },
);

t.test('the worker supplies output from before the stored part', async (t) => {
  const { sim, leader, worker, third } = await openWithFinishedTask();

  worker.written.set(third, 'x'.repeat(50));
  t.match(
    await readLog(sim, leader, 'a', { epoch: third, from: 20 }),
    { from: 20, output: 'x'.repeat(30), next: { epoch: third, from: 50 } },
    'the node has more',
  );
  t.match(
    await readLog(sim, leader, 'a', { epoch: third, from: 50 }),
    { from: 100, output: 'out err', next: null },
    'the output in between is lost',
  );
});

t.test(
  'a manager that does not know the latest attempt yet does not report the log as complete',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { session, startNextAttempt } = await submitProgram(sim, 'a', { maxAttempts: 1 });
    const first = await startNextAttempt();
    await sim.wait(
      sim.report(sim.leader, 'n1', session, [
        endOfAttempt('a', first, 'failed', { exitCode: 1, output: 'no' }),
      ]),
    );
    const [behind] = sim.followers as [VirtualManager];
    await sim.elapse(500);
    t.match(await readLog(sim, behind, 'a', { consistency: 'stale' }), {
      state: 'failed',
      next: null,
    });

    // The follower is cut off, and so misses the retry of the task.
    for (const { id } of sim.managers)
      if (id !== behind.id) sim.network.cutBoth(`m${behind.id}`, `m${id}`);
    await sim.wait(sim.call(sim.leader, 'retryTask', { params: { id: 'a' } }));
    const second = await startNextAttempt();

    const place = { epoch: second, from: 3, consistency: 'stale' as const };
    t.equal(
      await sim.codeOf(sim.call(behind, 'getLog', { params: { id: 'a' }, query: place })),
      'noLeader',
    );
  },
);

t.test(
  'log reads handle an unreachable worker, and one that sends an invalid answer',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session, startNextAttempt } = await submitProgram(sim, 'a', { maxAttempts: 1 });
    const epoch = await startNextAttempt();

    const missing = 'node n1 does not respond: the output of attempt 1 is not available now';
    t.match(
      await readLog(sim, leader, 'a', { wait: 20_000 }),
      { output: '', missing, next: { epoch, from: 0 } },
      'reported without waiting',
    );

    // An invalid response counts as no response.
    const socket: Socket = {
      send: (text) =>
        leader.questions.onResponse(socket, (JSON.parse(text) as { requestId: number }).requestId, {
          from: 'far',
        }),
      close() {},
    };
    leader.questions.opened('n1', socket);
    t.match(await readLog(sim, leader, 'a'), { missing });
    leader.questions.closed('n1', socket);

    // Once the task has ended, its output comes from the state.
    await sim.wait(
      sim.report(leader, 'n1', session, [
        endOfAttempt('a', epoch, 'failed', { exitCode: 1, output: 'its last words' }),
      ]),
    );
    t.match(await readLog(sim, leader, 'a'), {
      state: 'failed',
      output: 'its last words',
      missing: null,
      next: null,
    });

    t.equal(
      await sim.codeOf(sim.call(leader, 'getLog', { params: { id: 'nobody' } })),
      'taskNotFound',
    );
  },
);

t.test('stored output keeps the times of its lines, and `since` selects by them', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { session, startNextAttempt } = await submitProgram(sim, 'a');
  const result = { exitCode: 0, output: 'one\ntwo\n', outputOffset: 100 };
  // The first line was written at 5000 ms. The second begins 4 bytes and 20 ms later.
  const outputTimes = [0, 5000, 4, 20];
  const item = endOfAttempt('a', await startNextAttempt(), 'succeeded', { ...result, outputTimes });
  await sim.wait(sim.report(leader, 'n1', session, [item]));

  const { result: stored } = await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } }));
  t.same(stored?.outputTimes, outputTimes);

  // `sinceOffset` says that the bytes before it were left out because they are too old.
  const page = await readLog(sim, leader, 'a', { since: 5001 });
  t.match(page, { from: 104, sinceOffset: 104, output: 'two\n', outputTimes: [0, 5020] });
  t.equal(page.missing, null, 'the node is not needed');

  const all = await readLog(sim, leader, 'a', { since: 5000 });
  t.same([all.from, all.sinceOffset], [100, undefined], 'lost lines may have been new enough');

  const farFuture = 2 ** 44;
  t.match(await readLog(sim, leader, 'a', { since: farFuture }), { output: '', next: null });
});
