/*
 * Of the instances that stop together on one node, dependents stop first
 * (docs/reference/service-fields.md#fields).
 */

/** An instance on a node. */
export interface StopOrderEntry {
  readonly service: string;
  readonly dependsOn: readonly string[];
  /** Its `shutdownDelay` plus its `stopTimeout`. */
  readonly stopMs: number;
}

/**
 * The longest time in milliseconds that an instance of `service` waits for its dependents to stop.
 * This is the time that the slowest chain of dependents may take. After rollbacks, the dependencies
 * can form a cycle, which is followed only once.
 */
export function getMaxStopWait(service: string, onNode: readonly StopOrderEntry[]): number {
  const waits = new Map<string, number>();
  const visit = (id: string): number => {
    const known = waits.get(id);
    if (known !== undefined) return known;

    // This provisional value ends the recursion if a cycle leads back to this service.
    waits.set(id, 0);
    let longest = 0;
    for (const instance of onNode) {
      if (instance.dependsOn.includes(id))
        longest = Math.max(longest, visit(instance.service) + instance.stopMs);
    }
    waits.set(id, longest);
    return longest;
  };

  return visit(service);
}
