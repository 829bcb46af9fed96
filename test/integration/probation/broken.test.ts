/** Broken versions are rolled back, and no job fails (src/model/services/probation.ts). */

import { listProbationRemarks } from '../../../src/cli/commands/rollout.ts';
import { batched } from '../../../src/worker/executors/handler/batches/batched.ts';
import t from '../../support/exact-tap.ts';
import {
  type Fleet,
  type FleetOptions,
  getVerdictMs,
  MAILERS,
  openFleet,
  throws,
  works,
} from '../../support/probation/fleet.ts';
import { slow } from '../../support/slow.ts';

const SITUATIONS: Record<
  string,
  FleetOptions & { perSecond?: number; job?: object; withinMs?: number }
> = {
  'with default settings': {},
  'with one replica': { service: { replicas: 1 } },
  'with two replicas and no surge': { service: { update: { maxSurge: 0 } } },
  'with a surge of all replicas': { service: { update: { maxSurge: 2 } } },
  'with two attempts': { job: { maxAttempts: 2 } },
  'with twenty attempts': { job: { maxAttempts: 20 } },
  'with a backoff of 15 s': { job: { backoff: { delay: 15_000, jitter: 0 } } },
  'with a job every 8 s': { perSecond: 1 / 8, withinMs: 170_000 },
  'with a short progress deadline': {
    service: { update: { progressDeadline: 2000 } },
    perSecond: 1 / 8,
    withinMs: 170_000,
  },
};

for (const [situation, { perSecond = 5, job, withinMs = 40_000, ...options }] of Object.entries(
  SITUATIONS,
)) {
  slow.test(`a handler that always throws is rolled back ${situation}`, async (t) => {
    const fleet = await openFleet(t, MAILERS, options);
    fleet.addLoad(perSecond, 'mail', job);

    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    t.match(fleet.service.rollout.failure?.reason, /handler mail.*job-\d+.*user is undefined/);
    t.ok(getVerdictMs(fleet) < withinMs, `after ${getVerdictMs(fleet)} ms`);
    t.same(fleet.states, { mail: 'failed' });
    t.same(await fleet.finish(), []);
  });
}

slow.test('a single replica whose jobs throw after 20 s is rolled back', async (t) => {
  const mail = (): Promise<void> => fleet.sleep(20_000);
  const programs = { v1: { mail }, v2: { mail: () => mail().then(throws) } };
  const service = { replicas: 1, update: { progressDeadline: 2000 } };
  const fleet: Fleet = await openFleet(t, programs, { service });
  fleet.addLoad(0.5);

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.match(fleet.service.rollout.failure?.reason, /user is undefined/);
  t.same(await fleet.finish(), []);
});

/*
 * This is a limit of probation. Only half of the jobs reach the new version, so a minute passes
 * without a strike. A wait of 90 or 120 s has the same result.
 */
slow.test('with a job every 20 s, a broken version is deployed with a warning', async (t) => {
  const fleet = await openFleet(t, MAILERS, { service: { update: { minHealthyTime: 12_000 } } });
  fleet.addLoad(1 / 20);

  t.equal(await fleet.rollOut('v2'), 'complete');
  t.match(listProbationRemarks(await fleet.cluster.get('shop.worker')).at(-1), /may be broken/);
  t.same(await fleet.finish(), []);
});

slow.test('a broken version is rolled back if warmUp is lowered late in its rollout', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  fleet.addLoad(0.5);
  await fleet.begin('v2', { update: { warmUp: '6m' } });
  await fleet.elapse(320_000);

  t.equal(await fleet.rollOut('v2', { update: { warmUp: '10s' } }), 'rolledBack');
  t.equal(fleet.service.rollout.failure?.version, 2);
  t.same(await fleet.finish(), []);
});

t.test('one job is too few for a verdict, but causes a warning', async (t) => {
  const fleet = await openFleet(t, MAILERS, { service: { replicas: 1 } });
  await fleet.begin('v2');
  await fleet.submit();

  t.equal(await fleet.untilRolledOut(), 'complete');
  const remarks = listProbationRemarks(await fleet.cluster.get('shop.worker'));
  t.match(remarks, [/handler mail.*user is undefined/, /warning: .* may be broken.*rollback/]);
});

slow.test('one broken handler is found among good handlers that keep all slots full', async (t) => {
  const quick = (): Promise<void> => fleet.sleep(10);
  const slow = (): Promise<void> => fleet.sleep(1000);
  let brokenCalls = 0;
  const broken = () => {
    brokenCalls++;
    throws();
  };
  const v1 = { mail: quick, index: quick, resize: slow, rare: works };
  const fleet: Fleet = await openFleet(t, { v1, v2: { ...v1, mail: broken } }, { slots: 2 });
  fleet.addLoad(20, 'mail');
  fleet.addLoad(20, 'index');
  fleet.addLoad(8, 'resize');

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.same(fleet.states, { index: 'passed', mail: 'failed', resize: 'passed' });
  t.same(await fleet.finish(), []);
  t.ok(brokenCalls < 60, `${brokenCalls} calls have reached the broken code`);
});

t.test(
  'a broken version prefetches nothing of a burst, and is deployed with a warning',
  async (t) => {
    const triedInputs = new Set<unknown>();
    const broken = (input: unknown) => triedInputs.add(input) && throws();
    const programs = { v1: { mail: () => fleet.sleep(5) }, v2: { mail: broken } };
    const fleet: Fleet = await openFleet(t, programs, { slots: 4 });
    await fleet.begin('v2');

    const runAt = new Date(1_700_000_000_000 + fleet.nowMs + 2000).toISOString();
    for (let i = 0; i < 200; i++) await fleet.submit('mail', { runAt });
    t.same(await fleet.finish(), []);
    t.equal(triedInputs.size, 4, 'one task for each slot');
    t.equal(await fleet.untilRolledOut(), 'complete');
    t.match(listProbationRemarks(await fleet.cluster.get('shop.worker')).at(-1), /may be broken/);
  },
);

t.test('a broken batch handler is rolled back', async (t) => {
  const inBatches = (send: () => string) => ({
    mail: batched({ size: 10, wait: 300, run: (inputs: unknown[]) => inputs.map(send) }),
  });
  const fleet = await openFleet(t, { v1: inBatches(works), v2: inBatches(throws) });
  fleet.addLoad(10);

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.same(await fleet.finish(), []);
});

t.test('a handler that always times out is rolled back', async (t) => {
  const fleet: Fleet = await openFleet(t, { ...MAILERS, v2: { mail: () => fleet.sleep(2100) } });
  fleet.addLoad(2, 'mail', { timeout: 2000 });

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.same(await fleet.finish(), []);
});

t.test('a handler that crashes its worker is rolled back', async (t) => {
  let isCrashing = false;
  const crashes = () => {
    isCrashing = true;
    return new Promise(() => {});
  };
  const fleet = await openFleet(t, { ...MAILERS, v2: { mail: crashes } });
  fleet.addLoad(5);
  await fleet.apply('v2');

  for (let i = 0; i < 2; i++) {
    await fleet.until(() => isCrashing);
    await fleet.crash('v2');
    isCrashing = false;
  }
  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.same(await fleet.finish(), []);
});

t.test('a broken version is rolled back after an outage at the start of its rollout', async (t) => {
  let isDown = false;
  const mail = (): string => (isDown ? throws() : works());
  const fleet = await openFleet(t, { v1: { mail }, v2: { mail: throws } });
  await fleet.begin('v2');
  fleet.addLoad(2, 'mail', { maxAttempts: 10 });

  isDown = true;
  await fleet.elapse(5000);
  isDown = false;

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.same(await fleet.finish(), []);
});

t.test('a new leader continues with the evidence of the old leader', async (t) => {
  const fleet = await openFleet(t, MAILERS, { managers: 3 });
  await fleet.begin('v2');
  fleet.addLoad(2);
  const countStrikes = () => fleet.service.probation?.tallies[0]?.strikes ?? 0;
  for (const strikes of [1, 3]) {
    await fleet.until(() => countStrikes() >= strikes);
    await fleet.failOver();
    t.ok(countStrikes() >= strikes);
  }

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.same(await fleet.finish(), []);
});

t.test('two services with the same broken handler do not pass tasks to each other', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  await fleet.rollOut('v1', {}, { spare: { command: ['v1'] } });
  fleet.addLoad(10, 'mail', { maxAttempts: 2 });

  t.equal(await fleet.rollOut('v2', {}, { spare: { command: ['v2'] } }), 'rolledBack');
  t.same(await fleet.finish(), []);
  t.same(fleet.programs, ['v1', 'v1', 'v1']);
});

t.test('a worker outside the service neither passes nor fails a version', async (t) => {
  for (const [outside, program, end] of [
    ['v1', 'v2', 'rolledBack'],
    ['v2', 'v3', 'complete'],
  ] as const) {
    const fleet = await openFleet(t, MAILERS);
    fleet.startWorker(outside);
    fleet.addLoad(5);
    t.equal(await fleet.rollOut(program), end);
  }
});

for (const [next, end] of [
  ['v3', 'complete'],
  ['v4', 'rolledBack'],
  ['v1', 'complete'],
] as const) {
  slow.test(`${next} is applied while the broken v2 is being compared`, async (t) => {
    const fleet = await openFleet(
      t,
      { ...MAILERS, v4: { mail: throws } },
      { service: { replicas: 1 } },
    );
    fleet.addLoad(5, 'mail', { maxAttempts: 2 });
    fleet.addLoad(1, 'mail', { maxAttempts: 1 });
    await fleet.apply('v2');
    await fleet.until(() => fleet.states['mail'] === 'comparing');

    t.equal(await fleet.rollOut(next), end);
    t.same(await fleet.finish(), []);
  });
}

t.test('the same broken file fails again, and its repair succeeds', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  fleet.addLoad(3);

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.equal(await fleet.rollOut('v3'), 'complete');
  t.same(fleet.states, { mail: 'passed' });
  t.same(await fleet.finish(), []);
  t.equal(fleet.cluster.state.services.onProbation.size, 0, 'nothing is routed any more');
});

t.test('a failed version gets no task while it waits for its replacement', async (t) => {
  let calls = 0;
  const programs = { ...MAILERS, v2: { mail: () => ++calls && throws() } };
  const fleet = await openFleet(t, programs, { slots: 1 });
  await fleet.apply('v2');
  await fleet.until(() => fleet.programs.join() === 'v1,v2,v2');
  fleet.addLoad(10);
  await fleet.until(() => fleet.service.rollout.state === 'rollingBack');

  const callsAtVerdict = calls;
  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.equal(calls, callsAtVerdict);
  t.same(await fleet.finish(), []);
});

for (const replicas of [1, 2])
  slow.test(
    `a broken version is rolled back although all ${replicas} old workers crash`,
    async (t) => {
      const fleet = await openFleet(t, MAILERS, { service: { replicas } });
      fleet.addLoad(2);
      await fleet.begin('v2');
      await fleet.until(() => fleet.service.servedVersions.includes(2));

      await fleet.crash('v1');
      t.equal(await fleet.untilRolledOut(), 'rolledBack');
      t.same(await fleet.finish(), []);
    },
  );
