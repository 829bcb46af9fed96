/** Gives a closed data directory tables that hold only payloads, and finds those tables. */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Level } from 'level';
import type { Compactable } from '../../../storage/compactor.ts';
import { END_KEY, HEAD_KEY, parseStateKey } from '../../../storage/keys.ts';
import { type Manifest, parseManifest, readLog } from '../../../storage/leveldb/log.ts';

/** Opens the database without our checks, and with the smallest tables that LevelDB allows. */
export async function withLevel(
  directory: string,
  work: (database: Level<Uint8Array, Uint8Array> & Compactable) => Promise<unknown>,
): Promise<void> {
  const options = { keyEncoding: 'buffer', valueEncoding: 'buffer', maxFileSize: 1 << 20 };
  const database = new Level<Uint8Array, Uint8Array>(join(directory, 'db'), options);
  await database.open();
  await work(database as typeof database & Compactable);
  await database.close();
}

export const compact = (directory: string) =>
  withLevel(directory, (database) => database.compactRange(HEAD_KEY, END_KEY));

/** The files of the tables that hold only payloads, oldest first. */
export function listPayloadTables(directory: string): string[] {
  const read = (name: string) => readFileSync(join(directory, 'db', name));
  const { records } = readLog(read(read('CURRENT').toString().trim()));
  const isPayload = ({ key }: { key: Buffer }) =>
    key.length > 5 && parseStateKey(key).startsWith('i/');
  return [...(parseManifest(records) as Manifest).tables]
    .filter(([, { smallest, largest }]) => isPayload(smallest) && isPayload(largest))
    .map(([name]) => join(directory, 'db', name))
    .sort();
}
