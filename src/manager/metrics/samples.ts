import { NO_SERVER } from '../../../raft/ids.ts';
import type { Sample } from '../../metrics/page.ts';
import type { Replica } from '../replica/replica.ts';

/** Turns `{ sent: 3, failed: 1 }` into two samples that differ in the given label. */
export const toSamples = (label: string, values: { readonly [name: string]: number }): Sample[] =>
  Object.entries(values).map(([name, value]) => [{ [label]: name }, value]);

/**
 * Whether this manager must leave out the gauges that describe the cluster's state. The state of a
 * diverged manager is wrong, and the state of a manager without a leader may be old. In a query
 * with `max`, such figures could hide the current figures of the other managers.
 */
export const lacksState = (replica: Replica): boolean =>
  replica.verifier.divergence !== null || replica.leaderId === NO_SERVER;

/** A scrape collects all gauges before the next microtask, so they can share one reading. */
export function oncePerScrape<Value extends object>(read: () => Value): () => Value {
  let cached: Value | null = null;
  return () => {
    if (cached !== null) return cached;

    queueMicrotask(() => {
      cached = null;
    });
    cached = read();
    return cached;
  };
}
