/**
 * Every change that a person can make through the API is in the event log, with its author.
 * Uses virtual time.
 */

import { EVENT_ACTIONS } from '../../../../../../src/cluster/commands/table.ts';
import { createCa } from '../../../../../../src/manager/keys/certificates.ts';
import { createRecoveryKey } from '../../../../../../src/manager/keys/recovery-key.ts';
import type { Caller } from '../../../../../../src/manager/shared/roles.ts';
import { EVENT_TYPES } from '../../../../../../src/model/event-types.ts';
import { nodeId, session as toSession } from '../../../../../../src/model/ids.ts';
import type { JsonRoute, routes } from '../../../../../../src/protocol/routes.ts';
import { systemRandom } from '../../../../../../src/shared/random.ts';
import t from '../../../../../support/exact-tap.ts';
import {
  VirtualCluster,
  type VirtualManager,
} from '../../../../../support/manager/virtual-cluster.ts';

/** Routes that are called by processes, and `createBackup`, which only brings a backup forward. */
type Machine =
  | 'createBackup'
  | 'registerNode'
  | 'reportNode'
  | 'renewLeases'
  | 'findDeletedLogs'
  | 'takeVolumeStep'
  | 'leaveNode'
  | 'joinCluster'
  | 'issueCertificate'
  | 'createAgentToken'
  | 'recordCertificate'
  | 'createNodeToken'
  | 'relayExec';
/** The names of all routes that are neither GET nor read-only. */
type Change = {
  [Name in JsonRoute]: (typeof routes)[Name] extends { method: 'GET' } | { readOnly: true }
    ? never
    : Name;
}[JsonRoute];
/** These need a worker with an instance, so integration/services/exec.test.ts checks their record. */
type Exec = 'createExec' | 'continueExec';
/** These need a store, so integration/backups/volumes.test.ts checks their record. */
type OfVolumes = 'backUpVolume' | 'restoreVolume';
type ByPeople = Exclude<Change, Machine | Exec | OfVolumes | 'createLogin' | 'deleteLogin'>;

interface Operation {
  readonly input: { readonly params?: unknown; readonly query?: unknown; readonly body?: unknown };
  /** The expected event, as ACTION KIND.STATE ID. */
  readonly event: string;
}

const work = { type: 'handler', name: 'work' } as const;
const named = (id: string) => ({ params: { id } });

const PUBLIC_KEY = createRecoveryKey().publicKey;
const BACKUP_ID = '20270101T000000Z-1-abc';

/** The routes are called in this order. Omitting a route is a compile error. */
const listOperations: (tokenId: () => string) => Record<ByPeople, Operation> = (tokenId) => ({
  submitTask: {
    input: { body: { id: 'single', run: work, delay: '1h' } },
    event: 'submit task.pending single',
  },
  submitTasks: {
    input: {
      body: ['old', 'older', 'a'].map((id) => ({
        id,
        run: work,
        delay: '1h',
        unique: { key: 'k', onConflict: 'replace' },
      })),
    },
    event: 'submit task.pending a',
  },
  submitWorkflow: {
    input: { body: { id: 'w', tasks: [{ id: 'a', run: work, delay: '1h' }] } },
    event: 'submit task.pending w:a',
  },
  cancelTask: { input: { ...named('a'), body: {} }, event: 'cancel task.cancelled a' },
  retryTask: { input: named('a'), event: 'retry task.pending a' },
  cancelTasks: { input: { body: { filter: { key: 'k' } } }, event: 'cancel task.cancelled a' },
  retryTasks: { input: { body: { filter: { ids: ['a'] } } }, event: 'retry task.pending a' },
  signalTask: { input: { ...named('a'), body: { name: 'go' } }, event: 'signal task.changed a' },
  wakeTask: { input: { ...named('z'), body: { name: 'nap' } }, event: 'wake task.changed z' },
  updateTask: {
    input: { ...named('a'), body: { priority: 1 } },
    event: 'updateTask task.changed a',
  },
  updateTasks: {
    input: { body: { filter: { ids: ['a'] }, priority: 2 } },
    event: 'updateTask task.changed a',
  },
  rerunTask: {
    input: { ...named('done'), body: { id: 'copy' } },
    event: 'submit task.pending copy',
  },
  deleteTask: { input: named('old'), event: 'deleteTask task.removed old' },
  deleteTasks: {
    input: { body: { filter: { ids: ['done'] } } },
    event: 'deleteTask task.removed done',
  },
  retryNamedTasks: { input: { body: { ids: ['a'] } }, event: 'retry task.changed a' },
  purgeTasks: { input: { body: { olderThan: 0 } }, event: 'purge cluster.changed ' },
  updateSettings: {
    input: { body: { maxStateBytes: 2 ** 28 } },
    event: 'updateSettings settings.changed ',
  },
  finishUpgrade: { input: {}, event: 'setVersion version.changed 12' },
  startVerification: { input: {}, event: 'verify cluster.changed ' },
  pause: { input: { body: { queue: 'work' } }, event: 'pause queue.paused work' },
  resume: { input: { body: { queue: 'work' } }, event: 'resume queue.active work' },
  pauseGroup: {
    input: { ...named('q'), body: { group: 'acme' } },
    event: 'pauseGroup group.paused q/acme',
  },
  resumeGroup: {
    input: { ...named('q'), body: { group: 'acme' } },
    event: 'resumeGroup group.active q/acme',
  },
  upsertQueue: { input: { ...named('q'), body: {} }, event: 'upsertQueue queue.changed q' },
  updateQueue: { input: { ...named('q'), body: {} }, event: 'upsertQueue queue.changed q' },
  resetQueue: { input: named('q'), event: 'resetQueue queue.changed q' },
  apply: {
    input: { body: { services: { api: { command: ['true'], replicas: 0 } } } },
    event: 'upsertService service.progressing api',
  },
  scaleService: {
    input: { ...named('api'), body: { replicas: 1 } },
    event: 'scaleService service.changed api',
  },
  restartService: {
    input: { ...named('api'), body: {} },
    event: 'restartService service.changed api',
  },
  rollbackService: {
    input: { ...named('api'), body: { version: 1 } },
    event: 'rollbackService service.changed api',
  },
  removeService: { input: named('api'), event: 'removeService service.changed api' },
  rollbackApplication: {
    input: { ...named('blog'), body: {} },
    event: 'rollbackApplication deployment.progressing blog:3',
  },
  setSecrets: {
    input: { body: { application: 'shop', values: { A: 'a' } } },
    event: 'setSecrets secret.set shop:A',
  },
  revertSecret: {
    input: { ...named('shop:A'), body: { version: 1 } },
    event: 'revertSecret secret.changed shop:A',
  },
  removeSecret: { input: named('shop:A'), event: 'removeSecret secret.removed shop:A' },
  putChannel: {
    input: { body: { name: 'ops', format: 'slack', url: 'https://example.com' } },
    event: 'putChannel channel.set ops',
  },
  testChannel: { input: named('ops'), event: 'testChannel channel.changed ops' },
  muteChannels: { input: { body: { duration: '1h' } }, event: 'muteChannels channel.muted *' },
  removeChannel: { input: named('ops'), event: 'removeChannel channel.removed ops' },
  createVolume: {
    input: { ...named('v'), body: { nodeId: 'n2' } },
    event: 'createVolume volume.creating v',
  },
  moveVolume: {
    input: { ...named('found'), body: { nodeId: 'n2' } },
    event: 'moveVolume volume.changed found',
  },
  deleteVolumeCopy: {
    input: { ...named('old'), query: { copy: '1' } },
    event: 'deleteVolume volume.changed old',
  },
  deleteVolume: { input: named('found'), event: 'deleteVolume volume.deleting found' },
  upsertSchedule: {
    input: { body: { id: 's', every: '1h', task: { run: work, delay: '1h' } } },
    event: 'upsertSchedule schedule.active s',
  },
  triggerSchedule: {
    input: { ...named('s'), body: { runId: 'a' } },
    event: 'triggerSchedule task.pending s:manual-a',
  },
  pauseSchedule: { input: named('s'), event: 'pauseSchedule schedule.paused s' },
  resumeSchedule: { input: named('s'), event: 'resumeSchedule schedule.active s' },
  removeSchedule: { input: named('s'), event: 'removeSchedule schedule.removed s' },
  drainNode: { input: named('n1'), event: 'setDraining node.draining n1' },
  undrainNode: { input: named('n1'), event: 'setDraining node.ready n1' },
  removeNode: { input: named('n1'), event: 'removeNode node.removed n1' },
  createToken: {
    input: { body: { name: 'ci', role: 'submit' } },
    event: 'putToken token.submit ci',
  },
  revokeToken: {
    input: {
      // The id is known only after `createToken` has run.
      get params() {
        return { id: tokenId() };
      },
    },
    event: 'removeToken token.removed ci',
  },
  rotateCa: { input: {}, event: 'addCa ca.changed ' },
  pruneCa: { input: { query: { force: 'true' } }, event: 'pruneCa ca.changed ' },
  setRecoveryKey: {
    input: { body: { publicKey: PUBLIC_KEY } },
    event: 'setRecoveryKey recoveryKey.changed ',
  },
  setBackupStore: {
    input: {
      body: {
        to: 's3://bucket',
        credentials: { accessKeyId: 'a', secretAccessKey: 'b' },
        recoveryPublicKey: PUBLIC_KEY,
      },
    },
    event: 'setBackupStore backupStore.changed ',
  },
  deleteBackup: { input: named(BACKUP_ID), event: `deleteBackup backup.changed ${BACKUP_ID}` },
  removeBackupStore: { input: {}, event: 'setBackupStore backupStore.changed ' },
  demoteManager: { input: named('m3'), event: 'demoteManager manager.changed m3' },
  promoteManager: { input: named('m3'), event: 'promoteManager manager.changed m3' },
  moveManager: {
    input: { ...named('m3'), body: { peer: 'm3:1', api: 'http://m3:2' } },
    event: 'moveManager manager.changed m3',
  },
  removeManager: { input: named('m3'), event: 'removeManager manager.changed m3' },
  transferLeadership: { input: named('m2'), event: 'transferLeadership manager.changed m2' },
});

const boss: Caller = {
  name: 'boss',
  role: 'admin',
  boundTo: null,
  token: 'k',
  authorization: null,
};

t.test('each route that changes something is recorded with its caller', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const leader = sim.leading as VirtualManager;

  // The sleeping task fills a node of its own, so that the removal of n1 does not change it.
  const { session } = await sim.wait(sim.register(leader, 'n3', { slots: 1 }));
  await sim.wait(sim.submit(leader, { id: 'z' }));
  await sim.until(() => leader.replica.state.counts.assigned === 1, 'it is assigned');
  const write = { seq: 1, entries: [{ kind: 'sleep', name: 'nap', delay: 1e6 }], values: [] };
  const item = { taskId: 'z', epoch: 1, state: 'running', progress: null, write };
  await sim.wait(sim.report(leader, 'n3', session, [item]));

  // An outdated task for the rerun. No node matches it, so its copy stays pending.
  for (const id of ['done', 'newer']) {
    const constraints = [{ label: 'absent', operator: 'exists' } as const];
    const unique = { key: 'done', onConflict: 'replace' } as const;
    await sim.wait(sim.submit(leader, { id, constraints, unique }));
  }
  await sim.wait(sim.call(leader, 'cancelTask', { ...named('newer'), body: {} }));

  // The nodes, volumes, CA and backup that the operations need.
  await sim.wait(sim.register(leader, 'n1'));
  const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  const volumes = [{ name: 'found', id: '1' }];
  const setAsideCopies = [{ name: 'old', id: '1', path: '/old', bytes: 1, setAsideAt: 1 }];
  const body = { id: 'n2', incarnation: 'i', held: [], capacity, volumes, setAsideCopies };
  const n2 = await sim.wait(sim.call(leader, 'registerNode', { body }));
  leader.replica.leadership?.watch(nodeId('n2'), toSession(n2.session));
  const ca = createCa(systemRandom, 'virtual', 1_700_000_000_000, null);
  await sim.wait(leader.replica.propose([{ type: 'addCa', ca, after: null }], 1));
  sim.bucket.set(`virtual/1.a/state/${BACKUP_ID}.json`, new Uint8Array());

  // Two deployments. What the second adds is removed again, so that its rollback has only one event.
  for (const name of ['daily', 'extra']) {
    const schedules = { [name]: { every: '1d', task: { run: { type: 'handler', name } } } };
    await sim.wait(sim.call(leader, 'apply', { body: { name: 'blog', schedules } }));
  }
  await sim.wait(sim.call(leader, 'removeSchedule', named('blog.extra')));

  const operations = listOperations(
    () => [...leader.replica.state.access.tokens.keys()][0] as string,
  );
  for (const [route, { input, event }] of Object.entries(operations) as [ByPeople, Operation][]) {
    // It does not matter whether the membership change is allowed now: the request is recorded
    // before it is carried out.
    const code = await sim.codeOf(sim.call(leader, route, input, { caller: boss }));
    if (!route.endsWith('Manager') && route !== 'transferLeadership') t.equal(code, 'ok', route);

    const { events } = await sim.wait(
      sim.call(leader, 'listAuditEvents', { query: { actor: 'boss', limit: 2 } }, { caller: boss }),
    );
    // A change of a volume is followed by one of its node.
    // The newest event comes first.
    const own = events.filter(({ kind }) => kind !== 'node' || !route.endsWith('Volume'));
    t.equal(own.map(({ action, type, id }) => `${action} ${type} ${id}`)[0], event, route);
  }

  const { events } = await sim.wait(
    sim.call(
      leader,
      'listAuditEvents',
      { query: { of: 'users', actor: 'boss' } },
      { caller: boss },
    ),
  );
  for (const { type, action } of events)
    t.ok(
      EVENT_TYPES.includes(type) && EVENT_ACTIONS.includes(action),
      `${action} ${type} is a valid filter`,
    );
  // Each operation has one event, except for submitTask, submitTasks, submitWorkflow and rerunTask.
  t.equal(
    events.filter(({ kind, action }) => kind !== 'node' || !action.endsWith('Volume')).length,
    Object.keys(operations).length - 4,
    'everything except submits is in the event log by people',
  );

  const { events: seenByOperator } = await sim.wait(
    sim.call(
      leader,
      'listAuditEvents',
      { query: { of: 'users' } },
      { caller: { ...boss, role: 'operate' } },
    ),
  );
  t.notOk(
    seenByOperator.some(({ kind }) => /token|^cas?$|Key/.test(kind)),
    'changes of access rights are visible to admins only',
  );
});
