/*
 * The position file. Suppose that LevelDB silently loses its last batches, or that somebody puts
 * back an old copy of the database. The database looks sound, but the server has forgotten votes
 * and acknowledgements. To detect that, each batch is also recorded, as a *position*, in a file
 * beside the database. Syncing that file every time would double the syncs of a commit, so the file
 * has two kinds of places for a position:
 *
 * - A *slot* is synced. It is used for a new term, a vote, the first entry of a term, or a batch
 *   beyond the last slot's *reach*, which is 64 batches and 128 entries. There are two slots that
 *   are written in turn, so a torn write leaves the other slot intact.
 * - The *note* is not synced. It is used for all other batches. The note survives the end of the
 *   process, but may not survive a reboot.
 *
 * The newest readable position is the position that counts. A position is written in parallel with
 * its batch, and a crash may keep either of the two without the other. So a position names two
 * heads (head.ts): the acknowledged head and the pending head.
 *
 * - The term and the vote change only together with a slot, so no reboot can lose them.
 * - The file is *exact* if no later position can have been lost. That is the case during the same
 *   boot of the machine, unless the note is damaged. It is also the case after a clean close, which
 *   writes a slot without a reach. The database may then be at either head, or one batch further.
 * - If the file is not exact, the database may be ahead of it by the reach plus one batch. If the
 *   database is lost too, the server must assume that it has acknowledged the whole reach.
 * - If the database is behind the acknowledged head, it has lost data (storage/repair.ts).
 *
 * Notes are safe because entries that were acknowledged after a slot have the term of its last
 * entry and lie within its reach, so a repair's mark covers them. The leader lowers a mark that
 * covers too much. On a machine without a boot id, every start is treated as a reboot.
 */

import { crc32 } from 'node:zlib';
import type { HardState, RepairMark } from '../raft/entry.ts';
import { logIndex, serverId, term } from '../raft/ids.ts';
import type { Device } from './device.ts';
import type { Head } from './head.ts';
import { getUint53, setUint53 } from './record.ts';

export interface Position {
  /**
   * Numbers all positions, in slots and notes alike. The valid position with the largest number is
   * the newest.
   */
  readonly slotSequence: number;
  /** The number and checksum of the last head that is known to be durable. */
  readonly acknowledged: { readonly sequence: number; readonly hash: number };
  /** The head of the pending batch. It equals `acknowledged` if no write was pending. */
  readonly next: { readonly sequence: number; readonly hash: number };
  /** The term and vote of the head `next`. A repair uses them when the database is lost. */
  readonly term: number;
  readonly vote: number;
  /** The end of the log, or of the entries that a current repair still has to restore. */
  readonly lastIndex: number;
  readonly lastTerm: number;
  readonly lastHash: number;
  /**
   * The last batch and the last log index that may be written without a new synced slot. A note
   * repeats the reach of its slot.
   */
  readonly reach: { readonly sequence: number; readonly index: number };
  /** The boot of the machine during which this position was written (Device.boot). */
  readonly boot: number;
}

export type Slots = Pick<Device, 'slots' | 'note' | 'boot'>;

/**
 * How many batches and log entries may follow a slot with only notes to record them. The numbers
 * are small, because a server that loses its database in a crash of the machine must assume that it
 * has acknowledged all of those entries, and cannot vote until they are restored.
 */
const REACH_BATCHES = 64;
const REACH_ENTRIES = 128;

export const SLOT_BYTES = 96;

/** Encodes into `bytes`, by default a new buffer. */
export function encodePosition(
  position: Position,
  bytes: Uint8Array = new Uint8Array(SLOT_BYTES),
): Uint8Array {
  const view = new DataView(bytes.buffer, bytes.byteOffset, SLOT_BYTES);
  setUint53(view, position.slotSequence, 0);
  setUint53(view, position.acknowledged.sequence, 8);
  view.setUint32(16, position.acknowledged.hash);
  setUint53(view, position.next.sequence, 20);
  view.setUint32(28, position.next.hash);
  setUint53(view, position.term, 32);
  view.setUint32(40, position.vote);
  setUint53(view, position.lastIndex, 44);
  view.setUint32(52, position.lastHash);
  setUint53(view, position.lastTerm, 56);
  setUint53(view, position.reach.sequence, 64);
  setUint53(view, position.reach.index, 72);
  view.setUint32(80, position.boot);
  // These eight bytes are unused.
  setUint53(view, 0, 84);
  view.setUint32(SLOT_BYTES - 4, crc32(bytes.subarray(0, SLOT_BYTES - 4)));
  return bytes;
}

/** Returns null for bytes that were torn, damaged or never written. */
export function decodePosition(bytes: Uint8Array | null): Position | null {
  if (bytes === null || bytes.byteLength !== SLOT_BYTES) return null;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const isIntact = view.getUint32(SLOT_BYTES - 4) === crc32(bytes.subarray(0, SLOT_BYTES - 4));
  const slotSequence = getUint53(view, 0);
  if (!isIntact || slotSequence === 0) return null;

  return {
    slotSequence,
    acknowledged: { sequence: getUint53(view, 8), hash: view.getUint32(16) },
    next: { sequence: getUint53(view, 20), hash: view.getUint32(28) },
    term: getUint53(view, 32),
    vote: view.getUint32(40),
    lastIndex: getUint53(view, 44),
    lastHash: view.getUint32(52),
    lastTerm: getUint53(view, 56),
    reach: { sequence: getUint53(view, 64), index: getUint53(view, 72) },
    boot: view.getUint32(80),
  };
}

/** Whether a slot or the note was written, but cannot be read. */
export function isDamagedPosition(bytes: Uint8Array | null): boolean {
  const wasWritten = bytes?.some((byte) => byte !== 0) === true;
  return wasWritten && decodePosition(bytes) === null;
}

export function newestPosition({ slots, note }: Pick<Slots, 'slots' | 'note'>): Position | null {
  let newest: Position | null = null;
  for (const bytes of [...slots, note]) {
    const position = decodePosition(bytes);
    if (position !== null && (newest === null || position.slotSequence > newest.slotSequence))
      newest = position;
  }
  return newest;
}

/** Chooses the slot to write next: an unreadable slot if there is any, or else the older slot. */
export function slotToOverwrite({ slots }: Pick<Slots, 'slots'>): 0 | 1 {
  const [a, b] = [decodePosition(slots[0]), decodePosition(slots[1])];
  return a === null || (b !== null && a.slotSequence < b.slotSequence) ? 0 : 1;
}

/**
 * Returns the position for a time when no write is pending. Its `next` equals `acknowledged`, and
 * no note may follow it.
 */
export function settledPosition(
  head: Head,
  hash: number,
  slotSequence: number,
  boot: number,
): Position {
  const lastIndex = Math.max(head.lastIndex, head.hardState.repair?.index ?? 0);
  return {
    slotSequence,
    acknowledged: { sequence: head.sequence, hash },
    next: { sequence: head.sequence, hash },
    term: head.hardState.term,
    vote: head.hardState.vote,
    lastIndex,
    lastTerm: Math.max(head.lastTerm, head.hardState.repair?.term ?? 0),
    lastHash: head.lastHash,
    reach: { sequence: head.sequence, index: lastIndex },
    boot,
  };
}

/** Whether `position` may be written as a note while `slot` is the newest slot. */
export const noteSuffices = (slot: Position, position: Position): boolean =>
  position.term === slot.term &&
  position.vote === slot.vote &&
  position.lastTerm === slot.lastTerm &&
  position.next.sequence <= slot.reach.sequence &&
  position.lastIndex <= slot.reach.index;

/** Returns the same position with a reach, for a slot that may be followed by notes. */
export const withReach = (position: Position): Position => ({
  ...position,
  reach: {
    sequence: position.next.sequence + REACH_BATCHES,
    index: Math.min(position.lastIndex + REACH_ENTRIES, Number.MAX_SAFE_INTEGER),
  },
});

/** Whether `newest` is certainly the last position written, so that no later note was lost. */
export function isExact(newest: Position, { note, boot }: Slots): boolean {
  const damagedNote = isDamagedPosition(note);
  if (!damagedNote && boot !== 0 && newest.boot === boot) return true;

  // After a clean close, the reach allows no further note.
  return newest.reach.sequence === newest.next.sequence && newest.reach.index === newest.lastIndex;
}

/**
 * Returns whether it is certain that no entry after this head was acknowledged. This relies on the
 * rule that a batch is acknowledged only after its position has been written.
 */
export const hasAllEntries = (head: Head, newest: Position, slots: Slots): boolean =>
  isExact(newest, slots) &&
  (head.sequence >= newest.next.sequence || head.lastHash === newest.lastHash);

/** Upper bounds for the term, the vote and the last entry that this server acknowledged. */
export function repairBoundsFromPosition(
  newest: Position,
  slots: Slots,
): { readonly hardState: HardState; readonly lost: RepairMark } {
  const lastIndex = isExact(newest, slots)
    ? newest.lastIndex
    : Math.max(newest.lastIndex, newest.reach.index);
  return {
    hardState: { term: term(newest.term), vote: serverId(newest.vote), commit: logIndex(0) },
    lost: { index: logIndex(lastIndex), term: term(newest.lastTerm) },
  };
}

/** Whether a crash can leave this head together with the newest readable position. */
export function isHeadConsistent(
  head: Head,
  hash: number,
  newest: Position,
  slots: Slots,
): boolean {
  const { acknowledged, next, reach } = newest;
  if (head.sequence === acknowledged.sequence) return hash === acknowledged.hash;
  if (head.sequence === next.sequence) return hash === next.hash;
  if (head.sequence === next.sequence + 1) return head.previousHash === next.hash;
  // The limit is `reach` + 1, because a crash may lose the next slot but keep its batch.
  return (
    head.sequence > next.sequence &&
    head.sequence <= reach.sequence + 1 &&
    head.hardState.term >= newest.term &&
    !isExact(newest, slots)
  );
}
