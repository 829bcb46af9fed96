import { getKey, type Packet, type Server, showKey, standsFor } from './server.js';
import type { TransitionCache } from './workshop.js';

/**
 * Rules about witnesses that span all servers of a world. `servers` holds their numbers, server 1
 * first.
 */

/**
 * Checks heldByFullVoter (raft/commit.ts): an entry sent to a witness must be committed or on a
 * full server's disk. A disk under repair counts. Otherwise a crash could leave the entry only on
 * the witness, whose vote no server could then win. Returns the violation, or null.
 */
export function sentAhead(
  cache: TransitionCache,
  servers: Int32Array,
  transition: number,
  committedCount: number,
): string | null {
  const from = cache.transition.sentAt.words[transition] as number;
  const end = from + (cache.transition.sentCount.words[transition] as number);
  for (let at = from; at < end; at += 1) {
    const { message } = cache.parcels[cache.sent.words[at] as number] as Packet;
    if (message.type !== 'appendRequest' || !cache.isWitness(message.to)) continue;
    for (const entry of message.entries) {
      const key = getKey(entry);
      if (
        entry.index > committedCount &&
        !servers.some((number) => isFull(cache, number) && mayHold(cache, number, entry.index, key))
      )
        return `a witness holds nothing that no full voter holds: entry ${entry.index}, ${showKey(key)}, is sent to server ${message.to}`;
    }
  }
  return null;
}

/**
 * Whether the witness completed the quorum: the latest committed entry is on its disk and exactly
 * one other.
 */
export function witnessCounts(
  cache: TransitionCache,
  servers: Int32Array,
  committed: readonly number[],
): boolean {
  const holders = servers.filter((number) => {
    const key = (cache.servers[number] as Server).disk.keys[committed.length - 1];
    return key !== undefined && standsFor(key, committed[committed.length - 1] as number);
  });
  return holders.length === 2 && holders.some((number) => !isFull(cache, number));
}

const isFull = (cache: TransitionCache, number: number): boolean =>
  !cache.isWitness((cache.servers[number] as Server).id);

function mayHold(cache: TransitionCache, number: number, index: number, key: number): boolean {
  const held = (cache.servers[number] as Server).disk.keys[index - 1];
  return cache.server.repairing.words[number] === 1 || (held !== undefined && standsFor(key, held));
}
