/** Which reports wait for the next log entry, in virtual time. */
import {
  MAX_HELD_RESULTS,
  MAX_HOLD_MS,
} from '../../../../../src/manager/replica/leader/report-hold.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { TaskRequest } from '../../../../../src/protocol/schemas/task-requests.ts';
import t from '../../../../support/exact-tap.ts';
import { running, succeeded, VirtualCluster } from '../../../../support/manager/virtual-cluster.ts';

const WORK = { run: { type: 'handler', name: 'work' } } as const;

/** Three managers, and a node on which the task `a` is running. */
async function openCluster({ slots = 10, task = {} as Partial<TaskRequest> } = {}) {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const { replica } = leader;
  const { session } = await sim.wait(sim.register(leader, 'n1', { slots }));
  await sim.wait(sim.submit(leader, { id: 'a', ...task }));
  await sim.elapse(100);

  const epochOf = (id: string) => replica.state.tasks.get(taskId(id))?.status.epoch as number;
  const success = (id: string) => succeeded(id, epochOf(id));
  const report = (items = [success('a')]) => sim.report(leader, 'n1', session, items);
  const submitMany = (count: number, request: Partial<TaskRequest> = {}) =>
    sim.call(leader, 'submitTasks', { body: Array(count).fill({ ...WORK, ...request }) });

  /** Sends a report while a client's write is in flight. */
  async function reportDuringWrite(items?: unknown[]) {
    const written = sim.submit(leader);
    await sim.elapse(0.1);
    const sentAt = sim.scheduler.nowMs;
    const response = report(items);
    const tookMs = response.then(() => sim.scheduler.nowMs - sentAt);
    await sim.wait(written);
    return { response, tookMs };
  }

  async function isHeld(items?: unknown[]): Promise<boolean> {
    const { tookMs } = await reportDuringWrite(items);
    return (await sim.wait(tookMs)) >= MAX_HOLD_MS;
  }

  return { sim, leader, session, epochOf, success, report, submitMany, reportDuringWrite, isHeld };
}

t.test('32 concurrent submits and their reports take at most 1.25 log entries', async (t) => {
  const ROUNDS = 60;
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const { state } = leader.replica;
  const travel = () => sim.scheduler.sleep(0.2 + sim.random.uint32() / 2 ** 34);

  /** Like a real worker, this has one report in flight at a time. */
  async function startWorker(id: string): Promise<void> {
    const { session } = await sim.wait(sim.register(leader, id, { slots: 25, reads: false }));
    const outbox: unknown[] = [];
    let isReporting = false;

    async function sendReports(): Promise<void> {
      isReporting = true;
      while (outbox.length > 0) {
        const items = outbox.splice(0);
        await travel();
        await sim.report(leader, id, session, items);
        await travel();
      }
      isReporting = false;
    }

    const reader = await sim.watch(leader, id, session);
    void (async () => {
      while (!reader.done) {
        await reader.step();
        await travel();
        for (const line of reader.lines.splice(0)) {
          if (line.type === 'change')
            outbox.push(...line.start.map((start) => succeeded(start.taskId, start.epoch)));
        }
        if (!isReporting) void sendReports();
      }
    })();
  }

  async function submitInRounds(): Promise<void> {
    for (let round = 0; round < ROUNDS; round += 1) {
      await travel();
      await sim.call(leader, 'submitTasks', { body: Array(32).fill(WORK) });
      await travel();
    }
  }

  for (const id of ['n1', 'n2', 'n3', 'n4']) await startWorker(id);
  const before = state.revision;
  await sim.wait(submitInRounds());
  await sim.until(() => state.counts.succeeded === 32 * ROUNDS, 'all tasks have succeeded');

  const entries = (state.revision - before) / ROUNDS;
  t.ok(entries <= 1.25, `a round took ${entries} entries`);
  sim.checkAll();
});

t.test('a held report shares the entry of the next write', async (t) => {
  const { sim, leader, reportDuringWrite } = await openCluster();
  const { response, tookMs } = await reportDuringWrite();
  await sim.elapse(2);
  t.ok(leader.replica.state.tasks.has(taskId('a')), 'the report is not committed yet');

  const next = await sim.wait(sim.submit(leader));
  t.match(await sim.wait(response), { verdicts: ['accepted'], revision: next.revision });
  t.ok((await tookMs) < MAX_HOLD_MS);
});

t.test('without a further write, each hold ends after its time', async (t) => {
  const { sim, leader, success, reportDuringWrite } = await openCluster();
  await sim.wait(sim.submit(leader, { id: 'b' }));

  for (const id of ['a', 'b']) {
    const { iterations } = leader.replica.stats;
    const { tookMs } = await reportDuringWrite([success(id)]);
    const heldMs = await sim.wait(tookMs);
    t.ok(heldMs >= MAX_HOLD_MS && heldMs < MAX_HOLD_MS + 5, `the report took ${heldMs} ms`);
    t.ok(leader.replica.stats.iterations - iterations < 20, 'the loop rests meanwhile');
  }
});

t.test(
  'with no write in flight, a report is held only if the last hold has paid off',
  async (t) => {
    const { sim, leader, success, report, reportDuringWrite } = await openCluster();
    for (const id of ['b', 'c', 'd']) await sim.wait(sim.submit(leader, { id }));

    async function isHeldAlone(id: string): Promise<boolean> {
      const sentAt = sim.scheduler.nowMs;
      await sim.wait(report([success(id)]));
      return sim.scheduler.nowMs - sentAt >= MAX_HOLD_MS;
    }

    t.equal(await isHeldAlone('b'), false);
    await reportDuringWrite();
    await sim.wait(sim.submit(leader));
    t.equal(await isHeldAlone('c'), true);
    t.equal(await isHeldAlone('d'), false);
  },
);

t.test('a report is not held if somebody waits for it', async (t) => {
  await t.test('a caller of getTask', async (t) => {
    const { sim, leader, isHeld } = await openCluster();
    void sim.call(leader, 'getTask', { params: { id: 'a' }, query: { wait: '10s' } });
    await sim.elapse(10);
    t.equal(await isHeld(), false);
  });

  await t.test('a wait set', async (t) => {
    const { sim, leader, isHeld } = await openCluster();
    await sim.wait(sim.call(leader, 'pollWaits', { body: { add: [{ key: 1, taskId: 'a' }] } }));
    t.equal(await isHeld(), false);
  });

  await t.test('a dependent', async (t) => {
    const { sim, leader, isHeld } = await openCluster();
    await sim.wait(sim.submit(leader, { dependsOn: ['a'] }));
    t.equal(await isHeld(), false);
  });

  await t.test('a workflow', async (t) => {
    const { sim, leader, success, isHeld } = await openCluster();
    const body = { id: 'w', tasks: [{ key: 'only', ...WORK }] };
    await sim.wait(sim.call(leader, 'submitWorkflow', { body }));
    await sim.elapse(100);
    const member = [...leader.replica.state.tasks.values()].find(({ own }) => own.links?.parent);
    t.equal(await isHeld([success(member?.id as string)]), false);
  });

  await t.test('the next task with its unique key', async (t) => {
    const { isHeld } = await openCluster({ task: { unique: { key: 'k' } } });
    t.equal(await isHeld(), false);
  });

  await t.test('a task that needs its slot', async (t) => {
    const { isHeld } = await openCluster({ slots: 1 });
    t.equal(await isHeld(), false);
  });
});

t.test('only successes are held, and only a limited number', async (t) => {
  const { sim, epochOf, success, submitMany, isHeld } = await openCluster({ slots: 1000 });
  const { results } = await sim.wait(submitMany(2 * MAX_HELD_RESULTS + 2));
  const items = results.map(({ id }) => success(id));

  t.equal(await isHeld([items.pop(), running('a', epochOf('a'))]), false);
  t.equal(await isHeld(items.splice(0, MAX_HELD_RESULTS)), true);
  t.equal(await isHeld(items), false);
});

t.test('a read ends the hold, because its caller may begin to wait', async (t) => {
  const { sim, leader, reportDuringWrite } = await openCluster();
  const { tookMs } = await reportDuringWrite();
  const task = sim.call(leader, 'getTask', { params: { id: 'a' }, query: { wait: '10s' } });

  t.match(await sim.wait(task), { state: 'succeeded' });
  t.ok((await sim.wait(tookMs)) < MAX_HOLD_MS);
});

t.test('a cancel does not overtake a held report', async (t) => {
  const { sim, leader, reportDuringWrite } = await openCluster();
  await reportDuringWrite();
  const cancelled = sim.call(leader, 'cancelTask', { params: { id: 'a' }, body: { force: true } });
  await sim.codeOf(cancelled);

  const task = await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } }));
  t.equal(task.state, 'succeeded');
});

t.test('a held report does not keep out submits, even with many delayed tasks', async (t) => {
  const { sim, leader, submitMany, reportDuringWrite } = await openCluster();
  await sim.wait(submitMany(1001, { delay: '1h' }));
  await reportDuringWrite();
  t.equal(leader.replica.role.holdsSubmits(), false);
});

t.test('after a handover, a held report is refused, and the next leader takes it', async (t) => {
  const { sim, leader, session, success, reportDuringWrite } = await openCluster();
  const items = [success('a')];
  const { response, tookMs } = await reportDuringWrite(items);
  tookMs.catch(() => undefined);

  await sim.wait(leader.replica.handOver());
  t.equal(await sim.codeOf(response), 'noLeader');

  await sim.until(() => sim.leading !== null, 'there is a new leader');
  t.match(await sim.wait(sim.report(sim.leader, 'n1', session, items)), { verdicts: ['accepted'] });
});
