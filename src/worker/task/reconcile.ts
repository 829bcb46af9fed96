import type { Assignment, AssignmentLine, StopOrder } from '../../protocol/worker-schemas.js';

/** The version of the replicated state that an assignment line shows. */
export interface StateVersion {
  readonly term: number;
  readonly revision: number;
}

export type ViewLine = Extract<AssignmentLine, { readonly type: 'set' | 'change' }>;

export const isOlder = (line: StateVersion, seen: StateVersion): boolean =>
  line.term < seen.term || (line.term === seen.term && line.revision < seen.revision);

export interface LocalAttempts {
  /** The epochs of attempts that run here or wait to start. */
  readonly running: Iterable<number>;
  /** Also true for an attempt that ended here, and that a delayed line may still list. */
  isKnown(epoch: number): boolean;
}

export interface Orders {
  readonly stop: { readonly epoch: number; readonly reason: 'cancelled' | 'superseded' }[];
  readonly start: Assignment[];
  /** Cancelled before they reached this worker. It only has to report their end. */
  readonly neverStarted: StopOrder[];
}

/**
 * Compares what should run with what runs. A `set` line lists all assignments of the node, so any
 * other attempt must stop. A `change` line lists new orders only. A known attempt is never started
 * again. The caller must carry out stops before starts.
 */
export function reconcile(line: ViewLine, local: LocalAttempts): Orders {
  const orders: Orders = { stop: [], start: [], neverStarted: [] };
  const assignments = line.type === 'set' ? line.assignments : line.start;
  if (line.type === 'set') {
    const wanted = new Set<number>();
    for (const assignment of assignments) wanted.add(assignment.epoch);
    for (const stop of line.stop) wanted.add(stop.epoch);
    for (const epoch of line.later ?? []) wanted.add(epoch);
    for (const epoch of local.running)
      if (!wanted.has(epoch)) orders.stop.push({ epoch, reason: 'superseded' });
  }
  for (const stop of line.stop) {
    if (local.isKnown(stop.epoch)) orders.stop.push({ epoch: stop.epoch, reason: stop.reason });
    else if (stop.reason === 'cancelled') orders.neverStarted.push(stop);
  }
  for (const assignment of assignments) {
    if (local.isKnown(assignment.epoch)) continue;
    if (line.stop.length > 0 && line.stop.some((stop) => stop.epoch === assignment.epoch)) continue;
    orders.start.push(assignment);
  }
  return orders;
}

/**
 * Epochs of attempts that ended here, and whose report was answered. A delayed line that is older
 * than the answer may still list them, so they are remembered until a line at least as new as the
 * answer has arrived.
 */
export class EndedEpochs {
  readonly #epochs = new Set<number>();
  readonly #queue: { readonly epoch: number; readonly revision: number }[] = [];
  #at = 0;

  has(epoch: number): boolean {
    return this.#epochs.has(epoch);
  }

  /** `revision` is that of the answer. Within one session it never decreases. */
  add(epoch: number, revision: number): void {
    this.#epochs.add(epoch);
    this.#queue.push({ epoch, revision });
  }

  /** Forgets the epochs that no line after this revision can list. */
  forgetUntil(revision: number): void {
    while (
      this.#at < this.#queue.length &&
      (this.#queue[this.#at] as { revision: number }).revision <= revision
    ) {
      this.#epochs.delete((this.#queue[this.#at++] as { epoch: number }).epoch);
    }
    if (this.#at > 1024 && this.#at * 2 > this.#queue.length) {
      this.#queue.splice(0, this.#at);
      this.#at = 0;
    }
  }
}
