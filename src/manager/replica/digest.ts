import { createHash, hash } from 'node:crypto';
import type { LocalSnapshot } from '../../../storage/storage.ts';
import { decodeMeta, META_KEY } from '../../cluster/codec/records.ts';
import { COMPARED_RANGES, kindOfKey } from '../../cluster/state/comparable-records.ts';
import { readLogical } from '../../cluster/state/entities.ts';
import { UNSET_VERSION } from '../../model/versions.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import type { StateDigest } from '../peers/transport.ts';

/** After this much work, hashing pauses. */
const SLICE_MS = 4;
/** The share of the event loop's time that hashing may take. */
const MAX_SHARE = 0.25;
/** To stay within that share, each pause is this many times as long as the work before it. */
const PAUSE_PER_WORK = 1 / MAX_SHARE - 1;
/** A sum has this many words of 32 bits. */
const WORDS = 4;
const HEX_DIGITS_PER_WORD = 8;

const toHex = (sum: Uint32Array): string =>
  Array.from(sum, (word) => word.toString(16).padStart(HEX_DIGITS_PER_WORD, '0')).join('');

/**
 * Builds a digest of the state. For each kind of record, it adds up the SHA-256 hashes of the
 * entities. Because the digest uses a sum, the order of the entities does not matter.
 */
export class DigestBuilder {
  readonly #clusterVersion: number;
  readonly #sums = new Map<string, Uint32Array>();

  constructor(clusterVersion: number) {
    this.#clusterVersion = clusterVersion;
  }

  add(key: string, value: Uint8Array): void {
    const kind = kindOfKey(key);
    const entities = readLogical(key, value, this.#clusterVersion);
    // A record that is not JSON or cannot be decoded has no entities, so its bytes are hashed.
    if (entities === null)
      this.#addHash(kind, createHash('sha256').update(`${key}\0`).update(value).digest('hex'));
    else for (const text of entities) this.#addHash(kind, hash('sha256', text));
  }

  finish(revision: number): StateDigest {
    const kinds = Array.from(this.#sums, ([kind, sum]) => [kind, toHex(sum)] as const);
    kinds.sort(([a], [b]) => (a < b ? -1 : 1));

    const total = hash('sha256', JSON.stringify([this.#clusterVersion, kinds]));
    return {
      revision,
      hash: total.slice(0, HEX_DIGITS_PER_WORD * WORDS),
      kinds: Object.fromEntries(kinds),
    };
  }

  #addHash(kind: string, hex: string): void {
    const sum = this.#sums.get(kind) ?? new Uint32Array(WORDS);
    this.#sums.set(kind, sum);
    for (let word = 0; word < WORDS; word++) {
      const digits = hex.slice(HEX_DIGITS_PER_WORD * word, HEX_DIGITS_PER_WORD * (word + 1));
      // Each word wraps around at 2^32, without a carry into the next word.
      sum[word] = (sum[word] as number) + Number.parseInt(digits, 16);
    }
  }
}

/**
 * Hashes a snapshot in the background, with one page of records in memory. Rejects with the
 * signal's reason, or with a StorageError.
 */
export async function computeDigest(
  snapshot: LocalSnapshot,
  clock: Clock,
  signal: AbortSignal,
): Promise<StateDigest> {
  const meta = snapshot.get(META_KEY);
  const version = meta === undefined ? UNSET_VERSION : decodeMeta(meta).version;
  const builder = new DigestBuilder(version.number);

  let busyMs = 0;
  for (const range of COMPARED_RANGES) {
    for await (const [key, value] of snapshot.scan(range)) {
      const startedAt = clock.nowMs();
      builder.add(key, value);
      busyMs += clock.nowMs() - startedAt;
      if (busyMs >= SLICE_MS) {
        // On a machine that is short of CPU, the measured time includes waiting for the CPU. The
        // time is therefore capped, so that the pause does not become too long.
        const workedMs = Math.min(busyMs, 4 * SLICE_MS);
        await pause(clock, workedMs * PAUSE_PER_WORK, signal);
        busyMs = 0;
      }
      signal.throwIfAborted();
    }
  }

  return builder.finish(snapshot.meta.index);
}
