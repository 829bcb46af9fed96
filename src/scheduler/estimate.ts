import type { SchedulingClass } from '../cluster/state/entries.js';
import { requirementsKey } from '../cluster/state/queue.js';
import type { ClusterTime } from '../model/time.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import { countBefore, waitingSinceMs } from '../cluster/state/walk.js';
import type { Task } from '../model/model.js';

/** When a task will probably start, in milliseconds from now. */
export interface Estimate {
  readonly fromMs: number;
  readonly toMs: number;
}

/** With fewer starts of similar tasks there is no estimate. */
export const MIN_STARTS = 20;
/** The estimate ranges from half to double the expected time. */
const SPREAD = 2;
const MIN_EXPECTED_MS = 1000;

/** Similar tasks have the same requirements and run the same handler. */
export const similarityKey = requirementsKey;

/** One run of a task, in the cluster time. */
export interface RunSample {
  /** Since when the task had waited for a node. */
  readonly waitedFromMs: ClusterTime;
  readonly startedMs: ClusterTime;
  /** null while it runs. */
  readonly endedMs: ClusterTime | null;
}

/** Runs of similar tasks by their key, the last started first. */
export type RunSamples = ReadonlyMap<string, readonly RunSample[]>;

/** Longer queues use more samples, up to this: a minute says little about a backlog of hours. */
const MAX_RUNS = 200;

/** How long similar tasks waited or ran since the first sample. Idle time would skew the rate. */
function busyMs(
  runs: readonly RunSample[],
  waitingSinceMs: ClusterTime,
  nowMs: ClusterTime,
): number {
  const spans = runs.map(({ waitedFromMs, endedMs }) => ({
    fromMs: waitedFromMs,
    toMs: endedMs ?? nowMs,
  }));
  spans.push({ fromMs: waitingSinceMs, toMs: nowMs });
  spans.sort((a, b) => a.fromMs - b.fromMs);
  let busy = 0;
  let coveredUntil = (runs.at(-1) as RunSample).startedMs;
  for (const { fromMs, toMs } of spans)
    if (toMs > coveredUntil) {
      busy += toMs - Math.max(fromMs, coveredUntil);
      coveredUntil = toMs;
    }
  return busy;
}

/**
 * Estimates when a pending task will start, from the rate at which similar tasks have started
 * recently while any were waiting or running. Large tasks hardly start while small ones take all
 * free resources, so their rate increases when the small ones are done. Returns null if too few
 * similar tasks have started. `nowMs` is the cluster time, which may be later than that of the
 * state.
 */
export function estimateStart(
  { nodes, queues }: ClusterState,
  { spec, queuedSeq }: Task,
  schedulingClass: SchedulingClass,
  runs: RunSamples,
  nowMs: ClusterTime,
): Estimate | null {
  const untilStarted = (tasks: number, similar: SchedulingClass): number | null => {
    const samples = runs.get(similarityKey(similar)) ?? [];
    if (samples.length < MIN_STARTS) return null;
    const counted = samples.slice(0, Math.min(MAX_RUNS, Math.max(MIN_STARTS, tasks)));
    return (tasks * Math.max(1, busyMs(counted, waitingSinceMs(similar), nowMs))) / counted.length;
  };
  const queueMs = untilStarted(
    countBefore(schedulingClass, spec.priority, queuedSeq) + 1,
    schedulingClass,
  );
  if (queueMs === null) return null;
  let othersMs = 0;
  for (const other of queues.active)
    if (other !== schedulingClass)
      othersMs = Math.max(othersMs, untilStarted(other.placeable, other) ?? 0);
  const contendedMs = Math.min(queueMs, othersMs);
  const expectedMs = Math.max(
    MIN_EXPECTED_MS * SPREAD,
    contendedMs +
      (queueMs - contendedMs) *
        (contendedMs > 0 ? computeShare(nodes.values(), schedulingClass) : 1),
  );
  return { fromMs: expectedMs / SPREAD, toMs: expectedMs * SPREAD };
}

/** The share of these tasks in the resources that are in use. */
function computeShare(nodes: Iterable<NodeEntry>, schedulingClass: SchedulingClass): number {
  let all = 0;
  let ours = 0;
  for (const { capacity, assigned } of nodes)
    for (const task of assigned.values()) {
      const { cpuMillis, memoryMiB, slots } = task.schedulingClass.resources;
      const takes = Math.max(
        cpuMillis / (capacity.cpuMillis || 1),
        memoryMiB / (capacity.memoryMiB || 1),
        slots / (capacity.slots || 1),
      );
      all += takes;
      if (task.schedulingClass === schedulingClass) ours += takes;
    }
  return all === 0 ? 1 : ours / all;
}

const UNITS = [
  { ms: 3_600_000, name: 'hours' },
  { ms: 60_000, name: 'minutes' },
  { ms: 1000, name: 'seconds' },
] as const;
const SOON_MS = 10_000;

/** `in 4 to 9 minutes` */
export function formatEstimate({ fromMs, toMs }: Estimate): string {
  if (toMs <= SOON_MS) return 'in a few seconds';
  const { ms, name } = UNITS.find((unit) => toMs >= 2 * unit.ms) ?? UNITS[2];
  const round = (value: number): string =>
    value < 2 * ms
      ? String(Math.max(1, Math.round((value / ms) * 2)) / 2)
      : String(Math.round(value / ms));
  return `in ${round(fromMs)} to ${round(toMs)} ${name}`;
}
