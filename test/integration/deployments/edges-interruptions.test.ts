/**
 * The rare cases of the rules 16 to 23, 32 and 33 of src/model/deployment.ts.
 * unit/cluster/commands/deployments/rules.test.ts has the main case of each row.
 */

import { allAt, PRUNE, release, runs, scheduled, UPDATE } from '../../support/deployments/shop.ts';
import { openInRollback, openStuck, PORT, STUCK } from '../../support/deployments/situations.ts';
import { database, file, StateShop } from '../../support/deployments/state-shop.ts';
import t from '../../support/exact-tap.ts';

t.test('16: a file joins even if its pruned service has already stopped', async (t) => {
  const shop = await StateShop.open(file({ old: runs('v1', PORT) }));
  const renamed = file({ next: runs('slow', PORT) });
  await shop.begin(renamed, PRUNE);
  t.match(await shop.store(renamed, PRUNE), { deployment: 2 });
});

t.test('17: the schedules and removals of a superseded deployment are dropped', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(
    { services: { web: runs('slow') }, schedules: { digest: scheduled('v2') } },
    PRUNE,
  );
  await shop.deploy(file({ web: runs('v3') }));
  t.same(shop.changes, ['update service web']);
  t.same(shop.running(), { ...allAt('v1'), web: 'v3' });
  t.equal(shop.schedule().isPruned, false);
});

t.test('17: a later file can bring back a service that was already stopped', async (t) => {
  const shop = await StateShop.open(file({ old: runs('v1', PORT) }));
  await shop.begin(file({ next: runs('slow', PORT) }), PRUNE);
  await shop.deploy(file({ old: runs('v1', PORT) }), PRUNE);
  t.same(shop.running(), { old: 'v1' });
});

t.test('17: a service returns even if it has dropped its old version', async (t) => {
  const shop = await openStuck();
  for (let count = 3; count < 15; count++) {
    await shop.store(release('v2', { web: runs('slow'), worker: runs(`v${count}`) }));
    shop.run(1);
  }
  shop.crashWeb();
  t.same(shop.running(), allAt('v1'));
});

t.test('17: a file ends a deployment that is still going back', async (t) => {
  const shop = await openStuck();
  shop.crash('v2@n1:starting', 'shop.web');
  await shop.store(release('v3'));
  t.same(shop.states, ['succeeded', 'failed', 'progressing']);

  await shop.fail(release('crash'));
  t.same(shop.running(), allAt('v1'), 'the version that was going away is no target');
});

t.test('17: a failed fix takes only what the rollback has restored to its target', async (t) => {
  const at = (program: string) => release(program, { db: database(program) });
  const shop = await StateShop.open(at('v0'), at('v1'));
  await shop.deploy(release('v2', { db: database('v2'), mail: runs('v2') }));
  await shop.beginRollback();

  const db = { ...database('v2'), spreadBy: 'zone' };
  await shop.store(file({ web: runs('crash'), db, mail: runs('v3'), cache: runs('v3') }));
  shop.untilState('rollingBack');
  t.equal(shop.service('shop.web').version, 2, 'that is v1');
  t.equal(shop.service('shop.db').spreadBy, null);
  t.equal(shop.service('shop.mail').version, 1);
  t.same(shop.kept, {});
});

t.test('17: the rollback is not finished if a user has ended the fix', async (t) => {
  const shop = await openInRollback();
  await shop.begin(file({ web: runs('slow') }));
  shop.remove('web');
  shop.run(3);
  t.same(shop.states, ['succeeded', 'succeeded', 'superseded', 'failed']);
});

t.test('17: the rollback is not finished if a secret of the old definitions is gone', async (t) => {
  const secrets = ['KEY'];
  const shop = await openInRollback({
    ...release('v1', { web: runs('v1', { secrets }) }),
    secrets,
  });
  await shop.begin(file({ web: runs('slow') }));
  shop.accept({ type: 'removeSecret', id: 'shop:KEY' });
  shop.crashWeb();
  t.same(shop.running(), { web: 'v2', worker: 'v1', mail: 'v2', report: 'v2' });
  t.equal(shop.service('shop.web').version, 2);
  t.equal(shop.latest.number, 4);
});

t.test(
  '17: the rollback is finished after several fixes, whatever a user did before',
  async (t) => {
    const shop = await StateShop.open(release('v1'), release('v2'));
    await shop.begin(release('v2', { mail: runs('slow') }));
    shop.remove('mail');
    await shop.beginRollback({ to: 1 });
    await shop.store(file({ web: runs('slow') }));
    await shop.deploy(file({ web: runs('crash') }));
    t.same(shop.running(), allAt('v1'));
  },
);

t.test('17: a user can repeat a rollback that the cluster has failed to finish', async (t) => {
  const shop = await openInRollback();
  await shop.begin(file({ web: runs('slow') }));
  shop.reportExit(shop.find('v3@n1:starting', 'shop.web').instance.id, 1);
  shop.advanceDeployments();
  shop.nowMs += UPDATE.progressDeadline;
  shop.advanceDeployments();
  t.match(shop.latest, { rollbackTo: 1, state: 'progressing' });

  shop.remove('web');
  shop.untilState('failed');
  t.match(await shop.beginRollback(), { rollbackTo: 1 });
});

t.test('17: the rollback of a fix skips the release that the user was leaving', async (t) => {
  const shop = await openInRollback();
  await shop.deploy(release('v3'));
  await shop.rollBack();
  t.same(shop.running(), allAt('v1'));
});

t.test('17: once a fix has succeeded, a later failure returns to that fix', async (t) => {
  const shop = await openInRollback();
  await shop.deploy(release('v3'), PRUNE);
  await shop.fail(release('crash'));
  t.same(shop.running(), allAt('v3'));
});

t.test('18: a later file waits for an unchanged service that it has', async (t) => {
  const shop = await openStuck();
  await shop.begin(file({ web: runs('slow'), worker: runs('v3') }));
  t.equal(shop.latest.state, 'progressing');
});

t.test('18: a file without changes ends a deployment that hangs on another service', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v1', { mail: runs('slow') }));
  await shop.store(release('v1'));
  t.same(shop.states, ['succeeded', 'superseded', 'succeeded']);
});

t.test('19: a file without services that prunes some is a deployment', async (t) => {
  const shop = await openStuck();
  await shop.store({ schedules: { report: scheduled('v3') } }, PRUNE);
  t.same(shop.states, ['succeeded', 'superseded', 'succeeded']);
});

t.test('20: a scale changes neither a global nor an exclusive old version', async (t) => {
  for (const [fields, replicas] of [
    [{ mode: 'global' }, null],
    [{ exclusive: true }, 1],
  ] as const) {
    const shop = await StateShop.open(release('v1', { worker: runs('v1', fields) }));
    await shop.begin(release('v2', { web: runs('slow'), mail: runs('v2') }));
    shop.scale(3, 'shop.worker');
    shop.scale(2, 'shop.mail');
    shop.crashWeb();
    t.equal(shop.service('shop.worker').replicas, replicas);
  }
});

t.test('20: a scale that is refused leaves the old replicas alone', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(release('v2', { web: runs('slow'), worker: runs('v2', { exclusive: true }) }));
  t.match(shop.propose({ type: 'scaleService', id: 'shop.worker', replicas: 3 }), {
    code: 'serviceConflict',
  });
  shop.crashWeb();
  t.same(shop.running(), allAt('v1'));
});

t.test('20: the deployment follows a restart, and can still take the service back', async (t) => {
  const restart = { type: 'restartService', id: 'shop.worker', requestId: 'r' } as const;
  const shop = await openStuck();
  shop.accept(restart);
  shop.finishWeb();

  const failing = await openStuck();
  failing.accept(restart);
  failing.crashWeb();
  t.same(failing.running(), allAt('v1'));
});

t.test('21: a service that a user has rolled back stays at the chosen version', async (t) => {
  const shop = await StateShop.open(release('v0'), release('v1'));
  await shop.begin(STUCK);
  shop.accept({ type: 'rollbackService', id: 'shop.web', version: 1, requestId: 'r' });
  shop.accept({ type: 'restartService', id: 'shop.web', requestId: 's' });
  shop.untilState('failed');
  shop.run(2);
  t.same(shop.running(), { ...allAt('v1'), web: 'v0' });
  t.match(shop.latest.failure, { serviceId: 'shop.web', cause: 'serviceRolledBack' });
});

t.test('21: what a user has done is named before an earlier failure', async (t) => {
  const shop = await openStuck();
  shop.reportExit(shop.find('v2@n1:starting', 'shop.web').instance.id, 1);
  shop.nowMs += 1;
  shop.remove('worker');
  t.match(shop.latest.failure, { serviceId: 'shop.worker', cause: 'serviceRemoved' });
});

t.test('21: a rollback to the current version changes nothing', async (t) => {
  const shop = await openStuck();
  shop.accept({ type: 'rollbackService', id: 'shop.worker', version: 2, requestId: 'r' });
  shop.crashWeb();
  t.same(shop.running(), allAt('v1'));
});

t.test('23: a file that leaves one service does not remove the history', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const parts = [{ type: 'removeService', id: 'shop.web' }] as const;
  shop.accept({ type: 'applyManifest', application: 'shop', parts, adopts: [], replace: false });
  t.same(shop.states, ['succeeded', 'succeeded']);
});

t.test('23: a file without parts does not remove the history', async (t) => {
  const shop = await StateShop.open({ schedules: { report: scheduled('v1') } });
  shop.accept({
    type: 'applyManifest',
    application: 'shop',
    parts: [],
    adopts: [],
    replace: false,
  });
  t.same(shop.states, ['succeeded']);
});

t.test('23: a schedule that the removal has not seen is no longer held back', async (t) => {
  const shop = await StateShop.open({ ...release('v1'), services: { web: runs('v1') } });
  await shop.begin(file({ web: runs('slow') }), PRUNE);
  const parts = [{ type: 'removeService', id: 'shop.web' }] as const;
  shop.accept({ type: 'applyManifest', application: 'shop', parts, adopts: [], replace: false });
  t.equal(shop.schedule().isPruned, false);
});

t.test('33: the first deployment can return to any part that ran before', async (t) => {
  for (const before of [file({ mail: runs('v1') }), { schedules: { digest: scheduled('v1') } }]) {
    const shop = await StateShop.open();
    shop.recordsDeployments = false;
    await shop.begin(before);
    const running = shop.running();
    shop.recordsDeployments = true;
    await shop.deploy(release('v2'));
    await shop.rollBack();
    t.same(shop.running(), running);
  }
});

t.test('33: a version that is unproven at the first deployment is no target', async (t) => {
  const shop = await StateShop.open();
  shop.recordsDeployments = false;
  await shop.begin(release('v1'));
  await shop.begin(STUCK);
  shop.recordsDeployments = true;
  await shop.begin(file({ web: runs('v3'), worker: runs('slow') }));
  shop.crash('v3@n1:starting', 'shop.worker');
  shop.untilState('failed');
  t.same(shop.running(), { ...allAt('v2'), web: 'v1' });
});
