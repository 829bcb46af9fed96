// The handlers: quorate worker --handlers handlers.mjs. All workers must see the same files.
import { createHash } from 'node:crypto';
import { createReadStream, createWriteStream } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { createGunzip, createGzip } from 'node:zlib';
import { NonRetryableError } from 'quorate-cluster/worker';

/** The bytes of all files below these directories, in a fixed order. */
async function* readAll(directories) {
  for (const directory of directories) {
    const entries = await readdir(directory, { recursive: true, withFileTypes: true });
    const files = entries.filter((entry) => entry.isFile());
    for (const path of files.map((file) => join(file.parentPath, file.name)).sort())
      yield* createReadStream(path);
  }
}

async function hash(chunks) {
  const sum = createHash('sha256');
  for await (const chunk of chunks) sum.update(chunk);
  return sum.digest('hex');
}

// Each attempt writes a file of its own, so that one that outlives its worker's lease damages
// nothing. Dependents learn from the result which file counts.
export default {
  async compress({ directories, output }, { epoch, signal }) {
    const path = join(output, `part-${epoch}.gz`);
    await pipeline(readAll(directories), createGzip({ level: 1 }), createWriteStream(path), { signal });
    return { path };
  },

  /** Concatenated gzip files are a gzip file. */
  async merge({ output }, { epoch, signal, streamResults }) {
    const path = join(output, `all-${epoch}.gz`);
    async function* readParts() {
      for await (const { value } of streamResults()) yield* createReadStream(value.path);
    }
    await pipeline(readParts, createWriteStream(path), { signal });
    return { path };
  },

  async verify({ directories }, { results }) {
    const [{ value: archive }] = await results();
    const sha256 = await pipeline(createReadStream(archive.path), createGunzip(), hash);
    if (sha256 !== (await hash(readAll(directories))))
      throw new NonRetryableError(`${archive.path} differs from its sources`);
    return { ...archive, sha256 };
  },
};
