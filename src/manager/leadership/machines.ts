import type { ServerId } from '../../../raft/ids.js';
import type { MachineStatus } from '../peers/transport.js';
import type { MonotonicTime } from '../../model/time.js';
import {
  type DiskLevel,
  type DiskSpace,
  getDiskLevel,
  majorityLevel,
  safeWriteRate,
} from '../shared/disk-space.js';
import { WallClocks } from './wall-clocks.js';

/** A disk that was not reported for this long counts as having enough space. */
const REPORT_TTL_MS = 10_000;

/** The clocks and disks that the managers report, this one included. */
export class Machines {
  readonly clocks = new WallClocks();
  /** The size of state that each manager's heap holds, as last reported. */
  readonly heapCapacities = new Map<ServerId, number>();
  readonly #readyIndexes = new Map<ServerId, number>();
  readonly #disks = new Map<
    ServerId,
    { readonly space: DiskSpace; readonly lastSeenAt: MonotonicTime }
  >();

  record(
    server: ServerId,
    { wallMs, disk, readyIndex, heapCapacityBytes }: MachineStatus,
    nowMs: MonotonicTime,
  ): void {
    this.#readyIndexes.set(server, readyIndex);
    this.clocks.record(server, wallMs, nowMs);
    this.heapCapacities.set(server, heapCapacityBytes ?? Number.POSITIVE_INFINITY);
    if (disk === null) this.#disks.delete(server);
    else this.#disks.set(server, { space: disk, lastSeenAt: nowMs });
  }

  getReadyIndex(server: ServerId): number {
    return this.#readyIndexes.get(server) ?? 0;
  }

  getDisk(server: ServerId, nowMs: MonotonicTime): DiskSpace | null {
    const disk = this.#disks.get(server);
    return disk === undefined || nowMs - disk.lastSeenAt > REPORT_TTL_MS ? null : disk.space;
  }

  /** The bytes per second that a majority of disks can take without filling up unnoticed. */
  writeRate(voters: readonly ServerId[], nowMs: MonotonicTime): number {
    const rates = voters
      .map((server) => safeWriteRate(this.getDisk(server, nowMs)))
      .sort((a, b) => a - b);
    // One full disk must not slow down the cluster. If most are filling up, the fullest sets the
    // pace.
    return (
      rates[this.diskLevel(voters, nowMs) === 'ample' ? Math.floor((rates.length - 1) / 2) : 0] ??
      safeWriteRate(null)
    );
  }

  /** The level that the disks of most of these managers have reached. */
  diskLevel(voters: readonly ServerId[], nowMs: MonotonicTime): DiskLevel {
    return majorityLevel(
      voters.map((server) => {
        const space = this.getDisk(server, nowMs);
        return space === null ? 'ample' : getDiskLevel(space);
      }),
    );
  }
}
