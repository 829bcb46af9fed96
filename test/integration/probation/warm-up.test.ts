/** A cold process is not a bad version (docs/reference/probation-rules.md#the-verdict). */

import { taskId } from '../../../src/model/ids.js';
import { must } from '../../../src/model/invariant.js';
import { findVerdict } from '../../../src/model/probation.js';
import t, { type Test } from '../../exact-tap.js';
import { containing } from '../../pattern.js';
import { slow } from '../../slow.js';
import {
  type Fleet,
  type FleetOptions,
  MAILERS,
  openFleet,
  throws,
  works,
} from '../../unit/probation/fleet.js';

/** Calls on the new version fail for `coldMs` after its first call, and then run `mail`. */
async function openColdFleet(
  t: Test,
  coldMs: number,
  mail: (input: number) => unknown,
  { oldMail = works, ...options }: FleetOptions & { oldMail?: typeof mail } = {},
): Promise<Fleet> {
  let firstCallAt: number | undefined;
  const coldMail = (input: number) => {
    firstCallAt ??= fleet.nowMs;
    return fleet.nowMs - firstCallAt < coldMs ? throws() : mail(input);
  };
  const programs = { v1: { mail: oldMail }, v2: { mail: coldMail } };
  const fleet: Fleet = await openFleet(t, programs, options);
  return fleet;
}

for (const perSecond of [2, 1 / 8]) {
  slow.test(`a version that is cold for 29 s is deployed (${perSecond} jobs/s)`, async (t) => {
    const fleet = await openColdFleet(t, 29_000, works);
    fleet.addLoad(perSecond);

    t.equal(await fleet.rollOut('v2'), 'complete');
    t.same(await fleet.finish(), []);
  });
}

async function submitBurst(fleet: Fleet, options = {}): Promise<void> {
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) await fleet.submit('mail', options);
  await fleet.elapse(10_000);
}

/** A job with a deadline never waits for the end of a warm-up. */
const withDeadline = ({ nowMs }: Fleet) => ({
  deadline: new Date(1_700_000_025_000 + nowMs).toISOString(),
});

const countUnfinished = ({ jobIds, cluster }: Fleet): number =>
  jobIds.filter((id) => cluster.state.tasks.has(taskId(id))).length;

t.test('the last job of a burst waits for the warm-up, and the version passes', async (t) => {
  const fleet = await openColdFleet(t, 8000, works);
  await submitBurst(fleet);
  t.equal(countUnfinished(fleet), 1);
  t.match(await fleet.explain('job-2'), /warming up/);

  await fleet.elapse(21_000);
  t.same(fleet.states, { mail: 'passed' });
  t.equal(await fleet.untilRolledOut(), 'complete');
  t.same(await fleet.finish(), []);
});

t.test('that job stops waiting when another job has succeeded on the new version', async (t) => {
  const fleet = await openColdFleet(t, 8000, works);
  await submitBurst(fleet);
  await fleet.submit();
  await fleet.elapse(1000);
  t.equal(countUnfinished(fleet), 0);
});

t.test('that job does not wait if jobs fail on the old version too', async (t) => {
  const fleet = await openColdFleet(t, 8000, throws, { oldMail: throws });
  await submitBurst(fleet);
  t.equal(countUnfinished(fleet), 0);
});

t.test('a job with a deadline does not wait, and a cold version is not blamed', async (t) => {
  const fleet = await openColdFleet(t, 8000, works);
  await submitBurst(fleet, withDeadline(fleet));
  t.equal(countUnfinished(fleet), 0);
  t.equal(await fleet.untilRolledOut(), 'complete');
});

t.test('a job of an ordered queue does not wait', async (t) => {
  const fleet = await openColdFleet(t, 8000, works);
  await fleet.cluster.call('apply', { body: { queues: { mail: { ordered: true } } } });
  await submitBurst(fleet);
  t.equal(countUnfinished(fleet), 0);
});

t.test('a warm version gets the time to finish a slow job', async (t) => {
  const fleet: Fleet = await openColdFleet(t, 25_000, () => fleet.sleep(40_000));
  fleet.addLoad(1);
  t.equal(await fleet.rollOut('v2'), 'complete');
});

t.test('a warm version gets the time to finish the slow retry of its last trial', async (t) => {
  const fleet: Fleet = await openColdFleet(t, 9000, () => fleet.sleep(40_000));
  await fleet.begin('v2');
  for (let i = 0; i < 3; i++) await fleet.submit();
  await fleet.elapse(8000);
  await fleet.submit('mail', { backoff: { delay: 2000, jitter: 0 } });
  await fleet.elapse(400);
  await fleet.submit();

  t.equal(await fleet.untilRolledOut(), 'complete');
});

t.test('a bad input just after the warm-up does not confirm the failures before it', async (t) => {
  let badInput: number | undefined;
  const mail = (input: number) => (input === badInput ? throws() : works());
  const fleet = await openColdFleet(t, 29_000, mail, { oldMail: mail });
  await fleet.begin('v2');
  for (let i = 0; i < 8; i++) {
    await fleet.submit('mail', withDeadline(fleet));
    await fleet.elapse(2000);
  }
  await fleet.elapse(15_000);
  t.same(fleet.states, { mail: 'comparing' });

  badInput = fleet.jobIds.length;
  await fleet.submit('mail', { backoff: { delay: 4000, jitter: 0 } });
  await fleet.elapse(3000);
  t.equal(findVerdict(must(fleet.service.probation, 'it has begun'), fleet.nowMs), null);
  await fleet.elapse(3000);
  await fleet.submit();
  t.equal(await fleet.untilRolledOut(), 'complete');
});

t.test('trials continue after their pause although the old workers stay full', async (t) => {
  const oldMail = (input: number) => fleet.sleep(input < 10 ? 10 : 100_000);
  const fleet: Fleet = await openColdFleet(t, 4000, works, { oldMail, slots: 1 });
  await fleet.begin('v2');
  for (let i = 0; i < 10; i++) await fleet.submit();
  await fleet.elapse(3000);
  for (let i = 0; i < 3; i++) await fleet.submit();

  await fleet.elapse(6000);
  t.same(fleet.states, { mail: 'passed' });
});

t.test('the error names the settings that help, even after a long error of a task', async (t) => {
  const mail = () => Promise.reject(new Error('refused '.repeat(100)));
  const fleet = await openFleet(t, { ...MAILERS, v2: { mail } });
  fleet.addLoad(0.5);
  t.equal(await fleet.rollOut('v2'), 'rolledBack');

  const advice = /refused.*after the warm-up.*update\.maxSurge to 0.*update\.probation to false$/;
  const { deployments } = await fleet.cluster.call('listDeployments', { params: { id: 'shop' } });
  t.match(deployments[0]?.failure?.reason, advice);
  t.match((await fleet.cluster.get('shop.worker')).rollout.failure?.reason, advice);
});

t.test('a version that has crashed gets no advice about probation', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  await fleet.begin('v3');
  for (let i = 0; i < 2; i++) {
    await fleet.until(() => fleet.programs.includes('v3'));
    await fleet.crash('v3');
  }

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  t.notMatch((await fleet.cluster.get('shop.worker')).rollout.failure?.reason, /probation/);
});

t.test('the error about a missing worker names the setting for a lock', async (t) => {
  const fleet = await openFleet(t, MAILERS);
  t.equal(
    await fleet.rollOut('waitForLock', { update: { progressDeadline: 70_000 } }),
    'rolledBack',
  );
  t.match(fleet.service.rollout.failure?.reason, containing('set update.maxSurge to 0'));
});
