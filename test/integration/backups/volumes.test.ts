/**
 * The rules for backups and restores of volumes. Time is virtual, and the tests make the calls that
 * a worker would make.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `join(node, zone, slots)` registers a
 * worker, or registers it again. The worker then reports the volumes in `cluster.disks`. A backup
 * either archives files (with `live`, even while they are written), or stores the output of a
 * `dump` command.
 */
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import type { Command } from '../../../src/model/command.ts';
import { nodeId, epoch as toEpoch } from '../../../src/model/ids.ts';
import type { VolumeStep } from '../../../src/protocol/backups/volume-schemas.ts';
import { STORE } from '../../support/backups/examples.ts';
import t from '../../support/exact-tap.ts';
import { callerOf, nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const DB = { command: ['serve'], volumes: [{ name: 'db' }] };
const LIVE = { live: true, every: '1m' };
const named = (id: string) => ({ params: { id } });

/**
 * Applies the application `shop`. If `backup` is undefined, the file says nothing about backups.
 */
const apply = (cluster: ServiceCluster, backup: unknown, service: object = DB) =>
  cluster.call('apply', {
    body: {
      name: 'shop',
      services: { db: service },
      ...(backup !== undefined && { volumes: { db: { backup } } }),
    },
  });

const propose = async (cluster: ServiceCluster, command: Command) =>
  (await cluster.sim.wait(cluster.sim.leader.replica.propose([command], 1)))[0];

const getBackupRecord = (cluster: ServiceCluster) => cluster.state.volumes.backups.get('shop.db');
/** The task of the current backup or restore. */
const getVolumeTask = (cluster: ServiceCluster) =>
  cluster.state.tasks.get(getBackupRecord(cluster)?.taskId as never);

const listAlerts = async (cluster: ServiceCluster) =>
  (await cluster.call('getAlerts')).alerts
    .map(({ code }) => code)
    .filter((code) => code.startsWith('volumeBackup'));

/** A cluster with a backup store and two workers. The service shop.db has its volume on w1. */
async function open(backup: unknown = LIVE, slots = 10): Promise<ServiceCluster> {
  const cluster = await ServiceCluster.open(['a', 'b'], slots);
  await apply(cluster, backup);
  await cluster.settle('shop.db');

  const { to, credentials } = STORE;
  await cluster.call('setBackupStore', {
    body: { to, credentials, recoveryPublicKey: createRecoveryKey().publicKey },
  });
  await cluster.elapse(2000);
  return cluster;
}

/** Asks the leader for a step of the current backup or restore, as its worker would. */
function takeStep(
  cluster: ServiceCluster,
  type: VolumeStep['type'],
  task = getVolumeTask(cluster),
) {
  const body = { task: task?.id, epoch: task?.status.epoch, step: { type } };
  return cluster.call('takeVolumeStep', { ...named(task?.status.nodeId ?? 'w2'), body });
}

/** Lets the running task succeed with a backup that has this id. */
async function finishBackup(cluster: ServiceCluster, id: string): Promise<void> {
  const task = getVolumeTask(cluster);
  const volumeId = cluster.state.volumes.byName.get('shop.db')?.id ?? '';
  await propose(cluster, {
    type: 'recordVolumeBackup',
    id: 'shop.db',
    epoch: toEpoch(task?.status.epoch ?? 0),
    last: { id, createdAt: 1, bytes: 1, volumeId, store: STORE.to },
  });
  await cluster.succeed(task?.id ?? '');
}

/** Begins to restore the volume to w2. */
async function beginRestore(cluster: ServiceCluster): Promise<void> {
  const parts = [
    {
      name: 'shop.db',
      replacedId: cluster.state.volumes.byName.get('shop.db')?.id ?? null,
      source: null,
    },
  ];
  await propose(cluster, { type: 'restoreVolume', id: 'shop.db', nodeId: nodeId('w2'), parts });
  await cluster.elapse(1000);
}

t.test('a file must say how a volume with a writer is saved', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  for (const [backup, message] of [
    [{}, /volumes\.db\.backup: service shop\.db writes to this volume/],
    [{ dump: ['d'] }, /useless without the command that loads it/],
    [{ dump: ['d'], restore: ['r'], service: 'other' }, /name a service of this file/],
    [{ dump: ['d'], restore: ['r'], live: true }, /remove live/],
    [{ live: true, ready: ['r'] }, /only for a dump/],
    [{ live: true, every: 60 }, /out of range/],
  ] as const)
    await t.rejects(apply(cluster, backup), { code: 'invalidRequest', message });

  await t.rejects(apply(cluster, LIVE, { command: ['serve'] }), {
    message: /no service or schedule of this file mounts/,
  });
});

t.test(
  'apply names a volume without backups, and a change of the backup restarts nothing',
  async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const listNotes = async (backup: unknown) =>
      (await apply(cluster, backup)).changes.flatMap(({ notes = [], warnings = [] }) =>
        [...notes, ...warnings].map(({ code }) => code),
      );

    t.same(await listNotes(undefined), ['volumeNotBackedUp']);
    const { instances } = await cluster.settle('shop.db');

    t.same(await listNotes(false), []);
    t.same(await listNotes(LIVE), ['backupStoreMissing']);
    await cluster.elapse(600_000);
    t.same([(await cluster.get('shop.db')).instances, await listAlerts(cluster)], [instances, []]);

    t.same(
      (await apply(cluster, LIVE)).changes.map(({ action }) => action),
      ['none', 'none'],
    );

    await apply(cluster, false);
    await apply(cluster, undefined);
    t.equal((await cluster.call('getVolume', named('shop.db'))).backup, undefined);
  },
);

t.test('an older file does not end the backups, but backup: false does', async (t) => {
  const cluster = await open();
  t.match((await apply(cluster, undefined)).changes, [
    { kind: 'service', action: 'none' },
    { kind: 'volume', action: 'none', warnings: [{ code: 'backupKept' }] },
  ]);
  t.match(getBackupRecord(cluster)?.policy, { isLive: true });

  await apply(cluster, false);
  t.equal(getBackupRecord(cluster)?.policy, false);
});

t.test('files are not archived under a writer that a later file has added', async (t) => {
  const cluster = await open();
  await apply(cluster, {}, { ...DB, volumes: [{ name: 'db', readOnly: true }] });
  await cluster.settle('shop.db');
  t.match(await takeStep(cluster, 'beginBackup'), { isLive: false });

  await apply(cluster, undefined);
  await cluster.settle('shop.db');
  await t.rejects(takeStep(cluster, 'beginBackup'), {
    message: /a service writes to volume shop\.db/,
  });
});

t.test('a file that only reads a volume does not end its backups', async (t) => {
  const cluster = await open();
  const report = { command: ['report'], volumes: [{ name: 'db', readOnly: true }] };
  await cluster.call('apply', { body: { name: 'shop', services: { report } } });
  t.match(getBackupRecord(cluster)?.policy, { isLive: true });
});

t.test('the plan of a restore names a copy that has survived on another node', async (t) => {
  const cluster = await open(false);
  // w1 returns with an empty disk.
  cluster.disks.set('w1', []);
  cluster.workers.get('w1')?.attempts.clear();
  await cluster.join('w1', 'a');

  const listWarnings = async () =>
    (await cluster.call('planVolumeRestore', named('shop.db'))).warnings;
  t.same(await listWarnings(), []);

  cluster.disks.set('w2', [{ name: 'shop.db', id: 'newer' }]);
  await cluster.join('w2', 'b');
  t.match(await listWarnings(), [/node w2 has a copy of shop\.db/]);
  const { volumes } = await cluster.call('planVolumeRestore', named('shop.db'));
  t.match(volumes, [{ hasOtherCopy: true, isDump: false }]);
});

t.test('a backup runs on a full node, and again after its interval', async (t) => {
  const cluster = await open(LIVE, 1);
  t.match(getVolumeTask(cluster)?.status, { state: 'running', nodeId: 'w1' });

  await finishBackup(cluster, 'b');
  await cluster.elapse(50_000);
  t.match((await cluster.call('getVolume', named('shop.db'))).backup, {
    state: 'ok',
    taskId: null,
  });

  await cluster.elapse(15_000);
  t.match(getVolumeTask(cluster)?.status, { state: 'running' });

  // The second backup never finishes.
  await cluster.elapse(120_000);
  t.same(await listAlerts(cluster), ['volumeBackupOverdue']);
});

t.test(
  'a missing volume is not backed up, and a backup does not keep a volume from being deleted',
  async (t) => {
    const cluster = await open();
    cluster.disks.set('w1', []);
    cluster.workers.get('w1')?.attempts.clear();
    await cluster.join('w1', 'a');
    await cluster.elapse(200_000);

    t.equal(getVolumeTask(cluster)?.status.state, 'pending');
    await t.rejects(cluster.call('backUpVolume', named('shop.db')), {
      message: /is missing on node w1/,
    });
    t.same(await listAlerts(cluster), ['volumeBackupOverdue']);

    await cluster.call('removeService', named('shop.db'));
    await cluster.elapse(5000);
    await cluster.call('deleteVolume', named('shop.db'));
    t.same([cluster.state.volumes.backups.size, cluster.state.tasks.size], [0, 0]);
  },
);

t.test('a volume is saved again at once if its last backup may be useless', async (t) => {
  const cluster = await open({ live: true, every: '24h' });
  const getStatus = async () => {
    await cluster.elapse(5000);
    return (await cluster.call('getVolume', named('shop.db'))).backup;
  };

  // Neither the deletion of another backup nor setting the same key starts a backup task.
  await finishBackup(cluster, 'first');
  await propose(cluster, { type: 'deleteBackup', id: 'older' });
  await cluster.call('setRecoveryKey', { body: { publicKey: cluster.state.access.recoveryKey } });
  t.match(await getStatus(), { last: { id: 'first' }, taskId: null });

  await cluster.call('setRecoveryKey', { body: { publicKey: createRecoveryKey().publicKey } });
  t.match(await getStatus(), { last: { id: 'first' }, taskId: String }, 'after a new key');
  await finishBackup(cluster, 'second');
  t.match(await getStatus(), { last: { id: 'second' }, taskId: null });

  await propose(cluster, { type: 'deleteBackup', id: 'second' });
  t.match(await getStatus(), { last: null, taskId: String }, 'after a deletion');
});

t.test('a call that omits the interval and the retention of the store keeps them', async (t) => {
  const cluster = await open();
  const setStore = (settings: object) =>
    cluster.call('setBackupStore', { body: { to: STORE.to, ...settings } });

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
  /**
   * Deploys the file on w1, loses w1, and plans a restore to w2. Before the plan, the service
   * `removed` is removed and applied again.
   */
  const planAfterLoss = async (file: object, removed?: string) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const body = { name: 'shop', volumes: { db: { backup: false } }, ...file };
    await cluster.call('apply', { body });
    await cluster.elapse(30_000);

    await cluster.join('w2', 'b');
    cluster.kill('w1');
    await cluster.elapse(60_000);

    if (removed !== undefined) {
      await cluster.call('removeService', named(removed));
      await cluster.elapse(5000);
      await cluster.call('apply', { body });
    }
    return cluster.call('planVolumeRestore', { ...named('shop.db'), query: { nodeId: 'w2' } });
  };

  const own = { services: { db: { ...db, mounts } } };
  await t.rejects(planAfterLoss(own), { message: /on node w1.*services delete shop\.db/ });
  t.same((await planAfterLoss(own, 'shop.db')).warnings, []);

  const other = { singleNode: true, services: { db, web: { image: 'web', mounts } } };
  t.match((await planAfterLoss(other)).warnings, [/on node w1.*services delete shop\.web/]);
  t.same((await planAfterLoss(other, 'shop.web')).warnings, []);
});

t.test('the dump of a database that is scaled to zero is not overdue', async (t) => {
  const dump = { dump: ['d'], restore: ['r'], every: '1m' };
  const cluster = await open(dump);
  await finishBackup(cluster, 'first');

  await apply(cluster, dump, { ...DB, replicas: 0 });
  await cluster.elapse(200_000);
  t.same(await listAlerts(cluster), []);

  const constraints = [{ label: 'zone', operator: 'in', values: ['x'] }];
  await apply(cluster, dump, { ...DB, replicas: 1, constraints });
  await cluster.elapse(5000);
  t.same(await listAlerts(cluster), ['volumeBackupOverdue'], 'a database that cannot start');
});

t.test('an outdated volume is not backed up', async (t) => {
  const cluster = await open();
  const { id = '' } = cluster.state.volumes.byName.get('shop.db') ?? {};
  // The worker returns with an older generation of the volume than it has reported before.
  for (const generation of [4, 2]) {
    cluster.disks.set('w1', [{ name: 'shop.db', id, generation }]);
    cluster.workers.get('w1')?.attempts.clear();
    await cluster.join('w1', 'a');
  }

  await cluster.elapse(60_000);
  t.equal(getVolumeTask(cluster)?.status.state, 'pending');
  await t.rejects(cluster.call('backUpVolume', named('shop.db')), {
    message: /is an outdated copy/,
  });
});

t.test('a team reaches only the backups of its own volumes', async (t) => {
  const cluster = await open();
  const teamOf = (...queues: string[]) => callerOf('execute', queues);
  for (const route of ['backUpVolume', 'listVolumeBackups', 'planVolumeRestore'] as const)
    await t.rejects(cluster.call(route as 'backUpVolume', named('shop.db'), teamOf('blog.*')), {
      code: 'volumeNotFound',
    });

  const { taskId } = await cluster.call('backUpVolume', named('shop.db'), teamOf('shop.*'));
  t.match(await cluster.call('getTask', named(taskId), teamOf('shop.*')), { kind: 'backup' });
  await t.rejects(cluster.call('getTask', named(taskId), teamOf('blog.*')), {
    code: 'taskNotFound',
  });

  const { events } = await cluster.call('listAuditEvents', { query: { actor: 'execute' } });
  t.match(events[0], { action: 'backUpVolume' });
});

t.test(
  'a restore stops the service only after its check, and a cancel brings the old data back',
  async (t) => {
    const cluster = await open();
    const { id } = cluster.state.volumes.byName.get('shop.db') ?? {};

    await beginRestore(cluster);
    t.same(nodesOf(await cluster.get('shop.db')), ['w1']);
    for (const route of ['backUpVolume', 'deleteVolume'] as const)
      await t.rejects(cluster.call(route as 'backUpVolume', named('shop.db')), {
        message: /is being restored/,
      });
    await t.rejects(takeStep(cluster, 'finishRestore'), { message: /have not been stopped/ });

    // The instance is told to stop, but does not end yet.
    cluster.holdsStops = true;
    t.match(await takeStep(cluster, 'stopUsers'), { running: 1 });
    await t.rejects(takeStep(cluster, 'finishRestore'), { message: /have not been stopped/ });

    cluster.holdsStops = false;
    await cluster.elapse(20_000);
    t.match(await cluster.get('shop.db'), { blocked: /is being restored/, counts: { healthy: 0 } });

    await cluster.call('cancelTask', { ...named(getVolumeTask(cluster)?.id ?? ''), body: {} });
    await t.rejects(takeStep(cluster, 'finishRestore'), { code: /volumeConflict|taskNotFound/ });
    t.same(nodesOf(await cluster.settle('shop.db')), ['w1']);
    t.equal(cluster.state.volumes.byName.get('shop.db')?.id, id);
  },
);

t.test('a restore whose worker dies after the replacement is not done twice', async (t) => {
  const cluster = await open();
  cluster.kill('w1');
  await cluster.elapse(20_000);
  await cluster.pauseAsRestored();

  await beginRestore(cluster);
  t.match(
    await takeStep(cluster, 'stopUsers'),
    { running: 0 },
    'the instance on the lost node is given up',
  );
  await takeStep(cluster, 'finishRestore');
  const { id = '' } = cluster.state.volumes.byName.get('shop.db') ?? {};

  // The cluster has replaced the volume, but w2 restarts before it has installed the data.
  cluster.workers.get('w2')?.attempts.clear();
  await cluster.join('w2', 'b', 10, { incarnation: 'w2.2' });
  await cluster.elapse(5000);
  t.same(cluster.disks.get('w2') ?? [], [], 'the worker is never asked for an empty volume');
  t.match(await takeStep(cluster, 'beginRestore'), { isDone: true, volumes: [{ id }] });

  cluster.disks.set('w2', [{ name: 'shop.db', id }]);
  await cluster.join('w2', 'b', 10, { incarnation: 'w2.2' });
  await cluster.call('resume', { body: {} });
  t.same(nodesOf(await cluster.settle('shop.db')), ['w2']);
});

// A restore must never replace data long after it was asked for.
t.test('a restore is given up when its node has been away for ten minutes', async (t) => {
  const cluster = await open();
  await beginRestore(cluster);

  cluster.kill('w2');
  await cluster.elapse(630_000);
  t.equal(getBackupRecord(cluster)?.restore, null);
});

t.test('a restore is given up when the cluster itself continues from a backup', async (t) => {
  const cluster = await open();
  await beginRestore(cluster);

  await propose(cluster, { type: 'beginTimeline' });
  t.equal(getBackupRecord(cluster)?.restore, null);
});
