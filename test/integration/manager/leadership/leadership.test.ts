/**
 * What happens to reads and writes when leaders die, stop, stall or transfer leadership. Uses
 * virtual time.
 *
 * `sim.wait(promise, ms)` advances virtual time until the promise settles, and fails after `ms`.
 * `sim.codeOf` returns the error code of a call, or 'ok'.
 */

import { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';
import {
  running,
  succeeded,
  VirtualCluster,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';
import { containing } from '../../../support/pattern.ts';

t.test(
  'any of three managers accepts writes and reads, and no acknowledged write is lost when the leader dies',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const first = sim.leader;
    const [followerA, followerB] = sim.followers as [typeof first, typeof first];

    t.match(await sim.wait(sim.submit(followerA, { id: 'through-a-follower' })), {
      state: 'pending',
    });
    const readBack = await sim.wait(
      sim.call(followerB, 'getTask', { params: { id: 'through-a-follower' } }),
    );
    t.equal(readBack.state, 'pending', 'another follower sees the write, through ReadIndex');
    t.ok(followerB.replica.stats.readsServed > 0);
    t.match(await sim.wait(sim.call(followerA, 'getLeader', {})), {
      leader: { serverId: first.id, address: `http://m${first.id}` },
    });

    const input = { body: { run: { type: 'handler', name: 'x' } } };
    const forwarded = sim.call(followerA, 'submitTask', input, { forwarded: true });
    t.equal(await sim.codeOf(forwarded), 'noLeader', 'a call is forwarded only once');

    // Begin a long poll and a series of writes, both of which the failover will meet.
    const longPoll = sim.call(followerB, 'getTask', {
      params: { id: 'through-a-follower' },
      query: { wait: 60_000 },
    });
    const acknowledged: string[] = [];
    const errorCodes: string[] = [];
    const load = (async () => {
      for (let index = 0; index < 300; index += 1) {
        await sim.submit(first, { id: `t${index}` }).then(
          () => acknowledged.push(`t${index}`),
          (error: unknown) => {
            if (!(error instanceof QuorateError)) throw error;
            errorCodes.push(error.code);
          },
        );
      }
    })();
    await sim.until(() => acknowledged.length > 50, 'some are acknowledged');

    // Cut off from both followers, the leader cannot commit its writes in flight.
    sim.network.cutBoth(`m${first.id}`, `m${followerA.id}`);
    sim.network.cutBoth(`m${first.id}`, `m${followerB.id}`);
    await sim.until(() => sim.leading !== null && sim.leading !== first, 'another one leads');
    await sim.wait(load, 30_000);

    t.ok(
      errorCodes.includes('outcomeUnknown'),
      `the outcome of the write in flight is unknown: ${[...new Set(errorCodes)]}`,
    );
    t.ok(errorCodes.includes('noLeader'), 'later writes were rejected');
    t.equal(first.replica.leadership, null, 'the old leader has stepped down');

    t.equal(
      await sim.codeOf(sim.call(first, 'getTask', { params: { id: 't0' } })),
      'noLeader',
      'it rejects linearizable reads',
    );
    const staleRead = await sim.wait(
      sim.call(first, 'getTask', { params: { id: 't0' }, query: { consistency: 'stale' } }),
    );
    t.equal(staleRead.id, 't0', 'it answers stale reads');

    // The new leader has every acknowledged task. A missing task would make this throw.
    for (const id of acknowledged)
      await sim.wait(sim.call(sim.leader, 'getTask', { params: { id } }));

    // Finish the task for which the long poll is waiting.
    const { session } = await sim.wait(sim.register(sim.leader, 'n1', { slots: 1000 }));
    const getTask = () => sim.leader.replica.state.tasks.get('through-a-follower' as never);
    await sim.until(() => getTask()?.status.state === 'assigned', 'assigned by the new leader');
    await sim.wait(
      sim.report(sim.leader, 'n1', session, [
        succeeded('through-a-follower', getTask()?.status.epoch as number),
      ]),
    );
    t.equal(
      (await sim.wait(longPoll, 1000)).state,
      'succeeded',
      'the long poll on a follower survived the failover',
    );

    sim.network.heal();
    await sim.until(
      () => first.replica.state.revision === sim.leader.replica.state.revision,
      'the old leader catches up',
    );
    sim.checkAll();
    for (const manager of sim.managers) t.equal(manager.fatal, null);
  },
);

t.test(
  'a stopping leader first transfers leadership, in a fraction of an election timeout and with no unknown outcomes',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const first = sim.leader;
    const { term } = first.replica.status();

    const acknowledged: string[] = [];
    const codes: string[] = [];
    let stopped = false;
    /** Submits one task after the other, until any writer gets an error. */
    const writer = async (name: string): Promise<void> => {
      for (let index = 0; !stopped; index += 1) {
        const id = `${name}.${index}`;
        await sim.submit(first, { id }).then(
          () => acknowledged.push(id),
          (error: unknown) => {
            if (!(error instanceof QuorateError)) throw error;
            codes.push(error.code);
            stopped = true;
          },
        );
      }
    };

    const { session } = await sim.wait(sim.register(first, 'n1', { slots: 1 }));
    const reader = await sim.watch(first, 'n1', session);
    const writers = ['a', 'b', 'c', 'd'].map(writer);
    await sim.until(() => acknowledged.length > 100, 'writes continue');

    // Hand over in the middle of the writes.
    const { electionTicks, tickMs } = first.config.timing;
    const startedAt = sim.scheduler.nowMs;
    const handover = first.replica.handOver();
    const waiting = sim.submit(first, { id: 'asked-meanwhile' });
    waiting.catch(() => undefined);
    t.equal(await sim.wait(handover), true);
    const tookMs = sim.scheduler.nowMs - startedAt;
    t.ok(
      tookMs < (electionTicks * tickMs) / 10,
      `another one leads after ${tookMs} ms of virtual time; an election timeout is ${electionTicks * tickMs} ms at least`,
    );
    t.equal(first.replica.isLeader, false);
    t.not(first.replica.leaderId, 0, 'it knows its successor');
    t.equal(first.replica.status().term, term + 1, 'one election');
    t.match(first.replica.stats, { transfers: 1, transfersDone: 1 });

    const rejection = await sim.wait(waiting.catch((error: unknown) => error));
    t.match(
      rejection,
      {
        code: 'noLeader',
        message: containing(
          `the leader is m${first.replica.leaderId} at http://m${first.replica.leaderId}`,
        ),
      },
      'writes during the transfer are rejected once there is a new leader',
    );

    stopped = true;
    await sim.wait(Promise.all(writers));
    t.same(
      codes.filter((code) => code !== 'noLeader'),
      [],
      'no outcome is unknown',
    );

    // Workers and clients find the successor.
    await sim.until(
      () => sim.leading !== null && sim.leading !== first,
      'the successor has its leadership',
    );
    await sim.wait(reader.drain());
    t.match(
      reader.ofType('end')[0],
      { reason: 'leadershipMoved', leader: `http://m${sim.leader.id}` },
      'a stream ends with the address of the new leader',
    );

    const retried = await sim.wait(sim.submit(first, { id: 'asked-meanwhile' }));
    t.match(retried, { state: 'pending' }, 'a retry is accepted, even through the old leader');
    for (const id of acknowledged)
      t.equal((await sim.wait(sim.call(sim.leader, 'getTask', { params: { id } }))).id, id);

    await sim.wait(first.replica.stop());
    t.equal(sim.leader.replica.status().term, term + 1, 'stopping it causes no further election');
    t.equal(sim.leader.replica.stats.transfers, 0);

    // One of the last two managers stops, which leaves the other alone.
    first.up = false;
    await sim.elapse(100);
    const second = sim.leader;
    await sim.wait(second.replica.stop());
    t.match(
      second.replica.stats,
      { transfers: 1, transfersDone: 1 },
      'stop() transfers leadership by itself',
    );
    for (const manager of sim.managers) t.equal(manager.fatal, null);
  },
);

t.test(
  'a leader without a successor still stops promptly, and so does a whole cluster',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const first = sim.leader;
    const [followerA, followerB] = sim.followers as [typeof first, typeof first];
    sim.network.cutBoth(`m${first.id}`, `m${followerA.id}`);
    sim.network.cutBoth(`m${first.id}`, `m${followerB.id}`);

    // The empty `catch` prevents an unhandled rejection. The error is checked below.
    const waiting = sim.submit(first, { id: 'lost' });
    waiting.catch(() => undefined);

    const { electionTicks, tickMs } = first.config.timing;
    const startedAt = sim.scheduler.nowMs;
    t.equal(await sim.codeOf(first.replica.stop()), 'ok');
    t.ok(sim.scheduler.nowMs - startedAt < 2 * electionTicks * tickMs + 1500);
    t.equal(await sim.codeOf(waiting), 'shuttingDown', 'the waiting write was rejected');
    t.equal(first.replica.stats.transfers, 1);

    sim.network.heal();
    first.up = false;
    await sim.until(() => sim.leading !== null && sim.leading !== first, 'the others elect');
    const nextLeader = sim.leader;
    const other = nextLeader === followerA ? followerB : followerA;

    // All managers stop at once. A stopping manager cannot be the successor.
    const stops = [other.replica.stop(), nextLeader.replica.stop()];
    await sim.wait(Promise.all(stops));
    t.equal(other.replica.stats.leaderships, 0);
    for (const manager of sim.managers) t.equal(manager.fatal, null);
  },
);

t.test(
  'a leader that stops while its disk is stalled answers waiting callers without waiting for the disk',
  async (t) => {
    let writeMs = 1;
    const sim = await VirtualCluster.open({ managers: 1, writeMs: () => writeMs });
    const { leader } = sim;
    await sim.wait(sim.submit(leader, { id: 'taken' }));

    writeMs = 20_000;
    const flushed = leader.replica.flush();
    flushed.catch(() => undefined);
    const logged = sim.submit(leader, { id: 'logged' });
    logged.catch(() => undefined);
    await sim.elapse(50);

    const startedAt = sim.scheduler.nowMs;
    const stop = leader.replica.stop();
    t.equal(await sim.codeOf(logged), 'outcomeUnknown', 'it may yet commit');
    t.equal(await sim.codeOf(flushed), 'shuttingDown', 'callers waiting for records get an error');
    t.ok(sim.scheduler.nowMs - startedAt <= 1100);
    t.equal(await sim.codeOf(stop), 'ok');
    t.equal(leader.fatal, null);
  },
);

t.test(
  'a stopping manager does not take over leadership, even while a slow disk keeps it running',
  async (t) => {
    let writeMs = 1;
    const sim = await VirtualCluster.open({ managers: 3, writeMs: () => writeMs });
    const first = sim.leader;
    const [followerA, followerB] = sim.followers as [VirtualManager, VirtualManager];

    // `followerA` has the longer log, so it is chosen as the successor.
    sim.network.cutBoth(`m${first.id}`, `m${followerB.id}`);
    await sim.wait(sim.submit(first, { id: 'a' }));
    await sim.until(
      () => followerA.replica.state.tasks.size === 1,
      'the follower has applied the task, and has state to persist',
    );
    const { term } = first.replica.status();

    writeMs = 300;
    const stop = followerA.replica.stop();
    t.equal(followerA.replica.isStopping, false, 'it starts stopping on the next iteration');
    await sim.elapse(1);
    t.equal(followerA.replica.isStopping, true);

    let hasStopped = false;
    void stop.then(() => {
      hasStopped = true;
    });
    const handover = first.replica.handOver();
    await sim.elapse(10);
    t.notOk(hasStopped, 'it is still persisting its state');
    t.equal(followerA.replica.status().term, term, 'it was told to campaign, and did not');

    writeMs = 1;
    sim.network.heal();
    t.equal(await sim.wait(handover), false);
    t.match(first.replica.stats, { transfers: 1, transfersDone: 0 });

    await sim.wait(stop);
    followerA.up = false;
    t.equal(sim.leader, first);
    t.match(await sim.wait(sim.submit(first, { id: 'b' })), { state: 'pending' });
    t.equal(first.replica.status().term, term);
  },
);

t.test('a write without a quorum is answered at its timeout', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3, timing: { writeTimeoutMs: 300 } });
  const { leader } = sim;
  for (const manager of sim.followers) sim.network.cutBoth(`m${leader.id}`, `m${manager.id}`);

  const startedAt = sim.scheduler.nowMs;
  t.equal(await sim.codeOf(sim.submit(leader, { id: 'lost' })), 'outcomeUnknown');
  const tookMs = sim.scheduler.nowMs - startedAt;
  t.ok(tookMs >= 300 && tookMs < 450, `after ${tookMs} ms`);
  t.equal(await sim.codeOf(leader.replica.read()), 'noLeader', 'a read fails too');
});

t.test(
  'a leader that was replaced while paused checks its leadership before it answers',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const old = sim.leader;
    const { session } = await sim.wait(sim.register(old, 'n1'));
    await sim.wait(sim.submit(old, { id: 'a' }));

    old.process.pause();
    await sim.until(
      () => sim.leading !== null && sim.leading !== old && sim.leader.replica.leadership !== null,
      'another one leads',
      5000,
    );
    await sim.wait(sim.submit(sim.leader, { id: 'meanwhile' }));

    old.process.resume();
    t.equal(old.replica.isLeader, true, 'it still believes that it leads');

    const heartbeat = sim.report(old, 'n1', session);
    const reads = [
      sim.call(old, 'getTask', { params: { id: 'meanwhile' } }),
      sim.call(old, 'explainTask', { params: { id: 'meanwhile' } }),
      sim
        // This cursor points just after the first task.
        .call(old, 'listTasks', { query: { limit: 1, cursor: '2.test:a:1:1' } })
        .then(({ tasks }) => t.equal(tasks[0]?.id, 'meanwhile')),
    ];
    t.equal(await sim.codeOf(heartbeat), 'noLeader', 'it renews no lease');
    for (const read of reads)
      t.equal(await sim.codeOf(read), 'ok', 'the read sees the write made meanwhile');
  },
);

t.test(
  'a single writer costs only appends and responses: the commit index is sent with the next append or tick',
  async (t) => {
    const countMessages = async (raft: { commitWithTick?: boolean }): Promise<number> => {
      const sim = await VirtualCluster.open({
        managers: 3,
        raft,
      });
      await sim.wait(sim.submit(sim.leader, { id: 'first' }));
      await sim.elapse(1000);
      const before = sim.network.stats.messages;
      for (let index = 0; index < 100; index += 1)
        await sim.wait(sim.submit(sim.leader, { id: `t${index}` }));
      return sim.network.stats.messages - before;
    };

    const [usual, atOnce] = [
      await countMessages({}),
      await countMessages({ commitWithTick: false }),
    ];
    t.ok(
      usual < atOnce * 0.75,
      `${usual} messages for 100 submits, ${atOnce} if every commit is announced at once`,
    );
  },
);

/**
 * Three idle managers with slow disks, and a trace of their further network and disk operations.
 */
async function openTraced() {
  const steps: { id: number; step: string }[] = [];
  const sim = await VirtualCluster.open({
    managers: 3,
    writeMs: () => 20,
    trace: (id, step) => steps.push({ id, step }),
  });
  await sim.wait(sim.submit(sim.leader, { id: 'first' }));
  await sim.elapse(5000);
  return {
    sim,
    steps,
    stepsOf: (manager: VirtualManager): string[] =>
      steps.filter(({ id }) => id === manager.id).map(({ step }) => step),
  };
}

t.test(
  "appends are flushed before the leader's own write starts, or at the end of the iteration if a write is in flight",
  async (t) => {
    const { sim, steps, stepsOf } = await openTraced();
    const { leader } = sim;
    const ownSteps = (): string[] => stepsOf(leader);

    steps.length = 0;
    const idle = sim.submit(leader, { id: 'idle' });
    await sim.until(() => ownSteps().includes('write'), 'the first write');

    // One append for each follower, a flush of the network, and then the write to the disk.
    t.same(ownSteps(), ['append', 'append', 'flush', 'write']);

    steps.length = 0;
    const busy = sim.submit(leader, { id: 'busy' });
    await sim.until(() => ownSteps().includes('append'), 'the second append');
    t.same(ownSteps(), ['append', 'append']);
    await sim.wait(Promise.all([idle, busy]));
  },
);

t.test('a follower acknowledges a completed write before it starts the next one', async (t) => {
  const { sim, steps, stepsOf } = await openTraced();
  const { leader } = sim;
  const [follower] = sim.followers as [VirtualManager];
  const ownSteps = (): string[] => stepsOf(follower);

  steps.length = 0;
  const one = sim.submit(leader, { id: 'one' });
  await sim.until(() => ownSteps().includes('write'), 'the first write');
  const two = sim.submit(leader, { id: 'two' });
  await sim.until(
    () => ownSteps().filter((step) => step === 'write').length === 2,
    'the second write',
  );

  t.same(ownSteps().slice(ownSteps().indexOf('acknowledge')), ['acknowledge', 'flush', 'write']);
  await sim.wait(Promise.all([one, two]));
});

t.test(
  'proposals that are not yet in the log are rejected as soon as leadership is lost',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3, raft: { maxUncommittedCount: 2 } });
    // Wait for the entry with the managers' flags, which would take one of the two places.
    const stored = () => Object.keys(sim.leader.replica.state.settings.managerFlags ?? {});
    await sim.until(() => stored().length === 3, 'the flags are stored');
    const { leader } = sim;
    await sim.wait(leader.replica.read());

    for (const manager of sim.followers) sim.network.cutBoth(`m${leader.id}`, `m${manager.id}`);
    const codes: string[] = [];
    for (let index = 0; index < 6; index += 1) {
      void sim
        .submit(leader, { id: `t${index}` })
        .catch((error: QuorateError) => codes.push(error.code));
      await sim.elapse(5);
    }

    // Two submits have reached the log and may still commit. The other four have had no effect.
    await sim.until(() => codes.length === 6, 'all are answered', 3000);
    t.same(codes.filter((code) => code === 'noLeader').length, 4);
    t.same(codes.filter((code) => code === 'outcomeUnknown').length, 2);
  },
);

t.test(
  "a new leader enforces the old leader's timeouts, and a watch renews the node's lease",
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
    await sim.wait(
      sim.submit(sim.leader, { id: 'a', timeout: 1000, stopTimeout: 0, maxAttempts: 1 }),
    );
    const getTask = () => sim.leader.replica.state.tasks.get('a' as never);
    await sim.until(() => getTask()?.status.state === 'assigned', 'assigned');
    await sim.wait(
      sim.report(sim.leader, 'n1', session, [running('a', getTask()?.status.epoch as number)]),
    );

    const old = sim.leader;
    sim.crash(old);
    await sim.until(() => sim.leading !== null && sim.leading !== old, 'a new leader');

    // For two leases of 6 s, the worker does nothing but open watches.
    for (let index = 0; index < 3; index += 1) {
      await sim.elapse(4000);
      await sim.watch(sim.leader, 'n1', session);
      t.equal(sim.leader.replica.state.nodes.get('n1' as never)?.state, 'ready');
    }

    const view = await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'a' } }));
    t.match(view, { state: 'running', attempts: [{ outcome: null }] });
    t.ok(
      Number(getTask()?.status.stuckAt) > 0,
      'it is stuck: it holds its slot until its code has stopped',
    );
  },
);

t.test('a new cluster takes the options of its build from the first request on', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  t.equal(leader.replica.state.version.number, 0, 'the version is not set yet');

  const body = { id: 'first', run: { type: 'handler', name: 'work' }, preemptible: true };
  t.match(await sim.wait(sim.call(leader, 'submitTask', { body })), { id: 'first' });
});
