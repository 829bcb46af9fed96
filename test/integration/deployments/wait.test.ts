/** How the SDK waits for a deployment. shop.ts explains the helpers. */

import { waitForDeployment } from '../../../src/client/services/deployment.ts';
import { QuorateError } from '../../../src/protocol/errors.ts';
import type { DeploymentView } from '../../../src/protocol/schemas/deployments.ts';
import { release, runs, Shop } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';

/** Waits for two seconds, and gets these responses in turn. The last response is repeated. */
async function waitWith(...responses: (DeploymentView | Error)[]): Promise<DeploymentView> {
  const read = async (): Promise<DeploymentView> => {
    const response = responses.length > 1 ? responses.shift() : responses[0];
    if (response === undefined || response instanceof Error) throw response;
    return response;
  };
  const clock = new ManualClock();
  const waiting = waitForDeployment(read, clock, { timeout: '2s' });
  await Promise.allSettled([waiting, clock.advance(3000)]);
  return waiting;
}

t.test('the wait outlasts an outage, and reports each way in which it can end', async (t) => {
  const shop = await Shop.open();
  const succeeded = await shop.deploy(release('v1'));
  await shop.apply(release('v2', { worker: runs('crash', { dependsOn: ['web'] }) }));
  const progressing = await shop.until('progressing');
  const rollingBack = await shop.until('rollingBack');
  const failed = await shop.until('failed');
  const outage = new QuorateError('noLeader', 'no response');

  t.equal(await waitWith(progressing, outage, succeeded), succeeded);
  await t.rejects(waitWith(progressing), { code: 'rolloutIncomplete' });
  await t.rejects(waitWith(rollingBack), { code: 'rolloutFailed', message: /is being taken back/ });
  await t.rejects(waitWith(rollingBack, failed), {
    code: 'rolloutFailed',
    message: /^deployment 2 of shop has failed. Service shop.worker/,
  });
  await t.rejects(waitWith({ ...failed, state: 'superseded' }), { message: /superseded/ });
});
