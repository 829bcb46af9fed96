import type { Requirement } from '../cluster/state/entries.js';
import { needsKey } from '../cluster/state/queue.js';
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
export const STARTS_MIN = 20;
/** The estimate ranges from half to double the expected time. */
const SPREAD = 2;
const EXPECTED_MS_MIN = 1000;

/** Similar tasks have the same needs and run the same handler. */
export const similarityKey = needsKey;

/** One run of a task, in the cluster's time. */
export interface Run {
  /** Since when the task had waited for a node. */
  readonly waitedFromMs: ClusterTime;
  readonly startedMs: ClusterTime;
  /** null while it runs. */
  readonly endedMs: ClusterTime | null;
}

/** Runs of similar tasks by their key, the last started first. */
export type Runs = ReadonlyMap<string, readonly Run[]>;

/**
 * The most runs that are used. More are used for a task with more tasks before it, because the last
 * minute says little about a backlog of hours.
 */
const RUNS_MAX = 200;

/**
 * How long similar tasks were waiting or running since the first of these runs started.
 * Idle time is left out, because it says nothing about the speed of a queue.
 */
function busyMs(runs: readonly Run[], waitingSinceMs: ClusterTime, nowMs: ClusterTime): number {
  const spans = runs.map(({ waitedFromMs, endedMs }) => ({
    fromMs: waitedFromMs,
    toMs: endedMs ?? nowMs,
  }));
  spans.push({ fromMs: waitingSinceMs, toMs: nowMs });
  spans.sort((a, b) => a.fromMs - b.fromMs);
  let busy = 0;
  let seenMs = (runs.at(-1) as Run).startedMs;
  for (const { fromMs, toMs } of spans)
    if (toMs > seenMs) {
      busy += toMs - Math.max(fromMs, seenMs);
      seenMs = toMs;
    }
  return busy;
}

/**
 * Estimates when a pending task will start, from the rate at which similar tasks have started
 * recently while any were waiting or running. Large tasks hardly start while small ones take all
 * free resources, so their rate increases when the small ones are done. Returns null if too few
 * similar tasks have started. `nowMs` is the cluster's time, which may be later than that of the
 * state.
 */
export function estimateStart(
  { nodes, queues }: ClusterState,
  { spec, queuedSeq }: Task,
  requirement: Requirement,
  runs: Runs,
  nowMs: ClusterTime,
): Estimate | null {
  const untilStarted = (tasks: number, like: Requirement): number | null => {
    const known = runs.get(similarityKey(like)) ?? [];
    if (known.length < STARTS_MIN) return null;
    const counted = known.slice(0, Math.min(RUNS_MAX, Math.max(STARTS_MIN, tasks)));
    return (tasks * Math.max(1, busyMs(counted, waitingSinceMs(like), nowMs))) / counted.length;
  };
  const turnMs = untilStarted(countBefore(requirement, spec.priority, queuedSeq) + 1, requirement);
  if (turnMs === null) return null;
  let othersMs = 0;
  for (const other of queues.active)
    if (other !== requirement)
      othersMs = Math.max(othersMs, untilStarted(other.placeable, other) ?? 0);
  const hinderedMs = Math.min(turnMs, othersMs);
  const expectedMs = Math.max(
    EXPECTED_MS_MIN * SPREAD,
    hinderedMs +
      (turnMs - hinderedMs) * (hinderedMs > 0 ? shareOf(nodes.values(), requirement) : 1),
  );
  return { fromMs: expectedMs / SPREAD, toMs: expectedMs * SPREAD };
}

/** The share of these tasks in the resources that are in use. */
function shareOf(nodes: Iterable<NodeEntry>, requirement: Requirement): number {
  let all = 0;
  let ours = 0;
  for (const { capacity, assigned } of nodes)
    for (const task of assigned.values()) {
      const { cpuMillis, memoryMiB, slots } = task.requirement.resources;
      const takes = Math.max(
        cpuMillis / (capacity.cpuMillis || 1),
        memoryMiB / (capacity.memoryMiB || 1),
        slots / (capacity.slots || 1),
      );
      all += takes;
      if (task.requirement === requirement) ours += takes;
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
export function startText({ fromMs, toMs }: Estimate): string {
  if (toMs <= SOON_MS) return 'in a few seconds';
  const { ms, name } = UNITS.find((unit) => toMs >= 2 * unit.ms) ?? UNITS[2];
  const round = (value: number): string =>
    value < 2 * ms
      ? String(Math.max(1, Math.round((value / ms) * 2)) / 2)
      : String(Math.round(value / ms));
  return `in ${round(fromMs)} to ${round(toMs)} ${name}`;
}
