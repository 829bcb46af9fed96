import type { ClusterState } from '../../../cluster/state/state.ts';
import { type RecordLookup, readPack } from '../../../cluster/state/tasks/finished.ts';
import { getSlot, type SlotGroup } from '../../../cluster/state/tasks/pack-header.ts';
import type { Attempt } from '../../../model/task.ts';
import type { ClusterTime } from '../../../model/time.ts';

const MAX_SAMPLES = 100;
/**
 * Finished tasks are stored in *packs*, with a *slot* for each task. Each pack has a *head* in
 * memory, which summarizes its slots. At most this many packs are read for a queue.
 */
const MAX_PACKS = 20;
/**
 * The longest runs are ignored, because an attempt that hung for a day may have succeeded in the
 * end.
 */
const IGNORED_SHARE = 0.05;
/** PERF: if many queues hang at once, their tasks are read in the course of several searches. */
const MAX_READS_PER_SEARCH = 10;
const REREAD_AFTER_MS = 60_000;
const MAX_REMEMBERED_QUEUES = 10_000;

interface Reading {
  readonly at: ClusterTime;
  /** How many succeeded tasks the queue had at that time. */
  readonly succeeded: number;
  readonly durationMs: number | null;
}

/**
 * How long the tasks of each queue usually run. The figures are read from the finished tasks on
 * disk, so a restarted manager still knows that the jobs of a queue take two hours.
 */
export class UsualDurations {
  readonly #lookup: RecordLookup;
  readonly #readings = new Map<string, Reading>();
  /** This stands in for the finished tasks of a queue if retention has deleted all of them. */
  readonly #lastLongRuns = new Map<string, number>();
  #readsLeft = 0;

  constructor(lookup: RecordLookup) {
    this.#lookup = lookup;
  }

  recordLongRun(queue: string, ranMs: number): void {
    remember(this.#lastLongRuns, queue, ranMs);
    this.#readings.delete(queue);
  }

  /** Renews the budget of disk reads. Called before each search for hung attempts. */
  beginSearch(): void {
    this.#readsLeft = MAX_READS_PER_SEARCH;
  }

  /**
   * Returns milliseconds, null if no success is known, or `unread` if a later search has to ask
   * again.
   */
  get(state: ClusterState, queue: string, nowMs: ClusterTime): number | null | 'unread' {
    const succeeded = state.finished.byQueue.get(queue)?.succeeded ?? 0;
    const known = this.#readings.get(queue);
    if (succeeded === 0) return known?.durationMs ?? this.#lastLongRuns.get(queue) ?? null;

    if (known !== undefined) {
      const isCurrent = known.succeeded === succeeded || nowMs - known.at < REREAD_AFTER_MS;
      if (isCurrent || this.#readsLeft === 0) return known.durationMs;
    }
    if (this.#readsLeft === 0) return 'unread';

    this.#readsLeft--;
    const longestFirst = readLatestRuns(state, queue, this.#lookup).sort((a, b) => b - a);
    const durationMs = longestFirst[Math.floor(longestFirst.length * IGNORED_SHARE)] ?? null;
    remember(this.#readings, queue, { at: nowMs, succeeded, durationMs });
    return durationMs;
  }
}

function remember<Value>(byQueue: Map<string, Value>, queue: string, value: Value): void {
  if (byQueue.size >= MAX_REMEMBERED_QUEUES) byQueue.clear();
  byQueue.set(queue, value);
}

/** The durations of the queue's latest successful tasks, in milliseconds. */
function readLatestRuns({ finished }: ClusterState, queue: string, lookup: RecordLookup): number[] {
  const isSuccess = (slot: SlotGroup): boolean =>
    slot.queue === queue && slot.kind === 'job' && slot.state === 'succeeded';
  const latestPacks = finished.heads
    .filter(({ groups }) => groups.some(isSuccess))
    .slice(-MAX_PACKS);

  const durations: number[] = [];
  for (const { first } of latestPacks.reverse()) {
    const pack = readPack(finished, first, lookup);
    for (let offset = pack.header.ids.length - 1; offset >= 0; offset--) {
      if (!isSuccess(getSlot(pack.header, offset))) continue;
      const runs = listGoodRuns(pack.getTask(offset).status.attempts);
      if (runs.length > 0) durations.push(Math.max(...runs));
      if (durations.length === MAX_SAMPLES) return durations;
    }
  }
  return durations;
}

/**
 * The durations of a task's runs that went well. A handler may work for an hour, wait for an
 * approval, and then finish within a second, so the last run alone would say too little.
 */
function listGoodRuns(attempts: readonly Attempt[]): number[] {
  return attempts
    .filter(({ outcome }) => outcome === 'succeeded' || outcome === 'suspended')
    .flatMap(({ assignedAt, finishedAt }) => (finishedAt === null ? [] : finishedAt - assignedAt));
}
