import { getKey, type Parcel, type Server, showKey, standsFor } from './server.js';
import type { Workshop } from './workshop.js';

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
  workshop: Workshop,
  servers: Int32Array,
  transition: number,
  committedCount: number,
): string | null {
  const from = workshop.transition.sentAt.words[transition] as number;
  const end = from + (workshop.transition.sentCount.words[transition] as number);
  for (let at = from; at < end; at += 1) {
    const { message } = workshop.parcels[workshop.sent.words[at] as number] as Parcel;
    if (message.type !== 'appendRequest' || !workshop.isWitness(message.to)) continue;
    for (const entry of message.entries) {
      const key = getKey(entry);
      if (
        entry.index > committedCount &&
        !servers.some(
          (number) => isFull(workshop, number) && mayHold(workshop, number, entry.index, key),
        )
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
  workshop: Workshop,
  servers: Int32Array,
  committed: readonly number[],
): boolean {
  const holders = servers.filter((number) => {
    const key = (workshop.servers[number] as Server).disk.keys[committed.length - 1];
    return key !== undefined && standsFor(key, committed[committed.length - 1] as number);
  });
  return holders.length === 2 && holders.some((number) => !isFull(workshop, number));
}

const isFull = (workshop: Workshop, number: number): boolean =>
  !workshop.isWitness((workshop.servers[number] as Server).id);

function mayHold(workshop: Workshop, number: number, index: number, key: number): boolean {
  const held = (workshop.servers[number] as Server).disk.keys[index - 1];
  return (
    workshop.server.repairing.words[number] === 1 || (held !== undefined && standsFor(key, held))
  );
}
