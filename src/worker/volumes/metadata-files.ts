/**
 * Reads and writes the small files that describe a volume, such as `generation`, which tells a
 * current copy of a volume from an outdated copy. That file has three fields:
 *
 * - The generation, which is odd while a writer runs, and even after the last writer has ended.
 * - The listing, which is a digest of the names and sizes of the volume's files.
 * - The origin, which shows whether the file was written in this directory, or copied here.
 *
 * See docs/decisions/services.md#copies-and-owners-of-volumes.
 */
import { createHash } from 'node:crypto';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { overwriteAndSyncSync, syncDirectorySync } from '../../../system/sync.ts';
import { DIGEST_CHARS, digestListing } from './file-listing.ts';

const GENERATION_DIGITS = 16;
/** Stands for a listing that is yet to be made. No copy matches it. */
const PENDING = '-'.repeat(DIGEST_CHARS);
/** Stands for a listing that is not needed, or could not be made. Every copy matches it. */
const ANY = '*'.repeat(DIGEST_CHARS);

/**
 * Returns the text of a mark, or '' if its file is missing. If the file cannot be read, returns
 * '?', which matches no cluster and no generation.
 */
export function readMark(path: string): string {
  try {
    if (!fs.lstatSync(path).isFile()) return '?';
    return fs.readFileSync(path, 'utf8').trim().slice(0, 256);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? '' : '?';
  }
}

export function writeMark(directory: string, name: string, text: string): void {
  const isNew = !fs.existsSync(join(directory, name));
  overwriteAndSyncSync(join(directory, name), `${text}\n`, 0o644);
  if (isNew) syncDirectorySync(directory);
}

/**
 * Returns a fingerprint of a volume's directory. The fingerprint stays the same if the directory is
 * renamed or its disk is moved, but a copy gets a different fingerprint.
 */
function identify(directory: string): string {
  const stats = fs.lstatSync(join(directory, 'id'), { bigint: true, throwIfNoEntry: false });
  const hash = createHash('sha256').update(`${stats?.ino} ${stats?.birthtimeNs}`);
  return hash.digest('hex').slice(0, DIGEST_CHARS);
}

/** A listing is needed only after a writer has ended, which leaves an even generation. */
function getInitialListing(generation: number): string {
  const hasWriterEnded = generation > 0 && generation % 2 === 0;
  return hasWriterEnded ? PENDING : ANY;
}

/** The file has a fixed length and is overwritten in place, which works on a full disk. */
export function writeGeneration(
  directory: string,
  generation: number,
  listing = getInitialListing(generation),
): void {
  const digits = String(generation).padStart(GENERATION_DIGITS, '0');
  writeMark(directory, 'generation', `${digits} ${listing} ${identify(directory)}`);
}

function readGenerationFile(directory: string) {
  const text = readMark(join(directory, 'generation'));
  const [digits, listing = ANY, origin] = text.split(' ');
  const number = Number(digits);
  const generation = Number.isSafeInteger(number) && number > 0 ? number : 0;

  // Once a copy has passed its check, the file is written again with the copy as its origin.
  const needsListing = generation > 0 && listing !== ANY;
  const isUncheckedCopy = needsListing && origin !== identify(directory);
  return { text, generation, listing, isUncheckedCopy };
}

/**
 * Returns the generation of a volume. A copy that is not known to be complete counts as one
 * generation older, as if it had been made while the last writer was still running.
 */
export function readGeneration(directory: string): number {
  const { generation, isUncheckedCopy } = readGenerationFile(directory);
  return isUncheckedCopy ? generation - 1 : generation;
}

/**
 * If the volume's last writer has ended, computes and stores the listing of its files. If the
 * volume is an unchecked copy, accepts it as complete when its files match the stored listing. The
 * generator yields after each file, and throws if the result cannot be stored.
 */
export function* checkListing(directory: string): Generator<void, void> {
  const { text, generation, listing, isUncheckedCopy } = readGenerationFile(directory);
  const data = join(directory, 'data');
  const found = isUncheckedCopy
    ? yield* verifyCopy(data, listing)
    : yield* completeListing(data, listing);
  if (found === null) return;

  // The volume may have been replaced or written to while its files were listed.
  const isUnchanged = readGenerationFile(directory).text === text;
  if (isUnchanged) writeGeneration(directory, generation, found);
}

/** Returns the listing to store, or null if no listing is pending. */
function* completeListing(data: string, stored: string): Generator<void, string | null> {
  if (stored !== PENDING) return null;
  try {
    return yield* digestListing(data);
  } catch {
    return ANY;
  }
}

/** Returns the listing to store if the copy counts as complete, and otherwise null. */
function* verifyCopy(data: string, stored: string): Generator<void, string | null> {
  if (stored === PENDING) return null;
  try {
    const found = yield* digestListing(data);
    return found === stored ? found : null;
  } catch (error) {
    // A worker without root may not enter the directories of a container's user.
    const isDenied = (error as NodeJS.ErrnoException).code === 'EACCES';
    return isDenied ? ANY : null;
  }
}
