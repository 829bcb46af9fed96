/** The worker of the service `shop.worker` also runs the tasks of the queue `b-mail`. */

import { type Fleet, MAILERS, openFleet } from '../../../../support/probation/fleet.ts';
import { callerOf } from '../../../../support/services/service-cluster.ts';
import { slow } from '../../../../support/slow.ts';

const DETAILS = /job-\d|user is undefined|b-mail/;
const READS = [
  ['getService', 'shop.worker'],
  ['listServices', ''],
  ['listDeployments', 'shop'],
  ['getAlerts', ''],
  ['getOverview', ''],
] as const;

/** The routes that show the id or the error of a task to a reader with these queues. */
async function listRevealing({ cluster }: Fleet, queues: string[]): Promise<string[]> {
  const names: string[] = [];
  for (const [name, id] of READS) {
    const response = await cluster.call(name, { params: { id } }, callerOf('read', queues));
    if (DETAILS.test(JSON.stringify(response))) names.push(name);
  }
  return names;
}

slow.test("a probation shows another team's tasks only to those who may see them", async (t) => {
  const fleet = await openFleet(t, MAILERS);
  fleet.addLoad(2, 'mail', { queue: 'b-mail' });
  await fleet.begin('v2');
  await fleet.until(() => fleet.states['mail'] === 'comparing');
  t.same(await listRevealing(fleet, ['shop.*']), [], 'during the comparison');

  t.equal(await fleet.untilRolledOut(), 'rolledBack');
  await fleet.finish();
  t.same(await listRevealing(fleet, ['shop.*']), []);
  t.same(
    await listRevealing(fleet, ['shop.*', 'b-*']),
    READS.map(([name]) => name),
  );

  const reader = callerOf('read', ['shop.*']);
  t.match(await fleet.cluster.call('getService', { params: { id: 'shop.worker' } }, reader), {
    rollout: { failure: { reason: /queues that your token cannot see/ } },
    probation: { handlers: [{ handler: 'mail', state: 'failed', error: null, taskId: null }] },
  });

  await fleet.rollOut('v3');
  t.same(await listRevealing(fleet, ['shop.*']), [], 'nor in the history, after a later release');
});
