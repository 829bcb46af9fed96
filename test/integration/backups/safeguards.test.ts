/**
 * Safeguards that keep a useless backup from passing for a good one, and the warnings in the plan
 * of a restore. Time is virtual, and the tests make the calls that a worker would make.
 * e2e/backups/dumps.long.ts has a real worker and store.
 *
 * A "test of a restore" (`test: 'true'`) restores a copy beside the live service. `live: true`
 * archives a volume's files while its service runs, instead of making a dump.
 */

import { toRecipient } from '../../../src/backups/keys.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import type { Role } from '../../../src/model/access/credentials.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { describeRestorePlan } from '../../../src/protocol/text/volumes.ts';
import { STORE } from '../../support/backups/examples.ts';
import { VERSION_10 } from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { VirtualCluster } from '../../support/manager/virtual-cluster.ts';
import { containing } from '../../support/pattern.ts';
import { callerOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const KEY = createRecoveryKey();
const QUICK = { update: { minHealthyTime: 0 } };
const DB = { command: ['serve'], volumes: [{ name: 'db' }], ...QUICK };
const WEB = { command: ['serve'], beforeRollout: { command: ['migrate'] }, ...QUICK };
const DUMP = { dump: ['dump', '--password=hunter2'], restore: ['load'] };
const ONLY_LAST = { ...DUMP, keep: { last: 1, hourly: 0, daily: 0 } };
const LARGE_BYTES = 200 * 1024;

const named = (id: string) => ({ params: { id } });

/** Applies the application shop. `backups` maps the name of each volume to its `backup` field. */
function apply(cluster: ServiceCluster, backups: object, services: object = { db: DB }) {
  const volumes = Object.fromEntries(
    Object.entries(backups).map(([name, backup]) => [name, { backup }]),
  );
  return cluster.call('apply', { body: { name: 'shop', services, volumes } });
}

async function open(backups: object, services?: object, options = {}): Promise<ServiceCluster> {
  const cluster = new ServiceCluster(await VirtualCluster.open(options));
  await cluster.join('w1', 'a');
  const { to, credentials } = STORE;
  await cluster.call('setBackupStore', {
    body: { to, credentials, recoveryPublicKey: KEY.publicKey },
  });

  await apply(cluster, backups, services);
  await cluster.elapse(3000);
  return cluster;
}

function findBackupTask({ state }: ServiceCluster, name = 'shop.db') {
  const taskId = state.volumes.backups.get(name)?.taskId;
  return taskId ? state.tasks.get(taskId) : undefined;
}

/** Makes a backup that takes `bytes` in the store and twice as much unpacked. Returns its id. */
async function backUp(cluster: ServiceCluster, bytes = 500, name = 'shop.db'): Promise<string> {
  await cluster.call('backUpVolume', named(name));
  await cluster.elapse(1000);
  const task = must(findBackupTask(cluster, name), 'the backup has a task');

  const step = {
    type: 'finishBackup',
    uploadId: 'upload',
    etags: ['etag'],
    content: name === 'shop.db' ? 'dump.gz' : 'tar.gz',
    recipient: toRecipient(KEY.publicKey),
    sha256: 'a'.repeat(64),
    bytes,
    plainBytes: 2 * bytes,
  };
  await cluster.call('takeVolumeStep', {
    ...named('w1'),
    body: { task: task.id, epoch: task.status.epoch, step },
  });

  await cluster.succeed(task.id);
  return must(cluster.state.volumes.backups.get(name)?.last, 'the backup was recorded').id;
}

async function finishMigration(cluster: ServiceCluster, { exitCode = 0 } = {}): Promise<void> {
  await cluster.elapse(1000);
  await cluster.exit((await cluster.get('shop.web')).beforeRolloutTaskId ?? '', exitCode);
  await cluster.elapse(1000);
}

const planRestore = (cluster: ServiceCluster, query = {}) =>
  cluster.call('planVolumeRestore', { ...named('shop.db'), query });

const listBackupIds = async (cluster: ServiceCluster) =>
  (await cluster.call('listVolumeBackups', named('shop.db'))).backups.map(({ id }) => id);

const listAlerts = async (cluster: ServiceCluster, context = {}) =>
  (await cluster.call('getAlerts', {}, context)).alerts.filter(({ code }) =>
    code.startsWith('volumeBackup'),
  );

t.test('a backup that is much smaller raises a warning, and its predecessor is kept', async (t) => {
  const cluster = await open({ db: ONLY_LAST });
  const full = await backUp(cluster, LARGE_BYTES);
  await backUp(cluster, 233);
  t.match(
    describeRestorePlan(await planRestore(cluster), 0).join('\n'),
    containing(`holds 466 B (233 B in the store). The backup before it, ${full}, holds 400 KiB`),
  );

  const empty = await backUp(cluster, 233);
  const remedy = containing(`volumes restore shop.db --backup ${full}`);
  t.same(await listBackupIds(cluster), [empty, full]);
  t.match(await listAlerts(cluster), [{ code: 'volumeBackupShrunk', text: remedy }]);
  t.match((await planRestore(cluster)).warnings, [remedy]);
  t.same(await listAlerts(cluster, callerOf('read', ['blog.*'])), []);

  const refilled = await backUp(cluster, LARGE_BYTES);
  t.same(await listAlerts(cluster), []);
  t.same(await listBackupIds(cluster), [refilled, full], 'new rows do not replace the lost rows');
});

t.test('deleting the larger backup ends the warning, and mayShrink prevents it', async (t) => {
  const cluster = await open({ db: ONLY_LAST });
  const full = await backUp(cluster, LARGE_BYTES);
  await backUp(cluster);

  await cluster.call('deleteBackup', named(full));
  t.same(await listAlerts(cluster), []);

  await backUp(cluster);
  t.same(await listAlerts(cluster), []);

  await apply(cluster, { db: { ...ONLY_LAST, mayShrink: true } });
  await backUp(cluster, LARGE_BYTES);
  const empty = await backUp(cluster);
  t.same([await listAlerts(cluster), await listBackupIds(cluster)], [[], [empty]]);
});

t.test('a changed dump command replaces a running backup, or begins a backup', async (t) => {
  const cluster = await open({ db: DUMP });
  const { id, status } = must(findBackupTask(cluster), 'the first backup runs');
  const { epoch } = status;

  await apply(cluster, { db: { ...DUMP, dump: ['second'] } });
  await cluster.elapse(1000);
  t.match(findBackupTask(cluster), { id, status: { state: 'running', attempt: 1 } });
  t.notOk(cluster.workers.get('w1')?.attempts.has(epoch), 'the worker has ended the old dump');

  await backUp(cluster);
  await apply(cluster, { db: { ...DUMP, dump: ['third'] } });
  await cluster.elapse(2000);
  t.ok(findBackupTask(cluster));
  t.same(await listAlerts(cluster), []);
});

t.test('a changed restore command begins no backup, but the plan names it', async (t) => {
  const cluster = await open({ db: DUMP });
  await backUp(cluster);
  t.same((await planRestore(cluster)).warnings, []);
  // The password in the dump command must not reach the store.
  t.notMatch(Buffer.concat([...cluster.sim.bucket.values()]).toString(), /hunter2/);

  await apply(cluster, { db: { ...DUMP, restore: ['other'] } });
  await cluster.elapse(2000);
  t.equal(findBackupTask(cluster), undefined);
  t.match((await planRestore(cluster)).warnings, [/the restore command of shop\.db has changed/]);
});

t.test('the alert about a backup that waits for other backups says so', async (t) => {
  const volumes = ['a', 'b', 'c'].map((name) => ({ name }));
  const hourly = { a: { live: true }, b: { live: true } };
  const cluster = await open(hourly, { db: { ...DB, volumes } });
  await apply(cluster, { ...hourly, c: { live: true, every: '1s' } }, { db: { ...DB, volumes } });
  await cluster.elapse(32_000);

  t.match(await listAlerts(cluster), [{ text: /waits for its turn on node/ }]);
});

t.test('the first archive waits for its writer, but only for one interval', async (t) => {
  const cluster = await open(
    { db: { live: true, every: '6s' } },
    // This program never becomes healthy. `open` lets 3 s of the interval pass.
    { db: { ...DB, command: ['slow'] } },
  );
  t.equal(findBackupTask(cluster), undefined);

  await cluster.elapse(5000);
  t.ok(findBackupTask(cluster));
});

t.test('the plan warns of a later migration, and its command repeats the migration', async (t) => {
  const cluster = await open({ db: DUMP }, { db: DB, web: WEB });
  const before = await backUp(cluster);
  await finishMigration(cluster);
  await backUp(cluster);
  await cluster.call('restartService', { ...named('shop.web'), body: {} });
  const { beforeRolloutTaskId, version } = await cluster.settle('shop.web');

  t.same((await planRestore(cluster)).warnings, []);
  t.match((await planRestore(cluster, { backup: before })).warnings, [
    /services restart shop\.web --migrate/,
  ]);

  const migrate = (requestId: string) =>
    cluster.call('restartService', { ...named('shop.web'), body: { migrate: true, requestId } });
  await migrate('fails');
  await finishMigration(cluster, { exitCode: 1 });
  t.match(await cluster.get('shop.web'), { version, counts: { healthy: 1 } }, 'the instance stays');

  // The repeated request must not make another version.
  await migrate('succeeds');
  await migrate('succeeds');
  await finishMigration(cluster);
  const migrated = await cluster.settle('shop.web');
  t.equal(migrated.version, version + 2, 'one failed and one successful migration');
  t.not(migrated.beforeRolloutTaskId, beforeRolloutTaskId);
  t.match((await planRestore(cluster)).warnings, [/has run its migration/]);
});

t.test('the other volumes take the backups that are nearest to a named backup', async (t) => {
  const db = { ...DB, volumes: [{ name: 'db' }, { name: 'files' }] };
  const cluster = await open({ db: DUMP, files: { live: true } }, { db });
  const backUpBoth = async () => {
    await cluster.elapse(3000);
    return [await backUp(cluster), await backUp(cluster, 500, 'shop.files')];
  };

  await backUpBoth();
  const middle = await backUpBoth();
  const newest = await backUpBoth();

  const listChosen = async (query = {}) =>
    (await planRestore(cluster, query)).volumes.map(({ backup }) => backup?.id);
  t.same(await listChosen({ backup: middle[0] }), middle);
  t.same(await listChosen(), newest);
});

t.test('a lost volume without a backup gets no advice to restore', async (t) => {
  const cluster = await open({ db: DUMP });
  // The worker comes back with an empty disk, and without its instances.
  cluster.disks.set('w1', []);
  cluster.workers.get('w1')?.attempts.clear();
  await cluster.join('w1', 'a');

  const { blocked } = await cluster.until('shop.db', (view) =>
    /is missing/.test(view.blocked ?? ''),
  );
  t.notMatch(blocked, /volumes restore/);
});

t.test('a database whose file does not declare its secret is told what to add', async (t) => {
  const cluster = await open(
    { db: DUMP },
    { db: { ...DB, env: { PASSWORD: { secret: 'PASSWORD' } } } },
  );
  t.match((await cluster.get('shop.db')).blocked, /list it under secrets: in the file/);
});

/** Submits the restore of the newest backup, and returns a function that takes the task's steps. */
async function beginRestore(
  cluster: ServiceCluster,
  query: { test?: 'true' },
  fields = {},
  body = {},
) {
  const volumes = (await planRestore(cluster, query)).volumes.map(({ name, replaces, backup }) => ({
    name,
    replacedId: replaces?.id,
    backupId: backup?.id,
    fileKey: '0'.repeat(32),
    ...fields,
  }));
  const { taskId } = await cluster.call('restoreVolume', {
    ...named('shop.db'),
    body: { nodeId: 'w1', volumes, test: 'test' in query, ...body },
  });
  await cluster.elapse(1000);

  const { epoch } = must(cluster.state.tasks.get(taskId as never), 'the restore has a task').status;
  const step = (type: string) =>
    cluster.call('takeVolumeStep', {
      ...named('w1'),
      body: { task: taskId, epoch, step: { type } },
    });
  return { taskId, step };
}

t.test('a test of a restore can stop nothing, and backups continue beside it', async (t) => {
  const cluster = await open({ db: DUMP });
  await backUp(cluster);
  const backup = await cluster.call('backUpVolume', named('shop.db'));
  const { taskId, step } = await beginRestore(cluster, { test: 'true' });

  t.match(await step('beginRestore'), { isTest: true });
  for (const type of ['stopUsers', 'finishRestore', 'beginBackup'])
    await t.rejects(step(type), { message: /is only a test/ });
  t.match(findBackupTask(cluster), { id: backup.taskId, status: { cancelRequested: false } });
  await backUp(cluster);
  await t.rejects(beginRestore(cluster, { test: 'true' }), { message: /another test/ });

  await cluster.succeed(taskId);
  const second = await beginRestore(cluster, { test: 'true' });
  t.equal(
    (await beginRestore(cluster, { test: 'true' })).taskId,
    second.taskId,
    'a repeated request',
  );

  await beginRestore(cluster, {});
  t.match(
    await cluster.call('getTask', named(second.taskId)),
    { state: 'cancelled' },
    'a real restore ends the test',
  );
});

t.test('a test of a restore needs and reserves memory beside the live service', async (t) => {
  const cluster = await open({ db: DUMP });
  const setMemory = (memoryMiB: number) =>
    cluster.joinWith('w1', { capacity: { cpuMillis: 0, memoryMiB, slots: 10 } });

  await backUp(cluster);
  await setMemory(1000);
  await apply(cluster, { db: DUMP }, { db: { ...DB, resources: { memory: '600MiB' } } });
  await cluster.settle('shop.db');
  await t.rejects(planRestore(cluster, { test: 'true' }), {
    message: /needs 600 MiB of memory beside/,
  });

  await setMemory(1200);
  const { taskId } = await beginRestore(cluster, { test: 'true' });
  t.match(await cluster.call('getTask', named(taskId)), { state: 'running' });
  t.equal([...cluster.state.nodes.values()][0]?.used.memoryMiB, 1200);
});

t.test('a wrong file or reference is refused, and the check can be skipped', async (t) => {
  const cluster = await open({ db: DUMP });
  await backUp(cluster);

  for (const file of ['', '/etc/passwd', '../id', 'a/../../id', 'a/', `\${volumes.db}/a`])
    await t.rejects(apply(cluster, { db: { ...DUMP, restore: { file } } }), {
      message: /within the volume/,
    });
  await t.rejects(apply(cluster, { db: { ...DUMP, restore: [`\${volumes.bd}`] } }), {
    message: /has only volumes\.db/,
  });

  const checked = await beginRestore(cluster, {});
  t.match(JSON.stringify(await checked.step('beginRestore')), /"check":/);
  await cluster.succeed(checked.taskId);
  const skipped = await beginRestore(cluster, {}, { skipCheck: true });
  t.notMatch(JSON.stringify(await skipped.step('beginRestore')), /"check":/);
});

t.test(
  'a worker must hide the old data, unless the user insists or an upgrade lasts',
  async (t) => {
    for (const [options, allowUnisolated, mustHideOldData, isStored] of [
      [{}, false, true, false],
      [{}, true, false, true],
      [{ version: VERSION_10 }, false, false, false],
      [{ version: VERSION_10 }, true, false, false],
    ] as const) {
      const cluster = await open({ db: DUMP }, undefined, options);
      await backUp(cluster);
      const { step } = await beginRestore(cluster, {}, {}, { allowUnisolated });
      t.match(await step('beginRestore'), { mustHideOldData });
      t.equal(
        'allowsUnisolated' in (cluster.state.volumes.backups.get('shop.db')?.restore ?? {}),
        isStored,
      );
    }
  },
);

/** Applies the file with a token of this role, and returns the codes of the volume's warnings. */
async function applyAs(cluster: ServiceCluster, role: Role, backup: unknown): Promise<string[]> {
  const body = { name: 'shop', services: { db: DB }, volumes: { db: { backup } } };
  const { changes } = await cluster.call('apply', { body }, callerOf(role));
  return changes.flatMap(({ warnings = [] }) => warnings.map(({ code }) => code));
}

const getKeep = ({ state }: ServiceCluster) =>
  (state.volumes.backups.get('shop.db')?.policy || null)?.keep;

t.test('only an admin shortens a retention, and another role deploys with a warning', async (t) => {
  const cluster = await open({ db: DUMP });
  for (let count = 0; count < 4; count++) await backUp(cluster);

  for (const role of ['execute', 'operate'] as const) {
    t.same(await applyAs(cluster, role, { ...ONLY_LAST, every: '2h' }), ['retentionKept']);
    t.same(await applyAs(cluster, role, false), ['retentionKept']);
  }
  t.match(cluster.state.volumes.backups.get('shop.db')?.policy, { everyMs: 7_200_000, keep: {} });
  await backUp(cluster);
  t.equal((await listBackupIds(cluster)).length, 5);

  t.same(await applyAs(cluster, 'admin', ONLY_LAST), []);
  t.same(await applyAs(cluster, 'execute', ONLY_LAST), [], 'the file now says what is stored');
  await backUp(cluster);
  t.equal((await listBackupIds(cluster)).length, 1);
});

t.test('each field of a retention counts, also if the file leaves it out', async (t) => {
  const cluster = await open({ db: { ...DUMP, keep: { last: 3, daily: 365 } } });
  const keep = { last: 5, hourly: 1 };
  t.same(await applyAs(cluster, 'execute', { ...DUMP, keep }), ['retentionKept']);
  t.same(getKeep(cluster), { last: 5, daily: 365 });

  const { revision } = cluster.state;
  await applyAs(cluster, 'execute', { ...DUMP, keep });
  t.equal(cluster.state.revision, revision, 'the same file changes nothing more');
});

t.test('any role chooses the first retention of a volume', async (t) => {
  const cluster = await open({ db: false });
  t.same(await applyAs(cluster, 'execute', ONLY_LAST), []);
  t.same(getKeep(cluster), ONLY_LAST.keep);
});

t.test('the backups of a volume that has opted out keep their retention', async (t) => {
  const cluster = await open({ db: { ...DUMP, keep: { daily: 365 } } });
  await backUp(cluster);

  await applyAs(cluster, 'admin', false);
  await applyAs(cluster, 'execute', undefined);
  t.same(await applyAs(cluster, 'execute', ONLY_LAST), ['retentionKept']);
  t.same(getKeep(cluster), { daily: 365 });
});

t.test('forced backups push out only those of the same hour', async (t) => {
  const cluster = await open({ db: { ...DUMP, every: '7d', keep: { last: 2 } } });
  const ofEarlierHour = await backUp(cluster);
  await cluster.elapse(3_600_000);
  const ofThisHour = await backUp(cluster);

  for (let count = 0; count < 3; count++) await backUp(cluster);
  const ids = await listBackupIds(cluster);
  t.same([ids.includes(ofEarlierHour), ids.includes(ofThisHour)], [true, false]);
});

t.test('backups that the role execute forces do not push out an older backup', async (t) => {
  const cluster = await open({ db: { ...ONLY_LAST, every: '7d' } });
  const good = await backUp(cluster);

  for (let count = 0; count < 4; count++) {
    await cluster.call('backUpVolume', named('shop.db'), callerOf('execute'));
    await backUp(cluster);
  }
  const ids = await listBackupIds(cluster);
  t.same([ids.includes(good), ids.length], [true, 2]);
});

t.test('nor does a shorter `every` of the role execute push out all backups', async (t) => {
  const cluster = await open({ db: ONLY_LAST });
  const good = await backUp(cluster);
  await applyAs(cluster, 'execute', ONLY_LAST);
  t.equal(cluster.state.volumes.backups.get('shop.db')?.keepsOldUntil, undefined, 'the same file');

  await applyAs(cluster, 'execute', { ...ONLY_LAST, every: '1m' });
  for (let count = 0; count < 3; count++) await backUp(cluster);
  t.ok((await listBackupIds(cluster)).includes(good));
});

t.test('a repeated step waits for the store that is still joining the parts', async (t) => {
  const cluster = await open({ db: DUMP });
  const task = must(findBackupTask(cluster), 'the backup has a task');
  const { bucket } = cluster.sim;
  const written: string[] = [];
  bucket.set = (key, bytes) => {
    written.push(key);
    return Map.prototype.set.call(bucket, key, bytes);
  };

  const step = {
    type: 'finishBackup',
    uploadId: 'upload',
    etags: ['etag'],
    content: 'dump.gz',
    recipient: toRecipient(KEY.publicKey),
    sha256: 'a'.repeat(64),
    bytes: 500,
    plainBytes: 1000,
  };
  const input = { ...named('w1'), body: { task: task.id, epoch: task.status.epoch, step } };
  await Promise.all([cluster.call('takeVolumeStep', input), cluster.call('takeVolumeStep', input)]);

  t.equal(written.filter((key) => key.endsWith('.age')).length, 1);
});
