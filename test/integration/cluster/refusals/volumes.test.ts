/**
 * Refused commands about the volume `v`: its creation, moves, deletion, backups and restores.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesAfter` puts other commands before it in the same batch.
 * `start` submits and starts a task. `run` starts a pending task.
 * `job(id, options, ...dependencies)` describes a task.
 */

import type { Command } from '../../../../src/model/command.ts';
import { epoch, nodeId } from '../../../../src/model/ids.ts';
import { FOREIGN_ID, MAX_VOLUMES } from '../../../../src/model/volume.ts';
import { RELEASE_MARK } from '../../../../src/model/worker-features.ts';
import { register, submit } from '../../../support/cluster/replicas.ts';
import {
  A,
  add,
  array,
  cancel,
  job,
  MOUNTS_V,
  N,
  program,
  putSchedule,
  putService,
  putToken,
  retry,
  S,
  Story,
  stale,
  times,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const conflict = (reason: RegExp) => ({ code: 'volumeConflict', id: 'v', reason }) as const;
/** A volume is pinned if a user has chosen its node. Otherwise the leader has chosen. */
const create = (node: string, { isPinned = true } = {}): Command => ({
  type: 'createVolume',
  id: 'v',
  nodeId: nodeId(node),
  isPinned,
});
const move = (node: string): Command => ({ type: 'moveVolume', id: 'v', nodeId: nodeId(node) });
/** `replacedId` is the id of the volume that the user expects to replace, or null for none. */
const restore = (node: string, replacedId: string | null): Command => ({
  type: 'restoreVolume',
  id: 'v',
  nodeId: nodeId(node),
  parts: [{ name: 'v', replacedId, source: null }],
});
const DELETE = { type: 'deleteVolume', id: 'v' } as const;
// Workers report their copies of volumes when they register.
const withoutCopy = (node: string) => register(node, { volumes: [] });
const withCopy = (node: string) => register(node, { volumes: [{ name: 'v', id: '1' }] });
/** The registration with a token that does not cover the volume. */
const ofOtherTeam = (registration: Command) => [
  putToken('team', { queues: ['other'] }),
  { ...registration, credential: { tokenId: 'team', key: null } } as Command,
];

t.test('a volume with data is not replaced by an empty one, even if its node is gone', async () => {
  const cluster = new Story();
  cluster.accepts(withCopy('n'), withoutCopy('m'), create('n'));

  for (const change of [
    { type: 'tick' },
    cluster.lossOf(),
    { type: 'removeNode', nodeId: N },
  ] as const) {
    cluster.accepts(change);
    for (const isPinned of [true, false])
      cluster.refuses(create('m', { isPinned }), conflict(/it exists on node n/));
  }
});

t.test('the leader creates no volume against the settings or the choice of a user', async () => {
  const cluster = new Story();
  cluster.accepts(withoutCopy('n'), withoutCopy('m')).configure({ autoCreateVolumes: false });
  cluster.refuses(create('n', { isPinned: false }), stale(/not for the leader/));

  cluster
    .configure({ autoCreateVolumes: true })
    .accepts(create('n', { isPinned: false }))
    .accepts(create('m'));
  cluster.refuses(create('n', { isPinned: false }), stale(/not for the leader/));
});

t.test('the choice of a user holds if the leader has just chosen the same node', async () => {
  const cluster = new Story();
  cluster
    .accepts(withoutCopy('n'), withoutCopy('m'), create('n', { isPinned: false }))
    .accepts(create('n'), create('n', { isPinned: false }));
  cluster.refuses(create('m', { isPinned: false }), stale(/not for the leader/));
});

t.test('a volume is created only on a node that can keep it, and has no copy', async () => {
  const cluster = new Story();
  cluster.refuses(create('m'), { code: 'nodeNotFound', nodeId: 'm' });
  cluster.refuses(create('n'), conflict(/cannot keep it/));
  cluster
    .accepts(...ofOtherTeam(withoutCopy('m')))
    .refuses(create('m'), conflict(/cannot keep it/));
  cluster
    .accepts(withoutCopy('n'), create('n'), withCopy('o'))
    .refuses(create('o'), conflict(/node o has a copy/));
});

slow.test('the number of volumes is limited', async () => {
  const cluster = new Story();
  cluster.register('n', { volumes: times(MAX_VOLUMES, (i) => ({ name: `v${i}`, id: '1' })) });
  for (const command of [create('n'), restore('n', null)])
    cluster.refuses(command, conflict(/which is the limit/));

  cluster.accepts({ ...DELETE, id: 'v0' }, create('n'), withoutCopy('m')).accepts(create('m'));
  // A restore that replaces a volume needs no room for another volume.
  cluster.accepts(restore('m', cluster.state.volumes.byName.get('v')?.id ?? null));
});

slow.test('a restore needs room only for the volumes that it adds', async () => {
  const cluster = new Story();
  cluster.register('n', { volumes: times(MAX_VOLUMES - 1, (i) => ({ name: `v${i}`, id: '1' })) });
  const replaceOneAndAdd = (...names: string[]): Command => ({
    type: 'restoreVolume',
    id: 'v0',
    nodeId: N,
    parts: [
      { name: 'v0', replacedId: '1', source: null },
      ...names.map((name) => ({ name, replacedId: null, source: null })),
    ],
  });

  cluster.refuses(replaceOneAndAdd('v', 'w'), conflict(/which is the limit/));
  cluster.accepts(replaceOneAndAdd('v'));
});

t.test('a volume moves only to a node of its team that has a copy', async () => {
  const cluster = new Story();
  cluster.refuses(move('n'), { code: 'volumeNotFound', id: 'v' });

  cluster.accepts(withCopy('n')).refuses(move('m'), { code: 'nodeNotFound', nodeId: 'm' });
  cluster.accepts(withoutCopy('m')).refuses(move('m'), conflict(/node m has no copy/));
  cluster.accepts(...ofOtherTeam(withCopy('o'))).refuses(move('o'), conflict(/node o has no copy/));

  cluster.accepts(move('n'), withCopy('m'), move('m'));
});

t.test('a volume does not move while an attempt may still write to it', async () => {
  const cluster = new Story();
  cluster.accepts(withCopy('n'), withCopy('m')).start('a', { ...MOUNTS_V, exclusive: true });

  cluster.refuses(move('m'), conflict(/^a still runs on it/));
  cluster.refuses({ ...move('m'), scope: ['v'] }, conflict(/^the work of another team still runs/));

  cluster
    .accepts({ type: 'removeNode', nodeId: N })
    .refuses(move('m'), conflict(/^a still runs on it/));
  cluster.accepts({ type: 'expireLease', taskId: A, epoch: epoch(1) }, move('m'));
});

t.test('a volume is not deleted while it is in use', async () => {
  const cluster = new Story();
  cluster.refuses(DELETE, { code: 'volumeNotFound', id: 'v' });

  cluster
    .accepts(withCopy('n'), submit('a', MOUNTS_V))
    .refuses(DELETE, conflict(/remove the unfinished tasks/));

  cluster
    .accepts(cancel('a'), submit('first'), add(job('b', MOUNTS_V, 'first')))
    .refuses(DELETE, conflict(/remove the unfinished tasks/));

  cluster
    .accepts(cancel('b'), putSchedule({ task: job('', MOUNTS_V) }))
    .refuses(DELETE, conflict(/remove schedule s$/));

  cluster.accepts(
    { type: 'removeSchedule', id: S },
    putService('db', {}, { task: program(MOUNTS_V) }),
  );
  cluster.refuses(DELETE, conflict(/remove service db$/));

  cluster.accepts({ type: 'removeService', id: 'db' }, DELETE);
});

t.test(
  'a volume is not deleted while an array has yet to create the tasks that use it',
  async () => {
    const cluster = new Story();
    cluster
      .accepts(withCopy('n'))
      .refusesAfter([add(array('w', 2, MOUNTS_V))], DELETE, conflict(/it is in use/));
  },
);

t.test('a volume is not deleted while another node of its team has a copy', async () => {
  const cluster = new Story();
  cluster.accepts(withCopy('n'), withCopy('m'), ...ofOtherTeam(withCopy('o')));

  cluster.refuses(DELETE, conflict(/node m has a copy/));
  cluster.accepts(withoutCopy('m'), DELETE);
});

/** A higher generation means newer data. The generation is odd while a writer runs. */
const withGeneration = (node: string, generation: number, id = '1') =>
  register(node, { volumes: [{ name: 'v', id, generation }] });
const forceMove = (node: string) => ({ ...move(node), allowOutdated: true }) as Command;

t.test('a volume moves to a copy that may lack data only if that is allowed', async () => {
  const cluster = new Story();
  cluster
    .accepts(withGeneration('n', 6), withGeneration('m', 4))
    .refuses(move('m'), conflict(/is outdated.*--allow-outdated/));
  cluster
    .accepts(withGeneration('m', 5))
    .refuses(move('m'), conflict(/was made while a writer ran/));
  cluster
    .accepts(withGeneration('m', 8, 'other'))
    .refuses(move('m'), conflict(/of another volume/));

  cluster.accepts(withGeneration('m', 6), move('m'), move('n'));
  cluster.accepts(withGeneration('n', 2)).refuses(move('n'), conflict(/is outdated/));

  cluster.accepts(forceMove('n'), withGeneration('m', 6), move('n'));
  // It has diverged, and the data of n was written later.
  cluster.accepts(withGeneration('n', 10)).refuses(move('m'), conflict(/is outdated/));
});

t.test('a restored cluster does not return to the copy that a move has left', async () => {
  const cluster = new Story();
  cluster.accepts(withGeneration('n', 2), ...ofOtherTeam(withGeneration('o', 8)), move('n'));
  cluster.accepts(withGeneration('m', 4)).refuses(move('n'), conflict(/is outdated/));
  cluster.accepts(move('m'));
});

t.test('the volume of another cluster is not adopted, replaced or moved to', async () => {
  const cluster = new Story();
  cluster
    .accepts(withGeneration('m', 0, FOREIGN_ID))
    .refuses(DELETE, { code: 'volumeNotFound', id: 'v' });
  cluster.refuses(create('m'), conflict(/belongs to another cluster/));

  cluster.accepts(withCopy('n')).refuses(forceMove('m'), conflict(/belongs to another cluster/));
  cluster.accepts(DELETE);
});

const BACK_UP = { type: 'backUpVolume', id: 'v' } as const;
const DECLARE_BACKUPS: Command = {
  type: 'applyManifest',
  application: '',
  parts: [],
  adopts: [],
  replace: false,
  backups: [{ name: 'v', policy: { everyMs: 1000, keep: {}, isLive: true, commands: null } }],
};
const LAST_BACKUP = { id: 'b', createdAt: 1, bytes: 1, volumeId: '1', store: 's' };
/** The node `n` has the volume, and can back it up and restore it. */
const REGISTER_WITH_BACKUPS = register('n', {
  volumes: [{ name: 'v', id: '1' }],
  capabilities: { programs: true, handlers: [], features: [RELEASE_MARK] },
});

t.test('only a ready volume that declares backups is backed up', async () => {
  const cluster = new Story();
  cluster.refuses(BACK_UP, { code: 'volumeNotFound', id: 'v' });
  cluster.accepts(withCopy('n')).refuses(BACK_UP, conflict(/declares no backups/));

  cluster.accepts(DECLARE_BACKUPS);
  cluster.accepts(withoutCopy('n')).refuses(BACK_UP, conflict(/is missing on node n/));
  cluster.refuses(
    { type: 'recordVolumeBackup', id: 'v', epoch: epoch(1), last: LAST_BACKUP },
    conflict(/is over/),
  );
});

t.test(
  'a restore replaces only the volume that its user has seen, and nothing else may change that volume',
  async () => {
    const cluster = new Story();
    const capabilities = { programs: false, handlers: [], features: [RELEASE_MARK] };
    cluster.accepts(withCopy('m'), register('n', { volumes: [], capabilities }));

    cluster.refuses(restore('gone', '1'), { code: 'nodeNotFound' });
    for (const id of [null, '2'])
      cluster.refuses(restore('n', id), conflict(/replaced after this restore was planned/));

    // The restore runs as a task, whose id ends with the number of the latest submit.
    cluster.accepts(restore('n', '1')).run(`v:restore:${cluster.state.queuedSeq}`);
    for (const command of [restore('n', '1'), create('n'), move('n'), DELETE, BACK_UP])
      cluster.refuses(command, conflict(/is being restored/));

    const done = {
      type: 'advanceRestore',
      id: 'v',
      epoch: cluster.state.epoch,
      phase: 'done',
    } as const;
    cluster.refuses(done, conflict(/have not been stopped/));
    cluster
      .accepts({ ...done, phase: 'loading' })
      .refuses({ ...done, epoch: epoch(done.epoch + 1) }, conflict(/is over/));
    cluster.accepts(done, done);
  },
);

t.test('the task of a backup cannot advance a restore, and is not retried', async () => {
  const cluster = new Story().accepts(REGISTER_WITH_BACKUPS, DECLARE_BACKUPS).accepts(BACK_UP);
  const id = `v:backup:${cluster.state.queuedSeq}`;
  const attempt = { id: 'v', epoch: cluster.run(id).state.epoch };

  cluster.refuses({ type: 'advanceRestore', ...attempt, phase: 'loading' }, conflict(/is over/));

  cluster.accepts({ type: 'recordVolumeBackup', ...attempt, last: LAST_BACKUP }).end(id, 'failed');
  cluster.refuses(retry(id), { code: 'retryRejected', reason: /use quorate volumes backup/ });
});

t.test('a restore does not finish while a task still runs on the old volume', async () => {
  const cluster = new Story().accepts(REGISTER_WITH_BACKUPS).start('a', MOUNTS_V);
  cluster.accepts(restore('n', '1')).run(`v:restore:${cluster.state.queuedSeq}`);
  const done = {
    type: 'advanceRestore',
    id: 'v',
    epoch: cluster.state.epoch,
    phase: 'done',
  } as const;

  cluster.accepts({ ...done, phase: 'loading' }).refuses(done, conflict(/have not been stopped/));
  cluster.end('a', 'succeeded').accepts(done);
});

t.test('a test never leaves the phase checking, and ends with its volume', async (t) => {
  // A test is a trial restore, which checks a backup without replacing the volume.
  const test = { ...restore('n', '1'), test: { memoryMiB: 0 } };
  const cluster = new Story().accepts(REGISTER_WITH_BACKUPS, DECLARE_BACKUPS).accepts(test);
  const attempt = { id: 'v', epoch: cluster.run(`v:test:${cluster.state.queuedSeq}`).state.epoch };

  cluster.refuses(test, conflict(/another test/));
  cluster.refuses({ type: 'advanceRestore', ...attempt, phase: 'loading' }, conflict(/is over/));

  cluster.accepts(DELETE);
  t.match([...cluster.state.tasks.values()], [{ status: { cancelRequested: true } }]);
});

t.test('a volume that the cluster does not have can be restored', async () => {
  new Story().accepts(restore('n', null));
});
