import { QuorateError } from '../protocol/errors.ts';
import { type Random, randomString } from '../shared/random.ts';
import { type ObjectStore, readText } from './object-store.ts';
import { toPart } from './upload.ts';

/**
 * Writes, reads, lists and deletes a small object, as backups will. Rejects with the store's error,
 * except if only the deletion is denied: backups work without deletions, so that returns a warning.
 * So does a bucket in which a deletion frees no space.
 */
export async function probeStore(
  store: ObjectStore,
  clusterId: string,
  random: Random,
): Promise<string | null> {
  const key = `${clusterId}/probe-${randomString(random, 12)}`;
  const text = `Quorate wrote ${key} to check this store. The object can be deleted.\n`;
  await store.put(key, toPart(text));

  let isListed = false;
  for await (const object of store.list(key)) isListed ||= object.key === key;
  if (!isListed || (await readText(store, key, text.length)) !== text)
    throw new QuorateError(
      'storeMisconfigured',
      `${store.name} accepted an object, but did not give it back. Check that the endpoint is the store's S3 API, and does not include the bucket`,
    );

  return store
    .probeDeletion(key)
    .then(({ keepsData }) => (keepsData ? describeVersioning(store) : null), describePruneFailure);
}

/** Quorate never deletes old versions itself, because they may be somebody's protection. */
const describeVersioning = ({ name }: ObjectStore): string =>
  `${name} keeps old versions, so deleting expired backups frees no space. Unless the bucket has one already, give it a lifecycle rule that removes noncurrent versions after some days (NoncurrentVersionExpiration, or daysFromHidingToDeleting at Backblaze B2)`;

export const describePruneFailure = (error: unknown): string =>
  `backups are made, but the cleanup after them fails, so the bucket may grow: ${(error as Error).message}`;
