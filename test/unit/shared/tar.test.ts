import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { addAbortSignal, PassThrough, Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { setImmediate } from 'node:timers/promises';
import { createArchive, type NewEntry, packArchive, readEntries } from '../../../src/shared/tar.ts';
import t from '../../support/exact-tap.ts';

const CHUNK = randomBytes(64 * 1024);
const LARGE = Buffer.concat(Array.from({ length: 20 }, () => CHUNK));

const toBytes = async (...entries: NewEntry[]) => buffer(await packArchive(entries));

async function readAll(archive: Readable): Promise<string[][]> {
  const found: string[][] = [];
  for await (const { header, content } of readEntries(archive))
    found.push([header.name, header.type, await text(content)]);
  return found;
}

async function skipAll(archive: Readable): Promise<void> {
  for await (const _entry of readEntries(archive));
}

/** Gives the streams time to move all the data that they are willing to buffer. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < 100; turn++) await setImmediate();
}

/** A file of 64 MiB, which counts the chunks that have been taken from it. */
function createHugeFile() {
  const progress = { chunks: 0, isClosed: false };
  async function* read() {
    try {
      for (; progress.chunks < 1024; progress.chunks++) yield CHUNK;
    } finally {
      progress.isClosed = true;
    }
  }
  return { progress, entry: { name: 'huge', size: 1024 * CHUNK.length, content: read() } };
}

t.test('each kind of entry is read back, also by the program tar', async (t) => {
  const longName = `folder/${'ü'.repeat(120)}`;
  const bytes = await toBytes(
    { name: 'folder', type: 'directory' },
    { name: 'empty' },
    { name: 'link', type: 'symlink', linkname: 'empty' },
    { name: longName, content: 'größer' },
    { name: 'streamed', size: 4, content: Readable.from([Buffer.from('ab'), Buffer.from('cd')]) },
  );

  t.same(await readAll(Readable.from([bytes])), [
    ['folder', 'directory', ''],
    ['empty', 'file', ''],
    ['link', 'symlink', ''],
    [longName, 'file', 'größer'],
    ['streamed', 'file', 'abcd'],
  ]);
  t.equal(`${execFileSync('tar', ['-xOf', '-', 'streamed'], { input: bytes })}`, 'abcd');
});

t.test('content that is left unread, wholly or in part, is skipped', async (t) => {
  const names = ['unread', 'begun', 'read'];
  const archive = await packArchive(names.map((name) => ({ name, content: LARGE })));

  const seen: string[] = [];
  for await (const { header, content } of readEntries(archive)) {
    seen.push(header.name);
    if (header.name === 'begun') for await (const _first of content) break;
    if (header.name === 'read') t.ok(LARGE.equals(await buffer(content)));
  }
  t.same(seen, names);
});

t.test('a directory that states a size has no content', async (t) => {
  const bytes = await toBytes({ name: 'a', content: 'x' }, { name: 'b', content: 'y' });
  // Turn the first file into a directory: change its type and its checksum, and drop its content.
  const header = bytes.subarray(0, 512);
  header.write('5', 156);
  const checksum = Number.parseInt(header.toString('latin1', 148, 154), 8) + 5;
  header.write(checksum.toString(8).padStart(6, '0'), 148);

  t.same(await readAll(Readable.from([header, bytes.subarray(1024)])), [
    ['a', 'directory', ''],
    ['b', 'file', 'y'],
  ]);
});

t.test('an archive that is cut short or damaged is refused', async (t) => {
  const bytes = await toBytes({ name: 'large', content: LARGE });
  for (const length of [100, 512, 600, LARGE.length]) {
    const cut = () => Readable.from([bytes.subarray(0, length)]);
    const expected = { message: 'Unexpected end of data' };
    await t.rejects(readAll(cut()), expected, `read, ${length} bytes`);
    await t.rejects(skipAll(cut()), expected, `skipped, ${length} bytes`);
  }
  await t.rejects(readAll(Readable.from([CHUNK])), { message: /^Invalid tar header/ });
});

t.test('reading fails when its source is aborted or closes early', async (t) => {
  const start = (await toBytes({ name: 'large', content: LARGE })).subarray(0, 1000);
  const abortedBefore = addAbortSignal(AbortSignal.abort(), new PassThrough());
  await t.rejects(readAll(abortedBefore), { name: 'AbortError' });

  for (const error of [new Error('reset'), undefined]) {
    const archive = new PassThrough();
    archive.write(start);
    const reading = readAll(archive);
    await settle();
    archive.destroy(error);
    await t.rejects(reading, { message: error?.message ?? 'Premature close' });
  }
});

t.test('a slow reader holds back the writer, and a reader that leaves stops it', async (t) => {
  const { progress, entry } = createHugeFile();
  const archive = await packArchive([entry, { name: 'next' }]);

  for await (const _entry of readEntries(archive)) {
    await settle();
    t.ok(progress.chunks < 16, `${progress.chunks} chunks are buffered`);
    break;
  }
  await settle();
  t.same([archive.destroyed, progress.isClosed], [true, true]);
});

t.test('destroying an archive rejects the entry that is being added', async (t) => {
  const { stream, add } = await createArchive();
  const adding = add(createHugeFile().entry);
  await settle();
  stream.destroy();

  await t.rejects(adding, { message: 'Premature close' });
  await t.rejects(add({ name: 'next' }), { message: 'already finalized or destroyed' });
});

t.test('an archive fails if a content fails, or has another size than stated', async (t) => {
  async function* failing() {
    yield CHUNK;
    throw new Error('unreadable');
  }
  const unread = await packArchive([{ name: 'a', size: LARGE.length, content: failing() }]);
  await settle();
  await t.rejects(buffer(unread), { message: 'unreadable' });

  for (const size of [CHUNK.length - 1, CHUNK.length + 1]) {
    const entry = { name: 'a', size, content: Readable.from([CHUNK]) };
    await t.rejects(toBytes(entry), { message: 'Size mismatch' });
  }
});
