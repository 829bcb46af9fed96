import type { SchedulingClass } from '../../../cluster/state/entries.js';
import { dueAt } from '../../../cluster/state/queue.js';
import { handlerHash, hasHash, type PackSummary } from '../../../cluster/state/pack-header.js';
import type { ClusterState, RecordLookup } from '../../../cluster/state/state.js';
import type { Task } from '../../../model/model.js';
import {
  MIN_STARTS,
  similarityKey,
  type RunSample,
  type RunSamples,
} from '../../../scheduler/estimate.js';
import { findHead, readPack } from '../../../cluster/state/finished.js';

/** Packs read for all waiting tasks, and again for the target. PERF: about 200 us each. */
const MAX_PACKS_READ = 20;

/**
 * Returns the latest runs of running and finished tasks, grouped by similarity. Records are in the
 * order in which their tasks finished. So all runs that started after the end of the oldest record
 * read are known. Earlier runs are left out, because they would be incomplete.
 */
export function collectRuns(
  { finished, nodes }: ClusterState,
  lookup: RecordLookup,
  target: Task,
): RunSamples {
  const runs = new Map<string, RunSample[]>();
  const add = (key: string, task: Task): void => {
    let group = runs.get(key);
    if (group === undefined) {
      group = [];
      runs.set(key, group);
    }
    let waitedFromMs = Math.max(task.submittedAt, dueAt(task));
    for (const { assignedAt, finishedAt } of task.attempts) {
      group.push({
        waitedFromMs: Math.min(waitedFromMs, assignedAt),
        startedMs: assignedAt,
        endedMs: finishedAt,
      });
      waitedFromMs = finishedAt ?? assignedAt;
    }
  };
  // PERF: thousands of tasks run, with few different requirements.
  const keys = new Map<SchedulingClass, string>();
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) {
      const key = keys.get(task.schedulingClass) ?? similarityKey(task.schedulingClass);
      keys.set(task.schedulingClass, key);
      add(key, task);
    }
  const read = ({ first }: PackSummary, only: string | null): void => {
    for (const task of readPack(finished, first, lookup).getTasks()) {
      if (task === null) continue;
      const key = similarityKey(task.spec);
      if (only === null || only === key) add(key, task);
    }
  };
  const findOlder = ({ first }: PackSummary) => findHead(finished, first - 1, -1);
  let head = findHead(finished, Number.MAX_SAFE_INTEGER, -1);
  const coveredSince = (): number => head?.untilMs ?? 0;
  for (let packs = 0; head !== null && packs < MAX_PACKS_READ; head = findOlder(head), packs++)
    read(head, null);
  const sinceMs = coveredSince();
  const { run } = target.spec;
  const hash = run.type === 'handler' ? handlerHash(run.name) : null;
  const targetKey = similarityKey(target.spec);
  const enough = (): boolean =>
    (runs.get(targetKey) ?? []).filter(({ startedMs }) => startedMs >= coveredSince()).length >=
    MIN_STARTS;
  for (
    let packs = 0;
    head !== null && packs < MAX_PACKS_READ && !enough();
    head = findOlder(head)
  ) {
    if (hash !== null && !hasHash(head, hash)) continue;
    read(head, targetKey);
    packs++;
  }
  const targetSinceMs = coveredSince();
  for (const [key, group] of runs) {
    const from = key === targetKey ? targetSinceMs : sinceMs;
    runs.set(
      key,
      group.filter(({ startedMs }) => startedMs >= from).sort((a, b) => b.startedMs - a.startedMs),
    );
  }
  return runs;
}
