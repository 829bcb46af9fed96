/** The percentiles of waits and run times, and the slowest tasks of a queue. Uses virtual time. */

import { decodeBatch, encodeBatch } from '../../../../../src/cluster/commands/command-batch.ts';
import { LeaderCounts } from '../../../../../src/manager/leadership/leader-counts.ts';
import { Distribution } from '../../../../../src/manager/shared/times/distribution.ts';
import {
  MAX_TIMED_QUEUES,
  QueueTimes,
} from '../../../../../src/manager/shared/times/queue-times.ts';
import { nodeId, session, taskId } from '../../../../../src/model/ids.ts';
import { item } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../support/manager/virtual-cluster.ts';

const MINUTE_MS = 60_000;

t.test('percentiles are within 5 % of the exact values, from milliseconds to days', async (t) => {
  for (const scaleMs of [0.1, 3, 1000, 500_000]) {
    const durations = Array.from({ length: 1000 }, (_, index) => Math.round(index * scaleMs));
    const parts = [new Distribution(), new Distribution()];
    for (const [index, ms] of durations.entries()) parts[index < 700 ? 0 : 1]?.add(ms);

    const { count, medianMs = 0, p95Ms = 0, maxMs } = Distribution.summarize(parts) ?? {};
    t.same([count, maxMs], [1000, durations.at(-1)]);
    t.ok(Math.abs(medianMs / (499 * scaleMs) - 1) <= 0.05, `a median of ${medianMs} ms`);
    t.ok(Math.abs(p95Ms / (949 * scaleMs) - 1) <= 0.05, `a 95th percentile of ${p95Ms} ms`);
  }
});

t.test('equal durations are reported exactly, however extreme they are', async (t) => {
  for (const ms of [0, 1, 60, 45_000, Number.MAX_SAFE_INTEGER]) {
    const distribution = new Distribution();
    for (let count = 0; count < 50; count++) distribution.add(ms);
    t.same(Distribution.summarize([distribution]), {
      count: 50,
      medianMs: ms,
      p95Ms: ms,
      maxMs: ms,
    });
  }
});

function addRun(times: QueueTimes, ranMs: number, nowMs: number): void {
  const task = { taskId: taskId(`t${ranMs}`), queue: 'mail', group: '', handler: 'send' };
  const ending = { outcome: 'succeeded', nodeId: nodeId('n'), ranMs } as const;
  times.addRun({ type: 'finished', kind: 'job', ...task, ...ending }, ranMs, nowMs);
}

t.test('the ten slowest tasks are kept, until they are 10 to 15 minutes old', async (t) => {
  const times = new QueueTimes();
  const listSlowest = (nowMs: number) => times.listSlowest('mail', nowMs).map(({ ranMs }) => ranMs);
  for (const ranMs of [900, 800]) addRun(times, ranMs, 0);
  for (let count = 0; count < 100; count++) addRun(times, (count * 37) % 100, 6 * MINUTE_MS);

  t.same(listSlowest(14 * MINUTE_MS), [900, 800, 99, 98, 97, 96, 95, 94, 93, 92]);
  t.same(listSlowest(15 * MINUTE_MS), [99, 98, 97, 96, 95, 94, 93, 92, 91, 90]);
  t.match(times.summarize('mail', 15 * MINUTE_MS).run, { count: 100, maxMs: 99 });
  t.same(times.summarize('mail', 20 * MINUTE_MS), { wait: null, run: null });
});

t.test('a period has room for a limited number of queues', async (t) => {
  const times = new QueueTimes();
  for (let index = 0; index < MAX_TIMED_QUEUES; index++) times.addWait(`q${index}`, 5, 0);

  for (const queue of ['q0', 'late']) times.addWait(queue, 5, 0);
  t.match(times.summarize('q0', 0).wait, { count: 2 });
  t.equal(times.summarize('late', 0).wait, null);

  times.addWait('late', 5, 5 * MINUTE_MS);
  t.match(times.summarize('late', 5 * MINUTE_MS).wait, { count: 1 });
});

t.test('the histograms have a limited number of handlers and queues', async (t) => {
  const counts = new LeaderCounts();
  for (let index = 0; index < 1000; index++) {
    counts.assigned(`q${index}`, 1000);
    counts.finished({ kind: 'job', outcome: 'succeeded', handler: `h${index}`, ranMs: 1000 });
  }

  t.same([counts.waitSeconds.byName.size, counts.runSeconds.byName.size], [101, 51]);
  t.equal(counts.waitSeconds.byName.get('(others)')?.sum, 900);
  t.equal(counts.runSeconds.byName.get('(others)')?.sum, 950);
});

t.test('a run time in the log does not displace the hints of its report', async (t) => {
  const items = [
    { ...item('a', 1, 'succeeded'), ranMs: 0 },
    { ...item('b', 2, 'failed'), ranMs: 7, postpone: { delay: 5, queue: true } },
  ];
  const report = { type: 'report', nodeId: nodeId('n'), session: session(1), items } as const;
  t.same(decodeBatch(encodeBatch({ at: 1, commands: [report] })).commands, [report]);
});

/** Runs one task in `queue`. Its report reaches the leader two seconds after its assignment. */
async function runTask(sim: VirtualCluster, id: string, queue: string, report: object) {
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1'));
  await sim.wait(sim.submit(leader, { id, queue, maxAttempts: 1 }));
  const getEpoch = () => leader.replica.state.tasks.get(taskId(id))?.status.epoch ?? 0;
  await sim.until(() => getEpoch() > 0, 'the task is assigned');

  await sim.elapse(2000);
  const item = { taskId: id, epoch: getEpoch(), state: 'succeeded', ...report };
  await sim.wait(sim.report(leader, 'n1', session, [item]));
}

const getQueue = (sim: VirtualCluster, id: string) =>
  sim.wait(sim.call(sim.leader, 'getQueue', { params: { id } }));

t.test("the workers' run times are shown for each queue, also after a failover", async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  await runTask(sim, 'quick', 'mail', { ranMs: 60 });
  await runTask(sim, 'broken', 'mail', { ranMs: 700, state: 'failed' });
  await runTask(sim, 'ofOldWorker', 'export', {});
  sim.crash(sim.leader);
  await sim.until(() => sim.leading !== null, 'another manager leads');

  t.match(await getQueue(sim, 'mail'), {
    times: { wait: { count: 2 }, run: { count: 2, medianMs: 60, p95Ms: 700 } },
    slowest: [
      { id: 'broken', handler: 'work', nodeId: 'n1', state: 'failed', ranMs: 700 },
      { id: 'quick', state: 'succeeded', ranMs: 60 },
    ],
  });
  const { times } = await getQueue(sim, 'export');
  t.ok(Number(times?.run?.medianMs) >= 2000, "without the worker's time, the manager's is used");
});
