/** The grant `controlsQueues`, with real tokens over HTTP. */

import { QuorateClient } from '../../../../src/client/index.ts';
import { readConsoleKey } from '../../../../src/manager/keys/console-key.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import { mayCall, type RouteName, routes } from '../../../../src/protocol/routes.ts';
import type { CreateTokenBody } from '../../../../src/protocol/schemas/access.ts';
import { VERSION_10 } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

const DENIED = { code: 'permissionDenied' };

const cluster = await InProcessCluster.open(t, 1, { tokens: true });
const key = must(readConsoleKey(cluster.directoryOf(1)), 'the manager has left its key');
const connect = (token: string) =>
  cluster.closing(new QuorateClient({ managers: [key.address], token }));
const admin = connect(key.token);
const connectAs = async (body: CreateTokenBody) => connect((await admin.tokens.create(body)).token);

const web = await connectAs({
  name: 'web',
  role: 'submit',
  queues: ['mail-*'],
  controlsQueues: true,
});

t.test(
  'the grant pauses and resumes its queues and groups, and updates their limits',
  async (t) => {
    const limits = {
      concurrency: 3,
      rateLimit: { max: 14, per: 1000 },
      perGroup: { concurrency: 1 },
      groupLimits: { acme: { concurrency: 2 } },
      maxPending: 100,
    };
    await web.queues.update('mail-a', limits);
    await web.queues.pause('mail-a');
    await web.queues.pauseGroup('mail-a', 'acme');
    t.match(await admin.queues.get('mail-a'), {
      settings: limits,
      paused: true,
      pausedGroups: ['acme'],
    });

    await web.queues.resume('mail-a');
    t.equal((await web.queues.resumeGroup('mail-a', 'acme')).pausedAt, undefined);
    t.equal((await admin.queues.get('mail-a')).paused, false);

    t.match(await web.tokens.whoAmI(), { role: 'submit', controlsQueues: true });
    t.match(
      (await admin.tokens.list()).find(({ name }) => name === 'web'),
      { controlsQueues: true },
    );
  },
);

t.test('the grant changes no other setting, and no queue of another team', async (t) => {
  const { settings } = await admin.queues.upsert('mail-b', { retention: { failed: '30d' } });
  for (const changes of [
    { retention: { failed: 0 } },
    { retention: null },
    { defaults: { maxAttempts: 1 } },
    { weight: 2 },
    { weight: null },
    { ordered: true },
    { haltOnFailure: false },
  ]) {
    const refusal = { ...DENIED, path: Object.keys(changes) };
    await t.rejects(web.queues.update('mail-b', { concurrency: 1, ...changes }), refusal);
  }
  await t.rejects(web.queues.upsert('mail-b', { concurrency: 1 }), DENIED);
  await t.rejects(web.queues.reset('mail-b'), DENIED);
  await t.rejects(web.apply({ queues: { 'mail-b': { concurrency: 1 } } }), DENIED);
  await t.rejects(web.purgeTasks(0, { queue: 'mail-b' }), DENIED);
  await t.rejects(web.submit({ run: ['true'], queue: 'mail-b' }), DENIED);
  t.strictSame((await admin.queues.get('mail-b')).settings, settings);

  await t.rejects(web.queues.update('billing', { concurrency: 1 }), DENIED);
  await t.rejects(web.queues.pause('billing'), DENIED);
  await t.rejects(web.queues.resume('billing'), DENIED);
  await t.rejects(web.queues.pauseGroup('billing', 'acme'), DENIED);
  await t.rejects(web.queues.resumeGroup('billing', 'acme'), DENIED);
});

t.test("the grant cannot join, leave or change another team's limit", async (t) => {
  await admin.queues.upsert('ses', { concurrency: 5 });
  await admin.queues.upsert('mail-quota', { concurrency: 5 });
  await admin.queues.upsert('mail-bound', { limitedBy: 'ses' });

  await t.rejects(web.queues.update('mail-free', { limitedBy: 'ses' }), DENIED);
  await t.rejects(web.queues.update('mail-bound', { limitedBy: null }), DENIED);
  await t.rejects(web.queues.update('mail-bound', { limitedBy: 'mail-quota' }), DENIED);
  await t.rejects(web.queues.update('ses', { concurrency: 99 }), DENIED);

  const bound = await web.queues.update('mail-bound', { concurrency: 1 });
  t.match(bound.settings, { limitedBy: 'ses', concurrency: 1 });
  const free = await web.queues.update('mail-free', { limitedBy: 'mail-quota' });
  t.equal(free.settings.limitedBy, 'mail-quota');

  await admin.queues.pause('ses');
  await t.rejects(web.queues.resume('ses'), DENIED);
  await web.queues.resume('mail-bound');
  t.equal((await web.queues.get('mail-bound')).paused, true, 'the shared pause stays');

  await admin.queues.upsert('invoices', { limitedBy: 'mail-quota' });
  t.same((await web.queues.get('mail-quota')).sharers, ['mail-free'], 'other teams stay hidden');

  // A role with more rights has the same scope, also if it replaces all settings.
  const team = await connectAs({ name: 'team', role: 'operate', queues: ['mail-*'] });
  await t.rejects(team.queues.upsert('mail-bound', {}), DENIED);
  await t.rejects(team.queues.reset('mail-bound'), DENIED);
  await t.rejects(team.apply({ queues: { 'mail-bound': {} } }), DENIED);
  await t.rejects(team.apply({ queues: { 'mail-new': { limitedBy: 'ses' } } }), DENIED);
});

t.test('without a limit to queues, the grant covers each queue but not the cluster', async (t) => {
  const support = await connectAs({ name: 'support', role: 'read', controlsQueues: true });
  t.equal((await support.queues.update('billing', { concurrency: 1 })).settings.concurrency, 1);
  await t.rejects(support.cluster.pause(), DENIED);
  await t.rejects(support.cluster.resume(), DENIED);
  await t.rejects(support.submit('billing', null), DENIED);
});

t.test('the grant opens five routes', async (t) => {
  const opened = (Object.keys(routes) as RouteName[]).filter(
    (name) =>
      mayCall({ role: 'read', controlsQueues: true }, name) && !mayCall({ role: 'read' }, name),
  );
  t.strictSame(opened, ['pause', 'resume', 'pauseGroup', 'resumeGroup', 'updateQueue']);
});

t.test('no other token has the grant', async (t) => {
  const body = { name: 'plain', role: 'execute', secret: 'a'.repeat(40) } as const;
  const plain = await connectAs({ ...body, controlsQueues: false });
  await t.rejects(plain.queues.pause('mail-a'), { ...DENIED, message: /--control-queues/ });
  await t.rejects(plain.queues.update('mail-a', { concurrency: 1 }), DENIED);

  // This is not a repeat of the first request, so it must not get a token without the grant.
  await t.rejects(admin.tokens.create({ ...body, controlsQueues: true }), { code: 'nameConflict' });
  for (const role of ['metrics', 'worker', 'manager', 'operate'] as const) {
    const request = admin.tokens.create({ name: role, role, controlsQueues: true });
    await t.rejects(request, { code: 'invalidRequest', path: ['controlsQueues'] });
  }
});

t.test('the grant waits for the end of the upgrade', async (t) => {
  const old = new ServiceCluster(await VirtualCluster.open({ version: VERSION_10 }));
  const body = { name: 'web', role: 'submit', controlsQueues: true };
  await old.call('createToken', { body: { name: 'plain', role: 'submit' } });
  await t.rejects(old.call('createToken', { body }), { code: 'upgradeUnfinished' });

  await old.call('finishUpgrade');
  const { id } = await old.call('createToken', { body });
  await old.restartManager();
  t.equal(old.state.access.tokens.get(id)?.controlsQueues, true);
});
