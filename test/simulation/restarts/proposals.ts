import type { ClusterState } from '../../../src/cluster/state/state.ts';
import { createCa } from '../../../src/manager/keys/certificates.ts';
import type { Command, CommandOf, ManifestPart } from '../../../src/model/command.ts';
import { epoch, nodeId, type Revision, taskId } from '../../../src/model/ids.ts';
import { RELEASE_MARK } from '../../../src/model/worker-features.ts';
import { STORE, toStoredBackup } from '../../support/backups/examples.ts';
import { register, submit } from '../../support/cluster/replicas.ts';
import { putService } from '../../support/cluster/story.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import type { Draw } from './calls.ts';

type Propose<Type extends Command['type']> = (
  state: ClusterState,
  draw: Draw,
) => (Omit<CommandOf<Type>, 'type'> & { readonly prelude?: readonly Command[] }) | null;

const CAS = [1, 2].map((seed) => createCa(new SimRandom(seed, 'ca'), 'test', 1.7e12, null));

const pickToken = ({ access }: ClusterState, { one }: Draw) => one('none', ...access.tokens.keys());

/** A worker with the volume `saved`, which declares backups. The prelude begins a task for that volume. */
function beginVolumeTask(state: ClusterState, verb: 'backup' | 'restore') {
  const [id, node] = ['saved', nodeId('keeper')];
  const volume = { name: id, id: state.volumes.byName.get(id)?.id ?? 'first' };
  const capabilities = { programs: false, handlers: [], features: [RELEASE_MARK] };
  const backups = [
    { name: id, policy: { everyMs: 60_000, keep: {}, isLive: true, commands: null } },
  ];
  const parts = [{ name: id, replacedId: volume.id, source: null }];

  const earlier = state.volumes.backups.get(id)?.taskId;
  const prelude: Command[] = [
    ...(earlier ? [{ type: 'cancel', taskId: earlier, reason: '', force: true } as const] : []),
    register(node, { volumes: [volume], capabilities }),
    { type: 'applyManifest', application: '', parts: [], adopts: [], replace: false, backups },
    verb === 'backup'
      ? { type: 'backUpVolume', id }
      : { type: 'restoreVolume', id, nodeId: node, parts },
    {
      type: 'assign',
      pairs: [{ taskId: taskId(`${id}:${verb}:${state.queuedSeq + 1}`), nodeId: node }],
    },
  ];
  return { prelude, id, epoch: epoch(state.epoch + 1) };
}

/**
 * Commands that the test proposes itself, because their causes need TLS, peers, a restore or a long
 * wait. A row returns null if the state offers no occasion, or makes one with a `prelude`.
 */
export const PROPOSALS: { readonly [Type in Command['type']]?: Propose<Type> } = {
  timeoutAttempt({ nodes }, { node }) {
    const [task] = nodes.get(nodeId(node()))?.assigned.values() ?? [];
    return task === undefined ? null : { taskId: task.id, epoch: task.status.epoch };
  },
  preempt(state, draw) {
    const [victim, urgent, node] = [
      taskId(draw.newId()),
      taskId(draw.newId()),
      nodeId(draw.node()),
    ];
    const options = { run: { type: 'exec', argv: ['true'] }, resources: { slots: 0 } } as const;
    const prelude: Command[] = [
      submit(victim, { ...options, preemptible: true, priority: -1 }),
      submit(urgent, options),
      { type: 'assign', pairs: [{ taskId: victim, nodeId: node }] },
    ];
    const victims = [{ taskId: victim, epoch: epoch(state.epoch + 1) }];
    return { prelude, taskId: urgent, nodeId: node, victims, isSecondChoice: false };
  },
  // The leader prefetches only beside a plain backlog, which random options rarely leave.
  assign(_, draw) {
    const node = nodeId(draw.node());
    const ids = draw.many(6, () => taskId(draw.newId()));
    return {
      prelude: ids.map((id) => submit(id, { run: { type: 'handler', name: 'b', input: null } })),
      pairs: ids.map((id) => ({ taskId: id, nodeId: node, prefetched: true })),
    };
  },
  // A cancel by filter rarely meets a prefetched task.
  cancel(_, draw) {
    const id = taskId(draw.newId());
    const pairs = [{ taskId: id, nodeId: nodeId(draw.node()), prefetched: true } as const];
    const run = { type: 'handler', name: 'b', input: null } as const;
    const prelude: Command[] = [submit(id, { run }), { type: 'assign', pairs }];
    return { prelude, taskId: id, reason: 'emptied', unlessStarted: true };
  },
  // Random files rarely succeed twice. These do so at once, because their service has no replicas.
  rollbackApplication(state, { newId }) {
    const application = `app${state.revision}`;
    const prelude = [1, 2].map((shutdownDelay): Command => {
      const part = putService(
        `${application}.idle`,
        { application, replicas: 0 },
        { shutdownDelay },
      );
      return {
        type: 'applyManifest',
        application,
        parts: [part as ManifestPart],
        adopts: [],
        replace: false,
      };
    });
    const latest = (state.revision + 1) as Revision;
    return { prelude, application, to: 1, latest, requestId: newId() };
  },
  updateSettings: () => ({ settings: { hasProxy: true } }),
  recordChannel({ notifications }, { one, date }) {
    const channel = notifications.channels.get(one('a', 'b'));
    if (channel === undefined) return null;
    const lastDelivery = {
      at: date(),
      status: 200,
      error: null,
      failingSince: null,
      retryAt: null,
    };
    return { id: channel.name, revision: channel.revision, problems: [], lastDelivery };
  },
  beginTimeline: () => ({ actor: 'console' }),
  expireOldLeases: () => ({}),
  setClock: (_, { one }) => ({ downtimeMs: one(0, 1000), aheadMs: 0 }),
  planVersion: ({ version }, { one, date }) => ({
    next: one(null, { number: version.number + 1, at: date() }),
  }),
  setVersion: ({ version: { number, release } }) => ({ number, release }),
  login: (state, draw) => ({
    tokenId: pickToken(state, draw),
    login: { hash: draw.one('h1', 'h2'), expiresAt: draw.date() },
  }),
  logout: (state, draw) => ({ tokenId: pickToken(state, draw), hash: draw.one('h1', 'h2') }),
  issueCertificate(state, draw) {
    const isAgent = draw.flag();
    const credential = {
      tokenId: pickToken(state, draw),
      key: draw.one('k1', 'k2'),
      ...(isAgent && { isAgent }),
    };
    const worker = { ...credential, nodeId: nodeId('n4'), renewsKey: draw.one(null, 'k1') };
    return { id: `worker/n4/${draw.newId()}`, ...(draw.flag() && { worker }) };
  },
  addCa: ({ access }, { one }) => ({
    ca: one(...CAS),
    after: access.cas.at(-1)?.certificate ?? null,
  }),
  pruneCa: () => ({}),
  setRecoveryKey: (_, { newId }) => ({ publicKey: newId() }),
  setBackupStore: (_, { one }) => ({
    settings: one(STORE, STORE, null),
    publicKey: one(null, 'key'),
  }),
  recordBackup(state, { one }) {
    return {
      prelude: [{ type: 'setBackupStore', settings: STORE, publicKey: null }],
      place: { to: STORE.to, endpoint: null },
      backup: toStoredBackup(one('b1', 'b2')),
      startedAt: state.nowMs,
    };
  },
  recordVolumeBackup(state) {
    const begun = beginVolumeTask(state, 'backup');
    return (
      begun && {
        ...begun,
        last: { id: 'b', createdAt: 1, bytes: 1, volumeId: 'first', store: STORE.to },
      }
    );
  },
  advanceRestore(state, { one }) {
    const begun = beginVolumeTask(state, 'restore');
    if (begun === null) return null;
    const { prelude, ...attempt } = begun;
    const loading = { type: 'advanceRestore', ...attempt, phase: 'loading' } as const;
    return { ...attempt, prelude: [...prelude, loading], phase: one('loading', 'done') };
  },
  deleteBackup: () => ({ id: 'b1' }),
  note: (_, { one }) =>
    one(true, false)
      ? { action: 'removeManager', kind: 'manager', id: 'm2' }
      : {
          action: 'exec',
          kind: 'instance',
          id: 'i',
          exec: { command: '["é"]', queue: 'q', nodeId: 'n1' },
        },
  verify: () => ({}),
};
