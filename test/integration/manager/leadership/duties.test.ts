/**
 * The leader's duties when its decisions cannot be written, and when clocks are wrong. Uses virtual
 * time.
 *
 * The test plays the workers: `sim.report` sends a report, or without items a heartbeat.
 */

import { LeaderCounts } from '../../../../src/manager/leadership/leader-counts.ts';
import { Leadership } from '../../../../src/manager/leadership/leadership.ts';
import { Machines } from '../../../../src/manager/leadership/manager-reports.ts';
import { HandoffCache } from '../../../../src/manager/leadership/state-for-next-leader.ts';
import { QueueRecorder } from '../../../../src/manager/shared/queues/recorder.ts';
import type { Command } from '../../../../src/model/command.ts';
import t from '../../../support/exact-tap.ts';
import {
  running,
  succeeded,
  VirtualCluster,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';
import { tick } from '../../../support/promises.ts';

t.test(
  'a decision that cannot be written is retried for as long as the leader leads',
  async (t) => {
    const sim = await VirtualCluster.open({
      limits: { lostNodeRetentionMs: 10_000, retryWindowMs: 0, taskRetentionMs: 10_000 },
    });
    const { leader } = sim;
    const getTask = (id: string) => leader.replica.state.tasks.get(id as never);

    // Set up a long-lost node, a node that dies now, an attempt that will time out, and a task that
    // will be in backoff.
    await sim.wait(sim.register(leader, 'long-lost'));
    await sim.until(
      () => leader.replica.state.nodes.get('long-lost' as never)?.state === 'lost',
      'it is lost',
    );

    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 4 }));
    for (const id of ['done-1', 'done-2', 'fails', 'runs-on'])
      await sim.wait(
        sim.submit(leader, {
          id,
          maxAttempts: 2,
          backoff: { delay: 2000 },
          timeout: 1000,
          stopTimeout: 0,
        }),
      );
    await sim.until(() => getTask('runs-on')?.status.state === 'assigned', 'all are assigned');

    const epochs = ['done-1', 'done-2', 'fails', 'runs-on'].map(
      (id) => getTask(id)?.status.epoch as number,
    );
    await sim.wait(
      sim.report(leader, 'n1', session, [
        succeeded('done-1', epochs[0] as number),
        succeeded('done-2', epochs[1] as number),
        { taskId: 'fails', epoch: epochs[2], state: 'failed' },
        running('runs-on', epochs[3] as number),
      ]),
    );

    // The worker's connection is closed, so this leader assigns it nothing more.
    leader.replica.leadership?.watches.get('n1' as never)?.close();
    await sim.wait(sim.submit(leader, { id: 'waits' }));
    t.equal(getTask('waits')?.status.state, 'pending', 'one more, which is not placed yet');

    // From here on a second leader decides from the same state, and all its proposals fail.
    const proposals: { type: Command['type']; at: number }[] = [];
    let nowMs = 0;
    const clock = {
      ...leader.process.clock,
      nowMs: () => nowMs,
      wallMs: () => 0,
      soon: (call: () => void) => void setImmediate(call),
    };
    const { state } = leader.replica;
    const term = 9 as never;
    const leadership = new Leadership(
      {
        config: leader.config,
        clock,
        logger: { log: () => {}, child: () => ({}) as never },
        members: leader.replica.members,
        lookup: leader.replica.finished,
        readPayload: leader.replica.readPayload,
        readTexts: leader.replica.readTexts,
        state,
        tickLateMs: () => Number.POSITIVE_INFINITY,
        workerDelayMs: () => 0,
        proposeInternal: async (commands) => {
          for (const { type } of commands) proposals.push({ type, at: nowMs });
          throw new Error('the log takes nothing');
        },
        sendHandoff: () => {},
        machines: new Machines(),
        flags: () => [],
        heaps: () => [],
        voters: () => [],
        stepDown: () => {},
        fail: (error) => t.error(error),
        versionsKnown: () => [],
        counts: new LeaderCounts(),
        recorder: new QueueRecorder(),
      },
      term,
      new HandoffCache(),
    );

    // A node gets tasks only while its worker is watching.
    leadership.watch('n1' as never, session as never);
    for (; nowMs < 60_000; nowMs += 50) {
      leadership.tick(nowMs);
      leadership.iterate();
      await tick();
    }

    // Each command was proposed again and again, up to the end. `tick` would end the backoff.
    for (const type of ['assign', 'tick', 'loseNode', 'timeoutAttempt', 'purge', 'removeNode']) {
      const times = proposals.filter((proposal) => proposal.type === type).map(({ at }) => at);
      t.ok(times.length > 0, `${type} was decided`);

      const last = times.at(-1) ?? 0;
      const gapsMs = times.slice(1).map((atMs, index) => atMs - (times[index] as number));
      const longest = Math.max(...gapsMs, 60_000 - last);
      t.ok(
        longest <= 6000,
        `${type} was decided ${times.length} times, at most ${longest} ms apart`,
      );
    }
  },
);

t.test(
  'heartbeats through a follower keep a node alive before its worker knows its session',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const follower = sim.managers.find((manager) => manager !== leader) as typeof leader;
    const { leaseMs } = leader.config.timing;
    const nodes = ['mine', 'theirs'];
    for (const id of nodes) await sim.wait(sim.register(leader, id));
    const getNode = (id: string) => leader.replica.state.nodes.get(id as never);

    // Without a session (0), only the heartbeats of the registered incarnation count.
    const incarnations = [getNode('mine')?.incarnation as string, 'another worker'];
    for (let round = 0; round < 8; round += 1) {
      follower.replica.routeHeartbeats(
        nodes.map((nodeId, index) => ({
          nodeId,
          session: 0,
          incarnation: incarnations[index] as string,
          blockedMs: 0,
        })),
      );
      await sim.elapse(leaseMs / 4);
    }

    t.same([getNode('mine')?.state, getNode('theirs')?.state], ['ready', 'lost']);
  },
);

t.test('a busy leader reads pending heartbeats before it declares a node lost', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { leaseMs } = leader.config.timing;
  const { session } = await sim.wait(sim.register(leader, 'n1'));
  const getNode = () => leader.replica.state.nodes.get('n1' as never);

  for (let round = 1; round <= 5; round += 1) {
    // The leader is busy for 400 ms, which is too short to count as a stall and extend leases.
    // The heartbeat arrives in time, but is queued after
    // the tick that finds the lease expired.
    await sim.elapse(leaseMs - 200);
    leader.process.pause();
    await sim.elapse(150);
    let code = 'not read';
    leader.process.at(0, 'request', () => {
      sim.report(leader, 'n1', session).then(
        () => {
          code = 'ok';
        },
        (error: { code: string }) => {
          code = error.code;
        },
      );
    });

    await sim.elapse(250);
    leader.process.resume();
    await sim.until(() => code !== 'not read', 'the heartbeat is read');
    t.equal(code, 'ok', `round ${round}`);
    t.equal(getNode()?.state, 'ready');
  }

  await sim.until(() => getNode()?.state === 'lost', 'it falls silent', leaseMs + 500);
});

for (const [name, hours] of [
  ['an hour behind', -1],
  ['right', 0],
  ['an hour ahead', 1],
] as const)
  t.test(
    `backoffs and retention take their normal time under a new leader whose wall clock is ${name}`,
    async (t) => {
      const ageMs = 120_000;
      const sim = await VirtualCluster.open({
        managers: 3,
        limits: { retryWindowMs: 0, taskRetentionMs: ageMs },
      });
      const old = sim.leader;
      const { session } = await sim.wait(sim.register(old, 'n1', { slots: 2 }));
      const submitted = ['done', 'retried'].map((id) =>
        sim.submit(old, { id, maxAttempts: 2, backoff: { delay: 60_000, maxDelay: 60_000 } }),
      );
      await sim.wait(Promise.all(submitted));
      const getTask = (manager: VirtualManager, id: string) =>
        manager.replica.state.tasks.get(id as never);
      await sim.until(
        () =>
          getTask(old, 'retried')?.status.state === 'assigned' &&
          getTask(old, 'done')?.status.state === 'assigned',
        'assigned',
      );

      const items = [
        succeeded('done', getTask(old, 'done')?.status.epoch as number),
        { taskId: 'retried', epoch: getTask(old, 'retried')?.status.epoch, state: 'failed' },
      ];
      await sim.wait(sim.report(old, 'n1', session, items));
      const endedMs = sim.scheduler.nowMs;

      // Stay idle until the last timestamp in the log is old.
      for (let second = 0; second < 20; second += 1) {
        await sim.elapse(1000);
        await sim.wait(sim.report(old, 'n1', session));
      }

      for (const manager of sim.followers) manager.process.jumpWall(hours * 3_600_000);
      sim.crash(old);
      await sim.until(() => sim.leading !== null && sim.leading !== old, 'a new leader');
      const { leader } = sim;
      await sim.watch(leader, 'n1', session);

      let beating = true;
      const heartbeats = (async () => {
        while (beating) {
          await sim.report(leader, 'n1', session);
          await sim.scheduler.sleep(1000);
        }
      })();

      await sim.until(
        () => getTask(leader, 'retried')?.status.state === 'assigned',
        'the next try',
        100_000,
      );
      const backoffMs = sim.scheduler.nowMs - endedMs;
      t.ok(Math.abs(backoffMs - 60_000) < 1500, `the backoff of 60 s took ${backoffMs} ms`);

      // `finishedSeq` counts all tasks that have ever finished, and the index has those that are
      // kept.
      await sim.until(
        () => leader.replica.state.finished.index.size < leader.replica.state.finishedSeq,
        'the finished task is forgotten',
        200_000,
      );
      const keptMs = sim.scheduler.nowMs - endedMs;
      t.ok(
        keptMs > ageMs - 500 && keptMs < ageMs + 7000,
        `a retention of ${ageMs} ms took ${keptMs} ms`,
      );

      beating = false;
      await sim.wait(heartbeats);
    },
  );
