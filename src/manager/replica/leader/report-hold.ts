/*
 * Suppose that a program submits quick tasks in a loop, and does not wait for their results. Each
 * round would take two log entries: one for the submits, and one for the reports of their success.
 * An entry costs far more than a command in it. So the leader *holds* such reports in the queue of
 * proposals, and they share the entry of whatever is proposed next.
 *
 * - A hold begins only if a client will probably write soon: either a client's write is in flight,
 *   or such a write has ended the previous hold. The second case is for a report that overtakes the
 *   client's next write, because the worker and the client got their responses at the same time.
 * - A hold ends after MAX_HOLD_MS, or as soon as anybody could be waiting for one of the reports.
 * - The order of the proposals does not change, and a report is still acknowledged only after its
 *   commit.
 *
 * Reasons: docs/decisions/code.md#reports-share-a-log-entry.
 *
 * Without holds, tiny submits cost 13 % more CPU time (bench/payloads.ts).
 */
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { ReportItem } from '../../../model/command.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';
import type { Leadership } from '../../leadership/leadership.ts';
import type { Proposals } from '../proposals.ts';
import type { Reads } from '../reads.ts';
import type { Waiters } from '../waiters.ts';

export const MAX_HOLD_MS = 10;
/** More results than this are worth an entry of their own. Each iteration checks all held ones. */
export const MAX_HELD_RESULTS = 256;

interface ReportHoldOptions {
  readonly clock: Clock;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly waiters: Waiters;
  /** Schedules an iteration of the replica's loop. */
  readonly wake: () => void;
}

export class ReportHold {
  readonly #options: ReportHoldOptions;
  /** Null unless reports are held. */
  #timer: Timer | null = null;
  #isOverdue = false;
  /** Whether the previous hold has ended while a client was writing. */
  #hasPaidOff = false;

  constructor(options: ReportHoldOptions) {
    this.#options = options;
  }

  /** Whether the last call of `update` has decided that the queued proposals wait. */
  get isActive(): boolean {
    return this.#timer !== null;
  }

  /** Begins, continues or ends a hold. Called before the queued proposals are packed. */
  update(leadership: Leadership): void {
    const { clock, proposals, wake } = this.#options;
    const isClientWriting = proposals.pendingOfClients > 0;

    if (this.#timer === null) {
      const expectsWrite = isClientWriting || this.#hasPaidOff;
      if (!expectsWrite || !this.#canQueueWait(leadership)) return;
      this.#isOverdue = false;
      this.#timer = clock.after(MAX_HOLD_MS, () => {
        this.#isOverdue = true;
        wake();
      });
    } else if (this.#isOverdue || !this.#canQueueWait(leadership)) {
      this.#timer.cancel();
      this.#timer = null;
      this.#hasPaidOff = isClientWriting;
    }
  }

  #canQueueWait(leadership: Leadership): boolean {
    const { proposals, reads } = this.#options;
    const { state } = leadership.host;
    // A caller that begins to wait for a task reads first.
    if (!proposals.ready || reads.isBusy) return false;

    let results = 0;
    for (const command of proposals.listQueued()) {
      if (command.type !== 'report') return false;
      results += command.items.length;
      if (results > MAX_HELD_RESULTS) return false;
      if (!command.items.every((item) => this.#canWait(item, state, leadership))) return false;
    }

    // A success frees a slot, or a place within a limit.
    return results > 0 && !leadership.placement.scheduler.inFlight.hasWaitingTasks(state);
  }

  /** Whether the item is the success of a job that no caller, dependent or unique key waits for. */
  #canWait(item: ReportItem, state: ClusterState, { waitSets }: Leadership): boolean {
    const task = state.tasks.get(item.taskId);
    if (item.state !== 'succeeded' || task === undefined || !isJob(task.options)) return false;

    const { id, own } = task;
    const holdsUpTasks = own.links !== null || own.unique !== null || state.graph.targets.has(id);
    return !holdsUpTasks && !this.#options.waiters.has(id) && !waitSets.has(id);
  }
}
