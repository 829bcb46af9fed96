/** A channel must survive a rollback to a release that knows fewer codes of alerts. */

import { updateProblems } from '../../../../src/manager/notify/problems.ts';
import { type AlertCode, createAlert } from '../../../../src/model/alert.ts';
import t from '../../../support/exact-tap.ts';
import { NotifyingCluster } from './receivers.ts';

t.test('a stored code that this release does not know stops nothing', async (t) => {
  const cluster = await NotifyingCluster.open();
  const { services, sim } = cluster;
  await cluster.add('moved');

  // Store a problem with an unknown code in both channels, as a later release might have done.
  const problems = updateProblems([], {
    nowMs: 0,
    alerts: [createAlert('queueFull', 'mail', '')],
    observingSince: 0,
    isHidden: () => false,
    isMuted: false,
  }).map((problem) => ({ ...problem, alert: { ...problem.alert, code: 'unknown' as AlertCode } }));
  for (const { name: id, revision } of services.state.notifications.channels.values()) {
    const command = { type: 'recordChannel', id, revision, problems, lastDelivery: null } as const;
    await sim.wait(sim.leader.replica.propose([command], 1));
  }

  // One channel keeps its receiver, and the other moves to the receiver `other`.
  await cluster.add('moved', { url: 'https://example.com/other' });
  await services.join('w1', 'a');
  services.kill('w1');
  await cluster.elapse(90);

  t.same(cluster.headings(), [['PROBLEM: node w1']]);
  t.same(cluster.headings('other'), [['PROBLEM: node w1']]);
});
