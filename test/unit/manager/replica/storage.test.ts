/**
 * Bounded queues, failed writes, compaction, snapshots and restarts. Uses virtual time.
 *
 * Time passes only inside `sim.wait`, `sim.until` and `sim.elapse`. `sim.codeOf` waits for the
 * error code of a call, and `sim.checkAll` checks the invariants of every running manager's state.
 */

import type { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

t.test('a full queue rejects submits at once, but reports still pass', async (t) => {
  const sim = await VirtualCluster.open({ limits: { maxPendingCommands: 100 } });
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 200 }));

  const codes: string[] = [];
  const submits = Array.from({ length: 150 }, (_, index) =>
    sim.submit(leader, { id: `t${index}` }).then(
      () => codes.push('ok'),
      (error: QuorateError) => codes.push(`${error.code} ${error.retryAfterMs}`),
    ),
  );
  // The task does not exist. Any verdict shows that the report has passed the full queue.
  const report = sim.report(leader, 'n1', session, [succeeded('zzz', 1)]);
  t.same((await sim.wait(report)).verdicts, ['unknown'], 'reports have their own limit');

  await sim.wait(Promise.all(submits));
  t.equal(codes.filter((code) => code === 'ok').length, 100);
  t.same([...new Set(codes)].sort(), ['ok', 'overloaded 250']);

  await sim.until(
    () => leader.replica.stats.pendingCommands === 0,
    'the assignments are committed too',
  );
  t.equal(leader.replica.stats.pendingBytes, 0);
  t.match(
    await sim.wait(sim.submit(leader, { id: 'later' })),
    { error: null },
    'then there is room again',
  );
});

t.test(
  'a failed write stops the manager permanently with the reason, and it sends nothing afterwards',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;

    leader.disk.failNextWrite();
    const code = await sim.codeOf(sim.submit(leader, { id: 'x' }));
    t.ok(['outcomeUnknown', 'shuttingDown'].includes(code));
    t.match(leader.fatal, { code: 'storageWriteFailed' });
    t.equal(leader.replica.isLeader, false);

    const { messages } = sim.network.stats;
    t.equal(await sim.codeOf(sim.submit(leader)), 'shuttingDown');
    const sent = leader.replica.stats.messagesSent;
    await sim.elapse(500);
    t.equal(leader.replica.stats.messagesSent, sent, 'it has sent no message since');
    t.ok(sim.network.stats.messages > messages, 'the others still send messages');

    await sim.wait(leader.replica.stop());
    leader.up = false;
    await sim.until(() => sim.leading !== null, 'the others elect');
    t.match(await sim.wait(sim.submit(sim.leader, { id: 'y' })), { state: 'pending' });
  },
);

t.test(
  'an empty follower gets a snapshot when the log is compacted, and can then follow, serve and lead',
  async (t) => {
    const sim = await VirtualCluster.open({
      managers: 3,
      limits: { logRetentionBytes: 20_000 },
      raft: { maxTailBytes: 10_000, maxAppendBytes: 10_000 },
    });
    const [late] = sim.followers as [typeof sim.leader];

    // The follower misses 1,000 tasks, some of which finish.
    sim.crash(late);
    const { session } = await sim.wait(sim.register(sim.leader, 'n1', { slots: 5 }));
    for (let round = 0; round < 20; round += 1) {
      const body = Array.from({ length: 50 }, (_, index) => ({
        id: `r${round}-${index}`,
        run: { type: 'handler', name: 'x', input: 'x'.repeat(100) },
      }));
      await sim.wait(sim.call(sim.leader, 'submitTasks', { body }));
      const running = [
        ...(sim.leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? []),
      ];
      await sim.wait(
        sim.report(
          sim.leader,
          'n1',
          session,
          running.map((task) => succeeded(task.id, task.status.epoch)),
        ),
      );
      await sim.elapse(150);
    }
    t.ok(
      sim.leader.replica.status().firstIndex > 10,
      `the log begins at ${sim.leader.replica.status().firstIndex}`,
    );

    await sim.wait(sim.boot(late));
    await sim.until(
      () => late.replica.state.revision === sim.leader.replica.state.revision,
      'it has caught up',
      20_000,
    );
    t.equal(late.replica.stats.snapshots.installed, 1);
    t.equal(late.replica.state.tasks.size, sim.leader.replica.state.tasks.size);
    t.same(late.replica.state.counts, sim.leader.replica.state.counts);

    // `state.tasks` has only the unfinished tasks.
    const finishedId = [...Array(20).keys()]
      .flatMap((round) => [...Array(50).keys()].map((at) => `r${round}-${at}`))
      .find((id) => !sim.leader.replica.state.tasks.has(id as never)) as string;
    t.equal(
      (await sim.wait(sim.call(late, 'getTask', { params: { id: finishedId } }))).state,
      'succeeded',
      'the snapshot included finished tasks',
    );
    sim.checkAll();

    // The two others crash and only one returns, so every quorum now includes the late follower.
    for (const manager of sim.managers) if (manager !== late) sim.crash(manager);
    const other = sim.managers.find((manager) => manager !== late) as typeof late;
    await sim.wait(sim.boot(other));
    await sim.until(() => sim.leading !== null, 'a leader', 20_000);
    t.match(await sim.wait(sim.submit(late, { id: 'after' })), { id: 'after', error: null });
    const counts = sim.leader.replica.state.counts;
    t.equal(counts.pending + counts.assigned + counts.running + counts.succeeded, 1001);
    sim.checkAll();
  },
);

/** Long enough for the leader to notice that a snapshot is needed, and to send it. */
const WAIT_MS = 2000;

t.test(
  'while a snapshot is being loaded, reads of finished tasks never mix the old and the new state',
  async (t) => {
    const sim = await VirtualCluster.open({
      managers: 3,
      limits: { logRetentionBytes: 20_000 },
      raft: { maxTailBytes: 10_000, maxAppendBytes: 10_000 },
    });
    const [late] = sim.followers as [typeof sim.leader];
    const cancel = (id: string) =>
      sim.wait(sim.call(sim.leader, 'cancelTask', { params: { id }, body: {} }));

    // The first 64 tasks fill a pack, which the follower must read from its disk.
    const ids = Array.from({ length: 65 }, (_, index) => `t${index}`);
    await sim.wait(
      sim.call(sim.leader, 'submitTasks', {
        body: [...ids, 'awaited'].map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    for (const id of ids) await cancel(id);
    await sim.until(
      () => late.replica.state.revision === sim.leader.replica.state.revision,
      'it follows',
    );
    await sim.wait(late.replica.flush());

    // While the follower is down, that pack is purged, the last task ends, and the log is compacted.
    sim.crash(late);
    await sim.wait(sim.call(sim.leader, 'purgeTasks', { body: { olderThan: 0 } }));
    await cancel('awaited');
    for (let round = 0; round < 20; round += 1) {
      const body = Array.from({ length: 20 }, (_, index) => ({
        id: `r${round}-${index}`,
        run: { type: 'exec', argv: ['x'.repeat(200)] },
        priority: -1,
      }));
      await sim.wait(sim.call(sim.leader, 'submitTasks', { body }));
      await sim.elapse(150);
    }

    await sim.wait(sim.boot(late));
    // In the follower's old state, the task is unfinished, so this call waits.
    const longPoll = sim.call(late, 'getTask', {
      params: { id: 'awaited' },
      query: { consistency: 'stale', wait: WAIT_MS },
    });
    const startedAt = late.process.clock.nowMs();
    longPoll.catch(() => undefined);

    const { storagePort } = late.replica;
    const scan = storagePort.scanState.bind(storagePort);
    let finishLoading: (() => void) | null = null;
    // Make loading the new state slow.
    const slow = async function* (records: ReturnType<typeof scan>) {
      await new Promise<void>((resolve) => {
        finishLoading = resolve;
      });
      yield* records;
    };
    storagePort.scanState = (range) => slow(scan(range));
    await sim.until(
      () => finishLoading !== null,
      'the follower begins to load the snapshot',
      20_000,
    );
    storagePort.scanState = scan;

    // The wait times out just before the new state is loaded.
    await sim.elapse(startedAt + WAIT_MS + 1 - late.process.clock.nowMs());
    const responses = ids.map((id) =>
      sim.call(late, 'getTask', { params: { id }, query: { consistency: 'stale' } }),
    );
    for (const response of responses) response.catch(() => undefined);
    await sim.elapse(50);

    (finishLoading as unknown as () => void)();
    for (const response of responses) t.equal(await sim.codeOf(response), 'taskNotFound');
    t.equal(
      (await sim.wait(longPoll)).state,
      'cancelled',
      'a wait that ended meanwhile is answered from the new state',
    );
    t.equal(late.replica.stats.snapshots.installed, 1);
  },
);

t.test(
  'the log is compacted once the state is persisted, and a restart under load loses nothing',
  async (t) => {
    const sim = await VirtualCluster.open({
      limits: { logRetentionBytes: 30_000 },
      timing: { flushIntervalMs: 100 },
    });
    const { leader } = sim;

    for (let round = 0; round < 30; round += 1) {
      await sim.wait(
        sim.call(leader, 'submitTasks', {
          body: Array.from({ length: 20 }, (_, index) => ({
            id: `r${round}-${index}`,
            run: { type: 'handler', name: 'x', input: 'y'.repeat(200) },
          })),
        }),
      );
      await sim.elapse(60);

      if (round % 10 === 9) {
        sim.crash(leader);
        await sim.wait(sim.boot(leader));
        await sim.until(() => sim.leading !== null, 'back');
        t.equal(leader.replica.state.tasks.size, (round + 1) * 20);
        sim.checkAll();
      }
    }

    t.ok(
      leader.replica.status().firstIndex > 5,
      `the log begins at ${leader.replica.status().firstIndex}`,
    );
    t.equal(leader.fatal, null);
  },
);

t.test('a manager that restarts often keeps as much of its log as one that does not', async (t) => {
  const sim = await VirtualCluster.open({
    limits: { logRetentionBytes: 30_000 },
    timing: { flushIntervalMs: 100 },
  });
  const { leader } = sim;

  const indexes: number[] = [];
  for (let round = 1; round <= 60; round += 1) {
    const run = { type: 'handler', name: 'x', input: 'y'.repeat(900) } as const;
    await sim.wait(sim.call(leader, 'submitTasks', { body: [{ id: `t${round}`, run }] }));
    indexes.push(leader.replica.status().commit);
    await sim.elapse(200);
    if (round % 3 !== 0) continue;

    sim.crash(leader);
    await sim.wait(sim.boot(leader));
    await sim.until(() => sim.leading !== null, 'back');
  }

  const kept = indexes.filter((index) => index >= leader.replica.status().firstIndex).length;
  // The log retains 30,000 bytes, including the overhead of entries and the entries of restarts.
  t.ok(kept >= 20 && kept <= 34, `the log has ${kept} submits of about 1 kB`);
  t.equal(leader.replica.state.tasks.size, 60);
  sim.checkAll();
});
