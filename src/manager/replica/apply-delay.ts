/*
 * Suppose that one caller runs one task after another. Each task takes two small log entries, and a
 * follower that applies each entry on its own runs all of `apply` with cold processor caches. So a
 * follower collects committed entries, and applies them together at its next tick.
 *
 * - Only `apply` is delayed. The follower writes and acknowledges entries at once.
 * - Nothing is delayed while somebody waits for this manager's state.
 * - Once the collected entries are due, they stay due until all of them are applied. A backlog is
 *   therefore applied as fast as without the delay.
 *
 * Without the delay, one caller of `run` costs 9 % more CPU time (bench/payloads.ts).
 */
import type { Entry } from '../../../raft/entry.ts';

/** More than this is applied at once, so that the work at a tick takes only a few milliseconds. */
const MAX_DELAYED_BYTES = 32 << 10;

/** Decides whether the committed entries in `StateMachine.queued` wait for the next tick. */
export class ApplyDelay {
  readonly #isStateAwaited: () => boolean;
  #bytes = 0;
  #isDue = false;

  constructor(isStateAwaited: () => boolean) {
    this.#isStateAwaited = isStateAwaited;
  }

  get isDelaying(): boolean {
    return !this.#isDue && !this.#isStateAwaited();
  }

  onCommitted(entry: Entry): void {
    this.#bytes += entry.data.length;
    // A configuration has the address book, by which this manager admits and dials its peers.
    if (entry.kind === 'configuration' || this.#bytes > MAX_DELAYED_BYTES) this.#isDue = true;
  }

  onTick(): void {
    this.#isDue = true;
  }

  onAllApplied(): void {
    this.#bytes = 0;
    this.#isDue = false;
  }
}
