import { createHash } from 'node:crypto';
import { lstatSync, opendirSync } from 'node:fs';

export const DIGEST_CHARS = 16;

/**
 * Returns a digest of the names and sizes of all files and links below a directory. A complete copy
 * of the directory has the same digest. The generator yields after each entry, follows no links,
 * and throws the system's errors.
 */
export function* digestListing(root: string): Generator<void, string> {
  // Latin-1 keeps the bytes of names that are not UTF-8.
  const toPath = (name: string) => Buffer.concat([Buffer.from(root), Buffer.from(name, 'latin1')]);
  let digest = 0n;
  const parents = [''];

  for (let parent = parents.pop(); parent !== undefined; parent = parents.pop()) {
    const directory = opendirSync(toPath(parent), { encoding: 'latin1' });
    try {
      for (let entry = directory.readSync(); entry !== null; entry = directory.readSync()) {
        const name = `${parent}/${entry.name}`;
        if (entry.isDirectory()) parents.push(name);
        // Tools for copying leave out sockets and the like.
        if (entry.isDirectory() || entry.isFile() || entry.isSymbolicLink()) {
          const size = entry.isFile() ? lstatSync(toPath(name)).size : '';
          // XOR makes the digest independent of the order of the entries.
          digest ^= createHash('sha256').update(`${size} ${name}`).digest().readBigUInt64BE();
        }
        yield;
      }
    } finally {
      directory.closeSync();
    }
  }

  return digest.toString(16).padStart(DIGEST_CHARS, '0');
}
