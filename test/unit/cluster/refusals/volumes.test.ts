import type { Command } from '../../../../src/model/command.js';
import { epoch, nodeId } from '../../../../src/model/ids.js';
import { FOREIGN_ID, MAX_VOLUMES } from '../../../../src/model/volume.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { register, submit } from '../helpers.js';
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
} from './story.js';

const conflict = (reason: RegExp) => ({ code: 'volumeConflict', id: 'v', reason }) as const;
const create = (node: string, isPinned = true): Command => ({
  type: 'createVolume',
  id: 'v',
  nodeId: nodeId(node),
  isPinned,
});
const move = (node: string): Command => ({ type: 'moveVolume', id: 'v', nodeId: nodeId(node) });
const restore = (node: string, replacedId: string | null): Command => ({
  type: 'restoreVolume',
  id: 'v',
  nodeId: nodeId(node),
  parts: [{ name: 'v', replacedId, source: null }],
});
const DELETE = { type: 'deleteVolume', id: 'v' } as const;
const empty = (node: string) => register(node, { volumes: [] });
const withCopy = (node: string) => register(node, { volumes: [{ name: 'v', id: '1' }] });
/** The registration with a token that does not cover the volume. */
const ofOtherTeam = (registration: Command) => [
  putToken('team', { queues: ['other'] }),
  { ...registration, credential: { tokenId: 'team', key: null } } as Command,
];

t.test('a volume with data is not replaced by an empty one, even if its node is gone', async () => {
  const c = new Story();
  c.accepts(withCopy('n'), empty('m'), create('n'));
  for (const change of [{ type: 'tick' }, c.lossOf(), { type: 'removeNode', nodeId: N }] as const) {
    c.accepts(change);
    for (const isPinned of [true, false])
      c.refuses(create('m', isPinned), conflict(/it exists on node n/));
  }
});

t.test('the leader creates no volume against the settings or the choice of a user', async () => {
  const c = new Story();
  c.accepts(empty('n'), empty('m')).configure({ autoCreateVolumes: false });
  c.refuses(create('n', false), stale(/not for the leader/));
  c.configure({ autoCreateVolumes: true }).accepts(create('n', false)).accepts(create('m'));
  c.refuses(create('n', false), stale(/not for the leader/));
});

t.test('the choice of a user holds if the leader has just chosen the same node', async () => {
  const c = new Story();
  c.accepts(empty('n'), empty('m'), create('n', false)).accepts(create('n'), create('n', false));
  c.refuses(create('m', false), stale(/not for the leader/));
});

t.test('a volume is created only on a node that can keep it, and has no copy', async () => {
  const c = new Story();
  c.refuses(create('m'), { code: 'nodeNotFound', nodeId: 'm' });
  c.refuses(create('n'), conflict(/cannot keep it/));
  c.accepts(...ofOtherTeam(empty('m'))).refuses(create('m'), conflict(/cannot keep it/));
  c.accepts(empty('n'), create('n'), withCopy('o')).refuses(
    create('o'),
    conflict(/node o has a copy/),
  );
});

slow.test('the number of volumes is limited', async () => {
  const c = new Story();
  c.register('n', { volumes: times(MAX_VOLUMES, (i) => ({ name: `v${i}`, id: '1' })) });
  for (const command of [create('n'), restore('n', null)])
    c.refuses(command, conflict(/which is the limit/));
  c.accepts({ ...DELETE, id: 'v0' }, create('n'), empty('m')).accepts(create('m'));
  // A restore that replaces a volume needs no room for another volume.
  c.accepts(restore('m', c.state.volumes.byName.get('v')?.id ?? null));
});

t.test('a volume moves only to a node of its team that has a copy', async () => {
  const c = new Story();
  c.refuses(move('n'), { code: 'volumeNotFound', id: 'v' });
  c.accepts(withCopy('n')).refuses(move('m'), { code: 'nodeNotFound', nodeId: 'm' });
  c.accepts(empty('m')).refuses(move('m'), conflict(/node m has no copy/));
  c.accepts(...ofOtherTeam(withCopy('o'))).refuses(move('o'), conflict(/node o has no copy/));
  c.accepts(move('n'), withCopy('m'), move('m'));
});

t.test('a volume does not move while an attempt may still write to it', async () => {
  const c = new Story();
  c.accepts(withCopy('n'), withCopy('m')).start('a', { ...MOUNTS_V, exclusive: true });
  c.refuses(move('m'), conflict(/^a still runs on it/));
  c.refuses({ ...move('m'), scope: ['v'] }, conflict(/^the work of another team still runs/));
  c.accepts({ type: 'removeNode', nodeId: N }).refuses(move('m'), conflict(/^a still runs on it/));
  c.accepts({ type: 'expireLease', taskId: A, epoch: epoch(1) }, move('m'));
});

t.test('a volume is not deleted while it is in use', async () => {
  const c = new Story();
  c.refuses(DELETE, { code: 'volumeNotFound', id: 'v' });
  c.accepts(withCopy('n'), submit('a', MOUNTS_V)).refuses(
    DELETE,
    conflict(/remove the unfinished tasks/),
  );
  c.accepts(cancel('a'), submit('first'), add(job('b', MOUNTS_V, 'first'))).refuses(
    DELETE,
    conflict(/remove the unfinished tasks/),
  );
  c.accepts(cancel('b'), putSchedule({ task: job('', MOUNTS_V) })).refuses(
    DELETE,
    conflict(/remove schedule s$/),
  );
  c.accepts({ type: 'removeSchedule', id: S }, putService('db', {}, { task: program(MOUNTS_V) }));
  c.refuses(DELETE, conflict(/remove service db$/));
  c.accepts({ type: 'removeService', id: 'db' }, DELETE);
});

t.test(
  'a volume is not deleted while an array has yet to create the tasks that use it',
  async () => {
    const c = new Story();
    c.accepts(withCopy('n')).refusesAfter(
      [add(array('w', 2, MOUNTS_V))],
      DELETE,
      conflict(/it is in use/),
    );
  },
);

t.test('a volume is not deleted while another node of its team has a copy', async () => {
  const c = new Story();
  c.accepts(withCopy('n'), withCopy('m'), ...ofOtherTeam(withCopy('o')));
  c.refuses(DELETE, conflict(/node m has a copy/));
  c.accepts(empty('m'), DELETE);
});

const at = (node: string, generation: number, id = '1') =>
  register(node, { volumes: [{ name: 'v', id, generation }] });
const force = (node: string) => ({ ...move(node), allowOutdated: true }) as Command;

t.test('a volume moves to a copy that may lack data only if that is allowed', async () => {
  const c = new Story();
  c.accepts(at('n', 6), at('m', 4)).refuses(move('m'), conflict(/is outdated.*--allow-outdated/));
  c.accepts(at('m', 5)).refuses(move('m'), conflict(/was made while a writer ran/));
  c.accepts(at('m', 8, 'other')).refuses(move('m'), conflict(/of another volume/));
  c.accepts(at('m', 6), move('m'), move('n'));
  c.accepts(at('n', 2)).refuses(move('n'), conflict(/is outdated/));
  c.accepts(force('n'), at('m', 6), move('n'));
  // It has diverged, and the data of n was written later.
  c.accepts(at('n', 10)).refuses(move('m'), conflict(/is outdated/));
});

t.test('a restored cluster does not return to the copy that a move has left', async () => {
  const c = new Story();
  c.accepts(at('n', 2), ...ofOtherTeam(at('o', 8)), move('n'));
  c.accepts(at('m', 4)).refuses(move('n'), conflict(/is outdated/));
  c.accepts(move('m'));
});

t.test('the volume of another cluster is not adopted, replaced or moved to', async () => {
  const c = new Story();
  c.accepts(at('m', 0, FOREIGN_ID)).refuses(DELETE, { code: 'volumeNotFound', id: 'v' });
  c.refuses(create('m'), conflict(/belongs to another cluster/));
  c.accepts(withCopy('n')).refuses(force('m'), conflict(/belongs to another cluster/));
  c.accepts(DELETE);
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
const LAST = { id: 'b', createdAt: 1, bytes: 1, volumeId: '1', store: 's' };
/** The node `n` has the volume, and can back it up and restore it. */
const KEEPER = register('n', {
  volumes: [{ name: 'v', id: '1' }],
  capabilities: { programs: true, handlers: [], features: ['volumeBackups'] },
});

t.test('only a ready volume that declares backups is backed up', async () => {
  const c = new Story();
  c.refuses(BACK_UP, { code: 'volumeNotFound', id: 'v' });
  c.accepts(withCopy('n')).refuses(BACK_UP, conflict(/declares no backups/));
  c.accepts(DECLARE_BACKUPS);
  c.accepts(empty('n')).refuses(BACK_UP, conflict(/is missing on node n/));
  c.refuses(
    { type: 'recordVolumeBackup', id: 'v', epoch: epoch(1), last: LAST },
    conflict(/is over/),
  );
});

t.test(
  'a restore replaces only the volume that its user has seen, and nothing else may change that volume',
  async () => {
    const c = new Story();
    const capabilities = { programs: false, handlers: [], features: ['volumeBackups'] };
    c.accepts(withCopy('m'), register('n', { volumes: [], capabilities }));
    c.refuses(restore('gone', '1'), { code: 'nodeNotFound' });
    for (const id of [null, '2'])
      c.refuses(restore('n', id), conflict(/replaced after this restore was planned/));
    c.accepts(restore('n', '1')).run(`v:restore:${c.state.queuedSeq}`);
    for (const command of [restore('n', '1'), create('n'), move('n'), DELETE, BACK_UP])
      c.refuses(command, conflict(/is being restored/));
    const done = { type: 'advanceRestore', id: 'v', epoch: c.state.epoch, phase: 'done' } as const;
    c.refuses(done, conflict(/have not been stopped/));
    c.accepts({ ...done, phase: 'loading' }).refuses(
      { ...done, epoch: epoch(done.epoch + 1) },
      conflict(/is over/),
    );
    c.accepts(done, done);
  },
);

t.test('the task of a backup cannot advance a restore, and is not retried', async () => {
  const c = new Story().accepts(KEEPER, DECLARE_BACKUPS).accepts(BACK_UP);
  const id = `v:backup:${c.state.queuedSeq}`;
  const attempt = { id: 'v', epoch: c.run(id).state.epoch };
  c.refuses({ type: 'advanceRestore', ...attempt, phase: 'loading' }, conflict(/is over/));
  c.accepts({ type: 'recordVolumeBackup', ...attempt, last: LAST }).end(id, 'failed');
  c.refuses(retry(id), { code: 'retryRejected', reason: /use quorate volumes backup/ });
});

t.test('a restore does not finish while a task still runs on the old volume', async () => {
  const c = new Story().accepts(KEEPER).start('a', MOUNTS_V);
  c.accepts(restore('n', '1')).run(`v:restore:${c.state.queuedSeq}`);
  const done = { type: 'advanceRestore', id: 'v', epoch: c.state.epoch, phase: 'done' } as const;
  c.accepts({ ...done, phase: 'loading' }).refuses(done, conflict(/have not been stopped/));
  c.end('a', 'succeeded').accepts(done);
});

t.test('a test never leaves the phase checking, and ends with its volume', async (t) => {
  const test = { ...restore('n', '1'), test: { memoryMiB: 0 } };
  const c = new Story().accepts(KEEPER, DECLARE_BACKUPS).accepts(test);
  const attempt = { id: 'v', epoch: c.run(`v:test:${c.state.queuedSeq}`).state.epoch };
  c.refuses(test, conflict(/another test/));
  c.refuses({ type: 'advanceRestore', ...attempt, phase: 'loading' }, conflict(/is over/));
  c.accepts(DELETE);
  t.match([...c.state.tasks.values()], [{ status: { cancelRequested: true } }]);
});

t.test('a volume that the cluster does not have can be restored', async () => {
  new Story().accepts(restore('n', null));
});
