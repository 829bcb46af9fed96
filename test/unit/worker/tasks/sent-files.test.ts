import { hash } from 'node:crypto';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { gzipSync } from 'node:zlib';
import { systemClock } from '../../../../src/shared/clock.ts';
import { createArchive, packArchive } from '../../../../src/shared/tar.ts';
import { SentFiles } from '../../../../src/worker/tasks/sent-files.ts';
import t from '../../../support/exact-tap.ts';
import { assignment } from '../../../support/worker/helpers.ts';

const SILENT_EPOCH = 9;
const pack = async (content: Buffer): Promise<Buffer> =>
  gzipSync(await buffer(await packArchive([{ name: 'a', content }])), { level: 1 });

/** A worker whose leader serves `archive` in one page, except to the attempt with SILENT_EPOCH. */
function setUp(archive: Buffer, sha256 = hash('sha256', archive, 'base64')) {
  const epochs: number[] = [];
  const connection = {
    findLeader: async () => 'leader',
    async call(
      _: string,
      __: string,
      { query }: { query: { epoch: number } },
      { signal }: { signal: AbortSignal },
    ) {
      epochs.push(query.epoch);
      if (query.epoch !== SILENT_EPOCH)
        return { kind: 'ok', response: { data: archive.toString('base64'), isLast: true } };
      if (!signal.aborted) await once(signal, 'abort');
      return { kind: 'unreachable' };
    },
  };
  const files = new SentFiles(() => ({ connection, nodeId: 'n', clock: systemClock }) as never);

  async function countBytes(epoch: number, signal = new AbortController().signal): Promise<number> {
    let bytes = 0;
    for await (const entry of files.read(assignment(epoch), sha256, signal))
      if (entry.type === 'file') bytes += (await buffer(Readable.from(entry.content))).length;
    return bytes;
  }
  return { epochs, countBytes };
}

t.test('attempts share one fetch, whether or not the entries stay in memory', async (t) => {
  for (const size of [0, 5, 33 << 20]) {
    const { epochs, countBytes } = setUp(await pack(Buffer.alloc(size)));
    t.same(await Promise.all([countBytes(1), countBytes(2)]), [size, size]);
    t.same(epochs, [1]);
  }
});

t.test('the next attempt takes over the fetch of one that is stopped', async (t) => {
  const { countBytes } = setUp(await pack(Buffer.alloc(5)));
  const stop = new AbortController();
  const [first, second] = [countBytes(SILENT_EPOCH, stop.signal), countBytes(2)];
  stop.abort();
  await t.rejects(first, { message: /aborted/ });
  t.equal(await second, 5);
});

t.test('a wrong, damaged or huge archive fails the attempt', async (t) => {
  const archive = await pack(Buffer.alloc(5));
  await t.rejects(setUp(archive, 'other').countBytes(1), { message: /another SHA-256/ });
  await t.rejects(setUp(archive.subarray(0, -6)).countBytes(1), { message: /cannot be read/ });

  // The header alone says that the file is too large.
  const { stream, add } = await createArchive();
  add({ name: 'a', size: 2 ** 31, content: Readable.from([Buffer.alloc(1)]) }).catch(() => {});
  const [header] = await once(
    stream.on('error', () => {}),
    'data',
  );
  await t.rejects(setUp(gzipSync(header)).countBytes(1), { message: /when unpacked/ });
});
