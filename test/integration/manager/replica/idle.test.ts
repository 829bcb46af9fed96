/**
 * What a manager does at rest and for a single task, counted in virtual time.
 *
 * A manager ticks every 50 ms, but *sleeps* through ticks in which nothing is due. One delivery has
 * at most four ticks, and a delivery that is four or more ticks late is a *stall*. Time passes only
 * inside `sim.wait`, `sim.until` and `sim.elapse`.
 */

import type { Leadership } from '../../../../src/manager/leadership/leadership.ts';
import { Ticker } from '../../../../src/manager/replica/ticker.ts';
import { nodeId, session, taskId } from '../../../../src/model/ids.ts';
import type { SubmitResult } from '../../../../src/protocol/schemas/task-requests.ts';
import { atNextPeriod } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';
import {
  running,
  succeeded,
  VirtualCluster,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { isQuick } from '../../../support/slow.ts';

const MINUTE_MS = 60_000;
const TICK_MS = 50;

/** A ticker that starts at time 0 and sleeps for `idleTicks`. */
function startTicker(idleTicks: number) {
  const clock = new ManualClock();
  clock.set(0);
  const delivered: [count: number, lateMs: number, stalledMs: number][] = [];
  const ticker = new Ticker(clock, TICK_MS, {
    tick: ({ count, lateMs, stalledMs }) => void delivered.push([count, lateMs, stalledMs]),
    idleTicks: () => idleTicks,
  });
  ticker.start();

  const fireAt = async (nowMs: number): Promise<void> => {
    clock.set(nowMs);
    const before = delivered.length;
    clock.fireNext();
    if (delivered.length > before) throw new Error('a tick came before the sockets were read');
    await settle();
  };
  return { clock, ticker, delivered, fireAt };
}

t.test('late ticks are made up for, and a stall is one tick', async (t) => {
  const { delivered, fireAt } = startTicker(1);
  for (const nowMs of [51, 100, 149, 360, 60_360, 60_411]) await fireAt(nowMs);

  // Each row has the number of ticks, how late they are, and the length of the stall, in ms.
  t.strictSame(delivered, [
    [1, 1, 0],
    [1, -1, 0],
    [1, -1, 0],
    [4, 161, 0],
    [1, 59_950, 60_010],
    [1, 1, 0],
  ]);
});

t.test(
  'a sleep is not a stall, but a stall at its end may have begun with the sleep',
  async (t) => {
    const { clock, ticker, delivered, fireAt } = startTicker(10);
    // Each sleep is planned for 500 ms. The first ends on time, and the second 1,000 ms late.
    for (const nowMs of [50, 550, 2050]) await fireAt(nowMs);
    t.strictSame(delivered.slice(1), [
      [4, 0, 0],
      [1, 1000, 1500],
    ]);
    t.equal(ticker.delays.longestMs, 1000);

    clock.set(2170);
    ticker.wake();
    t.equal(clock.nextDueMs, 2200, 'work ends the sleep at the next tick');
  },
);

t.test('before a message, the ticker catches up on the ticks that it slept through', async (t) => {
  const { clock, ticker, delivered, fireAt } = startTicker(3);
  await fireAt(50);

  // At 99, no tick has passed. At 160, two have. At 340, three more have, but the last tick of a
  // sleep is left to the timer. 5000 is a stall.
  for (const nowMs of [99, 160, 340, 5000]) {
    clock.set(nowMs);
    ticker.catchUp();
  }

  t.strictSame(
    delivered.slice(1).map(([count]) => count),
    [2, 2],
    'and none after a stall',
  );
});

t.test('periodic checks fall on the same moments, once for each period', async (t) => {
  const clock = new ManualClock();
  const dueAt = (nowMs: number): number => {
    clock.set(nowMs);
    const timer = atNextPeriod(clock, 1000, () => {});
    const { nextDueMs } = clock;
    timer.cancel();
    return nextDueMs;
  };

  // A call just before a boundary counts as that boundary's own timer, which has fired early.
  t.strictSame([1000, 1001, 1700, 1999].map(dueAt), [2000, 2000, 2000, 3000]);
});

/** A cluster at rest with the node n1, which sends heartbeats until `fallSilent`. */
async function openIdle(managers: number, seed = 1) {
  const sim = await VirtualCluster.open({ managers, seed });
  const registered = await sim.wait(sim.register(sim.leader, 'n1'));

  let isSilent = false;
  const beat = (): void => {
    if (isSilent) return;
    sim.leading?.replica.leadership?.recordHeartbeat(nodeId('n1'), session(registered.session));
    sim.scheduler.at(1500, null, 'heartbeat', beat);
  };
  beat();
  await sim.elapse(3000);

  const fallSilent = (): void => {
    sim.leader.replica.leadership?.recordHeartbeat(nodeId('n1'), session(registered.session));
    isSilent = true;
  };
  return { sim, session: registered.session, fallSilent };
}

/** Counts the timers that fire in a manager from now on. */
function countTimers({ process: { clock } }: VirtualManager): { fired: number } {
  const count = { fired: 0 };
  const { after } = clock;
  clock.after = (ms, call) =>
    after(ms, () => {
      count.fired += 1;
      call();
    });
  return count;
}

const countWork = ({ replica: { stats } }: VirtualManager) => ({
  entries: stats.entriesApplied,
  syncs: stats.storage.writes,
  messages: stats.messagesSent,
  iterations: stats.iterations,
});

/** Returns a function that gives the work of a manager since this call. */
function measureWork(manager: VirtualManager): () => ReturnType<typeof countWork> {
  const before = countWork(manager);
  return () => {
    const after = countWork(manager);
    for (const key of Object.keys(after) as (keyof typeof after)[]) after[key] -= before[key];
    return after;
  };
}

t.test('a single manager at rest wakes twice a second, and writes nothing', async (t) => {
  const { sim } = await openIdle(1);
  const timers = countTimers(sim.leader);
  await sim.elapse(1000);
  timers.fired = 0;

  const work = measureWork(sim.leader);
  await sim.elapse(MINUTE_MS);

  t.equal(timers.fired, 120);
  t.strictSame(work(), { entries: 0, syncs: 0, messages: 0, iterations: 120 });
});

t.test('sleeping tasks add no timer, pass or write', async (t) => {
  const count = isQuick ? 1000 : 100_000;
  const { sim, session } = await openIdle(1);
  const { leader } = sim;
  const { state } = leader.replica;
  const { scheduler } = (leader.replica.leadership as Leadership).placement;
  const passes = t.capture(scheduler, 'plan', scheduler.plan);
  const timers = countTimers(leader);

  const measureMinute = async () => {
    await sim.elapse(1000);
    timers.fired = 0;
    // Reading the captured calls also clears them.
    passes();
    const work = measureWork(leader);
    await sim.elapse(MINUTE_MS);
    return { ...work(), timers: timers.fired, passes: passes().length };
  };

  const empty = await measureMinute();

  // Start the tasks, and suspend each in a sleep or in a wait for a signal.
  const capacity = { slots: 1000 };
  const { session: secondSession } = await sim.wait(sim.register(leader, 'n2', capacity));
  const run = { type: 'handler', name: 'work' };
  const body = Array.from({ length: 1000 }, () => ({ run }));
  const waits = [
    { kind: 'sleep', name: 'nap', delay: 60 * MINUTE_MS },
    { kind: 'wait', name: 'go' },
  ];
  for (let done = 0; done < count; done += body.length) {
    await sim.wait(sim.call(leader, 'submitTasks', { body }));
    await sim.until(() => state.counts.assigned === body.length, 'all are assigned');
    for (const [id, nodeSession] of [
      ['n1', session],
      ['n2', secondSession],
    ] as const) {
      // Each attempt records its wait as the first step of its history, and then gives up its slot.
      const items = [...(state.nodes.get(nodeId(id))?.assigned.values() ?? [])].flatMap(
        ({ id: taskId, status: { epoch } }) => [
          {
            taskId,
            epoch,
            state: 'running',
            progress: null,
            write: { seq: 1, entries: [waits[epoch % 2]], values: [] },
          },
          { taskId, epoch, state: 'released', suspend: { length: 1 } },
        ],
      );
      await sim.wait(sim.report(leader, id, nodeSession, items));
    }
  }

  // Only n1 sends heartbeats, so remove n2 before it can be lost during the measurement.
  await sim.wait(sim.call(leader, 'removeNode', { params: { id: 'n2' } }));
  await sim.elapse(MINUTE_MS);
  t.equal(state.queues.byName.get('work')?.counts.suspended, count);

  t.strictSame(await measureMinute(), empty);
});

t.test('three managers at rest wake only for heartbeats', async (t) => {
  const { sim } = await openIdle(3);
  const managers = [sim.leader, ...sim.followers];
  const timers = managers.map(countTimers);
  await sim.elapse(1000);
  for (const timer of timers) timer.fired = 0;

  const works = managers.map(measureWork);
  await sim.elapse(MINUTE_MS);

  // The leader wakes ten times a second, and sends two heartbeats. Followers only respond.
  t.strictSame(
    timers.map(({ fired }) => fired),
    [600, 0, 0],
  );
  t.match(
    works.map((work) => work()),
    [1200, 600, 600].map((messages) => ({ entries: 0, syncs: 0, messages })),
  );
});

t.test('a task that a caller waits for takes two entries and two syncs', async (t) => {
  const { sim, session } = await openIdle(3);
  const { leader } = sim;
  const works = [leader, ...sim.followers].map(measureWork);
  const { placement } = leader.replica.leadership as Leadership;
  const { reconcile } = placement;
  let passes = 0;
  placement.reconcile = (...args) => {
    passes += 1;
    return reconcile.apply(placement, args);
  };

  const body = { id: 'a', run: { type: 'handler', name: 'work' } };
  const result = sim.call(leader, 'submitTask', { query: { wait: 500 }, body });
  const getEpoch = () => leader.replica.state.tasks.get(taskId('a'))?.status.epoch ?? 0;
  await sim.until(() => getEpoch() > 0, 'the task is assigned');
  await sim.wait(sim.report(leader, 'n1', session, [succeeded('a', getEpoch())]));

  t.equal(((await sim.wait(result)) as SubmitResult).state, 'succeeded');
  t.equal(passes, 2, 'one pass of placement for each entry');
  t.match(
    works.map((work) => work()),
    [
      { entries: 2, syncs: 2, messages: 4 },
      { syncs: 2, messages: 2 },
      { syncs: 2, messages: 2 },
    ],
  );
});

type Idle = Awaited<ReturnType<typeof openIdle>>;
const getStatus = ({ sim }: Idle) => sim.leader.replica.state.tasks.get(taskId('a'))?.status;

/** Each starts something that is due `afterMs` later, and returns a check for it. */
const DEADLINES: Record<string, { afterMs: number; start(idle: Idle): Promise<() => boolean> }> = {
  'a delay': {
    afterMs: 4321,
    async start(idle) {
      await idle.sim.submit(idle.sim.leader, { id: 'a', delay: 4321 });
      return () => getStatus(idle)?.state === 'assigned';
    },
  },
  'a schedule': {
    afterMs: 4321,
    async start({ sim }) {
      const task = { run: { type: 'handler', name: 'work' } };
      const at = new Date(sim.leader.replica.dateMs() + 4321).toISOString();
      await sim.call(sim.leader, 'upsertSchedule', { body: { id: 's', at, task } });
      return () => sim.leader.replica.state.tasks.size > 0;
    },
  },
  'a timeout': {
    // The leader waits 5 s longer than the worker should.
    afterMs: 1321 + 1000 + 5000,
    async start(idle) {
      const { sim, session } = idle;
      await sim.submit(sim.leader, { id: 'a', timeout: 1321, stopTimeout: 1000 });
      await sim.report(sim.leader, 'n1', session, [running('a', getStatus(idle)?.epoch ?? 0)]);
      return () => getStatus(idle)?.stuckAt !== 0;
    },
  },
  'the lease of a node': {
    afterMs: 6000,
    async start({ sim, fallSilent }) {
      fallSilent();
      return () => sim.leader.replica.state.nodes.get(nodeId('n1'))?.state === 'lost';
    },
  },
};

for (const [name, { afterMs, start }] of Object.entries(DEADLINES))
  t.test(`a sleeping manager acts within a tick on ${name}`, async (t) => {
    for (const offsetMs of [0, 170, 340]) {
      const idle = await openIdle(1);
      const { sim } = idle;
      await sim.elapse(offsetMs);

      const dueAt = sim.scheduler.nowMs + afterMs;
      await sim.until(await sim.wait(start(idle)), name);

      const lateMs = sim.scheduler.nowMs - dueAt;
      // Commits take a few milliseconds.
      t.ok(lateMs >= 0 && lateMs <= TICK_MS + 5, `${lateMs} ms late`);
    }
  });

t.test('sleeping followers campaign one to two election timeouts after a heartbeat', async (t) => {
  for (let seed = 1; seed <= 12; seed += 1) {
    const { sim } = await openIdle(3, seed);
    const { leader, followers } = sim;
    const sent = leader.replica.stats.messagesSent;
    await sim.until(() => leader.replica.stats.messagesSent > sent, 'a heartbeat');
    const sentAt = sim.scheduler.nowMs;

    leader.process.pause();
    await sim.until(
      () => followers.some(({ replica }) => replica.leaderId !== leader.id),
      'a campaign',
    );

    const waitedMs = sim.scheduler.nowMs - sentAt;
    // The election timeout is 500 ms.
    t.ok(waitedMs >= 500 - TICK_MS && waitedMs <= 1000, `seed ${seed}: ${waitedMs} ms`);
  }
});

t.test('a pause of all managers at once causes no election and loses no node', async (t) => {
  const { sim } = await openIdle(3);
  const { term } = sim.leader.replica.status();

  // The pauses lie on both sides of a stall and of the election timeout. The last exceeds a lease.
  for (const pauseMs of [130, 260, 330, 390, 520, 710, 20_000]) {
    for (const { process } of sim.managers) process.pause();
    await sim.elapse(pauseMs);
    for (const { process } of [...sim.followers, sim.leader]) process.resume();
    await sim.elapse(2010);
  }

  t.equal(sim.leader.replica.status().term, term);
  t.equal(sim.leader.replica.state.nodes.get(nodeId('n1'))?.state, 'ready');
});
