/** A service remembers which of its versions have failed. */

import { VERSION_10 } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { Rollout } from '../../../../support/probation/rollout.ts';

const failUpdate = (rollout: Rollout): Rollout =>
  rollout.update().change({ failure: 'no progress' }).complete();

t.test('a failed version is remembered through later rollouts, until it succeeds', async (t) => {
  const rollout = failUpdate(new Rollout()).update().update().complete();
  t.same(rollout.service.failedVersions, [2], 'version 3 was only abandoned');

  t.same(rollout.rollBack('mailer', 2).complete().service.failedVersions, []);
});

t.test('a failed version is forgotten when the service drops it', async (t) => {
  const rollout = failUpdate(new Rollout());
  while (rollout.service.versions.some(({ number }) => number === 2)) rollout.update().complete();
  t.same(rollout.service.failedVersions, []);
});

t.test('nothing is recorded before the upgrade is finished', async (t) => {
  const rollout = new Rollout();
  rollout.state.version = VERSION_10;
  t.notOk('failedVersions' in failUpdate(rollout).update().service);
});
