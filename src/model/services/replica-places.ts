/*
 * A *place* is the room that one replica of a service has on a node. Suppose that a database with 4
 * GiB is restarted. Its place keeps those 4 GiB reserved between the old instance and the new
 * instance, so that no job can take them.
 */

import type { NodeId } from '../ids.ts';

/**
 * Amounts of what tasks use on a node, without zeros. The keys are `cpuMillis`, `memoryMiB`,
 * `slots`, `device KIND`, which includes static ports, and `volume NAME` for the right to write to
 * a volume.
 */
export type Amounts = { readonly [key: string]: number };

/** The places that a service's replicas have on one node. A place outlasts any one instance. */
export interface ReplicaPlaces {
  readonly nodeId: NodeId;
  /** How many replicas belong on the node. During an update that includes the surge. */
  readonly replicas: number;
  /** The room reserved for those replicas. Jobs cannot use it, even while no instance runs. */
  readonly room: Amounts;
  /** The part of `room` that other tasks have yet to free. Absent if there is none. */
  readonly awaited?: Amounts;
}

export const NO_AMOUNTS: Amounts = {};
export const DEVICE_PREFIX = 'device ';
export const VOLUME_PREFIX = 'volume ';

/** Makes a function that applies `operation` to each key, and keeps only the positive results. */
const combine =
  (operation: (a: number, b: number) => number) =>
  (a: Amounts = NO_AMOUNTS, b: Amounts = NO_AMOUNTS): Amounts => {
    const result: Record<string, number> = {};
    for (const key of Object.keys({ ...a, ...b }).sort()) {
      const amount = operation(a[key] ?? 0, b[key] ?? 0);
      if (amount > 0) result[key] = amount;
    }
    return result;
  };

export const addAmounts = combine((a, b) => a + b);
/** No amount becomes negative. */
export const subtractAmounts = combine((a, b) => a - b);
export const maxAmounts = combine(Math.max);
export const scaleAmounts = (amounts: Amounts, factor: number): Amounts =>
  combine((a) => a * factor)(amounts);
export const hasAmounts = (amounts: Amounts): boolean => Object.keys(amounts).length > 0;
