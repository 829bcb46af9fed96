import type { ServerId } from '../../../raft/ids.js';
import type { Clock } from '../../clock.js';
import type { Logger } from '../../logger.js';
import type { MonotonicTime, WallTime } from '../../model/time.js';
import { Machines } from '../leadership/machines.js';
import { MAX_CLOCK_SKEW_MS } from '../leadership/wall-clocks.js';
import type { MachineStatus } from '../peers/transport.js';
import {
  type DiskLevel,
  type DiskSpace,
  isAtLeast,
  getDiskLevel,
  safeWriteRate,
} from '../shared/disk-space.js';

const BROADCAST_MS = 1000;

export interface MachineMonitorOptions {
  readonly self: ServerId;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The free space of the data directory's disk; null if it is not known. */
  readonly disk: () => DiskSpace | null;
  readonly heapCapacityBytes?: number | undefined;
  readyIndex(): number;
  voters(): readonly ServerId[];
  broadcast(status: MachineStatus): void;
}

/** Exchanges clock readings and free disk space with the other managers, and compares them. */
export class MachineMonitor {
  readonly machines = new Machines();
  readonly disk: () => DiskSpace | null;
  /** How far this machine's clock is ahead of those of most managers; null if they do not agree. */
  clockOffsetMs: number | null = null;
  /** The level that the disks of most managers have reached. */
  diskLevel: DiskLevel = 'ample';
  /** The bytes per second that those disks can take. */
  writeRate = safeWriteRate(null);
  readonly #options: MachineMonitorOptions;
  #nextBroadcastAt: MonotonicTime = 0;

  constructor(options: MachineMonitorOptions) {
    this.#options = options;
    this.disk = options.disk;
  }

  tick(nowMs: MonotonicTime): void {
    if (nowMs < this.#nextBroadcastAt) return;
    this.#nextBroadcastAt = nowMs + BROADCAST_MS;
    const { self, clock, broadcast, heapCapacityBytes } = this.#options;
    const status: MachineStatus = {
      wallMs: Math.round(clock.wallMs()),
      disk: this.disk(),
      readyIndex: this.#options.readyIndex(),
      ...(heapCapacityBytes === undefined ? null : { heapCapacityBytes }),
    };
    broadcast(status);
    this.machines.record(self, status, nowMs);
    const voters = this.#options.voters();
    this.#compareClock(this.machines.clocks.date(voters, nowMs), status.wallMs);
    this.diskLevel = this.machines.diskLevel(voters, nowMs);
    this.writeRate = this.machines.writeRate(voters, nowMs);
  }

  /** Unix time in milliseconds by the majority's clocks, as the local one may be wrong. */
  dateMs(): WallTime {
    return this.#options.clock.wallMs() - (this.#clockIsWrong ? (this.clockOffsetMs as number) : 0);
  }

  /** Whether this machine is fit to lead. */
  get isHealthy(): boolean {
    const disk = this.disk();
    return !this.#clockIsWrong && (disk === null || !isAtLeast(getDiskLevel(disk), 'short'));
  }

  get #clockIsWrong(): boolean {
    return Math.abs(this.clockOffsetMs ?? 0) > MAX_CLOCK_SKEW_MS;
  }

  #compareClock(date: WallTime | null, wallMs: WallTime): void {
    const wasWrong = this.#clockIsWrong;
    this.clockOffsetMs = date === null ? null : wallMs - date;
    if (this.#clockIsWrong && !wasWrong)
      this.#options.logger.log(
        'warn',
        'the clock of this machine differs from those of most managers: set it (NTP)',
        { skewMs: Math.round(this.clockOffsetMs as number) },
      );
  }
}
