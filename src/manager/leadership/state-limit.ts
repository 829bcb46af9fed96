import type { ClusterState } from '../../cluster/state/state.js';
import { stateBytes } from '../../cluster/state/usage.js';
import type { Command, Outcome } from '../../cluster/words/command.js';
import { DEFAULT_SETTINGS, stateLimitOf } from '../../cluster/words/settings.js';
import { formatMiB, heapTooSmallText } from '../shared/heap-capacity.js';

export interface StateLimitHost {
  readonly state: () => ClusterState;
  /** The size of state that each manager's heap holds, or null for a manager that has not reported it. */
  readonly heaps: () => readonly { readonly name: string; readonly capacityBytes: number | null }[];
  readonly propose: (commands: readonly Command[], bytes: number) => Promise<Outcome[]>;
}

const WARNING_SHARE = 0.8;

/** Keeps the replicated limit of the state within the smallest heap of the managers. */
export class StateLimit {
  readonly #host: StateLimitHost;
  #proposing = false;

  constructor(host: StateLimitHost) {
    this.#host = host;
  }

  /** The `heapCapacityBytes` that belongs to this setting. It does not rise while a manager's heap is unknown: that may be the small one. */
  capacityFor(maxStateBytes: number): number | null {
    const stored = this.#host.state().settings.heapCapacityBytes ?? Number.POSITIVE_INFINITY;
    const smallest = Math.min(...this.#host.heaps().map(({ capacityBytes }) => capacityBytes ?? stored));
    return smallest < Math.max(maxStateBytes, DEFAULT_SETTINGS.maxStateBytes) ? smallest : null;
  }

  /** `atMs` is the cluster's time. */
  tick(atMs: number): void {
    const command = this.#proposing ? null : this.#due(atMs);
    if (command === null) return;
    this.#proposing = true;
    const done = (): void => {
      this.#proposing = false;
    };
    this.#host.propose([command], 64).then(done, done);
  }

  warnings(): string[] {
    const state = this.#host.state();
    const { maxStateBytes } = state.settings;
    const warnings = this.#host
      .heaps()
      .flatMap(({ name, capacityBytes }) =>
        capacityBytes !== null && capacityBytes < maxStateBytes ? heapTooSmallText(name, capacityBytes, maxStateBytes) : [],
      );
    if (stateBytes(state) < WARNING_SHARE * stateLimitOf(state.settings)) return [];
    return [
      `The state takes ${formatMiB(stateBytes(state))} of ${formatMiB(stateLimitOf(state.settings))}. At the limit, submits are rejected and schedules wait: add workers, cancel tasks, or see quorate settings.`,
      ...warnings,
    ];
  }

  #due(atMs: number): Command | null {
    const { settings, uniques } = this.#host.state();
    const heapCapacityBytes = this.capacityFor(settings.maxStateBytes);
    if (heapCapacityBytes !== settings.heapCapacityBytes) return { type: 'updateSettings', settings: { heapCapacityBytes } };
    // Expired keys are deleted only when an entry is applied, and schedules that wait for their space write none.
    const expired = (uniques.kept[0]?.untilMs ?? Number.POSITIVE_INFINITY) <= atMs;
    return expired && stateBytes(this.#host.state()) > stateLimitOf(settings) / 2 ? { type: 'tick' } : null;
  }
}
