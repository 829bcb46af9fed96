/**
 * A cluster in which team B has every kind of record. Every name and text of B contains `MARKER`,
 * and team A, whose tokens are limited to `a-*`, has work of its own beside B's. The node `shared`
 * runs the work of both teams, and the node `abandoned` has lost the token of B's worker.
 */
import { toRecipient } from '../../../src/backups/keys.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { STORE } from '../backups/examples.ts';
import { ServiceCluster } from '../services/service-cluster.ts';
import {
  createToken,
  handler,
  joinAs,
  offering,
  program,
  reportOn,
  revoke,
  startChildren,
} from './two-teams.ts';

export const MARKER = 'zebra';
const TEXT = `a ${MARKER} text`;

export const B = {
  application: 'b-zebra',
  service: 'b-zebra.web',
  database: 'b-zebra.db',
  volume: 'b-zebra.data',
  schedule: 'b-zebra.report',
  secret: 'b-zebra:ZEBRA_KEY',
  /** A queue and its handler. The queue's tasks take all slots of the node `shared`. */
  queue: 'b-zebra-work',
  orderedQueue: 'b-zebra-ordered',
  pausedQueue: 'b-zebra-paused',
  group: 'zebra-group',
  pausedGroup: 'zebra-paused-group',
  running: 'zebra-running',
  stepping: 'zebra-stepping',
  pending: 'zebra-pending',
  failed: 'zebra-failed',
  succeeded: 'zebra-succeeded',
  workflow: 'zebra-flow',
  array: 'zebra-array',
} as const;

const KEY = createRecoveryKey();
const QUICK = { update: { minHealthyTime: 0, maxFailures: 0 } };
const on = (name: string) => ({ constraints: [{ label: 'zone', operator: 'in', values: [name] }] });
const labelled = (name: string) => ({ labels: { zone: name } });
const NOWHERE = on('none');
const COPY = { name: B.volume, id: 'zebra1', path: `/${MARKER}`, setAsideAt: 1, bytes: 1 };

function toFile(command: string) {
  const common = { env: { ZEBRA: TEXT }, secrets: ['ZEBRA_KEY'], ...QUICK };
  const route = { host: 'zebra.example' };
  return {
    name: B.application,
    secrets: ['ZEBRA_KEY', 'ZEBRA_LOGIN'],
    registries: { 'zebra.example': { username: MARKER, password: { secret: 'ZEBRA_LOGIN' } } },
    services: {
      web: { command: [command, MARKER], ports: ['http'], route, ...common, ...on('abandoned') },
      db: { command: ['serve', MARKER], volumes: [{ name: 'data' }], ...common, ...on('shared') },
    },
    volumes: { data: { backup: { dump: [MARKER], restore: [MARKER] } } },
    schedules: { report: { every: '1d', task: { run: program(MARKER), queue: B.queue } } },
  };
}

async function addApplication(cluster: ServiceCluster): Promise<void> {
  const { to, credentials } = STORE;
  await cluster.call('setBackupStore', {
    body: { to, credentials, recoveryPublicKey: KEY.publicKey },
  });
  for (const value of [TEXT, `${TEXT} 2`]) {
    const body = { application: B.application, values: { ZEBRA_KEY: value, ZEBRA_LOGIN: value } };
    await cluster.call('setSecrets', { body });
  }

  // The last deployment fails, and is taken back.
  for (const command of ['v1', 'v2', 'crash']) {
    await cluster.call('apply', { body: toFile(command), query: { source: `/${MARKER}.yaml` } });
    await cluster.elapse(2000);
  }

  await cluster.call('backUpVolume', { params: { id: B.volume } });
  await cluster.elapse(1000);
  const taskId = must(cluster.state.volumes.backups.get(B.volume)?.taskId, 'a backup has begun');
  const step = {
    type: 'finishBackup',
    uploadId: 'upload',
    etags: ['etag'],
    content: 'dump.gz',
    recipient: toRecipient(KEY.publicKey),
    sha256: 'a'.repeat(64),
    bytes: 500,
    plainBytes: 500,
  };
  const body = { task: taskId, epoch: cluster.state.tasks.get(taskId)?.status.epoch, step };
  await cluster.call('takeVolumeStep', { params: { id: 'shared' }, body });
  await cluster.succeed(taskId);
}

async function addTasks(cluster: ServiceCluster): Promise<void> {
  const job = { run: { ...handler(B.queue), input: TEXT }, labels: { [MARKER]: MARKER } };
  const submit = async (id: string, fields: object = {}): Promise<void> => {
    const body = { id, ...job, group: B.group, unique: id, maxAttempts: 1, ...fields };
    await cluster.call('submitTask', { body });
    await cluster.elapse(200);
  };

  await submit(B.succeeded);
  await reportOn(cluster, B.succeeded, { state: 'succeeded', result: { value: TEXT } });

  // This failure halts its group.
  const settings = { ordered: true, haltOnFailure: true };
  await cluster.call('upsertQueue', { params: { id: B.orderedQueue }, body: settings });
  await submit(B.failed, { queue: B.orderedQueue });
  await reportOn(cluster, B.failed, { state: 'failed', result: { error: TEXT, output: TEXT } });
  await submit('zebra-halted', { queue: B.orderedQueue });

  await cluster.call('pause', { body: { queue: B.pausedQueue } });
  await submit('zebra-paused', { queue: B.pausedQueue });
  await cluster.call('pauseGroup', { params: { id: B.queue }, body: { group: B.pausedGroup } });
  await submit(B.pending, NOWHERE);
  await submit(B.array, { ...NOWHERE, unique: undefined, array: { from: 0, to: 1 } });
  const tasks = [{ id: MARKER, ...job, ...NOWHERE }];
  await cluster.call('submitWorkflow', { body: { id: B.workflow, tasks } });

  // A workflow of both teams, which an admin has cancelled.
  const members = [
    { id: 'own', run: handler('a-work'), ...NOWHERE },
    { id: MARKER, ...job, dependsOn: ['own'] },
  ];
  await cluster.call('submitWorkflow', { body: { id: 'mixed', tasks: members } });
  await cluster.call('cancelTask', { params: { id: 'mixed' }, body: {} });

  await submit(B.running);
  await startChildren(cluster, B.running, B.queue);
  const write = { seq: 1, entries: [{ kind: 'step', name: MARKER }], values: [] };
  await submit(B.stepping);
  await reportOn(cluster, B.stepping, { state: 'running', progress: null, write });
  for (let index = 0; index < 8; index++) await submit(`zebra-${index}`);
}

/** A's pending task and second service wait for the slots that B's tasks hold. */
async function addTeamA(cluster: ServiceCluster): Promise<void> {
  await cluster.call('setSecrets', { body: { application: 'a-shop', values: { KEY: 'a' } } });
  const services = {
    web: { command: ['serve'], volumes: [{ name: 'data' }], ...QUICK, ...on('own') },
    blocked: { command: ['serve'], ...QUICK, ...on('shared') },
  };
  const task = { run: handler('a-work'), ...on('shared') };
  const schedules = { report: { every: '1d', task } };
  await cluster.call('apply', { body: { name: 'a-shop', services, schedules } });
  await cluster.call('submitTask', { body: { id: 'a-waiting', ...task } });
  await cluster.call('submitTask', { body: { id: 'a-running', ...task, ...on('own') } });
}

export async function furnish() {
  const cluster = await ServiceCluster.withWorkers(0);
  const worker = await createToken(cluster, 'a-worker', 'worker', { queues: ['a-*'] });
  const revoked = await createToken(cluster, 'b-zebra-worker', 'worker', { queues: ['b-*'] });

  const ofShared = { ...offering('a-work', B.queue), ...labelled('shared') };
  await cluster.join('shared', 'a', 6, ofShared);
  // A's worker also offers B's handler, and has declared B's volume.
  const lies = { ...offering('a-work', B.queue), setAsideCopies: [{ ...COPY, id: 'forged' }] };
  await joinAs(cluster, 'own', worker, labelled('own'));
  await joinAs(cluster, 'abandoned', revoked, { ...labelled('abandoned'), setAsideCopies: [COPY] });

  // A fake worker forgets its handlers when it gets a volume, so it has to join again.
  await addApplication(cluster);
  await cluster.join('shared', 'a', 6, ofShared);
  await addTasks(cluster);
  await addTeamA(cluster);
  await cluster.elapse(1000);
  await cluster.join('own', 'a', 20, { ...offering('a-work'), ...labelled('own') });

  await revoke(cluster, revoked);
  cluster.workers.delete('abandoned');
  // Some alerts and some advice appear only after a while.
  await cluster.elapse(120_000);
  return { cluster, worker, lies };
}
