/** When the skipped times of a schedule with `every: 1s` and `overlap: skip` mean that it fails. */

import { taskId } from '../../../../src/model/ids.ts';
import { VERSION_10 } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

interface Runs {
  /** Each attempt ends after this time. Without it, attempts hang. */
  readonly takeMs?: number;
  readonly outcome?: 'succeeded' | 'failed';
  readonly task?: object;
  readonly isUpgrading?: boolean;
}

/** Returns the seconds at which the schedule had an alert. */
async function listAlertSeconds(seconds: number, runs: Runs): Promise<number[]> {
  const { takeMs = Number.POSITIVE_INFINITY, outcome = 'succeeded', task, isUpgrading } = runs;
  const sim = await VirtualCluster.open({
    managers: 1,
    timing: { leaseMs: 600_000 },
    ...(isUpgrading && { version: VERSION_10 }),
  });
  const { session } = await sim.wait(sim.register(sim.leader, 'n', { slots: 1 }));
  const { state } = sim.leader.replica;

  const run = { type: 'handler', name: 'work' };
  const body = { id: 'poll', every: '1s', overlap: 'skip', task: { run, maxAttempts: 1, ...task } };
  await sim.wait(sim.call(sim.leader, 'upsertSchedule', { body }));

  const alerted: number[] = [];
  for (let second = 1; second <= seconds; second++) {
    await sim.elapse(1000);
    const { status, id } =
      state.tasks.get(state.schedules.get('poll' as never)?.activeTaskId ?? taskId('none')) ?? {};
    const ranMs = state.nowMs - (status?.attempts.at(-1)?.assignedAt ?? 0);
    if (id !== undefined && status?.nodeId && ranMs >= takeMs) {
      const item = { ...(succeeded(id, status.epoch) as object), state: outcome };
      await sim.wait(sim.report(sim.leader, 'n', session, [item]));
    }

    const { alerts } = await sim.wait(sim.call(sim.leader, 'getAlerts', {}));
    if (alerts.some(({ code }) => code === 'scheduleFailing')) alerted.push(second);
  }
  return alerted;
}

/** Whether the alert began in this range of seconds, and then lasted until the end. */
const lastsFrom = (alerted: number[], [from, to]: [number, number], end: number): boolean => {
  const [first = Number.NaN] = alerted;
  return first >= from && first <= to && alerted.length === end - first + 1;
};

t.test('short runs that succeed raise no alert', async (t) => {
  t.same(await listAlertSeconds(40, { takeMs: 6000 }), []);
  t.ok((await listAlertSeconds(10, { takeMs: 6000, isUpgrading: true })).length > 0, 'version 10');
});

t.test('a long run is healthy within the timeout of its first attempt', async (t) => {
  t.same(await listAlertSeconds(60, { takeMs: 50_000, task: { timeout: '2m' } }), []);
  t.ok(lastsFrom(await listAlertSeconds(60, { task: { timeout: '45s' } }), [46, 50], 60));
});

t.test('a run that hangs, keeps failing or finds no worker is reported', async (t) => {
  const retries = { timeout: '1h', maxAttempts: 99, backoff: { delay: 0 } };
  const cases: Record<string, Runs> = {
    hangs: {},
    'keeps failing': { takeMs: 2000, outcome: 'failed', task: retries },
    'finds no worker': { task: { timeout: '1h', resources: { slots: 9 } } },
  };
  for (const [name, runs] of Object.entries(cases))
    t.ok(lastsFrom(await listAlertSeconds(40, runs), [31, 35], 40), name);
});

t.test('if every run fails, a young run does not end the alert', async (t) => {
  const alerted = await listAlertSeconds(30, { takeMs: 6000, outcome: 'failed' });
  t.ok(
    lastsFrom(
      alerted.filter((second) => second > 11),
      [12, 12],
      30,
    ),
    `${alerted}`,
  );
});
