import type { ServerId } from '../../../raft/ids.ts';
import { majority } from '../../../raft/quorum.ts';
import type { MonotonicTime } from '../../model/time.ts';
import type { MachineStatus } from '../peers/transport.ts';
import type { ClusterFlags } from '../shared/cluster-flags.ts';
import {
  compareLevels,
  type DiskLevel,
  getCapacityBytes,
  getDiskLevel,
  isAtLeast,
  safeWriteRate,
} from '../shared/disk-space.ts';
import { WallClocks } from './wall-clocks.ts';

/** A manager that has not reported for this long counts as down. */
export const REPORT_TTL_MS = 3000;

/** The clocks and disks that the managers report, this one included. */
export class Machines {
  readonly clocks = new WallClocks();
  /** The size of state that each manager's heap holds, as last reported. */
  readonly heapCapacities = new Map<ServerId, number>();
  /** When a proxy last fetched its routes from any manager, or null if none has reported that. */
  proxyPolledAt: MonotonicTime | null = null;
  readonly #reports = new Map<
    ServerId,
    { readonly status: MachineStatus; readonly at: MonotonicTime }
  >();

  record(server: ServerId, status: MachineStatus, nowMs: MonotonicTime): void {
    const { wallMs, heapCapacityBytes, proxySilentMs } = status;
    if (proxySilentMs !== undefined)
      this.proxyPolledAt = Math.max(
        this.proxyPolledAt ?? Number.NEGATIVE_INFINITY,
        nowMs - proxySilentMs,
      );

    this.clocks.record(server, wallMs, nowMs);
    this.heapCapacities.set(server, heapCapacityBytes ?? Number.POSITIVE_INFINITY);
    this.#reports.set(server, { status, at: nowMs });
  }

  /** The flags of a manager's last report, however old that is. */
  getFlags(server: ServerId): ClusterFlags | null {
    return this.#reports.get(server)?.status.flags ?? null;
  }

  /**
   * The last log index that the manager has synced and applied. 0 if it is unknown, or if the
   * manager is repairing, stopping or out of space.
   */
  getReadyIndex(server: ServerId): number {
    return this.#reports.get(server)?.status.readyIndex ?? 0;
  }

  /** False if the last report of either manager says that it has no contact with the other. */
  areLinked(a: ServerId, b: ServerId): boolean {
    const misses = (from: ServerId, to: ServerId): boolean =>
      this.#reports.get(from)?.status.missingLinks?.includes(to) === true;
    return !misses(a, b) && !misses(b, a);
  }

  /** The last report of a manager, or null if it counts as down. */
  getStatus(server: ServerId, nowMs: MonotonicTime): MachineStatus | null {
    const report = this.#reports.get(server);
    return report === undefined || nowMs - report.at > REPORT_TTL_MS ? null : report.status;
  }

  /**
   * Describes the quorum of running voters that has the best disks. Returns the worst disk level in
   * that quorum, a write rate (bytes per second) at which no disk can fill up unnoticed, and how
   * many bytes of tasks still fit.
   */
  getQuorumDisks(
    voters: readonly ServerId[],
    nowMs: MonotonicTime,
  ): { level: DiskLevel; writeRate: number; capacityBytes: number } {
    const running = voters.flatMap((server) => this.getStatus(server, nowMs) ?? []);
    // A manager that cannot take the snapshot, or whose state differs, is no part of any quorum.
    const following = running.filter(
      ({ snapshotTooLarge, verification }) => !snapshotTooLarge && !verification?.hasDiverged,
    );
    // `disk` is null if the space is unknown. Such a disk counts as having plenty.
    const bestFirst = following
      .map(({ disk }) => ({
        level: disk === null ? 'ample' : getDiskLevel(disk),
        rate: safeWriteRate(disk),
        capacity: getCapacityBytes(disk),
      }))
      .sort((a, b) => compareLevels(a.level, b.level) || b.rate - a.rate);

    const quorum = bestFirst.slice(0, majority(voters.length));
    const level = quorum.at(-1)?.level ?? 'ample';

    // Normally only that quorum sets the pace, so that a minority cannot slow down submits. Once
    // submits are rejected, cancels are paced by every disk that still accepts entries.
    const paced = isAtLeast(level, 'short')
      ? bestFirst.filter((disk) => disk.level !== 'full' || level === 'full')
      : quorum;

    return {
      level,
      // The rate for an unknown disk is the upper limit.
      writeRate: Math.min(safeWriteRate(null), ...paced.map(({ rate }) => rate)),
      capacityBytes: Math.min(...quorum.map(({ capacity }) => capacity)),
    };
  }
}
