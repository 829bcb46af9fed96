/** A rollout that upgrades the workers from 0.12.0, and adds an irreversible step. */

import t from '../../../../support/exact-tap.ts';
import { Rollout } from '../../../../support/probation/rollout.ts';

t.test('a retry stays on the new version if only that version understands the task', async (t) => {
  const capabilities = { programs: false, handlers: ['mail'], features: ['release-0.12.0'] };
  const rollout = Rollout.begin({}, { capabilities });
  const id = rollout.write(rollout.start('new'), { kind: 'irreversible', name: 'ship' });
  rollout.fail(id, {});

  t.same(rollout.wait(30_000).place(), ['new']);
});
