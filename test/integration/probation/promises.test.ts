/** Good releases go through, and probation changes no promise (src/model/services/probation.ts). */

import { z } from 'zod';
import { hasFailedOnNew } from '../../../src/model/services/probation.ts';
import { NonRetryableError, RetryAfterError } from '../../../src/worker/executors/errors.ts';
import t from '../../support/exact-tap.ts';
import { type Fleet, MAILERS, openFleet, throws, works } from '../../support/probation/fleet.ts';
import { slow } from '../../support/slow.ts';

const OFF = { update: { probation: false } };
/** Two replicas need `minHealthyTime` each, and a moment to start and to stop. */
const USUAL_ROLLOUT_MS = 23_000;

async function timeRollout(fleet: Fleet, ...file: Parameters<Fleet['apply']>): Promise<number> {
  const startedAt = fleet.nowMs;
  const end = await fleet.rollOut(...file);
  return end === 'complete' ? fleet.nowMs - startedAt : Number.POSITIVE_INFINITY;
}

t.test('without jobs, a rollout is not delayed, and its handlers are untried', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  t.ok((await timeRollout(fleet, 'v3')) < USUAL_ROLLOUT_MS);
  t.same(fleet.states, { mail: 'untried' });
});

t.test('a long job delays a rollout by at most 20 s', async (t) => {
  const v2 = { render: (): Promise<void> => fleet.sleep(3_600_000) };
  const fleet: Fleet = await openFleet(t, { v1: { render: works }, v2 });
  await fleet.submit('render', { delay: 2000 });

  t.ok((await timeRollout(fleet, 'v2')) < USUAL_ROLLOUT_MS + 20_000);
  t.same(fleet.states, { render: 'untried' });
});

t.test('a rollout waits a minute after a failure, and not for its long backoff', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  await fleet.submit('mail', { delay: 2000, backoff: { delay: 3_600_000 } });

  t.ok((await timeRollout(fleet, 'v2')) < USUAL_ROLLOUT_MS + 60_000);
  t.same(fleet.states, { mail: 'inconclusive' });
});

t.test('an outage delays a rollout by at most 30 s', async (t) => {
  const fleet = await openFleet(t, { v1: { mail: throws }, v2: { mail: throws } });
  fleet.addLoad(2);
  t.ok((await timeRollout(fleet, 'v2')) < USUAL_ROLLOUT_MS + 30_000);
  t.same(fleet.states, { mail: 'inconclusive' });
});

t.test('an outage that ends between the two versions does not fail the rollout', async (t) => {
  let failures = 6;
  const mail = () => (failures-- > 0 ? throws() : works());
  const v1 = { mail: (): Promise<string> => fleet.sleep(2000).then(mail) };
  const fleet: Fleet = await openFleet(t, { v1, v2: { mail } });
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) await fleet.submit();
  t.same(await fleet.finish(), []);

  await fleet.submit();
  t.equal(await fleet.untilRolledOut(), 'complete');
});

slow.test('after an outage, the verdict waits for a slow job on the new version', async (t) => {
  let failures = 6;
  const mail = (): Promise<void> => (failures-- > 0 ? throws() : fleet.sleep(20_000));
  const fleet: Fleet = await openFleet(t, { v1: { mail }, v2: { mail } });
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) await fleet.submit();
  await fleet.until(() => failures <= 0);
  fleet.addLoad(0.5);

  t.equal(await fleet.untilRolledOut(), 'complete');
});

t.test(
  'a handler whose only task has failed its only attempt is not shown as untried',
  async (t) => {
    const fleet = await openFleet(t, { v1: { mail: works }, v2: { pay: throws } });
    await fleet.submit('pay', { maxAttempts: 1 });

    t.ok((await timeRollout(fleet, 'v2')) < USUAL_ROLLOUT_MS);
    t.same(fleet.states, { pay: 'inconclusive' });
  },
);

t.test(
  'jobs with one attempt may use new workers after 30 s, and explain says why not before',
  async (t) => {
    const handlers = { render: (): Promise<void> => fleet.sleep(3_600_000) };
    const fleet: Fleet = await openFleet(t, { v1: handlers, v2: handlers }, { slots: 5 });
    for (let i = 0; i < 15; i++) await fleet.submit('render', { maxAttempts: 1 });
    await fleet.begin('v2', { update: { minHealthyTime: 60_000 } });

    await fleet.elapse(28_000);
    t.equal(fleet.cluster.state.counts.pending, 5);
    t.match(await fleet.explain('job-14'), /has room, but its version is on probation/);
    await fleet.elapse(3000);
    t.equal(fleet.cluster.state.counts.pending, 0);
  },
);

t.test(
  'a task with one attempt waits for an old worker, even if a new worker is free',
  async (t) => {
    const programs = { ...MAILERS, v1: { mail: (): Promise<void> => fleet.sleep(700) } };
    const fleet: Fleet = await openFleet(t, programs, { slots: 1 });
    fleet.addLoad(2, 'mail', { maxAttempts: 1 });
    fleet.addLoad(1);

    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    t.same(await fleet.finish(), []);
  },
);

t.test('a NonRetryableError is not repeated, and a RetryAfterError is obeyed', async (t) => {
  const v2 = {
    pay: () => Promise.reject(new NonRetryableError('no such card')),
    mail: () => Promise.reject(new RetryAfterError('too many mails', 5000)),
  };
  const fleet = await openFleet(t, { v1: { pay: works, mail: works }, v2 });
  await fleet.begin('v2');
  const ids = [await fleet.submit('pay'), await fleet.submit('mail')];

  await fleet.elapse(4000);
  for (const id of ids) t.equal((await fleet.getTask(id)).attempts.length, 1);
  const failed = fleet.service.probation?.tallies.filter(hasFailedOnNew);
  t.same(
    failed?.map(({ handler }) => handler),
    ['pay'],
  );
});

t.test('an ordered queue keeps its order, and runs one task at a time', async (t) => {
  const calls: number[] = [];
  const v1 = { mail: (input: number) => calls.push(input) };
  const fleet = await openFleet(t, {
    v1,
    v2: { mail: (input: number) => calls.push(input) && throws() },
  });
  await fleet.cluster.call('apply', { body: { queues: { mail: { ordered: true } } } });
  fleet.addLoad(5, 'mail', { group: 'ann' });

  t.equal(await fleet.rollOut('v2'), 'rolledBack');
  t.same(await fleet.finish(), []);
  t.same(
    calls,
    calls.toSorted((a, b) => a - b),
  );
});

t.test('without an old worker, ordinary retries apply, and nothing is compared', async (t) => {
  const fleet = await openFleet(t, MAILERS, { service: { replicas: 1, update: { maxSurge: 0 } } });
  await fleet.begin('v2');
  t.same(fleet.programs, ['v2']);
  const id = await fleet.submit();

  t.equal(await fleet.untilRolledOut(), 'complete');
  t.same(fleet.states, { mail: 'inconclusive' });
  const { attempts } = await fleet.getTask(id);
  t.same(
    attempts.map(({ outcome }) => outcome),
    ['failed', 'failed', 'failed'],
  );
});

t.test('probation can be turned off, but not before the upgrade is finished', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  t.notOk('probation' in fleet.service.update, 'the default is not stored');
  fleet.addLoad(2);
  t.equal(await fleet.rollOut('v2', OFF), 'complete');
  t.same(fleet.states, {});
});

for (const route of ['rollbackService', 'rollbackApplication'] as const) {
  slow.test(`${route} to a broken version is not judged`, async (t) => {
    const fleet = await openFleet(t, { v1: { mail: throws }, v2: { mail: works } });
    fleet.addLoad(2);
    t.equal(await fleet.rollOut('v2'), 'complete');

    const id = route === 'rollbackService' ? 'shop.worker' : 'shop';
    await fleet.cluster.call(route, { params: { id }, body: {} });
    t.equal(await fleet.untilRolledOut(), 'complete');
    t.same([fleet.programs, fleet.states], [['v1', 'v1'], {}]);
  });
}

/** The inputs of the fleet's jobs are numbers. */
const ACCEPTS = { mail: { input: z.number(), run: works } };
const REJECTS = { mail: { input: z.string(), run: works } };
const AFTER_WEB = [{ dependsOn: ['web'] }, { web: { command: ['serve'] } }] satisfies [
  object,
  object,
];

t.test('a new kind of input waits for a version whose rollout has not begun', async (t) => {
  const fleet = await openFleet(t, { v1: REJECTS, v2: ACCEPTS });
  await fleet.apply('v2', ...AFTER_WEB);
  fleet.addLoad(3);
  fleet.addLoad(1, 'mail', { maxAttempts: 1 });

  await fleet.elapse(5000);
  t.same(fleet.programs, ['v1', 'v1']);
  t.match(await fleet.explain('job-0'), /waiting for the version that is being rolled out/);
  t.equal(await fleet.untilRolledOut(), 'complete');
  t.same(await fleet.finish(), []);
});

slow.test('waiting inputs do not hold up the inputs that the old version accepts', async (t) => {
  const fleet = await openFleet(t, { v1: REJECTS, v2: ACCEPTS });
  await fleet.apply('v2', { beforeRollout: { command: ['migrate'] } });
  for (let i = 0; i < 600; i++) await fleet.submit('mail', { delay: 2000 });
  await fleet.elapse(3000);
  const id = await fleet.submit('mail', {
    run: { type: 'handler', name: 'mail', input: 'old' },
    delay: 500,
  });

  await fleet.elapse(3000);
  t.equal((await fleet.getTask(id)).state, 'succeeded');
});

t.test('a rejected input fails if the new version rejects it too, or never comes', async (t) => {
  for (const program of ['v2', 'crash']) {
    const fleet = await openFleet(t, { v1: REJECTS, v2: REJECTS });
    await fleet.apply(program, ...AFTER_WEB);
    await fleet.submit();
    t.match(await fleet.finish(), [/job-0: .*expected string/]);
  }
});

t.test(
  'a version that rejects the inputs that the old version accepts is rolled back',
  async (t) => {
    const fleet = await openFleet(t, { v1: ACCEPTS, v2: REJECTS });
    fleet.addLoad(5);
    t.equal(await fleet.rollOut('v2'), 'rolledBack');
    t.same(await fleet.finish(), []);
  },
);
