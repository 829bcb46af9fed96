/** A file, a prune and a rollback touch only what belongs to their own application. */

import { pickSettings } from '../../../../../src/cluster/commands/services/services.ts';
import { scheduleId } from '../../../../../src/model/ids.ts';
import { getVersion } from '../../../../../src/model/service.ts';
import {
  allAt,
  DATA,
  MIGRATES,
  PRUNE,
  release,
  runs,
  scheduled,
} from '../../../../support/deployments/shop.ts';
import { file, StateShop } from '../../../../support/deployments/state-shop.ts';
import t from '../../../../support/exact-tap.ts';
import { callerOf } from '../../../../support/services/service-cluster.ts';

const ADOPT = { adopt: 'true' };
const CONFLICT = { code: 'ownerConflict' };

/** Removes the application's service, and lets a user create one that has the same id. */
async function replaceServiceByHand(shop: StateShop, name: string): Promise<void> {
  if (shop.state.services.byId.has(`shop.${name}`)) shop.remove(name);
  await shop.rollOut(runs('mine'), `shop.${name}`);
}

t.test('a prune leaves the parts of users and of other applications alone', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.apply({
    services: { 'shop.mine': runs('v1') },
    schedules: { 'shop.daily': scheduled('v1') },
  });
  await shop.apply({ name: 'blog', ...release('v1') });
  shop.run(2);
  await shop.begin({}, PRUNE);
  t.same(Object.keys(shop.running()).sort(), [
    'blog.report',
    'blog.web',
    'blog.worker',
    'daily',
    'mine',
  ]);
});

t.test('a file without a name lists nothing as left over', async (t) => {
  const shop = await StateShop.open();
  await shop.apply(release('v1'));
  t.same((await shop.apply({})).changes, []);
});

t.test('without --prune, what has left the file stays', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const { changes } = await shop.store(file({ web: runs('v2') }));
  t.match(changes, [{ action: 'update', version: 2 }, { action: 'keep' }, { action: 'keep' }]);
  t.equal(changes[1]?.version, undefined);
  shop.untilState('succeeded');
  t.same(shop.running(), { ...allAt('v1'), web: 'v2' });
});

t.test('the prune of a team leaves a schedule that the team cannot see', async (t) => {
  const report = { every: '1h', task: { ...scheduled('v1').task, queue: 'billing' } };
  const shop = await StateShop.open({ services: { web: runs('v1') }, schedules: { report } });
  await shop.apply({ name: 'shop' }, PRUNE, callerOf('execute', ['shop.*']));
  shop.settle();
  t.same(shop.running(), { report: 'v1' });
});

t.test('a prune and a rollback delete neither volumes nor secrets', async (t) => {
  const secrets = ['KEY'];
  const shop = await StateShop.open(release('v1'));
  shop.setSecret('value');
  shop.createVolume('shop.data');
  const mail = runs('v1', { secrets, volumes: [{ name: 'data', shared: true }] });
  const withMail = { ...release('v1', { mail }), secrets };
  const listData = () => [...shop.state.volumes.byName.keys(), ...shop.state.secrets.byId.keys()];

  await shop.deploy(withMail, ADOPT);
  await shop.rollBack();
  t.same(listData(), ['shop.data', 'shop:KEY']);

  await shop.deploy(withMail);
  const { changes } = await shop.store({}, PRUNE);
  t.match(changes.at(-1), { kind: 'volume', id: 'shop.data', action: 'keep' });
  shop.settle();
  t.same(listData(), ['shop.data', 'shop:KEY']);
});

t.test('5: a schedule that a user has created under a pruned name is not removed', async (t) => {
  const shop = await StateShop.open(release('v1'));
  await shop.begin(file({ web: runs('slow'), worker: runs('v1') }), PRUNE);
  await shop.replaceScheduleByHand('report');
  shop.scale(2, 'shop.worker');
  t.notOk(shop.schedule().isPruned, 'and it is not held back');

  shop.finishWeb();
  t.equal(shop.running()['report'], 'mine');
});

t.test('6: a service that a user has created under a pruned name is not removed', async (t) => {
  const shop = await StateShop.open(file({ web: runs('v1'), worker: runs('v1') }));
  await shop.begin(file({ web: runs('slow') }), PRUNE);
  await replaceServiceByHand(shop, 'worker');
  shop.finishWeb();
  t.same(shop.running(), { web: 'slow', worker: 'mine' });
});

t.test('24: a rollback neither replaces nor removes the parts of a user', async (t) => {
  const shop = await StateShop.open(release('v1'));
  const schedules = { report: scheduled('v2'), digest: scheduled('v2') };
  await shop.deploy({ ...release('v2', { mail: runs('v2') }), schedules });
  for (const name of ['worker', 'mail']) await replaceServiceByHand(shop, name);
  for (const name of ['report', 'digest']) await shop.replaceScheduleByHand(name);

  await shop.rollBack();
  t.same(shop.running(), {
    web: 'v1',
    worker: 'mine',
    mail: 'mine',
    report: 'mine',
    digest: 'mine',
  });
  t.same(shop.kept, { worker: 'changedByUser', report: 'changedByUser' });
});

t.test('24: a rollback does not close the gate of a service of a user', async (t) => {
  const shop = await StateShop.open(release('v1'), release('v2'));
  shop.remove('worker');
  await shop.define(runs('mine', MIGRATES), 'shop.worker');
  await shop.rollBack();
  shop.endMigration('worker');
  t.equal(shop.running()['worker'], 'mine');
  t.equal(shop.service('shop.worker').rollout.state, 'progressing');
});

t.test('an application takes over the parts of a user only with --adopt', async (t) => {
  const parts = {
    services: { 'shop.web': runs('v1') },
    schedules: { 'shop.report': scheduled('v1') },
  };
  const shop = await StateShop.open();
  await shop.apply(parts);
  shop.run(2);
  await t.rejects(shop.store(file({ web: runs('v2') })), {
    message: /--adopt, or use another name/,
  });
  await t.rejects(shop.store({ schedules: { report: scheduled('v2') } }), CONFLICT);

  await shop.deploy(
    { services: { web: runs('v2') }, schedules: { report: scheduled('v2') } },
    ADOPT,
  );
  t.same(shop.running(), { web: 'v2', report: 'v2' });

  await shop.rollBack();
  t.same(shop.running(), { web: 'v1', report: 'v1' });
  await t.rejects(shop.apply({ services: parts.services }), {
    message: /belongs to application shop/,
  });
  await t.rejects(shop.apply({ schedules: parts.schedules }), CONFLICT);
});

t.test('a schedule that waits for its deployment already has its owner', async (t) => {
  const shop = await StateShop.open();
  await shop.begin(release('slow'));
  await t.rejects(shop.apply({ schedules: { 'shop.report': scheduled('mine') } }), CONFLICT);
});

t.test('a file that was checked before another application got a part is refused', async (t) => {
  const shop = await StateShop.open(release('v1'));
  for (const part of [
    { type: 'removeService', id: 'shop.web' },
    { type: 'removeSchedule', id: scheduleId('shop.report') },
  ] as const) {
    const adopts = ['service shop.web', 'schedule shop.report'];
    const command = {
      type: 'applyManifest',
      application: 'blog',
      parts: [part],
      adopts,
      replace: false,
    } as const;
    t.match(shop.propose(command), { code: 'manifestRejected', rejection: CONFLICT });
  }
  t.same(shop.running(), allAt('v1'));
});

t.test('a file is refused if one of its secrets has been removed since its check', async (t) => {
  const shop = await StateShop.open();
  const command = {
    type: 'applyManifest',
    application: 'shop',
    parts: [],
    adopts: [],
    replace: false,
  } as const;
  t.equal(shop.propose({ ...command, secrets: ['shop:KEY'] }).code, 'secretUnset');
});

t.test('a volume is mounted only by its owner, and by those that had it before', async (t) => {
  const volumes = [{ name: 'shop.data', shared: true }];
  const task = { ...scheduled('v1').task, volumes };
  const ownerOf = () => shop.state.volumes.byName.get('shop.data')?.application;
  const shop = await StateShop.open();
  shop.createVolume('shop.data');
  await shop.apply({
    services: { mine: runs('v1', { volumes }) },
    schedules: { copy: { every: '1h', task } },
  });
  t.equal(ownerOf(), undefined);

  const own = file({ web: runs('v1', { volumes: [{ name: 'data', shared: true }] }) });
  await t.rejects(shop.store(own), CONFLICT);
  const { changes } = await shop.store(own, ADOPT);
  t.match(changes.at(-1), { kind: 'volume', action: 'update' });
  t.equal(ownerOf(), 'shop');

  await shop.apply({
    services: { mine: runs('v2', { volumes }) },
    schedules: { copy: { every: '2h', task } },
  });
  await t.rejects(shop.apply({ services: { other: runs('v1', { volumes }) } }), CONFLICT);
  await t.rejects(shop.apply({ schedules: { other: { every: '1h', task } } }), CONFLICT);
});

t.test('a service with a volume is changed only by the file that has applied it', async (t) => {
  const shop = await StateShop.open();
  const apply = (program: string, source: string | undefined, fields: object = DATA, query = {}) =>
    shop.apply({ services: { db: runs(program, fields) } }, { source, ...query });

  await apply('v1', '/a.yaml', {});
  await apply('v2', '/b.yaml');
  await apply('v3', '/b.yaml');
  await t.rejects(apply('v4', '/a.yaml'), { message: /\/b.yaml has applied it/ });

  await apply('v4', undefined, DATA, { replace: 'true' });
  await apply('v4', undefined, { ...DATA, spreadBy: 'zone' });
  await t.rejects(apply('v5', undefined), { message: /a file without a known path/ });

  shop.accept({ type: 'removeService', id: 'db' });
  await apply('v5', '/c.yaml');
  t.equal(shop.service('db').origin?.path, '/c.yaml');
});

t.test('an old record without a file is changed only if it keeps one of its volumes', async (t) => {
  const shop = await StateShop.open();
  await shop.apply({ services: { db: runs('v1', DATA) } });
  const { origin: _, ...oldRecord } = shop.service('db');
  shop.state.services.put(oldRecord);

  await t.rejects(
    shop.apply({ services: { db: runs('v2', { volumes: [{ name: 'other' }] }) } }),
    CONFLICT,
  );
  await shop.apply({ services: { db: runs('v2', DATA) } });
  t.equal(shop.service('db').version, 2);
});

t.test('an application that adopts a service does not take the volume of another', async (t) => {
  const mounting = (name: string) => runs('v1', { volumes: [{ name, shared: true }] });
  const shop = await StateShop.open();
  shop.createVolume('shop.data');
  await shop.apply({ services: { 'blog.web': mounting('shop.data') } });
  await shop.store(file({ web: mounting('data') }), ADOPT);

  const service = shop.service('blog.web');
  const settings = { ...pickSettings(service), application: 'blog' };
  const part = {
    type: 'upsertService',
    settings,
    template: getVersion(service).template,
    tokenId: '',
  } as const;
  shop.accept({
    type: 'applyManifest',
    application: 'blog',
    parts: [part],
    adopts: ['service blog.web'],
    replace: true,
  });
  t.equal(shop.state.volumes.byName.get('shop.data')?.application, 'shop');
});

t.test('an application may give its service another volume, and lists both', async (t) => {
  const shop = await StateShop.open();
  for (const name of ['shop.data', 'foreign']) shop.createVolume(name);
  await shop.store(file({ db: runs('v1', DATA) }), ADOPT);
  const listVolumes = async (program: string, name: string) => {
    const { changes } = await shop.store(file({ db: runs(program, { volumes: [{ name }] }) }));
    return changes.flatMap(({ kind, id, action }) => (kind === 'volume' ? `${action} ${id}` : []));
  };
  t.same(await listVolumes('v2', 'data'), []);
  t.same(await listVolumes('v3', 'other'), ['keep shop.data', 'create shop.other']);
});
