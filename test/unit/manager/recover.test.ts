/**
 * How `quorate recover` changes a survivor's directory. lost-majority.test.ts covers it with
 * running managers.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from '../../exact-tap.js';
import { serverId } from '../../../raft/ids.js';
import { systemRandom } from '../../../src/random.js';
import { Recovery } from '../../../src/manager/bootstrap/recover.js';
import { parseAddressBook } from '../../../src/manager/members/address-book.js';
import { openLevelStorage } from '../../../storage/level-storage.js';
import type { Storage } from '../../../storage/storage.js';
import { PeerStore } from '../../../storage/peer-book.js';
import { cli, temporary } from '../../e2e/cluster.js';
import { founded } from '../../bootstrapped.js';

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
  const timeline = await recovery.begin(systemRandom);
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
