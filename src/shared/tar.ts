/**
 * Reads and writes tar archives as streams of Node.js.
 *
 * tar-stream is built on streamx, whose streams only resemble those of Node.js. For example, a
 * stream of streamx that is destroyed without an error can leave its reader waiting forever. So no
 * such stream leaves this file. The library is loaded on demand, because most workers never need it.
 */
import { Readable, Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { Header, Pack } from 'tar-stream';

export type { Header };

export interface Entry {
  readonly header: Header;
  /** Valid until the next entry is requested. Whatever has not been read by then is skipped. */
  readonly content: AsyncIterable<Uint8Array>;
}

export type NewEntry = Partial<Header> & {
  readonly name: string;
  /** Empty by default. An iterable needs `size`, because tar states the size before the content. */
  readonly content?: string | Uint8Array | AsyncIterable<Uint8Array>;
};

export interface ArchiveWriter {
  /** The bytes of the archive. Destroying this stream rejects an `add` that waits for its reader. */
  readonly stream: Readable;
  /** Waits while nobody reads `stream`. If the entry cannot be written, `stream` fails too. */
  add(entry: NewEntry): Promise<void>;
  end(): void;
}

/**
 * Yields the entries of an archive. Throws if `archive` fails, is damaged, or ends within an entry.
 * Leaving the loop early destroys `archive`.
 */
export async function* readEntries(archive: Readable): AsyncGenerator<Entry> {
  // If the archive fails while the library loads, `pipeline` will still find the error.
  archive.on('error', () => {});
  const extractor = (await import('tar-stream')).extract();
  const input = toNodeWritable(extractor);
  // A failure destroys the extractor, and the loop below throws it.
  pipeline(archive, input).catch(() => {});

  for await (const source of extractor) {
    const { header } = source;
    // A directory may state a size, although no bytes follow. Its source would then never end.
    const content = header.type === 'directory' ? Readable.from([]) : keepOpen(source);
    yield { header, content };
    for await (const _unread of content);
  }
}

/** A loop that leaves an entry's source early would destroy it, and with it the whole archive. */
function keepOpen(source: AsyncIterable<unknown>): AsyncIterable<Uint8Array> {
  const chunks = source[Symbol.asyncIterator]() as AsyncIterator<Uint8Array>;
  return { [Symbol.asyncIterator]: () => ({ next: () => chunks.next() }) };
}

/** Begins an archive whose entries are not known yet. Wait for each `add` before the next call. */
export async function createArchive(): Promise<ArchiveWriter> {
  const packer = (await import('tar-stream')).pack();
  return {
    stream: Readable.from(packer, { objectMode: false }),
    add: (entry) =>
      addEntry(packer, entry).catch((error: Error) => {
        packer.destroy(error);
        throw error;
      }),
    end: () => packer.finalize(),
  };
}

async function addEntry(packer: Pack, { content = '', ...header }: NewEntry): Promise<void> {
  const bytes = typeof content === 'string' ? Buffer.from(content) : content;
  if (!(bytes instanceof Uint8Array)) return pipeline(bytes, toNodeWritable(packer.entry(header)));

  // PERF: a folder has thousands of small files, and a pipeline for each is costly (bench/files.ts).
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  packer.entry(header, bytes, (error) => (error ? reject(error) : resolve())).on('error', reject);
  return promise;
}

/** Returns an archive of these entries. The stream fails if an entry's content cannot be read. */
export async function packArchive(entries: readonly NewEntry[]): Promise<Readable> {
  const { stream, add, end } = await createArchive();
  const fill = async (): Promise<void> => {
    for (const entry of entries) await add(entry);
    end();
  };
  // The reader of the stream gets the error.
  fill().catch(() => {});
  return stream;
}

/** Wraps a writable stream of streamx. If either stream is destroyed, so is the other. */
function toNodeWritable(sink: ReturnType<Pack['entry']>): Writable {
  let isFinished = false;
  const writable = new Writable({
    write(chunk, _encoding, done) {
      if (sink.write(chunk)) done();
      else sink.once('drain', () => done());
    },
    final(done) {
      sink.once('finish', () => {
        isFinished = true;
        done();
      });
      sink.end(undefined);
    },
    destroy(error, done) {
      if (!isFinished) sink.destroy(error);
      done(error);
    },
  });

  sink.on('error', (error) => writable.destroy(error));
  sink.on('close', () => {
    if (!isFinished) writable.destroy();
  });
  return writable;
}
