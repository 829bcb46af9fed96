/**
 * For each route that writes, what happens if the first response is lost and the client repeats the
 * call. routes.test.ts plays these cases.
 */
import { generateKeyPairSync } from 'node:crypto';
import { createCa } from '../../../../src/manager/keys/certificates.ts';
import { createRecoveryKey } from '../../../../src/manager/keys/recovery-key.ts';
import type { Caller } from '../../../../src/manager/shared/roles.ts';
import { nodeId } from '../../../../src/model/ids.ts';
import { getNewestVersion, VERSIONS } from '../../../../src/model/versions.ts';
import type { ErrorCode } from '../../../../src/protocol/errors.ts';
import type { JsonRoute } from '../../../../src/protocol/routes.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import { ExecSessions } from '../../../../src/worker/services/exec-sessions.ts';
import type { LossyCluster } from './lossy-cluster.ts';

type Step = (cluster: LossyCluster) => Promise<unknown>;

export interface Case {
  readonly managers?: number;
  readonly prepare?: readonly Step[];
  /** Makes the call whose first response is lost. */
  readonly send: Step;
  /** What happens between the first try and the repeat. */
  readonly meanwhile?: Step;
  /** Set if the repeat changes the state again. The reference must then name the route. */
  readonly actsAgain?: true;
  /** The error with which the call ends, although its first try has succeeded. */
  readonly error?: ErrorCode;
  /** A pattern for the call's result. */
  readonly result?: object;
}

/** A call by somebody else, whose response arrives. */
const other =
  (route: JsonRoute, id = '', body?: unknown, query?: unknown): Step =>
  (cluster) =>
    cluster.call(route, { params: { id }, body, query });

/** A call with the SDK's retries, for a route whose method in the SDK would make further calls. */
const request =
  (route: JsonRoute, id = '', body?: unknown): Step =>
  ({ caller }) =>
    caller.request(route, { params: { id }, body } as never);

const WORK = { type: 'handler', name: 'work' } as const;
const SCHEDULE = { every: '1d', task: { run: WORK } };
const CHANNEL = { name: 'ops', format: 'slack', url: 'https://example.com' } as const;
const STORE = {
  to: 's3://bucket',
  credentials: { accessKeyId: 'a', secretAccessKey: 'b' },
  recoveryPublicKey: createRecoveryKey().publicKey,
};
const BACKUP_ID = '20270101T000000Z-1-abc';
const SECRET = 'a'.repeat(40);
const CAPACITY = { cpuMillis: 0, memoryMiB: 0, slots: 1 };

const worker: Step = (cluster) => cluster.join('w1', 'a');
const session = (cluster: LossyCluster) => cluster.workers.get('w1')?.session;
const elapse: Step = (cluster) => cluster.elapse(1000);
const task = other('submitTask', '', { id: 'a', run: WORK, maxAttempts: 1 });
const cancel = other('cancelTask', 'a', {});
const retry = other('retryTask', 'a');
const schedule = other('upsertSchedule', '', { id: 's', ...SCHEDULE });
const service: Step = (cluster) => cluster.deploy('api', {});
const secret = (value: string) =>
  other('setSecrets', '', { application: 'shop', values: { A: value } });
const queue = other('upsertQueue', 'q', { concurrency: 5 });
const channel = other('putChannel', '', CHANNEL);
const store = other('setBackupStore', '', STORE);
const blog = (every: string) =>
  other('apply', '', { name: 'blog', schedules: { s: { ...SCHEDULE, every } } });

const runTasks: Step = async (cluster) => {
  await worker(cluster);
  await elapse(cluster);
  for (const { taskId } of cluster.listAssignments()) await cluster.succeed(taskId);
};

const withVolume =
  (id: string): Step =>
  (cluster) =>
    cluster.joinWith(id, {
      volumes: [{ name: 'v', id: '1' }],
      setAsideCopies: [{ name: 'old', id: '2', path: '/old', bytes: 1, setAsideAt: 1 }],
    });

const database = (backup: unknown): Step[] => [
  worker,
  other('apply', '', {
    name: 'shop',
    services: { db: { command: ['serve'], volumes: [{ name: 'db' }] } },
    volumes: { db: { backup } },
  }),
  (cluster) => cluster.settle('shop.db'),
  store,
  elapse,
  elapse,
];

const sleepingTask: Step = async (cluster) => {
  await worker(cluster);
  await task(cluster);
  await elapse(cluster);
  const write = { seq: 1, entries: [{ kind: 'sleep', name: 'nap', delay: 1e6 }], values: [] };
  const items = [{ taskId: 'a', epoch: 1, state: 'running', progress: null, write }];
  await other('reportNode', 'w1', { session: session(cluster), items })(cluster);
};

const ca: Step = ({ sim }) => {
  const authority = createCa(systemRandom, 'virtual', 1_700_000_000_000, null);
  return sim.wait(sim.leader.replica.propose([{ type: 'addCa', ca: authority, after: null }], 1));
};

/** Creates a token, with which the client then calls. */
const useToken =
  (role: Caller['role'], boundTo: string | null = null): Step =>
  async (cluster) => {
    const { id } = await cluster.call('createToken', { body: { name: 'own', role } });
    cluster.identity = { name: 'own', role, boundTo, token: id, authorization: null };
  };

const logIn: Step = async (cluster) => {
  const { identity = null } = cluster;
  const { credential } = await cluster.call('createLogin', {}, { caller: identity });
  cluster.identity = identity && { ...identity, authorization: `Login ${credential}` };
};

/** Connects the leader to the real sessions of the worker w1, whose commands never end. */
const execWorker: Step = async (cluster) => {
  const { sim } = cluster;
  let starts = 0;
  const start = async () => {
    if (++starts > 1) throw new Error('the command has started twice');
    const ignore = () => {};
    const exited = new Promise<number>(ignore);
    return { exited, write: ignore, endInput: ignore, resume: ignore, kill: ignore };
  };
  const sessions = new ExecSessions({
    isAllowed: true,
    findTarget: () => ({ start, ended: new AbortController().signal }),
    nodeId: () => 'w1',
    clock: sim.scheduler.newProcess('w1').clock,
  });

  cluster.onNewLeader = () => {
    const { questions } = sim.leader;
    questions.opened('w1', {
      async send(text) {
        const { requestId, exec } = JSON.parse(text);
        questions.onResponse(this, requestId, await sessions.handle(exec));
      },
      close() {},
    });
  };
  cluster.onNewLeader();
};

const createExec = ({ caller }: LossyCluster) =>
  caller.request('createExec', { params: { id: 'api' }, body: { command: ['true'] } });

const follower = ({ sim }: LossyCluster): string => `m${sim.followers[0]?.id}`;

const leadFrom =
  (name: string): Step =>
  async (cluster) => {
    await other('transferLeadership', name)(cluster);
    await elapse(cluster);
  };

const TASK_CASES: Record<string, Case> = {
  submitTask: {
    send: request('submitTask', '', { id: 'a', run: WORK }),
    meanwhile: runTasks,
  },
  submitTasks: {
    send: request('submitTasks', '', [{ id: 'a', run: WORK }]),
    meanwhile: runTasks,
  },
  submitWorkflow: {
    send: request('submitWorkflow', '', { id: 'a', tasks: [{ id: 'b', run: WORK }] }),
    meanwhile: runTasks,
  },
  cancelTask: {
    prepare: [task],
    send: ({ client }) => client.cancel('a'),
    meanwhile: retry,
    actsAgain: true,
  },
  retryTask: {
    prepare: [task, cancel],
    send: ({ client }) => client.retry('a'),
    meanwhile: cancel,
    result: { state: 'cancelled' },
  },
  retryNamedTasks: {
    prepare: [task, cancel],
    send: ({ client }) => client.retryNamed(['a'], {}),
    meanwhile: cancel,
  },
  rerunTask: {
    prepare: [task, runTasks],
    send: ({ client }) => client.rerun('a'),
    meanwhile: runTasks,
    result: { existing: true, state: 'succeeded' },
  },
  // The first request of a bulk change is a dry run. once.test.ts loses the later responses.
  cancelTasks: {
    prepare: [task],
    send: ({ client }) => client.cancelTasks({ state: 'pending' }),
    meanwhile: cancel,
  },
  retryTasks: {
    prepare: [task, cancel],
    send: ({ client }) => client.retryTasks({ state: 'cancelled' }),
    meanwhile: retry,
  },
  updateTasks: {
    prepare: [task],
    send: ({ client }) => client.updateTasks({ state: 'pending' }, { priority: 1 }),
    meanwhile: cancel,
  },
  deleteTasks: {
    prepare: [task, cancel],
    send: ({ client }) => client.deleteTasks({ state: 'cancelled' }),
    meanwhile: retry,
  },
  signalTask: { prepare: [task], send: ({ client }) => client.signal('a', 'go') },
  wakeTask: { prepare: [sleepingTask], send: ({ client }) => client.wake('a', 'nap') },
  updateTask: {
    prepare: [task],
    send: ({ client }) => client.updateTask('a', { priority: 1 }),
    meanwhile: other('updateTask', 'a', { priority: 2 }),
    actsAgain: true,
  },
  deleteTask: { prepare: [task, cancel], send: ({ client }) => client.deleteTask('a') },
  purgeTasks: {
    prepare: [task, cancel, ({ sim }) => sim.elapse(61_000)],
    send: ({ client }) => client.purgeTasks(0),
    result: { purged: 0 },
  },
};

const QUEUE_AND_SCHEDULE_CASES: Record<string, Case> = {
  pause: {
    send: ({ client }) => client.queues.pause('q'),
    meanwhile: other('resume', '', { queue: 'q' }),
    result: { paused: [] },
  },
  resume: {
    prepare: [other('pause', '', { queue: 'q' })],
    send: ({ client }) => client.queues.resume('q'),
    meanwhile: other('pause', '', { queue: 'q' }),
  },
  pauseGroup: {
    send: ({ client }) => client.queues.pauseGroup('q', 'acme'),
    meanwhile: other('resumeGroup', 'q', { group: 'acme' }),
  },
  resumeGroup: {
    prepare: [other('pauseGroup', 'q', { group: 'acme' })],
    send: ({ client }) => client.queues.resumeGroup('q', 'acme'),
    meanwhile: other('pauseGroup', 'q', { group: 'acme' }),
  },
  upsertQueue: {
    send: ({ client }) => client.queues.upsert('q', { concurrency: 1 }),
    meanwhile: queue,
    actsAgain: true,
  },
  updateQueue: {
    send: ({ client }) => client.queues.update('q', { concurrency: 1 }),
    meanwhile: queue,
    actsAgain: true,
  },
  resetQueue: { send: ({ client }) => client.queues.reset('q'), meanwhile: queue, actsAgain: true },
  upsertSchedule: {
    send: ({ client }) => client.schedules.upsert('s', { ...SCHEDULE, every: '2d' }),
    meanwhile: schedule,
    actsAgain: true,
  },
  removeSchedule: { prepare: [schedule], send: ({ client }) => client.schedules.delete('s') },
  pauseSchedule: {
    prepare: [schedule],
    send: ({ client }) => client.schedules.pause('s'),
    meanwhile: other('resumeSchedule', 's'),
    actsAgain: true,
  },
  resumeSchedule: {
    prepare: [schedule],
    send: ({ client }) => client.schedules.resume('s'),
    meanwhile: other('pauseSchedule', 's'),
    actsAgain: true,
  },
  triggerSchedule: {
    prepare: [schedule],
    send: ({ client }) => client.schedules.run('s'),
    meanwhile: other('cancelTasks', '', { filter: { state: 'pending' } }),
  },
};

const SERVICE_CASES: Record<string, Case> = {
  apply: {
    prepare: [blog('1d')],
    send: ({ client }) =>
      client.apply({ name: 'blog', schedules: { s: { ...SCHEDULE, every: '2d' } } }),
    meanwhile: blog('3d'),
    result: { deployment: 2, changes: [{ id: 'blog.s', action: 'update' }] },
  },
  rollbackApplication: {
    prepare: [blog('1d'), blog('2d'), blog('3d')],
    send: ({ client }) => client.applications.rollback('blog'),
    meanwhile: elapse,
  },
  scaleService: {
    prepare: [worker, service],
    send: ({ client }) => client.services.scale('api', 2),
    meanwhile: other('scaleService', 'api', { replicas: 1 }),
    actsAgain: true,
  },
  restartService: {
    prepare: [worker, service],
    send: ({ client }) => client.services.restart('api'),
    meanwhile: (cluster) => cluster.settle('api'),
  },
  rollbackService: {
    prepare: [worker, service, (cluster) => cluster.deploy('api', { env: { A: 'b' } })],
    send: ({ client }) => client.services.rollback('api'),
    meanwhile: (cluster) => cluster.settle('api'),
  },
  removeService: {
    prepare: [worker, service],
    send: request('removeService', 'api'),
  },
  // A command starts only with the call that follows, so the first session stays unused.
  createExec: { prepare: [worker, service, execWorker], send: createExec },
  continueExec: {
    prepare: [worker, service, execWorker],
    async send(cluster) {
      const { id, instanceId } = await createExec(cluster);
      return request('continueExec', id, { instanceId })(cluster);
    },
  },
  relayExec: {
    prepare: [worker, service, execWorker],
    async send(cluster) {
      const { id } = await createExec(cluster);
      return request('relayExec', 'w1', { id, tokenId: '', step: {} })(cluster);
    },
  },
  setSecrets: {
    send: ({ client }) => client.secrets.set('shop', { A: 'a' }),
    meanwhile: secret('b'),
    actsAgain: true,
  },
  revertSecret: {
    prepare: [secret('a'), secret('b')],
    send: ({ client }) => client.secrets.revert('shop', 'A'),
  },
  removeSecret: {
    prepare: [secret('a')],
    send: ({ client }) => client.secrets.delete('shop', 'A'),
  },
};

const VOLUME_CASES: Record<string, Case> = {
  createVolume: {
    prepare: [worker],
    send: ({ client }) => client.volumes.create('v', 'w1'),
    meanwhile: elapse,
  },
  moveVolume: {
    prepare: [withVolume('w1'), withVolume('w2')],
    send: ({ client }) => client.volumes.move('v', 'w2'),
  },
  deleteVolume: {
    prepare: [worker, other('createVolume', 'v', { nodeId: 'w1' }), elapse],
    send: ({ client }) => client.volumes.delete('v'),
    meanwhile: elapse,
  },
  deleteVolumeCopy: {
    prepare: [withVolume('w1')],
    send: ({ client }) => client.volumes.deleteCopy('old', '2'),
    meanwhile: (cluster) => cluster.joinWith('w1', { setAsideCopies: [] }),
  },
  backUpVolume: {
    prepare: database({ live: true }),
    send: request('backUpVolume', 'shop.db'),
    meanwhile: (cluster) =>
      other('cancelTask', cluster.state.volumes.backups.get('shop.db')?.taskId ?? '', {
        force: true,
      })(cluster),
    actsAgain: true,
  },
  restoreVolume: {
    prepare: [
      ...database(false),
      (cluster) => cluster.join('w2', 'a'),
      async (cluster) => cluster.kill('w1'),
      (cluster) => cluster.elapse(10_000),
    ],
    send(cluster) {
      const replacedId = cluster.state.volumes.byName.get('shop.db')?.id;
      const volumes = [{ name: 'shop.db', replacedId, backupId: null, fileKey: null }];
      return request('restoreVolume', 'shop.db', { nodeId: 'w2', volumes })(cluster);
    },
    meanwhile: elapse,
  },
  takeVolumeStep: {
    prepare: [...database({ live: true }), other('backUpVolume', 'shop.db'), elapse],
    send(cluster) {
      const attempt = cluster.listAssignments().find(({ instance }) => instance === undefined);
      const body = { task: attempt?.taskId, epoch: attempt?.epoch, step: { type: 'beginBackup' } };
      return request('takeVolumeStep', 'w1', body)(cluster);
    },
  },
};

const NODE_CASES: Record<string, Case> = {
  // The node gets a new session, which the worker learns from the response.
  registerNode: {
    actsAgain: true,
    send: request('registerNode', '', { id: 'w1', incarnation: 'i', held: [], capacity: CAPACITY }),
  },
  drainNode: {
    prepare: [worker],
    send: ({ client }) => client.nodes.drain('w1'),
    meanwhile: other('undrainNode', 'w1'),
    actsAgain: true,
  },
  undrainNode: {
    prepare: [worker],
    send: ({ client }) => client.nodes.undrain('w1'),
    meanwhile: other('drainNode', 'w1'),
    actsAgain: true,
  },
  removeNode: {
    prepare: [worker, async (cluster) => cluster.kill('w1')],
    send: ({ client }) => client.nodes.delete('w1'),
  },
  reportNode: {
    prepare: [worker, task, elapse],
    send(cluster) {
      const items = [{ taskId: 'a', epoch: 1, state: 'failed', result: { exitCode: 1 } }];
      const body = { session: session(cluster), items };
      // The worker keeps its session through a failover.
      cluster.kill('w1');
      return request('reportNode', 'w1', body)(cluster);
    },
  },
  findDeletedLogs: { prepare: [worker], send: request('findDeletedLogs', 'w1', { logs: [] }) },
  renewLeases: { prepare: [worker], send: request('renewLeases', 'w1', { attempts: [] }) },
  // A worker that is stopping ignores this error.
  leaveNode: {
    prepare: [worker],
    send(cluster) {
      cluster.kill('w1');
      const body = { session: cluster.state.nodes.get(nodeId('w1'))?.session };
      return request('leaveNode', 'w1', body)(cluster);
    },
    error: 'nodeNotFound',
  },
};

const CLUSTER_CASES: Record<string, Case> = {
  joinCluster: {
    managers: 3,
    send: request('joinCluster', '', {
      ...{ clusterId: 'virtual', name: 'm4', key: 'k', labels: {} },
      ...{ peer: 'm4:7201', api: 'http://m4:7101', maxVersion: getNewestVersion(VERSIONS) },
    }),
  },
  removeManager: {
    managers: 3,
    send: (cluster) => cluster.client.managers.delete(follower(cluster)),
  },
  promoteManager: {
    managers: 3,
    prepare: [leadFrom('m1'), other('demoteManager', 'm3')],
    send: ({ client }) => client.managers.promote('m3'),
    async meanwhile(cluster) {
      await elapse(cluster);
      await leadFrom('m1')(cluster);
      await other('demoteManager', 'm3')(cluster);
    },
    actsAgain: true,
  },
  demoteManager: {
    managers: 3,
    prepare: [leadFrom('m1')],
    send: ({ client }) => client.managers.demote('m3'),
    meanwhile: other('promoteManager', 'm3'),
    actsAgain: true,
  },
  moveManager: {
    managers: 3,
    async send(cluster) {
      const name = follower(cluster);
      // Only a manager that is not connected can be moved.
      for (const link of cluster.sim.network.links.values()) link.silentMs = () => 1;
      return cluster.client.managers.move(name, { peer: `${name}:1`, api: `http://${name}:2` });
    },
  },
  transferLeadership: {
    managers: 3,
    send: (cluster) => cluster.client.managers.transferLeadership(follower(cluster)),
  },
  startVerification: { send: request('startVerification') },
  updateSettings: {
    send: ({ client }) => client.cluster.updateSettings({ name: 'a' }),
    meanwhile: other('updateSettings', '', { name: 'b' }),
    actsAgain: true,
  },
  finishUpgrade: { send: ({ client }) => client.cluster.finishUpgrade() },
  setBackupStore: {
    send: request('setBackupStore', '', STORE),
    meanwhile: other('removeBackupStore'),
    actsAgain: true,
  },
  removeBackupStore: {
    prepare: [store],
    send: ({ client }) => client.backups.deleteStore(),
    meanwhile: store,
    actsAgain: true,
  },
  createBackup: { prepare: [store], send: request('createBackup'), actsAgain: true },
  deleteBackup: {
    prepare: [
      store,
      async ({ sim }) => sim.bucket.set(`virtual/1.a/state/${BACKUP_ID}.json`, new Uint8Array()),
    ],
    send: ({ client }) => client.backups.delete(BACKUP_ID),
  },
  putChannel: {
    send: ({ client }) => client.channels.upsert(CHANNEL.name, CHANNEL),
    meanwhile: other('removeChannel', 'ops'),
    actsAgain: true,
  },
  removeChannel: { prepare: [channel], send: ({ client }) => client.channels.delete('ops') },
  testChannel: { prepare: [channel], send: ({ client }) => client.channels.test('ops') },
  muteChannels: { send: ({ client }) => client.channels.mute('1h'), actsAgain: true },
};

const publicKey = (): string =>
  generateKeyPairSync('ec', { namedCurve: 'P-256' })
    .publicKey.export({ type: 'spki', format: 'pem' })
    .toString();

const ACCESS_CASES: Record<string, Case> = {
  setRecoveryKey: {
    send: ({ client }) => client.ca.setRecoveryKey(STORE.recoveryPublicKey),
    meanwhile: other('setRecoveryKey', '', { publicKey: createRecoveryKey().publicKey }),
    actsAgain: true,
  },
  createLogin: { prepare: [useToken('read')], send: request('createLogin'), actsAgain: true },
  deleteLogin: { prepare: [useToken('read'), logIn], send: request('deleteLogin') },
  issueCertificate: {
    prepare: [ca, useToken('worker')],
    send: request('issueCertificate', '', { kind: 'worker', name: 'w1', publicKey: publicKey() }),
  },
  createNodeToken: {
    prepare: [useToken('worker')],
    send: request('createNodeToken', '', { nodeId: 'w1', secret: SECRET }),
  },
  recordCertificate: {
    prepare: [useToken('manager', '1')],
    send: request('recordCertificate', '', { serial: 'A'.repeat(32) }),
  },
  rotateCa: { prepare: [ca], send: ({ client }) => client.ca.rotate() },
  pruneCa: {
    prepare: [ca, other('rotateCa')],
    send: ({ client }) => client.ca.prune({ force: true }),
  },
  createToken: { send: ({ client }) => client.tokens.create({ name: 'ci', role: 'read' }) },
  createAgentToken: { send: request('createAgentToken', '', { manager: 'm1', secret: SECRET }) },
  revokeToken: {
    prepare: [other('createToken', '', { name: 'ci', role: 'read' })],
    send: ({ client, state }) => client.tokens.revoke([...state.access.tokens.keys()].join()),
  },
};

export const CASES: Record<string, Case> = {
  ...TASK_CASES,
  ...QUEUE_AND_SCHEDULE_CASES,
  ...SERVICE_CASES,
  ...VOLUME_CASES,
  ...NODE_CASES,
  ...CLUSTER_CASES,
  ...ACCESS_CASES,
};
