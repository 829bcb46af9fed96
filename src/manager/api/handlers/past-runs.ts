import { finishedKey, tasksInPack } from '../../../cluster/codec/records.js';
import type { Requirement } from '../../../cluster/state/entries.js';
import { dueAt } from '../../../cluster/state/queue.js';
import { handlerMark, holdsMark, type PackHead } from '../../../cluster/state/pack-header.js';
import type { ClusterState, FinishedLookup } from '../../../cluster/state/state.js';
import type { Task } from '../../../model/model.js';
import { STARTS_MIN, similarityKey, type Run, type Runs } from '../../../scheduler/estimate.js';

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
  lookup: FinishedLookup,
  wanted: Task,
): Runs {
  const runs = new Map<string, Run[]>();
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
  const likes = new Map<Requirement, string>();
  for (const { assigned } of nodes.values())
    for (const task of assigned.values()) {
      const like = likes.get(task.requirement) ?? similarityKey(task.requirement);
      likes.set(task.requirement, like);
      add(like, task);
    }
  const read = ({ first }: PackHead, only: string | null): void => {
    const record = finished.unread.get(first)?.encode() ?? lookup(finishedKey(first));
    for (const task of record === undefined ? [] : tasksInPack(record)) {
      const like = similarityKey(task.spec);
      if (only === null || only === like) add(like, task);
    }
  };
  const { heads, forgottenHeads } = finished;
  let at = heads.length - 1;
  const sinceOf = (): number => (at < forgottenHeads ? 0 : (heads[at] as PackHead).untilMs);
  for (let packs = 0; at >= forgottenHeads && packs < PACKS_READ; at--, packs++)
    read(heads[at] as PackHead, null);
  const sinceMs = sinceOf();
  const { run } = wanted.spec;
  const mark = run.type === 'handler' ? handlerMark(run.name) : null;
  const ours = similarityKey(wanted.spec);
  const enough = (): boolean =>
    (runs.get(ours) ?? []).filter(({ startedMs }) => startedMs >= sinceOf()).length >= STARTS_MIN;
  for (let packs = 0; at >= forgottenHeads && packs < PACKS_READ && !enough(); at--) {
    const head = heads[at] as PackHead;
    if (mark !== null && !holdsMark(head, mark)) continue;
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
