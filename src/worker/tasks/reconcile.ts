import type { Assignment, AssignmentUpdate, StopRequest } from '../../protocol/schemas/workers.ts';

/** The version of the replicated state that an assignment update shows. */
export interface StateVersion {
  readonly term: number;
  readonly revision: number;
}

export type StateUpdate = Extract<AssignmentUpdate, { readonly type: 'set' | 'change' }>;

export const isOlder = (update: StateVersion, seen: StateVersion): boolean =>
  update.term < seen.term || (update.term === seen.term && update.revision < seen.revision);

export interface LocalAttempts {
  /** The epochs of attempts that run here or wait to start. */
  readonly running: Iterable<number>;
  /** Also true for an attempt that finished here, and that a delayed update may still list. */
  isKnown(epoch: number): boolean;
}

export interface ReconcilePlan {
  /** The reason `handBack` affects only a prefetched attempt that has not started. */
  readonly stop: {
    readonly epoch: number;
    readonly reason: StopRequest['reason'] | 'preempted' | 'handBack';
  }[];
  readonly start: Assignment[];
  /** Attempts that were stopped before they reached this worker, which only reports their end. */
  readonly neverStarted: StopRequest[];
}

/**
 * Compares what should run with what runs. A `set` update lists all assignments of the node, so any
 * other attempt must stop. A `change` update lists changes only. A known attempt is never started
 * again. The caller must carry out stops before starts.
 */
export function reconcile(update: StateUpdate, local: LocalAttempts): ReconcilePlan {
  const plan: ReconcilePlan = { stop: [], start: [], neverStarted: [] };
  const assignments = update.type === 'set' ? update.assignments : update.start;

  if (update.type === 'set') {
    const listed = new Set<number>();
    for (const assignment of assignments) listed.add(assignment.epoch);
    for (const stop of update.stop) listed.add(stop.epoch);
    // `later` names the assignments that will follow in further updates.
    for (const epoch of update.later ?? []) listed.add(epoch);
    for (const epoch of local.running) {
      if (!listed.has(epoch)) plan.stop.push({ epoch, reason: 'superseded' });
    }
  }

  for (const stop of update.stop) {
    const reason = getStopReason(stop);
    if (local.isKnown(stop.epoch)) plan.stop.push({ epoch: stop.epoch, reason });
    // The cluster expects no report about a superseded attempt.
    else if (stop.reason !== 'superseded') plan.neverStarted.push(stop);
  }

  for (const assignment of assignments) {
    if (local.isKnown(assignment.epoch)) continue;
    if (update.stop.length > 0 && update.stop.some((stop) => stop.epoch === assignment.epoch))
      continue;
    plan.start.push(assignment);
  }

  return plan;
}

function getStopReason({ unlessStarted, preempted, reason }: StopRequest) {
  if (unlessStarted) return 'handBack';
  return preempted ? 'preempted' : reason;
}

/**
 * Epochs of attempts that finished here, and whose report was acknowledged. A delayed update that
 * is older than the response may still list them, so they are remembered until an update at least
 * as new as the response has arrived.
 */
export class FinishedEpochs {
  readonly #epochs = new Set<number>();
  readonly #queue: { readonly epoch: number; readonly revision: number }[] = [];
  #head = 0;

  has(epoch: number): boolean {
    return this.#epochs.has(epoch);
  }

  /** `revision` is that of the response. Within one session it never decreases. */
  add(epoch: number, revision: number): void {
    this.#epochs.add(epoch);
    this.#queue.push({ epoch, revision });
  }

  clear(): void {
    this.pruneThrough(Number.POSITIVE_INFINITY);
  }

  /** Drops the epochs that no update after this revision can list. */
  pruneThrough(revision: number): void {
    while (this.#head < this.#queue.length) {
      const oldest = this.#queue[this.#head] as { epoch: number; revision: number };
      if (oldest.revision > revision) break;
      this.#epochs.delete(oldest.epoch);
      this.#head++;
    }

    // PERF: the entries before `#head` are dead, and are removed in bulk.
    const isMostlyDead = this.#head > 1024 && this.#head * 2 > this.#queue.length;
    if (isMostlyDead) {
      this.#queue.splice(0, this.#head);
      this.#head = 0;
    }
  }
}
