import type { ServerId } from '../../../raft/ids.ts';
import type { MonotonicTime, WallTime } from '../../model/time.ts';
import { Machines, REPORT_TTL_MS } from '../leadership/manager-reports.ts';
import { MAX_CLOCK_SKEW_MS } from '../leadership/wall-clocks.ts';
import { type Connectivity, type Link, listBrokenLinks } from '../membership/connectivity.ts';
import type { DigestReport, MachineStatus } from '../peers/transport.ts';
import type { ClusterFlags, ManagerFlags } from '../shared/cluster-flags.ts';
import {
  type DiskLevel,
  type DiskSpace,
  getDiskLevel,
  isAtLeast,
  safeWriteRate,
} from '../shared/disk-space.ts';
import { ProxyPolls } from '../shared/proxy-polls.ts';
import type { PartsContext } from './context.ts';

const BROADCAST_MS = 1000;

export interface MachineMonitorOptions extends PartsContext {
  /** The free space of the data directory's disk; null if it is not known. */
  readonly disk: () => DiskSpace | null;
  readonly flags: ClusterFlags;
  /** The flags of a manager as a leader has recorded them in the replicated state. */
  storedFlags(server: ServerId): ClusterFlags | undefined;
  /** Whether the leader's last snapshot did not fit on this manager's disk. */
  snapshotTooLarge(): boolean;
  verification(): DigestReport;
}

/**
 * Exchanges clock readings, flags, free disk space and missing links with the other managers, and
 * compares them.
 */
export class MachineMonitor {
  /** The latest status of each manager, including this manager. */
  readonly machines = new Machines();
  readonly proxyPolls = new ProxyPolls();
  readonly disk: () => DiskSpace | null;
  /** How far this machine's clock is ahead of those of most managers; null if they do not agree. */
  clockOffsetMs: number | null = null;
  /** The worst disk level within the quorum of managers that have the best disks. */
  diskLevel: DiskLevel = 'ample';
  /** How many bytes per second can safely be written to the disks of that quorum. */
  writeRate = safeWriteRate(null);
  /** How many bytes of tasks the disks of that quorum can take at once. */
  capacityBytes = Number.POSITIVE_INFINITY;
  /** Whether the last automatic backup of this manager has failed. Set by the backup schedule. */
  isBackupFailing = false;
  /** The broken links between running managers, each with the time at which it was first seen. */
  brokenLinks: readonly { readonly link: Link; readonly since: MonotonicTime }[] = [];
  readonly #options: MachineMonitorOptions;
  #nextBroadcastAt: MonotonicTime = 0;
  #firstTickAt: MonotonicTime | null = null;
  #everyQuorumHasFullDisk = false;

  constructor(options: MachineMonitorOptions) {
    this.#options = options;
    this.disk = options.disk;
  }

  tick(nowMs: MonotonicTime): void {
    if (nowMs < this.#nextBroadcastAt) return;
    this.#nextBroadcastAt = nowMs + BROADCAST_MS;

    const { self, members, transport } = this.#options;
    const status = this.#measure(nowMs);
    for (const { id } of members.managers) {
      if (id !== self) transport.sendMachineStatus(id, status);
    }
    this.machines.record(self, status, nowMs);
    this.#updateBrokenLinks(nowMs);

    const voters = this.#options.voters();
    this.#compareClock(this.machines.clocks.date(voters, nowMs), status.wallMs);

    const { level, writeRate, capacityBytes } = this.machines.getQuorumDisks(voters, nowMs);
    this.diskLevel = level;
    this.writeRate = writeRate;
    this.capacityBytes = capacityBytes;

    this.#firstTickAt ??= nowMs;
    // Wait for the first reports: right after a start, the other managers only seem to be down.
    this.#everyQuorumHasFullDisk = level === 'full' && nowMs - this.#firstTickAt > REPORT_TTL_MS;
  }

  #measure(nowMs: MonotonicTime): MachineStatus {
    const { clock, config } = this.#options;
    const { heapCapacityBytes } = config;
    const proxySilentMs = this.proxyPolls.getSilentMs(nowMs);
    const missingLinks = this.#listMissingLinks(nowMs);
    return {
      wallMs: Math.round(clock.wallMs()),
      disk: this.disk(),
      flags: this.#options.flags,
      ...(this.isBackupFailing && { isBackupFailing: true }),
      ...(proxySilentMs !== null && { proxySilentMs }),
      ...(missingLinks.length > 0 && { missingLinks }),
      readyIndex: this.#options.readyIndex(),
      snapshotTooLarge: this.#options.snapshotTooLarge(),
      verification: this.#options.verification(),
      ...(heapCapacityBytes !== undefined && { heapCapacityBytes }),
    };
  }

  /**
   * Each direction of a link has a connection of its own. The transport knows only the outgoing
   * connection, but a manager whose reports do not arrive has lost the other connection.
   */
  #listMissingLinks(nowMs: MonotonicTime): ServerId[] {
    const { self, members, transport } = this.#options;
    const isMissing = (id: ServerId): boolean => {
      const hasHadTimeToReport = transport.connectedMs(id) > REPORT_TTL_MS;
      const isUnheard = hasHadTimeToReport && this.machines.getStatus(id, nowMs) === null;
      return transport.silentMs(id) > 0 || isUnheard;
    };
    return members.managers.flatMap(({ id }) => (id !== self && isMissing(id) ? id : []));
  }

  #updateBrokenLinks(nowMs: MonotonicTime): void {
    const ids = this.#options.members.managers.map(({ id }) => id);
    const running = ids.filter((id) => this.machines.getStatus(id, nowMs) !== null);
    this.brokenLinks = listBrokenLinks(running, this.machines).map(([a, b]) => {
      const known = this.brokenLinks.find(({ link }) => link[0] === a && link[1] === b);
      return known ?? { link: [a, b], since: nowMs };
    });
  }

  /** Only the leader may use this. */
  get connectivity(): Connectivity {
    return { leader: this.#options.self, areLinked: (a, b) => this.machines.areLinked(a, b) };
  }

  /** The flags of all members. */
  listFlags(): ManagerFlags[] {
    const { self, clock, flags: own, members, storedFlags } = this.#options;
    return members.managers.map(({ id, name }) => {
      const current = id === self ? own : this.machines.getStatus(id, clock.nowMs())?.flags;
      // An outdated report is the last choice, because an earlier leader may have stored newer
      // flags in the state.
      const flags = current ?? storedFlags(id) ?? this.machines.getFlags(id);
      return { id, name, isRunning: current !== undefined, flags };
    });
  }

  /** The running managers that have the flags for backups, and can make backups. */
  listBackupManagers(): { id: ServerId; name: string; isFailing: boolean }[] {
    const { clock, members } = this.#options;
    return members.managers.flatMap(({ id, name }) => {
      const status = this.machines.getStatus(id, clock.nowMs());
      if (!status?.flags?.backupEveryMs) return [];

      const isInService = status.readyIndex > 0 && !status.verification?.hasDiverged;
      return isInService ? { id, name, isFailing: status.isBackupFailing === true } : [];
    });
  }

  /** Makes the next tick send this manager's status to the other managers. */
  broadcastSoon(): void {
    this.#nextBroadcastAt = 0;
  }

  /** Whether this manager's own disk is at `level` or worse (ample, low, short, out, full). */
  isDiskAt(level: DiskLevel): boolean {
    const disk = this.disk();
    return disk !== null && isAtLeast(getDiskLevel(disk), level);
  }

  /**
   * Whether this manager ignores new entries. A follower with a full disk falls behind rather than
   * failing a write. But if no quorum is possible without a full disk, the follower continues on
   * its reserve of space. Submits are rejected in that case, and a purge must still be able to
   * commit.
   */
  get dropsEntries(): boolean {
    return !this.#everyQuorumHasFullDisk && this.isDiskAt('full');
  }

  /** Unix time in milliseconds by the majority's clocks, as the local one may be wrong. */
  dateMs(): WallTime {
    return this.#options.clock.wallMs() - (this.#clockIsWrong ? (this.clockOffsetMs as number) : 0);
  }

  /** Whether this machine is fit to lead. */
  get isHealthy(): boolean {
    return !this.#clockIsWrong && !this.isDiskAt('short');
  }

  get #clockIsWrong(): boolean {
    return Math.abs(this.clockOffsetMs ?? 0) > MAX_CLOCK_SKEW_MS;
  }

  #compareClock(majorityMs: WallTime | null, ownMs: WallTime): void {
    const wasWrong = this.#clockIsWrong;
    this.clockOffsetMs = majorityMs === null ? null : ownMs - majorityMs;
    if (this.#clockIsWrong && !wasWrong)
      this.#options.logger.log(
        'warn',
        'the clock of this machine differs from those of most managers: set it (NTP)',
        { skewMs: Math.round(this.clockOffsetMs as number) },
      );
  }
}
