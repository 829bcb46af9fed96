import { finishedKey, decodePack } from '../../../cluster/codec/records.js';
import type { SchedulingClass } from '../../../cluster/state/entries.js';
import { dueAt } from '../../../cluster/state/queue.js';
import { handlerHash, hasHash, type PackSummary } from '../../../cluster/state/pack-header.js';
import type { ClusterState, RecordLookup } from '../../../cluster/state/state.js';
import type { Task } from '../../../model/model.js';
import { MIN_STARTS, similarityKey, type RunSample, type RunSamples } from '../../../scheduler/estimate.js';

/**
 * How many packs are read for all waiting tasks, and at most again for the task in question. PERF:
 * a pack takes some 200 us.
 */
const PACKS_READ = 20;

/**
 * Returns the latest runs of running and finished tasks, grouped by similarity. Records are in the
 * order in which their tasks ended. So all runs that started after the end of the oldest record
 * read are known. Earlier runs are left out, because they would be incomplete.
 */
export function runsOf(
  { finished, nodes }: ClusterState,
  lookup: RecordLookup,
  wanted: Task,
): RunSamples {
  const runs = new Map<string, RunSample[]>();
  const add = (like: string, task: Task): void => {
    let known = runs.get(like);
    if (known === undefined) {
      known = [];
      runs.set(like, known);
    }
    let waitedFromMs = Math.max(task.submittedAt, dueAt(task));
    for (const { assignedAt, finishedAt } of task.attempts) {
      known.push({
        waitedFromMs: Math.min(waitedFromMs, assignedAt),
        startedMs: assignedAt,
        endedMs: finishedAt,
      });
      waitedFromMs = finishedAt ?? assignedAt;
    }
  };
  // PERF: thousands of tasks run, with few different requirements.
  const likes = new Map<SchedulingClass, string>();
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) {
      const like = likes.get(task.schedulingClass) ?? similarityKey(task.schedulingClass);
      likes.set(task.schedulingClass, like);
      add(like, task);
    }
  const read = ({ first }: PackSummary, only: string | null): void => {
    const record = finished.unflushed.get(first)?.encode() ?? lookup(finishedKey(first));
    for (const task of record === undefined ? [] : decodePack(record)) {
      const like = similarityKey(task.spec);
      if (only === null || only === like) add(like, task);
    }
  };
  const { heads, purgedHeads } = finished;
  let at = heads.length - 1;
  const sinceOf = (): number => (at < purgedHeads ? 0 : (heads[at] as PackSummary).untilMs);
  for (let packs = 0; at >= purgedHeads && packs < PACKS_READ; at--, packs++)
    read(heads[at] as PackSummary, null);
  const sinceMs = sinceOf();
  const { run } = wanted.spec;
  const mark = run.type === 'handler' ? handlerHash(run.name) : null;
  const ours = similarityKey(wanted.spec);
  const enough = (): boolean =>
    (runs.get(ours) ?? []).filter(({ startedMs }) => startedMs >= sinceOf()).length >= MIN_STARTS;
  for (let packs = 0; at >= purgedHeads && packs < PACKS_READ && !enough(); at--) {
    const head = heads[at] as PackSummary;
    if (mark !== null && !hasHash(head, mark)) continue;
    read(head, ours);
    packs++;
  }
  const oursSinceMs = sinceOf();
  for (const [like, known] of runs) {
    const from = like === ours ? oursSinceMs : sinceMs;
    runs.set(
      like,
      known.filter(({ startedMs }) => startedMs >= from).sort((a, b) => b.startedMs - a.startedMs),
    );
  }
  return runs;
}
