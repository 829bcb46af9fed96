/*
 * Detects copies of a disk. Suppose that manager m2 is restored from a snapshot that was taken
 * during its 5th boot, after its peers have seen its 7th boot. The restored manager has forgotten
 * votes and entries, and must not join the cluster. Counting boots is not enough to detect this,
 * because the copy could overtake the count by restarting. So it works like this:
 *
 * 1. Each boot gets a number and a random nonce, which are durable before the manager connects.
 * 2. The manager's handshake lists its earlier boots, which are called its *history*.
 * 3. A peer admits the manager only if that history contains the last boot that the peer has seen
 *    (`BootVerdict`). In the example, the verdict on the copy is `older` at boot 6, and `copied`
 *    from boot 7 on.
 * 4. The peers store the newest history of each manager, and exchange these histories. If two
 *    histories of a manager disagree, both disks are rejected permanently.
 *
 * A copy goes undetected if it has every boot that the peer knows of, as with a snapshot that was
 * taken during the latest run. See docs/decisions/cluster.md#which-rollbacks-nobody-can-detect.
 */

import type { ServerId } from '../../../raft/ids.ts';
import type { BootRecord } from '../../../storage/peer-book.ts';

export type { BootRecord };

/** How many confirmed boots a history keeps. Confirming a boot confirms all earlier boots too. */
export const MAX_CONFIRMED_BOOTS = 128;
/**
 * Of the boots that no peer has confirmed, a history keeps this many of the oldest and this many of
 * the newest. They have their own limit so that a crash loop cannot displace the confirmed boots.
 */
const MAX_UNCONFIRMED_BOOTS = 16;
export const MAX_EARLIER_BOOTS = MAX_CONFIRMED_BOOTS + 2 * MAX_UNCONFIRMED_BOOTS;

/**
 * Returns the record of the boot after `previous`, with a history of limited length. `confirmed` is
 * the newest boot of this disk that a peer has reported back.
 */
export function nextBoot(
  previous: BootRecord | null,
  confirmed: BootRecord | undefined,
  nonce: string,
): BootRecord {
  if (previous === null) return { number: 1, nonce };

  const all = listHistory(previous);
  const confirmedBoots = all.filter(([number]) => number <= (confirmed?.number ?? 0));
  const unconfirmedBoots = all.slice(confirmedBoots.length);
  // The last two slices may overlap. `Object.fromEntries` removes the duplicates.
  const kept = [
    ...confirmedBoots.slice(-MAX_CONFIRMED_BOOTS),
    ...unconfirmedBoots.slice(0, MAX_UNCONFIRMED_BOOTS),
    ...unconfirmedBoots.slice(-MAX_UNCONFIRMED_BOOTS),
  ];
  return { number: previous.number + 1, nonce, earlier: Object.fromEntries(kept) };
}

/** Oldest first, including `boot` itself. */
const listHistory = (boot: BootRecord): [number, string][] =>
  Object.entries({ ...boot.earlier, [boot.number]: boot.nonce }).map(([number, nonce]) => [
    Number(number),
    nonce,
  ]);

const getNonce = (boot: BootRecord, number: number): string | undefined =>
  number === boot.number ? boot.nonce : boot.earlier?.[number];

/** Whether two histories cannot belong to the same disk. */
function haveDiverged(a: BootRecord, b: BootRecord): boolean {
  if (a.nonce === DIVERGED || b.nonce === DIVERGED) return true;
  // A shared boot implies a shared history before it.
  if (getNonce(b, a.number) === a.nonce) return false;
  return listHistory(a).some(([number, nonce]) => {
    const otherNonce = getNonce(b, number);
    return otherNonce !== undefined && otherNonce !== nonce;
  });
}

/** The newest boot that was seen of each server. */
export type SeenBoots = ReadonlyMap<ServerId, BootRecord>;

export interface BootStore {
  readonly seen: SeenBoots;
  /** Once this returns, the boots must survive a crash of the process. */
  save(seen: SeenBoots): void;
}

/**
 * The nonce that is recorded after two copies of a disk have run. Both are rejected from then on,
 * because each may lack writes that the other has acknowledged.
 */
const DIVERGED = '';

/**
 * The result of comparing a peer's boot with the last boot that was seen of the same server:
 *
 * - `ok`: The peer may connect.
 * - `older`: The peer's disk is an old copy, because a newer boot was seen.
 * - `copied`: The peer's history differs from the history that was seen.
 * - `unproven`: The peer's history no longer contains the boot that was seen. The peer may connect
 *   once another manager has reported a newer boot.
 * - `connected`: An earlier boot still has a connection here. The peer may connect once that
 *   connection is closed.
 */
export type BootVerdict = 'ok' | 'older' | 'copied' | 'unproven' | 'connected';

/** Remembers the newest boot of each server, and judges the boots of connecting peers by it. */
export class BootCounters {
  readonly #seen: Map<ServerId, BootRecord>;
  readonly #connectionCounts = new Map<ServerId, number>();
  readonly #store: BootStore | null;
  readonly #listeners: ((outdated: readonly ServerId[]) => void)[] = [];

  constructor(store: BootStore | null = null) {
    this.#store = store;
    this.#seen = new Map(store?.seen);
  }

  get seen(): SeenBoots {
    return this.#seen;
  }

  /** `listener` runs after each change, and must close the connections of `outdated` disks. */
  onChange(listener: (outdated: readonly ServerId[]) => void): void {
    this.#listeners.push(listener);
  }

  check(server: ServerId, boot: BootRecord): BootVerdict {
    const known = this.#seen.get(server);
    if (known === undefined) return 'ok';
    if (boot.number < known.number) return 'older';
    if (haveDiverged(known, boot)) return 'copied';
    if (getNonce(boot, known.number) === undefined) return 'unproven';
    if (boot.number === known.number) return 'ok';
    return this.#isConnected(server) ? 'connected' : 'ok';
  }

  /** Records a boot that `check` accepted. Throws if saving fails, but keeps it in memory. */
  record(server: ServerId, boot: BootRecord): void {
    if (this.#seen.get(server)?.number === boot.number) return;
    this.#seen.set(server, boot);
    this.#notifyAndSave([]);
  }

  /** Merges the boots that another manager has seen. Throws as `record` does. */
  learn(reported: SeenBoots): void {
    const updated: ServerId[] = [];
    for (const [server, boot] of reported) {
      const known = this.#seen.get(server);
      if (known?.nonce === DIVERGED) continue;

      const isNewer = known === undefined || boot.number > known.number;
      const isCopy = known !== undefined && haveDiverged(known, boot);
      if (!isNewer && !isCopy) continue;
      this.#seen.set(server, isCopy ? { number: 0, nonce: DIVERGED } : boot);
      updated.push(server);
    }

    // An open connection of an updated server belongs to the boot that has just been superseded.
    if (updated.length > 0)
      this.#notifyAndSave(updated.filter((server) => this.#isConnected(server)));
  }

  /** Drops removed servers, which are rejected anyway. */
  purge(isRemoved: (server: ServerId) => boolean): void {
    for (const server of this.#seen.keys()) if (isRemoved(server)) this.#seen.delete(server);
  }

  #isConnected(server: ServerId): boolean {
    return (this.#connectionCounts.get(server) ?? 0) > 0;
  }

  #notifyAndSave(outdated: readonly ServerId[]): void {
    for (const listener of this.#listeners) listener(outdated);
    this.#store?.save(this.#seen);
  }

  /** Counts a connection of a server's newest boot. Call the result when it closes. */
  trackConnection(server: ServerId): () => void {
    const count = (delta: number): void => {
      this.#connectionCounts.set(server, (this.#connectionCounts.get(server) ?? 0) + delta);
    };
    count(1);
    let isOpen = true;
    return () => {
      if (isOpen) count(-1);
      isOpen = false;
    };
  }
}
