/**
 * A channel must survive a rollback to a release that knows fewer codes and formats.
 *
 * `since` is the cluster version that has introduced a code or format. Each cluster here begins
 * with the channel `ops`, and `elapse` takes seconds.
 */

import { updateProblems } from '../../../../src/manager/notify/problems.js';
import { type AlertCode, createAlert } from '../../../../src/model/alert.js';
import { ALERT_KINDS } from '../../../../src/model/alert-kinds.js';
import { FORMAT_VERSIONS } from '../../../../src/model/channel.js';
import t from '../../../exact-tap.js';
import { NotifyingCluster } from './receivers.js';

const FUTURE_VERSION = 99;

/** Makes a row look as if a later release had added it. Returns the function that undoes this. */
function postpone(row: { readonly since: number }): () => void {
  const { since } = row;
  Object.assign(row, { since: FUTURE_VERSION });
  return () => Object.assign(row, { since });
}

t.test('a new code is sent at once, but is stored only from its cluster version', async (t) => {
  t.teardown(postpone(ALERT_KINDS.nodeLost));
  const cluster = await NotifyingCluster.open();
  const { services } = cluster;
  const listStored = () => services.state.notifications.channels.get('ops')?.problems;

  await services.join('w1', 'a');
  services.kill('w1');
  await cluster.elapse(90);
  t.same(cluster.headings(), [['PROBLEM: node w1']]);
  t.same(listStored(), []);

  await services.setVersion({ ...services.state.version, number: FUTURE_VERSION });
  await cluster.elapse(10);
  t.match(listStored(), [{ announced: { code: 'nodeLost' } }]);
});

t.test('a channel cannot name a code or a format before its cluster version', async (t) => {
  t.teardown(postpone(ALERT_KINDS.queueLate));
  t.teardown(postpone(FORMAT_VERSIONS.discord));
  const cluster = await NotifyingCluster.open();
  const refusal = { code: 'upgradeUnfinished' };

  await t.rejects(cluster.add('new', { include: ['queueLate'] }), refusal);
  await t.rejects(cluster.add('new', { exclude: ['queueLate'] }), refusal);
  await t.rejects(cluster.add('new', { format: 'discord' }), refusal);
});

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
