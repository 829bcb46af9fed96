/** A cold process is not a bad version (src/model/services/probation.ts). */

import t, { type Test } from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import {
  type Fleet,
  type FleetOptions,
  MAILERS,
  openFleet,
  throws,
  works,
} from '../../support/probation/fleet.ts';
import { slow } from '../../support/slow.ts';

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

slow.test('a version that is cold for 70 s needs a longer warmUp', async (t) => {
  for (const [update, end] of [
    [{}, 'rolledBack'],
    [{ warmUp: '80s' }, 'complete'],
  ] as const) {
    const fleet = await openColdFleet(t, 70_000, works);
    fleet.addLoad(1);
    t.equal(await fleet.rollOut('v2', { update }), end);
    t.same(await fleet.finish(), []);
  }
});

t.test('a cold version that meets a single burst of jobs is deployed', async (t) => {
  const fleet = await openColdFleet(t, 8000, works);
  await fleet.begin('v2');
  for (let i = 0; i < 20; i++) await fleet.submit();

  t.equal(await fleet.untilRolledOut(), 'complete');
  t.same(await fleet.finish(), []);
});

t.test('a warm version gets the time to finish a slow job', async (t) => {
  const fleet: Fleet = await openColdFleet(t, 25_000, () => fleet.sleep(40_000));
  fleet.addLoad(1);
  t.equal(await fleet.rollOut('v2'), 'complete');
});

t.test(
  'the new version continues after its pause although the old workers stay full',
  async (t) => {
    const oldMail = () => fleet.sleep(100_000);
    const fleet: Fleet = await openColdFleet(t, 4000, works, { oldMail, slots: 1 });
    await fleet.begin('v2');
    for (let i = 0; i < 10; i++) await fleet.submit();

    await fleet.elapse(6000);
    t.same(fleet.states, { mail: 'passed' });
  },
);

t.test('the error names the settings that help, even after a long error of a task', async (t) => {
  const mail = () => Promise.reject(new Error('refused '.repeat(100)));
  const fleet = await openFleet(t, { ...MAILERS, v2: { mail } });
  fleet.addLoad(0.5);
  t.equal(await fleet.rollOut('v2'), 'rolledBack');

  const advice =
    /refused.*raise update\.warmUp.*update\.maxSurge to 0.*update\.probation to false$/;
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
