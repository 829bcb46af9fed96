/*
 * The arithmetic of a reservation (reservations.ts). Suppose that a job needs 8 cores and has
 * reserved a node on which jobs of 2 cores are running. That job is the *holder*. The next job to
 * end will free 2 cores anyway, so only 6 cores must be kept free. Those are the holder's *claim*.
 *
 * A list of *amounts* holds CPU, memory and slots, followed by a count for each kind of device that
 * the holder needs.
 */

import type { Requirements, TaskEntry } from '../../cluster/state/entries.ts';
import {
  addLoad,
  addUsage,
  canPlace,
  countDevices,
  createLoad,
  getKeptFrom,
} from '../../cluster/state/nodes/placement.ts';
import { DEVICE_PREFIX } from '../../model/services/replica-places.ts';
import type { RunOptions } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import { CPU, type IndexedNode, MEMORY, SLOTS } from '../nodes/node-group.ts';

/** What `task` needs. `holder` only decides which kinds of devices are listed. */
const amountsOf = (task: Requirements, holder: Requirements): number[] => [
  task.options.resources.cpuMillis,
  task.options.resources.memoryMiB,
  task.options.resources.slots,
  ...Object.keys(holder.options.devices).map((kind) =>
    Object.hasOwn(task.options.devices, kind) ? (task.options.devices[kind] as number) : 0,
  ),
];

const unusedAmounts = ({ node, values, load }: IndexedNode, holder: Requirements): number[] => [
  values[CPU],
  values[MEMORY],
  values[SLOTS],
  ...Object.keys(holder.options.devices).map((kind) =>
    Math.max(0, countDevices(node, kind) - (load.usedDevices.get(kind) ?? 0)),
  ),
];

/**
 * The amounts that are unused on the node, and are not kept for replicas that go before the holder.
 */
function freeAmounts(indexed: IndexedNode, holder: Requirements): number[] {
  const unused = unusedAmounts(indexed, holder);
  if (indexed.node.kept === null) return unused;

  const needed = amountsOf(holder, holder);
  const devices = Object.keys(holder.options.devices).map((kind) => DEVICE_PREFIX + kind);
  return ['cpuMillis', 'memoryMiB', 'slots', ...devices].map((key, i) => {
    const kept = getKeptFrom(indexed.node, holder, key, needed[i] as number);
    return Math.max(0, (unused[i] as number) - kept);
  });
}

/**
 * Measures how far the holder is from fitting on the node, as the sum of the missing shares of all
 * resources. If half of the requested CPU and all of the memory are missing, the result is 1.5.
 */
export function computeLack(indexed: IndexedNode, holder: Requirements): number {
  const free = freeAmounts(indexed, holder);
  return amountsOf(holder, holder).reduce(
    (sum, needed, i) => sum + Math.max(0, needed - (free[i] as number)) / (needed || 1),
    0,
  );
}

/**
 * Computes the claim, which is the resources that must stay free on the node for the holder. For
 * each resource that the holder lacks, one of the `running` tasks that use the resource must end.
 * Whatever the end of such a task is certain to free does not have to be kept free now. So if all
 * tasks have the holder's size, the claim is zero and no reservation is needed.
 */
export function computeClaim(
  indexed: IndexedNode,
  holder: Requirements,
  running: Iterable<Requirements>,
): number[] {
  const needed = amountsOf(holder, holder);
  const free = freeAmounts(indexed, holder);
  const all = Array.from(running, (task) => amountsOf(task, holder));

  const claim = [...needed];
  needed.forEach((amount, lackingIndex) => {
    const users = all.filter((amounts) => (amounts[lackingIndex] as number) > 0);
    if (amount <= (free[lackingIndex] as number) || users.length === 0) return;

    lowerClaim(claim, needed, users);
  });
  return claim;
}

/**
 * Lowers the claim to what is still needed after one of `users` has ended. Any of them may be the
 * task that ends, so this counts only on the least that they use of each resource.
 */
function lowerClaim(claim: number[], needed: readonly number[], users: readonly number[][]): void {
  needed.forEach((amount, i) => {
    const freed = users.reduce((min, amounts) => Math.min(min, amounts[i] as number), amount);
    claim[i] = Math.min(claim[i] as number, amount - freed);
  });
}

/** Whether the holder must accumulate resources, because the end of one task may not suffice. */
export function mustCollect(
  indexed: IndexedNode,
  holder: Requirements,
  claim: readonly number[],
): boolean {
  const free = freeAmounts(indexed, holder);
  return amountsOf(holder, holder).some(
    (needed, i) => needed > (free[i] as number) && (claim[i] as number) > 0,
  );
}

/** Whether the claim stays free if the other task starts on the node. */
export function leavesClaim(
  indexed: IndexedNode,
  holder: Requirements,
  claim: readonly number[],
  other: Requirements,
): boolean {
  const free = freeAmounts(indexed, holder);
  return amountsOf(other, holder).every(
    (taken, i) => taken === 0 || (free[i] as number) - taken >= (claim[i] as number),
  );
}

/**
 * The latest time at which an attempt that starts at `at` will have ended, or Infinity if the task
 * has no timeout.
 */
export const latestEnd = ({ timeout, stopTimeout }: RunOptions, at: ClusterTime): ClusterTime =>
  timeout === 0 ? Number.POSITIVE_INFINITY : at + timeout + stopTimeout;

export function startOf({ status: { attempts } }: TaskEntry): ClusterTime {
  const attempt = attempts.at(-1);
  return attempt?.startedAt ?? attempt?.assignedAt ?? 0;
}

/**
 * Returns when the holder will fit on the node, assuming that each task there ends at the time that
 * `endOf` returns. The result is 0 if the holder fits now.
 */
export function computeFitTime(
  { node, load: current }: IndexedNode,
  holder: Requirements,
  endOf: (task: TaskEntry) => ClusterTime,
): ClusterTime {
  const load = createLoad();
  addLoad(load, current);
  if (canPlace(node, holder, load)) return 0;

  const ends = Array.from(node.assigned.values(), (task) => ({ task, at: endOf(task) }));
  // The difference of two infinite times is NaN, which must count as a tie.
  ends.sort((a, b) => a.at - b.at || 0);
  for (const { task, at } of ends) {
    addUsage(load, task.schedulingClass, -1);
    if (canPlace(node, holder, load)) return at;
  }
  return Number.POSITIVE_INFINITY;
}

/**
 * When timeouts will have made room for the holder, or Infinity if they may never. A *stuck* task
 * has ignored its stop, so its timeout promises nothing.
 */
export const computeLatestFit = (indexed: IndexedNode, holder: Requirements): ClusterTime =>
  computeFitTime(indexed, holder, (task) =>
    task.status.stuckAt > 0 ? Number.POSITIVE_INFINITY : latestEnd(task.options, startOf(task)),
  );
