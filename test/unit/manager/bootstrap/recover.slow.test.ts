/**
 * How `quorate recover` changes a survivor's directory. lost-majority.slow.test.ts covers it with
 * running managers.
 *
 * A recovery begins a new *timeline*, a branch of the cluster's history, named NUMBER.NONCE. The
 * fixture `founded` is on timeline `2.test`. To *void* a command is to leave it out when the log is
 * replayed. An *epoch* is the number that each assignment gets, counted from 1.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { logIndex, serverId } from '../../../../raft/ids.ts';
import { encodeBatch } from '../../../../src/cluster/commands/command-batch.ts';
import { createState } from '../../../../src/cluster/state/state.ts';
import { Recovery } from '../../../../src/manager/bootstrap/recover.ts';
import { readUnapplied, replay, replayLog } from '../../../../src/manager/bootstrap/replay.ts';
import { parseAddressBook } from '../../../../src/manager/membership/address-book.ts';
import { applyEntry } from '../../../../src/manager/replica/apply-entry.ts';
import type { Command } from '../../../../src/model/command.ts';
import { nodeId, session, taskId } from '../../../../src/model/ids.ts';
import { systemRandom } from '../../../../src/shared/random.ts';
import { openLevelStorage } from '../../../../storage/level-storage.ts';
import { PeerStore } from '../../../../storage/peer-book.ts';
import type { Storage } from '../../../../storage/storage.ts';
import { StorageError } from '../../../../storage/storage.ts';
import { item, NEWEST_VERSION, register, submit } from '../../../support/cluster/replicas.ts';
import { cli, temporary } from '../../../support/e2e/cluster.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { founded } from '../../../support/manager/bootstrapped.ts';
import { batch, entry, hard } from '../../../support/storage/builders.ts';

/** Opens the storage of m2, the survivor of three managers. */
const open = (directory: string): Promise<Storage> =>
  openLevelStorage({
    directory,
    clusterId: 'c',
    serverId: serverId(2),
    bootstrap: founded(3).bootstrap,
    maxTailBytes: 1 << 20,
    randomIncarnation: () => 'i',
  });

t.test('recover begins a new timeline, in which the survivor is the only voter', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-recover-'));
  t.teardown(() => rm(directory, { recursive: true, force: true }));
  await (await open(directory)).close();

  const recovery = await Recovery.open(directory);
  t.match(recovery.survivor, {
    clusterId: 'c',
    name: 'm2',
    timeline: '2.test',
    lastIndex: 0,
    tasks: 0,
    others: [{ name: 'm1' }, { name: 'm3' }],
  });

  const timeline = await recovery.begin(systemRandom, Date.now());
  await recovery.close();

  const storage = await open(directory);
  t.teardown(() => storage.close());
  const { configuration } = storage.recovered.configurations.at(-1) ?? {};
  t.same(configuration?.voters, [2]);
  t.match(configuration, { learners: [], outgoing: null, next: null });

  const book = parseAddressBook({ book: configuration?.book ?? '' });
  t.match(book, { timeline: { number: 3 }, nextId: 4, managers: [{ id: 2, name: 'm2' }] });
  t.equal(book.managers.length, 1, 'the old disks are removed');
  t.equal(timeline, `3.${book.timeline.nonce}`);
});

t.test('recover uses a rejected disk only with --allow-stale-disk', async (t) => {
  const directory = temporary(t);
  await (await open(directory)).close();
  new PeerStore(directory).saveRejection({ code: 'diskCopied', text: 'a copy' });
  const args = ['recover', '--data-dir', directory, '--yes'];

  t.match(await cli(t, args), {
    code: 2,
    stderr: /diskCopied.*another manager.*--allow-stale-disk/,
  });
  t.ok(new PeerStore(directory).rejection);

  t.match(await cli(t, [...args, '--allow-stale-disk']), {
    code: 0,
    stdout: /old copy.*has begun/s,
  });
  t.equal(new PeerStore(directory).rejection, null);
});

/** A directory with one log entry for each list of commands. The state includes `stored` of them. */
async function withLog(t: Test, log: readonly Command[][], stored = 0): Promise<string> {
  const directory = temporary(t);
  const storage = await open(directory);
  const entries = log.map((commands, at) => entry(at + 1, 1, encodeBatch({ at: 1000, commands })));
  const { changes, applied } = await replay(storage, entries.slice(0, stored));

  await storage.write(
    batch({
      hardState: hard(1, 0, stored),
      entries,
      ...(stored > 0 && { state: changes, applied }),
    }),
  );
  await storage.close();
  return directory;
}

async function readState(directory: string) {
  const storage = await open(directory);
  const { state } = await replayLog(storage, await readUnapplied(storage));
  await storage.close();
  return state;
}

const assign = (...ids: string[]): Command => ({
  type: 'assign',
  pairs: ids.map((id) => ({ taskId: taskId(id), nodeId: nodeId('n') })),
});
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });
const RAISE_VERSION: Command = { type: 'setVersion', number: 9, release: '0.12.0' };
/** Names a command by its log entry and its position in that entry. Both count from 1. */
const commandAt = (index: number, position: number) => ({ index: logIndex(index), position });

t.test('recover counts the tasks that are only in the log', async (t) => {
  const twenty = Array.from({ length: 20 }, (_, at) => submit(`t${at}`));
  const log = [[RAISE_VERSION, submit('stored')], twenty, [cancel('stored'), register('n', {})]];

  const recovery = await Recovery.open(await withLog(t, log, 1));
  await recovery.close();
  const { tasks, finished, nodes } = recovery.survivor;
  t.strictSame({ tasks, finished, nodes }, { tasks: 20, finished: 1, nodes: 1 });
});

for (const stored of [0, 1])
  t.test(`a voided command leaves no attempt with a reused epoch (${stored} stored)`, async (t) => {
    // The tasks old, bad and next get the epochs 1, 2 and 3.
    const done = item('bad', 2, 'succeeded');
    const directory = await withLog(
      t,
      [
        [RAISE_VERSION, register('n', {}), submit('old'), assign('old')],
        [cancel('nobody'), submit('bad'), submit('next'), assign('bad', 'next')],
        [{ type: 'report', nodeId: nodeId('n'), session: session(1), items: [done] }],
        [cancel('bad'), submit('last')],
      ],
      stored,
    );

    const recovery = await Recovery.open(directory, [commandAt(2, 2)]);
    const { voided, rejected, released } = recovery.survivor;
    t.strictSame(voided, [{ ...commandAt(2, 2), command: 'submit bad' }]);
    t.strictSame(rejected, [
      { ...commandAt(2, 4), command: 'assign', reason: 'for bad' },
      { ...commandAt(3, 1), command: 'report n', reason: 'for bad' },
      { ...commandAt(4, 1), command: 'cancel bad', reason: 'taskNotFound' },
    ]);
    t.strictSame(released, ['next'], 'it would have the epoch that bad had');

    await recovery.begin(systemRandom, Date.parse('2026-01-01T00:00:07Z'));
    await recovery.close();

    const states = async (path: string) => {
      const { tasks, epoch } = await readState(path);
      return [epoch, ...['old', 'next', 'last'].map((id) => tasks.get(taskId(id))?.status.state)];
    };
    // The first number is the newest epoch. The recovery moves it beyond all used epochs: to a
    // million for each of the 7 seconds since 2026 began, plus the gap of 2^40 between timelines.
    t.strictSame(await states(directory), [7e6 + 2 ** 40, 'assigned', 'pending', 'pending']);
    // The recovery has kept a copy of the directory as it was before.
    const copy = recovery.backup as string;
    t.strictSame(await states(copy), [3, 'assigned', 'assigned', 'pending'], 'the copy');
  });

t.test('recover voids only a single command that the stored state lacks', async (t) => {
  const directory = await withLog(
    t,
    [[RAISE_VERSION, submit('a')], [submit('b')], [{ type: 'beginTimeline' }]],
    1,
  );

  for (const [target, message] of [
    [commandAt(1, 1), /stored state includes all entries up to 1/],
    [commandAt(2, 2), /last command is 1/],
    [commandAt(3, 1), /begins a timeline/],
    [commandAt(4, 1), /no entry 4/],
  ] as const)
    await t.rejects(Recovery.open(directory, [target]), { code: 'invalidConfig', message });

  t.match(await cli(t, ['recover', '--data-dir', directory, '--void', '2', '--yes']), {
    code: 2,
    stderr: /give one command as INDEX:POSITION/,
  });
});

t.test('a throw outside the commands blames none of them, and disk damage keeps its code', (t) => {
  /** Makes one field of the state throw. `deadlines` is read before the commands, `graph` after. */
  const apply = (key: 'deadlines' | 'graph', error: Error) => () => {
    const state = Object.defineProperty({ ...createState(), version: NEWEST_VERSION }, key, {
      get() {
        throw error;
      },
    });
    applyEntry(state, logIndex(7), { at: 1, commands: [{ type: 'tick' }] }, () => undefined);
  };

  t.throws(apply('deadlines', new Error('bug')), {
    code: 'applyFailed',
    message: /^log entry 7 cannot be applied, in the work before its commands: Error: bug/,
  });
  t.throws(apply('graph', new Error('bug')), { message: /in the work after its commands/ });
  t.throws(apply('graph', new StorageError('storageDamaged', 'rot')), { code: 'storageDamaged' });
  t.end();
});
