import type { Event } from '../../../src/model/event.ts';
import type { QueuePatch } from '../../../src/model/queue.ts';
import { hasRule, type Versioned } from '../../../src/model/versions.ts';
import { fail } from '../../support/simulated/failure.ts';

/**
 * Works out which queues share the limits of a group, and checks that no task starts while its
 * group is paused in one of those. `QueueChecker` supplies the settings, and counts the starts.
 */
export class SharedGroupChecker {
  readonly #settings: ReadonlyMap<string, QueuePatch>;
  /** As `QUEUE/GROUP`. */
  readonly #paused = new Set<string>();
  #isInEffect = false;
  #hasRule = false;

  constructor(settings: ReadonlyMap<string, QueuePatch>) {
    this.#settings = settings;
  }

  /** Called with the state after a batch. The rule takes effect with the batch after its version. */
  batch(state: Versioned): void {
    this.#isInEffect = this.#hasRule;
    this.#hasRule = hasRule(state, 'sharedGroups');
  }

  event({ kind, id, after }: Event): void {
    if (kind !== 'group') return;
    if (after === 'paused') this.#paused.add(id);
    else this.#paused.delete(id);
  }

  /** Checks a start, and returns the queues whose limits for the group it must keep. */
  start(subject: string, queue: string, group: string): string[] {
    const limiter = this.#isInEffect ? this.#settings.get(queue)?.limitedBy : null;
    const owners = limiter == null ? [queue] : [queue, limiter];

    const pausedIn = owners.find((owner) => this.#paused.has(`${owner}/${group}`));
    if (pausedIn !== undefined) fail('limits', `${subject} although it is paused in ${pausedIn}`);
    return owners;
  }

  /** The queues whose attempts count towards the limits that `owner` has for a group. */
  listCounted(owner: string): string[] {
    const sharers = [...this.#settings].filter(([, { limitedBy }]) => limitedBy === owner);
    return this.#isInEffect ? [owner, ...sharers.map(([name]) => name)] : [owner];
  }
}
