/**
 * Every change that a person can make through the API is in the event log, with its author.
 * Uses virtual time.
 */

import { EVENT_ACTIONS } from '../../../../src/cluster/commands/table.js';
import type { Caller } from '../../../../src/manager/api/access/roles.js';
import { createCa } from '../../../../src/manager/keys/certificates.js';
import { createRecoveryKey } from '../../../../src/manager/keys/recovery-key.js';
import { EVENT_TYPES } from '../../../../src/model/event-types.js';
import { nodeId, session as toSession } from '../../../../src/model/ids.js';
import type { JsonRoute, routes } from '../../../../src/protocol/routes.js';
import { systemRandom } from '../../../../src/shared/random.js';
import t from '../../../exact-tap.js';
import { VirtualCluster, type VirtualManager } from '../helpers.js';

/** Routes that are called by processes, and `createBackup`, which only brings a backup forward. */
type Machine =
  | 'createBackup'
  | 'registerNode'
  | 'reportNode'
  | 'renewLeases'
  | 'takeVolumeStep'
  | 'leaveNode'
  | 'joinCluster'
  | 'issueCertificate'
  | 'createAgentToken'
  | 'recordCertificate'
  | 'createNodeToken'
  | 'relayExec';
type Change = {
  [Name in JsonRoute]: (typeof routes)[Name] extends { method: 'GET' } | { readOnly: true }
    ? never
    : Name;
}[JsonRoute];
/** These need a worker with an instance, so unit/services/exec.test.ts checks their record. */
type Exec = 'createExec' | 'continueExec';
/** These need a store, so unit/services/volume-backups.test.ts checks their record. */
type OfVolumes = 'backUpVolume' | 'restoreVolume';
type ByPeople = Exclude<Change, Machine | Exec | OfVolumes | 'createLogin' | 'deleteLogin'>;

interface Operation {
  readonly input: { readonly params?: unknown; readonly query?: unknown; readonly body?: unknown };
  /** The expected change, as VERB KIND.STATE ID. */
  readonly told: string;
}

const work = { type: 'handler', name: 'work' } as const;
const named = (id: string) => ({ params: { id } });

/** The routes are called in this order. Omitting one is a compile error. */
const PUBLIC_KEY = createRecoveryKey().publicKey;
const BACKUP_ID = '20270101T000000Z-1-abc';

const OPERATIONS: (tokenId: () => string) => Record<ByPeople, Operation> = (tokenId) => ({
  submitTask: {
    input: { body: { id: 'single', run: work, delay: '1h' } },
    told: 'submit task.pending single',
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
    told: 'submit task.pending a',
  },
  submitWorkflow: {
    input: { body: { id: 'w', tasks: [{ id: 'a', run: work, delay: '1h' }] } },
    told: 'submit task.pending w:a',
  },
  cancelTask: { input: { ...named('a'), body: {} }, told: 'cancel task.cancelled a' },
  retryTask: { input: named('a'), told: 'retry task.pending a' },
  cancelTasks: { input: { body: { filter: { key: 'k' } } }, told: 'cancel task.cancelled a' },
  retryTasks: { input: { body: { filter: { ids: ['a'] } } }, told: 'retry task.pending a' },
  signalTask: { input: { ...named('a'), body: { name: 'go' } }, told: 'signal task.changed a' },
  wakeTask: { input: { ...named('z'), body: { name: 'nap' } }, told: 'wake task.changed z' },
  updateTask: {
    input: { ...named('a'), body: { priority: 1 } },
    told: 'updateTask task.changed a',
  },
  deleteTask: { input: named('old'), told: 'deleteTask task.removed old' },
  purgeTasks: { input: { body: { olderThan: 0 } }, told: 'purge cluster.changed ' },
  updateSettings: {
    input: { body: { maxStateBytes: 2 ** 28 } },
    told: 'updateSettings settings.changed ',
  },
  finishUpgrade: { input: {}, told: 'setVersion version.changed 6' },
  startVerification: { input: {}, told: 'verify cluster.changed ' },
  pause: { input: { body: { queue: 'work' } }, told: 'pause queue.paused work' },
  resume: { input: { body: { queue: 'work' } }, told: 'resume queue.active work' },
  upsertQueue: { input: { ...named('q'), body: {} }, told: 'upsertQueue queue.changed q' },
  updateQueue: { input: { ...named('q'), body: {} }, told: 'upsertQueue queue.changed q' },
  resetQueue: { input: named('q'), told: 'resetQueue queue.changed q' },
  apply: {
    input: { body: { services: { api: { command: ['true'], replicas: 0 } } } },
    told: 'upsertService service.progressing api',
  },
  scaleService: {
    input: { ...named('api'), body: { replicas: 1 } },
    told: 'scaleService service.changed api',
  },
  restartService: {
    input: { ...named('api'), body: {} },
    told: 'restartService service.changed api',
  },
  rollbackService: {
    input: { ...named('api'), body: { version: 1 } },
    told: 'rollbackService service.changed api',
  },
  removeService: { input: named('api'), told: 'removeService service.changed api' },
  setSecrets: {
    input: { body: { application: 'shop', values: { A: 'a' } } },
    told: 'setSecrets secret.set shop:A',
  },
  revertSecret: {
    input: { ...named('shop:A'), body: { version: 1 } },
    told: 'revertSecret secret.changed shop:A',
  },
  removeSecret: { input: named('shop:A'), told: 'removeSecret secret.removed shop:A' },
  putChannel: {
    input: { body: { name: 'ops', format: 'slack', url: 'https://example.com' } },
    told: 'putChannel channel.set ops',
  },
  testChannel: { input: named('ops'), told: 'testChannel channel.changed ops' },
  muteChannels: { input: { body: { duration: '1h' } }, told: 'muteChannels channel.muted *' },
  removeChannel: { input: named('ops'), told: 'removeChannel channel.removed ops' },
  createVolume: {
    input: { ...named('v'), body: { nodeId: 'n2' } },
    told: 'createVolume volume.creating v',
  },
  moveVolume: {
    input: { ...named('found'), body: { nodeId: 'n2' } },
    told: 'moveVolume volume.changed found',
  },
  deleteVolumeCopy: {
    input: { ...named('old'), query: { copy: '1' } },
    told: 'deleteVolume volume.changed old',
  },
  deleteVolume: { input: named('found'), told: 'deleteVolume volume.deleting found' },
  upsertSchedule: {
    input: { body: { id: 's', every: '1h', task: { run: work, delay: '1h' } } },
    told: 'upsertSchedule schedule.active s',
  },
  triggerSchedule: {
    input: { ...named('s'), body: { runId: 'a' } },
    told: 'triggerSchedule task.pending s:manual-a',
  },
  pauseSchedule: { input: named('s'), told: 'pauseSchedule schedule.paused s' },
  resumeSchedule: { input: named('s'), told: 'resumeSchedule schedule.active s' },
  removeSchedule: { input: named('s'), told: 'removeSchedule schedule.removed s' },
  drainNode: { input: named('n1'), told: 'setDraining node.draining n1' },
  undrainNode: { input: named('n1'), told: 'setDraining node.ready n1' },
  removeNode: { input: named('n1'), told: 'removeNode node.removed n1' },
  createToken: {
    input: { body: { name: 'ci', role: 'submit' } },
    told: 'putToken token.submit ci',
  },
  revokeToken: {
    input: {
      get params() {
        return { id: tokenId() };
      },
    },
    told: 'removeToken token.removed ci',
  },
  rotateCa: { input: {}, told: 'addCa ca.changed ' },
  pruneCa: { input: { query: { force: 'true' } }, told: 'pruneCa ca.changed ' },
  setRecoveryKey: {
    input: { body: { publicKey: PUBLIC_KEY } },
    told: 'setRecoveryKey recoveryKey.changed ',
  },
  setBackupStore: {
    input: {
      body: {
        to: 's3://bucket',
        credentials: { accessKeyId: 'a', secretAccessKey: 'b' },
        recoveryPublicKey: PUBLIC_KEY,
      },
    },
    told: 'setBackupStore backupStore.changed ',
  },
  deleteBackup: { input: named(BACKUP_ID), told: `deleteBackup backup.changed ${BACKUP_ID}` },
  removeBackupStore: { input: {}, told: 'setBackupStore backupStore.changed ' },
  demoteManager: { input: named('m3'), told: 'demoteManager manager.changed m3' },
  promoteManager: { input: named('m3'), told: 'promoteManager manager.changed m3' },
  moveManager: {
    input: { ...named('m3'), body: { peer: 'm3:1', api: 'http://m3:2' } },
    told: 'moveManager manager.changed m3',
  },
  removeManager: { input: named('m3'), told: 'removeManager manager.changed m3' },
  transferLeadership: { input: named('m2'), told: 'transferLeadership manager.changed m2' },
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
  await sim.wait(sim.register(leader, 'n1'));
  const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  const volumes = [{ name: 'found', id: '1' }];
  const setAsideCopies = [{ name: 'old', id: '1', path: '/old', bytes: 1, setAsideAt: 1 }];
  const body = { id: 'n2', incarnation: 'i', held: [], capacity, volumes, setAsideCopies };
  const n2 = await sim.wait(sim.call(leader, 'registerNode', { body }));
  leader.replica.leadership?.watch(nodeId('n2'), toSession(n2.session));
  await sim.wait(
    leader.replica.propose(
      [
        {
          type: 'addCa',
          ca: createCa(systemRandom, 'virtual', 1_700_000_000_000, null),
          after: null,
        },
      ],
      1,
    ),
  );
  sim.bucket.set(`virtual/1.a/state/${BACKUP_ID}.json`, new Uint8Array());
  const operations = OPERATIONS(() => [...leader.replica.state.access.tokens.keys()][0] as string);
  for (const [route, { input, told: reported }] of Object.entries(operations) as [
    ByPeople,
    Operation,
  ][]) {
    // It does not matter whether the membership change is allowed now: the request is recorded
    // before it is carried out.
    const code = await sim.codeOf(sim.call(leader, route, input, { caller: boss }));
    if (!route.endsWith('Manager') && route !== 'transferLeadership') t.equal(code, 'ok', route);
    const { events } = await sim.wait(
      sim.call(leader, 'listAuditEvents', { query: { actor: 'boss', limit: 2 } }, { caller: boss }),
    );
    // A change of a volume is followed by one of its node.
    const own = events.filter(({ kind }) => kind !== 'node' || !route.endsWith('Volume'));
    t.equal(own.map(({ action, type, id }) => `${action} ${type} ${id}`)[0], reported, route);
  }
  const { events } = await sim.wait(
    sim.call(leader, 'listAuditEvents', { query: { of: 'users' } }, { caller: boss }),
  );
  for (const { type, action } of events)
    t.ok(
      EVENT_TYPES.includes(type) && EVENT_ACTIONS.includes(action),
      `${action} ${type} is a valid filter`,
    );
  t.equal(
    events.filter(({ kind, action }) => kind !== 'node' || !action.endsWith('Volume')).length,
    Object.keys(operations).length - 3,
    'everything except submits is in the event log by people',
  );
  const { events: seen } = await sim.wait(
    sim.call(
      leader,
      'listAuditEvents',
      { query: { of: 'users' } },
      { caller: { ...boss, role: 'operate' } },
    ),
  );
  t.notOk(
    seen.some(({ kind }) => /token|^cas?$|Key/.test(kind)),
    'changes of access rights are visible to admins only',
  );
});
