/** The rules for backups and restores of volumes, in virtual time. The test takes the workers' steps. */
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.js';
import type { Command } from '../../../src/model/command.js';
import { nodeId, epoch as toEpoch } from '../../../src/model/ids.js';
import type { VolumeStep } from '../../../src/protocol/backups/volume-schemas.js';
import { STORE } from '../../backups/examples.js';
import t from '../../exact-tap.js';
import { callerOf, nodesOf, ServiceCluster } from './helpers.js';

const DB = { command: ['serve'], volumes: [{ name: 'db' }] };
const LIVE = { live: true, every: '1m' };
const named = (id: string) => ({ params: { id } });

const apply = (c: ServiceCluster, backup: unknown, service: object = DB) =>
  c.call('apply', {
    body: {
      name: 'shop',
      services: { db: service },
      ...(backup !== undefined && { volumes: { db: { backup } } }),
    },
  });
const propose = async (c: ServiceCluster, command: Command) =>
  (await c.sim.wait(c.sim.leader.replica.propose([command], 1)))[0];
const getRecord = (c: ServiceCluster) => c.state.volumes.backups.get('shop.db');
const getTask = (c: ServiceCluster) => c.state.tasks.get(getRecord(c)?.taskId as never);
const listAlerts = async (c: ServiceCluster) =>
  (await c.call('getAlerts')).alerts
    .map(({ code }) => code)
    .filter((code) => code.startsWith('volumeBackup'));

async function open(backup: unknown = LIVE, slots = 10): Promise<ServiceCluster> {
  const c = await ServiceCluster.open(['a', 'b'], slots);
  await apply(c, backup);
  await c.settle('shop.db');
  const { to, credentials } = STORE;
  await c.call('setBackupStore', {
    body: { to, credentials, recoveryPublicKey: createRecoveryKey().publicKey },
  });
  await c.elapse(2000);
  return c;
}

function step(c: ServiceCluster, type: VolumeStep['type'], task = getTask(c)) {
  const body = { task: task?.id, epoch: task?.status.epoch, step: { type } };
  return c.call('takeVolumeStep', { ...named(task?.status.nodeId ?? 'w2'), body });
}

/** Lets the running task succeed with a backup that has this id. */
async function finishBackup(c: ServiceCluster, id: string): Promise<void> {
  const task = getTask(c);
  const volumeId = c.state.volumes.byName.get('shop.db')?.id ?? '';
  await propose(c, {
    type: 'recordVolumeBackup',
    id: 'shop.db',
    epoch: toEpoch(task?.status.epoch ?? 0),
    last: { id, createdAt: 1, bytes: 1, volumeId, store: STORE.to },
  });
  await c.crash(task?.id ?? '', 0);
}

async function beginRestore(c: ServiceCluster): Promise<void> {
  const parts = [
    {
      name: 'shop.db',
      replacedId: c.state.volumes.byName.get('shop.db')?.id ?? null,
      source: null,
    },
  ];
  await propose(c, { type: 'restoreVolume', id: 'shop.db', nodeId: nodeId('w2'), parts });
  await c.elapse(1000);
}

t.test('a file must say how a volume with a writer is saved', async (t) => {
  const c = await ServiceCluster.open(['a']);
  for (const [backup, message] of [
    [{}, /volumes\.db\.backup: service shop\.db writes to this volume/],
    [{ dump: ['d'] }, /useless without the command that loads it/],
    [{ dump: ['d'], restore: ['r'], service: 'other' }, /name a service of this file/],
    [{ dump: ['d'], restore: ['r'], live: true }, /remove live/],
    [{ live: true, ready: ['r'] }, /only for a dump/],
    [{ live: true, every: 60 }, /out of range/],
  ] as const)
    await t.rejects(apply(c, backup), { code: 'invalidRequest', message });
  await t.rejects(apply(c, LIVE, { command: ['serve'] }), {
    message: /no service or schedule of this file mounts/,
  });
  await c.setVersion({ number: 4, release: '0.7.0', next: null });
  await t.rejects(apply(c, LIVE), { code: 'upgradeUnfinished' });
});

t.test(
  'apply names a volume without backups, and a change of the backup restarts nothing',
  async (t) => {
    const c = await ServiceCluster.open(['a']);
    const listNotes = async (backup: unknown) =>
      (await apply(c, backup)).changes.flatMap(({ notes = [], warnings = [] }) =>
        [...notes, ...warnings].map(({ code }) => code),
      );
    t.same(await listNotes(undefined), ['volumeNotBackedUp']);
    const { instances } = await c.settle('shop.db');
    t.same(await listNotes(false), []);
    t.same(await listNotes(LIVE), ['backupStoreMissing']);
    await c.elapse(600_000);
    t.same([(await c.get('shop.db')).instances, await listAlerts(c)], [instances, []]);
    t.same(
      (await apply(c, LIVE)).changes.map(({ action }) => action),
      ['none', 'none'],
    );
    await apply(c, false);
    await apply(c, undefined);
    t.equal((await c.call('getVolume', named('shop.db'))).backup, undefined);
  },
);

t.test('an older file does not end the backups, but backup: false does', async (t) => {
  const c = await open();
  t.match((await apply(c, undefined)).changes, [
    { kind: 'service', action: 'none' },
    { kind: 'volume', action: 'none', warnings: [{ code: 'backupKept' }] },
  ]);
  t.match(getRecord(c)?.policy, { isLive: true });
  await apply(c, false);
  t.equal(getRecord(c)?.policy, false);
});

t.test('files are not archived under a writer that a later file has added', async (t) => {
  const c = await open();
  await apply(c, {}, { ...DB, volumes: [{ name: 'db', readOnly: true }] });
  await c.settle('shop.db');
  t.match(await step(c, 'beginBackup'), { isLive: false });
  await apply(c, undefined);
  await c.settle('shop.db');
  await t.rejects(step(c, 'beginBackup'), { message: /a service writes to volume shop\.db/ });
});

t.test('a file that only reads a volume does not end its backups', async (t) => {
  const c = await open();
  const report = { command: ['report'], volumes: [{ name: 'db', readOnly: true }] };
  await c.call('apply', { body: { name: 'shop', services: { report } } });
  t.match(getRecord(c)?.policy, { isLive: true });
});

t.test('the plan of a restore names a copy that has survived on another node', async (t) => {
  const c = await open(false);
  c.disks.set('w1', []);
  c.workers.get('w1')?.attempts.clear();
  await c.join('w1', 'a');
  const listWarnings = async () => (await c.call('planVolumeRestore', named('shop.db'))).warnings;
  t.same(await listWarnings(), []);
  c.disks.set('w2', [{ name: 'shop.db', id: 'newer' }]);
  await c.join('w2', 'b');
  t.match(await listWarnings(), [/node w2 has a copy of shop\.db/]);
  const { volumes } = await c.call('planVolumeRestore', named('shop.db'));
  t.match(volumes, [{ hasOtherCopy: true, isDump: false }]);
});

t.test('a backup runs on a full node, and again after its interval', async (t) => {
  const c = await open(LIVE, 1);
  t.match(getTask(c)?.status, { state: 'running', nodeId: 'w1' });
  await finishBackup(c, 'b');
  await c.elapse(50_000);
  t.match((await c.call('getVolume', named('shop.db'))).backup, { state: 'ok', taskId: null });
  await c.elapse(15_000);
  t.match(getTask(c)?.status, { state: 'running' });
  await c.elapse(120_000);
  t.same(await listAlerts(c), ['volumeBackupOverdue']);
});

t.test(
  'a missing volume is not backed up, and a backup does not keep a volume from being deleted',
  async (t) => {
    const c = await open();
    c.disks.set('w1', []);
    c.workers.get('w1')?.attempts.clear();
    await c.join('w1', 'a');
    await c.elapse(200_000);
    t.equal(getTask(c)?.status.state, 'pending');
    await t.rejects(c.call('backUpVolume', named('shop.db')), { message: /is missing on node w1/ });
    t.same(await listAlerts(c), ['volumeBackupOverdue']);
    await c.call('removeService', named('shop.db'));
    await c.elapse(5000);
    await c.call('deleteVolume', named('shop.db'));
    t.same([c.state.volumes.backups.size, c.state.tasks.size], [0, 0]);
  },
);

t.test('a volume is saved again at once if its last backup may be useless', async (t) => {
  const c = await open({ live: true, every: '24h' });
  const getStatus = async () => {
    await c.elapse(5000);
    return (await c.call('getVolume', named('shop.db'))).backup;
  };
  await finishBackup(c, 'first');
  await propose(c, { type: 'deleteBackup', id: 'older' });
  await c.call('setRecoveryKey', { body: { publicKey: c.state.access.recoveryKey } });
  t.match(await getStatus(), { last: { id: 'first' }, taskId: null });

  await c.call('setRecoveryKey', { body: { publicKey: createRecoveryKey().publicKey } });
  t.match(await getStatus(), { last: { id: 'first' }, taskId: String }, 'after a new key');
  await finishBackup(c, 'second');
  t.match(await getStatus(), { last: { id: 'second' }, taskId: null });

  await propose(c, { type: 'deleteBackup', id: 'second' });
  t.match(await getStatus(), { last: null, taskId: String }, 'after a deletion');
});

t.test('a call that omits the interval and the retention of the store keeps them', async (t) => {
  const c = await open();
  const setStore = (settings: object) =>
    c.call('setBackupStore', { body: { to: STORE.to, ...settings } });
  await setStore({ every: '5m', keep: { daily: 90 } });
  t.match(await setStore({}), { changed: false });
  t.match((await setStore({ keep: { last: 3 } })).store, {
    everyMs: 300_000,
    keep: { last: 3, hourly: 48, daily: 90 },
  });
});

t.test('the plan of a restore says how to free a service from its mount', async (t) => {
  const mounts = [{ source: '/srv/logs', target: '/logs' }];
  const db = { image: 'db', volumes: [{ name: 'db', target: '/db' }] };
  const planAfterLoss = async (file: object, removed?: string) => {
    const c = await ServiceCluster.open(['a']);
    const body = { name: 'shop', volumes: { db: { backup: false } }, ...file };
    await c.call('apply', { body });
    await c.elapse(30_000);
    await c.join('w2', 'b');
    c.kill('w1');
    await c.elapse(60_000);
    if (removed !== undefined) {
      await c.call('removeService', named(removed));
      await c.elapse(5000);
      await c.call('apply', { body });
    }
    return c.call('planVolumeRestore', { ...named('shop.db'), query: { nodeId: 'w2' } });
  };
  const own = { services: { db: { ...db, mounts } } };
  await t.rejects(planAfterLoss(own), { message: /on node w1.*services remove shop\.db/ });
  t.same((await planAfterLoss(own, 'shop.db')).warnings, []);

  const other = { singleNode: true, services: { db, web: { image: 'web', mounts } } };
  t.match((await planAfterLoss(other)).warnings, [/on node w1.*services remove shop\.web/]);
  t.same((await planAfterLoss(other, 'shop.web')).warnings, []);
});

t.test('the dump of a database that is scaled to zero is not overdue', async (t) => {
  const dump = { dump: ['d'], restore: ['r'], every: '1m' };
  const c = await open(dump);
  await finishBackup(c, 'first');
  await apply(c, dump, { ...DB, replicas: 0 });
  await c.elapse(200_000);
  t.same(await listAlerts(c), []);
  const constraints = [{ label: 'zone', operator: 'in', values: ['x'] }];
  await apply(c, dump, { ...DB, replicas: 1, constraints });
  await c.elapse(5000);
  t.same(await listAlerts(c), ['volumeBackupOverdue'], 'a database that cannot start');
});

t.test('an outdated volume is not backed up', async (t) => {
  const c = await open();
  const { id = '' } = c.state.volumes.byName.get('shop.db') ?? {};
  for (const generation of [4, 2]) {
    c.disks.set('w1', [{ name: 'shop.db', id, generation }]);
    c.workers.get('w1')?.attempts.clear();
    await c.join('w1', 'a');
  }
  await c.elapse(60_000);
  t.equal(getTask(c)?.status.state, 'pending');
  await t.rejects(c.call('backUpVolume', named('shop.db')), { message: /is an outdated copy/ });
});

t.test('a team reaches only the backups of its own volumes', async (t) => {
  const c = await open();
  const as = (...queues: string[]) => callerOf('execute', queues);
  for (const route of ['backUpVolume', 'listVolumeBackups', 'planVolumeRestore'] as const)
    await t.rejects(c.call(route as 'backUpVolume', named('shop.db'), as('blog.*')), {
      code: 'volumeNotFound',
    });
  const { taskId } = await c.call('backUpVolume', named('shop.db'), as('shop.*'));
  t.match(await c.call('getTask', named(taskId), as('shop.*')), { kind: 'backup' });
  await t.rejects(c.call('getTask', named(taskId), as('blog.*')), { code: 'taskNotFound' });
  const { events } = await c.call('listAuditEvents', { query: { actor: 'execute' } });
  t.match(events[0], { action: 'backUpVolume' });
});

t.test(
  'a restore stops the service only after its check, and a cancel brings the old data back',
  async (t) => {
    const c = await open();
    const { id } = c.state.volumes.byName.get('shop.db') ?? {};
    await beginRestore(c);
    t.same(nodesOf(await c.get('shop.db')), ['w1']);
    for (const route of ['backUpVolume', 'deleteVolume'] as const)
      await t.rejects(c.call(route as 'backUpVolume', named('shop.db')), {
        message: /is being restored/,
      });
    await t.rejects(step(c, 'finishRestore'), { message: /have not been stopped/ });
    c.holdsStops = true;
    t.match(await step(c, 'stopUsers'), { running: 1 });
    await t.rejects(step(c, 'finishRestore'), { message: /have not been stopped/ });
    c.holdsStops = false;
    await c.elapse(20_000);
    t.match(await c.get('shop.db'), { blocked: /is being restored/, counts: { healthy: 0 } });
    await c.call('cancelTask', { ...named(getTask(c)?.id ?? ''), body: {} });
    await t.rejects(step(c, 'finishRestore'), { code: /volumeConflict|taskNotFound/ });
    t.same(nodesOf(await c.settle('shop.db')), ['w1']);
    t.equal(c.state.volumes.byName.get('shop.db')?.id, id);
  },
);

t.test('a restore whose worker dies after the replacement is not done twice', async (t) => {
  const c = await open();
  c.kill('w1');
  await c.elapse(20_000);
  await c.pauseAsRestored();
  await beginRestore(c);
  t.match(await step(c, 'stopUsers'), { running: 0 }, 'the instance on the lost node is given up');
  await step(c, 'finishRestore');
  const { id = '' } = c.state.volumes.byName.get('shop.db') ?? {};
  c.workers.get('w2')?.attempts.clear();
  await c.join('w2', 'b', 10, { incarnation: 'w2.2' });
  await c.elapse(5000);
  t.same(c.disks.get('w2') ?? [], [], 'the worker is never asked for an empty volume');
  t.match(await step(c, 'beginRestore'), { isDone: true, volumes: [{ id }] });
  c.disks.set('w2', [{ name: 'shop.db', id }]);
  await c.join('w2', 'b', 10, { incarnation: 'w2.2' });
  await c.call('resume', { body: {} });
  t.same(nodesOf(await c.settle('shop.db')), ['w2']);
});

t.test('a restore never replaces data long after it was asked for', async (t) => {
  for (const cause of ['node', 'timeline']) {
    const c = await open();
    await beginRestore(c);
    if (cause === 'node') c.kill('w2');
    else await propose(c, { type: 'beginTimeline' });
    await c.elapse(cause === 'node' ? 630_000 : 0);
    t.equal(getRecord(c)?.restore, null, cause);
  }
});
