/**
 * Keeps disks from filling up faster than the managers can notice. On the leader, `WriteAdmission`
 * delays or rejects new writes. On a follower, `ApplyPacer` delays committed entries.
 */
import { getRule } from '../../cluster/commands/table.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { storedBytes, unexpandedBytes } from '../../cluster/state/usage.ts';
import type { Command, Outcome } from '../../model/command.ts';
import type { MonotonicTime } from '../../model/time.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { isAtLeast } from '../shared/disk-space.ts';
import { nearlyFullError, noDiskSpaceError } from './errors.ts';
import type { MachineMonitor } from './machine-monitor.ts';
import type { ProposalClass } from './proposals.ts';
import type { StateMachine } from './state-machine.ts';

/** Writes may run this far ahead of the allowed rate before they are delayed. */
const BURST_MS = 500;
/** A write that would have to wait for longer is rejected. */
const MAX_WAIT_MS = 4000;
const RETRY_AFTER_MS = 1000;
/**
 * A follower may apply entries this many times as fast as a leader with the same disk may write
 * them, so that the follower can catch up.
 */
const CATCH_UP_FACTOR = 1.5;

type Propose = () => Promise<Outcome[]>;

/** Rejects or delays writes that the managers' disks have too little free space for. */
export class WriteAdmission {
  readonly #pacer: WritePacer;
  readonly #monitor: MachineMonitor;
  readonly #machine: StateMachine;
  readonly #isLeader: () => boolean;

  constructor(
    clock: Clock,
    monitor: MachineMonitor,
    machine: StateMachine,
    isLeader: () => boolean,
  ) {
    this.#pacer = new WritePacer(clock);
    this.#monitor = monitor;
    this.#machine = machine;
    this.#isLeader = isLeader;
  }

  /** Calls `propose` when the disks allow it. Rejects with storageNearlyFull or overloaded. */
  admit(
    commands: readonly Command[],
    bytes: number,
    kind: ProposalClass,
    propose: Propose,
  ): Promise<Outcome[]> {
    // A command *grows* if it needs more disk space, as a submit does.
    const grows = kind === 'client' && commands.some((command) => getRule(command).grows);
    if (grows) return this.#admitGrowth(commands, bytes, propose);
    // A cancel is paced, because it writes its task again.
    if (commands[0]?.type === 'cancel') return this.#pace(bytes, propose);
    return propose();
  }

  #admitGrowth(commands: readonly Command[], bytes: number, propose: Propose): Promise<Outcome[]> {
    // The *expansion* is the tasks that the commands will create, such as the elements of an array.
    const expansionBytes = getExpansionBytes(this.#machine.state, commands);
    const error = this.#checkDisks(expansionBytes);
    if (error !== null) return Promise.reject(error);

    return this.#pace(Math.max(bytes, expansionBytes), () => {
      // The disks may have filled up during a delay.
      const lateError = this.#checkDisks(expansionBytes);
      return lateError === null ? propose() : Promise.reject(lateError);
    });
  }

  #pace(bytes: number, propose: Propose): Promise<Outcome[]> {
    const delay = this.#pacer.admit(bytes, this.#monitor.writeRate);
    return delay === null ? propose() : delay.then(propose);
  }

  /**
   * Once an array has been accepted, nothing stops it from expanding. So the disks must have space
   * for all of its elements.
   */
  #checkDisks(expansionBytes: number): QuorateError | null {
    // A follower with a full disk can fall behind, but a leader cannot, so its own disk always
    // counts.
    const isOwnDiskFull = this.#isLeader() && this.#monitor.isDiskAt('out');
    if (isOwnDiskFull || isAtLeast(this.#monitor.diskLevel, 'short')) return nearlyFullError();

    if (expansionBytes === 0) return null;
    const capacityBytes = this.#monitor.capacityBytes - unexpandedBytes(this.#machine.state);
    return expansionBytes > capacityBytes ? noDiskSpaceError(expansionBytes, capacityBytes) : null;
  }
}

/** The bytes stored for the workflows, arrays and runs of schedules that the commands start. */
function getExpansionBytes(state: ClusterState, commands: readonly Command[]): number {
  let bytes = 0;
  for (const command of commands) {
    if (command.type === 'submit' && command.task.options.kind === 'workflow') {
      bytes += storedBytes(command.task);
    } else if (command.type === 'triggerSchedule') {
      const schedule = state.schedules.get(command.id);
      if (schedule !== undefined) bytes += storedBytes(schedule.task);
    }
  }
  return bytes;
}

/** Delays writes, in order, to the rate that the disks can take (shared/disk-space.ts). */
class WritePacer {
  readonly #clock: Clock;
  /** The time at which all admitted writes will have completed at the allowed rate. */
  #freeAt = Number.NEGATIVE_INFINITY;
  /** The last write that is still waiting, if any. Later writes must not overtake it. */
  #lastDelayed: Promise<void> | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns null if the write may go ahead now, or else a promise to wait for. The promise rejects
   * with `overloaded` if the wait would be too long.
   */
  admit(bytes: number, bytesPerSecond: number): Promise<void> | null {
    const nowMs = this.#clock.nowMs();
    const waitMs = this.#freeAt - nowMs - BURST_MS;
    if (waitMs > MAX_WAIT_MS)
      return Promise.reject(
        new QuorateError(
          'overloaded',
          'writes are slowed down, because the managers have little free disk space. The request had no effect: send it again',
          RETRY_AFTER_MS,
        ),
      );

    this.#freeAt = Math.max(this.#freeAt, nowMs) + (1000 * bytes) / bytesPerSecond;
    if (waitMs <= 0 && this.#lastDelayed === null) return null;

    const ownDelay = waitMs > 0 ? sleep(this.#clock, waitMs) : null;
    const admitted = Promise.all([this.#lastDelayed, ownDelay]).then(() => {
      if (this.#lastDelayed === admitted) this.#lastDelayed = null;
    });
    this.#lastDelayed = admitted;
    return admitted;
  }
}

/**
 * Limits how fast a follower shrinks the backlog (a leaky bucket). A task that finishes is written
 * again, so a few small entries that cancel large tasks, applied at once, could fill the disk
 * before a compaction frees the old records.
 */
export class ApplyPacer {
  #bytes = 0;
  #updatedAt: MonotonicTime = 0;

  /**
   * Counts bytes that have left the backlog. Pass a negative number for bytes that have joined it.
   */
  add(bytes: number): void {
    this.#bytes = Math.max(0, this.#bytes + bytes);
  }

  /** Lets the bucket leak until `nowMs`, and returns whether the next entry may be applied. */
  isOpen(nowMs: MonotonicTime, bytesPerSecond: number): boolean {
    const bytesPerMs = (CATCH_UP_FACTOR * bytesPerSecond) / 1000;
    const leakedBytes = (nowMs - this.#updatedAt) * bytesPerMs;
    this.add(-leakedBytes);
    this.#updatedAt = nowMs;
    return this.#bytes <= BURST_MS * bytesPerMs;
  }
}
